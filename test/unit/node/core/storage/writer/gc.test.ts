import { expect } from "chai";
import { DatabaseFailure } from "../../../../../../node/core/ports/database.ts";
import type { SealedAnswer, Swept } from "../../../../../../node/core/ports/node-store.ts";
import { type CoordinatedWrite, LEAF_COUNT } from "../../../../../../node/core/ports/replica-store.ts";
import { boundOf, leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { sealedRecord, type SealedRow, type WatchMark } from "../../../../../../node/core/version/gc.ts";
import { compareBytes, renewed } from "../../../../../../node/core/version/record.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, OWNER_B, seenBytes, writeOf } from "../sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

describe("sealing rows", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let harness: StoreHarness;

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
    harness = new StoreHarness({ data, hints });
  });

  async function put(name: string, text: string, seen = false, more = {}): Promise<Uint8Array> {
    const before = data.read(keyNamed(name).position);
    const context = seen && before ? seenBytes(decodeRecord(before.record).coverage) : new Uint8Array(0);
    harness.store.coordinate(writeOf(name, text, { seen: context, tombstone: text === "", ...more }));
    await harness.run();
    return data.read(keyNamed(name).position)?.record ?? new Uint8Array(0);
  }

  /** Writes a value and deletes it. `value` is the record before the delete. */
  async function deleted(name: string): Promise<{ row: SealedRow; value: Uint8Array; record: Uint8Array }> {
    const value = await put(name, "value");
    const record = await put(name, "", true);
    const row = { ...sealedRecord(decodeRecord(record), 0)!, position: keyNamed(name).position };
    return { row, value, record };
  }

  async function keepHint(name: string, record: Uint8Array): Promise<void> {
    void harness.store.store({ position: keyNamed(name).position, record, hintFor: [OWNER_A] });
    await harness.run();
  }

  async function ask(rows: readonly SealedRow[], since?: WatchMark): Promise<readonly boolean[]> {
    return coveredOf(await harness.until(harness.store.askSealed({ rows, since })));
  }

  function coveredOf(answer: SealedAnswer): readonly boolean[] {
    if (answer.status === "failed") throw new Error(answer.message);
    return answer.covered;
  }

  async function markOf(rows: readonly SealedRow[]): Promise<WatchMark> {
    const answer = await harness.until(harness.store.askSealed({ rows, since: undefined }));
    if (answer.status === "failed") throw new Error(answer.message);
    return answer.mark;
  }

  it("leaves its room among the watched rows to others: more can be collected than are watched at once", async () => {
    const { row } = await deleted("a");
    const sealed = Array.from({ length: 65_536 }, (_, n) => {
      const position = new Uint8Array(16);
      new DataView(position.buffer).setUint32(0, n);
      return { ...row, position };
    });
    await markOf(sealed);
    expect(await ask([row], await markOf([row])), "all places are taken").to.deep.equal([false]);
    await harness.until(harness.store.seal(sealed.slice(0, 64)));
    expect(await ask([row], await markOf([row]))).to.deep.equal([true]);
  });

  it("finds the rows that have something to forget, in steps", async () => {
    const { row } = await deleted("a");
    await put("live", "value");
    const { row: other } = await deleted("b");
    const all = { after: boundOf(0), before: boundOf(LEAF_COUNT), overMs: 0 };
    const read = await harness.until(harness.store.sealableRows({ ...all, maxRows: 100 }));
    if (read.status === "failed") throw new Error(read.message);
    expect(read.next).to.equal(undefined);
    expect(read.rows).to.deep.equal(
      [row, other].sort((one, two) => Buffer.compare(one.position, two.position)),
    );
    const step = await harness.until(harness.store.sealableRows({ ...all, maxRows: 1 }));
    if (step.status === "failed") throw new Error(step.message);
    expect(step.next).to.not.equal(undefined);
  });

  it("covers what is gone, the tombstone itself and a marker that speaks of it", async () => {
    const { row } = await deleted("a");
    expect(await ask([row])).to.deep.equal([true]);
    void harness.store.mark({ position: row.position, owners: [OWNER_A] });
    await harness.run();
    expect(await ask([row])).to.deep.equal([true]);
    data.remove(row.position);
    expect(await ask([row])).to.deep.equal([true]);
  });

  it("does not cover a hint with the deleted value, nor one with a value of another key at the place", async () => {
    const { row, value, record } = await deleted("a");
    await keepHint("a", value);
    expect(await ask([row])).to.deep.equal([false]);
    await keepHint("a", record);
    expect(await ask([row])).to.deep.equal([true]);
    expect(await ask([{ ...row, key: new Uint8Array([1]) }])).to.deep.equal([false]);
  });

  it("does not cover a row that fails its check", async () => {
    const { row, record } = await deleted("a");
    const rotten = new Uint8Array(record);
    rotten[rotten.length >> 1]! ^= 4;
    data.plant({ ...data.read(row.position)!, record: rotten });
    expect(await ask([row])).to.deep.equal([false]);
  });

  it("does not cover, the second time, what was written in between, though it is gone again", async () => {
    const { row, value } = await deleted("a");
    const { row: other } = await deleted("b");
    const mark = await markOf([row, other]);
    expect(await ask([row, other], mark)).to.deep.equal([true, true]);
    await keepHint("a", value);
    hints.remove(row.position);
    expect(await ask([row, other], mark)).to.deep.equal([false, true]);
  });

  it("answers for a process that has watched, and for no other", async () => {
    const { row } = await deleted("a");
    const mark = await markOf([row]);
    harness = new StoreHarness({ data, hints });
    expect(await ask([row], mark)).to.deep.equal([false]);
  });

  it("answers only once what it has seen is on stable storage", async () => {
    const { row, value, record } = await deleted("a");
    await keepHint("a", value);
    const merging = harness.store.store({ position: row.position, record, hintFor: [OWNER_A] });
    const asked = harness.store.askSealed({ rows: [row], since: undefined });
    hints.failNext = { at: "commit", failure: new DatabaseFailure("io_error", "bad sector") };
    await harness.run();
    expect((await merging).ok).to.equal(false);
    expect((await asked).status).to.equal("failed");
  });

  it("drops a tombstone with its leaf, its share of the counts, its hints and its marker", async () => {
    const { row, record } = await deleted("a");
    const { row: marked } = await deleted("b");
    await put("live", "value");
    await keepHint("a", record);
    void harness.store.mark({ position: marked.position, owners: [OWNER_A, OWNER_B] });
    await harness.run();
    expect(harness.store.rows()).to.include({ data: 3, hints: 2, markers: 1 });
    const sealing = await harness.until(harness.store.seal([row, marked]));
    expect(sealing).to.deep.equal({ status: "sealed", dropped: 4, pruned: 0 });
    expect(harness.store.rows()).to.include({ data: 1, hints: 0, markers: 0 });
    expect(harness.store.rows().hintsByOwner.size).to.equal(0);
    const leaf = await harness.until(harness.store.leafHashes({ first: leafOf(row.position), count: 1 }));
    expect(leaf.status === "read" && leaf.leaves).to.deep.equal([]);
    const verified = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 100 }));
    expect(verified).to.deep.include({ leavesWrong: [] });
  });

  it("leaves a key alone that was written since, in either database", async () => {
    const { row, value } = await deleted("a");
    const { row: other } = await deleted("b");
    await put("a", "later", true);
    await keepHint("b", value);
    const hint = await harness.until(harness.store.seal([row, other]));
    expect(hint).to.deep.equal({ status: "sealed", dropped: 1, pruned: 0 });
    expect(data.read(row.position)).to.not.equal(undefined);
  });

  it("prunes a live row, which then forgets that its counter was its own", async () => {
    for (let n = 0; n < 40; n++) {
      harness = new StoreHarness({ data, hints });
      await put("busy", `v${n}`, true);
    }
    const before = data.read(keyNamed("busy").position)!;
    const record = decodeRecord(before.record);
    const row = { ...sealedRecord(record, 0)!, position: before.position };
    expect(await harness.until(harness.store.seal([row]))).to.deep.equal({ status: "sealed", dropped: 0, pruned: 1 });
    const after = data.read(before.position)!;
    expect(decodeRecord(after.record).coverage.vector.size).to.equal(1);
    expect(decodeRecord(after.record).siblings).to.deep.equal(record.siblings);
    expect(after.mine.length).to.equal(0);
    expect(await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 9 }))).to.deep.include({
      leavesWrong: [],
      corrupt: [],
    });
  });

  it("goes on while the disk is too full for writes, in as many commands as it takes", async () => {
    const rows: SealedRow[] = [];
    for (let n = 0; n < 70; n++) rows.push((await deleted(`k${n}`)).row);
    harness.store.refuseWrites({ ok: false, code: "read_only", message: "the disk is nearly full" });
    expect(await ask(rows)).to.deep.equal(rows.map(() => true));
    expect(await harness.until(harness.store.seal(rows))).to.include({ dropped: 70 });
    expect(harness.store.rows().data).to.equal(0);
  });
});

const MINUTE_MS = 60_000;
const DAY_MS = 1_440 * MINUTE_MS;
const NOW_MS = 28_000_000 * MINUTE_MS;

describe("due rows", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let harness: StoreHarness;

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
    harness = new StoreHarness({ data, hints });
  });

  /** Without `ttlMs`, the value never expires. */
  async function put(name: string, ttlMs?: number, more: Partial<CoordinatedWrite> = {}): Promise<void> {
    const expiresAtMs = NOW_MS + (ttlMs ?? 0);
    const expiry = ttlMs === undefined ? undefined : { expiresAtMs, renewableUntilMs: expiresAtMs };
    harness.store.coordinate(writeOf(name, "value", { modifiedMs: NOW_MS, expiry, ...more }));
    await harness.run();
  }

  function seen(name: string, seenUntilMs = Infinity): Partial<CoordinatedWrite> {
    return { seen: seenBytes(recordOf(name).coverage), seenUntilMs };
  }

  function recordOf(name: string) {
    return decodeRecord(data.read(keyNamed(name).position)!.record);
  }

  async function remove(name: string, seenUntilMs?: number): Promise<void> {
    await put(name, undefined, { ...seen(name, seenUntilMs), tombstone: true, value: new Uint8Array(0) });
  }

  async function sweep(atMs: number, maxRows = 256): Promise<Extract<Swept, { status: "swept" }>> {
    const swept = await harness.until(harness.store.sweep({ overMs: NOW_MS + atMs, maxRows }));
    if (swept.status === "failed") throw new Error(swept.message);
    return swept;
  }

  const entries = (): number => data.due.through(Infinity, 1_000).length;
  const forSeals = (): Uint8Array[] => data.due.forSeals(boundOf(0), boundOf(LEAF_COUNT), 1_000);

  it("go at their minute and not before; values that never expire are not even listed", async () => {
    await put("eternal");
    expect(entries() + forSeals().length).to.equal(0);
    await put("session", MINUTE_MS);
    expect((await sweep(MINUTE_MS - 1)).removed).to.deep.equal([]);
    expect((await sweep(MINUTE_MS)).removed).to.deep.equal([keyNamed("session").position]);
    expect(data.count()).to.equal(1);
    expect(entries()).to.equal(0);
    expect(harness.store.rows().data).to.equal(1);
  });

  it("go in steps, the earliest first", async () => {
    for (const minutes of [3, 1, 2]) await put(`m${minutes}`, minutes * MINUTE_MS);
    const first = await sweep(9 * MINUTE_MS, 2);
    expect(first).to.deep.equal({
      status: "swept",
      removed: [keyNamed("m1").position, keyNamed("m2").position],
      isDone: false,
    });
    expect((await sweep(9 * MINUTE_MS, 2)).isDone).to.equal(true);
    expect(data.count()).to.equal(0);
  });

  it("are listed anew if a renewal has made them live longer, and a renewal touches no list", async () => {
    const expiry = { expiresAtMs: NOW_MS + MINUTE_MS, renewableUntilMs: NOW_MS + 60 * MINUTE_MS };
    await put("session", MINUTE_MS, { expiry });
    const longer = renewed(recordOf("session"), NOW_MS, NOW_MS + 5 * MINUTE_MS);
    const listed = data.due.through(Infinity, 9);
    void harness.store.store({ ...keyNamed("session"), record: encodeRecord(longer), hintFor: [] });
    await harness.run();
    expect(data.due.through(Infinity, 9)).to.deep.equal(listed);
    expect((await sweep(2 * MINUTE_MS)).removed).to.deep.equal([]);
    expect((await sweep(5 * MINUTE_MS)).removed).to.have.length(1);
  });

  it("stay as long as another copy may show what they have replaced", async () => {
    await put("session", 30 * MINUTE_MS);
    await put("session", MINUTE_MS, seen("session", NOW_MS + 30 * MINUTE_MS));
    expect((await sweep(2 * MINUTE_MS)).removed).to.deep.equal([]);
    expect((await sweep(30 * MINUTE_MS)).removed).to.have.length(1);
  });

  it("leave the tree and the markers right", async () => {
    await put("session", MINUTE_MS);
    await remove("session", NOW_MS + MINUTE_MS);
    void harness.store.mark({ ...keyNamed("session"), owners: [OWNER_A] });
    await harness.run();
    expect(hints.count()).to.equal(1);
    await sweep(MINUTE_MS);
    expect(hints.count()).to.equal(0);
    const roots = await harness.until(harness.store.partitionRoots(8));
    if (roots.status === "failed") throw new Error(roots.message);
    expect(
      roots.partitions.every(({ keys, root }) => keys === 0 && root.every((byte) => byte === 0)),
    ).to.equal(true);
  });

  it("of other owners go too: no due hint is delivered", async () => {
    await put("session", MINUTE_MS, { hintFor: [OWNER_A] });
    await put("eternal", undefined, { hintFor: [OWNER_A] });
    expect(await sweep(MINUTE_MS)).to.deep.include({ removed: [], isDone: true });
    expect(hints.count()).to.equal(1);
    expect(harness.store.hintsCounted(OWNER_A)).to.equal(1);
  });

  it("that arrive count as stored if nothing of the key is here, and are merged if something is", async () => {
    await put("session", MINUTE_MS);
    const { record } = data.read(keyNamed("session").position)!;
    await sweep(MINUTE_MS);
    const incoming = { ...keyNamed("session"), record, hintFor: [] };
    expect(await harness.until(harness.store.store(incoming))).to.include({ ok: true });
    expect(data.count()).to.equal(0);
    await put("session");
    expect(await harness.until(harness.store.store(incoming))).to.include({ ok: true });
    expect(recordOf("session").siblings).to.have.length(2);
  });

  it("are stored again once the clocks, which were ahead, are corrected", async () => {
    await put("session", MINUTE_MS);
    const { record } = data.read(keyNamed("session").position)!;
    await sweep(DAY_MS);
    await sweep(0);
    void harness.store.store({ ...keyNamed("session"), record, hintFor: [] });
    await harness.run();
    expect(data.count()).to.equal(1);
  });

  it("go in smaller steps if they are large, because writes wait for a step", async () => {
    const value = new Uint8Array(900_000);
    for (const name of ["a", "b", "c", "d", "e", "f"]) await put(name, MINUTE_MS, { value });
    const first = await sweep(MINUTE_MS);
    expect([first.removed.length, first.isDone]).to.deep.equal([5, false]);
    expect(await sweep(MINUTE_MS)).to.deep.include({ isDone: true });
    expect(data.count()).to.equal(0);
  });

  it("are not held up by a row that the disk cannot read", async () => {
    for (const name of ["a", "b", "c"]) await put(name, MINUTE_MS);
    const [first, second, third] = data.due.through(Infinity, 3);
    const read = data.read.bind(data);
    data.read = (position) => {
      if (compareBytes(position, third!.position) === 0) return read(position);
      throw new DatabaseFailure("damaged", "malformed");
    };
    expect(compareBytes(first!.position, second!.position)).to.be.lessThan(0);
    expect(await harness.until(harness.store.sweep({ overMs: NOW_MS + MINUTE_MS, maxRows: 9 }))).to.include({
      status: "failed",
    });
    expect((await sweep(MINUTE_MS)).removed).to.deep.equal([third!.position]);
  });

  it("go a minute later if the disk could not read them just then, and again if they are written anew", async () => {
    await put("session", MINUTE_MS);
    const read = data.read.bind(data);
    data.read = () => {
      throw new DatabaseFailure("io_error", "not now");
    };
    const failed = await harness.until(harness.store.sweep({ overMs: NOW_MS + MINUTE_MS, maxRows: 9 }));
    expect(failed).to.include({ status: "failed" });
    data.read = read;
    expect((await sweep(MINUTE_MS)).removed).to.have.length(0);
    expect((await sweep(2 * MINUTE_MS)).removed).to.have.length(1);
    await put("session", 3 * MINUTE_MS);
    expect((await sweep(3 * MINUTE_MS)).removed).to.have.length(1);
  });

  it("are listed as their rows say when the scrub has found that they are not", async () => {
    await put("session", MINUTE_MS);
    await put("deleted");
    await remove("deleted");
    const verified = async (): Promise<readonly Uint8Array[]> => {
      const read = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 9 }));
      if (read.status === "failed") throw new Error(read.message);
      return read.mislisted;
    };
    expect(await verified()).to.deep.equal([]);
    const stale = new Uint8Array(16).fill(7);
    data.begin();
    for (const entry of data.due.through(Infinity, 9)) data.due.remove(entry);
    data.due.remove({ minute: 0, position: keyNamed("deleted").position });
    data.due.add({ minute: 0, position: stale });
    data.commit();
    expect(await verified()).to.have.length(3);
    await harness.until(harness.store.relistRows(await verified()));
    expect(await verified()).to.deep.equal([]);
    expect(forSeals()).to.deep.equal([keyNamed("deleted").position]);
    expect((await sweep(MINUTE_MS)).removed).to.have.length(1);
  });

  it("are a matter of seal rounds if the clock never removes them, from the end of their values on", async () => {
    await put("a");
    await remove("a");
    expect(forSeals()).to.deep.equal([keyNamed("a").position]);
    await put("a", undefined, seen("a"));
    expect(forSeals(), "written again").to.deep.equal([]);
    await put("b");
    await put("b", MINUTE_MS, seen("b"));
    expect(forSeals()).to.deep.equal([]);
    expect((await sweep(MINUTE_MS)).removed).to.deep.equal([]);
    expect(forSeals()).to.deep.equal([keyNamed("b").position]);
    expect(entries()).to.equal(0);
    harness = new StoreHarness({ data, hints });
    await put("b", 5 * MINUTE_MS, seen("b"));
    expect(forSeals(), "alive again, in another process").to.deep.equal([]);
    await sweep(5 * MINUTE_MS);
    expect(forSeals()).to.deep.equal([keyNamed("b").position]);
  });

  it("are a matter of both if the clock removes them only after a day", async () => {
    await put("long", 30 * DAY_MS);
    await remove("long", NOW_MS + 30 * DAY_MS);
    expect(forSeals()).to.have.length(1);
    expect(entries()).to.be.greaterThan(0);
    expect((await sweep(30 * DAY_MS)).removed).to.have.length(1);
    expect(forSeals()).to.deep.equal([]);
  });

  it("make room on a full disk", async () => {
    await put("session", MINUTE_MS);
    harness.store.refuseWrites({ ok: false, code: "read_only", message: "the disk is full" });
    expect((await sweep(MINUTE_MS)).removed).to.have.length(1);
  });
});
