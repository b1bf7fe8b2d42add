import { expect } from "chai";
import { ClusterClock } from "../../../../../node/core/membership/cluster-clock.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { idleRuntime } from "../../../../support/virtual/rpc-fixtures.ts";

const DAY_MS = 86_400_000;
const START_MS = Date.UTC(2026, 0, 1);

/** Creates the cluster clock of node 1 in a ring of `count` members. Time moves only through `advance`. */
function createClock(count: number, timeoutScale = 1) {
  const events: CoreEvent[] = [];
  const local = { monotonicMs: 1_000, wallMs: START_MS, suspendedMs: 0 };
  const members = Array.from({ length: count }, (_, i) => ({ id: nodeId(i + 1) }));
  const clock = new ClusterClock({
    ...idleRuntime,
    timeoutScale,
    self: nodeId(1),
    clock: {
      monotonicMs: () => local.monotonicMs,
      wallMs: () => local.wallMs,
      suspendedMs: () => local.suspendedMs,
    },
    observer: { event: (event) => void events.push(event) },
    ring: { current: () => ({ members }) as unknown as Ring },
    onMeasured: () => undefined,
  });
  const sample = (n: number, aheadMs = 0): void =>
    clock.recordSample(nodeId(n), START_MS + elapsedMs + aheadMs);
  let elapsedMs = 0;
  const advance = (ms: number): void => {
    elapsedMs += ms;
    local.monotonicMs += ms;
    local.wallMs += ms;
  };
  return { clock, local, events, sample, advance };
}

describe("cluster clock", () => {
  it("uses the median, so a single wrong clock has no effect, even if it is the local one", () => {
    const { clock, local, sample, advance } = createClock(3);
    sample(2, 40);
    sample(3, 400 * DAY_MS);
    expect(clock.nowMs()).to.equal(START_MS + 40);
    sample(3, 70);
    local.wallMs += 400 * DAY_MS;
    advance(5_000);
    expect(clock.nowMs()).to.equal(START_MS + 5_070);
    expect(clock.offsetMs()).to.equal(400 * DAY_MS - 70);
  });

  it("is right after a suspension, before any new sample arrives", () => {
    const { clock, local, sample } = createClock(3);
    for (const n of [2, 3]) sample(n);
    local.wallMs += DAY_MS;
    local.suspendedMs += DAY_MS;
    expect(clock.nowMs()).to.equal(START_MS + DAY_MS);
  });

  it("does not take a peer's suspension for time in transit", () => {
    const { clock } = createClock(3);
    expect(clock.transitMs(nodeId(2), { monotonicMs: 0, wallMs: START_MS }, 3)).to.equal(3);
    expect(clock.transitMs(nodeId(2), { monotonicMs: 10, wallMs: START_MS + 10 }, 4_000)).to.equal(4_000);
    expect(clock.transitMs(nodeId(2), { monotonicMs: 20, wallMs: START_MS + 4_020 }, 4_005)).to.equal(5);
  });

  it("uses the earlier of two clocks that disagree, so that values expire late rather than early", () => {
    const { clock, sample } = createClock(2);
    sample(2, DAY_MS);
    expect(clock.nowMs()).to.equal(START_MS);
    sample(2, -DAY_MS);
    expect(clock.nowMs()).to.equal(START_MS - DAY_MS);
  });

  it("does not let one peer's slow clock shorten a TTL until a third clock is known", () => {
    const { clock, sample } = createClock(3);
    sample(2, -DAY_MS);
    expect(clock.nowMs() + clock.ttlMarginMs()).to.equal(START_MS);
    sample(3, -DAY_MS);
    expect(clock.ttlMarginMs(), "outvoted").to.equal(0);
    sample(3);
    expect([clock.nowMs(), clock.ttlMarginMs()]).to.deep.equal([START_MS, 0]);
  });

  it("keeps the sample of an unreachable member and ignores non-members", () => {
    const { clock, local, sample, advance } = createClock(3);
    sample(2);
    sample(3);
    for (let nonMember = 7; nonMember < 17; nonMember++) sample(nonMember, DAY_MS);
    advance(3 * DAY_MS);
    local.wallMs -= 30 * DAY_MS;
    expect(clock.nowMs()).to.equal(START_MS + 3 * DAY_MS);
  });

  it("reports local clock skew once", () => {
    const { clock, local, events, sample, advance } = createClock(3);
    local.wallMs += 3_000;
    for (let second = 0; second < 5; second++) {
      sample(2);
      sample(3);
      clock.nowMs();
      advance(1_000);
    }
    expect(events).to.deep.equal([{ kind: "clock_skew_detected", offsetMs: 3_000 }]);
  });

  it("is reliable only with recent samples from a majority", () => {
    const { clock, sample, advance } = createClock(5);
    sample(2);
    expect(clock.isReliable()).to.equal(false);
    sample(3);
    expect(clock.isReliable()).to.equal(true);
    advance(301_000);
    expect(clock.isReliable()).to.equal(false);
    sample(4);
    sample(5);
    expect(clock.isReliable()).to.equal(true);
    expect(createClock(1).clock.isReliable(), "only member of its ring").to.equal(true);
  });

  it("is unreliable while a wrong minority of the clocks decides the median of those that it knows", () => {
    const { clock, sample } = createClock(5);
    sample(2, DAY_MS);
    sample(3, DAY_MS);
    expect([clock.nowMs(), clock.isReliable()]).to.deep.equal([START_MS + DAY_MS, false]);
    sample(4);
    expect([clock.nowMs(), clock.isReliable()]).to.deep.equal([START_MS, true]);
  });

  it("needs at most 50 clocks in a large cluster", () => {
    const { clock, sample } = createClock(300);
    for (let n = 2; n <= 49; n++) sample(n);
    expect(clock.isReliable()).to.equal(false);
    sample(50);
    expect(clock.isReliable()).to.equal(true);
  });

  it("is unreliable for an hour after a jump, even if all clocks jump together", () => {
    const { clock, local, sample, advance } = createClock(3);
    const advanceMinute = (aheadMs: number): boolean => {
      advance(60_000);
      sample(2, aheadMs);
      sample(3, aheadMs);
      return clock.isReliable();
    };
    for (let i = 0; i < 5; i++) expect(advanceMinute(0)).to.equal(true);
    local.wallMs += 30 * DAY_MS;
    for (let i = 0; i < 60; i++) expect(advanceMinute(30 * DAY_MS), `minute ${i}`).to.equal(false);
    expect(advanceMinute(30 * DAY_MS)).to.equal(true);
  });

  it("settles once it has a sample from every member, or after a second times the timeout scale", async () => {
    const { clock, sample } = createClock(3, 4);
    let waitedMs = 0;
    const after = (delayMs: number, run: () => void): (() => void) => {
      waitedMs += delayMs;
      if (waitedMs === 100) sample(3);
      run();
      return () => undefined;
    };
    await clock.settled({ after });
    expect(waitedMs).to.equal(4_000);
    sample(2);
    await clock.settled({ after });
    expect(waitedMs).to.equal(4_000);
  });

  it("discards readings of a wrong local clock from before the first peer samples", () => {
    const { clock, local, sample } = createClock(3);
    local.wallMs += 400 * DAY_MS;
    clock.nowMs();
    sample(2);
    sample(3);
    expect(clock.isReliable()).to.equal(true);
    expect(clock.nowMs()).to.equal(START_MS);
  });
});
