import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { openConnection } from "../../../../../node/adapters/sqlite/schema.ts";

describe("openConnection", () => {
  let dir: string;

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), "dynamokv-connection-"));
  });

  afterEach(() => rmSync(dir, { recursive: true }));

  it("sets synchronous=FULL on every open, although SQLite's default on reopening is NORMAL", () => {
    const path = join(dir, "data.db");
    for (const role of ["write", "write", "read", "checkpoint"] as const) {
      const keep = openConnection({ path, role: "write", cacheBytes: 1 << 20 });
      const connection = openConnection({ path, role, cacheBytes: 1 << 20 });
      expect(connection.pragma("synchronous", { simple: true }), role).to.equal(2);
      expect(connection.pragma("journal_mode", { simple: true }), role).to.equal("wal");
      expect(connection.pragma("wal_autocheckpoint", { simple: true }), role).to.equal(0);
      connection.close();
      keep.close();
    }
    const bare = new Sqlite(path);
    expect(bare.pragma("synchronous", { simple: true }), "SQLite's default").to.equal(1);
    bare.close();
  });

  it("asks macOS to flush the disk's own cache, for commits and for checkpoints", () => {
    for (const role of ["write", "checkpoint"] as const) {
      const connection = openConnection({ path: join(dir, "data.db"), role, cacheBytes: 1 << 20 });
      for (const pragma of ["fullfsync", "checkpoint_fullfsync"])
        expect(connection.pragma(pragma, { simple: true }), `${pragma} of ${role}`).to.equal(1);
      connection.close();
    }
  });

  it("erases deleted values from the file, whether small or large", () => {
    const path = join(dir, "data.db");
    const connection = openConnection({ path, role: "write", cacheBytes: 1 << 20 });
    connection.exec("CREATE TABLE kept (id INTEGER PRIMARY KEY, value TEXT)");
    const put = connection.prepare("INSERT INTO kept (value) VALUES (?)");
    for (const bytes of [100, 100_000]) put.run("secret ".repeat(bytes / 7));
    connection.pragma("wal_checkpoint(TRUNCATE)");
    expect(readFileSync(path).includes("secret secret")).to.equal(true);
    connection.exec("DELETE FROM kept");
    connection.close();
    expect(readFileSync(path).includes("secret secret")).to.equal(false);
  });

  it("rejects a database that cannot use WAL mode", () => {
    expect(() => openConnection({ path: ":memory:", role: "write", cacheBytes: 1 << 20 })).to.throw(
      /journal mode memory/,
    );
  });
});
