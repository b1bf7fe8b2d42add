import { MalformedBytes } from "../../codec/bytes.ts";
import {
  byteString,
  checked,
  list,
  literal,
  md5,
  oneOf,
  optional,
  sentence,
  type Shape,
  struct,
  text,
  type TypeOf,
  varint,
} from "../../codec/codec.ts";
import { LEAF_COUNT, type LeafRange, MAX_LEAVES_PER_READ } from "../../ports/replica-store.ts";
import { type Endpoint, endpoint } from "../../rpc/endpoint.ts";
import { coverageShape, dotShape, MAX_RECORD_BYTES } from "../../version/codec.ts";
import { compareBytes, lifetimeShape } from "../../version/record.ts";

/**
 * The requests and responses of an anti-entropy exchange. Every list is bounded, and all except the lists of
 * roots and dots are sorted.
 */

/** The maximum number of positions in one request. */
export const MAX_POSITIONS = 256;
/** The maximum number of rows in one response (256 KiB). */
export const MAX_ROWS_PER_ANSWER = 8_192;
const MAX_PARTITIONS = 65_536;

/** Every request identifies its ring, because nodes with different rings disagree about what they share. */
export interface RingName {
  readonly epoch: number;
  /** Hex digest of the ring document. */
  readonly digest: string;
}
const ring: Shape<RingName> = struct({ epoch: varint, digest: text(64) });

const roots = list(md5, MAX_PARTITIONS);
const positions = checked(
  list(md5, MAX_POSITIONS),
  (all) => all.length > 0 && isAscending(all),
  "positions of a question are missing or not ascending",
);

export type Question = TypeOf<typeof questionShape>;
export const questionShape = oneOf(
  {
    /** The roots of all partitions that both nodes own. */
    roots: struct({ kind: literal("roots"), ring, partitions: literal(undefined), roots }),
    leaves: struct({
      kind: literal("leaves"),
      ring,
      ranges: checked(
        list(struct({ first: varint, count: varint }), MAX_LEAVES_PER_READ),
        areReadable,
        "ranges of leaves overlap, are empty or too long, or lie beyond the last leaf",
      ),
    }),
    rows: struct({
      kind: literal("rows"),
      ring,
      leaves: checked(
        ascending(LEAF_COUNT, MAX_LEAVES_PER_READ),
        (leaves) => leaves.length > 0,
        "a question for the rows of no leaf",
      ),
      after: optional(md5),
    }),
    /** Requests the versions at these positions, without their values. */
    versions: struct({ kind: literal("versions"), ring, positions }),
    records: struct({ kind: literal("records"), ring, positions }),
    /** The roots of partitions that a ring change is moving to the caller. */
    rootsOfSome: checked(
      struct({ kind: literal("roots"), ring, partitions: ascending(MAX_PARTITIONS), roots }),
      (question) => question.partitions.length > 0 && question.partitions.length === question.roots.length,
      "not one root for each partition",
    ),
  },
  (question) =>
    question.kind === "roots" && question.partitions !== undefined ? "rootsOfSome" : question.kind,
);

const siblingShape = struct({ dot: dotShape, lifetime: lifetimeShape });

/**
 * Long responses are truncated and indicate where to continue (`next`, `positionsRead`), so none exceeds
 * about 1 MiB unless it holds a single large record.
 */
const bodies = {
  /** Indexes into the request's list of roots. */
  roots: struct({ differing: ascending(MAX_PARTITIONS) }),
  leaves: struct({
    leaves: numbered("leaf", ascending(LEAF_COUNT, MAX_LEAVES_PER_READ), struct({ hash: md5 })),
  }),
  rows: struct({
    rows: checked(
      list(struct({ position: md5, digest: md5 }), MAX_ROWS_PER_ANSWER),
      (rows) => isAscending(rows.map(({ position }) => position)),
      "rows of an answer are not ascending",
    ),
    next: optional(md5),
  }),
  versions: lookedAt(struct({ coverage: coverageShape, siblings: list(siblingShape, Infinity) })),
  records: lookedAt(struct({ digest: md5, record: byteString(MAX_RECORD_BYTES) })),
};
export type AnswerKind = keyof typeof bodies;
export type Answers = { readonly [K in AnswerKind]: TypeOf<(typeof bodies)[K]> };

/** After "ring_mismatch" or "busy", retry later. "rejected" is permanent, and "failed" is a storage error. */
export interface Declined {
  readonly status: "ring_mismatch" | "busy" | "refused" | "failed";
  readonly message: string;
}

export type Answer<K extends AnswerKind> = { readonly status: "ok"; readonly body: Answers[K] } | Declined;
export const answerShapes: { readonly [K in AnswerKind]: Shape<Answer<K>> } = {
  roots: orDeclined(bodies.roots),
  leaves: orDeclined(bodies.leaves),
  rows: orDeclined(bodies.rows),
  versions: orDeclined(bodies.versions),
  records: orDeclined(bodies.records),
};

/** One endpoint per kind of request, because each has its own response type. */
export const ANTI_ENTROPY: { readonly [K in AnswerKind]: Endpoint<Question, Answer<K>> } = {
  roots: endpointFor("roots"),
  leaves: endpointFor("leaves"),
  rows: endpointFor("rows"),
  versions: endpointFor("versions"),
  records: endpointFor("records"),
};

function endpointFor<K extends AnswerKind>(kind: K): Endpoint<Question, Answer<K>> {
  const request = checked(questionShape, (question) => question.kind === kind, `not a request for ${kind}`);
  return endpoint<Question, Answer<K>>(`anti_entropy.${kind}`, request, answerShapes[kind], "bulk");
}

function orDeclined<T>(body: Shape<T>): Shape<{ readonly status: "ok"; readonly body: T } | Declined> {
  return oneOf(
    {
      ok: struct({ status: literal("ok"), body }),
      ring_mismatch: struct({ status: literal("ring_mismatch"), message: sentence }),
      busy: struct({ status: literal("busy"), message: sentence }),
      refused: struct({ status: literal("refused"), message: sentence }),
      failed: struct({ status: literal("failed"), message: sentence }),
    },
    ({ status }) => status,
  );
}

/**
 * The response to a lookup by position. The first `positionsRead` positions were read, and those that are
 * neither in `found` nor in `corrupt` have no row. `corrupt` lists those whose row failed its checksum.
 */
function lookedAt<T extends object>(found: Shape<T>) {
  return checked(
    struct({
      positionsRead: varint,
      corrupt: ascending(MAX_POSITIONS),
      found: numbered("index", ascending(MAX_POSITIONS), found),
    }),
    (body) =>
      body.positionsRead > 0 &&
      body.positionsRead <= MAX_POSITIONS &&
      [...body.corrupt, ...body.found.map(({ index }) => index)].every((index) => index < body.positionsRead),
    "an answer about positions that were not looked at",
  );
}

/**
 * Delta-encodes a sorted list of numbers below `below`: the count, then each gap from the previous number.
 */
function ascending(below: number, most = below): Shape<readonly number[]> {
  const distances = list(varint, most);
  return {
    write: (writer, numbers) =>
      distances.write(
        writer,
        numbers.map((number, i) => number - (i === 0 ? 0 : numbers[i - 1]! + 1)),
      ),
    read: (reader) => {
      let next = -1;
      return distances.read(reader).map((distance) => {
        next += distance + 1;
        if (next >= below) throw new MalformedBytes(`number ${next} of a list is not below ${below}`);
        return next;
      });
    },
    maxBytes: distances.maxBytes,
  };
}

/** Encodes items that each have an ascending number: all the numbers first, then the rest of each item. */
function numbered<K extends string, T extends object>(
  name: K,
  numbers: Shape<readonly number[]>,
  rest: Shape<T>,
): Shape<readonly ({ readonly [P in K]: number } & T)[]> {
  return {
    write: (writer, items) => {
      numbers.write(
        writer,
        items.map((item) => item[name]),
      );
      for (const item of items) rest.write(writer, item);
    },
    read: (reader) =>
      numbers
        .read(reader)
        .map((number) => ({ [name]: number, ...rest.read(reader) }) as { [P in K]: number } & T),
    maxBytes: (items) => items.reduce((sum, item) => sum + 8 + rest.maxBytes(item), 8),
  };
}

function isAscending(all: readonly Uint8Array[]): boolean {
  return all.every((position, i) => i === 0 || compareBytes(all[i - 1]!, position) < 0);
}

function areReadable(ranges: readonly LeafRange[]): boolean {
  let end = 0;
  let leaves = 0;
  return ranges.every(({ first, count }) => {
    const isApart = first >= end && count > 0;
    end = first + count;
    leaves += count;
    return isApart && end <= LEAF_COUNT && leaves <= MAX_LEAVES_PER_READ;
  });
}
