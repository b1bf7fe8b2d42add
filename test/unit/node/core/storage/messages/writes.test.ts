import { decode, encode } from "../../../../../../node/core/bytes/message-shape.ts";
import {
  commandShape,
  type WriteCommand,
  writesShape,
} from "../../../../../../node/core/storage/messages/writes.ts";
import {
  type WriterReply,
  writerReplyShape,
} from "../../../../../../node/core/storage/messages/write-replies.ts";
import { anyText } from "../../bytes/any-text.ts";
import { keyNamed, OWNER_A, OWNER_B, writeOf } from "../sample-writes.ts";
import { expect } from "chai";
import fc from "fast-check";
import { MalformedBytes } from "../../../../../../node/core/bytes/byte-reader.ts";
import { sealedRow } from "../../version/arbitrary-sealed-row.ts";
import { parseActorId } from "../../../../../../node/core/version/vector-clock.ts";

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
    isLatest: fc.boolean(),
    tombstone: fc.boolean(),
    expiry: fc.option(fc.record({ expiresAtMs: time, renewableUntilMs: time }), { nil: undefined }),
    value: bytes,
    contentType: anyText(10),
    modifiedMs: fc.maxSafeNat(),
    originMs: fc.option(fc.maxSafeNat(), { nil: undefined }),
    requestId: anyText(10),
    keptFor: owners,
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
  .record({ position, record: bytes, keptFor: owners })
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

const count = fc.constant<WriteCommand>({ kind: "count_tombstones" });
const sweep = fc
  .record({ overMs: fc.maxSafeNat(), rowsMax: fc.nat() })
  .map((asked): WriteCommand => ({ kind: "sweep", sweep: asked }));
const reread = fc.nat(2 ** 18 - 1).map((leaf): WriteCommand => ({ kind: "reread", leaf }));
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
    const any = fc.oneof(coordinate, store, mark, identity, count, reread, drop, seal, sweep);
    const commands = fc.array(any, { maxLength: 20 });
    fc.assert(
      fc.property(fc.maxSafeNat(), commands, (firstCall, list) => {
        const size = list.reduce((sum, command) => sum + commandShape.bytesMax(command), 0);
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
    const incoming = { ...keyNamed("cart"), record: new Uint8Array(9), keptFor: [] };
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
      tombstones: { count: 5_000_000_000, inDoubt: true },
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
