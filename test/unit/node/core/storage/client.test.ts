import { expect } from "chai";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { HintQuery } from "../../../../../node/core/ports/node-store.ts";
import type { Stored } from "../../../../../node/core/ports/replica-store.ts";
import type { PageRead } from "../../../../../node/core/ports/scan.ts";
import { Throttle } from "../../../../../node/core/scheduling.ts";
import { PacedPages, StoreClient } from "../../../../../node/core/storage/client.ts";
import {
  bulkAnswerShapes,
  encodeAnswers,
  questionShape,
  type WriteCommand,
  writerReplyShape,
  writesShape,
} from "../../../../../node/core/storage/messages.ts";
import { parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { unsealed } from "../repair/recovery/store-points.ts";
import { PipePair } from "./pipe-pair.ts";
import { keyNamed, OWNER_A, writeOf } from "./sample-writes.ts";

const batch = {
  writes: 1,
  bytes: 10,
  durationMs: 2,
  rowsAdded: { data: 1, hints: 0, markers: 0, hintsByOwner: new Map<string, number>() },
  rowsCounted: { data: undefined, hints: undefined },
  rowsDisplaced: { data: undefined, hints: undefined },
  dataRowsCorrupt: 0,
  hintRowsCorrupt: 0,
  areRowsRestored: false,
  retriesDropped: 0,
  hintsRefused: 0,
  hintBytes: undefined,
  failure: undefined,
  at: { storeId: "00000000000000aa", runId: "00000000000000bb", sequence: 7 },
};

const kept = { ok: true, at: batch.at } as const;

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
      writer: this.writer.near,
      readers: this.readers.map(({ near }) => near),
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
        seals: unsealed,
      },
      limits: {
        writes: { maxWrites: 4, maxBytes: 10_000, maxMessages: 2 },
        reads: { maxQueries: 4, maxMessagesPerReader: 1, maxBulkWaitMs: 30_000 },
      },
    });
    this.writer.far.onMessage((message) => this.writes.push(decode(writesShape, message)));
    this.readers.forEach(({ far }, i) => {
      far.onMessage((message) => {
        const question = decode(questionShape, message);
        if (question.kind === "gets") this.queries[i]!.push(question.queries.length);
        if (question.kind === "hints") this.hintQueries.push(question.query);
      });
    });
  }

  /** Ends an event loop iteration: sends the batched messages and delivers them. */
  tick(): void {
    for (const run of this.#soon.splice(0)) run();
    this.writer.far.deliver();
    for (const { far } of this.readers) far.deliver();
  }

  settle(firstCall: number, count: number, result: Stored = { ok: true }, facts = batch): void {
    this.writer.far.post(
      encode(writerReplyShape, { kind: "settled", batch: facts, runs: [{ firstCall, count, result }] }),
    );
    this.writer.near.deliver();
  }

  answer(reader: number, count: number): void {
    const reads = Array.from({ length: count }, () => ({ status: "not_found" }) as const);
    this.readers[reader]!.far.post(encodeAnswers({ dataRowsCorrupt: 0, hintRowsCorrupt: 0, reads }));
    this.readers[reader]!.near.deliver();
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

  it("sends the writes of a tick in one message and matches both waves of answers", async () => {
    const first = harness.client.coordinate(writeOf("a", "1"));
    const second = harness.client.coordinate(writeOf("b", "2"));
    harness.tick();
    expect(harness.writes.map(({ commands }) => commands.length)).to.deep.equal([2]);
    const dot = { actor: parseActorId("00000000000000aa#1"), n: 1 };
    const record = new Uint8Array([7]);
    harness.writer.far.post(
      encode(writerReplyShape, { kind: "merged", merged: [{ call: 1, result: { ok: true, dot, record } }] }),
    );
    harness.writer.near.deliver();
    expect(await second.merged).to.deep.equal({ ok: true, dot, record });
    harness.settle(0, 2);
    expect([await first.durable, await second.durable]).to.deep.equal([kept, kept]);
  });

  it("gathers while two messages are unanswered, and sends the gathered as one", () => {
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

  it("refuses writes beyond its bounds as overloaded, without sending them", async () => {
    for (let i = 0; i < 4; i++) void harness.client.coordinate(writeOf("a", `${i}`));
    const { merged, durable } = harness.client.coordinate(writeOf("a", "one more"));
    expect(await merged).to.include({ ok: false, code: "overloaded" });
    expect(await durable).to.include({ ok: false, code: "overloaded" });
    harness.tick();
    expect(harness.writes[0]!.commands).to.have.length(4);
    harness.settle(0, 4);
    const alone = harness.client.coordinate(writeOf("a", "x".repeat(10_000)));
    const behind = harness.client.coordinate(writeOf("a", "x".repeat(10_000)));
    expect(await behind.durable, "a second one beyond the bound").to.include({ code: "overloaded" });
    harness.tick();
    harness.settle(4, 1);
    expect(await alone.durable, "whatever its size, one is taken").to.deep.equal(kept);
  });

  it("answers both waves of a batch that failed before its records were merged", async () => {
    const { merged, durable } = harness.client.coordinate(writeOf("a", "1"));
    harness.tick();
    const failed = { ok: false, code: "read_only", message: "no space" } as const;
    harness.settle(0, 1, failed, { ...batch, failure: { code: "disk_full", message: "no space" } } as never);
    expect([await merged, await durable]).to.deep.equal([failed, failed]);
    expect(harness.events).to.deep.equal([{ kind: "commit_failed", code: "disk_full", message: "no space" }]);
  });

  it("tells the age of the oldest unanswered write", () => {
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

  it("refuses writes with the given reason until it is taken back, and goes on reading", async () => {
    harness.client.refuseWrites({ ok: false, code: "read_only", message: "the disk is full" });
    const refused = await harness.client.store({ ...keyNamed("a"), record: new Uint8Array(1), hintFor: [] });
    expect(refused).to.deep.equal({ ok: false, code: "read_only", message: "the disk is full" });
    const read = harness.read();
    harness.tick();
    harness.answer(0, 1);
    expect(await read).to.deep.equal({ status: "not_found" });
    harness.client.refuseWrites(undefined);
    const stored = harness.client.store({ ...keyNamed("a"), record: new Uint8Array(1), hintFor: [] });
    harness.tick();
    harness.settle(0, 1);
    expect(await stored).to.deep.equal(kept);
  });

  it("keeps what the node knows of its losses while the disk is too full", async () => {
    harness.client.refuseWrites({ ok: false, code: "read_only", message: "the disk is full" });
    const keeping = harness.client.keepIdentity({
      storeId: "00000000000000ff",
      lostStores: [],
      recovering: true,
      hasLocalEvidence: false,
    });
    harness.tick();
    harness.settle(0, 1);
    expect(await keeping).to.deep.equal(kept);
  });

  it("lets hints be struck off while the disk is too full, but nothing once it shuts down", async () => {
    const { position } = keyNamed("a");
    const forget = () => harness.client.forgetHint({ position, digest: new Uint8Array(16), owner: OWNER_A });
    const mend = () => harness.client.mendHint({ position, owner: OWNER_A });
    const readOnly = { ok: false, code: "read_only", message: "the disk is full" } as const;
    harness.client.refuseWrites(readOnly);
    const freeing = [forget(), mend()];
    expect(await harness.client.mark({ position, owners: [OWNER_A] })).to.deep.equal(readOnly);
    harness.tick();
    harness.settle(0, 2);
    expect(await Promise.all(freeing)).to.deep.equal([kept, kept]);
    const stopping = { ok: false, code: "storage_failed", message: "shutting down" } as const;
    harness.client.refuseWrites(stopping);
    expect(await Promise.all([forget(), mend()])).to.deep.equal([stopping, stopping]);
  });

  it("gives each tick's reads to the idlest reader, and gathers while all are busy", async () => {
    const reads = [harness.read(), harness.read()];
    harness.tick();
    reads.push(harness.read());
    harness.tick();
    expect(harness.queries).to.deep.equal([[2], [1]]);
    reads.push(harness.read());
    harness.tick();
    expect(harness.queries).to.deep.equal([[2], [1]]);
    expect(await harness.read()).to.include({ status: "failed" });
    harness.answer(1, 1);
    harness.tick();
    expect(harness.queries).to.deep.equal([[2], [1, 1]]);
    harness.answer(0, 2);
    harness.answer(1, 1);
    expect(await Promise.all(reads)).to.deep.equal(reads.map(() => ({ status: "not_found" })));
    expect(harness.client.pending).to.equal(0);
  });

  it("asks for hints in a message of its own, after the queries, and counts it as pending", async () => {
    const read = harness.read();
    const query = { owner: OWNER_A, after: undefined, limits: { rows: 2, bytes: 100 } };
    const asked = harness.client.hintsFor(query);
    harness.tick();
    expect([harness.queries, harness.hintQueries]).to.deep.equal([[[1], []], [query]]);
    expect(harness.client.pending).to.equal(2);
    const rotten = [{ position: new Uint8Array(16), database: "hints" }] as const;
    const answer = { status: "read", hints: [], rotten, next: undefined } as const;
    harness.readers[1]!.far.post(encode(bulkAnswerShapes.hints, answer));
    harness.readers[1]!.near.deliver();
    harness.answer(0, 1);
    expect([await asked, await read]).to.deep.equal([answer, { status: "not_found" }]);
    expect(harness.events).to.deep.equal([{ kind: "row_corrupt", database: "hints" }]);
    expect(harness.client.pending).to.equal(0);
    const unanswered = [harness.client.hintsFor(query), harness.client.hintsFor(query)];
    harness.tick();
    unanswered.push(harness.client.hintsFor(query));
    harness.client.fail("the reader crashed");
    const failed = { status: "failed", message: "the reader crashed" };
    expect(await Promise.all(unanswered)).to.deep.equal([failed, failed, failed]);
  });

  it("reports batches and counts rows", () => {
    void harness.client.coordinate(writeOf("a", "1"));
    harness.tick();
    harness.settle(0, 1, { ok: true }, { ...batch, dataRowsCorrupt: 1 });
    expect(harness.events).to.deep.equal([
      { kind: "row_corrupt", database: "data" },
      { kind: "batch_committed", writes: 1, bytes: 10, durationMs: 2 },
    ]);
    expect(harness.client.rows()).to.deep.equal({ data: 1, hints: 0, markers: 0, hintsByOwner: new Map() });
  });

  it("answers everything that is unanswered when the storage threads are gone", async () => {
    const { merged, durable } = harness.client.coordinate(writeOf("a", "1"));
    const read = harness.read();
    harness.tick();
    const late = harness.read();
    const unsent = harness.client.coordinate(writeOf("b", "1"));
    harness.client.fail("the writer crashed");
    expect(await merged).to.include({ code: "storage_lost", message: "the writer crashed" });
    expect(await durable).to.include({ code: "storage_lost" });
    expect(await unsent.merged, "never left this thread").to.include({ code: "storage_failed" });
    const failed = { status: "failed", message: "the writer crashed" };
    expect([await read, await late]).to.deep.equal([failed, failed]);
    harness.settle(0, 1);
    expect(await harness.client.coordinate(writeOf("a", "2")).durable).to.include({ code: "storage_failed" });
  });
});

const query = { ranges: [], bucket: undefined, prefix: new Uint8Array(0), maxRows: 1, maxBytes: 1 };
const page: PageRead = { status: "read", rows: [], through: undefined, corrupt: [] };

describe("parts of scans", () => {
  const settled = () => new Promise((resolve) => setImmediate(resolve));

  it("are read one after the other, with a rest as long as the last one took", async () => {
    let nowMs = 0;
    const asked: ((read: PageRead) => void)[] = [];
    const rests: { afterMs: number; run: () => void }[] = [];
    const clock = { monotonicMs: () => nowMs, wallMs: () => 0 };
    const throttle = new Throttle({
      clock,
      timers: {
        after: (afterMs, run) => (rests.push({ afterMs, run }), () => undefined),
        soon: () => undefined,
      },
    });
    throttle.recordRequest();
    const pages = new PacedPages({
      clock,
      throttle,
      store: { readPage: () => new Promise((resolve) => asked.push(resolve)) },
    });
    const answers: string[] = [];
    for (let i = 0; i < 17; i++) void pages.readPage(query).then(({ status }) => answers.push(status));
    await settled();
    expect([asked.length, answers], "the last one is too many").to.deep.equal([1, ["failed"]]);
    nowMs = 40;
    asked[0]!(page);
    await settled();
    expect(answers, "it need not wait for the rest").to.deep.equal(["failed", "read"]);
    expect([asked.length, rests.length, rests[0]!.afterMs]).to.deep.equal([1, 1, 40]);
    rests[0]!.run();
    await settled();
    expect(asked.length).to.equal(2);
  });
});
