import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { DatabaseFailure } from "../../../../../node/core/ports/database.ts";
import { keyNamed, OWNER_A, seenDots, writeOf } from "../../core/storage/sample-writes.ts";
import { MEBIBYTE, put, threadedStorage, valuesOf } from "./threaded-storage.ts";

describe("startStorage", () => {
  const { start, stop, dataDir, events } = threadedStorage();

  it("serves what it acknowledged, also after a restart, and then counts under a new actor", async () => {
    const storage = await start();
    const first = await put(storage, "cart", "a");
    expect(await valuesOf(storage, "cart")).to.deep.equal(["a"]);
    expect(await valuesOf(storage, "none")).to.equal("not_found");
    await stop(storage);
    const again = await start();
    expect(await valuesOf(again, "cart")).to.deep.equal(["a"]);
    const second = await put(again, "cart", "b", { seen: seenDots(first.dot) });
    expect(second.dot.actor.slice(0, 16)).to.not.equal(first.dot.actor.slice(0, 16));
    expect(await valuesOf(again, "cart")).to.deep.equal(["b"]);
    expect(again.stats()).to.include({ dataRows: 1, hintRows: 0 });
  });

  it("keeps what it holds for others apart, and still serves it", async () => {
    const storage = await start();
    await put(storage, "cart", "a", { hintFor: [OWNER_A] });
    const read = await storage.store.read({ ...keyNamed("cart"), want: "digest" });
    expect(read).to.include({ status: "found", record: undefined });
    expect(read).to.deep.include({ hintFor: [OWNER_A] });
    expect(storage.stats()).to.include({ dataRows: 0, hintRows: 1 });
  });

  it("never serves a row with a flipped bit, reports it, and heals it with the next copy", async () => {
    const storage = await start();
    const { record } = await put(storage, "cart", "precious");
    const sound = record.slice();
    const raw = new Sqlite(join(dataDir(), "data.db"));
    const flipped = sound.slice();
    flipped[flipped.length - 2]! ^= 16;
    raw.prepare("UPDATE record SET record = ? WHERE position = ?").run(flipped, keyNamed("cart").position);
    raw.close();
    expect(await valuesOf(storage, "cart")).to.equal("corrupt");
    expect(events()).to.deep.include({ kind: "row_corrupt", database: "data" });
    expect(await storage.store.store({ ...keyNamed("cart"), record: sound, hintFor: [] })).to.include({
      ok: true,
    });
    expect(await valuesOf(storage, "cart")).to.deep.equal(["precious"]);
  });

  it("turns read-only on a full disk with a message that says what to do, and serves reads", async () => {
    const modes: string[] = [];
    const storage = await start({ maxFileBytes: MEBIBYTE, onMode: (mode) => modes.push(mode) });
    await put(storage, "cart", "a");
    const big = storage.store.coordinate(writeOf("big", "", { value: new Uint8Array(2 * MEBIBYTE) }));
    const failed = await big.durable;
    expect(failed).to.include({ ok: false, code: "read_only" });
    expect(failed).to.have.property("message").that.includes("Free space");
    expect([storage.mode(), ...modes]).to.deep.equal(["read_only", "read_only"]);
    expect(await storage.store.coordinate(writeOf("next", "x")).durable).to.include({ code: "read_only" });
    expect(await valuesOf(storage, "cart")).to.deep.equal(["a"]);
  });

  it("refuses a second storage on one directory, and the first goes on", async () => {
    const storage = await start();
    const refused = await start().then(
      () => undefined,
      (error: unknown) => error,
    );
    expect(refused).to.be.instanceOf(DatabaseFailure);
    expect(String(refused)).to.include("another process uses this data directory");
    await put(storage, "cart", "a");
  });

  it("is loud when a storage thread dies, and answers what was asked of it", async () => {
    let died!: (error: Error) => void;
    const death = new Promise<Error>((resolve) => (died = resolve));
    const storage = await start({ onFatal: died });
    // A three-byte position crashes the writer, which cannot decode the command. No coordinator can send one.
    const broken = storage.store.store({
      position: new Uint8Array(3),
      record: new Uint8Array(0),
      hintFor: [],
    });
    expect((await death).message).to.match(/storage thread writer crashed/);
    expect(await broken).to.include({ ok: false, code: "storage_lost" });
    expect(await storage.store.coordinate(writeOf("cart", "a")).durable).to.include({
      code: "storage_failed",
    });
  });
});
