import { expect } from "chai";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { isSealable } from "../../../../../node/core/version/gc.ts";
import {
  boundOf,
  dotOfRetry,
  emptyRecord,
  type KeyRecord,
  latestValue,
  merge,
  newestStamp,
  put,
} from "../../../../../node/core/version/record.ts";
import { type ActorId, type Dot, emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";

const nothing = emptyRecord({ bucket: new Uint8Array([1]), key: new Uint8Array([2]) });

/** Adds a write with this timestamp that is concurrent with everything in the record. */
function written(
  record: KeyRecord,
  modifiedMs: number,
  { tombstone = false, endsMs = Infinity, originMs = modifiedMs, seenUntilMs = Infinity } = {},
): KeyRecord {
  const dot = { actor: `${String(modifiedMs).padStart(16, "0")}#1` as ActorId, n: 1 };
  const expiry = endsMs === Infinity ? undefined : { expiresAtMs: endsMs, renewableUntilMs: endsMs };
  const value = {
    tombstone,
    value: new Uint8Array(),
    contentType: "",
    modifiedMs,
    originMs,
    requestId: "",
    expiry,
  };
  return put(record, { seen: emptyVectorClock, seenUntilMs, dot, value, isLww: true });
}

const stamps = ({ siblings }: Pick<KeyRecord, "siblings">): number[] =>
  siblings.map(({ modifiedMs }) => modifiedMs);
const shown = (record: KeyRecord, nowMs = 0): number[] =>
  latestValue(record, nowMs).map(({ modifiedMs }) => modifiedMs);

describe("a bucket that shows the latest value", () => {
  it("keeps the newest value, the newest tombstone and the new write, in whatever order they come", () => {
    const row = written(written(written(nothing, 30), 20, { tombstone: true }), 10);
    expect(stamps(row)).to.deep.equal([10, 20, 30]);
    expect(stamps(written(row, 5))).to.deep.equal([5, 20, 30]);
    expect(stamps(written(row, 40))).to.deep.equal([20, 40]);
    expect(stamps(written(row, 40, { tombstone: true }))).to.deep.equal([30, 40]);
    expect(newestStamp(row)).to.equal(30);
  });

  it("returns the newest value unless a tombstone is at least as new", () => {
    const both = merge(written(nothing, 10), written(nothing, 20));
    expect([shown(both), shown(nothing)]).to.deep.equal([[20], []]);
    expect(shown(written(both, 15, { tombstone: true }))).to.deep.equal([20]);
    expect(shown(written(both, 25, { tombstone: true }))).to.deep.equal([]);
  });

  it("hides a later put that continues a history from before the tombstone", () => {
    const saved = decodeRecord(encodeRecord(written(nothing, 30, { originMs: 10 })));
    expect(shown(merge(saved, written(nothing, 20, { tombstone: true })))).to.deep.equal([]);
    expect(shown(merge(saved, written(nothing, 5, { tombstone: true })))).to.deep.equal([30]);
  });

  it("does not lose a new history to such a put and a tombstone that arrives last", () => {
    const row = written(written(nothing, 25), 30, { originMs: 10 });
    expect(shown(merge(row, written(nothing, 20, { tombstone: true })))).to.deep.equal([25]);
  });

  it("keeps an old history deleted after a put has replaced the tombstone", () => {
    const deleted = written(nothing, 20, { tombstone: true });
    const dot = { actor: "00000000000000aa#1" as ActorId, n: 1 };
    const value = {
      tombstone: false,
      value: new Uint8Array(),
      contentType: "",
      requestId: "",
      modifiedMs: 25,
    };
    const row = decodeRecord(
      encodeRecord(put(deleted, { seen: deleted.coverage, dot, value, isLww: true })),
    );
    expect(shown(written(row, 30, { originMs: 10 }))).to.deep.equal([25]);
    expect(shown(merge(row, written(nothing, 30, { originMs: 10 })))).to.deep.equal([25]);
  });

  it("lets tombstone GC purge a delete only after the value's maximum age, even if it is deleted twice", () => {
    const deleted = ["aa", "bb"].reduce(
      (row, actor) => {
        const dot = { actor: `00000000000000${actor}#1` as ActorId, n: 1 };
        const value = {
          tombstone: true,
          value: new Uint8Array(),
          contentType: "",
          requestId: "",
          modifiedMs: 20,
        };
        return decodeRecord(encodeRecord(put(row, { seen: row.coverage, dot, value, isLww: true })));
      },
      written(nothing, 10, { endsMs: 5_000 }),
    );
    expect([isSealable(deleted, 4_999), isSealable(deleted, 5_000)]).to.deep.equal([false, true]);
  });

  it("ignores a tombstone that could have been swept before the value was written", () => {
    const tombstone = written(nothing, 20, { tombstone: true, seenUntilMs: 5_000 });
    expect(shown(merge(tombstone, written(nothing, 64_999, { originMs: 10 })))).to.deep.equal([]);
    expect(shown(merge(tombstone, written(nothing, 65_000, { originMs: 10 })))).to.deep.equal([65_000]);
  });

  it("keeps the value that replaced a retry when the first attempt arrives late", () => {
    const write = { tombstone: false, value: new Uint8Array(), contentType: "", requestId: "slow" };
    const retried = put(nothing, {
      seen: emptyVectorClock,
      dot: dotOfRetry(write),
      value: { ...write, modifiedMs: 10 },
    });
    const dot = { actor: "00000000000000aa#1" as ActorId, n: 1 };
    const late = { seen: emptyVectorClock, dot, value: { ...write, modifiedMs: 30 }, isLww: true };
    expect(shown(put(written(retried, 20), late))).to.deep.equal([20]);
  });

  it("keeps a delete whose two attempts are both stored", () => {
    const write = { tombstone: true, value: new Uint8Array(), contentType: "", requestId: "twice" };
    const attempt = (dot: Dot, modifiedMs: number): KeyRecord =>
      put(nothing, { seen: emptyVectorClock, dot, value: { ...write, modifiedMs }, isLww: true });
    const both = merge(
      attempt(dotOfRetry(write), 20),
      attempt({ actor: "00000000000000aa#1" as ActorId, n: 1 }, 21),
    );
    expect(shown(written(both, 30, { originMs: 10 }))).to.deep.equal([]);
  });

  it("does not show an older value again when the newest one has expired", () => {
    const both = merge(written(nothing, 10), written(nothing, 20, { endsMs: 100 }));
    expect([shown(both, 99), shown(both, 100)]).to.deep.equal([[20], []]);
  });

  it("keeps a write as long as another copy may show what it has dropped", () => {
    const row = written(written(nothing, 10, { endsMs: 5_000 }), 20, { endsMs: 100 });
    expect([stamps(row), boundOf(row)]).to.deep.equal([[20], 5_000]);
  });
});
