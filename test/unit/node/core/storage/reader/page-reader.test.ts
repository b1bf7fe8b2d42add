import { expect } from "chai";
import { md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import type { StoredRow } from "../../../../../../node/core/ports/database.ts";
import type { PageQuery } from "../../../../../../node/core/ports/scan.ts";
import { endOfShare, positionOf } from "../../../../../../node/core/ring/ring.ts";
import { readPage } from "../../../../../../node/core/storage/reader/reader.ts";
import { applyCoordinated } from "../../../../../../node/core/storage/writer/apply.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { ActorMint } from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, writeOf } from "../sample-writes.ts";

const utf8 = new TextEncoder();
const text = (bytes: Uint8Array): string => new TextDecoder().decode(bytes);

function rowOf(
  name: string,
  value: string,
  { bucket = "carts", actor = "00000000000000aa" } = {},
): StoredRow {
  const limits = { maxSiblings: 9, maxRecordBytes: 9_999_999 };
  const tools = { mint: new ActorMint(actor), limits, hash, due: { overMs: 0 }, wasReplaced: () => false };
  const named = { bucket: utf8.encode(bucket), key: utf8.encode(name) };
  const write = { ...writeOf(name, value), ...named, position: positionOf(named, hash) };
  const result = applyCoordinated({ state: "absent" }, write, tools);
  if (!result.ok) throw new Error(result.message);
  return result.row!;
}

describe("a part of a scan", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let nowMs: number;
  /** How far the clock advances each time it is read. */
  let stepMs: number;
  const clock = { monotonicMs: () => (nowMs += stepMs) };
  const all = { after: endOfShare(-1, 1), through: endOfShare(0, 1), content: "records" } as const;

  beforeEach(() => {
    [data, hints, nowMs, stepMs] = [new MemoryDatabase(), new MemoryDatabase(), 0, 0];
  });

  function read(query: Partial<PageQuery> = {}) {
    const asked = { ranges: [all], bucket: undefined, prefix: new Uint8Array(0), maxRows: 99, maxBytes: 1e6 };
    const answer = readPage({ ...asked, ...query }, { data, hints }, { hash, clock });
    if (answer.status === "failed") throw new Error(answer.message);
    return { ...answer, keys: answer.rows.map(({ key }) => text(key)) };
  }

  /** Sorts the names by position. */
  function inOrder(...names: string[]): string[] {
    const place = (name: string): string => Buffer.from(keyNamed(name).position).toString("hex");
    return names.sort((a, b) => (place(a) < place(b) ? -1 : 1));
  }

  it("has the rows of both databases in the order of positions, merged where both have one", () => {
    for (const name of ["a", "b", "c"]) data.plant(rowOf(name, name));
    for (const name of ["c", "d"])
      hints.plant({ ...rowOf(name, "hint", { actor: "00000000000000bb" }), hintFor: [OWNER_A] });
    const { keys, rows, through } = read();
    expect([keys, through]).to.deep.equal([inOrder("a", "b", "c", "d"), undefined]);
    const both = rows.find(({ key }) => text(key) === "c")!;
    expect(decodeRecord(both.record!).siblings.map(({ value }) => text(value))).to.have.members([
      "c",
      "hint",
    ]);
    expect(both.digest).to.deep.equal(hash.md5(both.record!));
  });

  it("has only what the scan looks for, and of that only what it wants to see", () => {
    for (const name of ["al", "alice", "bob"]) data.plant(rowOf(name, name));
    data.plant(rowOf("alma", "v", { bucket: "other" }));
    const wanted = { bucket: utf8.encode("carts"), prefix: utf8.encode("al") };
    expect(read(wanted).keys).to.deep.equal(inOrder("al", "alice"));
    expect(read({ ...wanted, ranges: [{ ...all, content: "digests" }] }).rows[0]!.record).to.equal(undefined);
    const [outline] = read({ ...wanted, ranges: [{ ...all, content: "outlines" }] }).rows;
    expect(decodeRecord(outline!.record!).siblings.map(({ value }) => value.length)).to.deep.equal([0]);
    expect(outline!.digest, "of the whole record").to.deep.equal(read(wanted).rows[0]!.digest);
  });

  it("stops at each limit, says how far it came, and always comes further", () => {
    const names = inOrder("a", "b", "c");
    for (const name of names) data.plant(rowOf(name, name));
    const [first] = names.map((name) => keyNamed(name).position);
    expect(read({ maxRows: 1 })).to.deep.include({ keys: names.slice(0, 1), through: first });
    expect(read({ maxBytes: 0 })).to.deep.include({ keys: names.slice(0, 1), through: first });
    stepMs = 60;
    expect(read(), "50 ms are over").to.deep.include({ keys: names.slice(0, 1), through: first });
    const rest = read({ ranges: [{ ...all, after: first! }] });
    expect(rest.keys).to.deep.equal(names.slice(1, 2));
  });

  it("does not list a damaged row, and names its position", () => {
    const row = rowOf("a", "value");
    row.record[row.record.length - 3]! ^= 1;
    data.plant(row);
    expect(read()).to.deep.include({ keys: [], corrupt: [row.position] });
  });
});
