import { expect } from "chai";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import {
  bulkMessageCodec,
  encodeGetsResponse,
  readerRequestCodec,
} from "../../../../../node/core/storage/messages.ts";
import { createBulkRequest, ReadQueue } from "../../../../../node/core/storage/queues.ts";
import { PipePair } from "./pipe-pair.ts";
import { keyNamed, OWNER_A } from "../../../../support/virtual/sample-writes.ts";

class Harness {
  readonly readers: PipePair[];
  readonly queue: ReadQueue;
  readonly corrupt: number[] = [];
  readonly timers = new Set<() => void>();
  /** The statuses of the responses to Merkle tree requests, in order. */
  readonly statuses: string[] = [];
  nowMs = 0;
  #soon: (() => void)[] = [];

  constructor({ readers = 2, maxQueries = 10 } = {}) {
    this.readers = Array.from({ length: readers }, () => new PipePair());
    this.queue = new ReadQueue({
      pipes: this.readers.map(({ main }) => main),
      clock: { monotonicMs: () => this.nowMs, wallMs: () => 0 },
      timers: { after: (_, run) => this.#after(run), soon: (run) => void this.#soon.push(run) },
      limits: { maxQueries, maxMessagesPerReader: 2, maxBulkWaitMs: 30_000 },
      onCorrupt: ({ dataRowsCorrupt }) => void this.corrupt.push(dataRowsCorrupt),
      hasHintRows: () => false,
    });
  }

  #after(run: () => void): () => void {
    this.timers.add(run);
    return () => void this.timers.delete(run);
  }

  /** Fires all timers, as if 30 s had passed. */
  fireTimers(): void {
    for (const run of this.timers) run();
    this.timers.clear();
    this.tick();
  }

  tick(): void {
    for (const run of this.#soon.splice(0)) run();
  }

  get(): void {
    this.queue.submit({ ...keyNamed("cart"), want: "record" }, () => undefined);
  }

  requestTree(): void {
    const query = { positions: [], maxBytes: 1 };
    this.queue.submitBulk(createBulkRequest("records", query, (read) => this.statuses.push(read.kind)));
  }

  requestHints(): void {
    const query = { owner: OWNER_A, after: undefined, limits: { rows: 1, bytes: 1 } };
    this.queue.submitBulk(createBulkRequest("hints", query, () => undefined));
  }

  scan(): void {
    const query = {
      ranges: [],
      bucket: undefined,
      prefix: new Uint8Array(0),
      withItems: false,
      maxRows: 1,
      maxBytes: 1,
    };
    this.queue.submitBulk(createBulkRequest("page", query, () => undefined));
  }

  /** The kinds of the messages queued at each reader. */
  queued(): string[][] {
    return this.readers.map(({ worker }) =>
      worker.queued.map((message) => decode(readerRequestCodec, message).kind),
    );
  }

  /** Makes the reader respond to its oldest message. */
  respond(reader: number): void {
    const { main, worker } = this.readers[reader]!;
    const [message] = worker.queued.splice(0, 1);
    const isTree = decode(readerRequestCodec, message!).kind === "records";
    const corrupt = [new Uint8Array(16), new Uint8Array(16)];
    const records = { kind: "read", rows: [], positionsRead: 2, corrupt } as const;
    const gets = {
      dataRowsCorrupt: 0,
      hintRowsCorrupt: 0,
      undecodable: [],
      reads: [{ kind: "not_found" }],
    } as const;
    worker.post(
      isTree
        ? encode(bulkMessageCodec("records"), { response: records, undecodable: [] })
        : encodeGetsResponse(gets),
    );
    main.deliver();
    this.tick();
  }
}

describe("ReadQueue", () => {
  it("reports how long a get has waited for its reader, but not a scan", () => {
    const harness = new Harness();
    harness.scan();
    harness.tick();
    harness.nowMs = 100;
    harness.get();
    harness.tick();
    harness.nowMs = 130;
    expect(harness.queue.oldestAgeMs()).to.equal(30);
    harness.respond(1);
    expect(harness.queue.oldestAgeMs()).to.equal(0);
  });

  it("never queues a get behind a scan page", () => {
    const harness = new Harness();
    harness.scan();
    harness.tick();
    for (let i = 0; i < 3; i++) {
      harness.get();
      harness.tick();
    }
    expect(harness.queued()).to.deep.equal([["page"], ["gets", "gets"]]);
    harness.respond(1);
    expect(harness.queued()).to.deep.equal([["page"], ["gets", "gets"]]);
  });

  it("sends Merkle tree requests after the gets and hint queries of the same tick", () => {
    const harness = new Harness({ readers: 1 });
    harness.requestTree();
    harness.requestHints();
    harness.get();
    harness.tick();
    expect(harness.queued()).to.deep.equal([["gets", "records"]]);
    const other = new Harness();
    other.requestHints();
    other.requestTree();
    other.get();
    other.tick();
    expect(other.queued().flat().sort()).to.deep.equal(["gets", "hints", "records"]);
  });

  it("keeps at most one Merkle tree request in flight, so that a reader stays free for gets", () => {
    const harness = new Harness();
    harness.requestTree();
    harness.scan();
    harness.requestTree();
    harness.tick();
    expect(harness.queued().flat()).to.deep.equal(["records"]);
    harness.requestHints();
    harness.tick();
    expect(harness.queued().flat().sort()).to.deep.equal(["hints", "records"]);
    const reader = harness.queued().findIndex(([first]) => first === "records");
    harness.respond(reader);
    expect(harness.queued().flat().sort()).to.deep.equal(["hints", "page"]);
    expect(harness.statuses).to.deep.equal(["read"]);
    expect(harness.queue.pending).to.equal(3);
  });

  it("sends a bulk request eventually even if gets keep all readers busy, then prioritizes gets again", () => {
    const harness = new Harness({ readers: 1 });
    for (let i = 0; i < 4; i++) {
      harness.get();
      harness.tick();
    }
    harness.requestTree();
    harness.requestTree();
    const respondAmidGets = (messages: number): void => {
      for (let i = 0; i < messages; i++) {
        if (harness.queue.pending + harness.statuses.length < 7) harness.get();
        harness.respond(0);
      }
    };
    respondAmidGets(10);
    expect(harness.statuses).to.deep.equal([]);
    respondAmidGets(12);
    expect(harness.statuses).to.deep.equal(["read"]);
  });

  it("fails bulk requests that time out, and discards their late responses", () => {
    const harness = new Harness({ readers: 1 });
    harness.requestTree();
    harness.requestTree();
    harness.tick();
    harness.fireTimers();
    expect(harness.statuses).to.deep.equal(["failed", "failed"]);
    expect(harness.queue.pending).to.equal(0);
    harness.respond(0);
    expect(harness.statuses).to.deep.equal(["failed", "failed"]);
    expect(harness.corrupt).to.deep.equal([]);
    harness.requestTree();
    harness.tick();
    harness.respond(0);
    expect(harness.statuses).to.deep.equal(["failed", "failed", "read"]);
    expect([harness.queue.pending, harness.timers.size]).to.deep.equal([0, 0]);
  });

  it("routes gets around a hung reader, and sends no Merkle tree request to the other reader", () => {
    const harness = new Harness();
    harness.requestTree();
    harness.tick();
    harness.fireTimers();
    const hungReader = harness.queued().findIndex(([first]) => first === "records");
    for (let i = 0; i < 2; i++) {
      harness.get();
      harness.tick();
    }
    harness.requestTree();
    harness.tick();
    expect(harness.queued()[hungReader]).to.deep.equal(["records"]);
    expect(harness.queued()[1 - hungReader]).to.deep.equal(["gets", "gets"]);
    harness.respond(hungReader);
    expect(harness.queued().flat()).to.include("records");
    expect(harness.statuses).to.deep.equal(["failed"]);
  });

  it("resends the gets that a reader did not serve, ahead of newer ones", () => {
    const harness = new Harness({ readers: 1 });
    const completed: string[] = [];
    const submit = (name: string): void =>
      harness.queue.submit({ ...keyNamed(name), want: "digest" }, () => void completed.push(name));
    for (const name of ["a", "b", "c"]) submit(name);
    harness.tick();
    const reader = harness.readers[0]!;
    const respondToFirst = (): void => {
      reader.worker.post(
        encodeGetsResponse({
          dataRowsCorrupt: 0,
          hintRowsCorrupt: 0,
          undecodable: [],
          reads: [{ kind: "not_found" }],
        }),
      );
      reader.main.deliver();
      harness.tick();
    };
    respondToFirst();
    submit("d");
    for (let i = 0; i < 3; i++) respondToFirst();
    expect([completed, harness.queue.pending]).to.deep.equal([["a", "b", "c", "d"], 0]);
  });

  it("reports the corrupt rows listed in a response", () => {
    const harness = new Harness();
    harness.requestTree();
    harness.tick();
    harness.respond(harness.queued().findIndex((messages) => messages.length > 0));
    expect(harness.corrupt).to.deep.equal([2]);
  });

  it("rejects bulk requests beyond its limit, and fails all pending ones when it fails", () => {
    const harness = new Harness({ maxQueries: 2 });
    harness.requestTree();
    harness.requestTree();
    harness.tick();
    harness.requestTree();
    expect(harness.statuses).to.deep.equal(["failed"]);
    harness.queue.fail("the reader died");
    expect(harness.statuses).to.deep.equal(["failed", "failed", "failed"]);
    expect(harness.queue.pending).to.equal(0);
  });
});
