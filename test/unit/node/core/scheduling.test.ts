import { expect } from "chai";
import { nodeTimers } from "../../../../node/adapters/runtime.ts";
import { every, SharedTimers, sleep, StepQueue, Throttle } from "../../../../node/core/scheduling.ts";
import { SeededRandom } from "../../../support/seeded-random.ts";
import { EventLoop } from "../../../support/virtual/world/event-loop.ts";

describe("SharedTimers", () => {
  it("share a timer within a millisecond, fire never late, and cancel one user at a time", async () => {
    const loop = new EventLoop(SeededRandom.fromSeed(1));
    const [started, fired]: [number[], string[]] = [[], []];
    const timers = new SharedTimers({
      after: (delayMs, run) => (started.push(delayMs), loop.after(delayMs, run)),
    });
    const after = (delayMs: number) =>
      timers.after(0, delayMs, () => fired.push(`${delayMs} at ${loop.nowMs}`));
    const cancel = after(10);
    after(10.5);
    cancel();
    cancel();
    after(11);
    after(10.75);
    after(20)();
    after(20.5);
    await loop.runUntil(100);
    expect(started).to.deep.equal([10, 11, 10.75, 20, 20.5]);
    expect(fired).to.deep.equal(["10.5 at 10", "10.75 at 10.75", "11 at 11", "20.5 at 20.5"]);
  });
});

describe("StepQueue", () => {
  let nowMs = 0;
  let log: string[];
  let queue: StepQueue;
  const step = (name: string): string => {
    nowMs += 3;
    log.push(name);
    return name;
  };

  beforeEach(() => {
    log = [];
    const soon = (run: () => void): void => nodeTimers.soon(() => (log.push("|"), run()));
    queue = new StepQueue({ clock: { monotonicMs: () => nowMs }, timers: { soon } });
  });

  it("yields to the event loop within and between jobs, and keeps their order", async () => {
    const jobs = [
      queue.map(5_000, ["a", "b", "c"], step),
      ...["d", "e"].map((name) => queue.run(5_000, () => step(name))),
    ];
    expect(await Promise.all(jobs.map(async (job) => job))).to.deep.equal([["a", "b", "c"], "d", "e"]);
    expect(log.join("")).to.equal("ab|cd|e");
  });

  it("does not make a job wait for much larger ones", async () => {
    const large = queue.map(1_000_000, ["a", "b", "c"], step);
    const medium = queue.run(5_000, () => step("m"));
    expect(queue.run(100, () => step("s"))).to.equal("s");
    await medium;
    await large;
    expect(log.join("")).to.equal("sabm|c");
  });

  it("goes on after a step has thrown", async () => {
    const failing = Promise.resolve(queue.run(5_000, () => JSON.parse("") as unknown));
    expect(await failing.catch((error: unknown) => error)).to.be.instanceOf(SyntaxError);
    expect(await queue.run(5_000, () => step("a"))).to.equal("a");
  });
});

describe("Throttle", () => {
  /** The pause after a step from 1,000 ms to `endMs`. */
  function pauseMs(requestAtMs: number | undefined, endMs: number, travelMs = 0): number {
    let nowMs = requestAtMs ?? 0;
    const throttle = new Throttle({
      clock: { monotonicMs: () => nowMs, wallMs: () => 0 },
      timers: nodeTimers,
    });
    if (requestAtMs !== undefined) throttle.recordRequest();
    nowMs = endMs;
    return throttle.pauseMs(1_000, travelMs);
  }

  it("does not pause an idle node", () => {
    expect([pauseMs(undefined, 1_040), pauseMs(899, 1_040)]).to.deep.equal([0, 0]);
  });

  it("pauses as long as the step took if a request arrived during it or in the 100 ms before", () => {
    expect([pauseMs(900, 1_040), pauseMs(1_030, 1_040)]).to.deep.equal([40, 40]);
  });

  it("does not count the round trip to another site", () => {
    expect([pauseMs(900, 1_040, 30), pauseMs(900, 1_040, 80)]).to.deep.equal([10, 0]);
  });

  it("pauses for at most 5 s", () => {
    expect(pauseMs(1_000, 31_000)).to.equal(5_000);
  });
});

describe("every", () => {
  it("waits for a run to finish, and stops if it is canceled during one", async () => {
    const scheduled: (() => void)[] = [];
    const timers = { after: (_: number, run: () => void) => (scheduled.push(run), () => undefined) };
    const cancel = every(10, timers, () => Promise.resolve());
    scheduled.shift()!();
    expect(scheduled).to.have.length(0);
    await sleep(0, nodeTimers);
    scheduled.shift()!();
    cancel();
    await sleep(0, nodeTimers);
    expect(scheduled).to.have.length(0);
  });
});
