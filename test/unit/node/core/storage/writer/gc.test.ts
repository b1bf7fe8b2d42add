import { expect } from "chai";
import { compareBytes } from "../../../../../../node/core/codec/bytes.ts";
import { DatabaseError } from "../../../../../../node/core/ports/database.ts";
import type { GcCheckResult, SweepResult } from "../../../../../../node/core/ports/node-store.ts";
import { type CoordinatedWrite, LEAF_COUNT } from "../../../../../../node/core/ports/replica-store.ts";
import { leafLowerBound, leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import {
  toGcCandidate,
  type GcCandidateRow,
  type TrackingMark,
} from "../../../../../../node/core/version/gc.ts";
import { renewRecord } from "../../../../../../node/core/version/record.ts";
import { emptyVectorClock } from "../../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, OWNER_B, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

describe("tombstone GC in the writer", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let harness: StoreHarness;

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
    harness = new StoreHarness({ data, hints });
  });

  async function put(name: string, text: string, withContext = false, overrides = {}): Promise<Uint8Array> {
    const before = data.read(keyNamed(name).position);
    const context = withContext && before ? decodeRecord(before.record).vectorClock : emptyVectorClock;
    harness.store.coordinate(writeOf(name, text, { seen: context, tombstone: text === "", ...overrides }));
    await harness.run();
    return data.read(keyNamed(name).position)?.record ?? new Uint8Array(0);
  }

  /** Writes a value and deletes it. `value` is the record before the delete. */
  async function putAndDelete(
    name: string,
  ): Promise<{ row: GcCandidateRow; value: Uint8Array; record: Uint8Array }> {
    const value = await put(name, "value");
    const record = await put(name, "", true);
    const row = { ...toGcCandidate(decodeRecord(record), 0)!, position: keyNamed(name).position };
    return { row, value, record };
  }

  async function storeHint(name: string, record: Uint8Array): Promise<void> {
    void harness.store.store({ position: keyNamed(name).position, record, hintFor: [OWNER_A] });
    await harness.run();
  }

  async function check(rows: readonly GcCandidateRow[], since?: TrackingMark): Promise<readonly boolean[]> {
    return coveredOf(await harness.until(harness.store.checkCandidates({ rows, since })));
  }

  function coveredOf(result: GcCheckResult): readonly boolean[] {
    if (result.kind === "failed") throw new Error(result.message);
    return result.covered;
  }

  async function beginTracking(rows: readonly GcCandidateRow[]): Promise<TrackingMark> {
    const result = await harness.until(harness.store.checkCandidates({ rows, since: undefined }));
    if (result.kind === "failed") throw new Error(result.message);
    return result.mark;
  }

  it("stops tracking a purged row on a member that does not store it", async () => {
    const row = { ...(await putAndDelete("a")).row, ...keyNamed("absent") };
    const mark = await beginTracking([row]);
    expect(await check([row], mark)).to.deep.equal([true]);
    await harness.until(harness.store.purge([row]));
    expect(await check([row], mark)).to.deep.equal([false]);
  });

  it("finds collectable rows in steps", async () => {
    const { row } = await putAndDelete("a");
    await put("live", "value");
    const { row: other } = await putAndDelete("b");
    const all = { after: leafLowerBound(0), before: leafLowerBound(LEAF_COUNT), expiredBeforeMs: 0 };
    const read = await harness.until(harness.store.collectableRows({ ...all, maxRows: 100 }));
    if (read.kind === "failed") throw new Error(read.message);
    expect(read.next).to.equal(undefined);
    expect(read.rows).to.deep.equal(
      [row, other].sort((one, two) => Buffer.compare(one.position, two.position)),
    );
    const step = await harness.until(harness.store.collectableRows({ ...all, maxRows: 1 }));
    if (step.kind === "failed") throw new Error(step.message);
    expect(step.next).to.not.equal(undefined);
  });

  it("reports a candidate as covered for the tombstone itself, a hint marker for it, or a missing row", async () => {
    const { row } = await putAndDelete("a");
    expect(await check([row])).to.deep.equal([true]);
    void harness.store.addHintMarker({ position: row.position, owners: [OWNER_A] });
    await harness.run();
    expect(await check([row])).to.deep.equal([true]);
    data.loseRow(row.position);
    expect(await check([row])).to.deep.equal([true]);
  });

  it("does not report a candidate as covered if a hint has the deleted value or the position holds another key", async () => {
    const { row, value, record } = await putAndDelete("a");
    await storeHint("a", value);
    expect(await check([row])).to.deep.equal([false]);
    await storeHint("a", record);
    expect(await check([row])).to.deep.equal([true]);
    expect(await check([{ ...row, key: new Uint8Array([1]) }])).to.deep.equal([false]);
  });

  it("does not report a candidate as covered if its row is corrupt", async () => {
    const { row, record } = await putAndDelete("a");
    const corrupted = new Uint8Array(record);
    corrupted[corrupted.length >> 1]! ^= 4;
    data.injectRow({ ...data.read(row.position)!, record: corrupted });
    expect(await check([row])).to.deep.equal([false]);
  });

  it("fails the second check for a row that was written after the first, even if that write is gone again", async () => {
    const { row, value } = await putAndDelete("a");
    const { row: other } = await putAndDelete("b");
    const mark = await beginTracking([row, other]);
    expect(await check([row, other], mark)).to.deep.equal([true, true]);
    await storeHint("a", value);
    hints.loseRow(row.position);
    expect(await check([row, other], mark)).to.deep.equal([false, true]);
  });

  it("accepts a tracking mark only from the current process", async () => {
    const { row } = await putAndDelete("a");
    const mark = await beginTracking([row]);
    harness = new StoreHarness({ data, hints });
    expect(await check([row], mark)).to.deep.equal([false]);
  });

  it("responds only after what it has checked is durable", async () => {
    const { row, value, record } = await putAndDelete("a");
    await storeHint("a", value);
    const hintWrite = harness.store.store({ position: row.position, record, hintFor: [OWNER_A] });
    const pendingCheck = harness.store.checkCandidates({ rows: [row], since: undefined });
    hints.failNext = { at: "commit", error: new DatabaseError("io_error", "bad sector") };
    await harness.run();
    expect((await hintWrite).kind).to.equal("failed");
    expect((await pendingCheck).kind).to.equal("failed");
  });

  it("purges a tombstone along with its leaf entry, row counts, hints and hint marker", async () => {
    const { row, record } = await putAndDelete("a");
    const { row: marked } = await putAndDelete("b");
    await put("live", "value");
    await storeHint("a", record);
    void harness.store.addHintMarker({ position: marked.position, owners: [OWNER_A, OWNER_B] });
    await harness.run();
    expect(harness.store.rows()).to.include({ data: 3, hints: 2, hintMarkers: 1 });
    const result = await harness.until(harness.store.purge([row, marked]));
    expect(result).to.deep.equal({ kind: "purged", dropped: 4, pruned: 0 });
    expect(harness.store.rows()).to.include({ data: 1, hints: 0, hintMarkers: 0 });
    expect(harness.store.rows().hintsByOwner.size).to.equal(0);
    const leaf = await harness.until(harness.store.leafHashes({ first: leafOf(row.position), count: 1 }));
    expect(leaf.kind === "read" && leaf.leaves).to.deep.equal([]);
    const verification = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 100 }));
    expect(verification).to.deep.include({ invalidLeaves: [] });
  });

  it("keeps a key that was written since the check, in either database", async () => {
    const { row, value } = await putAndDelete("a");
    const { row: other } = await putAndDelete("b");
    await put("a", "later", true);
    await storeHint("b", value);
    const result = await harness.until(harness.store.purge([row, other]));
    expect(result).to.deep.equal({ kind: "purged", dropped: 1, pruned: 0 });
    expect(data.read(row.position)).to.not.equal(undefined);
  });

  it("prunes a live row's vector clock and clears its local actor", async () => {
    for (let n = 0; n < 40; n++) {
      harness = new StoreHarness({ data, hints });
      await put("busy", `v${n}`, true);
    }
    const before = data.read(keyNamed("busy").position)!;
    const record = decodeRecord(before.record);
    const row = { ...toGcCandidate(record, 0)!, position: before.position };
    expect(await harness.until(harness.store.purge([row]))).to.deep.equal({
      kind: "purged",
      dropped: 0,
      pruned: 1,
    });
    const after = data.read(before.position)!;
    expect(decodeRecord(after.record).vectorClock.vector.length).to.equal(1);
    expect(decodeRecord(after.record).siblings).to.deep.equal(record.siblings);
    expect(after.localActor.length).to.equal(0);
    expect(await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 9 }))).to.deep.include({
      invalidLeaves: [],
      corrupt: [],
    });
  });

  it("runs while the disk is too full for writes, in as many commands as needed", async () => {
    const rows: GcCandidateRow[] = [];
    for (let n = 0; n < 70; n++) rows.push((await putAndDelete(`k${n}`)).row);
    harness.store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is nearly full" });
    expect(await check(rows)).to.deep.equal(rows.map(() => true));
    expect(await harness.until(harness.store.purge(rows))).to.include({ dropped: 70 });
    expect(harness.store.rows().data).to.equal(0);
  });
});

const MINUTE_MS = 60_000;
const DAY_MS = 1_440 * MINUTE_MS;
const NOW_MS = 28_000_000 * MINUTE_MS;

describe("expiry sweep", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let harness: StoreHarness;

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
    harness = new StoreHarness({ data, hints });
  });

  /** Without `ttlMs`, the value never expires. */
  async function put(name: string, ttlMs?: number, overrides: Partial<CoordinatedWrite> = {}): Promise<void> {
    const expiresAtMs = NOW_MS + (ttlMs ?? 0);
    const expiry = ttlMs === undefined ? undefined : { expiresAtMs, renewableUntilMs: 0 };
    harness.store.coordinate(writeOf(name, "value", { modifiedMs: NOW_MS, expiry, ...overrides }));
    await harness.run();
  }

  function seen(name: string, seenUntilMs = Infinity): Partial<CoordinatedWrite> {
    return { seen: recordOf(name).vectorClock, seenUntilMs };
  }

  function recordOf(name: string) {
    return decodeRecord(data.read(keyNamed(name).position)!.record);
  }

  async function remove(name: string, seenUntilMs?: number): Promise<void> {
    await put(name, undefined, { ...seen(name, seenUntilMs), tombstone: true, value: new Uint8Array(0) });
  }

  async function sweep(atMs: number, maxRows = 256): Promise<Extract<SweepResult, { kind: "swept" }>> {
    const result = await harness.until(harness.store.sweep({ expiredBeforeMs: NOW_MS + atMs, maxRows }));
    if (result.kind === "failed") throw new Error(result.message);
    return result;
  }

  const entries = (): number => data.expiry.dueBy(Infinity, 1_000).length;
  const gcCandidates = (): Uint8Array[] =>
    data.expiry.gcCandidates(leafLowerBound(0), leafLowerBound(LEAF_COUNT), 1_000);

  it("removes rows at their minute and not before, and does not index values that never expire", async () => {
    await put("eternal");
    expect(entries() + gcCandidates().length).to.equal(0);
    await put("session", MINUTE_MS);
    expect((await sweep(MINUTE_MS - 1)).removed).to.deep.equal([]);
    expect((await sweep(MINUTE_MS)).removed).to.deep.equal([keyNamed("session").position]);
    expect(data.count()).to.equal(1);
    expect(entries()).to.equal(0);
    expect(harness.store.rows().data).to.equal(1);
  });

  it("removes rows in steps, earliest first", async () => {
    for (const minutes of [3, 1, 2]) await put(`m${minutes}`, minutes * MINUTE_MS);
    const first = await sweep(9 * MINUTE_MS, 2);
    expect(first).to.deep.equal({
      kind: "swept",
      removed: [keyNamed("m1").position, keyNamed("m2").position],
      trimmed: [],
      isDone: false,
    });
    expect((await sweep(9 * MINUTE_MS, 2)).isDone).to.equal(true);
    expect(data.count()).to.equal(0);
  });

  it("reindexes a renewed row, while the renewal itself does not touch the index", async () => {
    const expiry = { expiresAtMs: NOW_MS + MINUTE_MS, renewableUntilMs: NOW_MS + 60 * MINUTE_MS };
    await put("session", MINUTE_MS, { expiry });
    const renewedRecord = renewRecord(recordOf("session"), NOW_MS, NOW_MS + 5 * MINUTE_MS);
    const indexEntries = data.expiry.dueBy(Infinity, 9);
    void harness.store.store({ ...keyNamed("session"), record: encodeRecord(renewedRecord), hintFor: [] });
    await harness.run();
    expect(data.expiry.dueBy(Infinity, 9)).to.deep.equal(indexEntries);
    expect((await sweep(2 * MINUTE_MS)).removed).to.deep.equal([]);
    expect((await sweep(5 * MINUTE_MS)).removed).to.have.length(1);
  });

  it("keeps a row as long as another replica may return a value that it superseded", async () => {
    await put("session", 30 * MINUTE_MS);
    await put("session", MINUTE_MS, seen("session", NOW_MS + 30 * MINUTE_MS));
    expect((await sweep(2 * MINUTE_MS)).removed).to.deep.equal([]);
    expect((await sweep(30 * MINUTE_MS)).removed).to.have.length(1);
  });

  it("keeps the Merkle tree and the hint markers consistent", async () => {
    await put("session", MINUTE_MS);
    await remove("session", NOW_MS + MINUTE_MS);
    void harness.store.addHintMarker({ ...keyNamed("session"), owners: [OWNER_A] });
    await harness.run();
    expect(hints.count()).to.equal(1);
    await sweep(MINUTE_MS);
    expect(hints.count()).to.equal(0);
    const roots = await harness.until(harness.store.partitionRoots(8));
    if (roots.kind === "failed") throw new Error(roots.message);
    expect(
      roots.partitions.every(({ keys, root }) => keys === 0 && root.every((byte) => byte === 0)),
    ).to.equal(true);
  });

  it("removes expired hints too, so that they are not delivered", async () => {
    await put("session", MINUTE_MS, { hintFor: [OWNER_A] });
    await put("eternal", undefined, { hintFor: [OWNER_A] });
    expect(await sweep(MINUTE_MS)).to.deep.include({ removed: [], isDone: true });
    expect(hints.count()).to.equal(1);
    expect(harness.store.hintCount(OWNER_A)).to.equal(1);
  });

  it("acknowledges an expired incoming record without storing it if the key is absent, and merges it otherwise", async () => {
    await put("session", MINUTE_MS);
    const { record } = data.read(keyNamed("session").position)!;
    await sweep(MINUTE_MS);
    const incoming = { ...keyNamed("session"), record, hintFor: [] };
    expect(await harness.until(harness.store.store(incoming))).to.include({ kind: "ok" });
    expect(data.count()).to.equal(0);
    await put("session");
    expect(await harness.until(harness.store.store(incoming))).to.include({ kind: "ok" });
    expect(recordOf("session").siblings).to.have.length(2);
  });

  it("stores records again after a clock that was ahead is corrected", async () => {
    await put("session", MINUTE_MS);
    const { record } = data.read(keyNamed("session").position)!;
    await sweep(DAY_MS);
    await sweep(0);
    void harness.store.store({ ...keyNamed("session"), record, hintFor: [] });
    await sweep(0);
    expect(data.count()).to.equal(1);
  });

  it("uses smaller steps for large rows, because a step blocks writes", async () => {
    const value = new Uint8Array(900_000);
    for (const name of ["a", "b", "c", "d", "e", "f"]) await put(name, MINUTE_MS, { value });
    const first = await sweep(MINUTE_MS);
    expect([first.removed.length, first.isDone]).to.deep.equal([5, false]);
    expect(await sweep(MINUTE_MS)).to.deep.include({ isDone: true });
    expect(data.count()).to.equal(0);
  });

  it("is not blocked by an unreadable row", async () => {
    for (const name of ["a", "b", "c"]) await put(name, MINUTE_MS);
    const [first, second, third] = data.expiry.dueBy(Infinity, 3);
    const read = data.read.bind(data);
    data.read = (position) => {
      if (compareBytes(position, third!.position) === 0) return read(position);
      throw new DatabaseError("corrupt", "malformed");
    };
    expect(compareBytes(first!.position, second!.position)).to.be.lessThan(0);
    expect(
      await harness.until(harness.store.sweep({ expiredBeforeMs: NOW_MS + MINUTE_MS, maxRows: 9 })),
    ).to.include({
      kind: "failed",
    });
    expect((await sweep(MINUTE_MS)).removed).to.deep.equal([third!.position]);
  });

  it("retries a row a minute after a transient read error, and removes it again if it is rewritten", async () => {
    await put("session", MINUTE_MS);
    const read = data.read.bind(data);
    data.read = () => {
      throw new DatabaseError("io_error", "not now");
    };
    const failed = await harness.until(
      harness.store.sweep({ expiredBeforeMs: NOW_MS + MINUTE_MS, maxRows: 9 }),
    );
    expect(failed).to.include({ kind: "failed" });
    data.read = read;
    expect((await sweep(MINUTE_MS)).removed).to.have.length(0);
    expect((await sweep(2 * MINUTE_MS)).removed).to.have.length(1);
    await put("session", 3 * MINUTE_MS);
    expect((await sweep(3 * MINUTE_MS)).removed).to.have.length(1);
  });

  it("reindexes rows that the scrub reports as misindexed", async () => {
    await put("session", MINUTE_MS);
    await put("deleted");
    await remove("deleted");
    const findMisindexed = async (): Promise<readonly Uint8Array[]> => {
      const read = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 9 }));
      if (read.kind === "failed") throw new Error(read.message);
      return read.misindexed;
    };
    expect(await findMisindexed()).to.deep.equal([]);
    const stale = new Uint8Array(16).fill(7);
    data.begin();
    for (const entry of data.expiry.dueBy(Infinity, 9)) data.expiry.remove(entry);
    data.expiry.remove({ minute: 0, position: keyNamed("deleted").position });
    data.expiry.add({ minute: 0, position: stale });
    data.commit();
    expect(await findMisindexed()).to.have.length(3);
    await harness.until(harness.store.reindexExpiry(await findMisindexed()));
    expect(await findMisindexed()).to.deep.equal([]);
    expect(gcCandidates()).to.deep.equal([keyNamed("deleted").position]);
    expect((await sweep(MINUTE_MS)).removed).to.have.length(1);
  });

  it("leaves rows that it can never remove to tombstone GC, once their values have expired", async () => {
    await put("a");
    await remove("a");
    expect(gcCandidates()).to.deep.equal([keyNamed("a").position]);
    await put("a", undefined, seen("a"));
    expect(gcCandidates(), "the key was rewritten").to.deep.equal([]);
    await put("b");
    await put("b", MINUTE_MS, seen("b"));
    expect(gcCandidates()).to.deep.equal([]);
    expect((await sweep(MINUTE_MS)).removed).to.deep.equal([]);
    expect(gcCandidates()).to.deep.equal([keyNamed("b").position]);
    expect(entries()).to.equal(0);
    harness = new StoreHarness({ data, hints });
    await put("b", 5 * MINUTE_MS, seen("b"));
    expect(gcCandidates(), "the key is live again, after a restart").to.deep.equal([]);
    await sweep(5 * MINUTE_MS);
    expect(gcCandidates()).to.deep.equal([keyNamed("b").position]);
  });

  it("shares a row with tombstone GC if it can remove it only after more than a day", async () => {
    await put("long", 30 * DAY_MS);
    await remove("long", NOW_MS + 30 * DAY_MS);
    expect(gcCandidates()).to.have.length(1);
    expect(entries()).to.be.greaterThan(0);
    expect((await sweep(30 * DAY_MS)).removed).to.have.length(1);
    expect(gcCandidates()).to.deep.equal([]);
  });

  it("frees space on a full disk", async () => {
    await put("session", MINUTE_MS);
    harness.store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
    expect((await sweep(MINUTE_MS)).removed).to.have.length(1);
  });
});
