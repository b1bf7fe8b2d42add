import { expect } from "chai";
import {
  afterSeal,
  isCovered,
  MIN_PRUNED_ENTRIES,
  sealedRecord,
} from "../../../../../node/core/version/gc.ts";
import { emptyRecord, type KeyRecord, merge, put } from "../../../../../node/core/version/record.ts";
import {
  type ActorId,
  type VectorClock,
  emptyVectorClock,
  withDot,
} from "../../../../../node/core/version/vector-clock.ts";

const key = { bucket: new Uint8Array([1]), key: new Uint8Array([2]) };
const actor = (n: number): ActorId => `${n.toString(16).padStart(16, "0")}#1` as ActorId;

/** Adds one write, with its own actor. */
function written(
  record: KeyRecord,
  n: number,
  { seen = emptyVectorClock, tombstone = false }: { seen?: VectorClock; tombstone?: boolean } = {},
): KeyRecord {
  const value = { tombstone, value: new Uint8Array([n]), contentType: "", modifiedMs: 0, requestId: `r${n}` };
  return put(record, { seen, dot: { actor: actor(n), n: 1 }, value });
}

const live = written(emptyRecord(key), 1);
const deleted = written(live, 2, { seen: live.coverage, tombstone: true });
const sealed = sealedRecord(deleted, 0)!;

describe("sealed record", () => {
  it("is a deleted one, or one with many entries of superseded writes", () => {
    expect(sealedRecord(live, 0)).to.equal(undefined);
    expect(sealedRecord(written(deleted, 3), 0)).to.equal(undefined);
    let busy = live;
    for (let n = 2; n <= MIN_PRUNED_ENTRIES; n++) busy = written(busy, n, { seen: busy.coverage });
    expect(sealedRecord(busy, 0)).to.equal(undefined);
    busy = written(busy, 99, { seen: busy.coverage });
    expect(sealedRecord(busy, 0)).to.not.equal(undefined);
  });

  it("covers nothing, itself and a part of itself; not the value it deletes, nor what it has not seen", () => {
    expect(isCovered(undefined, sealed, 0)).to.equal(true);
    expect(isCovered(deleted, sealed, 0)).to.equal(true);
    expect(isCovered(written(emptyRecord(key), 2, { tombstone: true }), sealed, 0)).to.equal(true);
    expect(isCovered(live, sealed, 0)).to.equal(false);
    expect(isCovered(written(deleted, 3), sealed, 0)).to.equal(false);
    const wiser = { ...deleted, coverage: withDot(deleted.coverage, { actor: actor(3), n: 1 }) };
    expect(isCovered(wiser, sealed, 0)).to.equal(false);
    expect(isCovered(written(emptyRecord(key), 3, { tombstone: true }), sealed, 0)).to.equal(false);
  });

  it("drops a deleted record, unless a write has come since", () => {
    expect(afterSeal(deleted, sealed, 0)).to.equal("drop");
    expect(afterSeal(written(deleted, 3, { seen: deleted.coverage }), sealed, 0)).to.equal("keep");
    expect(afterSeal(live, sealed, 0)).to.equal("keep");
  });

  it("prunes a live one to the entries of its siblings, the same on every member", () => {
    let busy = written(live, 500);
    for (let n = 2; n < 50; n++) busy = written(busy, n, { seen: live.coverage });
    busy = written(busy, 600, { seen: busy.coverage });
    busy = written(busy, 601);
    const after = afterSeal(busy, sealedRecord(busy, 0)!, 0) as KeyRecord;
    expect(after.siblings).to.deep.equal(busy.siblings);
    expect([...after.coverage.vector.keys()]).to.have.members([actor(600), actor(601)]);
    expect(merge(after, after)).to.deep.equal(after);
    expect(afterSeal(written(busy, 700), sealedRecord(busy, 0)!, 0)).to.equal("keep");
    const behind = {
      ...busy,
      coverage: { vector: new Map([...busy.coverage.vector].slice(-2)), loose: new Map() },
    };
    expect(afterSeal(behind, sealedRecord(busy, 0)!, 0)).to.equal("keep");
  });
});
