import {
  bool,
  byteString,
  list,
  literal,
  md5,
  oneOf,
  optional,
  type Shape,
  struct,
  text,
  type TypeOf,
  varint,
} from "../../bytes/message-shape.ts";
import { pointShape, type StorePoint } from "../../bytes/store-point.ts";
import type { TombstoneCount } from "../../ports/database.ts";
import type { StoreFailureCode } from "../../ports/replica-store.ts";
import { RECORD_BYTES_MAX } from "../../version/record-codec.ts";
import { markShape } from "../../version/sealed-record.ts";
import { dotShape } from "../../version/vector-clock-codec.ts";
import type { RowCounts, RowRecount } from "../row-counts.ts";

const TEXT_BYTES_MAX = 64 * 1024;

const refused = struct({
  ok: literal(false),
  code: text<StoreFailureCode>(64),
  message: text(TEXT_BYTES_MAX),
});

/** Whether the write is on stable storage; see `Stored`. The batch says at which point. */
const settled = oneOf({ stored: struct({ ok: literal(true) }), refused }, ({ ok }) =>
  ok ? "stored" : "refused",
);

/** See `Merged`. */
const merged = oneOf(
  {
    accepted: struct({ ok: literal(true), dot: dotShape, record: byteString(RECORD_BYTES_MAX) }),
    refused,
  },
  ({ ok }) => (ok ? "accepted" : "refused"),
);

/** Changes of a number have a sign: 0, −1, 1, −2, … are 0, 1, 2, 3, … */
const signed: Shape<number> = {
  write: (writer, value) => writer.varint(value < 0 ? -2 * value - 1 : 2 * value),
  read: (reader) => {
    const value = reader.varint();
    return value % 2 === 0 ? value / 2 : -(value + 1) / 2;
  },
  bytesMax: varint.bytesMax,
};

const milliseconds: Shape<number> = {
  write: (writer, value) => writer.varint(Math.round(value * 1_000)),
  read: (reader) => reader.varint() / 1_000,
  bytesMax: varint.bytesMax,
};

const ownerCounts = list(struct({ owner: text(TEXT_BYTES_MAX), count: signed }), Infinity);
const countByOwner: Shape<ReadonlyMap<string, number>> = {
  write: (writer, counts) =>
    ownerCounts.write(
      writer,
      [...counts].map(([owner, count]) => ({ owner, count })),
    ),
  read: (reader) => new Map(ownerCounts.read(reader).map(({ owner, count }) => [owner, count])),
  bytesMax: (counts) => 8 + 64 * counts.size,
};

const hintCounts = { hints: signed, markers: signed, hintsByOwner: countByOwner };

export interface BatchFacts {
  readonly writes: number;
  readonly bytes: number;
  readonly durationMs: number;
  /** Change of the number of rows; negative if there are fewer now. 0 for a database whose commit failed. */
  readonly rowsAdded: RowCounts;
  /** New totals that replace the sums; undefined for a database that was not counted again. */
  readonly rowsCounted: RowRecount;
  readonly rowsDisplaced: RowsDisplaced;
  /** Rows that failed their check. */
  readonly dataRowsCorrupt: number;
  readonly hintRowsCorrupt: number;
  /** True if rows that no command wrote may now read differently (CacheableStore.onRowsRestored). */
  readonly areRowsRestored: boolean;
  /** Retries whose first attempts had been replaced (writer/hidden-retries.ts). */
  readonly retriesDropped: number;
  /** Copies and markers for other owners that were refused, because hints.db is at its limit. */
  readonly hintsRefused: number;
  /** Bytes in use in hints.db; undefined if the batch did not touch it. */
  readonly hintBytes: number | undefined;
  /** The tombstones as of the last commit. */
  readonly tombstones: TombstoneCount;
  /** Why the batch failed; undefined if it was committed. */
  readonly failure: { readonly code: string; readonly message: string } | undefined;
  /** The last commit of data.db. */
  readonly at: StorePoint;
}

/** Rows whose position a later row took when the indexes were rebuilt; undefined if they were not. */
export interface RowsDisplaced {
  readonly data: number | undefined;
  readonly hints: number | undefined;
}

const batchShape: Shape<BatchFacts> = struct({
  writes: varint,
  bytes: varint,
  durationMs: milliseconds,
  rowsAdded: struct({ data: signed, ...hintCounts }),
  rowsCounted: struct({ data: optional(varint), hints: optional(struct(hintCounts)) }),
  rowsDisplaced: struct({ data: optional(varint), hints: optional(varint) }),
  dataRowsCorrupt: varint,
  hintRowsCorrupt: varint,
  areRowsRestored: bool,
  retriesDropped: varint,
  hintsRefused: varint,
  hintBytes: optional(varint),
  tombstones: struct({ count: varint, inDoubt: bool }),
  failure: optional(struct({ code: text(64), message: text(TEXT_BYTES_MAX) })),
  at: pointShape,
});

/** Consecutive calls with the same result. */
export type SettledRun = TypeOf<typeof runShape>;
const runShape = struct({ firstCall: varint, count: varint, result: settled });

/**
 * The writer thread answers in two waves. "merged" carries the records of coordinated writes before they are
 * committed. "settled" says for every write of a batch whether it is on stable storage, and what the commit
 * cost. If the commit succeeded, "answered" comes right before "settled". It carries the results that some
 * commands have besides.
 */
export type WriterReply = TypeOf<typeof writerReplyShape>;
export const writerReplyShape = oneOf(
  {
    merged: struct({
      kind: literal("merged"),
      merged: list(struct({ call: varint, result: merged }), Infinity),
    }),
    answered: struct({
      kind: literal("answered"),
      answers: list(struct({ call: varint, answer: byteString(TEXT_BYTES_MAX) }), Infinity),
    }),
    settled: struct({ kind: literal("settled"), batch: batchShape, runs: list(runShape, Infinity) }),
  },
  ({ kind }) => kind,
);

/** What "answered" carries for the two commands of a seal round: `SealedAnswer` and `Sealing`. */
export const sealedAnswerShape = struct({ covered: list(bool, Infinity), mark: markShape });
export const sealingShape = struct({ dropped: varint, pruned: varint });
/** The same for a sweep: `Swept`. */
export const sweptShape = struct({ removed: list(md5, Infinity), isDone: bool });
