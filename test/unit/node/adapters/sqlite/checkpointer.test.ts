import { randomBytes } from "node:crypto";
import { closeSync, mkdtempSync, openSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { Checkpointer } from "../../../../../node/adapters/sqlite/checkpointer.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import type { StoredRow } from "../../../../../node/core/ports/database.ts";

const RESTART_PAGES = 200;
const PAGE_BYTES = 4_096;

describe("Checkpointer", () => {
  let dir: string;
  let writer: SqliteDatabase;
  let checkpointer: Checkpointer;
  let restarts: number;
  let descriptor: number;

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), "dynamokv-checkpoint-"));
    const path = join(dir, "data.db");
    writer = new SqliteDatabase({ path, role: "write", cacheBytes: 1 << 20 });
    restarts = 0;
    descriptor = openSync(path, "r+");
    checkpointer = new Checkpointer({
      path,
      descriptor,
      restartPages: RESTART_PAGES,
      requestRestart: () => (restarts += 1),
    });
  });

  afterEach(() => {
    checkpointer.close();
    writer.close();
    closeSync(descriptor);
    rmSync(dir, { recursive: true });
  });

  function commitRows(count: number): void {
    fill(writer, count);
  }

  function fill(database: SqliteDatabase, count: number): StoredRow[] {
    const rows = Array.from({ length: count }, () => ({
      position: randomBytes(16),
      digest: randomBytes(16),
      localActor: randomBytes(4),
      hintFor: [],
      record: randomBytes(1_000),
    }));
    database.begin();
    for (const row of rows) database.write(row);
    database.commit();
    return rows;
  }

  function walPages(): number {
    return statSync(join(dir, "data.db-wal")).size / PAGE_BYTES;
  }

  it("returns the space of the WAL to the volume on request", () => {
    commitRows(100);
    checkpointer.truncate();
    expect([walPages(), writer.count()]).to.deep.equal([0, 100]);
  });

  /** Writes and reads continuously. Returns the peak size of the WAL in pages. */
  function underLoad({ mayRestart }: { mayRestart: boolean }): number {
    const reader = new SqliteDatabase({ path: join(dir, "data.db"), role: "read", cacheBytes: 1 << 20 });
    for (let i = 0; i < 200; i++) {
      reader.begin();
      reader.scan(undefined, 1);
      commitRows(20);
      if (i % 5 === 0) checkpointer.poll();
      reader.commit();
      if (restarts > 0 && mayRestart) writer.restartWal(20);
      if (mayRestart) restarts = 0;
    }
    reader.close();
    expect(writer.count()).to.equal(4_000);
    return walPages();
  }

  it("keeps the WAL bounded under continuous writes and reads", () => {
    expect(underLoad({ mayRestart: true })).to.be.lessThan(4 * RESTART_PAGES);
  });

  it("cannot bound the WAL if the writer never restarts it", () => {
    expect(underLoad({ mayRestart: false })).to.be.greaterThan(10 * RESTART_PAGES);
    expect(restarts).to.be.greaterThan(0);
  });

  it("checkpoints the remaining pages, however few, once the writer is idle", () => {
    commitRows(1);
    expect(checkpointer.poll(), "in use").to.equal(true);
    expect(checkpointer.poll(), "idle: checkpointed").to.equal(true);
    expect(checkpointer.poll(), "nothing left").to.equal(false);
    expect(restarts).to.equal(0);
  });

  for (const isShrinkable of [true, false]) {
    it(`${isShrinkable ? "releases" : "keeps"} the free pages of a file that ${isShrinkable ? "is" : "is not"} shrinkable`, () => {
      const path = join(dir, "hints.db");
      const hints = new SqliteDatabase({ path, role: "write", cacheBytes: 1 << 20, isShrinkable });
      const hintsDescriptor = openSync(path, "r+");
      const shrinking = new Checkpointer({
        path,
        descriptor: hintsDescriptor,
        restartPages: RESTART_PAGES,
        requestRestart: () => undefined,
      });
      const storedRows = fill(hints, 4_000);
      while (shrinking.poll());
      const full = statSync(path).size;
      hints.begin();
      for (const { position } of storedRows.splice(0, 3_990)) hints.remove(position);
      hints.commit();
      for (let polls = 0; shrinking.poll(); polls++) expect(polls, "it terminates").to.be.lessThan(200);
      const ratio = statSync(path).size / full;
      if (isShrinkable) expect(ratio).to.be.lessThan(0.3);
      else expect(ratio).to.equal(1);
      expect(hints.scan(undefined, 100)).to.have.deep.members(storedRows);
      shrinking.close();
      hints.close();
      closeSync(hintsDescriptor);
      const raw = new Sqlite(path);
      expect(raw.pragma("integrity_check", { simple: true })).to.equal("ok");
      raw.close();
    });
  }

  it("does not wait for a reader that holds the WAL", function () {
    this.timeout(60_000);
    const reader = new SqliteDatabase({ path: join(dir, "data.db"), role: "read", cacheBytes: 1 << 20 });
    commitRows(20);
    reader.begin();
    reader.scan(undefined, 1);
    commitRows(500);
    checkpointer.poll();
    // With the connection's default busy timeout of 5 s, these calls would exceed the test's timeout.
    for (let i = 0; i < 20; i++) writer.restartWal(1);
    reader.commit();
    reader.close();
    commitRows(1);
    expect(writer.count()).to.equal(521);
  });
});
