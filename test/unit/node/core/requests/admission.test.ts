import { setImmediate } from "node:timers/promises";
import { expect } from "chai";
import { nodeTimers } from "../../../../../node/adapters/runtime.ts";
import { requestError } from "../../../../../node/core/coordinator/quorum/plan.ts";
import { MemoryBudget } from "../../../../../node/core/memory-budget.ts";
import { Admission, type Slot } from "../../../../../node/core/requests/admission.ts";
import type { Op, RequestHead, Result } from "../../../../../node/core/requests/operations.ts";
import { defaultSettings } from "../../../../../node/core/settings.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { UNMONITORED, userNamed } from "../../../../support/virtual/world/execute.ts";
import { FakeClock } from "../../../fake-clock.ts";

describe("admission control", () => {
  const clock = new FakeClock();
  let admission: Admission;
  let budget: MemoryBudget;
  /** How long the event loop has been busy. */
  let busyMs: number;
  let lastKey = 0;

  function start(maxRequests: number, budgetBytes = 64_000_000): void {
    budget = new MemoryBudget(budgetBytes);
    admission = new Admission({
      ...UNMONITORED,
      budget,
      busyMs: () => busyMs,
      clock: { monotonicMs: () => performance.now(), wallMs: Date.now },
      timers: nodeTimers,
      settings: { ...defaultSettings, maxRequests },
    });
  }

  beforeEach(() => {
    clock.freeze();
    busyMs = 0;
    start(16);
  });

  interface Request {
    /** "queued", "running", "finished", or the reason for the rejection. */
    state: string;
    slot?: Slot;
  }

  type Options = Partial<{
    operation: Op;
    user: string;
    key: string;
    name: object;
    bytes: number;
    timeoutMs: number;
    alwaysWaits: boolean;
  }>;

  /** Each request has its own key, unless one is given. */
  async function send(count: number, options: Options = {}): Promise<Request[]> {
    const {
      operation: op = "get",
      user = "a",
      key,
      bytes = 0,
      timeoutMs = 4_000,
      alwaysWaits = false,
    } = options;
    const requests = Array.from({ length: count }, () => {
      const request: Request = { state: "queued" };
      const name = options.name ?? { bucket: Buffer.from("b"), key: Buffer.from(key ?? String(lastKey++)) };
      void admission
        .acquire({ op, ...name, options: { timeoutMs } } as RequestHead, {
          principal: userNamed(user),
          bytes,
          alwaysWaits,
        })
        .then((slot) =>
          Object.assign(request, "reason" in slot ? { state: slot.reason } : { state: "running", slot }),
        );
      return request;
    });
    await setImmediate();
    return requests;
  }

  /** Finishes those that are running. */
  async function finish(requests: readonly Request[], result?: Result): Promise<void> {
    for (const request of requests.filter(({ state }) => state === "running")) {
      request.state = "finished";
      request.slot!.release(result);
    }
    await setImmediate();
  }

  function tally(requests: readonly Request[]): Record<string, number> {
    const counts: Record<string, number> = {};
    for (const { state } of requests) counts[state] = (counts[state] ?? 0) + 1;
    return counts;
  }

  it("starts queued requests in order of arrival, with the rest of their timeout", async () => {
    const running = await send(16);
    const queued = await send(2);
    await clock.advance(300);
    await finish(running.slice(0, 1));
    expect(queued.map(({ state }) => state)).to.deep.equal(["running", "queued"]);
    expect(queued[0]!.slot!.timeoutMs).to.equal(3_700);
  });

  it("rejects a request after three quarters of its timeout, also if no other one finishes", async () => {
    await send(16);
    const queued = await send(1, { timeoutMs: 400 });
    await clock.advance(299);
    expect(tally(queued)).to.deep.equal({ queued: 1 });
    await clock.advance(1);
    expect(tally(queued)).to.deep.equal({ queue_timeout: 1 });
    expect(admission.load()).to.include({ requests: 16, queued: 0 });
  });

  it("queues a burst, but then rejects on arrival what would wait for over a quarter of its timeout", async () => {
    const running = await send(16);
    await clock.advance(800);
    const burst = await send(2);
    // Sixteen slots that are held for 800 ms each serve one request every 50 ms.
    await finish(running.slice(0, 1));
    burst.push(...(await send(30)));
    expect(tally(burst)).to.deep.equal({ running: 1, queued: 31 });
    expect(tally(await send(1))).to.deep.equal({ queue_full: 1 });
    expect(tally(await send(1, { timeoutMs: 8_000 }))).to.deep.equal({ queued: 1 });
    expect(tally(await send(100, { alwaysWaits: true })), "Redis commands").to.deep.equal({ queued: 100 });
  });

  it("never takes the queue of scans for overload", async () => {
    const pages = await send(20, { operation: "scan" });
    await clock.advance(1_200);
    await finish(pages.slice(0, 1));
    pages.push(...(await send(16, { operation: "scan" })));
    expect(tally(pages)).to.deep.equal({ finished: 1, running: 2, queued: 32, queue_full: 1 });
  });

  it("starts a request at once beside a user with a full queue, and then shares the slots equally", async () => {
    const noisy = await send(100, { user: "noisy" });
    expect(tally(noisy)).to.deep.equal({ running: 16, queued: 64, queue_full: 20 });
    const other = await send(20, { user: "other" });
    expect(tally(other)).to.deep.equal({ running: 3, queued: 17 });
    await finish(noisy);
    expect([tally(noisy)["running"], tally(other)["running"]]).to.deep.equal([8, 8]);
  });

  it("runs at most twice the limit, however many users claim their guaranteed share", async () => {
    for (let i = 0; i < 40; i++) await send(1, { user: `user-${i}` });
    expect(admission.load()).to.include({ requests: 40, queued: 8 });
  });

  for (const [operation, slots] of [
    ["get", 24],
    ["put", 12],
    ["delete", 12],
    ["update", 24],
    ["conditional", 24],
  ] as const)
    it(`leaves slots for a user's other keys beside a hot key: ${operation}`, async () => {
      start(256);
      const hot = await send(2_000, { operation, key: "hot" });
      expect(tally(hot)).to.deep.equal({ running: slots, queued: 1_024, hot_key: 2_000 - 1_024 - slots });
      expect(tally(await send(20, { operation }))).to.deep.equal({ running: 20 });
      expect(tally(await send(1, { operation, key: "hot", user: "b" }))).to.deep.equal({ running: 1 });
      while (hot.some(({ state }) => state === "running")) await finish(hot);
      expect(admission.load()).to.include({ requests: 21, queued: 0 });
    });

  it("frees a key's slot when its request times out in the user's queue", async () => {
    const running = await send(16);
    await send(8, { key: "hot", timeoutMs: 4 });
    await clock.advance(3);
    await finish(running);
    expect(tally(await send(8, { key: "hot" }))).to.deep.equal({ running: 8 });
  });

  it("leaves slots for a user's other keys beside a hot collection", async () => {
    start(256);
    const items: Request[] = [];
    for (let i = 0; i < 100; i++) {
      const name = toStoredName({ bucket: Buffer.from("b"), key: Buffer.from("hot"), sort: Buffer.of(i) });
      items.push(...(await send(1, { operation: "put", name })));
    }
    expect(tally(items)).to.deep.equal({ running: 24, queued: 76 });
  });

  it("runs few of a user's writes at once if they are large, or turn out to be", async () => {
    start(256);
    const large = await send(40, { operation: "put", bytes: 1024 * 1024 });
    await finish(large);
    expect(tally(large)["running"]).to.be.within(4, 5);
    const small = await send(100, { operation: "put", user: "b" });
    for (const { slot } of small) if (slot !== undefined) slot.trace.recordBytes = 5 * 1024 * 1024;
    await clock.advance(100);
    await finish(small);
    expect(tally(small), "during the pause").to.not.have.property("running");
    await clock.advance(501);
    expect(tally(small)["running"]).to.equal(1);
    expect(tally(await send(30, { operation: "put", user: "c" }))).to.deep.equal({ running: 30 });
    await finish(large);
    expect(tally(large)["running"], "beside other users").to.be.within(1, 2);
  });

  it("does not start a queued request that has too little time left to finish", async () => {
    const running = await send(16);
    const late = await send(32, { timeoutMs: 800 });
    await clock.advance(200);
    const recent = await send(1, { timeoutMs: 800 });
    await clock.advance(100);
    await finish(running);
    expect(tally([...late, ...recent])).to.deep.equal({ queue_timeout: 32, running: 1 });
  });

  for (const [waitMs, state] of [
    [800, "running"],
    [1_000, "queue_timeout"],
  ] as const)
    it(`after a stall of ${waitMs} ms without overload, a request with a timeout of 2 s is ${state}`, async () => {
      const running = await send(16);
      const queued = await send(1, { timeoutMs: 2_000 });
      await clock.advance(waitMs);
      await finish(running);
      expect(queued[0]!.state).to.equal(state);
    });

  it("keeps the slot of a write that has timed out at once, because the disk still has it", async () => {
    const requests = await send(17, { operation: "put" });
    await finish(requests.slice(0, 1), { ...requestError("quorum_unreachable", ""), maybeApplied: true });
    expect(requests[16]!.state).to.equal("queued");
    await clock.advance(100);
    expect(requests[16]!.state).to.equal("running");
  });

  it("leaves a quarter of the memory budget to the others, whatever one user holds or queues", async () => {
    start(16, 1_000_000);
    admission.openReservation("noisy").grow(900_000);
    expect(budget.hasCapacityFor(1, "noisy")).to.equal(true);
    await send(16 + 64, { user: "noisy" });
    expect(budget.hasCapacityFor(1, "noisy")).to.equal(false);
    expect(budget.hasCapacityFor(250_000, "other")).to.equal(true);
    admission.openReservation("third").grow(250_000);
    expect(budget.hasCapacityFor(1, "other")).to.equal(false);
  });

  describe("concurrency limit", () => {
    beforeEach(() => start(256));

    /** Keeps the node saturated for two seconds with requests that take `costMs` of its event loop each. */
    async function saturate(costMs: number): Promise<Request[]> {
      let requests = await send(300, { timeoutMs: 60_000 });
      for (let elapsedMs = 0; elapsedMs < 2_000; elapsedMs += 25) {
        const done = requests.filter(({ state }) => state === "running").slice(0, 25 / costMs);
        busyMs += 25;
        await finish(done);
        requests = [
          ...requests.filter((each) => !done.includes(each)),
          ...(await send(done.length, { alwaysWaits: true })),
        ];
        await clock.advance(25);
      }
      return requests;
    }

    for (const [costMs, limit] of [
      [1, 100],
      [5, 48],
      [25, 16],
    ] as const)
      it(`is ${limit} for requests that take ${costMs} ms of CPU time`, async () => {
        await saturate(costMs);
        expect(admission.load().limit).to.equal(limit);
      });

    it("falls by only a quarter after one busy window in which no request finishes", async () => {
      await send(48);
      busyMs += 250;
      await clock.advance(250);
      expect(admission.load().limit).to.equal(36);
    });

    it("starts low, and rises to the maximum while requests wait for a disk or a peer", async () => {
      const requests = await send(300);
      expect(tally(requests)["running"]).to.equal(48);
      await clock.advance(250);
      expect(tally(requests)["running"]).to.equal(256);
    });

    it("returns to its initial value when the load is over", async () => {
      const requests = await saturate(25);
      while (requests.some(({ state }) => state === "running")) await finish(requests);
      await clock.advance(500);
      expect(admission.load()).to.include({ requests: 0, limit: 48 });
    });
  });
});
