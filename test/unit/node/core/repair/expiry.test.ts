import { expect } from "chai";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { SweepRequest, SweepResult } from "../../../../../node/core/ports/node-store.ts";
import { readError } from "../../../../../node/core/ports/replica-store.ts";
import { ExpirySweeper } from "../../../../../node/core/repair/expiry.ts";
import type { Runtime } from "../../../../../node/core/ports/runtime.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { connect, NONE } from "../../../../support/virtual/key-client.ts";
import { idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";

const MINUTE_MS = 60_000;

/** Starts a sweeper over a store that responds immediately. Its timers fire when the test advances time. */
function startSweeper(startMs = 10 * MINUTE_MS + 20_000) {
  const requests: SweepRequest[] = [];
  const events: CoreEvent[] = [];
  const scheduled: { atMs: number; run: () => void }[] = [];
  const harness = { nowMs: startMs, isReliable: true, earlyMs: 0, stepMs: 0, results: [] as SweepResult[] };
  const runtime: Runtime = {
    ...idleRuntime,
    clock: { monotonicMs: () => harness.nowMs, wallMs: () => 0 },
    timers: {
      after: (delayMs, run) => {
        scheduled.push({ atMs: harness.nowMs + Math.max(1, delayMs - harness.earlyMs), run });
        return () => undefined;
      },
      soon: (run) => run(),
    },
  };
  const throttle = new Throttle(runtime);
  const sweeper = new ExpirySweeper({
    ...runtime,
    throttle,
    clusterClock: { nowMs: () => harness.nowMs, isReliable: () => harness.isReliable },
    observer: { event: (event) => void events.push(event) },
    store: {
      sweep: async (sweep) => {
        requests.push(sweep);
        harness.nowMs += harness.stepMs;
        throttle.recordRequest();
        return harness.results.shift() ?? { kind: "swept", removed: [], trimmed: [], isDone: true };
      },
    },
  });
  const advance = async (ms: number): Promise<void> => {
    const untilMs = harness.nowMs + ms;
    for (;;) {
      await new Promise((resolve) => void setImmediate(resolve));
      scheduled.sort((a, b) => a.atMs - b.atMs);
      if (scheduled.length === 0 || scheduled[0]!.atMs > untilMs) break;
      const { atMs, run } = scheduled.shift()!;
      harness.nowMs = Math.max(harness.nowMs, atMs);
      run();
    }
    harness.nowMs = Math.max(harness.nowMs, untilMs);
  };
  sweeper.start();
  return { harness, sweeper, requests, events, advance };
}

describe("expiry sweeper", () => {
  it("runs at each full minute, and deletes rows that expired at least a minute earlier", async () => {
    const { sweeper, requests, advance } = startSweeper();
    await advance(39_999);
    expect(requests).to.deep.equal([]);
    await advance(1);
    expect(requests.map(({ expiredBeforeMs: overMs }) => overMs)).to.deep.equal([10 * MINUTE_MS]);
    expect(sweeper.expiredBeforeMs).to.equal(10 * MINUTE_MS);
    await advance(MINUTE_MS);
    expect(requests.map(({ expiredBeforeMs: overMs }) => overMs)).to.deep.equal([
      10 * MINUTE_MS,
      11 * MINUTE_MS,
    ]);
  });

  it("does not skip a minute if a timer fires slightly early", async () => {
    const { harness, requests, advance } = startSweeper();
    harness.earlyMs = 2;
    await advance(MINUTE_MS);
    await advance(MINUTE_MS);
    expect(requests.map(({ expiredBeforeMs: overMs }) => overMs)).to.deep.equal([
      10 * MINUTE_MS,
      11 * MINUTE_MS,
    ]);
  });

  it("continues until no expired rows remain, and reports how many it deleted", async () => {
    const { harness, requests, events, advance } = startSweeper();
    const removed = [new Uint8Array(16), new Uint8Array(16)];
    harness.results = [{ kind: "swept", removed, trimmed: [], isDone: false }];
    await advance(MINUTE_MS);
    expect(requests).to.have.length(2);
    expect(events).to.deep.equal([{ kind: "rows_expired", rows: 2 }]);
  });

  it("throttles itself on a busy node, but not enough to fall behind", async () => {
    const { harness, requests, advance } = startSweeper(11 * MINUTE_MS - 1);
    harness.stepMs = 500;
    harness.results = Array.from({ length: 40 }, () => ({
      kind: "swept",
      removed: [],
      trimmed: [],
      isDone: false,
    }));
    await advance(10_000);
    expect(requests).to.have.length(10);
    await advance(10_000);
    expect(requests).to.have.length(41);
  });

  it("also sweeps the next minute if that starts before it has finished", async () => {
    const { harness, requests, advance } = startSweeper(11 * MINUTE_MS - 1);
    harness.stepMs = 500;
    await advance(1);
    // The process is paused while the sweeper sleeps.
    harness.nowMs += MINUTE_MS;
    await advance(1_000);
    expect(requests.map(({ expiredBeforeMs: overMs }) => overMs)).to.deep.equal([
      10 * MINUTE_MS,
      11 * MINUTE_MS,
    ]);
  });

  it("deletes nothing and resets its cutoff while cluster time is unreliable", async () => {
    const { harness, sweeper, requests, advance } = startSweeper();
    await advance(MINUTE_MS);
    harness.isReliable = false;
    await advance(2 * MINUTE_MS);
    expect(requests.map(({ expiredBeforeMs: overMs }) => overMs)).to.deep.equal([10 * MINUTE_MS, 0, 0]);
    expect(sweeper.expiredBeforeMs).to.equal(0);
    harness.isReliable = true;
    await advance(MINUTE_MS);
    expect(sweeper.expiredBeforeMs).to.equal(13 * MINUTE_MS);
  });

  it("repeats a reset of its cutoff that the writer has refused", async () => {
    const { harness, sweeper, requests, advance } = startSweeper();
    await advance(MINUTE_MS);
    harness.results = [readError("the write queue is full")];
    sweeper.checkCutoff(MINUTE_MS);
    await advance(1_000);
    expect(requests.map(({ expiredBeforeMs }) => expiredBeforeMs)).to.deep.equal([10 * MINUTE_MS, 0, 0]);
  });

  it("works with a clock that starts in 1970, as on a machine without a clock battery", async () => {
    const { requests, advance } = startSweeper(1_000);
    await advance(2 * MINUTE_MS);
    expect(requests.map(({ expiredBeforeMs: overMs }) => overMs)).to.deep.equal([0, MINUTE_MS]);
  });

  it("waits for the next minute if the disk fails", async () => {
    const { harness, requests, advance } = startSweeper();
    harness.results = [readError("disk I/O error")];
    await advance(MINUTE_MS);
    expect(requests).to.have.length(1);
    await advance(MINUTE_MS);
    expect(requests).to.have.length(2);
  });
});

describe("a value with a TTL that is put soon after all clocks were set back by a day", () => {
  it("is stored by every owner, and survives a concurrent put", async () => {
    const client = await connect("sessions", 3, ["membership"]);
    const { cluster } = client;
    await cluster.advance(MINUTE_MS);
    for (const { hardwareClock } of cluster.nodes) hardwareClock.wallOffsetMs -= 24 * 60 * MINUTE_MS;
    await cluster.advance(5_000);

    const write = { context: NONE, timeToLive: { ttlMs: 60 * MINUTE_MS } };
    expect(await client.write({ ...write, text: "a" })).to.equal("ok");
    expect(client.stored()).to.have.length(3);
    expect(await client.write({ ...write, text: "b" })).to.equal("ok");
    expect(await client.values()).to.deep.equal(["a", "b"]);
  });
});

describe("a renewal through a node that distrusts the clocks", () => {
  it("gets that node's margin once, and its slack only on the TTL", async () => {
    const client = await connect("sessions", 4);
    const [via, marginMs] = [client.fallbacks[0]!, 1_600 * MINUTE_MS];
    await client.write({ text: "a", timeToLive: { ttlMs: MINUTE_MS, maxAgeMs: 2 * marginMs } });
    via.core.clusterClock.ttlMarginMs = () => marginMs;
    await client.cluster.run(client.change({ renewForMs: 16 * MINUTE_MS }, via));
    const { expiresAtMs } = (await client.get()).siblings[0]!.lifetime;
    expect(expiresAtMs - via.core.clusterClock.nowMs()).to.be.closeTo(marginMs + 17 * MINUTE_MS, 1_000);
  });
});
