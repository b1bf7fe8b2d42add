import { cpSync, mkdtempSync, readdirSync, rmSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { SCHEMA_VERSION } from "../../../../../node/adapters/sqlite/schema.ts";
import { DatabaseError } from "../../../../../node/core/ports/database.ts";
import { until } from "../../../../support/until.ts";
import { keyNamed, OWNER_A, OWNER_B, seenDots, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { MEBIBYTE, put, threadedStorage, readValues } from "./threaded-storage.ts";

describe("startStorage under load and across restarts", () => {
  const { start, stop, dataDir, events } = threadedStorage();

  function directoryBytes(directory: string): number {
    return readdirSync(directory).reduce((sum, name) => sum + statSync(join(directory, name)).size, 0);
  }

  it("group-commits concurrent writes without losing any, and counts them", async () => {
    const storage = await start({ readers: 2 });
    const names = Array.from({ length: 2_000 }, (_, i) => `key-${i}`);
    await Promise.all(names.map((name) => put(storage, name, name)));
    const batches = events().filter(({ kind }) => kind === "batch_committed");
    expect(batches.length).to.be.lessThan(200);
    const values = await Promise.all(names.map((name) => readValues(storage, name)));
    expect(values).to.deep.equal(names.map((name) => [name]));
    expect(storage.stats().dataRows).to.equal(2_000);
  });

  it("does not look empty if its Merkle tree is lost, which would hide that its rows are stale", async () => {
    const storage = await start();
    for (const name of ["a", "b"]) await put(storage, name, "value");
    await stop(storage);
    const file = new Sqlite(join(dataDir(), "data.db"));
    file.exec("DELETE FROM merkle_block; DELETE FROM merkle_changes");
    file.close();
    const { store } = await start();
    expect(store.rows().data).to.equal(2);
    await store.rebuildLeaves([0]);
    expect(store.rows().data).to.equal(2);
  });

  it("counts the tombstones in its own data, also after a restart", async () => {
    const storage = await start();
    const { dot } = await put(storage, "a", "value");
    await put(storage, "a", "", { tombstone: true, seen: seenDots(dot) });
    await put(storage, "b", "", { tombstone: true });
    await put(storage, "c", "value");
    await put(storage, "d", "", { tombstone: true, hintFor: [OWNER_A] });
    const deleted = await put(storage, "e", "", { tombstone: true });
    await put(storage, "e", "again", { seen: seenDots(deleted.dot) });
    await until(() => storage.stats().tombstones === 2);
    await stop(storage);
    expect((await start()).stats().tombstones).to.equal(2);
  });

  it("lists, deletes and counts an owner's hints, also after a restart", async () => {
    const storage = await start();
    for (const name of ["x", "y", "z"]) await put(storage, name, "a", { hintFor: [OWNER_A] });
    await put(storage, "y", "b", { hintFor: [OWNER_B] });
    await stop(storage);
    const restarted = await start();
    const counts = (): unknown => [
      restarted.stats().hintRows,
      Object.fromEntries(restarted.stats().hintsByOwner),
    ];
    expect(counts()).to.deep.equal([3, { [OWNER_A]: 3, [OWNER_B]: 1 }]);
    const limits = { rows: 2, bytes: 1_000_000 };
    let after: Uint8Array | undefined;
    do {
      const batch = await restarted.store.hintsFor({ owner: OWNER_A, after, limits });
      if (batch.kind === "failed") throw new Error(batch.message);
      for (const { position, digest } of batch.hints) {
        expect(await restarted.store.deleteHint({ position, digest, owner: OWNER_A })).to.include({
          kind: "ok",
        });
      }
      after = batch.next;
    } while (after !== undefined);
    expect(counts()).to.deep.equal([1, { [OWNER_B]: 1 }]);
    expect(await readValues(restarted, "x")).to.equal("not_found");
    expect(await readValues(restarted, "y")).to.have.members(["a", "b"]);
    await stop(restarted);
    const third = await start();
    expect(Object.fromEntries(third.stats().hintsByOwner)).to.deep.equal({ [OWNER_B]: 1 });
  });

  it("never reuses a dot after the database is restored from an old copy", async () => {
    const storage = await start();
    const first = await put(storage, "cart", "a");
    await stop(storage);
    const copy = mkdtempSync(join(tmpdir(), "dynamokv-copy-"));
    cpSync(dataDir(), copy, { recursive: true });
    const second = await start();
    const lost = await put(second, "cart", "b");
    await stop(second);
    rmSync(dataDir(), { recursive: true });
    cpSync(copy, dataDir(), { recursive: true });
    rmSync(copy, { recursive: true });
    const third = await start();
    const after = await put(third, "cart", "c");
    expect(await readValues(third, "cart")).to.have.members(["a", "c"]);
    expect(new Set([first, lost, after].map(({ dot }) => `${dot.actor}:${dot.n}`)).size).to.equal(3);
  });

  it("keeps the WALs bounded under a steady load of writes and reads", async function () {
    const restartPages = 500;
    const storage = await start({ walRestartPages: restartPages });
    const value = new Uint8Array(2_000).fill(7);
    let largest = 0;
    const worker = async (first: number): Promise<void> => {
      for (let i = 0; i < 250; i++) {
        await put(storage, `key-${first}-${i}`, "", { value });
        await storage.store.read({ ...keyNamed(`key-${first}-${i >> 1}`), want: "record" });
      }
    };
    const watch = setInterval(() => (largest = Math.max(largest, storage.stats().dataWalBytes)), 50);
    await Promise.all(Array.from({ length: 32 }, (_, first) => worker(first * 1_000)));
    await new Promise((resolve) => setTimeout(resolve, 1_100));
    clearInterval(watch);
    await until("most of it was checkpointed", () => storage.stats().dataBytes > 16 * MEBIBYTE);
    const { dataWalBytes } = storage.stats();
    expect(Math.max(largest, dataWalBytes)).to.be.lessThan(30 * MEBIBYTE);
  });

  it("accepts writes again once the hints that filled the disk are delivered", async () => {
    const volumeBytes = 24 * MEBIBYTE;
    const measureFreeBytes = async (): Promise<number> => volumeBytes - directoryBytes(dataDir());
    const options = { minFreeBytes: 8 * MEBIBYTE, walRestartPages: 256, measureFreeBytes };
    const storage = await start(options);
    await put(storage, "own", "a");
    const value = new Uint8Array(64 * 1024);
    for (let i = 0; storage.mode() === "read_write"; i++) {
      await storage.store.coordinate(writeOf(`hint-${i}`, "", { value, hintFor: [OWNER_A] })).durable;
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
    expect(storage.stats().hintRows).to.be.greaterThan(50);
    expect(await storage.store.coordinate(writeOf("own", "b")).durable).to.include({ code: "read_only" });
    let after: Uint8Array | undefined;
    do {
      const batch = await storage.store.hintsFor({
        owner: OWNER_A,
        after,
        limits: { rows: 64, bytes: MEBIBYTE },
      });
      if (batch.kind === "failed") throw new Error(batch.message);
      for (const { position, digest } of batch.hints) {
        expect(await storage.store.deleteHint({ position, digest, owner: OWNER_A })).to.include({
          kind: "ok",
        });
      }
      after = batch.next;
    } while (after !== undefined);
    expect(storage.stats().hintRows).to.equal(0);
    await until("it accepts writes again", () => storage.mode() === "read_write");
    await put(storage, "own", "c");
  });

  it("accepts writes again once the sessions that filled the disk have expired", async () => {
    let freeBytes = 10 * MEBIBYTE;
    const storage = await start({
      minFreeBytes: MEBIBYTE,
      ballastBytes: 0,
      measureFreeBytes: async () => freeBytes,
    });
    const value = new Uint8Array(2 * MEBIBYTE);
    const expiry = { expiresAtMs: 60_000, renewableUntilMs: 60_000 };
    await storage.store.coordinate(writeOf("session", "", { value, expiry })).durable;
    const waitForMode = async (mode: string): Promise<void> => {
      while (storage.mode() !== mode) await new Promise((resolve) => setTimeout(resolve, 20));
    };
    freeBytes = MEBIBYTE - 1;
    await waitForMode("read_only");
    expect(await storage.store.sweep({ expiredBeforeMs: 60_000, maxRows: 1 })).to.include({
      kind: "swept",
    });
    await waitForMode("read_write");
  });

  it("serves anti-entropy reads from committed data, and rebuilds leaves on request", async () => {
    let storage = await start();
    for (let i = 0; i < 40; i++) await put(storage, `key-${i}`, "value");
    await stop(storage);
    const raw = new Sqlite(join(dataDir(), "data.db"));
    raw.exec("DELETE FROM record WHERE id <= 3");
    raw.close();
    storage = await start();
    const { store } = storage;
    // A step is bounded by time, so a busy machine needs several.
    const pass = async (after?: Uint8Array): Promise<{ rowsChecked: number; invalidLeaves: number[] }> => {
      const read = await store.verifyRows({ after, maxRows: 1_000 });
      if (read.kind === "failed") throw new Error(read.message);
      const rest = read.next === undefined ? { rowsChecked: 0, invalidLeaves: [] } : await pass(read.next);
      return {
        rowsChecked: read.rowsChecked + rest.rowsChecked,
        invalidLeaves: [...new Set([...read.invalidLeaves, ...rest.invalidLeaves])],
      };
    };
    const found = await pass();
    expect([found.rowsChecked, found.invalidLeaves.length]).to.deep.equal([37, 3]);
    expect(await store.rebuildLeaves(found.invalidLeaves)).to.have.property("kind", "ok");
    expect((await pass()).invalidLeaves).to.deep.equal([]);
    const roots = await store.partitionRoots(256);
    if (roots.kind === "failed") throw new Error(roots.message);
    expect(roots.partitions.reduce((sum, { keys }) => sum + keys, 0)).to.equal(37);
    const [leaf] = found.invalidLeaves;
    const hashes = await store.leafHashes({ first: leaf!, count: 1 });
    expect(hashes).to.deep.equal({ kind: "read", leaves: [], invalidRoots: [] });
  });

  it("rejects a database with a newer schema and releases the directory", async () => {
    await stop(await start());
    const raw = new Sqlite(join(dataDir(), "hints.db"));
    raw.pragma(`user_version = ${SCHEMA_VERSION + 1}`);
    raw.close();
    const failure = await start().then(
      () => undefined,
      (error: unknown) => error,
    );
    expect(failure).to.be.instanceOf(DatabaseError).with.property("code", "schema_newer");
    const repaired = new Sqlite(join(dataDir(), "hints.db"));
    repaired.pragma(`user_version = ${SCHEMA_VERSION}`);
    repaired.close();
    await put(await start(), "cart", "a");
  });
});
