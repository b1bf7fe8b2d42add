import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { SqliteDatabase } from "../../../../../../node/adapters/sqlite/database.ts";
import type { LogOrigin } from "../../../../../../node/core/ports/change-log.ts";
import type { CoordinatedWrite, IncomingRecord } from "../../../../../../node/core/ports/replica-store.ts";
import { RecordCache } from "../../../../../../node/core/storage/cache.ts";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import {
  parseActorId,
  withDot,
  emptyVectorClock,
  type VectorClock,
} from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, requestHashOf, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

describe("a replica that gets a put with the digest of its ancestor", () => {
  const key = keyNamed("k");
  let directory: string;
  let data: SqliteDatabase;
  let coordinator: StoreHarness;
  let replica: StoreHarness;
  let cache: RecordCache;
  let seen: VectorClock;

  async function put(text: string, fields: Partial<CoordinatedWrite> = {}): Promise<IncomingRecord> {
    const write = writeOf("k", text, { seen, requestHash: requestHashOf(text), ...fields });
    const merged = await coordinator.until(coordinator.store.coordinate(write).merged);
    if (merged.kind !== "ok") throw new Error(merged.kind);
    seen = decodeRecord(merged.record).vectorClock;
    return { position: key.position, hintFor: [], record: merged.record, swap: merged.swap };
  }
  const store = (incoming: IncomingRecord) => replica.until(cache.store(incoming));
  async function read(retry?: { requestHash: string; firstSentMs: number }) {
    const found = await replica.until(cache.read({ ...key, want: "record", retry }));
    if (found.kind !== "found") throw new Error(found.kind);
    const record = decodeRecord(found.record!);
    return { ...record, values: record.siblings.map(({ value }) => Buffer.from(value).toString()) };
  }

  beforeEach(async () => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-swap-"));
    data = new SqliteDatabase({ path: join(directory, "data.db"), role: "write", cacheBytes: 1 << 20 });
    [coordinator, replica] = [new StoreHarness({ data: new MemoryDatabase() }), new StoreHarness({ data })];
    cache = new RecordCache(replica.store, 1 << 20);
    seen = emptyVectorClock;
    await store(await put("a"));
  });
  afterEach(() => {
    data.close();
    rmSync(directory, { recursive: true });
  });

  it("stores it without reading the row, and keeps its Merkle tree and its log of replaced writes", async () => {
    const readRow = data.read.bind(data);
    data.read = () => expect.fail("the row was read");
    await store(await put("b"));
    data.read = readRow;
    const { values, superseded } = await read({ requestHash: requestHashOf("a"), firstSentMs: 1 });
    expect([values, superseded?.length]).to.deep.equal([["b"], 1]);
    const [ours, theirs] = [replica, coordinator].map((each) => each.until(each.store.partitionRoots(1)));
    expect(await ours).to.deep.equal(await theirs);
  });

  it("merges it if it has another record, and does not cache the put's", async () => {
    await replica.until(cache.coordinate(writeOf("k", "concurrent")).durable);
    for (let i = 0; i < 2; i++) await read();
    await store(await put("b"));
    expect((await read()).values).to.have.members(["b", "concurrent"]);
  });

  it("keeps a key in the cache that is being read", async () => {
    for (let i = 0; i < 2; i++) await read();
    await store(await put("b"));
    expect((await read()).values).to.deep.equal(["b"]);
    await replica.until(cache.coordinate(writeOf("k", "c", { seen })).durable);
    expect((await read()).values).to.deep.equal(["c"]);
    expect(cache.counts()).to.include({ misses: 1 });
  });

  it("refuses a record that was damaged on its way", async () => {
    const incoming = await put("b");
    expect(await store({ ...incoming, record: incoming.record.subarray(0, -1) })).to.include({
      code: "invalid_record",
    });
    expect((await read()).values).to.deep.equal(["a"]);
  });

  it("counts its size toward a quota", async () => {
    await replica.until(replica.store.countUsage({ buckets: ["carts"], partitions: 1, nowMs: 0 }));
    for (let isDone = false; !isDone;) {
      const step = await replica.until(replica.store.countUsage(undefined));
      isDone = step.kind === "failed" || step.isDone;
    }
    const incoming = await put("b".repeat(500));
    await store(incoming);
    const usage = await replica.until(
      replica.store.readUsage({ buckets: ["carts"], partitions: [0], nowMs: 0 }),
    );
    expect(usage).to.deep.equal([{ keys: 1, bytes: incoming.record.length }]);
  });

  it("adds swaps and merges to the change log, but not a change of metadata", async () => {
    const logs = [{ name: "carts", trimBeforeMs: 0 }];
    await replica.until(
      replica.store.maintainChangeLogs({ logs, maxBytes: 2 ** 20, nowMs: 0, monotonicMs: 0 }),
    );
    const readLog = async (from: LogOrigin) => {
      const log = await replica.until(replica.store.readChangeLog({ bucket: "carts", from, limit: 10 }));
      if (log.kind !== "read") throw new Error(log.kind);
      return log;
    };
    const { from } = await readLog("end");
    const incoming = await put("b");
    await store(incoming);
    const record = decodeRecord(incoming.record);
    const vectorClock = withDot(record.vectorClock, { actor: parseActorId("00000000000000aa#1"), n: 1 });
    await store({ ...incoming, record: encodeRecord({ ...record, vectorClock }), swap: undefined });
    await store(await put("", { tombstone: true }));
    const { entries } = await readLog(from);
    expect(entries.map(({ name }) => Buffer.from(name.key).toString())).to.deep.equal(["k", "k"]);
  });
});
