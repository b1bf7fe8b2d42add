import { expect } from "chai";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import { bulkAnswerShapes, encodeAnswers, questionShape } from "../../../../../node/core/storage/messages.ts";
import { bulkQuestion, ReadLane } from "../../../../../node/core/storage/queues.ts";
import { PipePair } from "./pipe-pair.ts";
import { keyNamed, OWNER_A } from "./sample-writes.ts";

class Harness {
  readonly readers: PipePair[];
  readonly lane: ReadLane;
  readonly corrupt: number[] = [];
  readonly timers = new Set<() => void>();
  /** The statuses of the responses to Merkle tree requests, in order. */
  readonly answers: string[] = [];
  #soon: (() => void)[] = [];

  constructor({ readers = 2, maxQueries = 10 } = {}) {
    this.readers = Array.from({ length: readers }, () => new PipePair());
    this.lane = new ReadLane({
      pipes: this.readers.map(({ near }) => near),
      timers: { after: (_, run) => this.#after(run), soon: (run) => void this.#soon.push(run) },
      limits: { maxQueries, maxMessagesPerReader: 2, maxBulkWaitMs: 30_000 },
      onCorrupt: ({ dataRowsCorrupt }) => void this.corrupt.push(dataRowsCorrupt),
    });
  }

  #after(run: () => void): () => void {
    this.timers.add(run);
    return () => void this.timers.delete(run);
  }

  /** Fires all timers, as if 30 s had passed. */
  timeIsUp(): void {
    for (const run of this.timers) run();
    this.timers.clear();
    this.tick();
  }

  tick(): void {
    for (const run of this.#soon.splice(0)) run();
  }

  get(): void {
    this.lane.submit({ ...keyNamed("cart"), want: "record" }, () => undefined);
  }

  askTree(): void {
    const query = { positions: [], maxBytes: 1 };
    this.lane.submitBulk(bulkQuestion("records", query, (read) => this.answers.push(read.status)));
  }

  askHints(): void {
    const query = { owner: OWNER_A, after: undefined, limits: { rows: 1, bytes: 1 } };
    this.lane.submitBulk(bulkQuestion("hints", query, () => undefined));
  }

  scan(): void {
    const query = { ranges: [], bucket: undefined, prefix: new Uint8Array(0), maxRows: 1, maxBytes: 1 };
    this.lane.submitBulk(bulkQuestion("page", query, () => undefined));
  }

  /** The kinds of the messages queued at each reader. */
  waiting(): string[][] {
    return this.readers.map(({ far }) => far.waiting.map((message) => decode(questionShape, message).kind));
  }

  /** Makes the reader respond to its oldest message. */
  answer(reader: number): void {
    const { near, far } = this.readers[reader]!;
    const [message] = far.waiting.splice(0, 1);
    const isTree = decode(questionShape, message!).kind === "records";
    const corrupt = [new Uint8Array(16), new Uint8Array(16)];
    const records = { status: "read", rows: [], positionsRead: 2, corrupt } as const;
    const gets = { dataRowsCorrupt: 0, hintRowsCorrupt: 0, reads: [{ status: "not_found" }] } as const;
    far.post(isTree ? encode(bulkAnswerShapes.records, records) : encodeAnswers(gets));
    near.deliver();
    this.tick();
  }
}

describe("ReadLane", () => {
  it("lets no get wait behind a part of a scan", () => {
    const harness = new Harness();
    harness.scan();
    harness.tick();
    for (let i = 0; i < 3; i++) {
      harness.get();
      harness.tick();
    }
    expect(harness.waiting()).to.deep.equal([["page"], ["gets", "gets"]]);
    harness.answer(1);
    expect(harness.waiting()).to.deep.equal([["page"], ["gets", "gets"]]);
  });

  it("sends questions about the tree after queries and hints of the same tick", () => {
    const harness = new Harness({ readers: 1 });
    harness.askTree();
    harness.askHints();
    harness.get();
    harness.tick();
    expect(harness.waiting()).to.deep.equal([["gets", "records"]]);
    const other = new Harness();
    other.askHints();
    other.askTree();
    other.get();
    other.tick();
    expect(other.waiting().flat().sort()).to.deep.equal(["gets", "hints", "records"]);
  });

  it("has one question about the tree under way at a time, so that a reader stays free for gets", () => {
    const harness = new Harness();
    harness.askTree();
    harness.scan();
    harness.askTree();
    harness.tick();
    expect(harness.waiting().flat()).to.deep.equal(["records"]);
    harness.askHints();
    harness.tick();
    expect(harness.waiting().flat().sort()).to.deep.equal(["hints", "records"]);
    const reader = harness.waiting().findIndex(([first]) => first === "records");
    harness.answer(reader);
    expect(harness.waiting().flat().sort()).to.deep.equal(["hints", "page"]);
    expect(harness.answers).to.deep.equal(["read"]);
    expect(harness.lane.pending).to.equal(3);
  });

  it("lets a bulk question leave although gets keep all readers busy, and then lets gets go first again", () => {
    const harness = new Harness();
    for (let i = 0; i < 4; i++) {
      harness.get();
      harness.tick();
    }
    harness.askTree();
    harness.askTree();
    const answerAmidGets = (messages: number): void => {
      for (let i = 0; i < messages; i++) {
        if (harness.lane.pending + harness.answers.length < 7) harness.get();
        harness.answer(0);
      }
    };
    answerAmidGets(10);
    expect(harness.answers).to.deep.equal([]);
    answerAmidGets(12);
    expect(harness.answers).to.deep.equal(["read"]);
  });

  it("fails bulk questions that a reader leaves unanswered, and drops the answers when they come", () => {
    const harness = new Harness({ readers: 1 });
    harness.askTree();
    harness.askTree();
    harness.tick();
    harness.timeIsUp();
    expect(harness.answers).to.deep.equal(["failed", "failed"]);
    expect(harness.lane.pending).to.equal(0);
    harness.answer(0);
    expect(harness.answers).to.deep.equal(["failed", "failed"]);
    expect(harness.corrupt).to.deep.equal([]);
    harness.askTree();
    harness.tick();
    harness.answer(0);
    expect(harness.answers).to.deep.equal(["failed", "failed", "read"]);
    expect([harness.lane.pending, harness.timers.size]).to.deep.equal([0, 0]);
  });

  it("sends gets past a reader that leaves a question unanswered, and keeps the tree from the other one", () => {
    const harness = new Harness();
    harness.askTree();
    harness.tick();
    harness.timeIsUp();
    const hanging = harness.waiting().findIndex(([first]) => first === "records");
    for (let i = 0; i < 2; i++) {
      harness.get();
      harness.tick();
    }
    harness.askTree();
    harness.tick();
    expect(harness.waiting()[hanging]).to.deep.equal(["records"]);
    expect(harness.waiting()[1 - hanging]).to.deep.equal(["gets", "gets"]);
    harness.answer(hanging);
    expect(harness.waiting().flat()).to.include("records");
    expect(harness.answers).to.deep.equal(["failed"]);
  });

  it("asks again what a reader has left unanswered, before what came later", () => {
    const harness = new Harness({ readers: 1 });
    const answered: string[] = [];
    const ask = (name: string): void =>
      harness.lane.submit({ ...keyNamed(name), want: "digest" }, () => void answered.push(name));
    for (const name of ["a", "b", "c"]) ask(name);
    harness.tick();
    const reader = harness.readers[0]!;
    const answerFirst = (): void => {
      reader.far.post(
        encodeAnswers({ dataRowsCorrupt: 0, hintRowsCorrupt: 0, reads: [{ status: "not_found" }] }),
      );
      reader.near.deliver();
      harness.tick();
    };
    answerFirst();
    ask("d");
    for (let i = 0; i < 3; i++) answerFirst();
    expect([answered, harness.lane.pending]).to.deep.equal([["a", "b", "c", "d"], 0]);
  });

  it("reports the corrupt rows that an answer names", () => {
    const harness = new Harness();
    harness.askTree();
    harness.tick();
    harness.answer(harness.waiting().findIndex((messages) => messages.length > 0));
    expect(harness.corrupt).to.deep.equal([2]);
  });

  it("refuses bulk questions beyond its bound, and answers all when it fails", () => {
    const harness = new Harness({ maxQueries: 2 });
    harness.askTree();
    harness.askTree();
    harness.tick();
    harness.askTree();
    expect(harness.answers).to.deep.equal(["failed"]);
    harness.lane.fail("the reader died");
    expect(harness.answers).to.deep.equal(["failed", "failed", "failed"]);
    expect(harness.lane.pending).to.equal(0);
  });
});
