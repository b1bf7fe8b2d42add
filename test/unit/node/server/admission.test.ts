import { mock } from "node:test";
import { setImmediate } from "node:timers/promises";
import { expect } from "chai";
import { MemoryBudget } from "../../../../node/core/memory-budget.ts";
import {
  Admission,
  type OverloadedError,
  type RequestClass,
  type Slot,
} from "../../../../node/server/admission.ts";
import { FakeClock } from "../../fake-clock.ts";

describe("admission control", () => {
  const clock = new FakeClock();
  let admission: Admission;
  /** How long the event loop has been busy. */
  let busyMs: number;

  afterEach(() => mock.restoreAll());

  beforeEach(() => {
    clock.freeze();
    busyMs = 0;
    mock.method(performance, "eventLoopUtilization", () => ({ active: busyMs }));
    admission = new Admission(16, new MemoryBudget(1_000_000));
  });

  interface Request {
    /** "queued", "running", or the reason for the rejection. */
    state: string;
    slot?: Slot;
  }

  async function send(
    count: number,
    {
      user = "a",
      kind = "read",
      timeoutMs = 4_000,
    }: { user?: string; kind?: RequestClass; timeoutMs?: number } = {},
  ) {
    const requests = Array.from({ length: count }, () => {
      const request: Request = { state: "queued" };
      admission.acquire(kind, user, timeoutMs).then(
        (slot) => Object.assign(request, { state: "running", slot }),
        (error: OverloadedError) => (request.state = error.reason),
      );
      return request;
    });
    await setImmediate();
    return requests;
  }

  const states = (requests: readonly Request[]): string[] => requests.map(({ state }) => state);

  it("starts queued requests in order of arrival, with the rest of their timeout", async () => {
    const [running] = await send(16);
    const queued = await send(2);
    await clock.advance(300);
    running!.slot!.release();
    await setImmediate();
    expect(states(queued)).to.deep.equal(["running", "queued"]);
    expect(queued[0]!.slot!.timeoutMs).to.equal(3_700);
  });

  it("rejects a request after half of its timeout", async () => {
    await send(16);
    const queued = await send(1);
    await clock.advance(1_999);
    expect(states(queued)).to.deep.equal(["queued"]);
    await clock.advance(1);
    expect(states(queued)).to.deep.equal(["queue_timeout"]);
    expect(admission.load()).to.include({ requests: 16, queued: 0 });
  });

  it("rejects after 100 ms once the queue has not been empty for a second, until it drains", async () => {
    await send(16);
    await send(1);
    await clock.advance(1_001);
    const duringOverload = await send(1);
    await clock.advance(100);
    expect(states(duringOverload)).to.deep.equal(["queue_timeout"]);

    await clock.advance(1_000);
    const afterwards = await send(1);
    await clock.advance(500);
    expect(states(afterwards)).to.deep.equal(["queued"]);
  });

  it("keeps the long wait for scans", async () => {
    await send(3, { kind: "scan" });
    await clock.advance(1_001);
    const page = await send(1, { kind: "scan" });
    await clock.advance(500);
    expect(states(page)).to.deep.equal(["queued"]);
  });

  it("limits one user to half of the queue, and all users to the whole queue", async () => {
    await send(100, { user: "a" });
    expect(admission.load()).to.include({ requests: 16 + 32, queued: 32 });
    await send(100, { user: "b" });
    expect(admission.load().queued).to.equal(64);
    expect(states(await send(2, { user: "c" }))).to.deep.equal(["running", "queue_full"]);
  });

  it("starts a user's queued request when that user falls below the guaranteed share", async () => {
    await send(16, { user: "a" });
    const [waitingA] = await send(1, { user: "a" });
    const [running, waitingB] = await send(2, { user: "b" });
    running!.slot!.release();
    await setImmediate();
    expect(states([waitingA!, waitingB!])).to.deep.equal(["queued", "running"]);
  });

  it("runs at most twice the limit, however many users claim their guaranteed share", async () => {
    for (let i = 0; i < 40; i++) await send(1, { user: `user-${i}` });
    expect(admission.load()).to.include({ requests: 40, queued: 8 });
  });

  describe("on a node that is short of CPU", () => {
    beforeEach(() => (admission = new Admission(256, new MemoryBudget(1_000_000))));

    /** Runs `count` requests together, which keeps the event loop busy for `costMs` each. */
    async function serve(count: number, costMs: number): Promise<void> {
      const requests = await send(count);
      busyMs += count * costMs;
      for (const { slot } of requests) slot!.release();
    }

    it("runs what fits into a quarter of the timeout, queues half as much, and rejects the rest at once", async () => {
      await serve(200, 10);
      expect(states(await send(200)).slice(150)).to.deep.equal(Array(50).fill("queue_full"));
      expect(admission.load()).to.include({ requests: 100 + 50, queued: 50 });
      expect(states(await send(1, { timeoutMs: 8_000 }))).to.deep.equal(["running"]);
      expect(states(await send(17, { user: "b" })).slice(15)).to.deep.equal(["running", "queued"]);
    });

    it("starts the queued requests as soon as requests are fast again", async () => {
      await serve(200, 10);
      const requests = await send(150);
      busyMs += 100;
      requests[99]!.slot!.release();
      expect(admission.load()).to.include({ requests: 149, queued: 0 });
    });

    it("admits a burst after a request that ran alone, however slow it was", async () => {
      await serve(200, 10);
      await serve(1, 1_000);
      await send(300);
      expect(admission.load()).to.include({ requests: 300, queued: 300 - 256 });
    });

    it("does not mistake a wait for the disk for a lack of CPU", async () => {
      const requests = await send(200);
      await clock.advance(2_000);
      for (const { slot } of requests) slot!.release();
      await send(300);
      expect(admission.load()).to.include({ requests: 300, queued: 300 - 256 });
    });
  });
});
