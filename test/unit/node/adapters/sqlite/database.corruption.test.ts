import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import type { ReplicaStore } from "../../../../../node/core/ports/replica-store.ts";
import { RecordCache } from "../../../../../node/core/storage/cache.ts";
import { leafOf } from "../../../../../node/core/storage/merkle/leaves.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../../core/storage/store-harness.ts";
import { flipBit, findOffset } from "../../../../support/real/flip-bit.ts";

const cacheBytes = 1 << 20;
const VALUE = "what rots is somewhere in here".repeat(20);

/**
 * A page can be corrupt on disk but intact in the writer's cache, so that only readers see the corruption.
 */
describe("SqliteDatabase: a row corrupted on disk while the writer has it cached", () => {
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
    if (merged.kind !== "ok") throw new Error(JSON.stringify(merged));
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
  function corrupt(needle: string | Uint8Array, { offset = 0 } = {}): void {
    flipBit(path, findOffset(path, needle) + offset);
  }

  function offsetInIndex(): number {
    const { position } = keyNamed("cart");
    return findOffset(path, position, findOffset(path, position) + 1);
  }

  async function readStatus(): Promise<string> {
    return (await harness.until(harness.store.read({ ...keyNamed("cart"), want: "record" }))).kind;
  }

  async function siblings(from: Pick<ReplicaStore, "read"> = harness.store): Promise<string[]> {
    const read = await harness.until(from.read({ ...keyNamed("cart"), want: "record" }));
    if (read.kind !== "found" || read.record === undefined) throw new Error(`the read was ${read.kind}`);
    return decodeRecord(read.record).siblings.map(({ value }) => Buffer.from(value).toString());
  }

  async function store(options: { rewrite?: true }): Promise<boolean> {
    const { position } = keyNamed("cart");
    return (
      (await harness.until(harness.store.store({ position, record, hintFor: [], ...options }))).kind === "ok"
    );
  }

  const complete = (position: Uint8Array) =>
    harness.store.completeRow(position, "keep", harness.store.discards());

  /** A repair that began when the store was opened may have stored its copies in a row that has since been discarded. */
  async function expectEarlierRepairRefused(): Promise<void> {
    const completed = await harness.until(harness.store.completeRow(keyNamed("cart").position, "keep", 0));
    expect(completed).to.include({ kind: "failed" });
  }

  it("stays corrupt when the same record is stored again, because the writer already has it", async () => {
    corrupt("somewhere");
    expect(await readStatus()).to.equal("corrupt");
    expect(await store({})).to.equal(true);
    expect(await readStatus()).to.equal("corrupt");
  });

  it("loses its local actor instead of taking another when that column has a flipped bit", () => {
    const { position } = keyNamed("cart");
    const actor = Uint8Array.from(databases[0]!.read(position)!.localActor);
    closeAll();
    corrupt(actor, { offset: actor.length - 1 });
    reopen();
    expect(databases[0]!.read(position)!.localActor).to.have.length(0);
  });

  it("is repaired by a forced rewrite, leaving the Merkle tree unchanged", async () => {
    const before = await harness.until(harness.store.partitionRoots(8));
    corrupt("somewhere");
    expect(await readStatus()).to.equal("corrupt");
    expect(await store({ rewrite: true })).to.equal(true);
    expect(await readStatus()).to.equal("found");
    expect(await harness.until(harness.store.partitionRoots(8))).to.deep.equal(before);
  });

  for (const isSameBatch of [true, false])
    it(`is not completed if a write has just replaced it in ${isSameBatch ? "the same" : "an earlier"} batch`, async () => {
      closeAll();
      corrupt("somewhere");
      reopen();
      const query = { ...keyNamed("cart"), want: "digest" } as const;
      harness.store.coordinate(writeOf("cart", "newer"));
      if (!isSameBatch) await harness.run("committed");
      const completed = await harness.until(complete(query.position));
      expect(completed).to.include({ kind: "failed" });
      expect(await harness.until(harness.store.read(query))).to.include({ recovering: true });
      expect(await harness.until(complete(query.position))).to.equal("partial");
    });

  it("is kept when its replacement record is rejected", async () => {
    const { position } = keyNamed("cart");
    const result = await harness.until(
      harness.store.store({ position, record: record.subarray(1), hintFor: [], rewrite: true }),
    );
    expect(result).to.include({ kind: "failed", code: "invalid_record" });
    expect(databases[0]!.count()).to.equal(1);
  });

  it("is rewritten instead of dropped when a reader cannot read it but the writer can", async () => {
    corrupt("somewhere");
    expect(await readStatus()).to.equal("corrupt");
    const { position } = keyNamed("cart");
    const digest = md5Digester.md5(record);
    expect(
      (await harness.until(harness.store.dropRows([{ position, digest, isUnreadable: true }]))).kind === "ok",
    ).to.equal(true);
    expect(await siblings()).to.deep.equal([VALUE]);
  });

  async function expectRepaired(): Promise<void> {
    reopen();
    expect(await readStatus()).to.equal("corrupt");
    const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }));
    expect(verified).to.include({ kind: "read", rowsChecked: 1 });
    expect(await store({})).to.equal(true);
    expect(await readStatus()).to.equal("found");
  }

  it("counts as corrupt and is rewritten when a header bit turns its digest into text", async () => {
    closeAll();
    // NULL for the rowid, then 16-byte blobs for the position and the digest. 0x2d means 16 bytes of text.
    corrupt(Uint8Array.of(0, 0x2c, 0x2c), { offset: 2 });
    await expectRepaired();
  });

  for (const column of ["digest", "local_actor", "hint_for", "record"]) {
    it(`counts as corrupt and is rewritten when its ${column} is NULL`, async () => {
      closeAll();
      const raw = new Sqlite(path).unsafeMode();
      raw.pragma("writable_schema = ON");
      const schema = raw
        .prepare("SELECT sql FROM sqlite_schema WHERE name = 'record'")
        .pluck()
        .get() as string;
      const setSchema = "UPDATE sqlite_schema SET sql = ? WHERE name = 'record'";
      raw.prepare(setSchema).run(schema.replaceAll("NOT NULL", ""));
      raw.pragma("writable_schema = RESET");
      raw.exec(`UPDATE record SET ${column} = NULL`);
      raw.pragma("writable_schema = ON");
      raw.prepare(setSchema).run(schema);
      raw.close();
      await expectRepaired();
    });
  }

  /** The file contains the position twice: first in the row, then in the index. */
  function corruptPosition(which: "row" | "index", byte: number): void {
    closeAll();
    flipBit(path, (which === "row" ? findOffset(path, keyNamed("cart").position) : offsetInIndex()) + byte);
    reopen();
  }

  async function scrub(): Promise<number> {
    const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }));
    if (verified.kind !== "read") throw new Error(verified.message);
    const rebuilt = await harness.until(harness.store.rebuildLeaves(verified.invalidLeaves));
    expect(rebuilt.kind).to.equal("ok");
    return verified.invalidLeaves.length;
  }

  for (const byte of [0, 15]) {
    it(`is recovered by the scrub when byte ${byte} of its position in the index is corrupt`, async () => {
      const before = await harness.until(harness.store.partitionRoots(256));
      corruptPosition("index", byte);
      expect(await readStatus()).to.equal("not_found");
      expect(await scrub()).to.be.greaterThan(0);
      expect(await readStatus()).to.equal("found");
      expect(await harness.until(harness.store.partitionRoots(256))).to.deep.equal(before);
      expect(await scrub()).to.equal(0);
    });

    it(`is deduplicated, restoring the Merkle tree, when it was stored again in the meantime: byte ${byte}`, async () => {
      const before = await harness.until(harness.store.partitionRoots(256));
      corruptPosition("index", byte);
      expect(await store({})).to.equal(true);
      expect(await harness.until(harness.store.partitionRoots(256))).not.to.deep.equal(before);
      expect(await scrub()).to.be.greaterThan(0);
      expect(await harness.until(harness.store.partitionRoots(256))).to.deep.equal(before);
      expect(await readStatus()).to.equal("found");
      expect(databases[0]!.count()).to.equal(1);
      expect(await scrub()).to.equal(0);
    });
  }

  it("is found when anti-entropy rebuilds only its leaf, so that it cannot outlive its tombstone", async () => {
    corruptPosition("index", 0);
    await harness.until(harness.store.rebuildLeaves([leafOf(keyNamed("cart").position)]));
    expect(await readStatus()).to.equal("found");
  });

  it("is recovered even though the writer has an intact index page cached", async () => {
    flipBit(path, offsetInIndex());
    expect(await readStatus()).to.equal("not_found");
    expect(await scrub()).to.be.greaterThan(0);
    expect(await readStatus()).to.equal("found");
    expect(await scrub()).to.equal(0);
  });

  /** Corrupts the rowid in the index's only entry, so that it points to no row. */
  function corruptRowid(): void {
    corrupt(Uint8Array.of(3, 0x2c, 9), { offset: 2 });
  }

  async function scrubStatus(): Promise<string> {
    return (await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }))).kind;
  }

  it("is recovered when its index entry points to no row, which the writer's cache hides from writes", async () => {
    corruptRowid();
    expect([await readStatus(), await scrubStatus()]).to.deep.equal(["corrupt", "failed"]);
    expect((await harness.until(harness.store.coordinate(writeOf("cart", "newer")).durable)).kind).to.equal(
      "ok",
    );
    expect(await scrubStatus()).to.equal("failed");
    expect((await harness.until(harness.store.rereadRows(0))).kind).to.equal("ok");
    expect([await readStatus(), await scrubStatus()]).to.deep.equal(["found", "read"]);
    expect(await siblings()).to.have.members(["newer", VALUE]);
  });

  it("is merged with a value written while it was missing from the index", async () => {
    corruptPosition("index", 0);
    const rowsBefore = harness.store.rows().data;
    const written = harness.store.coordinate(writeOf("cart", "newer"));
    expect((await harness.until(written.durable)).kind).to.equal("ok");
    expect(await siblings()).to.deep.equal(["newer"]);
    expect(await scrub()).to.be.greaterThan(0);
    expect(await siblings()).to.have.members(["newer", VALUE]);
    expect(databases[0]!.count()).to.equal(1);
    expect(harness.store.rows().data).to.equal(rowsBefore);
    expect(await scrub()).to.equal(0);
  });

  it("is dropped when its contents are corrupt too and the key was written again in the meantime", async () => {
    corruptPosition("index", 15);
    corrupt("somewhere");
    expect((await harness.until(harness.store.coordinate(writeOf("cart", "newer")).durable)).kind).to.equal(
      "ok",
    );
    expect(await scrub()).to.be.greaterThan(0);
    expect(await siblings()).to.deep.equal(["newer"]);
    expect(databases[0]!.count()).to.equal(1);
    // The new row lacks what the dropped one had, so it is partial until the repair.
    const query = { ...keyNamed("cart"), want: "digest" } as const;
    expect(await harness.until(harness.store.read(query))).to.include({ recovering: true });
    await expectEarlierRepairRefused();
    expect(await harness.until(complete(query.position))).to.equal("partial");
    expect(await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }))).to.deep.include({
      rowsChecked: 1,
      corrupt: [],
      invalidLeaves: [],
    });
  });

  it("is reported and reindexed under its correct position when its contents are corrupt too", async () => {
    corruptPosition("index", 15);
    corrupt("somewhere");
    const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10 }));
    if (verified.kind !== "read") throw new Error(verified.message);
    expect(verified.corrupt).to.deep.equal([keyNamed("cart").position]);
    expect((await harness.until(harness.store.rebuildLeaves(verified.invalidLeaves))).kind).to.equal("ok");
    expect(await readStatus()).to.equal("corrupt");
    expect(await scrub()).to.equal(0);
  });

  it("is not mistaken for another key's row when a bit flip makes their names equal", async () => {
    expect((await harness.until(harness.store.coordinate(writeOf("caru", VALUE)).durable)).kind).to.equal(
      "ok",
    );
    closeAll();
    corrupt("\u0004cart", { offset: 4 });
    reopen();
    expect(await scrub()).to.equal(0);
    expect(await readStatus()).to.equal("corrupt");
    expect(databases[0]!.count()).to.equal(2);
  });

  it("is also merged for a record cache that holds the value written in the meantime", async () => {
    corruptPosition("index", 0);
    const cache = new RecordCache(harness.store, 1 << 20);
    expect((await harness.until(cache.coordinate(writeOf("cart", "newer")).durable)).kind).to.equal("ok");
    expect(await siblings(cache)).to.deep.equal(["newer"]);
    expect(await scrub()).to.be.greaterThan(0);
    expect(await siblings(cache)).to.have.members(["newer", VALUE]);
  });

  it("is also merged when a write to another key triggers the index rebuild", async () => {
    corruptPosition("index", 0);
    const cache = new RecordCache(harness.store, 1 << 20);
    expect((await harness.until(cache.coordinate(writeOf("cart", "newer")).durable)).kind).to.equal("ok");
    expect(await siblings(cache)).to.deep.equal(["newer"]);
    const rebuild = databases[0]!.rebuildIndexes.bind(databases[0]!);
    const write = databases[0]!.write.bind(databases[0]!);
    databases[0]!.write = (row) => {
      rebuild();
      write(row);
    };
    expect((await harness.until(cache.coordinate(writeOf("other", "x")).durable)).kind).to.equal("ok");
    expect(await siblings(cache)).to.have.members(["newer", VALUE]);
  });

  it("is restored to its correct position when the row's position is corrupt and the indexes are rebuilt", async () => {
    const before = await harness.until(harness.store.partitionRoots(256));
    corruptPosition("row", 15);
    databases[0]!.begin();
    databases[0]!.rebuildIndexes();
    databases[0]!.commit();
    expect(await readStatus()).to.equal("not_found");
    expect(await scrub()).to.be.greaterThan(0);
    expect(await readStatus()).to.equal("found");
    expect(await harness.until(harness.store.partitionRoots(256))).to.deep.equal(before);
    await expectEarlierRepairRefused();
  });

  it("is restored to its correct position by a write of the key whose position it has", async () => {
    closeAll();
    const raw = new Sqlite(path);
    raw.prepare("UPDATE record SET position = ?").run(keyNamed("other").position);
    raw.close();
    reopen();
    expect((await harness.until(harness.store.coordinate(writeOf("other", "x")).durable)).kind).to.equal(
      "ok",
    );
    expect(await siblings()).to.deep.equal([VALUE]);
    await expectEarlierRepairRefused();
  });

  it("causes an event when the indexes are rebuilt", async () => {
    corruptPosition("index", 0);
    await scrub();
    const rebuilt = harness.events.filter(({ kind }) => kind === "indexes_rebuilt");
    expect(rebuilt).to.deep.equal([{ kind: "indexes_rebuilt", database: "data", rowsDisplaced: 0 }]);
  });
});
