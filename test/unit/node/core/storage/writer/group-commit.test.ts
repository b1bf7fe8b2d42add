import { expect } from "chai";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import { decode, encode } from "../../../../../../node/core/codec/codec.ts";
import { DatabaseError, type StoredRow } from "../../../../../../node/core/ports/database.ts";
import { leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import {
  type WriteCommand,
  type WriterResponse,
  writerResponseCodec,
  writesCodec,
} from "../../../../../../node/core/storage/messages.ts";
import { noRows } from "../../../../../../node/core/storage/rows.ts";
import { GroupCommit } from "../../../../../../node/core/storage/writer/group-commit.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { PipePair } from "../pipe-pair.ts";
import {
  countingRandom,
  keyNamed,
  OWNER_A,
  OWNER_B,
  writeOf,
} from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const limits = { maxSiblings: 100, maxRecordBytes: 1 << 20 };
const random = countingRandom();

class Writer {
  readonly pipe = new PipePair();
  readonly engine: GroupCommit;
  readonly responses: WriterResponse[] = [];
  readonly data: MemoryDatabase;
  readonly hints: MemoryDatabase;
  #calls = 0;

  constructor(data = new MemoryDatabase(), hints = new MemoryDatabase(), maxHintBytes = 1 << 30) {
    this.data = data;
    this.hints = hints;
    const clock = { monotonicMs: () => 0, wallMs: () => 0 };
    this.engine = new GroupCommit({
      data,
      hints,
      pipe: this.pipe.worker,
      hash: md5Digester,
      random,
      clock,
      limits: { ...limits, maxHintBytes },
    });
    // Do not count the commits made at startup.
    data.commits = 0;
    this.pipe.main.onMessage((message) => this.responses.push(decode(writerResponseCodec, message)));
  }

  send(...commands: WriteCommand[]): void {
    this.pipe.main.post(encode(writesCodec, { firstCall: this.#calls, commands }));
    this.#calls += commands.length;
    this.pipe.worker.deliver();
  }

  put(name: string, text: string, overrides = {}): void {
    this.send({ kind: "coordinate", write: writeOf(name, text, overrides) });
  }

  /** Returns the responses received since the previous call. */
  takeResponses(): WriterResponse[] {
    this.pipe.main.deliver();
    return this.responses.splice(0);
  }

  run(): WriterResponse[] {
    while (this.engine.apply()) this.engine.commit();
    return this.takeResponses();
  }
}

function runsOf(responses: WriterResponse[]) {
  return responses.flatMap((response) => (response.kind === "settled" ? response.runs : []));
}

function dotsOf(responses: WriterResponse[]): string[] {
  const merged = responses.flatMap((response) => (response.kind === "merged" ? response.merged : []));
  return merged.map(({ result }) =>
    result.kind === "ok"
      ? `${result.dot.actor}:${result.dot.n}`
      : result.kind === "failed"
        ? result.code
        : result.kind,
  );
}

function rowsAdded(responses: WriterResponse[]) {
  return responses.flatMap((response) => (response.kind === "settled" ? [response.batch.rowsAdded] : []));
}

const diskFull = (): DatabaseError => new DatabaseError("disk_full", "no space left");

describe("GroupCommit", () => {
  it("commits the queued writes as one batch and acknowledges them as one run", () => {
    const writer = new Writer();
    for (let i = 0; i < 5; i++) writer.put(`key-${i}`, "v");
    const responses = writer.run();
    expect(writer.data.commits).to.equal(1);
    const [run, ...others] = runsOf(responses);
    expect([run!.firstCall, run!.count, run!.result.kind === "ok", others.length]).to.deep.equal([
      0,
      5,
      true,
      0,
    ]);
    expect(writer.data.count()).to.equal(5);
  });

  it("returns merged records before the commit, but acknowledges only after it", () => {
    const writer = new Writer();
    writer.put("cart", "a");
    writer.engine.apply();
    expect(writer.takeResponses().map(({ kind }) => kind)).to.deep.equal(["merged"]);
    writer.engine.commit();
    expect(writer.takeResponses().map(({ kind }) => kind)).to.deep.equal(["settled"]);
  });

  it("ends a batch at 4 MiB", () => {
    const writer = new Writer();
    const value = new Uint8Array(900_000);
    for (let i = 0; i < 7; i++) writer.put(`key-${i}`, "", { value });
    expect(writer.engine.apply()).to.equal(true);
    expect(writer.engine.waiting).to.equal(2);
    writer.engine.commit();
    writer.run();
    expect(writer.data.commits).to.equal(2);
  });

  it("reads the earlier writes of the same batch", () => {
    const writer = new Writer();
    writer.put("cart", "a");
    writer.put("cart", "b");
    writer.run();
    const row = writer.data.read(keyNamed("cart").position)!;
    expect(decodeRecord(row.record).siblings).to.have.length(2);
  });

  it("commits to hints.db only if the batch has hints", () => {
    const writer = new Writer();
    const before = writer.hints.commits;
    writer.put("mine", "a");
    writer.run();
    expect([writer.data.commits, writer.hints.commits - before]).to.deep.equal([1, 0]);
    writer.put("theirs", "b", { hintFor: [OWNER_A] });
    writer.run();
    expect([writer.data.commits, writer.hints.commits - before]).to.deep.equal([1, 1]);
    expect(writer.hints.read(keyNamed("theirs").position)!.hintFor).to.deep.equal([OWNER_A]);
  });

  for (const at of ["begin", "read", "write", "commit"] as const) {
    it(`acknowledges nothing in a batch whose ${at} fails, and rotates the actor`, () => {
      const writer = new Writer();
      writer.put("cart", "before");
      const [before] = dotsOf(writer.run());
      writer.put("cart", "a");
      writer.put("other", "b");
      writer.data.failNext = { at, error: diskFull() };
      const responses = writer.run();
      expect(runsOf(responses)).to.deep.equal([
        { firstCall: 1, count: 2, result: { kind: "failed", code: "read_only", message: "no space left" } },
      ]);
      expect(writer.data.count()).to.equal(1);
      writer.put("cart", "c");
      const [after] = dotsOf(writer.run());
      expect(after!.slice(0, 16)).to.not.equal(before!.slice(0, 16));
      expect(after).to.match(/#1:1$/);
    });
  }

  it("reports a batch that spans both databases as failed if the second commit fails", () => {
    const writer = new Writer();
    writer.put("mine", "", { tombstone: true });
    writer.put("theirs", "b", { hintFor: [OWNER_A] });
    writer.hints.failNext = { at: "commit", error: new DatabaseError("io_error", "bad sector") };
    const responses = writer.run();
    expect(runsOf(responses)[0]).to.deep.include({
      count: 2,
      result: { kind: "failed", code: "storage_failed", message: "bad sector" },
    });
    expect([writer.data.count(), writer.hints.count()]).to.deep.equal([1, 0]);
    expect(rowsAdded(responses), "the committed row is counted").to.deep.equal([{ ...noRows, data: 1 }]);
  });

  it("rejects one write without affecting the rest of its batch", () => {
    const writer = new Writer();
    writer.put("a", "1");
    writer.send({ kind: "store", incoming: { ...keyNamed("b"), record: new Uint8Array([1]), hintFor: [] } });
    writer.put("c", "3");
    expect(
      runsOf(writer.run()).map(({ result }) => (result.kind === "ok" ? "ok" : result.code)),
    ).to.deep.equal(["ok", "invalid_record", "ok"]);
    expect(writer.data.count()).to.equal(2);
  });

  it("counts new hints per owner, each row once per owner", () => {
    const writer = new Writer();
    writer.put("a", "1", { hintFor: [OWNER_A] });
    writer.put("b", "1", { hintFor: [OWNER_A] });
    writer.put("a", "2", { hintFor: [OWNER_A] });
    const settled = writer.run().find((response) => response.kind === "settled");
    expect(settled?.kind === "settled" && settled.batch.rowsAdded.hintsByOwner).to.deep.equal(
      new Map([[OWNER_A, 2]]),
    );
  });

  it("deletes a hint in batch order, and decrements the hint counts", () => {
    const writer = new Writer();
    writer.put("a", "1", { hintFor: [OWNER_A, OWNER_B] });
    writer.run();
    const { position, digest } = writer.hints.read(keyNamed("a").position)!;
    const deleteHintFor = (owner: typeof OWNER_A) =>
      writer.send({ kind: "delete_hint", hint: { position, digest, owner } });
    deleteHintFor(OWNER_A);
    expect(rowsAdded(writer.run())).to.deep.equal([
      { data: 0, hints: 0, hintMarkers: 0, hintsByOwner: new Map([[OWNER_A, -1]]) },
    ]);
    expect(writer.hints.read(position)!.hintFor).to.deep.equal([OWNER_B]);
    writer.put("a", "2", { hintFor: [OWNER_B] });
    deleteHintFor(OWNER_B);
    expect(rowsAdded(writer.run())).to.deep.equal([
      { data: 0, hints: 0, hintMarkers: 0, hintsByOwner: new Map() },
    ]);
    expect(writer.hints.count(), "the hint changed before the delete").to.equal(1);
    const changed = writer.hints.read(position)!;
    writer.send({ kind: "delete_hint", hint: { position, digest: changed.digest, owner: OWNER_B } });
    expect(rowsAdded(writer.run())).to.deep.equal([
      { data: 0, hints: -1, hintMarkers: 0, hintsByOwner: new Map([[OWNER_B, -1]]) },
    ]);
    expect(writer.hints.count()).to.equal(0);
  });

  it("stores a hint marker once per owner, and counts markers separately", () => {
    const writer = new Writer();
    const { position } = keyNamed("a");
    const mark = (...owners: (typeof OWNER_A)[]) => {
      writer.send({ kind: "add_hint_marker", marker: { position, owners } });
      return rowsAdded(writer.run());
    };
    expect(mark(OWNER_A)).to.deep.equal([
      { data: 0, hints: 1, hintMarkers: 1, hintsByOwner: new Map([[OWNER_A, 1]]) },
    ]);
    const { commits } = writer.hints;
    expect(mark(OWNER_A)[0]).to.deep.include({ hints: 0, hintMarkers: 0, hintsByOwner: new Map() });
    expect(mark(OWNER_B)[0]).to.deep.include({
      hints: 0,
      hintMarkers: 0,
      hintsByOwner: new Map([[OWNER_B, 1]]),
    });
    expect(writer.hints.commits).to.equal(commits + 2);
    expect(writer.hints.read(position)).to.deep.include({
      record: new Uint8Array(0),
      hintFor: [OWNER_A, OWNER_B],
    });
  });

  it("merges the owners of a hint marker and a hint at the same position, in either order", () => {
    const writer = new Writer();
    const { position } = keyNamed("a");
    writer.send({ kind: "add_hint_marker", marker: { position, owners: [OWNER_B] } });
    writer.put("a", "1", { hintFor: [OWNER_A] });
    expect(rowsAdded(writer.run())).to.deep.equal([
      {
        data: 0,
        hints: 1,
        hintMarkers: 0,
        hintsByOwner: new Map([
          [OWNER_B, 1],
          [OWNER_A, 1],
        ]),
      },
    ]);
    writer.put("b", "1", { hintFor: [OWNER_A] });
    writer.send({ kind: "add_hint_marker", marker: { position: keyNamed("b").position, owners: [OWNER_B] } });
    writer.run();
    for (const name of ["a", "b"]) {
      const row = writer.hints.read(keyNamed(name).position)!;
      expect(row.hintFor).to.deep.equal([OWNER_A, OWNER_B]);
      expect(decodeRecord(row.record).siblings).to.have.length(1);
    }
    expect(writer.hints.read(position)!.record.length).to.be.greaterThan(0);
  });

  it("rejects new hints at the size limit, drops none, and accepts hints again once there is space", () => {
    const writer = new Writer(undefined, undefined, 4_000);
    const codes = () => runsOf(writer.run()).map(({ result }) => (result.kind === "ok" ? "ok" : result.code));
    writer.put("a", "x".repeat(1_500), { hintFor: [OWNER_A] });
    writer.put("b", "x".repeat(1_500), { hintFor: [OWNER_A] });
    expect(codes(), "both hints fit within the limit").to.deep.equal(["ok"]);
    writer.put("c", "x".repeat(1_500), { hintFor: [OWNER_A] });
    writer.put("own", "x".repeat(5_000));
    writer.put("a", "y".repeat(1_500), { hintFor: [OWNER_A] });
    writer.send({ kind: "add_hint_marker", marker: { position: keyNamed("m").position, owners: [OWNER_B] } });
    expect(codes(), "merging into a hint is rejected too, but local writes are unaffected").to.deep.equal([
      "hints_full",
      "ok",
      "hints_full",
      "ok",
    ]);
    expect(writer.hints.count()).to.equal(3);
    const { position, digest } = writer.hints.read(keyNamed("a").position)!;
    writer.send({ kind: "delete_hint", hint: { position, digest, owner: OWNER_A } });
    writer.put("c", "x".repeat(1_500), { hintFor: [OWNER_A] });
    expect(codes()).to.deep.equal(["ok"]);
  });

  it("accepts a hint that it already holds even at the limit, because a retry must be acknowledged", () => {
    const writer = new Writer(undefined, undefined, 2_500);
    writer.put("a", "x".repeat(2_000), { hintFor: [OWNER_A] });
    writer.run();
    const { position, record } = writer.hints.read(keyNamed("a").position)!;
    writer.send({ kind: "store", incoming: { position, record, hintFor: [OWNER_A] } });
    expect(runsOf(writer.run())[0]!.result.kind).to.equal("ok");
  });

  it("reports rejected hints and the bytes in use", () => {
    const writer = new Writer(undefined, undefined, 1_000);
    writer.put("a", "x".repeat(500), { hintFor: [OWNER_A] });
    writer.put("b", "x".repeat(500), { hintFor: [OWNER_A] });
    const [settled] = writer.run().filter((response) => response.kind === "settled");
    expect(settled).to.have.property("batch").that.includes({ hintsRejected: 1 });
    expect(settled).to.have.nested.property("batch.hintBytes").that.is.greaterThan(500);
    writer.put("own", "x");
    const [own] = writer.run().filter((response) => response.kind === "settled");
    expect(own).to.have.property("batch").that.includes({ hintsRejected: 0, hintBytes: undefined });
  });

  it("deletes a hint marker only if the local record is still the one that was delivered", () => {
    const writer = new Writer();
    const { position } = keyNamed("a");
    writer.put("a", "1");
    writer.send({ kind: "add_hint_marker", marker: { position, owners: [OWNER_A] } });
    writer.run();
    const { digest } = writer.data.read(position)!;
    writer.put("a", "2");
    writer.send({ kind: "delete_hint", hint: { position, digest, owner: OWNER_A } });
    writer.run();
    expect(writer.hints.count(), "the record changed before the delete").to.equal(1);
    const now = writer.data.read(position)!.digest;
    writer.send({ kind: "delete_hint", hint: { position, digest: now, owner: OWNER_A } });
    expect(rowsAdded(writer.run())).to.deep.equal([
      { data: 0, hints: -1, hintMarkers: -1, hintsByOwner: new Map([[OWNER_A, -1]]) },
    ]);
  });

  it("does not count the owners of a corrupt hint twice when it is replaced", () => {
    const writer = new Writer();
    writer.put("a", "1", { hintFor: [OWNER_A] });
    writer.run();
    writer.hints.injectRow({ ...writer.hints.read(keyNamed("a").position)!, digest: new Uint8Array(16) });
    writer.put("a", "2", { hintFor: [OWNER_A] });
    expect(rowsAdded(writer.run())).to.deep.equal([
      { data: 0, hints: 0, hintMarkers: 0, hintsByOwner: new Map() },
    ]);
  });

  it("counts new rows and corrupt rows", () => {
    const writer = new Writer();
    writer.put("a", "1");
    writer.run();
    const row = writer.data.read(keyNamed("a").position) as StoredRow;
    writer.data.injectRow({ ...row, digest: new Uint8Array(16) });
    writer.put("a", "2");
    writer.put("b", "3");
    const settled = writer.run().find((response) => response.kind === "settled");
    expect(settled)
      .to.have.property("batch")
      .that.deep.includes({
        writes: 2,
        rowsAdded: { data: 1, hints: 0, hintMarkers: 0, hintsByOwner: new Map() },
        dataRowsCorrupt: 1,
      });
  });

  it("reports the commit point of data.db, which advances only with commits to that database", () => {
    const writer = new Writer();
    const sequenceAfter = (run: () => void): number => {
      run();
      const [settled] = writer.run().filter((response) => response.kind === "settled");
      return settled!.kind === "settled" ? settled!.batch.at.sequence : -1;
    };
    expect(sequenceAfter(() => writer.put("a", "1"))).to.equal(1);
    expect(sequenceAfter(() => writer.put("a", "2", { hintFor: [OWNER_A] }))).to.equal(1);
    const { position, record } = writer.data.read(keyNamed("a").position)!;
    const duplicate = { position, record, hintFor: [] };
    expect(sequenceAfter(() => writer.send({ kind: "store", incoming: duplicate }))).to.equal(1);
    writer.data.failNext = { at: "commit", error: diskFull() };
    expect(sequenceAfter(() => writer.put("b", "3"))).to.equal(1);
    expect(sequenceAfter(() => writer.put("b", "3"))).to.equal(2);
    expect(writer.data.identity()!.sequence).to.equal(2);
    const { storeId } = writer.data.identity()!;
    const identity = {
      storeId,
      lostStores: ["00000000000000aa"],
      recovering: true,
      hasLocalEvidence: false,
      lostRows: "all" as const,
    };
    expect(sequenceAfter(() => writer.send({ kind: "identity", identity }))).to.equal(3);
    expect(writer.data.identity()).to.deep.include({ ...identity, sequence: 3 });
  });

  it("rethrows an error that is not a database error", () => {
    const writer = new Writer();
    writer.put("a", "1");
    writer.data.failNext = { at: "write", error: new TypeError("a bug") as never };
    expect(() => writer.engine.apply()).to.throw(TypeError, "a bug");
  });
});

describe("dropping rows", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;
  let harness: StoreHarness;

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
    harness = new StoreHarness({ data, hints });
  });

  async function put(name: string, text = "value", tombstone = false): Promise<StoredRow> {
    harness.store.coordinate(writeOf(name, text, { tombstone }));
    await harness.run();
    return rowOf(name)!;
  }

  function rowOf(name: string): StoredRow | undefined {
    return data.read(keyNamed(name).position);
  }

  async function leafHash(name: string) {
    const read = await harness.until(
      harness.store.leafHashes({ first: leafOf(keyNamed(name).position), count: 1 }),
    );
    return read.kind === "read" ? read.leaves : read.kind;
  }

  it("removes a row, and updates its leaf and the row count", async () => {
    const dead = await put("dead", "", true);
    const live = await put("live");
    await put("stays", "", true);
    expect((await harness.until(harness.store.dropRows([dead, live]))).kind).to.equal("ok");
    expect([rowOf("dead"), rowOf("live")]).to.deep.equal([undefined, undefined]);
    expect(await leafHash("dead")).to.deep.equal([]);
    expect(await leafHash("live")).to.deep.equal([]);
    expect(await leafHash("stays")).to.have.length(1);
    expect(harness.store.rows().data).to.equal(1);
    const roots = await harness.until(harness.store.partitionRoots(8));
    const keys = roots.kind === "read" ? roots.partitions.map((partition) => partition.keys) : [];
    expect(keys.reduce((sum, each) => sum + each, 0)).to.equal(1);
    const verification = await harness.until(harness.store.verifyRows({ after: undefined, maxRows: 100 }));
    expect(verification)
      .to.include({ kind: "read", rowsChecked: 1 })
      .and.to.deep.include({ invalidLeaves: [] });
  });

  it("keeps a row that was written after it was read", async () => {
    const before = await put("cart", "v1");
    const after = await put("cart", "v2");
    await harness.until(harness.store.dropRows([before]));
    expect(rowOf("cart")).to.deep.equal(after);
    expect(await leafHash("cart")).to.deep.equal([
      { leaf: leafOf(after.position), hash: new Uint8Array(after.digest) },
    ]);
  });

  it("keeps a record that is stored after the drop, even an identical one", async () => {
    const { position, record, digest } = await put("cart");
    const drop = harness.store.dropRows([{ position, digest }]);
    const write = harness.store.store({ position, record, hintFor: [] });
    expect((await harness.until(Promise.all([drop, write]))).every(({ kind }) => kind === "ok")).to.equal(
      true,
    );
    expect(rowOf("cart")!.record).to.deep.equal(record);
  });

  it("removes the row's hint marker, but not a hint with a payload", async () => {
    const cart = await put("cart");
    void harness.store.addHintMarker({ position: cart.position, owners: [OWNER_A] });
    const order = await put("order");
    harness.store.coordinate(writeOf("order", "kept", { hintFor: [OWNER_A] }));
    await harness.run();
    expect(harness.store.rows()).to.include({ hints: 2, hintMarkers: 1 });
    await harness.until(harness.store.dropRows([cart, order]));
    expect(harness.store.rows()).to.include({ data: 0, hints: 1, hintMarkers: 0 });
    expect(hints.read(order.position)?.hintFor).to.deep.equal([OWNER_A]);
  });

  it("removes a corrupt row too, and recomputes its leaf", async () => {
    const cart = await put("cart", "", true);
    const record = new Uint8Array(cart.record);
    record[record.length >> 1]! ^= 4;
    data.injectRow({ ...cart, record });
    await harness.until(harness.store.dropRows([cart]));
    expect(rowOf("cart")).to.equal(undefined);
    expect(await leafHash("cart")).to.deep.equal([]);
  });

  it("removes an unreadable row, but not one that only the readers failed to read", async () => {
    const cart = await put("cart");
    const order = await put("order", "", true);
    const record = new Uint8Array(cart.record);
    record[record.length >> 1]! ^= 4;
    data.injectRow({ ...cart, record });
    await harness.until(harness.store.dropRows([cart, order].map((row) => ({ ...row, isUnreadable: true }))));
    expect(rowOf("cart")).to.equal(undefined);
    expect(rowOf("order")).to.deep.equal(order);
    expect(await leafHash("order")).to.have.length(1);
    expect(harness.store.rows().data).to.equal(1);
  });

  it("frees space while the disk is too full for writes", async () => {
    const cart = await put("cart");
    harness.store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is nearly full" });
    expect((await harness.until(harness.store.dropRows([cart]))).kind).to.equal("ok");
    expect(rowOf("cart")).to.equal(undefined);
  });

  it("keeps the rows if the transaction fails", async () => {
    const cart = await put("cart");
    const drop = harness.store.dropRows([{ position: cart.position, digest: cart.digest }]);
    await harness.run("applied");
    data.rollback();
    void drop;
    expect(rowOf("cart")?.digest).to.deep.equal(md5Digester.md5(cart.record));
  });
});
