import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { HintQuery } from "../../../../../node/core/ports/node-store.ts";
import { readError, type StoreResult } from "../../../../../node/core/ports/replica-store.ts";
import type { PageRead } from "../../../../../node/core/ports/scan.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { ThrottledPageStore, StoreClient } from "../../../../../node/core/storage/client.ts";
import {
  bulkMessageCodec,
  encodeGetsResponse,
  readerRequestCodec,
  type WriteCommand,
  writerResponseCodec,
  writesCodec,
} from "../../../../../node/core/storage/messages.ts";
import { parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { initialGcEpochs } from "../repair/recovery/store-points.ts";
import { PipePair } from "./pipe-pair.ts";
import { countingRandom, keyNamed, OWNER_A, writeOf } from "../../../../support/virtual/sample-writes.ts";

const batch = {
  writes: 1,
  bytes: 10,
  durationMs: 2,
  rowsAdded: { data: 1, hints: 0, hintMarkers: 0, hintsByOwner: new Map<string, number>() },
  rowsCounted: { data: undefined, hints: undefined },
  rowsDisplaced: { data: undefined, hints: undefined },
  dataRowsCorrupt: 0,
  undecodable: [],
  hintRowsCorrupt: 0,
  validRows: [],
  partialRows: [],
  hasDiscardedRows: false,
  areRowsRestored: false,
  bucketsLogged: [],
  retriesDropped: 0,
  hintsRejected: 0,
  hintBytes: undefined,
  error: undefined,
  newActorPrefix: undefined,
  at: { storeId: "00000000000000aa", runId: "00000000000000bb", sequence: 7 },
};

const committed = { kind: "ok", at: batch.at } as const;

class Harness {
  readonly writer = new PipePair();
  readonly readers = [new PipePair(), new PipePair()];
  readonly events: CoreEvent[] = [];
  readonly writes: { readonly firstCall: number; readonly commands: readonly WriteCommand[] }[] = [];
  readonly queries: number[][] = [[], []];
  readonly hintQueries: HintQuery[] = [];
  readonly client: StoreClient;
  nowMs = 0;
  #soon: (() => void)[] = [];

  constructor() {
    this.client = new StoreClient({
      hash: md5Digester,
      random: countingRandom(1),
      writeLimits: { maxSiblings: 1_000, maxRecordBytes: 1 << 20 },
      writer: this.writer.main,
      readers: this.readers.map(({ main }) => main),
      clock: { monotonicMs: () => this.nowMs, wallMs: () => 0 },
      timers: { after: () => () => undefined, soon: (run) => void this.#soon.push(run) },
      observer: { event: (event) => void this.events.push(event) },
      opened: {
        ...batch.at,
        sequence: 6,
        lostStores: [],
        recovering: false,
        hasLocalEvidence: false,
        isNew: false,
        hintsLost: undefined,
        gcEpoch: initialGcEpochs,
      },
      limits: {
        writes: { maxWrites: 4, maxBytes: 10_000, maxMessages: 2 },
        reads: { maxQueries: 4, maxMessagesPerReader: 1, maxBulkWaitMs: 30_000 },
      },
    });
    this.writer.worker.onMessage((message) => this.writes.push(decode(writesCodec, message)));
    this.readers.forEach(({ worker }, i) => {
      worker.onMessage((message) => {
        const request = decode(readerRequestCodec, message);
        if (request.kind === "gets") this.queries[i]!.push(request.queries.length);
        if (request.kind === "hints") this.hintQueries.push(request.query);
      });
    });
  }

  /** Ends an event loop iteration: sends the batched messages and delivers them. */
  tick(): void {
    for (const run of this.#soon.splice(0)) run();
    this.writer.worker.deliver();
    for (const { worker } of this.readers) worker.deliver();
  }

  settle(firstCall: number, count: number, result: StoreResult = { kind: "ok" }, stats = batch): void {
    this.writer.worker.post(
      encode(writerResponseCodec, { kind: "settled", batch: stats, runs: [{ firstCall, count, result }] }),
    );
    this.writer.main.deliver();
  }

  respond(reader: number, count: number): void {
    const reads = Array.from({ length: count }, () => ({ kind: "not_found" }) as const);
    this.readers[reader]!.worker.post(
      encodeGetsResponse({ dataRowsCorrupt: 0, hintRowsCorrupt: 0, undecodable: [], reads }),
    );
    this.readers[reader]!.main.deliver();
  }

  read() {
    return this.client.read({ ...keyNamed("cart"), want: "record" });
  }
}

describe("StoreClient", () => {
  let harness: Harness;

  beforeEach(() => {
    harness = new Harness();
  });

  it("sends the writes of one tick in one message, and matches both the merged and the durable responses", async () => {
    const first = harness.client.coordinate(writeOf("a", "1"));
    const second = harness.client.coordinate(writeOf("b", "2"));
    harness.tick();
    expect(harness.writes.map(({ commands }) => commands.length)).to.deep.equal([2]);
    const dot = { actor: parseActorId("00000000000000aa#1"), n: 1 };
    const record = new Uint8Array([7]);
    harness.writer.worker.post(
      encode(writerResponseCodec, {
        kind: "merged",
        merged: [{ call: 1, result: { kind: "ok", dot, record, isOtherAttempt: false, swap: undefined } }],
      }),
    );
    harness.writer.main.deliver();
    expect(await second.merged).to.deep.include({ kind: "ok", dot, record });
    harness.settle(0, 2);
    expect([await first.durable, await second.durable]).to.deep.equal([committed, committed]);
  });

  it("buffers writes while two messages are in flight, then sends them in one message", () => {
    for (let i = 0; i < 4; i++) {
      void harness.client.coordinate(writeOf("a", `${i}`));
      harness.tick();
    }
    expect(harness.writes.map(({ commands }) => commands.length)).to.deep.equal([1, 1]);
    harness.settle(0, 1);
    harness.tick();
    expect(harness.writes.map(({ firstCall, commands }) => [firstCall, commands.length])).to.deep.equal([
      [0, 1],
      [1, 1],
      [2, 2],
    ]);
  });

  it("rejects writes beyond its limits as overloaded, without sending them", async () => {
    for (let i = 0; i < 4; i++) void harness.client.coordinate(writeOf("a", `${i}`));
    const { merged, durable } = harness.client.coordinate(writeOf("a", "one more"));
    expect(await merged).to.include({ kind: "failed", code: "overloaded" });
    expect(await durable).to.include({ kind: "failed", code: "overloaded" });
    harness.tick();
    expect(harness.writes[0]!.commands).to.have.length(4);
    harness.settle(0, 4);
    const firstLarge = harness.client.coordinate(writeOf("a", "x".repeat(10_000)));
    const secondLarge = harness.client.coordinate(writeOf("a", "x".repeat(10_000)));
    expect(await secondLarge.durable, "a second write exceeds the byte limit").to.include({
      code: "overloaded",
    });
    harness.tick();
    harness.settle(4, 1);
    expect(await firstLarge.durable, "a single write is accepted whatever its size").to.deep.equal(committed);
  });

  it("fails both `merged` and `durable` if the batch fails before its records are merged", async () => {
    const { merged, durable } = harness.client.coordinate(writeOf("a", "1"));
    harness.tick();
    const failed = { kind: "failed", code: "read_only", message: "no space" } as const;
    harness.settle(0, 1, failed, { ...batch, error: { code: "disk_full", message: "no space" } } as never);
    expect([await merged, await durable]).to.deep.equal([failed, failed]);
    expect(harness.events).to.deep.equal([{ kind: "commit_failed", code: "disk_full", message: "no space" }]);
  });

  it("reports the age of the oldest pending write", () => {
    expect(harness.client.oldestWriteAgeMs()).to.equal(0);
    void harness.client.coordinate(writeOf("a", "1"));
    harness.nowMs = 30;
    void harness.client.coordinate(writeOf("b", "2"));
    harness.nowMs = 40;
    expect(harness.client.oldestWriteAgeMs()).to.equal(40);
    harness.tick();
    harness.settle(0, 1);
    expect(harness.client.oldestWriteAgeMs()).to.equal(10);
  });

  it("rejects writes with the given error until it is cleared, but keeps serving reads", async () => {
    harness.client.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
    const result = await harness.client.coordinate(writeOf("a", "1")).durable;
    expect(result).to.deep.equal({ kind: "failed", code: "read_only", message: "the disk is full" });
    const read = harness.read();
    harness.tick();
    harness.respond(0, 1);
    expect(await read).to.deep.equal({ kind: "not_found" });
    harness.client.rejectWrites(undefined);
    const stored = harness.client.store({ ...keyNamed("a"), record: new Uint8Array(1), hintFor: [] });
    harness.tick();
    harness.settle(0, 1);
    expect(await stored).to.deep.equal(committed);
  });

  it("persists the store identity while the disk is full", async () => {
    harness.client.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
    const save = harness.client.saveIdentity({
      storeId: "00000000000000ff",
      lostStores: [],
      recovering: true,
      hasLocalEvidence: false,
    });
    harness.tick();
    harness.settle(0, 1);
    expect(await save).to.deep.equal(committed);
  });

  it("allows deleting and repairing hints while the disk is full, but nothing during shutdown", async () => {
    const { position } = keyNamed("a");
    const deleteHint = () =>
      harness.client.deleteHint({ position, digest: new Uint8Array(16), owner: OWNER_A });
    const repairHint = () => harness.client.repairHint({ position, owner: OWNER_A });
    const readOnly = { kind: "failed", code: "read_only", message: "the disk is full" } as const;
    harness.client.rejectWrites(readOnly);
    const hintWrites = [deleteHint(), repairHint()];
    harness.client.setReserve("exhausted");
    expect(await harness.client.addHintMarker({ position, owners: [OWNER_A] })).to.deep.equal(readOnly);
    harness.tick();
    harness.settle(0, 2);
    expect(await Promise.all(hintWrites)).to.deep.equal([committed, committed]);
    const stopping = { kind: "failed", code: "storage_failed", message: "shutting down" } as const;
    harness.client.rejectWrites(stopping);
    expect(await Promise.all([deleteHint(), repairHint()])).to.deep.equal([stopping, stopping]);
  });

  it("sends each tick's reads to the least loaded reader, and buffers them while all readers are busy", async () => {
    const reads = [harness.read(), harness.read()];
    harness.tick();
    reads.push(harness.read());
    harness.tick();
    expect(harness.queries).to.deep.equal([[2], [1]]);
    reads.push(harness.read());
    harness.tick();
    expect(harness.queries).to.deep.equal([[2], [1]]);
    expect(await harness.read()).to.include({ kind: "failed" });
    harness.respond(1, 1);
    harness.tick();
    expect(harness.queries).to.deep.equal([[2], [1, 1]]);
    harness.respond(0, 2);
    harness.respond(1, 1);
    expect(await Promise.all(reads)).to.deep.equal(reads.map(() => ({ kind: "not_found" })));
    expect(harness.client.pending).to.equal(0);
  });

  it("sends a hint query in its own message after the gets, and counts it as pending", async () => {
    const read = harness.read();
    const query = { owner: OWNER_A, after: undefined, limits: { rows: 2, bytes: 100 } };
    const hintRead = harness.client.hintsFor(query);
    harness.tick();
    expect([harness.queries, harness.hintQueries]).to.deep.equal([[[1], []], [query]]);
    expect(harness.client.pending).to.equal(2);
    const corruptHints = [{ position: new Uint8Array(16), database: "hints" }] as const;
    const response = { kind: "read", hints: [], corruptHints, next: undefined } as const;
    harness.readers[1]!.worker.post(encode(bulkMessageCodec("hints"), { response, undecodable: [] }));
    harness.readers[1]!.main.deliver();
    harness.respond(0, 1);
    expect([await hintRead, await read]).to.deep.equal([response, { kind: "not_found" }]);
    expect(harness.events).to.deep.equal([{ kind: "row_corrupt", database: "hints" }]);
    expect(harness.client.pending).to.equal(0);
    const pending = [harness.client.hintsFor(query), harness.client.hintsFor(query)];
    harness.tick();
    pending.push(harness.client.hintsFor(query));
    harness.client.fail("the reader crashed");
    const failed = readError("the reader crashed");
    expect(await Promise.all(pending)).to.deep.equal([failed, failed, failed]);
  });

  it("reports batches and counts rows", () => {
    void harness.client.coordinate(writeOf("a", "1"));
    harness.tick();
    harness.settle(0, 1, { kind: "ok" }, { ...batch, dataRowsCorrupt: 1 });
    expect(harness.events).to.deep.equal([
      { kind: "row_corrupt", database: "data" },
      { kind: "batch_committed", writes: 1, bytes: 10, durationMs: 2 },
    ]);
    expect(harness.client.rows()).to.deep.equal({
      data: 1,
      hints: 0,
      hintMarkers: 0,
      hintsByOwner: new Map(),
    });
  });

  it("fails all pending operations when the storage threads exit", async () => {
    const { merged, durable } = harness.client.coordinate(writeOf("a", "1"));
    const read = harness.read();
    harness.tick();
    const late = harness.read();
    const unsent = harness.client.coordinate(writeOf("b", "1"));
    harness.client.fail("the writer crashed");
    expect(await merged).to.include({ code: "storage_lost", message: "the writer crashed" });
    expect(await durable).to.include({ code: "storage_lost" });
    expect(await unsent.merged, "the write was never sent to the writer").to.include({
      code: "storage_failed",
    });
    const failed = readError("the writer crashed");
    expect([await read, await late]).to.deep.equal([failed, failed]);
    harness.settle(0, 1);
    expect(await harness.client.coordinate(writeOf("a", "2")).durable).to.include({ code: "storage_failed" });
  });
});

const query = {
  ranges: [],
  bucket: undefined,
  prefix: new Uint8Array(0),
  withItems: false,
  maxRows: 1,
  maxBytes: 1,
};
const page: PageRead = { kind: "read", rows: [], through: undefined, corrupt: [], lost: [] };

describe("ThrottledPageStore", () => {
  const flushPromises = () => new Promise((resolve) => setImmediate(resolve));

  it("reads pages one at a time, and pauses after each for as long as it took", async () => {
    let nowMs = 0;
    const pageReads: ((read: PageRead) => void)[] = [];
    const pauses: { afterMs: number; run: () => void }[] = [];
    const clock = { monotonicMs: () => nowMs, wallMs: () => 0 };
    const throttle = new Throttle({
      clock,
      timers: {
        after: (afterMs, run) => (pauses.push({ afterMs, run }), () => undefined),
        soon: () => undefined,
      },
    });
    throttle.recordRequest();
    const pages = new ThrottledPageStore({
      clock,
      throttle,
      store: {
        readPage: () => new Promise((resolve) => pageReads.push(resolve)),
        readRange: () => new Promise(() => {}),
        readBuckets: () => new Promise(() => {}),
      },
    });
    const statuses: string[] = [];
    for (let i = 0; i < 17; i++) void pages.readPage(query).then(({ kind }) => statuses.push(kind));
    await flushPromises();
    expect([pageReads.length, statuses], "the last read exceeds the queue limit").to.deep.equal([
      1,
      ["failed"],
    ]);
    nowMs = 40;
    pageReads[0]!(page);
    await flushPromises();
    expect(statuses, "the result does not wait for the pause").to.deep.equal(["failed", "read"]);
    expect([pageReads.length, pauses.length, pauses[0]!.afterMs]).to.deep.equal([1, 1, 40]);
    pauses[0]!.run();
    await flushPromises();
    expect(pageReads.length).to.equal(2);
  });
});
