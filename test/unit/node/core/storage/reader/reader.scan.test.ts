import { expect } from "chai";
import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import type { StoredRow } from "../../../../../../node/core/ports/database.ts";
import type { PageQuery } from "../../../../../../node/core/ports/scan.ts";
import { endOfShard, positionOf } from "../../../../../../node/core/ring/ring.ts";
import { readLocalPage } from "../../../../../../node/core/storage/reader/page.ts";
import { applyCoordinated } from "../../../../../../node/core/storage/writer/apply.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { ActorAllocator } from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, writeOf } from "../../../../../support/virtual/sample-writes.ts";

const utf8 = new TextEncoder();
const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

function rowOf(
  name: string,
  value: string,
  { bucket = "carts", actor = "00000000000000aa" } = {},
): StoredRow {
  const limits = { maxSiblings: 9, maxRecordBytes: 9_999_999 };
  const deps = {
    actors: new ActorAllocator(() => actor),
    limits,
    hash,
    expiry: { expiredBeforeMs: 0 },
    findSuperseded: () => undefined,
  };
  const bucketKey = { bucket: utf8.encode(bucket), key: utf8.encode(name) };
  const write = { ...writeOf(name, value), ...bucketKey, position: positionOf(bucketKey, hash) };
  const result = applyCoordinated({ state: "absent" }, write, deps);
  if (result.kind === "failed") throw new Error(result.message);
  return result.row!;
}

describe("readLocalPage", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let nowMs: number;
  /** How far the clock advances each time it is read. */
  let stepMs: number;
  const clock = { monotonicMs: () => (nowMs += stepMs) };
  const all = { after: endOfShard(-1, 1), through: endOfShard(0, 1), content: "records" } as const;

  beforeEach(() => {
    [data, hints, nowMs, stepMs] = [new MemoryDatabase(), new MemoryDatabase(), 0, 0];
  });

  function read(query: Partial<PageQuery> = {}) {
    const defaults = {
      ranges: [all],
      bucket: undefined,
      prefix: new Uint8Array(0),
      withItems: false,
      maxRows: 99,
      maxBytes: 1e6,
    };
    const result = readLocalPage({ ...defaults, ...query }, { data, hints }, { hash, clock });
    if (result.kind === "failed") throw new Error(result.message);
    return { ...result, keys: result.rows.map(({ key }) => text(key)) };
  }

  /** Sorts the names by position. */
  function sortByPosition(...names: string[]): string[] {
    const positionHex = (name: string): string => Buffer.from(keyNamed(name).position).toString("hex");
    return names.sort((a, b) => (positionHex(a) < positionHex(b) ? -1 : 1));
  }

  it("returns the rows of both databases in position order, and merges a key that is in both", () => {
    for (const name of ["a", "b", "c"]) data.injectRow(rowOf(name, name));
    for (const name of ["c", "d"])
      hints.injectRow({ ...rowOf(name, "hint", { actor: "00000000000000bb" }), hintFor: [OWNER_A] });
    const { keys, rows, through } = read();
    expect([keys, through]).to.deep.equal([sortByPosition("a", "b", "c", "d"), undefined]);
    const both = rows.find(({ key }) => text(key) === "c")!;
    expect(decodeRecord(both.record!).siblings.map(({ value }) => text(value))).to.have.members([
      "c",
      "hint",
    ]);
    expect(both.digest).to.deep.equal(hash.md5(both.record!));
  });

  it("filters by bucket and prefix, and returns only the requested content", () => {
    for (const name of ["al", "alice", "bob"]) data.injectRow(rowOf(name, name));
    data.injectRow(rowOf("alma", "v", { bucket: "other" }));
    const filter = { bucket: utf8.encode("carts"), prefix: utf8.encode("al") };
    expect(read(filter).keys).to.deep.equal(sortByPosition("al", "alice"));
    expect(read({ ...filter, ranges: [{ ...all, content: "digests" }] }).rows[0]!.record).to.equal(undefined);
    const [metadataRow] = read({ ...filter, ranges: [{ ...all, content: "metadata" }] }).rows;
    expect(decodeRecord(metadataRow!.record!).siblings.map(({ value }) => value.length)).to.deep.equal([0]);
    expect(metadataRow!.digest, "the digest is that of the complete record").to.deep.equal(
      read(filter).rows[0]!.digest,
    );
  });

  it("stops at each limit, reports how far it got, and always makes progress", () => {
    const names = sortByPosition("a", "b", "c");
    for (const name of names) data.injectRow(rowOf(name, name));
    const [first] = names.map((name) => keyNamed(name).position);
    expect(read({ maxRows: 1 })).to.deep.include({ keys: names.slice(0, 1), through: first });
    expect(read({ maxBytes: 0 })).to.deep.include({ keys: names.slice(0, 1), through: first });
    stepMs = 60;
    expect(read(), "the 50 ms time limit has passed").to.deep.include({
      keys: names.slice(0, 1),
      through: first,
    });
    const rest = read({ ranges: [{ ...all, after: first! }] });
    expect(rest.keys).to.deep.equal(names.slice(1, 2));
  });

  it("omits a corrupt row and reports its position", () => {
    const row = rowOf("a", "value");
    row.record[row.record.length - 3]! ^= 1;
    data.injectRow(row);
    expect(read()).to.deep.include({ keys: [], corrupt: [row.position] });
  });
});
