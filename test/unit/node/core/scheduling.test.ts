import { expect } from "chai";
import { nodeTimers } from "../../../../node/adapters/runtime.ts";
import { every, sleep, Throttle } from "../../../../node/core/scheduling.ts";

describe("Throttle", () => {
  /** The pause after a step from 1,000 ms to `endMs`. */
  function pauseMs(requestAtMs: number | undefined, endMs: number): number {
    let nowMs = requestAtMs ?? 0;
    const throttle = new Throttle({
      clock: { monotonicMs: () => nowMs, wallMs: () => 0 },
      timers: nodeTimers,
    });
    if (requestAtMs !== undefined) throttle.recordRequest();
    nowMs = endMs;
    return throttle.pauseMs(1_000);
  }

  it("does not pause an idle node", () => {
    expect([pauseMs(undefined, 1_040), pauseMs(899, 1_040)]).to.deep.equal([0, 0]);
  });

  it("pauses as long as the step took if a request arrived during it or in the 100 ms before", () => {
    expect([pauseMs(900, 1_040), pauseMs(1_030, 1_040)]).to.deep.equal([40, 40]);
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
