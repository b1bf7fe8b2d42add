import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { type Database, DatabaseError } from "../../../../../node/core/ports/database.ts";
import type { CoordinatedWrite } from "../../../../../node/core/ports/replica-store.ts";
import { RecordCache } from "../../../../../node/core/storage/cache.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { toGcCandidate } from "../../../../../node/core/version/gc.ts";
import type { Dot } from "../../../../../node/core/version/vector-clock.ts";
import { keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { MemoryDatabase } from "./memory-database.ts";
import { StoreHarness } from "./store-harness.ts";

describe("a put whose row the main thread has", () => {
  const key = keyNamed("k");
  let directory: string;
  let file: SqliteDatabase;
  let data: Database;
  let node: StoreHarness;
  let cache: RecordCache;

  async function start<T extends Database>(database: T) {
    data = database;
    node = new StoreHarness({ data, maxSiblings: 2 });
    cache = new RecordCache(node.store, 1 << 20);
    await node.until(cache.coordinate(writeOf("other", "")).durable);
    return database;
  }
  const row = () => data.read(key.position)!;
  const stored = () => decodeRecord(row().record);
  const overwrite = (text: string) => {
    const seen = data.read(key.position) && { seen: stored().vectorClock };
    return writeOf("k", text, seen);
  };
  const remove = () => ({ ...overwrite(""), tombstone: true });
  const read = (fields = {}) => node.until(cache.read({ ...key, want: "record", ...fields }));
  const readForPut = () => read({ omitsValues: true });
  /** Also tells whether the put was merged before the writer had seen it. */
  async function put(write: CoordinatedWrite) {
    const { merged, durable } = cache.coordinate(write);
    const early = await Promise.race([merged, Promise.resolve()]);
    const [outcome, result] = [await node.until(durable), await merged];
    if (result.kind !== "ok") throw new Error(result.kind);
    return { ...result, outcome, isEarly: early !== undefined };
  }
  const dotName = ({ dot }: { dot: Dot }) => `${dot.actor}:${dot.n}`;

  beforeEach(async () => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-put-merger-"));
    file = await start(
      new SqliteDatabase({ path: join(directory, "data.db"), role: "write", cacheBytes: 1 << 20 }),
    );
  });
  afterEach(() => {
    file.close();
    rmSync(directory, { recursive: true });
  });

  it("keeps one actor and stores what it sends, whichever thread merges it", async () => {
    const results: Awaited<ReturnType<typeof put>>[] = [];
    for (const [i, prepare] of [readForPut, () => {}, readForPut, read, () => {}].entries()) {
      await prepare();
      const result = await put(overwrite(`v${i}`));
      expect(Buffer.from(row().record)).to.deep.equal(Buffer.from(result.record));
      results.push(result);
    }
    expect(results.map(({ isEarly }) => isEarly)).to.deep.equal([true, false, true, true, false]);
    expect(results.map(dotName)).to.deep.equal([1, 2, 3, 4, 5].map((n) => `${results[0]!.dot.actor}:${n}`));
  });

  it("takes a new actor only once after a restart, if its key stays in the cache", async () => {
    await put(overwrite("before"));
    await start(data);
    for (let i = 0; i < 4; i++) {
      await read();
      await read();
      expect((await put(overwrite(`v${i}`))).isEarly).to.equal(true);
    }
    expect(stored().vectorClock.vector.map(({ n }) => n)).to.have.members([1, 4]);
  });

  it("leaves a second put to the writer while it is in flight, and both are kept", async () => {
    await readForPut();
    const results = await Promise.all([put(overwrite("a")), put(overwrite("b"))]);
    expect(results.map(({ isEarly }) => isEarly)).to.deep.equal([true, false]);
    expect(stored().siblings.map(dotName)).to.have.members(results.map(dotName)).and.have.length(2);
  });

  it("gets its own row if another key has the same hash in the cache", async () => {
    const [first, second] = ["k31642", "k37176"];
    await put(writeOf(second, "a"));
    await node.until(cache.read({ ...keyNamed(first), want: "record", omitsValues: true }));
    expect(decodeRecord((await put(writeOf(second, "b"))).record).siblings).to.have.length(2);
    await node.until(cache.read({ ...keyNamed(second), want: "record" }));
    expect((await node.until(cache.read({ ...keyNamed(first), want: "record" }))).kind).to.equal("not_found");
    expect(decodeRecord((await put(writeOf(first, "c"))).record).siblings).to.have.length(1);
  });

  it("is merged at once in a burst too", async () => {
    const names = Array.from({ length: 128 }, (_, i) => `k${i}`);
    const putAll = () => Promise.all(names.map((name) => put(writeOf(name, "v".repeat(1_024)))));
    await putAll();
    const reads = names.map((name) => cache.read({ ...keyNamed(name), want: "record", omitsValues: true }));
    await node.until(Promise.all(reads));
    expect((await putAll()).filter(({ isEarly }) => !isEarly)).to.have.length(0);
  });

  it("has a row for its hint marker although it has long expired", async () => {
    await node.until(cache.sweep({ expiredBeforeMs: 1_800_000_000_000, maxRows: 1 }));
    await readForPut();
    await put(writeOf("k", "v", { expiry: { expiresAtMs: 1_000, renewableUntilMs: 1_000 } }));
    expect(data.read(key.position)).to.not.equal(undefined);
  });

  it("does not continue a row that has been purged since its read", async () => {
    const first = await put(overwrite("v"));
    await put(remove());
    await readForPut();
    const candidate = { position: key.position, ...toGcCandidate(stored(), 0)! };
    expect(await node.until(cache.purge([candidate]))).to.include({ dropped: 1 });
    expect((await put(writeOf("k", "v"))).dot.actor).to.not.equal(first.dot.actor);
  });

  it("does not continue a row that has been swept since its read", async () => {
    const first = await put(writeOf("k", "v", { expiry: { expiresAtMs: 1_000, renewableUntilMs: 1_000 } }));
    await readForPut();
    await node.until(cache.sweep({ expiredBeforeMs: 1_800_000_000_000, maxRows: 10 }));
    expect((await put(writeOf("k", "v"))).dot.actor).to.not.equal(first.dot.actor);
  });

  it("changes nothing if it is late, or its row is larger than expected", async () => {
    await put(overwrite("a"));
    const before = row();
    await readForPut();
    const late = cache.coordinate({ ...overwrite("b"), startDeadlineMs: -1 });
    expect(await node.until(late.merged)).to.include({ code: "deadline_exceeded" });
    await readForPut();
    const large = cache.coordinate({ ...overwrite("c"), maxRowBytes: 1 });
    expect(await node.until(large.merged)).to.include({ kind: "large_row" });
    expect(row()).to.deep.equal(before);
  });

  it("is refused if it would leave too many siblings, and nothing is stored", async () => {
    for (const text of ["a", "b"]) await put(writeOf("k", text));
    await readForPut();
    const outcome = await node.until(cache.coordinate(writeOf("k", "c")).durable);
    expect(outcome).to.include({ code: "too_many_siblings" });
    expect(stored().siblings).to.have.length(2);
  });

  it("never gets a dot that the writer has used for a row that is gone", async () => {
    await start(new MemoryDatabase());
    const dots = [];
    for (const isRead of [true, true, false, false, true, false]) {
      if (isRead) await readForPut();
      dots.push(dotName(await put(overwrite("v"))));
      await node.until(cache.dropRows([row()]));
    }
    expect(new Set(dots).size).to.equal(dots.length);
  });

  it("does not repeat the dot of a put whose commit has failed", async () => {
    const memory = await start(new MemoryDatabase());
    await put(overwrite("a"));
    await readForPut();
    memory.failNext = { at: "commit", error: new DatabaseError("io_error", "the disk has failed") };
    const failed = await put(overwrite("sent to the peers"));
    await node.until(cache.coordinate(writeOf("other", "")).durable);
    await readForPut();
    const next = await put(overwrite("b"));
    expect([failed.isEarly, failed.outcome.kind, next.isEarly]).to.deep.equal([true, "failed", true]);
    expect(dotName(next)).to.not.equal(dotName(failed));
  });

  it("does not repeat the dot of a put that the writer has refused", async () => {
    const memory = await start(new MemoryDatabase());
    await put(overwrite("a"));
    await readForPut();
    const [intact, write] = [row(), overwrite("sent to the peers")];
    const record = Uint8Array.from([...intact.record, 0xff]);
    memory.injectRow({ ...intact, record, digest: md5Digester.md5(record) });
    const refused = await put(write);
    memory.injectRow(intact);
    expect([refused.isEarly, refused.outcome.kind]).to.deep.equal([true, "failed"]);
    expect(dotName(await put(overwrite("b")))).to.not.equal(dotName(refused));
  });
});
