import { expect } from "chai";
import type { AdminRing } from "../../../common/api/admin.ts";
import { pickRandomChange, MIN_MEMBERS } from "../../support/load/ring-change-load.ts";
import { SeededRandom } from "../../support/seeded-random.ts";
import { RingChangeTracker } from "../../support/load/ring-change-tracker.ts";

type Members = Readonly<Record<string, "active" | "joining" | "leaving">>;

function makeRing(epoch: number, members: Members, change: AdminRing["change"] = null): AdminRing {
  return {
    generation: 0,
    epoch,
    members: Object.entries(members).map(([id, state]) => ({ id, state, zone: "" })),
    change,
  } as unknown as AdminRing;
}

function makeChange(changeId: string, phase: "transfer" | "cutover"): NonNullable<AdminRing["change"]> {
  return { changeId, phase, type: "join" };
}

const SETTLED: Members = { a: "active", b: "active", c: "active" };

describe("cluster: the ring change tracker", () => {
  it("distinguishes a completed change from a canceled one, even if the next is already in progress", () => {
    const tracker = new RingChangeTracker();
    tracker.observe(makeRing(2, SETTLED));
    tracker.observe(makeRing(3, { ...SETTLED, d: "joining" }, makeChange("one", "transfer")));
    expect(tracker.counts()).to.deep.equal({ started: 1, cutover: 0, completed: 0, canceled: 0 });
    tracker.observe(makeRing(4, { ...SETTLED, d: "joining" }, makeChange("one", "cutover")));
    expect(tracker.counts()).to.deep.equal({ started: 1, cutover: 1, completed: 0, canceled: 0 });
    // The ring that completed "one" is never observed.
    tracker.observe(makeRing(6, { ...SETTLED, d: "leaving" }, makeChange("two", "transfer")));
    tracker.observe(makeRing(7, { ...SETTLED, d: "active" }));
    expect(tracker.counts()).to.deep.equal({ started: 2, cutover: 1, completed: 1, canceled: 1 });
    // "three" is canceled, and the same node joins again.
    tracker.observe(makeRing(8, { ...SETTLED, d: "active", e: "joining" }, makeChange("three", "transfer")));
    tracker.observe(makeRing(10, { ...SETTLED, d: "active", e: "joining" }, makeChange("four", "transfer")));
    expect(tracker.counts()).to.deep.equal({ started: 4, cutover: 1, completed: 1, canceled: 2 });
  });

  it("ignores a ring that is older than the latest one", () => {
    const tracker = new RingChangeTracker();
    tracker.observe(makeRing(3, { ...SETTLED, d: "joining" }, makeChange("one", "transfer")));
    tracker.observe(makeRing(2, SETTLED));
    expect(tracker.latest?.epoch).to.equal(3);
    expect(tracker.counts().canceled).to.equal(0);
  });

  it("counts an accepted change as started exactly once, whether or not a ring shows it", () => {
    const tracker = new RingChangeTracker();
    tracker.markStarted("one");
    tracker.observe(makeRing(3, { ...SETTLED, d: "joining" }, makeChange("one", "transfer")));
    tracker.markStarted("two");
    expect(tracker.counts().started).to.equal(2);
  });
});

describe("cluster: random ring changes", () => {
  it("cover every type and size, and never leave too few members or list a node twice", () => {
    const random = SeededRandom.fromSeed(1);
    const ids = ["a", "b", "c", "d", "e", "f", "g"];
    const kinds = new Set<string>();
    for (let i = 0; i < 500; i++) {
      const size = MIN_MEMBERS + (i % 4);
      const members = ids.slice(0, size).map((id) => ({ id, name: id, zone: "", state: "active" }));
      const { type, joining, leaving } = pickRandomChange({ members }, ids, () => random.unit())!;
      kinds.add(`${type} ${joining.length} ${leaving.length}`);
      expect(size + joining.length - leaving.length).to.be.at.least(MIN_MEMBERS);
      expect(joining.every((id) => ids.indexOf(id) >= size)).to.equal(true);
      expect(leaving.every((id) => ids.indexOf(id) < size)).to.equal(true);
    }
    expect([...kinds].sort()).to.deep.equal([
      "join 1 0",
      "join 2 0",
      "leave 0 1",
      "leave 0 2",
      "replace 1 1",
      "replace 2 2",
    ]);
  });
});
