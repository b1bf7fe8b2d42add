import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import * as fc from "fast-check";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyRecord, put } from "../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { keyNamed, OWNER_A, OWNER_B, writeOf } from "../../../../support/virtual/sample-writes.ts";

describe("SqliteDatabase: running counts", () => {
  let directory: string;
  let path: string;
  let database: SqliteDatabase;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-counts-"));
    path = join(directory, "data.db");
    database = new SqliteDatabase({ path, role: "write", cacheBytes: 1 << 20 });
  });
  afterEach(() => {
    database.close();
    rmSync(directory, { recursive: true });
  });

  function write(name: string, tombstone: boolean, hintFor: readonly string[] = []): void {
    const dot = { actor: parseActorId("00000000000000aa#1"), n: 1 };
    const value = writeOf(name, "", { tombstone });
    const record = encodeRecord(put(emptyRecord(value), { seen: emptyVectorClock, dot, value }));
    const digest = md5Digester.md5(record);
    database.write({ position: value.position, record, digest, localActor: new Uint8Array(0), hintFor });
  }

  /** Bypasses the adapter. */
  function execute(sql: string): unknown {
    const raw = new Sqlite(path);
    try {
      const statement = raw.prepare(sql);
      return statement.reader ? statement.pluck().get() : statement.run();
    } finally {
      raw.close();
    }
  }

  it("follow writes, deletes and rollbacks", async () => {
    const change = fc.tuple(fc.constantFrom("a", "b", "c"), fc.constantFrom("value", "tombstone", "remove"));
    await fc.assert(
      fc.property(fc.array(change), fc.boolean(), (changes, isCommitted) => {
        database.begin();
        for (const [name, kind] of changes)
          if (kind === "remove") database.remove(keyNamed(name).position);
          else write(name, kind === "tombstone");
        if (isCommitted) database.commit();
        else database.rollback();
        expect(database.countTombstones()).to.equal(
          execute("SELECT count(*) FROM record WHERE tombstone = 1"),
        );
      }),
      { numRuns: 30 },
    );
  });

  it("are corrected before a count of hints that is too low reaches 0", () => {
    for (const name of ["a", "b", "c"]) write(name, false, [OWNER_A]);
    execute("UPDATE row_count SET total = 1");
    const steps = ["a", "b", "c"].map((name) => {
      database.begin();
      database.remove(keyNamed(name).position);
      // This is what makes the writer report new totals to the node.
      const isRecounted = database.takeRebuilt() !== undefined;
      database.commit();
      return [execute("SELECT total FROM row_count"), isRecounted];
    });
    expect(steps).to.deep.equal([
      [2, true],
      [1, false],
      [0, false],
    ]);
  });

  it("give the hints of each owner, and are ignored if they lack an owner", () => {
    write("a", false, [OWNER_A]);
    write("b", true, [OWNER_A]);
    write("a", false, [OWNER_A, OWNER_B]);
    const hintsByOwner = new Map([
      [OWNER_A, 2],
      [OWNER_B, 1],
    ]);
    expect(database.storedHintCounts()).to.deep.equal({ hints: 2, hintMarkers: 0, hintsByOwner });
    execute("UPDATE row_count SET total = 5 * total");
    expect(database.storedHintCounts().hints, "no index is scanned").to.equal(10);
    execute(`DELETE FROM row_count WHERE instr(kind, '${OWNER_B}')`);
    expect(database.storedHintCounts()).to.deep.equal({ hints: 2, hintMarkers: 0, hintsByOwner });
  });
});
