import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import os from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import {
  listQuarantinedData,
  quarantineFiles,
  StorageLock,
} from "../../../../../node/adapters/sqlite/data-dir.ts";
import { DatabaseError } from "../../../../../node/core/ports/database.ts";

describe("StorageLock", () => {
  let dir: string;
  let path: string;

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), "dynamokv-lock-"));
    path = join(dir, "lock.db");
  });

  afterEach(() => rmSync(dir, { recursive: true }));

  it("rejects a second holder until the first releases the lock", () => {
    const lock = new StorageLock(path);
    expect(() => new StorageLock(path)).to.throw(
      DatabaseError,
      /data directory is in use by another process/,
    );
    lock.release();
    new StorageLock(path).release();
  });

  it("works even if the lock file is corrupt", () => {
    writeFileSync(path, "corrupt ".repeat(1_000));
    const lock = new StorageLock(path);
    expect(() => new StorageLock(path)).to.throw(
      DatabaseError,
      /data directory is in use by another process/,
    );
    writeFileSync(path, "corrupted while locked ".repeat(1_000));
    expect(() => new StorageLock(path)).to.throw(
      DatabaseError,
      /data directory is in use by another process/,
    );
    lock.release();
    new StorageLock(path).release();
  });

  it("rejects a second process, and is released when the first is killed", async () => {
    const module = new URL("../../../../../node/adapters/sqlite/data-dir.ts", import.meta.url).href;
    const script = `const { StorageLock } = await import(${JSON.stringify(module)});
      globalThis.lock = new StorageLock(${JSON.stringify(path)});
      console.log("locked"); setInterval(() => {}, 1000);`;
    const child = spawn(process.execPath, ["--input-type=module", "-e", script], {
      stdio: ["ignore", "pipe", "inherit"],
    });
    await once(child.stdout, "data");
    expect(() => new StorageLock(path)).to.throw(DatabaseError, /Stop that process/);
    child.kill("SIGKILL");
    await once(child, "exit");
    new StorageLock(path).release();
  });
});

describe("quarantine", () => {
  let directory: string;
  const createFiles = (...files: string[]): void => {
    for (const file of files) writeFileSync(join(directory, file), file);
  };

  beforeEach(() => {
    directory = mkdtempSync(join(os.tmpdir(), "dynamokv-quarantine-"));
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  it("moves both databases and their WALs to a new directory each time, and nothing else", async () => {
    createFiles("data.db", "data.db-wal", "hints.db", "hints.db-shm", "ring.json", "node.json");
    const first = quarantineFiles(
      directory,
      ["data", "hints"],
      "stale",
      Date.parse("2026-01-02T03:04:05.678Z"),
    );
    expect(first).to.equal(join(directory, "quarantine-2026-01-02T03-04-05.678Z"));
    expect(readdirSync(first).sort()).to.deep.equal(["data.db", "data.db-wal", "hints.db", "hints.db-shm"]);
    createFiles("data.db");
    quarantineFiles(directory, ["data", "hints"], "stale", Date.parse("2026-01-03T00:00:00.000Z"));
    expect(readdirSync(directory).filter((name) => !name.startsWith("quarantine-"))).to.deep.equal([
      "node.json",
      "ring.json",
    ]);
    const { directories, bytes } = await listQuarantinedData(directory);
    expect(directories).to.have.length(2);
    expect(bytes).to.equal("data.dbdata.db-walhints.dbhints.db-shmdata.db".length);
  });

  it("moves only the requested files", () => {
    createFiles("data.db", "hints.db", "hints.db-wal", "ring.json");
    const hints = quarantineFiles(directory, ["hints"], "stale", Date.parse("2026-01-02T03:04:05.678Z"));
    expect(readdirSync(hints).sort()).to.deep.equal(["hints.db", "hints.db-wal"]);
    const rest = quarantineFiles(
      directory,
      ["data", "ring"],
      "stale",
      Date.parse("2026-01-03T00:00:00.000Z"),
    );
    expect(readdirSync(rest).sort()).to.deep.equal(["data.db", "ring.json"]);
  });

  it("never leaves a stale ring behind without its databases when it is interrupted", () => {
    createFiles("data.db", "hints.db", "ring.json");
    mkdirSync(join(directory, "quarantine-1970-01-01T00-00-00.000Z", "hints.db"), { recursive: true });
    expect(() => quarantineFiles(directory, ["data", "hints", "ring"], "stale", 0)).to.throw("EISDIR");
    expect(readdirSync(directory)).not.to.include("ring.json");
  });

  it("refuses to quarantine the same file as corrupt twice within an hour", () => {
    const quarantineAt = (minute: number, part: "data" | "hints", reason: "stale" | "corrupt"): string => {
      createFiles(`${part}.db`);
      return quarantineFiles(directory, [part], reason, minute * 60_000);
    };
    quarantineAt(100, "data", "stale");
    const first = quarantineAt(101, "data", "corrupt");
    quarantineAt(102, "hints", "corrupt");
    expect(() => quarantineAt(160, "data", "corrupt")).to.throw(`To try this disk again, move ${first} away`);
    expect(readdirSync(directory)).to.include("data.db");
    quarantineAt(162, "data", "corrupt");
  });

  it("ignores an archive file with the quarantine prefix", async () => {
    createFiles("data.db", "quarantine-2026-01-01T00-00-00.000Z.tar.gz");
    quarantineFiles(directory, ["data", "hints"], "stale", Date.parse("2026-01-02T03:04:05.678Z"));
    expect(await listQuarantinedData(directory)).to.deep.equal({
      directories: ["quarantine-2026-01-02T03-04-05.678Z"],
      bytes: "data.db".length,
    });
  });

  it("is empty by default", async () => {
    expect(await listQuarantinedData(directory)).to.deep.equal({ directories: [], bytes: 0 });
    expect(existsSync(join(directory, "data.db"))).to.equal(false);
  });
});
