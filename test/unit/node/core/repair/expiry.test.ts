import { expect } from "chai";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { Sweep, Swept } from "../../../../../node/core/ports/node-store.ts";
import { Sweeps } from "../../../../../node/core/repair/expiry.ts";
import type { Runtime } from "../../../../../node/core/ports/runtime.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { idleWorld } from "../rpc/rpc-fixtures.ts";

const MINUTE_MS = 60_000;

/** Starts a sweeper over a store that responds immediately. Its timers fire when the test advances time. */
function sweeping(startMs = 10 * MINUTE_MS + 20_000) {
  const asked: Sweep[] = [];
  const events: CoreEvent[] = [];
  const due: { atMs: number; run: () => void }[] = [];
  const harness = { nowMs: startMs, isSure: true, earlyMs: 0, stepMs: 0, answers: [] as Swept[] };
  const runtime: Runtime = {
    ...idleWorld,
    clock: { monotonicMs: () => harness.nowMs, wallMs: () => 0 },
    timers: {
      after: (delayMs, run) => {
        due.push({ atMs: harness.nowMs + Math.max(1, delayMs - harness.earlyMs), run });
        return () => undefined;
      },
      soon: (run) => run(),
    },
  };
  const throttle = new Throttle(runtime);
  const sweeps = new Sweeps({
    ...runtime,
    throttle,
    clusterClock: { nowMs: () => harness.nowMs, isSure: () => harness.isSure },
    observer: { event: (event) => void events.push(event) },
    store: {
      sweep: async (sweep) => {
        asked.push(sweep);
        harness.nowMs += harness.stepMs;
        throttle.recordRequest();
        return harness.answers.shift() ?? { status: "swept", removed: [], isDone: true };
      },
    },
  });
  const pass = async (ms: number): Promise<void> => {
    const untilMs = harness.nowMs + ms;
    for (;;) {
      await new Promise((resolve) => void setImmediate(resolve));
      due.sort((a, b) => a.atMs - b.atMs);
      if (due.length === 0 || due[0]!.atMs > untilMs) break;
      const { atMs, run } = due.shift()!;
      harness.nowMs = Math.max(harness.nowMs, atMs);
      run();
    }
    harness.nowMs = Math.max(harness.nowMs, untilMs);
  };
  sweeps.start();
  return { harness, sweeps, asked, events, pass };
}

describe("sweeps", () => {
  it("come at each whole minute, and forget what ended a minute before", async () => {
    const { sweeps, asked, pass } = sweeping();
    await pass(39_999);
    expect(asked).to.deep.equal([]);
    await pass(1);
    expect(asked.map(({ overMs }) => overMs)).to.deep.equal([10 * MINUTE_MS]);
    expect(sweeps.overMs).to.equal(10 * MINUTE_MS);
    await pass(MINUTE_MS);
    expect(asked.map(({ overMs }) => overMs)).to.deep.equal([10 * MINUTE_MS, 11 * MINUTE_MS]);
  });

  it("miss no minute if a timer comes a moment early", async () => {
    const { harness, asked, pass } = sweeping();
    harness.earlyMs = 2;
    await pass(MINUTE_MS);
    await pass(MINUTE_MS);
    expect(asked.map(({ overMs }) => overMs)).to.deep.equal([10 * MINUTE_MS, 11 * MINUTE_MS]);
  });

  it("go on until nothing is due, and say how many rows went", async () => {
    const { harness, asked, events, pass } = sweeping();
    const removed = [new Uint8Array(16), new Uint8Array(16)];
    harness.answers = [{ status: "swept", removed, isDone: false }];
    await pass(MINUTE_MS);
    expect(asked).to.have.length(2);
    expect(events).to.deep.equal([{ kind: "rows_expired", rows: 2 }]);
  });

  it("rest on a busy node, but not for so long that they fall behind", async () => {
    const { harness, asked, pass } = sweeping(11 * MINUTE_MS - 1);
    harness.stepMs = 500;
    harness.answers = Array.from({ length: 40 }, () => ({ status: "swept", removed: [], isDone: false }));
    await pass(10_000);
    expect(asked).to.have.length(10);
    await pass(10_000);
    expect(asked).to.have.length(41);
  });

  it("take the next minute too if it begins before they are done", async () => {
    const { harness, asked, pass } = sweeping(11 * MINUTE_MS - 1);
    harness.stepMs = 500;
    await pass(1);
    // The process is paused while the sweeper sleeps.
    harness.nowMs += MINUTE_MS;
    await pass(1_000);
    expect(asked.map(({ overMs }) => overMs)).to.deep.equal([10 * MINUTE_MS, 11 * MINUTE_MS]);
  });

  it("forget nothing while the node is not sure of the time, and take back what was over", async () => {
    const { harness, sweeps, asked, pass } = sweeping();
    await pass(MINUTE_MS);
    harness.isSure = false;
    await pass(2 * MINUTE_MS);
    expect(asked.map(({ overMs }) => overMs)).to.deep.equal([10 * MINUTE_MS, 0, 0]);
    expect(sweeps.overMs).to.equal(0);
    harness.isSure = true;
    await pass(MINUTE_MS);
    expect(sweeps.overMs).to.equal(13 * MINUTE_MS);
  });

  it("work with a clock that begins in 1970, as on a machine without a battery", async () => {
    const { asked, pass } = sweeping(1_000);
    await pass(2 * MINUTE_MS);
    expect(asked.map(({ overMs }) => overMs)).to.deep.equal([0, MINUTE_MS]);
  });

  it("wait for the next minute if the disk fails", async () => {
    const { harness, asked, pass } = sweeping();
    harness.answers = [{ status: "failed", message: "disk I/O error" }];
    await pass(MINUTE_MS);
    expect(asked).to.have.length(1);
    await pass(MINUTE_MS);
    expect(asked).to.have.length(2);
  });
});
