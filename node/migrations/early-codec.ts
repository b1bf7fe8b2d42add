import { ByteReader, ByteWriter, MalformedBytes, tryDecode } from "../core/codec/bytes.ts";
import { bool, decode, optional, struct, text, varint } from "../core/codec/codec.ts";
import type { Cell, LoggedRequest, StoredDocument } from "../core/version/cells.ts";
import {
  attemptsCodec,
  bigintCodec,
  readDot,
  readVectorClock,
  requestHashCodec,
} from "../core/version/codec.ts";
import { ballotCodec, type Consensus } from "../core/version/consensus.ts";
import { type Lifetime, NO_EXPIRY, timeCodec } from "../core/version/lifetime.ts";
import { rankCodec } from "../core/version/rank.ts";
import type { KeyRecord, Sibling } from "../core/version/record.ts";
import { covers, type Dot, type VectorClock } from "../core/version/vector-clock.ts";

/**
 * The frozen decoder of *early records*: those of schema 5, and those that schema 6 had before commit 591d3f96. They
 * begin with the same version byte as current ones, and differ in this:
 *
 * - Flag 4 of a sibling announces a time, `replacedMs`.
 * - A counter cell has no `originMs` and `endedMs`.
 * - The logged result of a conditional put or delete has no `originMs`.
 * - In schema 5, a document's logged request has no `expiresAtMs`.
 *
 * It imports the codecs of the parts that have never changed. Copy one of those here before you change it.
 */

export interface EarlySibling extends Sibling {
  /** The latest time among the versions that the write replaced, or 0. */
  readonly replacedMs: number;
}

export interface EarlyRecord extends KeyRecord {
  readonly siblings: readonly EarlySibling[];
}

const FLAG = {
  tombstone: 1,
  requestHash: 2,
  replaced: 4,
  expiry: 8,
  origin: 16,
  deleted: 32,
  head: 64,
  rank: 256,
  replacedRank: 512,
  erased: 1024,
  onlyTtl: 2048,
} as const;
const KNOWN_FLAGS = Object.values(FLAG).reduce((all: number, flag) => all | flag, 0);

const CONTENT_TYPES = [
  "",
  "application/octet-stream",
  "application/json",
  "application/json; charset=utf-8",
  "text/plain",
  "text/plain; charset=utf-8",
  "application/vnd.dynamokv.document+json",
  "application/x-www-form-urlencoded",
  "application/x-protobuf",
  "application/msgpack",
  "application/cbor",
];

/** Lengths need no limit of their own, because a reader never reads past the end of the row. */
const ANY_LENGTH = Number.MAX_SAFE_INTEGER;

/** Throws MalformedBytes, also for a field with an unknown tag, which no version has written. */
export function decodeEarlyRecord(bytes: Uint8Array): EarlyRecord {
  const reader = new ByteReader(bytes);
  check(reader.u8() === 1);
  const [bucket, key] = [reader.bytes(ANY_LENGTH), reader.bytes(ANY_LENGTH)];
  const vectorClock = readVectorClock(reader);
  const siblings = readList(reader, () => readSibling(reader, vectorClock));
  const fields = readList(reader, (): Partial<Omit<KeyRecord, "siblings">> => {
    const [tag, field] = [reader.varint(), reader.bytes(ANY_LENGTH)];
    if (tag === 1) return { superseded: decode(attemptsCodec, field) };
    if (tag === 2) return { document: decodeDocument(field, vectorClock) };
    if (tag === 3) return { attempts: decode(attemptsCodec, field) };
    check(tag === 4);
    return { consensus: decodeConsensus(field) };
  });
  reader.end();
  const versions: EarlyRecord = { bucket, key, vectorClock, siblings, unknownFields: [] };
  return fields.reduce<EarlyRecord>((record, field) => ({ ...record, ...field }), versions);
}

const instantCodec = struct({ ms: varint, tieBreak: varint });

function readSibling(reader: ByteReader, vectorClock: VectorClock): EarlySibling {
  const dot = readCoveredDot(reader, vectorClock);
  const flags = reader.varint();
  check(flags <= KNOWN_FLAGS && (flags & ~KNOWN_FLAGS) === 0);
  const has = (name: keyof typeof FLAG): boolean => (flags & FLAG[name]) !== 0;
  const value = reader.bytes(ANY_LENGTH);
  const typeCode = reader.u8();
  const contentType = typeCode === 0 ? reader.text(ANY_LENGTH) : CONTENT_TYPES[typeCode - 1];
  check(contentType !== undefined);
  // The properties are in the order of the bytes.
  const sibling: EarlySibling = {
    dot,
    tombstone: has("tombstone"),
    value,
    contentType,
    modifiedMs: reader.varint(),
    requestHash: has("requestHash") ? requestHashCodec.read(reader) : "",
    replacedMs: has("replaced") ? reader.varint() : 0,
    lifetime: has("tombstone") || has("expiry") ? readLifetime(reader, has) : NO_EXPIRY,
    ...(has("origin") && { originMs: reader.varint() }),
    ...(has("deleted") && { deletedMs: reader.varint() }),
    ...(has("head") && {
      head: {
        cells: readVectorClock(reader),
        origin: instantCodec.read(reader),
        ended: instantCodec.read(reader),
      },
    }),
    ...(has("rank") && { rank: rankCodec.read(reader) }),
    ...(has("replacedRank") && { replacedRank: rankCodec.read(reader) }),
    ...(has("erased") && { erased: true }),
    unknownFields: [],
  };
  check(has("replaced") === sibling.replacedMs > 0);
  return sibling;
}

function readLifetime(reader: ByteReader, has: (name: keyof typeof FLAG) => boolean): Lifetime {
  const expiresAtMs = has("tombstone") ? 0 : reader.varint();
  return {
    expiresAtMs,
    renewableUntilMs: has("onlyTtl") ? 0 : expiresAtMs + timeCodec.read(reader),
    retainUntilMs: expiresAtMs + timeCodec.read(reader),
  };
}

function decodeDocument(bytes: Uint8Array, vectorClock: VectorClock): StoredDocument {
  const decodeWith = (hasExpiry: boolean): StoredDocument => {
    const reader = new ByteReader(bytes);
    const document = {
      cells: readList(reader, () => readCell(reader, vectorClock)),
      requests: readList(reader, () => readRequest(reader, vectorClock, hasExpiry)),
      trimmedMs: reader.varint(),
      trimmedRetryMs: reader.varint(),
    };
    reader.end();
    return document;
  };
  return tryDecode(() => decodeWith(true)) ?? decodeWith(false);
}

function readCell(reader: ByteReader, vectorClock: VectorClock): Cell {
  const kind = (["register", "member", "counter"] as const)[reader.u8()];
  check(kind !== undefined);
  const cell = {
    path: reader.text(ANY_LENGTH),
    dot: readCoveredDot(reader, vectorClock),
    modifiedMs: reader.varint(),
  };
  if (kind !== "counter")
    return { ...cell, kind, replacedMs: reader.varint(), value: reader.text(ANY_LENGTH) };
  const counter = {
    ...cell,
    kind,
    total: bigintCodec.read(reader),
    count: reader.varint(),
    last: reader.varint(),
    canceled: new Map(readList(reader, () => [reader.varint(), bigintCodec.read(reader)] as const)),
    // No head has these times, so the next increment begins a new cell, which is always safe.
    originMs: 0,
    endedMs: 0,
  };
  const last = reader.varint();
  if (last === 0) return counter;
  return { ...counter, removed: { last, count: reader.varint(), total: bigintCodec.read(reader) } };
}

function readRequest(reader: ByteReader, vectorClock: VectorClock, hasExpiry: boolean): LoggedRequest {
  return {
    dot: readCoveredDot(reader, vectorClock),
    requestHash: requestHashCodec.read(reader),
    stampMs: reader.varint(),
    executedMs: reader.varint(),
    originMs: reader.varint(),
    endedMs: reader.varint(),
    // Schema 5 never took an execution to have expired.
    expiresAtMs: hasExpiry ? timeCodec.read(reader) : Infinity,
    isRetry: bool.read(reader),
    increments: readList(reader, () => ({ path: reader.text(ANY_LENGTH), by: bigintCodec.read(reader) })),
  };
}

function decodeConsensus(bytes: Uint8Array): Consensus {
  const reader = new ByteReader(bytes);
  const consensus = {
    ballot: ballotCodec.read(reader),
    proposedMs: reader.varint(),
    retainUntilMs: timeCodec.read(reader),
    log: reader.bytes(ANY_LENGTH),
    proposal: bool.read(reader) ? reader.bytes(ANY_LENGTH) : undefined,
  };
  reader.end();
  return consensus;
}

const WRITTEN_RESULT = 1;
const earlyWrittenCodec = struct({
  etag: text(ANY_LENGTH),
  expiresAtMs: optional(timeCodec),
  fencingToken: optional(varint),
});

/** Appends `originMs` to the early result of a conditional put or delete. Returns any other result itself. */
export function withOrigin(result: Uint8Array, originMs: number): Uint8Array {
  const isEarly =
    result[0] === WRITTEN_RESULT && tryDecode(() => decode(earlyWrittenCodec, result.subarray(1)));
  return isEarly ? new ByteWriter().raw(result).varint(originMs).finish() : result;
}

function readCoveredDot(reader: ByteReader, vectorClock: VectorClock): Dot {
  const dot = readDot(reader);
  check(covers(vectorClock, dot));
  return dot;
}

function readList<T>(reader: ByteReader, readItem: () => T): T[] {
  const items: T[] = [];
  for (let remaining = reader.varint(); remaining > 0; remaining--) items.push(readItem());
  return items;
}

function check(isValid: boolean): asserts isValid {
  if (!isValid) throw new MalformedBytes("not an early record");
}
