import { copyFileSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { DatabaseError } from "../../../../../node/core/ports/database.ts";
import { eventually } from "../../../../support/until.ts";
import { keyNamed, OWNER_A, seenDots, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { MEBIBYTE, put, threadedStorage, readValues } from "./threaded-storage.ts";

describe("startStorage", () => {
  const { start, stop, dataDir, events } = threadedStorage();

  it("serves acknowledged writes after a restart, and then uses a new actor", async () => {
    const storage = await start();
    const first = await put(storage, "cart", "a");
    expect(await readValues(storage, "cart")).to.deep.equal(["a"]);
    expect(await readValues(storage, "none")).to.equal("not_found");
    await stop(storage);
    const restarted = await start();
    expect(await readValues(restarted, "cart")).to.deep.equal(["a"]);
    const second = await put(restarted, "cart", "b", { seen: seenDots(first.dot) });
    expect(second.dot.actor.slice(0, 16)).to.not.equal(first.dot.actor.slice(0, 16));
    expect(await readValues(restarted, "cart")).to.deep.equal(["b"]);
    expect(restarted.stats()).to.include({ dataRows: 1, hintRows: 0 });
  });

  it("notices that open files were deleted or replaced, and keeps serving them", async () => {
    const storage = await start();
    const [data, copy] = [join(dataDir(), "data.db"), join(dataDir(), "copy")];
    await put(storage, "cart", "a");
    rmSync(join(dataDir(), "hints.db-wal"));
    await eventually("the deletion is noticed", () => storage.missingFiles().join() === "hints.db-wal");
    copyFileSync(data, copy);
    renameSync(copy, data);
    await eventually("the copy is noticed", () => storage.missingFiles().join() === "data.db,hints.db-wal");
    expect(await readValues(storage, "cart")).to.deep.equal(["a"]);
  });

  it("stores hints separately from its own data, and serves them", async () => {
    const storage = await start();
    await put(storage, "cart", "a", { hintFor: [OWNER_A] });
    const read = await storage.store.read({ ...keyNamed("cart"), want: "digest" });
    expect(read).to.include({ kind: "found", record: undefined });
    expect(read).to.deep.include({ hintFor: [OWNER_A] });
    expect(storage.stats()).to.include({ dataRows: 0, hintRows: 1 });
  });

  it("reports a row with a flipped bit instead of serving it, and repairs it on the next store", async () => {
    const storage = await start();
    const { record } = await put(storage, "cart", "precious");
    const valid = record.slice();
    const raw = new Sqlite(join(dataDir(), "data.db"));
    const flipped = valid.slice();
    flipped[flipped.length - 2]! ^= 16;
    raw.prepare("UPDATE record SET record = ? WHERE position = ?").run(flipped, keyNamed("cart").position);
    raw.close();
    expect(await readValues(storage, "cart")).to.equal("corrupt");
    expect(events()).to.deep.include({ kind: "row_corrupt", database: "data" });
    expect(await storage.store.store({ ...keyNamed("cart"), record: valid, hintFor: [] })).to.include({
      kind: "ok",
    });
    expect(await readValues(storage, "cart")).to.deep.equal(["precious"]);
  });

  it("becomes read-only on a full disk, explains the remedy and keeps serving reads", async () => {
    const modes: string[] = [];
    const storage = await start({ maxFileBytes: MEBIBYTE, onModeChange: (mode) => modes.push(mode) });
    await put(storage, "cart", "a");
    const big = storage.store.coordinate(writeOf("big", "", { value: new Uint8Array(2 * MEBIBYTE) }));
    const failed = await big.durable;
    expect(failed).to.include({ kind: "failed", code: "read_only" });
    expect(failed).to.have.property("message").that.includes("Free up space");
    expect([storage.mode(), ...modes]).to.deep.equal(["read_only", "read_only"]);
    expect(await storage.store.coordinate(writeOf("next", "x")).durable).to.include({ code: "read_only" });
    expect(await readValues(storage, "cart")).to.deep.equal(["a"]);
  });

  it("rejects a second storage on the same directory without affecting the first", async () => {
    const storage = await start();
    const failure = await start().then(
      () => undefined,
      (error: unknown) => error,
    );
    expect(failure).to.be.instanceOf(DatabaseError);
    expect(String(failure)).to.include("data directory is in use by another process");
    await put(storage, "cart", "a");
  });

  it("reports a fatal error and fails pending requests when a storage thread dies", async () => {
    let onFatal!: (error: Error) => void;
    const fatalError = new Promise<Error>((resolve) => (onFatal = resolve));
    const storage = await start({ onFatal });
    // A three-byte position crashes the writer, which cannot decode the command. No coordinator can send one.
    const broken = storage.store.store({
      position: new Uint8Array(3),
      record: new Uint8Array(0),
      hintFor: [],
    });
    expect((await fatalError).message).to.match(/storage thread writer crashed/);
    expect(await broken).to.include({ kind: "failed", code: "storage_lost" });
    expect(await storage.store.coordinate(writeOf("cart", "a")).durable).to.include({
      code: "storage_failed",
    });
  });
});
