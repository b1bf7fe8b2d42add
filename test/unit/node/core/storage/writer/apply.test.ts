import { closeSync, mkdtempSync, openSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { md5Digester, md5Digester as hash } from "../../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../../node/adapters/sqlite/database.ts";
import type { NodeId } from "../../../../../../node/core/node-id.ts";
import {
  type Database,
  DatabaseFailure,
  type StoredRow,
} from "../../../../../../node/core/ports/database.ts";
import type { CoordinatedWrite } from "../../../../../../node/core/ports/replica-store.ts";
import { checkRow, owedRecord } from "../../../../../../node/core/storage/rows.ts";
import { applyCoordinated, applyIncoming } from "../../../../../../node/core/storage/writer/apply.ts";
import { ReplacedLog } from "../../../../../../node/core/storage/writer/superseded-log.ts";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import {
  dotOfRetry,
  emptyRecord,
  type KeyRecord,
  merge,
  type NewValue,
  put,
} from "../../../../../../node/core/version/record.ts";
import {
  ActorMint,
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  parseActorId,
  withDot,
} from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, OWNER_B, seenBytes, writeOf } from "../sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const DB = "00000000000000aa";
const limits = { maxSiblings: 3, maxRecordBytes: 4_096 };
/** No expiry sweep has run yet. */
const due = { overMs: 0 };
const wasReplaced = (): boolean => false;

function coordinator(actor = DB) {
  const tools = { mint: new ActorMint(actor), limits, hash, due, wasReplaced };
  return (row: StoredRow | undefined, write: CoordinatedWrite) =>
    applyCoordinated(checkRow(row, hash), write, tools);
}

function accept(result: ReturnType<typeof applyCoordinated>) {
  if (!result.ok) throw new Error(`${result.code}: ${result.message}`);
  return result;
}

function values(record: Uint8Array): string[] {
  return decodeRecord(record).siblings.map((sibling) => new TextDecoder().decode(sibling.value));
}

function incoming(row: StoredRow | undefined, record: Uint8Array, hintFor: CoordinatedWrite["hintFor"] = []) {
  const result = applyIncoming(
    checkRow(row, hash),
    { position: keyNamed("cart").position, record, hintFor },
    { hash, due, wasReplaced },
  );
  if (!result.ok) throw new Error(`${result.code}: ${result.message}`);
  return result.row;
}

describe("applyCoordinated", () => {
  it("keeps writes without a context as siblings, under dots that count on", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a")));
    const second = accept(coordinate(first.row, writeOf("cart", "b")));
    expect([first.dot, second.dot]).to.deep.equal([
      { actor: `${DB}#1`, n: 1 },
      { actor: `${DB}#1`, n: 2 },
    ]);
    expect(values(second.record)).to.deep.equal(["a", "b"]);
  });

  it("replaces the siblings that the context covers", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a")));
    const seen = seenBytes(decodeRecord(first.record).coverage);
    expect(values(accept(coordinate(first.row, writeOf("cart", "b", { seen }))).record)).to.deep.equal(["b"]);
  });

  it("answers a retry with its first dot and writes nothing", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a", { requestId: "same" })));
    const retry = accept(coordinate(first.row, writeOf("cart", "a", { requestId: "same" })));
    expect(retry.dot).to.deep.equal(first.dot);
    expect(retry.row).to.equal(undefined);
    expect(retry.record).to.deep.equal(first.record);
  });

  it("covers the dot that all retries have, also where it holds the first attempt", () => {
    const coordinate = coordinator();
    const write = writeOf("cart", "a", { requestId: "same" });
    const first = accept(coordinate(undefined, write));
    const dot = dotOfRetry(write);
    const retry = accept(coordinate(first.row, { ...write, dot }));
    const { coverage } = decodeRecord(retry.record);
    expect([first.dot, dot].map((one) => covers(coverage, one))).to.deep.equal([true, true]);
    // A write that supersedes the returned dot supersedes both dots, so a retry stored by another node is not
    // resurrected.
    const seen = seenBytes(withDot(emptyVectorClock, retry.dot));
    const replaced = accept(coordinate(retry.row ?? first.row, writeOf("cart", "b", { seen })));
    const elsewhere = accept(coordinator("00000000000000bb")(undefined, { ...write, dot }));
    expect(incoming(replaced.row, elsewhere.record), "nothing new").to.equal(undefined);
  });

  it("writes the dot that came with a retry whose client goes on from the first attempt", () => {
    const coordinate = coordinator();
    const write = writeOf("cart", "a", { requestId: "same" });
    const first = accept(coordinate(undefined, write));
    const dot = { actor: parseActorId("00000000000000bb#1"), n: 1 };
    const seen = seenBytes(withDot(emptyVectorClock, first.dot));
    const retry = accept(coordinate(first.row, { ...write, seen, dot }));
    // Another node may store this retry too, so the client's next context must cover its dot.
    expect(retry.dot).to.deep.equal(dot);
    expect(decodeRecord(retry.record).siblings.map((sibling) => sibling.dot)).to.deep.equal([dot]);
  });

  it("does not take a delete that saw newer siblings for its first attempt", () => {
    const coordinate = coordinator();
    const deletion = { tombstone: true, contentType: "", requestId: "delete" };
    const first = accept(coordinate(undefined, writeOf("cart", "", deletion)));
    const newer = accept(coordinate(first.row, writeOf("cart", "b")));
    const seen = seenBytes(decodeRecord(newer.record).coverage);
    const retry = accept(coordinate(newer.row, writeOf("cart", "", { ...deletion, seen })));
    expect(decodeRecord(retry.record).siblings.map(({ tombstone }) => tombstone)).to.deep.equal([true]);
  });

  it("keeps another value under a reused request id instead of acknowledging what is not stored", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a", { requestId: "same" })));
    const other = accept(coordinate(first.row, writeOf("cart", "b", { requestId: "same" })));
    expect(values(other.record)).to.deep.equal(["a", "b"]);
  });

  it("refuses a write only where it leaves more siblings than the cap", () => {
    const coordinate = coordinator();
    let row: StoredRow | undefined;
    for (const text of ["a", "b", "c"]) row = accept(coordinate(row, writeOf("cart", text))).row;
    const refused = coordinate(row, writeOf("cart", "d"));
    expect(refused).to.include({ ok: false, code: "too_many_siblings" });
    const seen = seenBytes(decodeRecord(row!.record).coverage);
    expect(values(accept(coordinate(row, writeOf("cart", "d", { seen }))).record)).to.deep.equal(["d"]);
  });

  it("refuses a write that leaves too large a record", () => {
    expect(coordinator()(undefined, writeOf("cart", "x".repeat(5_000)))).to.include({
      code: "record_too_large",
    });
  });

  it("starts a new epoch over a row that was lost or is corrupt", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a")));
    const record = first.record.slice();
    record[record.length - 3]! ^= 1;
    const over = accept(coordinate({ ...first.row!, record }, writeOf("cart", "b")));
    expect(over.dot).to.deep.equal({ actor: `${DB}#2`, n: 1 });
    expect(values(over.record)).to.deep.equal(["b"]);
    expect(accept(coordinate(undefined, writeOf("cart", "c"))).dot.actor).to.equal(`${DB}#3`);
  });

  it("refuses a row of another key at the same position", () => {
    const coordinate = coordinator();
    const other = accept(coordinate(undefined, writeOf("other", "a")));
    const planted = { ...other.row!, position: keyNamed("cart").position };
    expect(coordinate(planted, writeOf("cart", "b"))).to.include({ code: "key_collision" });
  });

  it("refuses a position that is not the hash of bucket and key, and a coverage that is none", () => {
    const coordinate = coordinator();
    const { position } = keyNamed("other");
    expect(coordinate(undefined, writeOf("cart", "a", { position }))).to.include({ code: "invalid_record" });
    const seen = new Uint8Array([9, 9, 9]);
    expect(coordinate(undefined, writeOf("cart", "a", { seen }))).to.include({ code: "invalid_record" });
  });

  it("keeps a stand-in's row for the union of the owners", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a", { hintFor: [OWNER_B] })));
    const second = accept(coordinate(first.row, writeOf("cart", "b", { hintFor: [OWNER_A] })));
    expect(second.row!.hintFor).to.deep.equal([OWNER_A, OWNER_B]);
  });
});

describe("applyIncoming", () => {
  it("keeps the bytes as they are where there is no row", () => {
    const { record } = accept(coordinator()(undefined, writeOf("cart", "a")));
    const row = incoming(undefined, record);
    expect(row).to.deep.include({ record, hintFor: [], mine: new Uint8Array(0) });
    expect(row!.digest).to.deep.equal(hash.md5(record));
  });

  it("writes nothing for identical and for superseded records", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a")));
    const second = accept(coordinate(first.row, writeOf("cart", "b")));
    expect(incoming(second.row, second.record)).to.equal(undefined);
    expect(incoming(second.row, first.record)).to.equal(undefined);
  });

  it("writes an identical record where it is kept for one more owner", () => {
    const { record } = accept(coordinator()(undefined, writeOf("cart", "a")));
    const row = incoming(undefined, record, [OWNER_B]);
    expect(incoming(row, record, [OWNER_B])).to.equal(undefined);
    expect(incoming(row, record, [OWNER_A])!.hintFor).to.deep.equal([OWNER_A, OWNER_B]);
  });

  it("merges what both sides have and goes on counting", () => {
    const coordinate = coordinator();
    const own = accept(coordinate(undefined, writeOf("cart", "own")));
    const theirs = accept(coordinator("00000000000000bb")(undefined, writeOf("cart", "theirs")));
    const row = incoming(own.row, theirs.record)!;
    expect(values(row.record)).to.deep.equal(["own", "theirs"]);
    expect(accept(coordinate(row, writeOf("cart", "next"))).dot).to.deep.equal({ actor: `${DB}#1`, n: 2 });
  });

  it("stops trusting the row's actor where another node knows more of it", () => {
    const coordinate = coordinator();
    const first = accept(coordinate(undefined, writeOf("cart", "a")));
    const second = accept(coordinate(first.row, writeOf("cart", "b")));
    const rolledBack = incoming(first.row, second.record)!;
    expect(rolledBack.mine).to.have.length(0);
    expect(accept(coordinate(rolledBack, writeOf("cart", "c"))).dot).to.deep.equal({
      actor: `${DB}#2`,
      n: 1,
    });
  });

  it("never applies the caps", () => {
    let row: StoredRow | undefined;
    for (let i = 0; i < 8; i++) {
      const { record } = accept(
        coordinator(`00000000000000c${i}`)(undefined, writeOf("cart", "x".repeat(1_000))),
      );
      row = incoming(row, record);
    }
    expect(decodeRecord(row!.record).siblings).to.have.length(8);
    expect(row!.record.length).to.be.greaterThan(limits.maxRecordBytes);
  });

  it("replaces a corrupt row", () => {
    const own = accept(coordinator()(undefined, writeOf("cart", "own")));
    const theirs = accept(coordinator("00000000000000bb")(undefined, writeOf("cart", "theirs")));
    const row = incoming({ ...own.row!, digest: new Uint8Array(16) }, theirs.record)!;
    expect(values(row.record)).to.deep.equal(["theirs"]);
    expect(row.mine).to.have.length(0);
  });

  it("refuses bytes that are no record, other positions and other keys", () => {
    const cart = keyNamed("cart").position;
    const { record } = accept(coordinator()(undefined, writeOf("cart", "a")));
    const absent = checkRow(undefined, hash);
    const cut = record.subarray(0, record.length - 1);
    expect(
      applyIncoming(absent, { position: cart, record: cut, hintFor: [] }, { hash, due, wasReplaced }),
    ).to.include({
      code: "invalid_record",
    });
    const elsewhere = { position: keyNamed("other").position, record, hintFor: [] };
    expect(applyIncoming(absent, elsewhere, { hash, due, wasReplaced })).to.include({
      code: "invalid_record",
    });
    const other = accept(coordinator()(undefined, writeOf("other", "a"))).row!;
    const planted = checkRow({ ...other, position: cart }, hash);
    expect(
      applyIncoming(planted, { position: cart, record, hintFor: [] }, { hash, due, wasReplaced }),
    ).to.include({
      code: "key_collision",
    });
  });
});

const { position, ...names } = keyNamed("eve");
const nothing = emptyRecord(names);
const dotOf = (digit: number, n = 1): Dot => ({ actor: parseActorId(`${`${digit}`.repeat(16)}#1`), n });

function value(content: string, modifiedMs: number): NewValue {
  const bytes = new TextEncoder().encode(content);
  return {
    tombstone: false,
    value: bytes,
    contentType: "text/plain",
    modifiedMs,
    requestId: `put-${content}`,
  };
}

function written(content: string, modifiedMs: number, dot: Dot, seen: VectorClock = emptyVectorClock): KeyRecord {
  return put(nothing, { seen, dot, value: value(content, modifiedMs) });
}

function shown({ siblings }: KeyRecord): string[] {
  return siblings.map((sibling) => new TextDecoder().decode(sibling.value));
}

/** The first attempt, its retry, and a later write by a client that read the first attempt. */
const attempt = written("old", 100, dotOf(1));
const retry = written("old", 200, dotOfRetry(value("old", 200)));
const later = written("new", 300, dotOf(2), attempt.coverage);

/** Starts a new process, stores each record in its own batch, and returns the resulting record. */
async function after(database: Database, records: KeyRecord[], hintFor: NodeId[] = []): Promise<KeyRecord> {
  const harness = new StoreHarness(
    hintFor.length > 0 ? { data: new MemoryDatabase(), hints: database } : { data: database },
  );
  for (const record of records) {
    const stored = await harness.until(harness.store.store({ position, record: encodeRecord(record), hintFor }));
    expect(stored.ok).to.equal(true);
  }
  return decodeRecord(database.read(position)!.record);
}

describe("a retry that was hidden while its first attempt was replaced", () => {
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

  it("is dropped and covered, also after a restart", async () => {
    await after(data, [attempt, later]);
    data.close();
    data = open();
    const record = await after(data, [retry]);
    expect(shown(record)).to.deep.equal(["new"]);
    expect(covers(record.coverage, retry.siblings[0]!.dot)).to.equal(true);
    // Other owners learn of this through the vector clock.
    expect(shown(merge(merge(later, retry), record))).to.deep.equal(["new"]);
  });

  it("is dropped if a client's write has replaced the attempt on this node", async () => {
    await after(data, [attempt]);
    const harness = new StoreHarness({ data });
    await harness.until(
      harness.store.coordinate(writeOf("eve", "new", { seen: seenBytes(attempt.coverage) })).durable,
    );
    expect(shown(await after(data, [retry]))).to.deep.equal(["new"]);
  });

  it("is dropped if it comes in the batch that replaces the attempt", async () => {
    const harness = new StoreHarness({ data });
    const all = [attempt, later, retry].map(encodeRecord);
    await harness.until(Promise.all(all.map((record) => harness.store.store({ position, record, hintFor: [] }))));
    expect(shown(await after(data, []))).to.deep.equal(["new"]);
  });

  it("is counted when it is dropped, and an ordinary overwrite is not", async () => {
    const harness = new StoreHarness({ data });
    const counts = [];
    for (const record of [attempt, later, retry].map(encodeRecord)) {
      await harness.until(harness.store.store({ position, record, hintFor: [] }));
      counts.push(harness.events.filter(({ kind }) => kind === "retries_dropped").length);
    }
    expect(counts).to.deep.equal([0, 0, 1]);
  });

  it("is dropped in whatever order the three records arrive", async () => {
    const all = [attempt, later, retry];
    for (const first of all)
      for (const second of all.filter((each) => each !== first)) {
        const order = [first, second, all.find((each) => each !== first && each !== second)!];
        expect(shown(await after(new MemoryDatabase(), order))).to.deep.equal(["new"]);
      }
  });

  it("is dropped by an owner that never had the attempt, because the hint tells of it", async () => {
    const hint = await after(new MemoryDatabase(), [attempt, later], [OWNER_A]);
    for (const order of [
      [hint, retry],
      [retry, hint],
      [later, hint, retry],
    ]) {
      const record = await after(new MemoryDatabase(), order);
      expect(shown(record)).to.deep.equal(["new"]);
    }
    // The owners' replicas remain byte-identical.
    expect(encodeRecord(await after(data, [hint]))).to.deep.equal(encodeRecord(later));
  });

  it("is dropped by a stand-in, whose hint keeps the last 128 attempts", async () => {
    const overwrites = [attempt, later];
    for (let n = 2; n <= 129; n++)
      overwrites.push(written(`new ${n}`, 300 + n, dotOf(2, n), overwrites.at(-1)!.coverage));
    const hint = (records: KeyRecord[]) => after(new MemoryDatabase(), [...records, retry], [OWNER_A]);
    expect(shown(await hint(overwrites.slice(0, -1)))).to.deep.equal(["new 128"]);
    expect((await hint(overwrites)).replaced).to.have.lengthOf(128);
  });

  it("is named only in the delivery of a hint: reads and replicas get the record as owners have it", async () => {
    const [own, hints] = [new MemoryDatabase(), new MemoryDatabase()];
    await after(hints, [attempt], [OWNER_A]);
    const harness = new StoreHarness({ data: own, hints });
    const write = writeOf("eve", "new", { seen: seenBytes(attempt.coverage), hintFor: [OWNER_A] });
    const { merged, durable } = harness.store.coordinate(write);
    const [handedOut] = await harness.until(Promise.all([merged, durable]));
    const read = await harness.until(harness.store.read({ ...names, position, want: "record" }));
    if (!handedOut.ok || read.status !== "found") throw new Error("not stored");
    expect(decodeRecord(handedOut.record).replaced).to.equal(undefined);
    expect([...read.digest]).to.deep.equal([...md5Digester.md5(handedOut.record)]);
    await after(own, [written("other", 300, dotOf(3))]);
    for (const row of [undefined, own.read(position)]) {
      const owed = owedRecord(hints.read(position)!, row, md5Digester);
      expect(owed.state === "record" && decodeRecord(owed.record).replaced).to.have.lengthOf(1);
    }
  });

  it("stays if it is later than what replaced the attempt", async () => {
    const late = written("old", 400, dotOfRetry(value("old", 400)));
    expect(shown(await after(data, [attempt, later, late]))).to.have.members(["old", "new"]);
    expect(shown(await after(new MemoryDatabase(), [attempt, merge(later, late)]))).to.have.members([
      "old",
      "new",
    ]);
  });

  it("stays if it has replaced the attempt itself, beside a later write", async () => {
    await after(data, [attempt, written("other", 300, dotOf(3))]);
    const harness = new StoreHarness({ data });
    const again = { ...value("old", 200), seen: seenBytes(attempt.coverage), dot: retry.siblings[0]!.dot };
    await harness.until(harness.store.coordinate(writeOf("eve", "old", again)).durable);
    expect(shown(await after(data, []))).to.have.members(["old", "other"]);
  });

  it("stays if it is a delete that read the key again, and so replaced its first attempt", async () => {
    const deletion: NewValue = { ...value("", 100), tombstone: true };
    const begun = put(nothing, { seen: emptyVectorClock, dot: dotOf(1), value: deletion });
    const again = { ...deletion, modifiedMs: 200 };
    const done = put(begun, { seen: begun.coverage, dot: dotOfRetry(again), value: again });
    const record = await after(data, [begun, merge(done, written("new", 300, dotOf(2)))]);
    expect(record.siblings.map(({ tombstone }) => tombstone)).to.have.members([true, false]);
  });

  it("stays if the commit that replaced the attempt has failed", async () => {
    const failing = new MemoryDatabase();
    await after(failing, [attempt, written("other", 300, dotOf(3))]);
    const harness = new StoreHarness({ data: failing });
    failing.failNext = { at: "commit", failure: new DatabaseFailure("io_error", "disk I/O error") };
    const stored = await harness.until(harness.store.store({ position, record: encodeRecord(later), hintFor: [] }));
    expect(stored.ok).to.equal(false);
    expect(shown(await after(failing, [retry]))).to.have.members(["old", "old", "other"]);
  });

  describe("if the row was lost with the only copy of what had replaced the attempt", () => {
    const other = written("other", 400, dotOf(3));

    function loseRow(): void {
      const raw = new Sqlite(path());
      raw.prepare("DELETE FROM record").run();
      raw.close();
    }

    it("stays beside another write that fills the row again", async () => {
      await after(data, [attempt, later]);
      loseRow();
      expect(shown(await after(data, [other, retry]))).to.have.members(["old", "other"]);
    });

    it("stays if the attempt itself fills the row again", async () => {
      await after(data, [attempt, later]);
      loseRow();
      expect(shown(merge(await after(data, [attempt, retry]), attempt))).to.include("old");
    });

    it("stays if a hint had brought the replacement to a row with a later write", async () => {
      const hint = await after(new MemoryDatabase(), [attempt, later], [OWNER_A]);
      await after(data, [other, hint]);
      loseRow();
      expect(shown(await after(data, [other, retry]))).to.have.members(["old", "other"]);
    });
  });

  describe("the log", () => {
    const named = { retry: retry.siblings[0]!.dot.actor, replacedMs: 300, witness: dotOf(1) };
    const isKnown = (at = position): boolean =>
      new ReplacedLog(data.replaced).has(at, retry.siblings[0]!, later.coverage);

    function add(at: Uint8Array, count: number): void {
      const log = new ReplacedLog(data.replaced);
      data.begin();
      for (let i = 0; i < count; i++) log.add(at, named);
      log.flush();
      data.commit();
    }

    it("takes no retry of another key for this one", () => {
      add(position, 1);
      expect([isKnown(), isKnown(keyNamed("bob").position)]).to.deep.equal([true, false]);
    });

    it("has the last million attempts, in 25 MB", function () {
      const other = keyNamed("bob").position;
      add(position, 1);
      add(other, 999_999);
      expect(isKnown()).to.equal(true);
      add(other, 2 * 167);
      expect(isKnown()).to.equal(false);
      expect(data.usedBytes()).to.be.below(25_000_000);
    });

    for (const part of ["replaced", "sqlite_autoindex_replaced_1"])
      it(`begins again if a page of ${part} is damaged, and no write fails`, async () => {
        await after(data, [attempt]);
        add(keyNamed("bob").position, 166);
        data.close();
        const raw = new Sqlite(path());
        const page = Number(
          raw.prepare("SELECT rootpage FROM sqlite_schema WHERE name = ?").pluck().get(part),
        );
        raw.close();
        const file = openSync(path(), "r+");
        writeSync(file, new Uint8Array(4_096).fill(0xa5), 0, 4_096, (page - 1) * 4_096);
        closeSync(file);
        data = open();
        expect(shown(await after(data, [later, retry]))).to.deep.equal(["new"]);
      });
  });
});
