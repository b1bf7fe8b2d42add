import { ByteReader, ByteWriter, MalformedBytes } from "../codec/bytes.ts";
import {
  bool,
  byteString,
  list,
  literal,
  md5,
  oneOf,
  optional,
  pointShape,
  sentence,
  type Shape,
  type StorePoint,
  struct,
  text,
  type TypeOf,
  varint,
} from "../codec/codec.ts";
import type { NodeId } from "../node-id.ts";
import type { HintBatch, SealableRead } from "../ports/node-store.ts";
import type {
  CoordinatedWrite,
  IncomingRecord,
  LeafRowsRead,
  LeavesRead,
  ReadError,
  RecordsRead,
  ReplicaQuery,
  ReplicaRead,
  RootsRead,
  StoreFailureCode,
  VerifyRead,
} from "../ports/replica-store.ts";
import { pageQueryShape, type PageRead, pageReadShape } from "../ports/scan.ts";
import { dotShape, readDot, MAX_RECORD_BYTES, writeDot } from "../version/codec.ts";
import { markShape, sealClockShape, sealedRowShape } from "../version/gc.ts";
import { type Expiry, timeShape } from "../version/record.ts";
import type { Dot } from "../version/vector-clock.ts";
import type { RowCounts, RowRecount } from "./rows.ts";

/**
 * The messages between the network thread and the storage threads. Both ends are the same build in one
 * process, so the formats are not versioned.
 *
 * One message to the writer carries all writes of an event loop iteration. Their call numbers are
 * consecutive, so only the first is sent. Each value is copied once, into the message, which is then
 * transferred rather than copied.
 */
const MAX_TEXT_BYTES = 64 * 1024;
const FIXED_BYTES = 112;
const OWNER_BYTES = 48;
/** Encodes an absent `startDeadlineMs`. A running clock never reads 0. */
const UNLIMITED = 0;
/** Limits the GC candidates in one command to a few milliseconds of the writer's time. */
export const MAX_SEALED_ROWS = 64;

const originShape = optional(varint);

/**
 * Handwritten, like `storeCodec`, because every put sends this on its coordinator and that on the other
 * replicas.
 */
const coordinateShape: Shape<{ readonly kind: "coordinate"; readonly write: CoordinatedWrite }> = {
  write: (writer, { write }) => {
    writeOwners(writer.raw(write.position), write.hintFor);
    writer.bytes(write.bucket).bytes(write.key).bytes(write.seen);
    const kind = write.tombstone ? TOMBSTONE : write.expiry === undefined ? 0 : EXPIRES;
    writer.u8(write.isLww === true ? kind | LATEST : kind).bytes(write.value);
    timeShape.write(writer, write.seenUntilMs ?? Infinity);
    if (write.expiry !== undefined && kind === EXPIRES) expiryShape.write(writer, write.expiry);
    writer.text(write.contentType).varint(write.modifiedMs).text(write.requestId);
    originShape.write(writer, write.originMs);
    writer.varint(write.mintBeforeMs ?? UNLIMITED).u8(write.dot === undefined ? 0 : 1);
    if (write.dot !== undefined) writeDot(writer, write.dot);
  },
  read: (reader) => {
    const position = reader.raw(16);
    const hintFor = readOwners(reader);
    const bucket = reader.bytes(MAX_TEXT_BYTES);
    const key = reader.bytes(MAX_TEXT_BYTES);
    const seen = reader.bytes(MAX_RECORD_BYTES);
    const flags = reader.u8();
    const kind = flags & ~LATEST;
    const write: CoordinatedWrite & { mintBeforeMs?: number; dot?: Dot } = {
      position,
      hintFor,
      bucket,
      key,
      seen,
      isLww: (flags & LATEST) !== 0,
      tombstone: kind === TOMBSTONE,
      value: reader.bytes(MAX_RECORD_BYTES),
      seenUntilMs: timeShape.read(reader),
      expiry: kind === EXPIRES ? expiryShape.read(reader) : undefined,
      contentType: reader.text(MAX_TEXT_BYTES),
      modifiedMs: reader.varint(),
      requestId: reader.text(MAX_TEXT_BYTES),
      originMs: originShape.read(reader),
    };
    const mintBeforeMs = reader.varint();
    if (mintBeforeMs !== UNLIMITED) write.mintBeforeMs = mintBeforeMs;
    if (reader.u8() === 1) write.dot = readDot(reader);
    return { kind: "coordinate", write };
  },
  maxBytes: ({ write: { bucket, key, seen, value, contentType, requestId, hintFor } }) => {
    const texts = 3 * (contentType.length + requestId.length);
    const names = bucket.length + key.length;
    return FIXED_BYTES + hintFor.length * OWNER_BYTES + names + seen.length + value.length + texts;
  },
};

const storeShape: Shape<{ readonly kind: "store"; readonly incoming: IncomingRecord }> = {
  write: (writer, { incoming: { position, hintFor, rewrite, record } }) => {
    writeOwners(writer.raw(position), hintFor);
    writer.u8(rewrite === true ? 1 : 0).bytes(record);
  },
  read: (reader) => {
    const position = reader.raw(16);
    const hintFor = readOwners(reader);
    const rewrite = reader.u8() === 1;
    const incoming = { position, hintFor, record: reader.bytes(MAX_RECORD_BYTES) };
    return { kind: "store", incoming: rewrite ? { ...incoming, rewrite } : incoming };
  },
  maxBytes: ({ incoming: { hintFor, record } }) => FIXED_BYTES + hintFor.length * OWNER_BYTES + record.length,
};

const TOMBSTONE = 1;
const EXPIRES = 2;
/** A flag that can be combined with either of the above. */
const LATEST = 4;
const expiryShape: Shape<Expiry> = struct({ expiresAtMs: timeShape, renewableUntilMs: timeShape });

const noOwners: readonly NodeId[] = [];

export function writeOwners(writer: ByteWriter, owners: readonly string[]): void {
  writer.varint(owners.length);
  for (const owner of owners) writer.text(owner);
}

export function readOwners(reader: ByteReader): readonly NodeId[] {
  const count = reader.varint();
  if (count === 0) return noOwners;
  const owners: NodeId[] = [];
  for (let i = 0; i < count; i++) owners.push(reader.text(MAX_TEXT_BYTES) as NodeId);
  return owners;
}

const ownerShape = text<NodeId>(MAX_TEXT_BYTES);

const storeId = text(MAX_TEXT_BYTES);
const identityShape = struct({
  storeId,
  lostStores: list(storeId, Infinity),
  recovering: bool,
  hasLocalEvidence: bool,
});
const sealedRows = list(sealedRowShape, MAX_SEALED_ROWS);

export type WriteCommand = TypeOf<typeof commandShape>;
export const commandShape = oneOf(
  {
    coordinate: coordinateShape,
    store: storeShape,
    forget: struct({
      kind: literal("forget"),
      hint: struct({ position: md5, owner: ownerShape, digest: md5 }),
    }),
    mark: struct({
      kind: literal("mark"),
      missed: struct({ position: md5, owners: list(ownerShape, Infinity) }),
    }),
    mend: struct({ kind: literal("mend"), place: struct({ position: md5, owner: ownerShape }) }),
    accept_hints: struct({ kind: literal("accept_hints") }),
    drop: struct({
      kind: literal("drop"),
      rows: list(struct({ position: md5, digest: md5, isUnread: bool }), Infinity),
    }),
    rebuild: struct({ kind: literal("rebuild"), leaves: list(varint, Infinity) }),
    reread: struct({ kind: literal("reread"), leaf: varint }),
    relist: struct({ kind: literal("relist"), positions: list(md5, Infinity) }),
    identity: struct({ kind: literal("identity"), identity: identityShape }),
    reach_seals: struct({ kind: literal("reach_seals"), clock: sealClockShape }),
    ask_sealed: struct({
      kind: literal("ask_sealed"),
      question: struct({ rows: sealedRows, since: optional(markShape) }),
    }),
    seal: struct({ kind: literal("seal"), rows: sealedRows }),
    sweep: struct({ kind: literal("sweep"), sweep: struct({ overMs: varint, maxRows: varint }) }),
  },
  ({ kind }) => kind,
);

export const writesShape = struct({ firstCall: varint, commands: list(commandShape, Infinity) });

/**
 * A request to a reader thread. Pipes preserve order, so a reader's n-th response belongs to its n-th
 * request.
 */
export type ReaderQuestion = TypeOf<typeof questionShape>;

/**
 * The gets of one event loop iteration. They are on the hot path, so both directions have handwritten codecs.
 */
const getsShape: Shape<{ readonly kind: "gets"; readonly queries: readonly ReplicaQuery[] }> = {
  write: (writer, { queries }) => {
    writer.varint(queries.length);
    for (const { position, bucket, key, want } of queries) {
      writer
        .raw(position)
        .u8(want === "record" ? 1 : 0)
        .bytes(bucket)
        .bytes(key);
    }
  },
  read: (reader) => {
    const queries: ReplicaQuery[] = [];
    for (let left = reader.varint(); left > 0; left--) {
      const position = reader.raw(16);
      const want = reader.u8() === 1 ? "record" : "digest";
      const bucket = reader.bytes(MAX_TEXT_BYTES);
      queries.push({ position, want, bucket, key: reader.bytes(MAX_TEXT_BYTES) });
    }
    return { kind: "gets", queries };
  },
  maxBytes: ({ queries }) => {
    let bytes = 8;
    for (const { bucket, key } of queries) bytes += 33 + bucket.length + key.length;
    return bytes;
  },
};

const after = optional(md5);
const numbers = list(varint, Infinity);
const positions = list(md5, Infinity);

export const questionShape = oneOf(
  {
    gets: getsShape,
    hints: struct({
      kind: literal("hints"),
      query: struct({ owner: ownerShape, after, limits: struct({ rows: varint, bytes: varint }) }),
    }),
    roots: struct({ kind: literal("roots"), query: varint }),
    leaves: struct({ kind: literal("leaves"), query: struct({ first: varint, count: varint }) }),
    rows: struct({ kind: literal("rows"), query: struct({ leaves: numbers, after, maxRows: varint }) }),
    records: struct({ kind: literal("records"), query: struct({ positions, maxBytes: varint }) }),
    verify: struct({ kind: literal("verify"), query: struct({ after, maxRows: varint }) }),
    sealable: struct({
      kind: literal("sealable"),
      query: struct({ after: byteString(64), before: byteString(64), maxRows: varint, overMs: varint }),
    }),
    page: struct({ kind: literal("page"), query: pageQueryShape }),
    tombstones: struct({ kind: literal("tombstones"), query: literal(undefined) }),
  },
  ({ kind }) => kind,
);

/** The responses to all requests other than gets. */
export interface BulkAnswers {
  readonly hints: HintBatch;
  readonly roots: RootsRead;
  readonly leaves: LeavesRead;
  readonly rows: LeafRowsRead;
  readonly records: RecordsRead;
  readonly verify: VerifyRead;
  readonly sealable: SealableRead;
  readonly page: PageRead;
  readonly tombstones: { readonly status: "read"; readonly count: number } | ReadError;
}
export type BulkKind = keyof BulkAnswers;
export type BulkQuery<K extends BulkKind> = Extract<ReaderQuestion, { kind: K }>["query"];

const recordBytes = byteString(MAX_RECORD_BYTES);
const database = oneOf({ data: literal("data"), hints: literal("hints") }, (name) => name);

export const bulkAnswerShapes: { readonly [K in BulkKind]: Shape<BulkAnswers[K]> } = {
  hints: orFailed(
    struct({
      status: literal("read"),
      hints: list(struct({ position: md5, digest: md5, record: optional(recordBytes) }), Infinity),
      rotten: list(struct({ position: md5, database }), Infinity),
      next: after,
    }),
  ),
  roots: orFailed(
    struct({ status: literal("read"), partitions: list(struct({ root: md5, keys: varint }), Infinity) }),
  ),
  leaves: orFailed(
    struct({
      status: literal("read"),
      leaves: list(struct({ leaf: varint, hash: md5 }), Infinity),
      rootsWrong: numbers,
    }),
  ),
  rows: orFailed(
    struct({
      status: literal("read"),
      rows: list(struct({ position: md5, digest: md5 }), Infinity),
      next: after,
    }),
  ),
  records: orFailed(
    struct({
      status: literal("read"),
      rows: list(struct({ position: md5, digest: md5, record: recordBytes }), Infinity),
      positionsRead: varint,
      corrupt: positions,
    }),
  ),
  verify: orFailed(
    struct({
      status: literal("read"),
      rowsChecked: varint,
      corrupt: positions,
      leavesWrong: numbers,
      mislisted: positions,
      next: after,
    }),
  ),
  sealable: orFailed(struct({ status: literal("read"), rows: list(sealedRowShape, Infinity), next: after })),
  page: pageReadShape,
  tombstones: orFailed(struct({ status: literal("read"), count: varint })),
};

function orFailed<T extends { readonly status: "read" }>(answer: Shape<T>) {
  return oneOf(
    { read: answer, failed: struct({ status: literal("failed"), message: sentence }) },
    ({ status }) => status,
  );
}

interface AnsweredQueries {
  /** The number of corrupt rows found while serving these queries. */
  readonly dataRowsCorrupt: number;
  readonly hintRowsCorrupt: number;
  /** The results of a non-empty prefix of the queries, because all the records may not fit in one message. */
  readonly reads: readonly ReplicaRead[];
}

const STATUS = { notFound: 0, found: 1, digest: 2, corrupt: 3, failed: 4 } as const;

export function encodeAnswers({ dataRowsCorrupt, hintRowsCorrupt, reads }: AnsweredQueries): Uint8Array {
  let bytes = 16;
  for (const read of reads) bytes += 64 + (read.status === "found" ? (read.record?.length ?? 0) : 0);
  const writer = new ByteWriter(bytes);
  writer.varint(dataRowsCorrupt).varint(hintRowsCorrupt).varint(reads.length);
  for (const read of reads) writeRead(writer, read);
  return writer.finish();
}

function writeRead(writer: ByteWriter, read: ReplicaRead): void {
  switch (read.status) {
    case "not_found":
      writer.u8(STATUS.notFound);
      return;
    case "corrupt":
      writer.u8(STATUS.corrupt);
      return;
    case "failed":
      writer.u8(STATUS.failed).text(read.message);
      return;
    case "found":
      writer.u8(read.record === undefined ? STATUS.digest : STATUS.found).raw(read.digest);
      writeOwners(writer, read.hintFor);
      if (read.record !== undefined) writer.bytes(read.record);
  }
}

/** The records and digests in the result are views into `message`. */
export function decodeAnswers(message: Uint8Array): AnsweredQueries {
  const reader = new ByteReader(message);
  const dataRowsCorrupt = reader.varint();
  const hintRowsCorrupt = reader.varint();
  const reads: ReplicaRead[] = [];
  for (let left = reader.varint(); left > 0; left--) reads.push(readRead(reader));
  reader.end();
  return { dataRowsCorrupt, hintRowsCorrupt, reads };
}

const notFound: ReplicaRead = { status: "not_found" };
const corrupt: ReplicaRead = { status: "corrupt" };

function readRead(reader: ByteReader): ReplicaRead {
  const status = reader.u8();
  switch (status) {
    case STATUS.notFound:
      return notFound;
    case STATUS.corrupt:
      return corrupt;
    case STATUS.failed:
      return { status: "failed", message: reader.text(MAX_TEXT_BYTES) };
    case STATUS.found:
    case STATUS.digest: {
      const digest = reader.raw(16);
      const hintFor = readOwners(reader);
      const record = status === STATUS.found ? reader.bytes(MAX_RECORD_BYTES) : undefined;
      return { status: "found", record, digest, hintFor };
    }
    default:
      throw new MalformedBytes(`unknown status of a read ${status}`);
  }
}

const refused = struct({
  ok: literal(false),
  code: text<StoreFailureCode>(64),
  message: text(MAX_TEXT_BYTES),
});

/** A `StoreResult` without its commit point, which is sent once per batch. */
const settled = oneOf({ stored: struct({ ok: literal(true) }), refused }, ({ ok }) =>
  ok ? "stored" : "refused",
);

/** See `MergeResult`. */
const merged = oneOf(
  {
    accepted: struct({ ok: literal(true), dot: dotShape, record: byteString(MAX_RECORD_BYTES) }),
    refused,
  },
  ({ ok }) => (ok ? "accepted" : "refused"),
);

/** Zigzag encoding for deltas: 0, −1, 1, −2, … become 0, 1, 2, 3, … */
const signed: Shape<number> = {
  write: (writer, value) => writer.varint(value < 0 ? -2 * value - 1 : 2 * value),
  read: (reader) => {
    const value = reader.varint();
    return value % 2 === 0 ? value / 2 : -(value + 1) / 2;
  },
  maxBytes: varint.maxBytes,
};

const milliseconds: Shape<number> = {
  write: (writer, value) => writer.varint(Math.round(value * 1_000)),
  read: (reader) => reader.varint() / 1_000,
  maxBytes: varint.maxBytes,
};

const ownerCounts = list(struct({ owner: text(MAX_TEXT_BYTES), count: signed }), Infinity);
const countByOwner: Shape<ReadonlyMap<string, number>> = {
  write: (writer, counts) =>
    ownerCounts.write(
      writer,
      [...counts].map(([owner, count]) => ({ owner, count })),
    ),
  read: (reader) => new Map(ownerCounts.read(reader).map(({ owner, count }) => [owner, count])),
  maxBytes: (counts) => 8 + 64 * counts.size,
};

const hintCounts = { hints: signed, markers: signed, hintsByOwner: countByOwner };

export interface BatchFacts {
  readonly writes: number;
  readonly bytes: number;
  readonly durationMs: number;
  /** The change in the row counts, which can be negative. It is 0 for a database whose commit failed. */
  readonly rowsAdded: RowCounts;
  /** Fresh totals that replace the running counts. Undefined for a database that was not recounted. */
  readonly rowsCounted: RowRecount;
  readonly rowsDisplaced: RowsDisplaced;
  /** The number of corrupt rows found. */
  readonly dataRowsCorrupt: number;
  readonly hintRowsCorrupt: number;
  /** Whether rows that no command wrote may now read differently (`CacheableStore.onRowsRestored`). */
  readonly areRowsRestored: boolean;
  /** Delayed retries dropped because their first attempts had been superseded (storage/writer/apply.ts). */
  readonly retriesDropped: number;
  /** Hints and hint markers rejected because hints.db has reached its limit. */
  readonly hintsRefused: number;
  /** The bytes in use in hints.db, or undefined if the batch did not touch it. */
  readonly hintBytes: number | undefined;
  /** Why the batch failed, or undefined if it was committed. */
  readonly failure: { readonly code: string; readonly message: string } | undefined;
  /** The last commit of data.db. */
  readonly at: StorePoint;
}

/** The number of rows that an index rebuild found displaced by later rows, or undefined without a rebuild. */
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
  failure: optional(struct({ code: text(64), message: text(MAX_TEXT_BYTES) })),
  at: pointShape,
});

/** Consecutive calls with the same result. */
export type SettledRun = TypeOf<typeof runShape>;
const runShape = struct({ firstCall: varint, count: varint, result: settled });

/**
 * The writer responds to a batch in two phases. "merged" carries the records of coordinated writes before
 * they are committed, and "settled" reports whether each write is durable, along with the batch's stats.
 * After a successful commit, "results" immediately precedes "settled" with the return values of commands that
 * have one.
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
      answers: list(struct({ call: varint, answer: byteString(MAX_TEXT_BYTES) }), Infinity),
    }),
    settled: struct({ kind: literal("settled"), batch: batchShape, runs: list(runShape, Infinity) }),
  },
  ({ kind }) => kind,
);

/** The return values of the two tombstone GC commands: `GcCheckResult` and `PurgeResult`. */
export const sealedAnswerShape = struct({ covered: list(bool, Infinity), mark: markShape });
export const sealingShape = struct({ dropped: varint, pruned: varint });
/** The return value of a sweep: `SweepResult`. */
export const sweptShape = struct({ removed: list(md5, Infinity), isDone: bool });
