import { expect } from "chai";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { isCollectable } from "../../../../../node/core/version/gc.ts";
import { lastWriteWins } from "../../../../../node/core/version/last-write-wins.ts";
import {
  recordVisibleUntil,
  emptyRecord,
  type KeyRecord,
  merge,
  newestTimestamp,
  put,
} from "../../../../../node/core/version/record.ts";
import { type ActorId, emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";

const empty = emptyRecord({ bucket: new TextEncoder().encode("sessions.lww"), key: new Uint8Array([2]) });

/** Adds a write with this timestamp that is concurrent with everything in the record. */
function withWrite(
  record: KeyRecord,
  modifiedMs: number,
  { tombstone = false, expiresAtMs = Infinity, originMs = modifiedMs, seenUntilMs = Infinity } = {},
): KeyRecord {
  const dot = { actor: `${String(modifiedMs).padStart(16, "0")}#1` as ActorId, n: 1 };
  const expiry = expiresAtMs === Infinity ? undefined : { expiresAtMs, renewableUntilMs: 0 };
  const value = {
    tombstone,
    value: new Uint8Array(),
    contentType: "",
    modifiedMs,
    originMs,
    requestHash: "",
    expiry,
  };
  const seen = { seen: emptyVectorClock, seenUntilMs: tombstone ? seenUntilMs : 0 };
  return put(record, { ...seen, dot, value, policy: lastWriteWins });
}

const timestamps = ({ siblings }: Pick<KeyRecord, "siblings">): number[] =>
  siblings.map(({ modifiedMs }) => modifiedMs);
const visible = (record: KeyRecord, nowMs = 0): number[] =>
  lastWriteWins.visible(record, nowMs).map(({ modifiedMs }) => modifiedMs);

describe("a last-write-wins bucket", () => {
  it("keeps the newest value, the newest tombstone and the new write, in any arrival order", () => {
    const row = withWrite(withWrite(withWrite(empty, 30), 20, { tombstone: true }), 10);
    expect(timestamps(row)).to.deep.equal([10, 20, 30]);
    expect(timestamps(withWrite(row, 5))).to.deep.equal([5, 20, 30]);
    expect(timestamps(withWrite(row, 40))).to.deep.equal([20, 40]);
    expect(timestamps(withWrite(row, 40, { tombstone: true }))).to.deep.equal([30, 40]);
    expect(newestTimestamp(row)).to.equal(30);
  });

  it("returns the newest value unless a tombstone is at least as new", () => {
    const both = merge(withWrite(empty, 10), withWrite(empty, 20));
    expect([visible(both), visible(empty)]).to.deep.equal([[20], []]);
    expect(visible(withWrite(both, 15, { tombstone: true }))).to.deep.equal([20]);
    expect(visible(withWrite(both, 25, { tombstone: true }))).to.deep.equal([]);
  });

  it("hides a later put that continues a history from before the tombstone", () => {
    const saved = decodeRecord(encodeRecord(withWrite(empty, 30, { originMs: 10 })));
    expect(visible(merge(saved, withWrite(empty, 20, { tombstone: true })))).to.deep.equal([]);
    expect(visible(merge(saved, withWrite(empty, 5, { tombstone: true })))).to.deep.equal([30]);
  });

  it("does not lose a new history to such a put and a tombstone that arrives last", () => {
    const row = withWrite(withWrite(empty, 25), 30, { originMs: 10 });
    expect(visible(merge(row, withWrite(empty, 20, { tombstone: true })))).to.deep.equal([25]);
  });

  it("keeps an old history deleted after a put has superseded the tombstone", () => {
    const deleted = withWrite(empty, 20, { tombstone: true });
    const dot = { actor: "00000000000000aa#1" as ActorId, n: 1 };
    const value = {
      tombstone: false,
      value: new Uint8Array(),
      contentType: "",
      requestHash: "",
      modifiedMs: 25,
    };
    const row = decodeRecord(
      encodeRecord(put(deleted, { seen: deleted.vectorClock, dot, value, policy: lastWriteWins })),
    );
    expect(visible(withWrite(row, 30, { originMs: 10 }))).to.deep.equal([25]);
    expect(visible(merge(row, withWrite(empty, 30, { originMs: 10 })))).to.deep.equal([25]);
  });

  it("lets tombstone GC purge a delete only after the value's maximum age, even if it is deleted twice", () => {
    const deleted = ["aa", "bb"].reduce(
      (row, actor) => {
        const dot = { actor: `00000000000000${actor}#1` as ActorId, n: 1 };
        const value = {
          tombstone: true,
          value: new Uint8Array(),
          contentType: "",
          requestHash: "",
          modifiedMs: 20,
        };
        return decodeRecord(
          encodeRecord(put(row, { seen: row.vectorClock, dot, value, policy: lastWriteWins })),
        );
      },
      withWrite(empty, 10, { expiresAtMs: 5_000 }),
    );
    expect([isCollectable(deleted, 4_999), isCollectable(deleted, 5_000)]).to.deep.equal([false, true]);
  });

  it("leaves a tombstone to the expiry sweep, however long the deleted value could have lived", () => {
    const monthMs = 30 * 86_400_000;
    const deleted = withWrite(empty, 20, { tombstone: true, seenUntilMs: monthMs });
    expect(isCollectable(deleted, monthMs - 1)).to.equal(false);
  });

  it("ignores a tombstone that could have been swept before the value was written", () => {
    const tombstone = withWrite(empty, 20, { tombstone: true, seenUntilMs: 5_000 });
    expect(visible(merge(tombstone, withWrite(empty, 64_999, { originMs: 10 })))).to.deep.equal([]);
    expect(visible(merge(tombstone, withWrite(empty, 65_000, { originMs: 10 })))).to.deep.equal([65_000]);
  });

  it("lets tombstone GC collect a value that a delete hides, although that value never expires", () => {
    const saved = withWrite(empty, 30, { originMs: 10 });
    const hidden = merge(saved, withWrite(empty, 20, { tombstone: true }));
    expect([saved, hidden].map((record) => isCollectable(record, 40))).to.deep.equal([false, true]);
  });

  it("lets tombstone GC collect a value that has lost, once the winner has expired", () => {
    const both = merge(withWrite(empty, 10), withWrite(empty, 20, { expiresAtMs: 100 }));
    expect([isCollectable(both, 99), isCollectable(both, 100)]).to.deep.equal([false, true]);
  });

  it("does not fall back to an older value when the newest one expires", () => {
    const both = merge(withWrite(empty, 10), withWrite(empty, 20, { expiresAtMs: 100 }));
    expect([visible(both, 99), visible(both, 100)]).to.deep.equal([[20], []]);
  });

  it("retains a write as long as another replica may return a value that it dropped", () => {
    const row = withWrite(withWrite(empty, 10, { expiresAtMs: 5_000 }), 20, { expiresAtMs: 100 });
    expect([timestamps(row), recordVisibleUntil(row)]).to.deep.equal([[20], 5_000]);
  });
});
