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

  beforeEach(() => {
    clock.freeze();
    admission = new Admission(16, new MemoryBudget(1_000_000));
  });

  interface Request {
    /** "queued", "running", or the reason for the rejection. */
    state: string;
    slot?: Slot;
  }

  async function send(
    count: number,
    { user = "a", kind = "read" }: { user?: string; kind?: RequestClass } = {},
  ) {
    const requests = Array.from({ length: count }, () => {
      const request: Request = { state: "queued" };
      admission.acquire(kind, user, 4_000).then(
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
});
