import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { writeIdentity } from "../../../../node/adapters/node-identity.ts";
import { md5Digester, nodeTimers, wallClock } from "../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../node/adapters/sqlite/database.ts";
import { OLDEST_SCHEMA_VERSION, SCHEMA_VERSION } from "../../../../node/adapters/sqlite/schema.ts";
import { Volume } from "../../../../node/adapters/volume.ts";
import type { StoredRow } from "../../../../node/core/ports/database.ts";
import { TreeReader } from "../../../../node/core/storage/merkle/tree.ts";
import { checkRow, lossMarker, toPartialDigest } from "../../../../node/core/storage/rows.ts";
import { migrateDatabase } from "../../../../node/migrations/migrate-database.ts";
import { MIGRATIONS } from "../../../../node/migrations/migrations.ts";
import { earlyRow, writeEarlyDatabase } from "../../../support/real/early-database.ts";
import { listPages, zeroBlock } from "../../../support/real/flip-bit.ts";
import { nodeId } from "../../../support/virtual/ring-fixtures.ts";

/** Several transactions' worth. test/faults/migration.test.ts kills real nodes and fills their disks. */
const ROWS = Array.from({ length: 200 }, (_, i) => earlyRow(`key-${i}`, Buffer.alloc(50_000, i)));

describe("the migration of a data directory", () => {
  let dataDir: string;
  let events: string[];
  const file = (name: string) => join(dataDir, name);
  beforeEach(() => {
    dataDir = mkdtempSync(join(tmpdir(), "dynamokv-migration-"));
    events = [];
    writeIdentity(dataDir, nodeId(0));
  });
  afterEach(() => rmSync(dataDir, { recursive: true }));

  async function startAndStop() {
    const options = {
      readers: 1,
      limits: { maxSiblings: 100, maxRecordBytes: 2 ** 20, maxHintBytes: 2 ** 20 },
      clock: wallClock,
      timers: nodeTimers,
      observer: { event: () => undefined },
      onFatal: (error: Error) => expect.fail(error.message),
      ballastBytes: 0,
      minFreeBytes: 0,
    };
    const volume = new Volume(dataDir);
    const { id } = volume.openIdentity();
    const { storage } = await volume.open(id, options, ({ event }) => void events.push(event));
    await storage.close();
  }

  function inspect<T>(name: string, read: (database: SqliteDatabase) => T): T {
    const database = new SqliteDatabase({ path: file(name), role: "write", cacheBytes: 2 ** 20 });
    try {
      return read(database);
    } finally {
      database.close();
    }
  }

  const checkRows = (name: string, rows: readonly StoredRow[]) =>
    inspect(name, (database) => rows.map(({ position }) => checkRow(database.read(position), md5Digester)));

  function expectAllMigrated() {
    const values = checkRows("data.db", ROWS).map(
      (row) => row.state === "valid" && row.record.siblings[0]!.value[0],
    );
    expect(values).to.deep.equal([...ROWS.keys()]);
    inspect("data.db", (database) => {
      const root = new Uint8Array(16);
      for (const { digest } of database.scan(undefined, ROWS.length))
        for (const [i, byte] of digest.entries()) root[i]! ^= byte;
      expect(new TreeReader(database.tree).partitions(1)).to.deep.equal([{ root, keys: ROWS.length }]);
    });
  }

  it("has a step for each earlier schema", () => {
    const versions = Array.from(
      { length: SCHEMA_VERSION - OLDEST_SCHEMA_VERSION },
      (_, i) => OLDEST_SCHEMA_VERSION + i,
    );
    expect(MIGRATIONS.map(({ from }) => from)).to.deep.equal(versions);
  });

  for (const schema of [5, 6] as const)
    it(`converts both databases of schema ${schema} with their Merkle tree, and only once`, async () => {
      const hint = { ...earlyRow("hinted", Buffer.from("x")), hintFor: [nodeId(1)] };
      writeEarlyDatabase(file("data.db"), schema, ROWS);
      writeEarlyDatabase(file("hints.db"), schema, [hint]);
      for (const name of ["data.db.salvage-v6", "data.db.salvaging"]) writeFileSync(file(name), "");
      await startAndStop();
      await startAndStop();
      expect(readdirSync(dataDir).filter((name) => name.includes("salvag"))).to.deep.equal([]);
      expect(events.filter((event) => event !== "migration_progress")).to.deep.equal([
        "database_migrated",
        "database_migrated",
      ]);
      expectAllMigrated();
      expect(checkRows("hints.db", [hint])[0]).to.nested.include({
        state: "valid",
        "row.hintFor[0]": nodeId(1),
      });
    });

  it("continues after a crash at any commit, and lets nothing else open the file meanwhile", () => {
    writeEarlyDatabase(file("data.db"), 5, ROWS);
    const crashes: string[] = [];
    migrateDatabase(file("data.db"), "data", () => {
      const copy = file(`crash-${crashes.length}`);
      for (const suffix of ["", "-wal"]) cpSync(file(`data.db${suffix}`), `${copy}${suffix}`);
      crashes.push(copy);
    });
    expect(crashes.length).to.be.above(2);
    for (const crash of crashes) {
      for (const suffix of ["", "-wal"]) cpSync(`${crash}${suffix}`, file(`data.db${suffix}`));
      const raw = new Sqlite(file("data.db"));
      expect(raw.pragma("user_version", { simple: true }), "what an older version sees").to.be.above(6);
      raw.close();
      expect(() => checkRows("data.db", ROWS)).to.throw("must be migrated");
      migrateDatabase(file("data.db"), "data", () => undefined);
      expectAllMigrated();
    }
  });

  it("keeps a partial mark, and leaves corrupt rows, loss markers and unknown formats as they are", () => {
    const [partial, corrupt, lost, unknown] = ["a", "b", "c", "d"].map((name) =>
      earlyRow(name, Buffer.from(name)),
    );
    const record = Uint8Array.of(...unknown!.record, 0);
    const untouched = [
      { ...corrupt!, digest: partial!.digest },
      lossMarker(lost!.position, md5Digester),
      { ...unknown!, record, digest: md5Digester.md5(record) },
    ];
    const rows = [{ ...partial!, digest: toPartialDigest(partial!.digest) }, ...untouched];
    writeEarlyDatabase(file("data.db"), 6, rows);
    migrateDatabase(file("data.db"), "data", () => undefined);
    expect(checkRows("data.db", rows)[0]!.state).to.equal("partial");
    const bytesOf = (row?: StoredRow) => Buffer.concat([row!.digest, row!.record]).toString("hex");
    const stored = inspect("data.db", (database) => untouched.map(({ position }) => database.read(position)));
    expect(stored.map(bytesOf)).to.deep.equal(untouched.map(bytesOf));
  });

  it("salvages a damaged file, and converts every row that is readable", async () => {
    const rows = Array.from({ length: 400 }, (_, i) => earlyRow(`key-${i}`, Buffer.alloc(100)));
    writeEarlyDatabase(file("data.db"), 5, rows);
    const leaves = listPages(file("data.db")).filter(
      ({ name, type }) => name === "record" && type === "leaf",
    );
    zeroBlock(file("data.db"), leaves[5]!.offset);
    await startAndStop();
    expect(events).to.include("database_salvaged");
    const states = checkRows("data.db", rows).map(({ state }) => state);
    expect(new Set(states)).to.deep.equal(new Set(["valid", "corrupt"]));
    expect(states.filter((state) => state === "corrupt").length).to.be.below(25);
  });

  it("refuses a schema that is too old, changes nothing, and says how to carry the data across", async () => {
    writeEarlyDatabase(file("data.db"), 5, ROWS.slice(0, 1));
    const raw = new Sqlite(file("data.db"));
    raw.pragma("user_version = 4");
    raw.close();
    const contents = () => readdirSync(dataDir).map((name) => [name, readFileSync(file(name), "base64")]);
    const before = contents();
    expect(await startAndStop().catch(String)).to.match(/schema version 4.*dynamokv export.*dynamokv import/);
    expect(contents()).to.deep.equal(before);
  });
});
