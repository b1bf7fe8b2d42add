import { closeSync, mkdtempSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { DatabaseError } from "../../../../../node/core/ports/database.ts";
import { LEAF_COUNT } from "../../../../../node/core/ports/replica-store.ts";
import { leafOf } from "../../../../../node/core/storage/merkle/leaves.ts";
import { readStoredTree, computeTree } from "../../core/storage/merkle/tree-model.ts";
import { keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../../core/storage/store-harness.ts";

describe("SqliteDatabase with a corrupt expiry index", () => {
  let directory: string;
  let path: string;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-expiry-"));
    path = join(directory, "data.db");
  });

  afterEach(() => rmSync(directory, { recursive: true, force: true }));

  const open = (role: "write" | "read" = "write") => new SqliteDatabase({ path, role, cacheBytes: 1 << 20 });

  /** Closes the file, modifies it and reopens it. */
  function reopen(database: SqliteDatabase, change: (raw: Sqlite.Database) => void): SqliteDatabase {
    database.close();
    const raw = new Sqlite(path);
    change(raw);
    raw.close();
    return open();
  }

  function corruptPage(page: number): void {
    const file = openSync(path, "r+");
    writeSync(file, new Uint8Array(4_096).fill(0xa5), 0, 4_096, (page - 1) * 4_096);
    closeSync(file);
  }

  const session = (name: string) =>
    writeOf(name, "value", { expiry: { expiresAtMs: 60_000, renewableUntilMs: 60_000 } });

  /** Each page holds about 150 entries. */
  for (const [entries, what] of [
    [1, "its only page"],
    [2_000, "its root page, which points to the others"],
  ] as const)
    it(`accepts writes and repopulates the index in the next scrub: ${what}`, async () => {
      let database = open();
      let harness = new StoreHarness({ data: database });
      expect((await harness.until(harness.store.coordinate(session("old")).durable)).kind).to.equal("ok");
      database.begin();
      for (let i = 1; i < entries; i++)
        database.expiry.add({ minute: 9, position: new Uint8Array(16).fill(i % 251).fill(i >> 8, 0, 1) });
      database.commit();
      let page = 0;
      database = reopen(database, (raw) => {
        page = Number(raw.prepare("SELECT rootpage FROM sqlite_schema WHERE name = 'expiry'").pluck().get());
      });
      database.close();
      corruptPage(page);
      database = open();
      const reader = open("read");
      harness = new StoreHarness({ data: database, readerData: reader });
      expect((await harness.until(harness.store.coordinate(session("new")).durable)).kind).to.equal("ok");
      const sweep = async () => harness.until(harness.store.sweep({ expiredBeforeMs: 60_000, maxRows: 256 }));
      expect(await sweep()).to.deep.include({ removed: [keyNamed("new").position] });
      const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 256 }));
      if (verified.kind === "failed") throw new Error(verified.message);
      expect(verified.misindexed).to.deep.equal([keyNamed("old").position]);
      expect((await harness.until(harness.store.reindexExpiry(verified.misindexed))).kind).to.equal("ok");
      expect(await sweep()).to.deep.include({ removed: [keyNamed("old").position] });
      reader.close();
      database.close();
    });
});

describe("SqliteDatabase Merkle tree", () => {
  let dir: string;
  let path: string;
  let open: SqliteDatabase[];

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), "dynamokv-tree-"));
    path = join(dir, "data.db");
    open = [];
  });

  afterEach(() => {
    closeAll();
    rmSync(dir, { recursive: true });
  });

  function openDatabase(role: "write" | "read" = "write", maxFileBytes?: number): SqliteDatabase {
    const database = new SqliteDatabase({ path, role, cacheBytes: 1 << 20, maxFileBytes });
    open.push(database);
    return database;
  }

  function closeAll(): void {
    // The writer closes last, so that it leaves no WAL behind.
    for (const database of open.splice(0).toReversed()) database.close();
  }

  /** The writer and the reader have separate connections, as in a node. */
  function startHarness(changesPerFold?: number): {
    harness: StoreHarness;
    data: SqliteDatabase;
    reader: SqliteDatabase;
  } {
    const data = openDatabase();
    const reader = openDatabase("read");
    const overrides = changesPerFold === undefined ? {} : { changesPerFold };
    return { harness: new StoreHarness({ data, readerData: reader, ...overrides }), data, reader };
  }

  async function putMany(harness: StoreHarness, count: number, text: string, batch = 50): Promise<void> {
    for (let i = 0; i < count; i++) {
      harness.store.coordinate(writeOf(`key-${i}`, `${text}-${i}`));
      if (i % batch === batch - 1) await harness.run();
    }
    await harness.run();
  }

  function expectValidTree(database: SqliteDatabase, partitions = 256): void {
    expect(readStoredTree(database, partitions)).to.deep.equal(computeTree(database, partitions));
  }

  it("keeps leaves and roots correct across folds, restarts and overwrites, also for readers", async () => {
    for (const text of ["first", "second"]) {
      const { harness, data, reader } = startHarness(2);
      await putMany(harness, 420, text, 7);
      expectValidTree(data);
      expectValidTree(reader, 16);
      expect(data.tree.changes(0).length).to.be.within(1, 257);
      const read = await harness.until(harness.store.partitionRoots(64));
      if (read.kind === "failed") throw new Error(read.message);
      const roots = read.partitions.map(({ root, keys }) => ({
        root: Buffer.from(root).toString("hex"),
        keys,
      }));
      expect(roots).to.deep.equal(computeTree(data, 64).roots);
      closeAll();
    }
  });

  it("computes the same roots for the same records, regardless of write order", async () => {
    const { harness, data } = startHarness();
    await putMany(harness, 120, "value");
    path = join(dir, "other.db");
    const other = startHarness(5);
    for (const { position, record } of data.scan(undefined, 1_000).toReversed()) {
      void other.harness.store.store({
        position: new Uint8Array(position),
        record: new Uint8Array(record),
        hintFor: [],
      });
      if (position[15]! % 8 === 0) await other.harness.run();
    }
    await other.harness.run();
    expect(readStoredTree(other.data, 256)).to.deep.equal(readStoredTree(data, 256));
    other.harness.store.coordinate(writeOf("key-7", "another value"));
    await other.harness.run();
    const [ours, theirs] = [readStoredTree(data, 256), readStoredTree(other.data, 256)];
    const differing = [...theirs.leaves].filter(([leaf, hash]) => ours.leaves.get(leaf) !== hash);
    expect(differing.map(([leaf]) => leaf)).to.deep.equal([leafOf(keyNamed("key-7").position)]);
  });

  it("rolls the tree back with the rows when a transaction fails, and continues from there", async () => {
    const data = openDatabase("write", 400 * 1024);
    const harness = new StoreHarness({ data, changesPerFold: 2 });
    const results = new Set<boolean>();
    for (let i = 0; i < 60; i++) {
      const value = new Uint8Array(i % 10 === 9 ? 90_000 : 500);
      const { durable } = harness.store.coordinate(writeOf(`key-${i}`, "", { value }));
      await harness.run();
      results.add((await durable).kind === "ok");
      expectValidTree(data);
    }
    expect([...results], "some were stored and some hit a full disk").to.have.members([true, false]);
  });

  it("exposes to a reader the tree that matches its committed rows", () => {
    const data = openDatabase();
    const reader = openDatabase("read");
    data.begin();
    data.tree.writeChanges({ seq: 1, changes: new Uint8Array(0) });
    data.commit();
    data.begin();
    data.tree.writeChanges({ seq: 2, changes: new Uint8Array(24).fill(1) });
    expect(reader.tree.changes(0)).to.have.length(1);
    data.commit();
    expect(reader.tree.changes(1).map(({ seq }) => seq)).to.deep.equal([2]);
    data.begin();
    data.tree.dropChanges(1);
    data.commit();
    expect(reader.tree.changes(0).map(({ seq }) => seq)).to.deep.equal([2]);
    expect(() => reader.tree.dropChanges(5)).to.throw(DatabaseError);
  });

  it("finds position ranges with bounds of any length", () => {
    const data = openDatabase();
    const firsts = [
      [0, 0, 0],
      [0, 0, 0x3f],
      [0, 0, 0x40],
      [0xff, 0xff, 0xff],
    ];
    data.begin();
    for (const first of firsts) {
      const position = new Uint8Array(16);
      position.set(first);
      data.write({
        position,
        record: position,
        digest: position,
        localActor: new Uint8Array(0),
        hintFor: [],
      });
    }
    data.commit();
    const found = (after: number[], before: number[], limit = 9) => {
      const range = [Uint8Array.from(after), Uint8Array.from(before), limit] as const;
      const positions = data.digests(...range).map(({ position }) => position);
      expect(data.positions(...range)).to.deep.equal(positions);
      return positions.map((position) => position[2]);
    };
    expect(found([0, 0, 0], [0, 0, 0x40])).to.deep.equal([0, 0x3f]);
    expect(found([0, 0, 0x40], Array<number>(17).fill(0xff))).to.deep.equal([0x40, 0xff]);
    expect(found([], [0xff], 1)).to.deep.equal([0]);
    expect(found([0, 0, 0, ...Array<number>(13).fill(0)], [1])).to.deep.equal([0x3f, 0x40]);
  });

  it("detects a block whose root is corrupt in the file", async () => {
    const { harness, data } = startHarness(1);
    await putMany(harness, 300, "value", 10);
    const [head] = data.tree.heads();
    const raw = new Sqlite(path);
    raw.prepare("UPDATE merkle_block SET root = zeroblob(16) WHERE block = ?").run(head!.block);
    raw.close();
    const verify = async () => {
      const read = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 10_000 }));
      if (read.kind === "failed") throw new Error(read.message);
      return read;
    };
    const found = await verify();
    expect(found).to.deep.include({ rowsChecked: 300, corrupt: [], next: undefined });
    expect(found.invalidLeaves).to.deep.equal([(head!.block + 1) * (LEAF_COUNT / 256) - 1]);
    await harness.until(harness.store.rebuildLeaves(found.invalidLeaves));
    expect((await verify()).invalidLeaves).to.deep.equal([]);
    expectValidTree(data);
  });
});
