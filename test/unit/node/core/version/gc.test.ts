import { expect } from "chai";
import {
  applyGc,
  isCovered,
  MIN_PRUNED_ENTRIES,
  toGcCandidate,
} from "../../../../../node/core/version/gc.ts";
import {
  emptyRecord,
  type KeyRecord,
  merge,
  put,
  withoutDuplicates,
} from "../../../../../node/core/version/record.ts";
import { addAttempts } from "../../../../../node/core/version/superseded.ts";
import {
  type ActorId,
  type VectorClock,
  emptyVectorClock,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";
import { requestHashOf } from "../../../../support/virtual/sample-writes.ts";

const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };
const actor = (n: number): ActorId => `${n.toString(16).padStart(16, "0")}#1` as ActorId;

/** Adds one write, with its own actor. */
function withWrite(
  record: KeyRecord,
  n: number,
  { seen = emptyVectorClock, tombstone = false }: { seen?: VectorClock; tombstone?: boolean } = {},
): KeyRecord {
  const value = {
    tombstone,
    value: new Uint8Array(tombstone ? [] : [n]),
    contentType: "",
    modifiedMs: 0,
    requestHash: requestHashOf(`r${n}`),
  };
  return put(record, { seen, dot: { actor: actor(n), n: 1 }, value });
}

const live = withWrite(emptyRecord(key), 1);
const deleted = withWrite(live, 2, { seen: live.vectorClock, tombstone: true });
const candidate = toGcCandidate(deleted, 0)!;

describe("GC candidate", () => {
  it("is a deleted record, or one with many vector clock entries of superseded writes", () => {
    expect(toGcCandidate(live, 0)).to.equal(undefined);
    expect(toGcCandidate(withWrite(deleted, 3), 0)).to.equal(undefined);
    let busy = live;
    for (let n = 2; n <= MIN_PRUNED_ENTRIES; n++) busy = withWrite(busy, n, { seen: busy.vectorClock });
    expect(toGcCandidate(busy, 0)).to.equal(undefined);
    busy = withWrite(busy, 99, { seen: busy.vectorClock });
    expect(toGcCandidate(busy, 0)).to.not.equal(undefined);
  });

  it("covers an absent record, itself and a subset of itself, but not the deleted value or an unseen write", () => {
    expect(isCovered(undefined, candidate, 0)).to.equal(true);
    expect(isCovered(deleted, candidate, 0)).to.equal(true);
    expect(isCovered(withWrite(emptyRecord(key), 2, { tombstone: true }), candidate, 0)).to.equal(true);
    expect(isCovered(live, candidate, 0)).to.equal(false);
    expect(isCovered(withWrite(deleted, 3), candidate, 0)).to.equal(false);
    const withExtraDot = { ...deleted, vectorClock: withDot(deleted.vectorClock, { actor: actor(3), n: 1 }) };
    expect(isCovered(withExtraDot, candidate, 0)).to.equal(false);
    expect(isCovered(withWrite(emptyRecord(key), 3, { tombstone: true }), candidate, 0)).to.equal(false);
  });

  it("is purged if it is deleted, unless it has been written since", () => {
    expect(applyGc(deleted, candidate, 0)).to.equal("drop");
    expect(applyGc(withWrite(deleted, 3, { seen: deleted.vectorClock }), candidate, 0)).to.equal("keep");
    expect(applyGc(live, candidate, 0)).to.equal("keep");
  });

  it("is pruned to the entries of its siblings if it is live, identically on every member", () => {
    let busy = withWrite(live, 500);
    for (let n = 2; n < 50; n++) busy = withWrite(busy, n, { seen: live.vectorClock });
    busy = withWrite(busy, 600, { seen: busy.vectorClock });
    busy = withWrite(busy, 601);
    const after = applyGc(busy, toGcCandidate(busy, 0)!, 0) as KeyRecord;
    expect(after.siblings).to.deep.equal(busy.siblings);
    expect(after.vectorClock.vector.map((dot) => dot.actor)).to.have.members([actor(600), actor(601)]);
    expect(merge(after, after)).to.deep.equal(after);
    expect(applyGc(withWrite(busy, 700), toGcCandidate(busy, 0)!, 0)).to.equal("keep");
    const behind = {
      ...busy,
      vectorClock: { vector: busy.vectorClock.vector.slice(-2), dotCloud: new Map() },
    };
    expect(applyGc(behind, toGcCandidate(busy, 0)!, 0)).to.equal("keep");
  });

  describe("with logged attempts", () => {
    const attemptOf = (request: number, dot = { actor: actor(1), n: request }) => ({
      requestHash: requestHashOf(`r${request}`),
      dot,
      timeMs: 0,
    });
    /** Adds the retries of requests whose values have been replaced. One actor has executed them all. */
    function withIdleAttempts(record: KeyRecord, count: number): KeyRecord {
      const attempts = Array.from({ length: count }, (_, i) => attemptOf(100 + i));
      const vectorClock = attempts.map(({ dot }) => dot).reduce(withDot, record.vectorClock);
      return addAttempts({ ...record, vectorClock }, attempts);
    }

    it("is a record with many attempts of replaced writes, and loses them when it is pruned", () => {
      expect(toGcCandidate(withIdleAttempts(live, MIN_PRUNED_ENTRIES - 1), 0)).to.equal(undefined);
      const busy = withIdleAttempts(live, MIN_PRUNED_ENTRIES);
      expect(applyGc(busy, toGcCandidate(busy, 0)!, 0))
        .to.deep.include({ siblings: live.siblings })
        .but.not.have.property("attempts");
    });

    it("keeps the attempt that makes a sibling a duplicate, and its actor", () => {
      const replaced = attemptOf(1, { actor: actor(7), n: 1 });
      const both = withWrite(live, 2, { seen: withDot(emptyVectorClock, replaced.dot) });
      const busy = withIdleAttempts(addAttempts(both, [replaced]), MIN_PRUNED_ENTRIES);
      const pruned = applyGc(busy, toGcCandidate(busy, 0)!, 0) as KeyRecord;
      expect(pruned.attempts).to.deep.equal([replaced]);
      expect(pruned.vectorClock.vector.map((dot) => dot.actor)).to.include(actor(7));
      expect(withoutDuplicates(pruned).map(({ dot }) => dot.actor)).to.deep.equal([actor(2)]);
    });
  });
});
