import { expect } from "chai";
import { ByteBudget } from "../../../../node/core/memory-budget.ts";
import { defaultHttpLimits } from "../../../../node/http/limits.ts";
import {
  Admission,
  ConcurrencyLimit,
  EventLoopDelay,
  LIMIT_AT_REST,
  LIMIT_MIN,
  type Stay,
  WaitingLine,
} from "../../../../node/server/admission.ts";
import { FakeClock } from "../../fake-clock.ts";

describe("admission", () => {
  const clock = new FakeClock();
  it("holds each of two busy users to one half, and lets a third one into the emptier half", () => {
    const parts = { eventLoop: new EventLoopDelay(250), budget: new ByteBudget(1_000_000) };
    const admission = new Admission({ ...defaultHttpLimits, requestsMax: 100 }, parts);
    const letIn = (user: string, count: number): Stay[] => {
      const stays = Array.from({ length: count }, () =>
        admission.enter("read", admission.openFootprint(), user),
      );
      admission.makeRoom(performance.now());
      return stays.filter((stay) => typeof stay !== "string");
    };
    const busy = letIn("busy", 40);
    expect(letIn("greedy", 40).length + letIn("greedy", 200).length).to.equal(100);
    expect(letIn("third", 10)).to.have.lengthOf(10);
    for (const stay of busy) stay.leave({ failed: false });
    expect(letIn("greedy", 1).length + letIn("greedy", 1).length).to.equal(0);
  });

  it("gives the places of those who wait for peers to others, but not while all requests take long", async () => {
    clock.freeze();
    const limits = { ...defaultHttpLimits, delayMsTarget: 5 };
    const parts = { eventLoop: new EventLoopDelay(250), budget: new ByteBudget(1_000_000) };
    const admission = new Admission(limits, parts);
    const begin = (): Stay => {
      const footprint = admission.openFootprint();
      footprint.awaitPeers(true);
      const stay = admission.enter("write", footprint, "") as Stay;
      stay.waitInLine({ timeoutMs: 2_000, socket: undefined, begin: () => {}, refuse: () => {} });
      return stay;
    };
    const requestsAfterAWhile = (): number => {
      admission.makeRoom(performance.now() + 1_000);
      return admission.requests();
    };
    const late = Array.from({ length: 64 }, begin);
    await clock.advance(20);
    for (const stay of late) stay.leave({ failed: false });
    admission.adjust(performance.now());
    begin();
    expect(requestsAfterAWhile(), "an overload").to.equal(1);
    for (let i = 0; i < 8; i++) begin().leave({ failed: false });
    admission.adjust(performance.now());
    expect(requestsAfterAWhile(), "one silent node").to.equal(0);
  });
});

/**
 * Models a node in virtual time. One processor works on what has begun, in turn. After that, a request waits
 * for a commit or a peer, and any number of requests can wait together. Requests arrive as a seeded Poisson
 * process. What happened to earlier requests does not change it.
 */
interface Model {
  /** Processor time for one request. The capacity is 1,000 / `workMs` requests a second. */
  readonly workMs: number;
  /** How many times as long the work takes at that time. */
  readonly slowdown?: (nowMs: number) => number;
  readonly waitMs: (nowMs: number, random: number) => number;
  readonly ratePerSecond: (nowMs: number) => number;
  /** The timeout of each request. */
  readonly timeoutMs?: number;
}

interface Seen {
  readonly atMs: number;
  /** From its arrival. Undefined if the request was refused. */
  tookMs: number | undefined;
  /** How long it waited for its answer, or for its refusal. */
  answeredMs: number;
  readonly limit: number;
}

const ADJUST_EVERY_MS = 250;
const EXPIRE_EVERY_MS = 50;

function run(model: Model, { seconds }: { seconds: number }): { seen: Seen[]; line: WaitingLine } {
  const line = new WaitingLine({ max: 1_024, delayMsTarget: 120 });
  const { timeoutMs = 2_000 } = model;
  const seen: Seen[] = [];
  const random = seeded(1);
  const ends: { atMs: number; startMs: number }[] = [];
  let freeAtMs = 0;
  let nowMs = 0;
  const arrive = (): void => {
    const atMs = nowMs;
    const request: Seen = { atMs, tookMs: undefined, answeredMs: 0, limit: line.concurrency.limit };
    seen.push(request);
    if (line.turnsAway(timeoutMs)) return;
    const begin = (): void => {
      freeAtMs = Math.max(freeAtMs, nowMs) + model.workMs * (model.slowdown?.(nowMs) ?? 1);
      const endMs = freeAtMs + model.waitMs(nowMs, random());
      ends.push({ atMs: endMs, startMs: nowMs });
      ends.sort((a, b) => a.atMs - b.atMs);
      request.tookMs = request.answeredMs = endMs - atMs;
    };
    const refuse = (): void => void (request.answeredMs = nowMs - atMs);
    line.enter({ timeoutMs, socket: undefined, begin, refuse }, nowMs);
  };
  let arrivalMs = 0;
  let [adjustMs, expireMs] = [ADJUST_EVERY_MS, EXPIRE_EVERY_MS];
  while (arrivalMs < seconds * 1_000) {
    nowMs = Math.min(arrivalMs, ends[0]?.atMs ?? Infinity, adjustMs, expireMs);
    if (nowMs === ends[0]?.atMs) {
      const { atMs, startMs } = ends.shift()!;
      line.concurrency.took(atMs - startMs);
      line.ended(nowMs);
    } else if (nowMs === adjustMs) {
      line.adjust(nowMs);
      adjustMs += ADJUST_EVERY_MS;
    } else if (nowMs === expireMs) {
      line.expire(nowMs);
      expireMs += EXPIRE_EVERY_MS;
    } else {
      arrive();
      arrivalMs += (-Math.log(1 - random()) * 1_000) / model.ratePerSecond(nowMs);
    }
  }
  return { seen, line };
}

/** Marsaglia's xorshift32, as in bench/overload/generator.ts. */
function seeded(seed: number): () => number {
  let state = seed;
  return () => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return (state >>> 0) / 2 ** 32;
  };
}

function served(seen: readonly Seen[], fromMs: number, toMs: number): number[] {
  return seen.flatMap(({ atMs, tookMs }) =>
    atMs >= fromMs && atMs < toMs && tookMs !== undefined ? [tookMs] : [],
  );
}

function quantile(values: readonly number[], q: number): number {
  return [...values].sort((a, b) => a - b)[Math.floor(values.length * q)]!;
}

/** A line before a node that works on one request at a time. `seen` says what became of the others. */
function handDriven() {
  const line = new WaitingLine({ max: 1, delayMsTarget: 120 });
  const seen: string[] = [];
  const enter = (nowMs: number, { count = 1, timeoutMs = 1_000, readableEnded = false } = {}): void => {
    const say = (what: string) => (): void => void seen.push(what);
    const socket = { destroyed: false, readableEnded };
    for (let i = 0; i < count; i++)
      line.enter({ timeoutMs, socket, begin: say("begins"), refuse: say("is refused") }, nowMs);
  };
  line.adjust(0);
  enter(0);
  seen.length = 0;
  return { line, enter, seen };
}

describe("waiting line and concurrency limit", () => {
  const quick = () => 2;

  it("serves the whole capacity at two and at four times of it, and refuses the others at once", () => {
    for (const factor of [2, 4]) {
      const { seen } = run(
        { workMs: 1, waitMs: quick, ratePerSecond: () => 1_000 * factor },
        { seconds: 10 },
      );
      // Until then, the line of the first second is served.
      const tookMs = served(seen, 3_000, 9_000);
      expect(tookMs.length / 6, `times ${factor}`).to.be.above(990);
      expect(quantile(tookMs, 0.99), `times ${factor}`).to.be.below(1_400);
      const refused = seen.filter((request) => request.tookMs === undefined && request.atMs > 3_000);
      const refusedMs = refused.map(({ answeredMs }) => answeredMs);
      expect(quantile(refusedMs, 0.99), `times ${factor}`).to.be.below(50);
    }
  });

  it("refuses nobody below the capacity, be it with a slow disk", () => {
    for (const waitMs of [quick, () => 170]) {
      const { seen } = run(
        { workMs: 0.5, waitMs, ratePerSecond: (nowMs) => (nowMs < 1_000 ? 200 : 1_200) },
        { seconds: 10 },
      );
      expect(seen.filter(({ tookMs }) => tookMs === undefined).length).to.equal(0);
    }
  });

  it("does not shut out everybody because a silent peer holds up some", () => {
    const waitMs = (_: number, random: number): number => (random < 0.4 ? 500 : 2);
    const { seen } = run({ workMs: 0.5, waitMs, ratePerSecond: () => 800 }, { seconds: 10 });
    expect(seen.filter(({ atMs, tookMs }) => atMs > 3_000 && tookMs === undefined).length).to.equal(0);
    expect(quantile(served(seen, 5_000, 10_000), 0.5)).to.be.below(20);
  });

  it("finds its way back within seconds when the disk becomes slow under full load", () => {
    const waitMs = (nowMs: number): number => (nowMs < 5_000 ? 2 : 170);
    const { seen } = run({ workMs: 1, waitMs, ratePerSecond: () => 950 }, { seconds: 25 });
    expect(served(seen, 20_000, 25_000).length / 5).to.be.above(900);
  });

  it("works on a few however long they take, because only they can show that it is over", () => {
    const { line } = run({ workMs: 200, waitMs: quick, ratePerSecond: () => 100 }, { seconds: 60 });
    expect(line.concurrency.limit).to.be.at.least(LIMIT_MIN);
    expect(line.concurrency.limit).to.be.below(30);
  });

  it("stores eight bursts whole, be the node slow, and is then as it was at the start", () => {
    const isBurst = (nowMs: number): boolean => nowMs % 3_000 < 100 && nowMs < 24_000;
    for (const workMs of [0.5, 1.5]) {
      const { seen, line } = run(
        { workMs, waitMs: quick, ratePerSecond: (nowMs) => (isBurst(nowMs) ? 5_000 : 50) },
        { seconds: 27 },
      );
      expect(seen.length).to.be.above(8 * 450);
      expect(seen.filter(({ tookMs }) => tookMs === undefined).length, `${workMs} ms each`).to.equal(0);
      expect(line.concurrency.limit).to.equal(LIMIT_AT_REST);
    }
  });

  it("refuses nobody in long bursts whose line takes less than a fifth of the timeout", () => {
    const ratePerSecond = (nowMs: number): number => (nowMs % 3_500 < 1_500 ? 1_290 : 50);
    const { seen } = run({ workMs: 1, waitMs: quick, ratePerSecond }, { seconds: 28 });
    expect(seen.filter(({ tookMs }) => tookMs === undefined).length).to.equal(0);
  });

  it("keeps what it lets in within its own time, also at the beginning of an overload", () => {
    for (const factor of [1.5, 2, 4]) {
      const ratePerSecond = (nowMs: number): number => 1_000 * (nowMs < 3_000 ? 0.8 : factor);
      const { seen } = run({ workMs: 1, waitMs: quick, ratePerSecond, timeoutMs: 1_000 }, { seconds: 13 });
      const late = seen.filter(({ answeredMs }) => answeredMs > 1_000);
      expect(late.length, `times ${factor}`).to.equal(0);
      expect(served(seen, 3_000, 13_000).length / 10).to.be.above(950);
    }
  });

  it("refuses within half of the timeout in an overload, also where the disk stands still at times", () => {
    const waitMs = (nowMs: number): number => 2 + Math.max(0, 700 - (nowMs % 4_000));
    const model = { workMs: 1, waitMs, ratePerSecond: () => 2_000, timeoutMs: 1_000 };
    const { seen } = run(model, { seconds: 15 });
    const refused = seen.filter(({ atMs, tookMs }) => atMs > 3_000 && tookMs === undefined);
    expect(Math.max(...refused.map(({ answeredMs }) => answeredMs))).to.be.below(500);
    expect(served(seen, 3_000, 15_000).length / 12).to.be.above(800);
  });

  it("refuses at once, also if a neighbour takes half of the core every other second", () => {
    const slowdown = (nowMs: number): number => (nowMs % 2_000 < 1_000 ? 1 : 2);
    const model = { workMs: 1, slowdown, waitMs: quick, ratePerSecond: () => 1_500, timeoutMs: 1_000 };
    const { seen } = run(model, { seconds: 21 });
    const refused = seen.filter(({ atMs, tookMs }) => atMs > 4_000 && tookMs === undefined);
    expect(refused.filter(({ answeredMs }) => answeredMs > 0).length / refused.length).to.be.below(0.02);
    expect(served(seen, 4_000, 20_000).length / 16, "of 750 a second").to.be.above(725);
  });

  it("learns that it is fast again, although each commit empties the line", () => {
    const { line, enter } = handDriven();
    enter(0, { count: 4, timeoutMs: 60_000 });
    for (let nowMs = 250; nowMs <= 750; nowMs += 250) {
      line.ended(nowMs);
      line.adjust(nowMs);
    }
    expect(line.turnsAway(200), "each took 250 ms").to.equal(true);
    for (let nowMs = 755; nowMs <= 2_000; nowMs += 5) {
      line.ended(nowMs);
      enter(nowMs);
      if (nowMs % 250 === 0) line.adjust(nowMs);
    }
    expect([line.isQuiet, line.turnsAway(200)]).to.deep.equal([false, false]);
  });

  it("learns that it is fast again from short bursts, with idle time between them", () => {
    const { line, enter } = handDriven();
    enter(0, { count: 7, timeoutMs: 60_000 });
    for (let nowMs = 250; nowMs <= 2_000; nowMs += 250) {
      line.ended(nowMs);
      line.adjust(nowMs);
    }
    const admitted: number[] = [];
    for (let nowMs = 2_000; nowMs < 6_000; nowMs += 250) {
      let count = 0;
      for (; count < 16 && !line.turnsAway(1_000); count++) enter(nowMs + 100);
      for (let i = 1; i <= count; i++) line.ended(nowMs + 100 + 3 * i);
      line.adjust(nowMs + 250);
      admitted.push(count);
    }
    expect(admitted[0], "each took 250 ms").to.be.below(16);
    expect(admitted.at(-1), "each took 3 ms").to.equal(16);
  });

  it("does not shorten the line because a request expires for which it was too long from the start", () => {
    const { line, enter } = handDriven();
    enter(0, { count: 4, timeoutMs: 60_000 });
    for (let nowMs = 250; nowMs <= 3_000; nowMs += 250) {
      // The put of a batch enters without asking.
      if (nowMs === 2_000) enter(nowMs, { timeoutMs: 500 });
      line.expire(nowMs);
      enter(nowMs, { timeoutMs: 60_000 });
      line.ended(nowMs);
      line.adjust(nowMs);
    }
    expect([line.turnsAway(4_000), line.turnsAway(6_000)], "the line takes 1 s").to.deep.equal([true, false]);
  });

  it("does not take it for quiet if the whole line has expired, unless its clients were hasty", () => {
    const isQuietAfter = (timeoutMs: number): boolean => {
      const { line, enter } = handDriven();
      enter(0, { count: 10, timeoutMs });
      line.expire(1_000);
      line.adjust(1_000);
      return line.isQuiet;
    };
    expect([isQuietAfter(1_000), isQuietAfter(20)]).to.deep.equal([false, true]);
  });

  it("takes a line that turns requests away for an overload, although it is empty at each look", () => {
    const { line, enter } = handDriven();
    enter(0, { count: 3, timeoutMs: 60_000 });
    for (let nowMs = 250; nowMs <= 5_000; nowMs += 250) {
      if (nowMs > 750) enter(nowMs);
      if (nowMs > 500) expect(line.turnsAway(400), `at ${nowMs} ms`).to.equal(true);
      line.ended(nowMs);
      line.adjust(nowMs);
    }
  });

  it("takes a client that has closed its side for gone only for ten seconds after an expiry", () => {
    const { line, enter, seen } = handDriven();
    const fateAt = (nowMs: number): string | undefined => {
      enter(nowMs, { readableEnded: true });
      line.adjust(nowMs);
      line.ended(nowMs);
      return seen.at(-1);
    };
    expect([fateAt(100), fateAt(2_000)]).to.deep.equal(["begins", "begins"]);
    enter(2_000);
    line.expire(3_000);
    expect(fateAt(3_000)).to.equal("is refused");
    enter(3_000);
    expect(fateAt(13_000)).to.equal("begins");
  });

  it("takes a long overload for the same one after a second and a half without a line", () => {
    const ratePerSecond = (nowMs: number): number => (nowMs > 8_000 && nowMs < 9_700 ? 200 : 2_000);
    const { seen } = run({ workMs: 1, waitMs: quick, ratePerSecond, timeoutMs: 1_000 }, { seconds: 12 });
    const later = seen.filter(({ atMs }) => atMs > 9_700);
    expect(Math.max(...later.map(({ answeredMs }) => answeredMs))).to.be.below(500);
  });

  it("refuses nobody because the disk or the machine stood still for a moment", () => {
    const waitMs = (nowMs: number): number => 2 + Math.max(0, 300 - (nowMs % 2_000));
    const { seen } = run({ workMs: 2, waitMs, ratePerSecond: () => 350, timeoutMs: 1_000 }, { seconds: 20 });
    expect(seen.filter(({ tookMs }) => tookMs === undefined).length).to.equal(0);
  });

  it("keeps its limit at rest through a slow second in an overload", () => {
    const waitMs = (nowMs: number): number => (nowMs > 5_000 && nowMs < 6_000 ? 300 : 2);
    const { seen } = run({ workMs: 1, waitMs, ratePerSecond: () => 2_000 }, { seconds: 8 });
    expect(seen.filter(({ limit }) => limit < LIMIT_AT_REST).length).to.equal(0);
  });

  it("is where it began a few quiet seconds after an overload", () => {
    const ratePerSecond = (nowMs: number): number => (nowMs < 10_000 ? 300 : 5);
    const { line, seen } = run({ workMs: 10, waitMs: quick, ratePerSecond }, { seconds: 15 });
    expect(seen.some((request) => request.limit < 40)).to.equal(true);
    expect(line.concurrency.limit).to.equal(LIMIT_AT_REST);
  });

  it("is where it began after an overload that was followed by silence", () => {
    const limit = new ConcurrencyLimit({ max: 1_024, delayMsTarget: 120 });
    for (let window = 0; window < 8; window++) {
      const count = limit.limit;
      for (let i = 0; i < count; i++) limit.started();
      for (let i = 0; i < count; i++) limit.took(1_000);
      limit.adjust();
      for (let i = 0; i < count; i++) limit.ended();
    }
    expect(limit.limit).to.equal(LIMIT_MIN);
    for (let window = 0; window < 8; window++) limit.adjust();
    expect([limit.limit, limit.isLate]).to.deep.equal([LIMIT_AT_REST, false]);
  });

  it("has forgotten how slow it was when it was quiet for half as long as its line had stood", () => {
    const line = new WaitingLine({ max: 1, delayMsTarget: 120 });
    const enterTen = (nowMs: number): void => {
      const waiter = { timeoutMs: 60_000, socket: undefined, begin: () => {}, refuse: () => {} };
      for (let i = 0; i < 10; i++) line.enter(waiter, nowMs);
    };
    enterTen(0);
    for (let nowMs = 250; nowMs < 2_500; nowMs += 250) {
      line.ended(nowMs);
      line.adjust(nowMs);
    }
    enterTen(2_500);
    expect(line.turnsAway(2_000), "each took 250 ms").to.equal(true);
    for (let i = 0; i < 11; i++) line.ended(2_500);
    for (let nowMs = 2_500; nowMs <= 3_750; nowMs += 250) line.adjust(nowMs);
    enterTen(3_750);
    expect(line.turnsAway(2_000)).to.equal(false);
  });

  it("takes the first line of a node for a burst, however long the node has run", () => {
    const line = new WaitingLine({ max: 1, delayMsTarget: 120 });
    const startMs = 60_000;
    const refused: number[] = [];
    const enter = (nowMs: number): void => {
      const refuse = (): void => void refused.push(nowMs);
      line.enter({ timeoutMs: 1_000, socket: undefined, begin: () => {}, refuse }, nowMs);
    };
    enter(startMs);
    enter(startMs + 1);
    line.adjust(startMs + 250);
    enter(startMs + 300);
    line.expire(startMs + 650);
    expect(refused).to.deep.equal([]);
    line.expire(startMs + 1_001);
    expect(refused).to.deep.equal([startMs + 1, startMs + 300]);
  });

  it("begins nothing for a client that is gone, and refuses who has waited too long", () => {
    const line = new WaitingLine({ max: 1, delayMsTarget: 120 });
    const seen: string[] = [];
    const enter = (name: string, { timeoutMs = 1_000, isGone = false } = {}): void => {
      const say = (what: string) => (): void => void seen.push(`${name} ${what}`);
      line.enter(
        {
          timeoutMs,
          socket: { destroyed: isGone, readableEnded: false },
          begin: say("begins"),
          refuse: say("is refused"),
        },
        0,
      );
    };
    enter("first");
    enter("gone", { isGone: true });
    enter("hasty", { timeoutMs: 100 });
    enter("patient");
    line.expire(71);
    expect(seen).to.deep.equal(["first begins", "hasty is refused"]);
    line.ended(80);
    expect(seen.slice(2)).to.deep.equal(["gone is refused", "patient begins"]);
  });
});
