import { closeSync, mkdtempSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import type { ReplicaStore } from "../../../../../node/core/ports/replica-store.ts";
import { RecordCache } from "../../../../../node/core/storage/cache.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { keyNamed, writeOf } from "../../core/storage/sample-writes.ts";
import { StoreHarness } from "../../core/storage/store-harness.ts";
import { flipBit, placeIn } from "./flip-bit.ts";

const cacheBytes = 1 << 20;
const VALUE = "what rots is somewhere in here".repeat(20);

/**
 * A page can be corrupt on disk but intact in the writer's cache, so that only readers see the corruption.
 */
describe("SqliteDatabase: a row that rots under a writer that remembers it", () => {
  let directory: string;
  let path: string;
  let databases: SqliteDatabase[];
  let harness: StoreHarness;
  let record: Uint8Array;

  beforeEach(async () => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-rot-"));
    path = join(directory, "data.db");
    reopen();
    const written = harness.store.coordinate(writeOf("cart", VALUE));
    const [merged] = await harness.until(Promise.all([written.merged, written.durable]));
    if (!merged.ok) throw new Error(merged.message);
    record = merged.record.slice();
    checkpoint();
  });
  afterEach(() => {
    closeAll();
    rmSync(directory, { recursive: true });
  });

  /** The writer closes last, and thereby checkpoints the rest of the WAL. */
  function closeAll(): void {
    for (const database of databases.splice(0).reverse()) database.close();
  }

  function checkpoint(): void {
    const checkpointer = new Sqlite(path);
    checkpointer.pragma("wal_checkpoint(PASSIVE)");
    checkpointer.close();
  }

  function reopen(): void {
    databases = (["write", "read"] as const).map((role) => new SqliteDatabase({ path, role, cacheBytes }));
    harness = new StoreHarness({ data: databases[0]!, readerData: databases[1]! });
  }

  /** @param needle must occur exactly once in the file */
  function rot(what: string | Uint8Array, { offset = 0 } = {}): void {
    flipBit(path, placeIn(path, what) + offset);
  }

  function placeInIndex(): number {
    const { position } = keyNamed("cart");
    return placeIn(path, position, placeIn(path, position) + 1);
  }

  async function statusOfRead(): Promise<string> {
    return (await harness.until(harness.store.read({ ...keyNamed("cart"), want: "record" }))).status;
  }

  async function siblings(from: Pick<ReplicaStore, "read"> = harness.store): Promise<string[]> {
    const read = await harness.until(from.read({ ...keyNamed("cart"), want: "record" }));
    if (read.status !== "found" || read.record === undefined) throw new Error(`the read was ${read.status}`);
    return decodeRecord(read.record).siblings.map(({ value }) => Buffer.from(value).toString());
  }

  async function store(how: { rewrite?: true }): Promise<boolean> {
    const { position } = keyNamed("cart");
    return (await harness.until(harness.store.store({ position, record, hintFor: [], ...how }))).ok;
  }

  it("stays rotten where its record only arrives again: the writer has it already", async () => {
    rot("somewhere");
    expect(await statusOfRead()).to.equal("corrupt");
    expect(await store({})).to.equal(true);
    expect(await statusOfRead()).to.equal("corrupt");
  });

  it("is sound again where it is written anew, and the tree is as it was", async () => {
    const before = await harness.until(harness.store.partitionRoots(8));
    rot("somewhere");
    expect(await statusOfRead()).to.equal("corrupt");
    expect(await store({ rewrite: true })).to.equal(true);
    expect(await statusOfRead()).to.equal("found");
    expect(await harness.until(harness.store.partitionRoots(8))).to.deep.equal(before);
  });

  it("is kept where what should be written in its place is refused", async () => {
    const { position } = keyNamed("cart");
    const refused = await harness.until(
      harness.store.store({ position, record: record.subarray(1), hintFor: [], rewrite: true }),
    );
    expect(refused).to.include({ ok: false, code: "invalid_record" });
    expect(databases[0]!.count()).to.equal(1);
  });

  it("is not removed where nobody could be given it, but written anew: the writer can read it", async () => {
    rot("somewhere");
    expect(await statusOfRead()).to.equal("corrupt");
    const { position } = keyNamed("cart");
    const digest = md5Digester.md5(record);
    expect((await harness.until(harness.store.dropRows([{ position, digest, isUnread: true }]))).ok).to.equal(true);
    expect(await siblings()).to.deep.equal([VALUE]);
  });

  async function expectRepaired(): Promise<void> {
    reopen();
    expect(await statusOfRead()).to.equal("corrupt");
    const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }));
    expect(verified).to.include({ status: "read", rowsChecked: 1 });
    expect(await store({})).to.equal(true);
    expect(await statusOfRead()).to.equal("found");
  }

  it("counts as corrupt where a bit of its header makes its digest a text, and is written anew", async () => {
    closeAll();
    // NULL for the rowid, then 16-byte blobs for the position and the digest. 0x2d means 16 bytes of text.
    rot(Uint8Array.of(0, 0x2c, 0x2c), { offset: 2 });
    await expectRepaired();
  });

  for (const column of ["digest", "mine", "hint_for", "record"]) {
    it(`counts as corrupt where its ${column} is nothing, and is written anew`, async () => {
      closeAll();
      const damaging = new Sqlite(path).unsafeMode();
      damaging.pragma("writable_schema = ON");
      damaging.exec("UPDATE sqlite_schema SET sql = replace(sql, 'NOT NULL', '') WHERE name = 'record'");
      damaging.close();
      const reopened = new Sqlite(path);
      reopened.exec(`UPDATE record SET ${column} = NULL`);
      reopened.close();
      await expectRepaired();
    });
  }

  /** The file contains the position twice: first in the row, then in the index. */
  function rotPlace(which: "row" | "index", byte: number): void {
    closeAll();
    flipBit(path, (which === "row" ? placeIn(path, keyNamed("cart").position) : placeInIndex()) + byte);
    reopen();
  }

  async function scrub(): Promise<number> {
    const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }));
    if (verified.status !== "read") throw new Error(verified.message);
    const rebuilt = await harness.until(harness.store.rebuildLeaves(verified.leavesWrong));
    expect(rebuilt.ok).to.equal(true);
    return verified.leavesWrong.length;
  }

  for (const byte of [0, 15]) {
    it(`is found again by the scrub where bit 0 of byte ${byte} of its place in the index rotted`, async () => {
      const before = await harness.until(harness.store.partitionRoots(256));
      rotPlace("index", byte);
      expect(await statusOfRead()).to.equal("not_found");
      expect(await scrub()).to.be.greaterThan(0);
      expect(await statusOfRead()).to.equal("found");
      expect(await harness.until(harness.store.partitionRoots(256))).to.deep.equal(before);
      expect(await scrub()).to.equal(0);
    });

    it(`is one row again, and the tree as it was, where it was written anew meanwhile: byte ${byte}`, async () => {
      const before = await harness.until(harness.store.partitionRoots(256));
      rotPlace("index", byte);
      expect(await store({})).to.equal(true);
      expect(await harness.until(harness.store.partitionRoots(256))).not.to.deep.equal(before);
      expect(await scrub()).to.be.greaterThan(0);
      expect(await harness.until(harness.store.partitionRoots(256))).to.deep.equal(before);
      expect(await statusOfRead()).to.equal("found");
      expect(databases[0]!.count()).to.equal(1);
      expect(await scrub()).to.equal(0);
    });
  }

  it("is found again though the writer has a sound page of the index in memory", async () => {
    flipBit(path, placeInIndex());
    expect(await statusOfRead()).to.equal("not_found");
    expect(await scrub()).to.be.greaterThan(0);
    expect(await statusOfRead()).to.equal("found");
    expect(await scrub()).to.equal(0);
  });

  /** Corrupts the rowid in the index's only entry, so that it points to no row. */
  function rotRowNumber(): void {
    rot(Uint8Array.of(3, 0x2c, 9), { offset: 2 });
  }

  async function statusOfScrub(): Promise<string> {
    return (await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }))).status;
  }

  it("is found again where the index names no row, which the writer remembers better: writes never meet that", async () => {
    rotRowNumber();
    expect([await statusOfRead(), await statusOfScrub()]).to.deep.equal(["corrupt", "failed"]);
    expect((await harness.until(harness.store.coordinate(writeOf("cart", "newer")).durable)).ok).to.equal(true);
    expect(await statusOfScrub()).to.equal("failed");
    expect((await harness.until(harness.store.rereadRows(0))).ok).to.equal(true);
    expect([await statusOfRead(), await statusOfScrub()]).to.deep.equal(["found", "read"]);
    expect(await siblings()).to.have.members(["newer", VALUE]);
  });

  it("is merged with what was written in its place while nobody could find it", async () => {
    rotPlace("index", 0);
    const rowsBefore = harness.store.rows().data;
    const written = harness.store.coordinate(writeOf("cart", "newer"));
    expect((await harness.until(written.durable)).ok).to.equal(true);
    expect(await siblings()).to.deep.equal(["newer"]);
    expect(await scrub()).to.be.greaterThan(0);
    expect(await siblings()).to.have.members(["newer", VALUE]);
    expect(databases[0]!.count()).to.equal(1);
    expect(harness.store.rows().data).to.equal(rowsBefore);
    expect(await scrub()).to.equal(0);
  });

  it("is dropped where it rotted as well and was written anew meanwhile: nobody could ever give it", async () => {
    rotPlace("index", 15);
    rot("somewhere");
    expect((await harness.until(harness.store.coordinate(writeOf("cart", "newer")).durable)).ok).to.equal(true);
    expect(await scrub()).to.be.greaterThan(0);
    expect(await siblings()).to.deep.equal(["newer"]);
    expect(databases[0]!.count()).to.equal(1);
    expect(await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }))).to.deep.include({
      rowsChecked: 1,
      corrupt: [],
      leavesWrong: [],
    });
  });

  it("is asked for under its own place, and lies there, where it rotted as well", async () => {
    rotPlace("index", 15);
    rot("somewhere");
    const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }));
    if (verified.status !== "read") throw new Error(verified.message);
    expect(verified.corrupt).to.deep.equal([keyNamed("cart").position]);
    expect((await harness.until(harness.store.rebuildLeaves(verified.leavesWrong))).ok).to.equal(true);
    expect(await statusOfRead()).to.equal("corrupt");
    expect(await scrub()).to.equal(0);
  });

  it("is not taken for another key's, whose name it bears since a bit of it rotted", async () => {
    expect((await harness.until(harness.store.coordinate(writeOf("caru", VALUE)).durable)).ok).to.equal(true);
    closeAll();
    rot("\u0004cart", { offset: 4 });
    reopen();
    expect(await scrub()).to.equal(0);
    expect(await statusOfRead()).to.equal("corrupt");
    expect(databases[0]!.count()).to.equal(2);
  });

  it("is merged also for who had read what was written in its place, and remembers it", async () => {
    rotPlace("index", 0);
    const cache = new RecordCache(harness.store, 1 << 20);
    expect((await harness.until(cache.coordinate(writeOf("cart", "newer")).durable)).ok).to.equal(true);
    expect(await siblings(cache)).to.deep.equal(["newer"]);
    expect(await scrub()).to.be.greaterThan(0);
    expect(await siblings(cache)).to.have.members(["newer", VALUE]);
  });

  it("is merged also where a write of another key found the index damaged", async () => {
    rotPlace("index", 0);
    const cache = new RecordCache(harness.store, 1 << 20);
    expect((await harness.until(cache.coordinate(writeOf("cart", "newer")).durable)).ok).to.equal(true);
    expect(await siblings(cache)).to.deep.equal(["newer"]);
    const rebuild = databases[0]!.rebuildIndexes.bind(databases[0]!);
    const write = databases[0]!.write.bind(databases[0]!);
    databases[0]!.write = (row) => {
      rebuild();
      write(row);
    };
    expect((await harness.until(cache.coordinate(writeOf("other", "x")).durable)).ok).to.equal(true);
    expect(await siblings(cache)).to.have.members(["newer", VALUE]);
  });

  it("is written under its own place where the row's rotted and the indexes are made anew", async () => {
    const before = await harness.until(harness.store.partitionRoots(256));
    rotPlace("row", 15);
    databases[0]!.begin();
    databases[0]!.rebuildIndexes();
    databases[0]!.commit();
    expect(await statusOfRead()).to.equal("not_found");
    expect(await scrub()).to.be.greaterThan(0);
    expect(await statusOfRead()).to.equal("found");
    expect(await harness.until(harness.store.partitionRoots(256))).to.deep.equal(before);
  });

  it("is said and counted where the indexes are made anew", async () => {
    rotPlace("index", 0);
    await scrub();
    const rebuilt = harness.events.filter(({ kind }) => kind === "indexes_rebuilt");
    expect(rebuilt).to.deep.equal([{ kind: "indexes_rebuilt", database: "data", rowsDisplaced: 0 }]);
  });

  it("says what to do where the file itself is damaged", () => {
    closeAll();
    const file = openSync(path, "r+");
    writeSync(file, Buffer.alloc(8_192, 0xff), 0, 8_192, 0);
    closeSync(file);
    expect(() => new SqliteDatabase({ path, role: "write", cacheBytes })).to.throw(
      /data\.db: .*\(SQLITE_(?:NOTADB|CORRUPT)\)\. The file is damaged\. Stop this node, move the file with/,
    );
  });
});
