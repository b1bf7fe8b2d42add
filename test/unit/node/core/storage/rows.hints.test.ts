import { expect } from "chai";
import { md5Digester as hash } from "../../../../../node/adapters/runtime.ts";
import type { StoredRow } from "../../../../../node/core/ports/database.ts";
import { resolveHint, withOwners } from "../../../../../node/core/storage/rows.ts";
import { decodeRecord, encodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyRecord, merge, put } from "../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { keyNamed, OWNER_A } from "../../../../support/virtual/sample-writes.ts";

const { bucket, key, position } = keyNamed("cart");
const noActor = new Uint8Array(0);

function rowOf(actor: string, hintFor: readonly string[]): StoredRow {
  const value = {
    tombstone: false,
    value: new Uint8Array([1]),
    contentType: "",
    modifiedMs: 0,
    requestHash: "",
  };
  const dot = { actor: parseActorId(`${actor.padStart(16, "0")}#1`), n: 1 };
  const record = encodeRecord(put(emptyRecord({ bucket, key }), { seen: emptyVectorClock, dot, value }));
  return { position, record, digest: hash.md5(record), localActor: noActor, hintFor };
}

function corrupted(row: StoredRow): StoredRow {
  return { ...row, digest: new Uint8Array(16) };
}

const hint = rowOf("aa", [OWNER_A]);
const local = rowOf("bb", []);
const marker = withOwners(undefined, { position, owners: [OWNER_A] }, hash);

describe("resolveHint", () => {
  it("returns the hint's record if this node has no replica of the key", () => {
    expect(resolveHint(hint, undefined, hash)).to.deep.equal({
      state: "record",
      record: hint.record,
      digest: hint.digest,
    });
  });

  it("returns the local record for a hint marker", () => {
    const expected = { state: "record", record: local.record, digest: local.digest };
    expect(resolveHint(marker, local, hash)).to.deep.equal(expected);
  });

  it("returns the merged record if the key is in both databases", () => {
    const record = encodeRecord(merge(decodeRecord(local.record), decodeRecord(hint.record)));
    expect(resolveHint(hint, local, hash)).to.deep.equal({
      state: "record",
      record,
      digest: hash.md5(record),
    });
  });

  it("reports a hint marker without a local record as lost", () => {
    expect(resolveHint(marker, undefined, hash)).to.deep.equal({ state: "lost", digest: marker.digest });
  });

  it("reports a valid row at another key's position as corrupt", () => {
    const elsewhere = keyNamed("other").position;
    const corrupt = (database: string) => ({ state: "corrupt", database });
    expect(resolveHint({ ...hint, position: elsewhere }, undefined, hash)).to.deep.equal(corrupt("hints"));
    const misplaced = { ...local, position: elsewhere };
    expect(resolveHint({ ...marker, position: elsewhere }, misplaced, hash)).to.deep.equal(corrupt("data"));
  });

  it("reports which row is corrupt, but still returns a valid hint if only the local row is corrupt", () => {
    expect(resolveHint(marker, corrupted(local), hash)).to.deep.equal({ state: "corrupt", database: "data" });
    expect(resolveHint(corrupted(marker), local, hash)).to.deep.equal({
      state: "corrupt",
      database: "hints",
    });
    expect(resolveHint(corrupted(hint), local, hash)).to.deep.equal({ state: "corrupt", database: "hints" });
    expect(resolveHint(hint, corrupted(local), hash)).to.include({ state: "record", record: hint.record });
  });
});
