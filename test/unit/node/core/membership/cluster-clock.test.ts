import { expect } from "chai";
import { ClusterClock } from "../../../../../node/core/membership/cluster-clock.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { nodeId } from "../reconfig/made-ring.ts";
import { idleWorld } from "../rpc/rpc-fixtures.ts";

const DAY_MS = 86_400_000;
const START_MS = Date.UTC(2026, 0, 1);

/** Creates the cluster clock of node 1 in a ring of `count` members. Time moves only through `advance`. */
function clockOf(count: number) {
  const events: CoreEvent[] = [];
  const own = { monotonicMs: 1_000, wallMs: START_MS };
  const members = Array.from({ length: count }, (_, i) => ({ id: nodeId(i + 1) }));
  const clock = new ClusterClock({
    ...idleWorld,
    self: nodeId(1),
    clock: { monotonicMs: () => own.monotonicMs, wallMs: () => own.wallMs },
    observer: { event: (event) => void events.push(event) },
    ring: { current: () => ({ members }) as unknown as Ring },
  });
  const hear = (n: number, aheadMs = 0): void => clock.heard(nodeId(n), START_MS + passedMs + aheadMs);
  let passedMs = 0;
  const pass = (ms: number): void => {
    passedMs += ms;
    own.monotonicMs += ms;
    own.wallMs += ms;
  };
  return { clock, own, events, hear, pass };
}

describe("cluster clock", () => {
  it("is the median: one wrong clock changes nothing, whosever it is", () => {
    const { clock, own, hear, pass } = clockOf(3);
    hear(2, 40);
    hear(3, 400 * DAY_MS);
    expect(clock.nowMs()).to.equal(START_MS + 40);
    hear(3, 70);
    own.wallMs += 400 * DAY_MS;
    pass(5_000);
    expect(clock.nowMs()).to.equal(START_MS + 5_070);
    expect(clock.offsetMs()).to.equal(400 * DAY_MS - 70);
  });

  it("takes the earlier one of two clocks that disagree, so that values live longer", () => {
    const { clock, hear } = clockOf(2);
    hear(2, DAY_MS);
    expect(clock.nowMs()).to.equal(START_MS);
    hear(2, -DAY_MS);
    expect(clock.nowMs()).to.equal(START_MS - DAY_MS);
  });

  it("does not let one peer's slow clock shorten a TTL while no third clock was heard", () => {
    const { clock, hear } = clockOf(3);
    hear(2, -DAY_MS);
    expect(clock.nowMs() + clock.ttlMarginMs()).to.equal(START_MS);
    hear(3, -DAY_MS);
    expect(clock.ttlMarginMs(), "outvoted").to.equal(0);
    hear(3);
    expect([clock.nowMs(), clock.ttlMarginMs()]).to.deep.equal([START_MS, 0]);
  });

  it("keeps the clock of a member that is away, and ignores nodes that are no members", () => {
    const { clock, own, hear, pass } = clockOf(3);
    hear(2);
    hear(3);
    for (let stranger = 7; stranger < 17; stranger++) hear(stranger, DAY_MS);
    pass(3 * DAY_MS);
    own.wallMs -= 30 * DAY_MS;
    expect(clock.nowMs()).to.equal(START_MS + 3 * DAY_MS);
  });

  it("says once that this node's own clock is off", () => {
    const { clock, own, events, hear, pass } = clockOf(3);
    own.wallMs += 3_000;
    for (let second = 0; second < 5; second++) {
      hear(2);
      hear(3);
      clock.nowMs();
      pass(1_000);
    }
    expect(events).to.deep.equal([{ kind: "clock_skew_detected", offsetMs: 3_000 }]);
  });

  it("is sure only with the clocks of a majority from the last minutes", () => {
    const { clock, hear, pass } = clockOf(5);
    hear(2);
    expect(clock.isSure()).to.equal(false);
    hear(3);
    expect(clock.isSure()).to.equal(true);
    pass(301_000);
    expect(clock.isSure()).to.equal(false);
    hear(4);
    hear(5);
    expect(clock.isSure()).to.equal(true);
    expect(clockOf(1).clock.isSure(), "alone in its ring").to.equal(true);
  });

  it("needs no more than 50 clocks of a large cluster", () => {
    const { clock, hear } = clockOf(300);
    for (let n = 2; n <= 49; n++) hear(n);
    expect(clock.isSure()).to.equal(false);
    hear(50);
    expect(clock.isSure()).to.equal(true);
  });

  it("is not sure for an hour after a jump, even if all clocks jump together", () => {
    const { clock, own, hear, pass } = clockOf(3);
    const minute = (aheadMs: number): boolean => {
      pass(60_000);
      hear(2, aheadMs);
      hear(3, aheadMs);
      return clock.isSure();
    };
    for (let i = 0; i < 5; i++) expect(minute(0)).to.equal(true);
    own.wallMs += 30 * DAY_MS;
    for (let i = 0; i < 60; i++) expect(minute(30 * DAY_MS), `minute ${i}`).to.equal(false);
    expect(minute(30 * DAY_MS)).to.equal(true);
  });

  it("is settled once all members were heard, or after a second without one of them", async () => {
    const { clock, hear } = clockOf(3);
    let waitedMs = 0;
    const after = (delayMs: number, run: () => void): (() => void) => {
      waitedMs += delayMs;
      if (waitedMs === 100) hear(3);
      run();
      return () => undefined;
    };
    await clock.settled({ after });
    expect(waitedMs).to.equal(1_000);
    hear(2);
    await clock.settled({ after });
    expect(waitedMs).to.equal(1_000);
  });

  it("forgets what its own wrong clock said before it heard others", () => {
    const { clock, own, hear } = clockOf(3);
    own.wallMs += 400 * DAY_MS;
    clock.nowMs();
    hear(2);
    hear(3);
    expect(clock.isSure()).to.equal(true);
    expect(clock.nowMs()).to.equal(START_MS);
  });
});
