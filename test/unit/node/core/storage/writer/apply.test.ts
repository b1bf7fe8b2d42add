import { closeSync, mkdtempSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { md5Digester, md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../../node/adapters/sqlite/database.ts";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import { type Database, DatabaseError, type StoredRow } from "../../../../../../node/core/ports/database.ts";
import type { CoordinatedWrite } from "../../../../../../node/core/ports/replica-store.ts";
import { checkRow, resolveHint } from "../../../../../../node/core/storage/rows.ts";
import { applyCoordinated, applyIncoming } from "../../../../../../node/core/storage/writer/apply.ts";
import { SupersededLog } from "../../../../../../node/core/storage/superseded-log.ts";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { recordLimits } from "../../../../../../node/core/version/limits.ts";
import {
  findAttempts,
  keepSiblings,
  emptyRecord,
  type KeyRecord,
  merge,
  type NewValue,
  put,
} from "../../../../../../node/core/version/record.ts";
import { ActorAllocator, type Dot, parseActorId } from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import {
  keyNamed,
  OWNER_A,
  OWNER_B,
  requestHashOf,
  writeOf,
} from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const DB = "00000000000000aa";
const limits = { maxSiblings: 3, maxRecordBytes: 4_096 };
/** No expiry sweep has run yet. */
const expiry = { expiredBeforeMs: 0 };
const findSuperseded = (): undefined => undefined;

function coordinator(actor = DB) {
  const deps = { actors: new ActorAllocator(() => actor), limits, hash, expiry, findSuperseded };
  return (row: StoredRow | undefined, write: CoordinatedWrite) =>
    applyCoordinated(checkRow(row, hash), write, deps);
}

function unwrap(result: ReturnType<typeof applyCoordinated>) {
  if (result.kind === "failed") throw new Error(`${result.code}: ${result.message}`);
  return result;
}

function values(record: Uint8Array): string[] {
  return decodeRecord(record).siblings.map((sibling) => new TextDecoder().decode(sibling.value));
}

function incoming(row: StoredRow | undefined, record: Uint8Array, hintFor: CoordinatedWrite["hintFor"] = []) {
  const result = applyIncoming(
    checkRow(row, hash),
    { position: keyNamed("cart").position, record, hintFor },
    { hash, expiry, findSuperseded },
  );
  if (result.kind === "failed") throw new Error(`${result.code}: ${result.message}`);
  return result.row;
}

describe("applyCoordinated", () => {
  it("stores writes with an empty context as siblings with consecutive dots", () => {
    const coordinate = coordinator();
    const first = unwrap(coordinate(undefined, writeOf("cart", "a")));
    const second = unwrap(coordinate(first.row, writeOf("cart", "b")));
    expect([first.dot, second.dot]).to.deep.equal([
      { actor: `${DB}#1`, n: 1 },
      { actor: `${DB}#1`, n: 2 },
    ]);
    expect(values(second.record)).to.deep.equal(["a", "b"]);
  });

  it("supersedes the siblings that the context covers", () => {
    const coordinate = coordinator();
    const first = unwrap(coordinate(undefined, writeOf("cart", "a")));
    const seen = decodeRecord(first.record).vectorClock;
    expect(values(unwrap(coordinate(first.row, writeOf("cart", "b", { seen }))).record)).to.deep.equal(["b"]);
  });

  it("returns the first attempt's dot for another attempt, and writes nothing", () => {
    const coordinate = coordinator();
    const write = writeOf("cart", "a");
    const first = unwrap(coordinate(undefined, write));
    for (const again of [write, { ...write, firstSentMs: 1 }, { ...write, dot: dotOf(7) }])
      expect(coordinate(first.row, again)).to.deep.include({
        dot: first.dot,
        row: undefined,
        record: first.record,
      });
  });

  it("writes nothing for a preassigned dot or a logged retry that has been replaced", () => {
    for (const overrides of [{ dot: dotOf(7) }, { firstSentMs: 1 }]) {
      const coordinate = coordinator();
      const write = writeOf("cart", "a", overrides);
      const first = unwrap(coordinate(undefined, write));
      const next = unwrap(coordinate(first.row, writeOf("cart", "b", { seen: first.after.vectorClock })));
      expect(coordinate(next.row, write)).to.deep.include({
        dot: first.dot,
        row: undefined,
        record: next.record,
      });
    }
  });

  it("does not count tombstones toward the sibling limit, and never refuses a delete", () => {
    const coordinate = coordinator();
    let row: StoredRow | undefined;
    for (const text of ["", "", "a", "b", "c", "", "", ""])
      row = unwrap(coordinate(row, writeOf("cart", text, { tombstone: text === "" }))).row;
    expect(values(row!.record)).to.deep.equal(["a", "b", "c", ""]);
  });

  it("rejects a write only if it would exceed the sibling limit", () => {
    const coordinate = coordinator();
    let row: StoredRow | undefined;
    for (const text of ["a", "b", "c"]) row = unwrap(coordinate(row, writeOf("cart", text))).row;
    const result = coordinate(row, writeOf("cart", "d"));
    expect(result).to.include({ kind: "failed", code: "too_many_siblings" });
    const seen = decodeRecord(row!.record).vectorClock;
    expect(values(unwrap(coordinate(row, writeOf("cart", "d", { seen }))).record)).to.deep.equal(["d"]);
  });

  it("rejects a write that would exceed the record size limit", () => {
    expect(coordinator()(undefined, writeOf("cart", "x".repeat(5_000)))).to.include({
      code: "record_too_large",
    });
  });

  it("starts a new epoch if the row was lost or is corrupt", () => {
    const coordinate = coordinator();
    const first = unwrap(coordinate(undefined, writeOf("cart", "a")));
    const record = first.record.slice();
    record[record.length - 3]! ^= 1;
    const overwrite = unwrap(coordinate({ ...first.row!, record }, writeOf("cart", "b")));
    expect(overwrite.dot).to.deep.equal({ actor: `${DB}#3`, n: 1 });
    expect(values(overwrite.record)).to.deep.equal(["b"]);
    expect(unwrap(coordinate(undefined, writeOf("cart", "c"))).dot.actor).to.equal(`${DB}#5`);
  });

  it("rejects a write if its position holds another key", () => {
    const coordinate = coordinator();
    const other = unwrap(coordinate(undefined, writeOf("other", "a")));
    const collidingRow = { ...other.row!, position: keyNamed("cart").position };
    expect(coordinate(collidingRow, writeOf("cart", "b"))).to.include({ code: "key_collision" });
  });

  it("rejects a position that is not the hash of the bucket and key", () => {
    const coordinate = coordinator();
    const { position } = keyNamed("other");
    expect(coordinate(undefined, writeOf("cart", "a", { position }))).to.include({ code: "invalid_record" });
  });

  it("holds a fallback node's hint for the union of the owners", () => {
    const coordinate = coordinator();
    const first = unwrap(coordinate(undefined, writeOf("cart", "a", { hintFor: [OWNER_B] })));
    const second = unwrap(coordinate(first.row, writeOf("cart", "b", { hintFor: [OWNER_A] })));
    expect(second.row!.hintFor).to.deep.equal([OWNER_A, OWNER_B]);
  });
});

describe("applyIncoming", () => {
  it("stores the bytes unchanged if there is no row", () => {
    const { record } = unwrap(coordinator()(undefined, writeOf("cart", "a")));
    const row = incoming(undefined, record);
    expect(row).to.deep.include({ record, hintFor: [], localActor: new Uint8Array(0) });
    expect(row!.digest).to.deep.equal(hash.md5(record));
  });

  it("writes nothing for identical and for superseded records", () => {
    const coordinate = coordinator();
    const first = unwrap(coordinate(undefined, writeOf("cart", "a")));
    const second = unwrap(coordinate(first.row, writeOf("cart", "b")));
    expect(incoming(second.row, second.record)).to.equal(undefined);
    expect(incoming(second.row, first.record)).to.equal(undefined);
  });

  it("rewrites an identical record if it adds an owner to the hint", () => {
    const { record } = unwrap(coordinator()(undefined, writeOf("cart", "a")));
    const row = incoming(undefined, record, [OWNER_B]);
    expect(incoming(row, record, [OWNER_B])).to.equal(undefined);
    expect(incoming(row, record, [OWNER_A])!.hintFor).to.deep.equal([OWNER_A, OWNER_B]);
  });

  it("merges both records and continues the local actor's counter", () => {
    const coordinate = coordinator();
    const local = unwrap(coordinate(undefined, writeOf("cart", "own")));
    const remote = unwrap(coordinator("00000000000000bb")(undefined, writeOf("cart", "theirs")));
    const row = incoming(local.row, remote.record)!;
    expect(values(row.record)).to.deep.equal(["own", "theirs"]);
    expect(unwrap(coordinate(row, writeOf("cart", "next"))).dot).to.deep.equal({ actor: `${DB}#1`, n: 2 });
  });

  it("abandons the row's actor if another node has seen a higher counter for it", () => {
    const coordinate = coordinator();
    const first = unwrap(coordinate(undefined, writeOf("cart", "a")));
    const second = unwrap(coordinate(first.row, writeOf("cart", "b")));
    const rolledBack = incoming(first.row, second.record)!;
    expect(rolledBack.localActor).to.have.length(0);
    expect(unwrap(coordinate(rolledBack, writeOf("cart", "c"))).dot).to.deep.equal({
      actor: `${DB}#3`,
      n: 1,
    });
  });

  it("never enforces the sibling and size limits", () => {
    let row: StoredRow | undefined;
    for (let i = 0; i < 8; i++) {
      const { record } = unwrap(
        coordinator(`00000000000000c${i}`)(undefined, writeOf("cart", "x".repeat(1_000))),
      );
      row = incoming(row, record);
    }
    expect(decodeRecord(row!.record).siblings).to.have.length(8);
    expect(row!.record.length).to.be.greaterThan(limits.maxRecordBytes);
  });

  it("replaces a corrupt row", () => {
    const local = unwrap(coordinator()(undefined, writeOf("cart", "own")));
    const remote = unwrap(coordinator("00000000000000bb")(undefined, writeOf("cart", "theirs")));
    const row = incoming({ ...local.row!, digest: new Uint8Array(16) }, remote.record)!;
    expect(values(row.record)).to.deep.equal(["theirs"]);
    expect(row.localActor).to.have.length(0);
  });

  it("rejects malformed records, wrong positions and key collisions", () => {
    const cart = keyNamed("cart").position;
    const { record } = unwrap(coordinator()(undefined, writeOf("cart", "a")));
    const absent = checkRow(undefined, hash);
    const truncated = record.subarray(0, record.length - 1);
    expect(
      applyIncoming(
        absent,
        { position: cart, record: truncated, hintFor: [] },
        { hash, expiry, findSuperseded },
      ),
    ).to.include({
      code: "invalid_record",
    });
    const elsewhere = { position: keyNamed("other").position, record, hintFor: [] };
    expect(applyIncoming(absent, elsewhere, { hash, expiry, findSuperseded })).to.include({
      code: "invalid_record",
    });
    const other = unwrap(coordinator()(undefined, writeOf("other", "a"))).row!;
    const collidingRow = checkRow({ ...other, position: cart }, hash);
    expect(
      applyIncoming(collidingRow, { position: cart, record, hintFor: [] }, { hash, expiry, findSuperseded }),
    ).to.include({
      code: "key_collision",
    });
  });
});

const { position, ...names } = keyNamed("eve");
const empty = emptyRecord(names);
const dotOf = (digit: number, n = 1): Dot => ({ actor: parseActorId(`${`${digit}`.repeat(16)}#1`), n });

const OLD = { requestHash: requestHashOf("old"), firstSentMs: 100 };

/** The record of a replica that has nothing but this put, whose client had read `read`. */
function recordWith(
  content: string,
  modifiedMs: number,
  dot: Dot,
  { read = empty, ...fields }: Partial<NewValue> & { readonly read?: KeyRecord } = {},
): KeyRecord {
  const value = writeOf("eve", content, {
    modifiedMs,
    requestHash: requestHashOf(content),
    ...fields,
  });
  return put(empty, { seen: read.vectorClock, dot, value });
}

function visibleValues(record: KeyRecord): string[] {
  return keepSiblings.visible(record, 0).map((sibling) => new TextDecoder().decode(sibling.value));
}

/** The first attempt, its retry, and a later write by a client that read the first attempt. */
const attempt = recordWith("old", 100, dotOf(1));
const retry = recordWith("old", 200, dotOf(9), OLD);
const later = recordWith("new", 300, dotOf(2), { read: attempt });
const overwrite = writeOf("eve", "new", { seen: attempt.vectorClock });

/** Starts a new process, stores each record in its own batch, and returns the resulting record. */
async function storeAll(
  database: Database,
  records: KeyRecord[],
  hintFor: NodeId[] = [],
): Promise<KeyRecord> {
  const harness = new StoreHarness(
    hintFor.length > 0 ? { data: new MemoryDatabase(), hints: database } : { data: database },
  );
  for (const record of records) {
    const stored = await harness.until(
      harness.store.store({ position, record: encodeRecord(record), hintFor }),
    );
    expect(stored.kind).to.equal("ok");
  }
  return decodeRecord(database.read(position)!.record);
}

describe("a retry that is delayed until its first attempt has been superseded", () => {
  let directory: string;
  let data: SqliteDatabase;
  const path = (): string => join(directory, "data.db");
  const open = (): SqliteDatabase => new SqliteDatabase({ path: path(), role: "write", cacheBytes: 1 << 20 });

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-retries-"));
    data = open();
  });

  afterEach(() => {
    data.close();
    rmSync(directory, { recursive: true, force: true });
  });

  it("is hidden, even after a restart", async () => {
    await storeAll(data, [attempt, later]);
    data.close();
    data = open();
    const record = await storeAll(data, [retry]);
    expect(visibleValues(record)).to.deep.equal(["new"]);
    // Other owners learn of this from the log in the record.
    expect(visibleValues(merge(merge(later, retry), record))).to.deep.equal(["new"]);
  });

  it("is hidden if a write coordinated on this node superseded the attempt", async () => {
    await storeAll(data, [attempt]);
    const harness = new StoreHarness({ data });
    await harness.until(harness.store.coordinate(overwrite).durable);
    expect(visibleValues(await storeAll(data, [retry]))).to.deep.equal(["new"]);
  });

  it("is hidden if it arrives in the batch that supersedes the attempt", async () => {
    const harness = new StoreHarness({ data });
    const all = [attempt, later, retry].map(encodeRecord);
    await harness.until(
      Promise.all(all.map((record) => harness.store.store({ position, record, hintFor: [] }))),
    );
    expect(visibleValues(await storeAll(data, []))).to.deep.equal(["new"]);
  });

  it("is counted when it is found, unlike an ordinary overwrite", async () => {
    const harness = new StoreHarness({ data });
    const counts = [];
    for (const record of [attempt, later, retry].map(encodeRecord)) {
      await harness.until(harness.store.store({ position, record, hintFor: [] }));
      counts.push(harness.events.filter(({ kind }) => kind === "retries_dropped").length);
    }
    expect(counts).to.deep.equal([0, 0, 1]);
  });

  it("is hidden in whatever order the three records arrive", async () => {
    const all = [attempt, later, retry];
    for (const first of all)
      for (const second of all.filter((each) => each !== first)) {
        const order = [first, second, all.find((each) => each !== first && each !== second)!];
        expect(visibleValues(await storeAll(new MemoryDatabase(), order))).to.deep.equal(["new"]);
      }
  });

  it("is hidden by an owner that never had the attempt, because the hint lists the attempt", async () => {
    const hint = await storeAll(new MemoryDatabase(), [attempt, later], [OWNER_A]);
    for (const order of [
      [hint, retry],
      [retry, hint],
      [later, hint, retry],
    ]) {
      const record = await storeAll(new MemoryDatabase(), order);
      expect(visibleValues(record)).to.deep.equal(["new"]);
    }
    // The owners' replicas remain byte-identical.
    expect(encodeRecord(await storeAll(data, [hint]))).to.deep.equal(encodeRecord(later));
  });

  it("is hidden by a fallback node, whose hint lists the last 128 attempts", async () => {
    const overwrites = [attempt, later];
    for (let n = 2; n <= 129; n++)
      overwrites.push(recordWith(`new ${n}`, 300 + n, dotOf(2, n), { read: overwrites.at(-1)! }));
    const hint = (records: KeyRecord[]) => storeAll(new MemoryDatabase(), [...records, retry], [OWNER_A]);
    expect(visibleValues(await hint(overwrites.slice(0, -1)))).to.deep.equal(["new 128"]);
    expect((await hint(overwrites)).superseded).to.have.lengthOf(recordLimits.carriedAttempts);
  });

  it("is listed only in hint deliveries, while reads and replication get the record as owners store it", async () => {
    const [dataDb, hints] = [new MemoryDatabase(), new MemoryDatabase()];
    await storeAll(hints, [attempt], [OWNER_A]);
    const harness = new StoreHarness({ data: dataDb, hints });
    const write = { ...overwrite, hintFor: [OWNER_A] };
    const { merged, durable } = harness.store.coordinate(write);
    const [mergeResult] = await harness.until(Promise.all([merged, durable]));
    const read = await harness.until(harness.store.read({ ...names, position, want: "record" }));
    if (mergeResult.kind !== "ok" || read.kind !== "found") throw new Error("the write was not stored");
    expect(decodeRecord(mergeResult.record).superseded).to.equal(undefined);
    expect([...read.digest]).to.deep.equal([...md5Digester.md5(mergeResult.record)]);
    await storeAll(dataDb, [recordWith("other", 300, dotOf(3))]);
    for (const row of [undefined, dataDb.read(position)]) {
      const payload = resolveHint(hints.read(position)!, row, md5Digester);
      expect(payload.state === "record" && decodeRecord(payload.record).superseded).to.have.lengthOf(1);
    }
  });

  it("is hidden even if it is later than the write that replaced the attempt", async () => {
    const late = recordWith("old", 400, dotOf(9), OLD);
    expect(visibleValues(await storeAll(data, [attempt, later, late]))).to.deep.equal(["new"]);
  });

  it("is hidden although it has dropped the tombstone that replaced the attempt", async () => {
    await storeAll(data, [attempt, recordWith("", 300, dotOf(2), { tombstone: true, read: attempt })]);
    const harness = new StoreHarness({ data });
    await harness.until(harness.store.coordinate(writeOf("eve", "old", OLD)).durable);
    expect(visibleValues(await storeAll(data, []))).to.deep.equal([]);
  });

  describe("when it reads first", () => {
    /** The attempts of the request that a new process reports. */
    async function lookUp(
      databases: { data: Database; hints?: Database },
      request?: typeof OLD,
    ): Promise<Dot[]> {
      const harness = new StoreHarness(databases);
      const read = await harness.until(
        harness.store.read({ ...names, position, want: "record", retry: request }),
      );
      if (read.kind !== "found") throw new Error(`the read returned ${read.kind}`);
      expect([...read.digest]).to.deep.equal([...hash.md5(read.record!)]);
      return findAttempts(decodeRecord(read.record!), (request ?? OLD).requestHash).map(({ dot }) => dot);
    }

    it("finds the attempt on an owner, although hundreds of writes have followed", async () => {
      const overwrites = [attempt, later];
      for (let n = 2; n <= 400; n++)
        overwrites.push(recordWith(`new ${n}`, 300 + n, dotOf(2, n), { read: overwrites.at(-1)! }));
      const owner = { data: new MemoryDatabase() };
      expect(await storeAll(owner.data, overwrites)).not.to.have.property("attempts");
      expect(await lookUp(owner, OLD)).to.deep.equal([dotOf(1)]);
      expect(await lookUp(owner, { ...OLD, requestHash: requestHashOf("unknown") })).to.deep.equal([]);
      expect(await lookUp(owner), "an ordinary read").to.deep.equal([]);
    });

    it("finds the attempt in a hint, with or without a replica beside it", async () => {
      const hints = new MemoryDatabase();
      await storeAll(hints, [attempt, later], [OWNER_A]);
      expect(await lookUp({ data, hints }, OLD)).to.deep.equal([dotOf(1)]);
      await storeAll(data, [recordWith("other", 300, dotOf(3))]);
      expect(await lookUp({ data, hints }, OLD)).to.deep.equal([dotOf(1)]);
    });

    it("does not find an attempt that was lost with its row", async () => {
      const owner = { data: new MemoryDatabase() };
      await storeAll(owner.data, [attempt, later]);
      owner.data.loseRow(position);
      await storeAll(owner.data, [recordWith("other", 400, dotOf(3))]);
      expect(await lookUp(owner, OLD)).to.deep.equal([]);
    });
  });

  it("survives if the commit that superseded the attempt failed", async () => {
    const failing = new MemoryDatabase();
    await storeAll(failing, [attempt, recordWith("other", 300, dotOf(3))]);
    const harness = new StoreHarness({ data: failing });
    failing.failNext = { at: "commit", error: new DatabaseError("io_error", "disk I/O error") };
    const stored = await harness.until(
      harness.store.store({ position, record: encodeRecord(later), hintFor: [] }),
    );
    expect(stored.kind).to.equal("failed");
    expect(visibleValues(await storeAll(failing, [retry]))).to.have.members(["old", "other"]);
  });

  describe("if the row was lost with the only replica of the superseding write", () => {
    const other = recordWith("other", 400, dotOf(3));

    function loseRow(): void {
      const raw = new Sqlite(path());
      raw.prepare("DELETE FROM record").run();
      raw.close();
    }

    it("survives next to another write that recreates the row", async () => {
      await storeAll(data, [attempt, later]);
      loseRow();
      expect(visibleValues(await storeAll(data, [other, retry]))).to.have.members(["old", "other"]);
    });

    it("survives if the attempt itself recreates the row", async () => {
      await storeAll(data, [attempt, later]);
      loseRow();
      expect(visibleValues(merge(await storeAll(data, [attempt, retry]), attempt))).to.include("old");
    });

    it("survives if a hint had delivered the superseding write to a row with a later write", async () => {
      const hint = await storeAll(new MemoryDatabase(), [attempt, later], [OWNER_A]);
      await storeAll(data, [other, hint]);
      loseRow();
      expect(visibleValues(await storeAll(data, [other, retry]))).to.have.members(["old", "other"]);
    });
  });

  describe("SupersededLog", () => {
    const entry = { requestHash: OLD.requestHash, dot: dotOf(1), timeMs: 300 };
    const isLogged = (at = position): boolean =>
      new SupersededLog(data.superseded).find(at, OLD, later.vectorClock) !== undefined;

    function add(at: Uint8Array, count: number): void {
      const log = new SupersededLog(data.superseded);
      data.begin();
      for (let i = 0; i < count; i++) log.add(at, entry);
      log.flush();
      data.commit();
    }

    it("does not match a retry for another key", () => {
      add(position, 1);
      expect([isLogged(), isLogged(keyNamed("bob").position)]).to.deep.equal([true, false]);
    });

    it("finds an old write for as long as its page is recent", () => {
      const log = new SupersededLog(data.superseded, () => 1_000_000);
      data.begin();
      for (let i = 0; i < 167; i++) log.add(position, entry);
      log.flush();
      data.commit();
      const find = (firstSentMs: number) => log.find(position, { ...OLD, firstSentMs }, later.vectorClock);
      expect([find(1_000_000), find(2_000_000)]).to.deep.equal([entry, undefined]);
    });

    it("retains the last million attempts in 25 MB", function () {
      const other = keyNamed("bob").position;
      add(position, 1);
      add(other, 999_999);
      expect(isLogged()).to.equal(true);
      add(other, 2 * 167);
      expect(isLogged()).to.equal(false);
      expect(data.usedBytes()).to.be.below(25_000_000);
    });

    for (const tableOrIndex of ["superseded", "sqlite_autoindex_superseded_1"])
      it(`resets itself without failing any write if a page of ${tableOrIndex} is corrupt`, async () => {
        await storeAll(data, [attempt]);
        add(keyNamed("bob").position, 166);
        data.close();
        const raw = new Sqlite(path());
        const page = Number(
          raw.prepare("SELECT rootpage FROM sqlite_schema WHERE name = ?").pluck().get(tableOrIndex),
        );
        raw.close();
        const file = openSync(path(), "r+");
        writeSync(file, new Uint8Array(4_096).fill(0xa5), 0, 4_096, (page - 1) * 4_096);
        closeSync(file);
        data = open();
        expect(visibleValues(await storeAll(data, [later, retry]))).to.deep.equal(["new"]);
      });
  });
});
