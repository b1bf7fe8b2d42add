import { expect } from "chai";
import fc from "fast-check";
import { MalformedBytes } from "../../../../../node/core/codec/bytes.ts";
import { decode, encode, type Shape } from "../../../../../node/core/codec/codec.ts";
import { LEAF_COUNT } from "../../../../../node/core/ports/replica-store.ts";
import {
  type BulkAnswers,
  bulkAnswerShapes,
  type BulkKind,
  commandShape,
  questionShape,
  type ReaderQuestion,
  type WriteCommand,
  type WriterReply,
  writerReplyShape,
  writesShape,
} from "../../../../../node/core/storage/messages.ts";
import { parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { anyText } from "../codec/any-text.ts";
import { sealedRow } from "../version/arbitrary-sealed-row.ts";
import { keyNamed, OWNER_A, OWNER_B, writeOf } from "./sample-writes.ts";

const sixteen = fc.uint8Array({ minLength: 16, maxLength: 16 });
const after = fc.option(sixteen, { nil: undefined });
const leaf = fc.nat(LEAF_COUNT - 1);
const status = fc.constant("read" as const);

const name = fc.uint8Array({ maxLength: 300 });
const content = fc.constantFrom("records" as const, "outlines" as const, "digests" as const);
const want = fc.constantFrom("record" as const, "digest" as const);
const get = fc.record({ position: sixteen, bucket: name, key: name, want });

const question: fc.Arbitrary<ReaderQuestion> = fc.oneof(
  fc.record({ kind: fc.constant("gets" as const), queries: fc.array(get) }),
  fc.record({
    kind: fc.constant("hints" as const),
    query: fc.record({
      owner: fc.constant(OWNER_A),
      after,
      limits: fc.record({ rows: fc.nat(), bytes: fc.nat() }),
    }),
  }),
  fc.record({ kind: fc.constant("roots" as const), query: fc.nat(65_536) }),
  fc.record({
    kind: fc.constant("leaves" as const),
    query: fc.record({ first: leaf, count: fc.nat(1_024) }),
  }),
  fc.record({
    kind: fc.constant("rows" as const),
    query: fc.record({ leaves: fc.array(leaf), after, maxRows: fc.nat() }),
  }),
  fc.record({
    kind: fc.constant("records" as const),
    query: fc.record({ positions: fc.array(sixteen), maxBytes: fc.nat() }),
  }),
  fc.record({ kind: fc.constant("verify" as const), query: fc.record({ after, maxRows: fc.nat() }) }),
  fc.record({
    kind: fc.constant("sealable" as const),
    query: fc.record({
      after: sixteen,
      before: fc.uint8Array({ maxLength: 17 }),
      maxRows: fc.nat(),
      overMs: fc.nat(),
    }),
  }),
  fc.record({
    kind: fc.constant("page" as const),
    query: fc.record({
      ranges: fc.array(fc.record({ after: sixteen, through: sixteen, content })),
      bucket: fc.option(name, { nil: undefined }),
      prefix: name,
      maxRows: fc.nat(),
      maxBytes: fc.nat(),
    }),
  }),
);

const answers: { readonly [K in BulkKind]: fc.Arbitrary<BulkAnswers[K]> } = {
  tombstones: fc.record({ status, count: fc.nat() }),
  hints: fc.record({
    status,
    hints: fc.array(
      fc.record({
        position: sixteen,
        digest: sixteen,
        record: fc.option(fc.uint8Array(), { nil: undefined }),
      }),
    ),
    rotten: fc.array(
      fc.record({ position: sixteen, database: fc.constantFrom("data" as const, "hints" as const) }),
    ),
    next: after,
  }),
  roots: fc.record({ status, partitions: fc.array(fc.record({ root: sixteen, keys: fc.nat() })) }),
  leaves: fc.record({
    status,
    leaves: fc.array(fc.record({ leaf, hash: sixteen })),
    rootsWrong: fc.array(leaf),
  }),
  rows: fc.record({ status, rows: fc.array(fc.record({ position: sixteen, digest: sixteen })), next: after }),
  records: fc.record({
    status,
    rows: fc.array(fc.record({ position: sixteen, digest: sixteen, record: fc.uint8Array() })),
    positionsRead: fc.nat(),
    corrupt: fc.array(sixteen),
  }),
  verify: fc.record({
    status,
    rowsChecked: fc.nat(),
    corrupt: fc.array(sixteen),
    leavesWrong: fc.array(leaf),
    mislisted: fc.array(sixteen),
    next: after,
  }),
  sealable: fc.record({ status, rows: fc.array(sealedRow), next: after }),
  page: fc.record({
    status,
    rows: fc.array(
      fc.record({
        position: sixteen,
        digest: sixteen,
        bucket: name,
        key: name,
        record: fc.option(name, { nil: undefined }),
      }),
    ),
    through: after,
    corrupt: fc.array(sixteen),
  }),
};

describe("questions to a reader thread", () => {
  it("are read as they were written, in messages of the announced size", () => {
    fc.assert(
      fc.property(question, (asked) => {
        const message = encode(questionShape, asked);
        expect(message.buffer.byteLength, "the buffer never grew").to.equal(questionShape.maxBytes(asked));
        expect(decode(questionShape, message)).to.deep.equal(asked);
      }),
    );
  });

  it("are refused if they are cut short or of another kind", () => {
    const message = encode(questionShape, { kind: "leaves", query: { first: 300, count: 5 } });
    expect(() => decode(questionShape, message.subarray(0, -1))).to.throw(MalformedBytes);
    expect(() => decode(questionShape, Uint8Array.of(99, ...message.subarray(1)))).to.throw(MalformedBytes);
  });
});

describe("answers of a reader thread", () => {
  for (const kind of Object.keys(answers) as BulkKind[]) {
    it(`are read as they were written: ${kind}, and why there is nothing`, () => {
      const shape = bulkAnswerShapes[kind] as Shape<BulkAnswers[BulkKind]>;
      fc.assert(
        fc.property(answers[kind] as fc.Arbitrary<BulkAnswers[BulkKind]>, (answer) => {
          expect(decode(shape, encode(shape, answer))).to.deep.equal(answer);
        }),
      );
      const failed = { status: "failed", message: "bad sector" } as const;
      expect(decode(shape, encode(shape, failed))).to.deep.equal(failed);
    });
  }
});

const bytes = fc.uint8Array({ maxLength: 300 });
const owners = fc.subarray([OWNER_A, OWNER_B]);
const position = fc.uint8Array({ minLength: 16, maxLength: 16 });

const dot = fc.integer({ min: 1 }).map((n) => ({ actor: parseActorId("00000000000000aa#3"), n }));
const time = fc.oneof(fc.constant(Infinity), fc.nat());
const sometimes = <T extends object>(more: fc.Arbitrary<T>): fc.Arbitrary<T | object> =>
  fc.oneof(more, fc.constant({}));

const coordinate: fc.Arbitrary<WriteCommand> = fc
  .record({
    position,
    bucket: bytes,
    key: bytes,
    seen: bytes,
    seenUntilMs: time,
    isLww: fc.boolean(),
    tombstone: fc.boolean(),
    expiry: fc.option(fc.record({ expiresAtMs: time, renewableUntilMs: time }), { nil: undefined }),
    value: bytes,
    contentType: anyText(10),
    modifiedMs: fc.maxSafeNat(),
    originMs: fc.option(fc.maxSafeNat(), { nil: undefined }),
    requestId: anyText(10),
    hintFor: owners,
  })
  .map((write) => (write.tombstone ? { ...write, expiry: undefined } : write))
  .chain((write) =>
    sometimes(fc.record({ dot, mintBeforeMs: fc.integer({ min: 1 }) })).map((more) => ({
      ...write,
      ...more,
    })),
  )
  .map((write) => ({ kind: "coordinate", write }));
const store: fc.Arbitrary<WriteCommand> = fc
  .record({ position, record: bytes, hintFor: owners })
  .chain((copy) => sometimes(fc.constant({ rewrite: true })).map((more) => ({ ...copy, ...more })))
  .map((incoming) => ({ kind: "store", incoming }));

const mark: fc.Arbitrary<WriteCommand> = fc
  .record({ position, owners })
  .map((missed) => ({ kind: "mark", missed }));
const id = fc.stringMatching(/^[0-9a-f]{16}$/);
const identity: fc.Arbitrary<WriteCommand> = fc
  .record({
    storeId: id,
    lostStores: fc.array(id, { maxLength: 4 }),
    recovering: fc.boolean(),
    hasLocalEvidence: fc.boolean(),
  })
  .map((kept) => ({ kind: "identity", identity: kept }));

const sweep = fc
  .record({ overMs: fc.maxSafeNat(), maxRows: fc.nat() })
  .map((asked): WriteCommand => ({ kind: "sweep", sweep: asked }));
const reread = fc.nat(2 ** 18 - 1).map((index): WriteCommand => ({ kind: "reread", leaf: index }));
const digest = fc.uint8Array({ minLength: 16, maxLength: 16 });
const dropped = fc.record({ position, digest, isUnread: fc.boolean() });
const drop = fc.array(dropped, { maxLength: 5 }).map((rows): WriteCommand => ({ kind: "drop", rows }));
const rows = fc.array(sealedRow, { maxLength: 5 });
const since = fc.option(fc.record({ life: id, at: fc.nat() }), { nil: undefined });
const seal = fc.oneof(
  rows.map((sealed): WriteCommand => ({ kind: "seal", rows: sealed })),
  fc.record({ rows, since }).map((asked): WriteCommand => ({ kind: "ask_sealed", question: asked })),
);

describe("writes", () => {
  it("are read as they were written, in messages of the announced size", () => {
    const any = fc.oneof(coordinate, store, mark, identity, reread, drop, seal, sweep);
    const commands = fc.array(any, { maxLength: 20 });
    fc.assert(
      fc.property(fc.maxSafeNat(), commands, (firstCall, list) => {
        const size = list.reduce((sum, command) => sum + commandShape.maxBytes(command), 0);
        const message = encode(writesShape, { firstCall, commands: list });
        expect(message.buffer.byteLength, "the buffer never grew").to.equal(16 + size);
        expect(decode(writesShape, message)).to.deep.equal({ firstCall, commands: list });
      }),
    );
  });

  it("are copied, so that the message can be given away", () => {
    const write = writeOf("cart", "value");
    const message = encode(writesShape, { firstCall: 0, commands: [{ kind: "coordinate", write }] });
    expect(message.buffer).to.not.equal(write.value.buffer);
  });

  it("are refused if they are cut short", () => {
    const incoming = { ...keyNamed("cart"), record: new Uint8Array(9), hintFor: [] };
    const message = encode(writesShape, { firstCall: 0, commands: [{ kind: "store", incoming }] });
    expect(() => decode(writesShape, message.subarray(0, -1))).to.throw(MalformedBytes);
  });
});

describe("the writer's replies", () => {
  const failed = { ok: false, code: "too_many_siblings", message: "101 siblings" } as const;
  const sent = (reply: WriterReply): WriterReply => decode(writerReplyShape, encode(writerReplyShape, reply));

  it("survive the pipe as merged records and refusals", () => {
    const merged = [
      {
        call: 5,
        result: {
          ok: true,
          dot: { actor: parseActorId("00000000000000aa#3"), n: 7 },
          record: new Uint8Array([1, 2, 3]),
        } as const,
      },
      { call: 6, result: failed },
    ];
    const reply = { kind: "merged", merged } as const;
    expect(sent(reply)).to.deep.equal(reply);
  });

  it("survive the pipe as runs of settled writes with the facts of their batch", () => {
    const batch = {
      writes: 9,
      bytes: 1_000,
      durationMs: 1.25,
      rowsAdded: { data: 3, hints: -1, markers: -2, hintsByOwner: new Map([["owner", -2]]) },
      rowsCounted: {
        data: 0,
        hints: { hints: 4, markers: 1, hintsByOwner: new Map([["owner", 4]]) },
      },
      rowsDisplaced: { data: 0, hints: undefined },
      dataRowsCorrupt: 1,
      hintRowsCorrupt: 2,
      areRowsRestored: true,
      retriesDropped: 2,
      hintsRefused: 3,
      hintBytes: 5_000_000_000,
      failure: { code: "disk_full", message: "no space" },
      at: { storeId: "00000000000000aa", runId: "00000000000000bb", sequence: 5_000_000_000 },
    };
    const runs = [
      { firstCall: 0, count: 8, result: { ok: true } as const },
      { firstCall: 8, count: 1, result: failed },
    ];
    const reply = { kind: "settled", batch, runs } as const;
    expect(sent(reply)).to.deep.equal(reply);
    const rowsCounted = { data: undefined, hints: undefined };
    const fine = { ...reply, batch: { ...batch, hintBytes: undefined, failure: undefined, rowsCounted } };
    expect(sent(fine)).to.deep.equal(fine);
  });
});
