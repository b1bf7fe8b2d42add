import { expect } from "chai";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import { bulkAnswerShapes, encodeAnswers, questionShape } from "../../../../../node/core/storage/messages.ts";
import { bulkQuestion, ReadLane } from "../../../../../node/core/storage/queues.ts";
import { PipePair } from "./pipe-pair.ts";
import { keyNamed, OWNER_A } from "./sample-writes.ts";

class Rig {
  readonly readers: PipePair[];
  readonly lane: ReadLane;
  readonly corrupt: number[] = [];
  readonly timers = new Set<() => void>();
  /** Answers to questions about the tree, in order. */
  readonly answers: string[] = [];
  #soon: (() => void)[] = [];

  constructor({ readers = 2, queriesMax = 10 } = {}) {
    this.readers = Array.from({ length: readers }, () => new PipePair());
    this.lane = new ReadLane({
      pipes: this.readers.map(({ near }) => near),
      timers: { after: (_, run) => this.#after(run), soon: (run) => void this.#soon.push(run) },
      limits: { queriesMax, messagesPerReaderMax: 2, bulkWaitMsMax: 30_000 },
      onCorrupt: ({ dataRowsCorrupt }) => void this.corrupt.push(dataRowsCorrupt),
    });
  }

  #after(run: () => void): () => void {
    this.timers.add(run);
    return () => void this.timers.delete(run);
  }

  /** Thirty seconds pass. */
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
    const query = { positions: [], bytesMax: 1 };
    this.lane.submitBulk(bulkQuestion("records", query, (read) => this.answers.push(read.status)));
  }

  askHints(): void {
    const query = { owner: OWNER_A, after: undefined, limits: { rows: 1, bytes: 1 } };
    this.lane.submitBulk(bulkQuestion("hints", query, () => undefined));
  }

  scan(): void {
    const query = { ranges: [], bucket: undefined, prefix: new Uint8Array(0), rowsMax: 1, bytesMax: 1 };
    this.lane.submitBulk(bulkQuestion("page", query, () => undefined));
  }

  /** The kinds of the messages that wait at each reader. */
  waiting(): string[][] {
    return this.readers.map(({ far }) => far.waiting.map((message) => decode(questionShape, message).kind));
  }

  /** The reader answers its oldest message. */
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
    const rig = new Rig();
    rig.scan();
    rig.tick();
    for (let i = 0; i < 3; i++) {
      rig.get();
      rig.tick();
    }
    expect(rig.waiting()).to.deep.equal([["page"], ["gets", "gets"]]);
    rig.answer(1);
    expect(rig.waiting()).to.deep.equal([["page"], ["gets", "gets"]]);
  });

  it("sends questions about the tree after queries and hints of the same tick", () => {
    const rig = new Rig({ readers: 1 });
    rig.askTree();
    rig.askHints();
    rig.get();
    rig.tick();
    expect(rig.waiting()).to.deep.equal([["gets", "records"]]);
    const other = new Rig();
    other.askHints();
    other.askTree();
    other.get();
    other.tick();
    expect(other.waiting().flat().sort()).to.deep.equal(["gets", "hints", "records"]);
  });

  it("has one question about the tree under way at a time, so that a reader stays free for gets", () => {
    const rig = new Rig();
    rig.askTree();
    rig.scan();
    rig.askTree();
    rig.tick();
    expect(rig.waiting().flat()).to.deep.equal(["records"]);
    rig.askHints();
    rig.tick();
    expect(rig.waiting().flat().sort()).to.deep.equal(["hints", "records"]);
    const reader = rig.waiting().findIndex(([first]) => first === "records");
    rig.answer(reader);
    expect(rig.waiting().flat().sort()).to.deep.equal(["hints", "page"]);
    expect(rig.answers).to.deep.equal(["read"]);
    expect(rig.lane.pending).to.equal(3);
  });

  it("lets a bulk question leave although gets keep all readers busy, and then lets gets go first again", () => {
    const rig = new Rig();
    for (let i = 0; i < 4; i++) {
      rig.get();
      rig.tick();
    }
    rig.askTree();
    rig.askTree();
    const answerAmidGets = (messages: number): void => {
      for (let i = 0; i < messages; i++) {
        if (rig.lane.pending + rig.answers.length < 7) rig.get();
        rig.answer(0);
      }
    };
    answerAmidGets(10);
    expect(rig.answers).to.deep.equal([]);
    answerAmidGets(12);
    expect(rig.answers).to.deep.equal(["read"]);
  });

  it("fails bulk questions that a reader leaves unanswered, and drops the answers when they come", () => {
    const rig = new Rig({ readers: 1 });
    rig.askTree();
    rig.askTree();
    rig.tick();
    rig.timeIsUp();
    expect(rig.answers).to.deep.equal(["failed", "failed"]);
    expect(rig.lane.pending).to.equal(0);
    rig.answer(0);
    expect(rig.answers).to.deep.equal(["failed", "failed"]);
    expect(rig.corrupt).to.deep.equal([]);
    rig.askTree();
    rig.tick();
    rig.answer(0);
    expect(rig.answers).to.deep.equal(["failed", "failed", "read"]);
    expect([rig.lane.pending, rig.timers.size]).to.deep.equal([0, 0]);
  });

  it("sends gets past a reader that leaves a question unanswered, and keeps the tree from the other one", () => {
    const rig = new Rig();
    rig.askTree();
    rig.tick();
    rig.timeIsUp();
    const hanging = rig.waiting().findIndex(([first]) => first === "records");
    for (let i = 0; i < 2; i++) {
      rig.get();
      rig.tick();
    }
    rig.askTree();
    rig.tick();
    expect(rig.waiting()[hanging]).to.deep.equal(["records"]);
    expect(rig.waiting()[1 - hanging]).to.deep.equal(["gets", "gets"]);
    rig.answer(hanging);
    expect(rig.waiting().flat()).to.include("records");
    expect(rig.answers).to.deep.equal(["failed"]);
  });

  it("asks again what a reader has left unanswered, before what came later", () => {
    const rig = new Rig({ readers: 1 });
    const answered: string[] = [];
    const ask = (name: string): void =>
      rig.lane.submit({ ...keyNamed(name), want: "digest" }, () => void answered.push(name));
    for (const name of ["a", "b", "c"]) ask(name);
    rig.tick();
    const reader = rig.readers[0]!;
    const answerFirst = (): void => {
      reader.far.post(
        encodeAnswers({ dataRowsCorrupt: 0, hintRowsCorrupt: 0, reads: [{ status: "not_found" }] }),
      );
      reader.near.deliver();
      rig.tick();
    };
    answerFirst();
    ask("d");
    for (let i = 0; i < 3; i++) answerFirst();
    expect([answered, rig.lane.pending]).to.deep.equal([["a", "b", "c", "d"], 0]);
  });

  it("reports the corrupt rows that an answer names", () => {
    const rig = new Rig();
    rig.askTree();
    rig.tick();
    rig.answer(rig.waiting().findIndex((messages) => messages.length > 0));
    expect(rig.corrupt).to.deep.equal([2]);
  });

  it("refuses bulk questions beyond its bound, and answers all when it fails", () => {
    const rig = new Rig({ queriesMax: 2 });
    rig.askTree();
    rig.askTree();
    rig.tick();
    rig.askTree();
    expect(rig.answers).to.deep.equal(["failed"]);
    rig.lane.fail("the reader died");
    expect(rig.answers).to.deep.equal(["failed", "failed", "failed"]);
    expect(rig.lane.pending).to.equal(0);
  });
});
