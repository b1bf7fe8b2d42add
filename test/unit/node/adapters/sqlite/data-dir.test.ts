import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import os from "node:os";
import { join } from "node:path";
import path from "node:path";
import { expect } from "chai";
import { setAsideIn, setCopiesAside, StorageLock } from "../../../../../node/adapters/sqlite/data-dir.ts";
import { DatabaseFailure } from "../../../../../node/core/ports/database.ts";

describe("StorageLock", () => {
  let dir: string;
  let path: string;

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), "dynamokv-lock-"));
    path = join(dir, "lock.db");
  });

  afterEach(() => rmSync(dir, { recursive: true }));

  it("refuses a second holder until the first releases it", () => {
    const lock = new StorageLock(path);
    expect(() => new StorageLock(path)).to.throw(DatabaseFailure, /another process uses this data directory/);
    lock.release();
    new StorageLock(path).release();
  });

  it("needs nothing of what is in the file, which a disk may have spoilt", () => {
    writeFileSync(path, "spoilt ".repeat(1_000));
    const lock = new StorageLock(path);
    expect(() => new StorageLock(path)).to.throw(DatabaseFailure, /another process uses this data directory/);
    writeFileSync(path, "spoilt while it is held ".repeat(1_000));
    expect(() => new StorageLock(path)).to.throw(DatabaseFailure, /another process uses this data directory/);
    lock.release();
    new StorageLock(path).release();
  });

  it("refuses a second process, and is free once the first was killed", async () => {
    const module = new URL("../../../../../node/adapters/sqlite/data-dir.ts", import.meta.url).href;
    const script = `const { StorageLock } = await import(${JSON.stringify(module)});
      globalThis.lock = new StorageLock(${JSON.stringify(path)});
      console.log("locked"); setInterval(() => {}, 1000);`;
    const child = spawn(process.execPath, ["--input-type=module", "-e", script], {
      stdio: ["ignore", "pipe", "inherit"],
    });
    await once(child.stdout, "data");
    expect(() => new StorageLock(path)).to.throw(DatabaseFailure, /Stop it/);
    child.kill("SIGKILL");
    await once(child, "exit");
    new StorageLock(path).release();
  });
});

describe("copies that are set aside", () => {
  let directory: string;
  const lay = (...files: string[]): void => {
    for (const file of files) writeFileSync(path.join(directory, file), file);
  };

  beforeEach(() => {
    directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-quarantine-"));
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  it("are both databases with their logs, each time in a directory of its own; all else stays", () => {
    lay("data.db", "data.db-wal", "hints.db", "hints.db-shm", "ring.json", "node.json");
    const first = setCopiesAside(directory, ["data", "hints"], "2026-01-02T03:04:05.678Z");
    expect(first).to.equal(path.join(directory, "quarantine-2026-01-02T03-04-05.678Z"));
    expect(readdirSync(first).sort()).to.deep.equal(["data.db", "data.db-wal", "hints.db", "hints.db-shm"]);
    lay("data.db");
    setCopiesAside(directory, ["data", "hints"], "2026-01-03T00:00:00.000Z");
    expect(readdirSync(directory).filter((name) => !name.startsWith("quarantine-"))).to.deep.equal([
      "node.json",
      "ring.json",
    ]);
    const { directories, bytes } = setAsideIn(directory);
    expect(directories).to.have.length(2);
    expect(bytes).to.equal("data.dbdata.db-walhints.dbhints.db-shmdata.db".length);
  });

  it("are the parts of the volume that are named, and no others", () => {
    lay("data.db", "hints.db", "hints.db-wal", "ring.json");
    const hints = setCopiesAside(directory, ["hints"], "2026-01-02T03:04:05.678Z");
    expect(readdirSync(hints).sort()).to.deep.equal(["hints.db", "hints.db-wal"]);
    const rest = setCopiesAside(directory, ["data", "ring"], "2026-01-03T00:00:00.000Z");
    expect(readdirSync(rest).sort()).to.deep.equal(["data.db", "ring.json"]);
  });

  it("may have been packed by a person: a node starts beside such a file", () => {
    lay("data.db", "quarantine-2026-01-01T00-00-00.000Z.tar.gz");
    setCopiesAside(directory, ["data", "hints"], "2026-01-02T03:04:05.678Z");
    expect(setAsideIn(directory)).to.deep.equal({
      directories: ["quarantine-2026-01-02T03-04-05.678Z"],
      bytes: "data.db".length,
    });
  });

  it("are none as a rule", () => {
    expect(setAsideIn(directory)).to.deep.equal({ directories: [], bytes: 0 });
    expect(existsSync(path.join(directory, "data.db"))).to.equal(false);
  });
});
