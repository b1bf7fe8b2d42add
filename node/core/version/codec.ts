import { ByteReader, ByteWriter, MalformedBytes, varintBytes } from "../codec/bytes.ts";
import { bool, byteString, type Codec, decode, encode, optional, struct, varint } from "../codec/codec.ts";
import { type Cell, compareCells, type LoggedRequest, type StoredDocument } from "./cells.ts";
import { ballotCodec, type Consensus } from "./consensus.ts";
import {
  NO_EXPIRY,
  type KeyRecord,
  type Lifetime,
  type SupersededAttempt,
  type Sibling,
  timeCodec,
  type UnknownField,
} from "./record.ts";
import {
  type ActorId,
  compareDots,
  type VectorClock,
  covers,
  type Dot,
  isRetryDot,
  MAX_EPOCH,
} from "./vector-clock.ts";

/**
 * The binary format of a record, used on disk, between nodes and as the input of Merkle digests.
 *
 * The encoding is canonical: equal records have equal bytes, and decoding and re-encoding yields the same
 * bytes. It is also extensible: fields are tagged, sorted by tag, and preserved if unknown. Version 1:
 *
 *   u8 version · bucket · key · vector clock · sibling count · siblings · record fields
 *   sibling = dot · fields;  fields = count · (tag, length, bytes)…
 *
 * The decoder limits the lengths that the input claims, but never the number of actors or siblings, so every
 * record that a merge can produce can be written and read back.
 */
export const RECORD_VERSION = 1;

/**
 * The hard limit on an encoded record. Configured limits never exceed it, so that repair and replication
 * always fit.
 */
export const MAX_RECORD_BYTES = 256 * 1024 * 1024;
const MAX_KEY_BYTES = 64 * 1024;
const MAX_TEXT_BYTES = 64 * 1024;
/** Tags are unique, so this also bounds the number of fields, even after unknown fields have been merged. */
const MAX_FIELD_TAG = 255;
/** 10 bytes for the dot, 1 for the field count, and 2 + 2 + 3 + 2 for the four required fields. */
const MIN_SIBLING_BYTES = 20;

/**
 * The field tags of a sibling. The first four are required and appear in this order.
 *
 * Tags 5 to 8 are absent for a value without an expiry. The times in tags 7 and 8 are written only if they
 * are later than the expiry, and 0 means forever. Tags 9, 10, 13 and 14 occur only in last-write-wins buckets, and
 * tags 11, 12 and 14 only in heads.
 */
const TAG = {
  value: 1,
  contentType: 2,
  modifiedMs: 3,
  requestId: 4,
  expiresAtMs: 5,
  tombstone: 6,
  renewableUntilMs: 7,
  retainUntilMs: 8,
  originMs: 9,
  deletedMs: 10,
  head: 11,
  life: 12,
  clearedMs: 13,
  putMs: 14,
} as const;

/** The known fields of a record: a sequence of (retry dot, time) pairs, the document, and the state of Paxos. */
const SUPERSEDED_TAG = 1;
const DOCUMENT_TAG = 2;
const CONSENSUS_TAG = 3;

const consensusCodec: Codec<Consensus> = struct({
  ballot: ballotCodec,
  proposedMs: varint,
  retainUntilMs: timeCodec,
  log: byteString(MAX_RECORD_BYTES),
  proposal: optional(byteString(MAX_RECORD_BYTES)),
});

export function encodeRecord(record: KeyRecord): Uint8Array {
  let size = 64 + record.bucket.length + record.key.length + 24 * record.vectorClock.vector.size;
  for (const sibling of record.siblings) size += 128 + sibling.value.length;
  const document = record.document && encodeDocument(record.document);
  const consensus = record.consensus && encode(consensusCodec, record.consensus);
  const writer = new ByteWriter(size + (document?.length ?? 0) + (consensus?.length ?? 0));
  writer.u8(RECORD_VERSION).bytes(record.bucket).bytes(record.key);
  writeVectorClock(writer, record.vectorClock);
  writer.varint(record.siblings.length);
  for (const sibling of record.siblings) writeSibling(writer, sibling);
  writer.varint(
    Number(record.superseded !== undefined) +
      Number(document !== undefined) +
      Number(consensus !== undefined) +
      record.unknownFields.length,
  );
  if (record.superseded !== undefined)
    writer.varint(SUPERSEDED_TAG).bytes(encodeSuperseded(record.superseded));
  if (document !== undefined) writer.varint(DOCUMENT_TAG).bytes(document);
  if (consensus !== undefined) writer.varint(CONSENSUS_TAG).bytes(consensus);
  writeFields(writer, record.unknownFields);
  return writer.finish();
}

/** Throws MalformedBytes. Byte strings in the result are views into `bytes`. */
export function decodeRecord(bytes: Uint8Array): KeyRecord {
  const reader = new ByteReader(bytes);
  const version = reader.u8();
  if (version !== RECORD_VERSION)
    throw new MalformedBytes(`unsupported record format ${version} (expected ${RECORD_VERSION})`);
  const bucket = reader.bytes(MAX_KEY_BYTES);
  const key = reader.bytes(MAX_KEY_BYTES);
  const vectorClock = readVectorClock(reader);
  const count = reader.varint();
  if (count * MIN_SIBLING_BYTES > reader.remaining) {
    throw new MalformedBytes(`record claims ${count} siblings, but only ${reader.remaining} bytes remain`);
  }
  const siblings: Sibling[] = [];
  for (let i = 0; i < count; i++) {
    const sibling = readSibling(reader);
    if (i > 0 && compareDots(siblings[i - 1]!.dot, sibling.dot) >= 0) {
      throw new MalformedBytes("siblings are not in ascending dot order");
    }
    if (!covers(vectorClock, sibling.dot))
      throw new MalformedBytes("a sibling's dot is not covered by the vector clock");
    siblings.push(sibling);
  }
  const fields = readFields(reader);
  reader.end();
  if (fields.length === 0) return { bucket, key, vectorClock, siblings, unknownFields: fields };
  const [superseded, document, consensus] = [SUPERSEDED_TAG, DOCUMENT_TAG, CONSENSUS_TAG].map((known) =>
    fields.find(({ tag }) => tag === known),
  );
  return {
    bucket,
    key,
    vectorClock,
    siblings,
    unknownFields: fields.filter(({ tag }) => tag > CONSENSUS_TAG),
    ...(superseded && { superseded: decodeSuperseded(superseded.bytes) }),
    ...(document && { document: decodeDocument(document.bytes, vectorClock) }),
    ...(consensus && { consensus: decode(consensusCodec, consensus.bytes) }),
  };
}

const CELL_KINDS = ["register", "member", "counter"] as const;

/**
 *   document = cell count · cells · request count · requests · request clock · two trim times
 *   cell = u8 kind · path · dot · the fields of its kind
 *   request = dot · ID · stamp · time · is retry · count · (path, amount)… · count · (dot, retry dot, time)…
 */
function encodeDocument(document: StoredDocument): Uint8Array {
  const { cells, requests, requestClock, trimmedMs, trimmedRetryMs } = document;
  const writer = new ByteWriter(16 + 48 * (cells.length + requests.length));
  writer.varint(cells.length);
  for (const cell of cells) {
    writeDot(writer.u8(CELL_KINDS.indexOf(cell.kind)).text(cell.path), cell.dot);
    if (cell.kind !== "member") writer.varint(cell.modifiedMs);
    if (cell.kind !== "counter") writer.text(cell.value);
    else {
      bigintCodec.write(writer, cell.total);
      writer.varint(cell.count).varint(cell.last).varint(cell.canceled.size);
      for (const [n, by] of [...cell.canceled].sort(([a], [b]) => a - b))
        bigintCodec.write(writer.varint(n), by);
      writer.varint(cell.removed?.last ?? 0);
      if (cell.removed !== undefined)
        bigintCodec.write(writer.varint(cell.removed.count), cell.removed.total);
    }
  }
  writer.varint(requests.length);
  for (const { dot, id, stampMs, executedMs, isRetry, increments, absorbed } of requests) {
    writeDot(writer, dot);
    bool.write(writer.varint(id).varint(stampMs).varint(executedMs), isRetry);
    writer.varint(increments.length);
    for (const { path, by } of increments) bigintCodec.write(writer.text(path), by);
    writer.varint(absorbed.length);
    for (const write of absorbed) {
      writeDot(writer, write.dot);
      writeDot(writer, write.retry);
      writer.varint(write.modifiedMs);
    }
  }
  writeVectorClock(writer, requestClock);
  return writer.varint(trimmedMs).varint(trimmedRetryMs).finish();
}

function decodeDocument(bytes: Uint8Array, vectorClock: VectorClock): StoredDocument {
  const reader = new ByteReader(bytes);
  const cells = readSorted(reader, readCell, compareCells);
  const requests = readSorted(reader, readRequest, (a, b) => compareDots(a.dot, b.dot));
  const requestClock = readVectorClock(reader);
  const [trimmedMs, trimmedRetryMs] = [reader.varint(), reader.varint()];
  reader.end();
  if (cells.length + requests.length === 0) throw new MalformedBytes("a record has an empty document");
  if (![cells, requests].every((list) => list.every(({ dot }) => covers(vectorClock, dot))))
    throw new MalformedBytes("a dot in the document is not covered by the vector clock");
  return { cells, requests, requestClock, trimmedMs, trimmedRetryMs };
}

function readSorted<T>(
  reader: ByteReader,
  read: (reader: ByteReader) => T,
  compare: (a: T, b: T) => number,
): T[] {
  const items: T[] = [];
  for (let remaining = reader.varint(); remaining > 0; remaining--) {
    const item = read(reader);
    if (items.length > 0 && compare(items.at(-1)!, item) >= 0)
      throw new MalformedBytes("the parts of a document are not in ascending order");
    items.push(item);
  }
  return items;
}

function readCell(reader: ByteReader): Cell {
  const kind = CELL_KINDS[reader.u8()];
  if (kind === undefined) throw new MalformedBytes("a cell has an unknown kind");
  const path = reader.text(MAX_RECORD_BYTES);
  if (path !== "" && !path.endsWith("\0")) throw new MalformedBytes("a cell's path is not terminated");
  const dot = readDot(reader);
  if (kind === "member") return { kind, path, dot, value: reader.text(MAX_RECORD_BYTES) };
  const modifiedMs = reader.varint();
  if (kind === "register") return { kind, path, dot, value: reader.text(MAX_RECORD_BYTES), modifiedMs };
  const [total, count, last] = [bigintCodec.read(reader), reader.varint(), reader.varint()];
  const readAmount = () => [reader.varint(), bigintCodec.read(reader)] as const;
  const canceled = new Map(readSorted(reader, readAmount, ([a], [b]) => a - b));
  const cell = { kind, path, dot, total, count, last, modifiedMs, canceled };
  const lastRemoved = reader.varint();
  if (lastRemoved === 0) return cell;
  return { ...cell, removed: { last: lastRemoved, count: reader.varint(), total: bigintCodec.read(reader) } };
}

function readRequest(reader: ByteReader): LoggedRequest {
  const dot = readDot(reader);
  const id = reader.varint();
  const stampMs = reader.varint();
  const executedMs = reader.varint();
  const isRetry = bool.read(reader);
  const increments = [];
  for (let remaining = reader.varint(); remaining > 0; remaining--)
    increments.push({ path: reader.text(MAX_RECORD_BYTES), by: bigintCodec.read(reader) });
  const absorbed = [];
  for (let remaining = reader.varint(); remaining > 0; remaining--)
    absorbed.push({ dot: readDot(reader), retry: readDot(reader), modifiedMs: reader.varint() });
  return { dot, id, stampMs, executedMs, isRetry, increments, absorbed };
}

const MAX_BIGINT_DIGITS = 64;

/** An integer in its shortest decimal form. The total of a counter cell is not limited to 64 bits. */
export const bigintCodec: Codec<bigint> = {
  write: (writer, value) => writer.text(String(value)),
  read: (reader) => {
    const digits = reader.text(MAX_BIGINT_DIGITS);
    if (!/^(?:0|-?[1-9]\d*)$/.test(digits)) throw new MalformedBytes("an amount is not a decimal integer");
    return BigInt(digits);
  },
  maxBytes: () => 1 + MAX_BIGINT_DIGITS,
};

function encodeSuperseded(attempts: readonly SupersededAttempt[]): Uint8Array {
  const writer = new ByteWriter(20 * attempts.length);
  for (const { retry, supersededMs } of attempts) {
    writeDot(writer, { actor: retry, n: 1 });
    writer.varint(supersededMs);
  }
  return writer.finish();
}

function decodeSuperseded(bytes: Uint8Array): SupersededAttempt[] {
  const reader = new ByteReader(bytes);
  const attempts: SupersededAttempt[] = [];
  do {
    const dot = readDot(reader);
    if (!isRetryDot(dot) || dot.n !== 1)
      throw new MalformedBytes("a superseded attempt has an invalid retry dot");
    attempts.push({ retry: dot.actor, supersededMs: reader.varint() });
  } while (reader.remaining > 0);
  return attempts;
}

function writeSibling(writer: ByteWriter, sibling: Sibling): void {
  const { lifetime, tombstone, originMs, deletedMs, head, life, clearedMs, putMs, unknownFields } = sibling;
  writeDot(writer, sibling.dot);
  const optionalFields =
    (lifetime === NO_EXPIRY ? 0 : countLifetimeFields(sibling)) +
    Number(originMs !== undefined) +
    Number(deletedMs !== undefined) +
    Number(head !== undefined) +
    Number(life !== undefined) +
    Number(clearedMs !== undefined) +
    Number(putMs !== undefined);
  writer.varint(4 + optionalFields + unknownFields.length);
  writer.varint(TAG.value).bytes(sibling.value);
  writer.varint(TAG.contentType).text(sibling.contentType);
  writeNumberField(writer, TAG.modifiedMs, sibling.modifiedMs);
  writer.varint(TAG.requestId).text(sibling.requestId);
  if (lifetime !== NO_EXPIRY) {
    const { expiresAtMs, renewableUntilMs, retainUntilMs } = lifetime;
    if (tombstone) writer.varint(TAG.tombstone).varint(0);
    else if (expiresAtMs < Infinity) writeNumberField(writer, TAG.expiresAtMs, expiresAtMs);
    if (renewableUntilMs > expiresAtMs) writeTimeField(writer, TAG.renewableUntilMs, renewableUntilMs);
    if (retainUntilMs > expiresAtMs) writeTimeField(writer, TAG.retainUntilMs, retainUntilMs);
  }
  if (originMs !== undefined) writeNumberField(writer, TAG.originMs, originMs);
  if (deletedMs !== undefined) writeNumberField(writer, TAG.deletedMs, deletedMs);
  if (head !== undefined) writer.varint(TAG.head).bytes(encode(vectorClockCodec, head));
  if (life !== undefined) writer.varint(TAG.life).bytes(encode(dotCodec, life));
  if (clearedMs !== undefined) writeNumberField(writer, TAG.clearedMs, clearedMs);
  if (putMs !== undefined) writeNumberField(writer, TAG.putMs, putMs);
  writeFields(writer, unknownFields);
}

function countLifetimeFields({ tombstone, lifetime }: Sibling): number {
  const { expiresAtMs, renewableUntilMs, retainUntilMs } = lifetime;
  return (
    Number(tombstone || expiresAtMs < Infinity) +
    Number(renewableUntilMs > expiresAtMs) +
    Number(retainUntilMs > expiresAtMs)
  );
}

function writeTimeField(writer: ByteWriter, tag: number, timeMs: number): void {
  writeNumberField(writer, tag, timeMs === Infinity ? 0 : timeMs);
}

function writeNumberField(writer: ByteWriter, tag: number, value: number): void {
  writer.varint(tag).varint(varintBytes(value)).varint(value);
}

function writeFields(writer: ByteWriter, fields: readonly UnknownField[]): void {
  for (const field of fields) writer.varint(field.tag).bytes(field.bytes);
}

function readSibling(reader: ByteReader): Sibling {
  const dot = readDot(reader);
  const count = reader.varint();
  if (count < TAG.requestId) throw new MalformedBytes("a sibling lacks a required field");
  expectTag(reader, TAG.value);
  const value = reader.bytes(MAX_RECORD_BYTES);
  expectTag(reader, TAG.contentType);
  const contentType = reader.text(MAX_TEXT_BYTES);
  expectTag(reader, TAG.modifiedMs);
  const modifiedMs = readNumberField(reader);
  expectTag(reader, TAG.requestId);
  const requestId = reader.text(MAX_TEXT_BYTES);
  const { tombstone, lifetime, history, unknownFields } =
    count === TAG.requestId ? NO_OPTIONAL_FIELDS : readOptionalFields(reader, count - TAG.requestId);
  if (tombstone && value.length > 0) throw new MalformedBytes("a tombstone has a value");
  if (
    history?.originMs === modifiedMs ||
    history?.deletedMs === 0 ||
    history?.clearedMs === 0 ||
    history?.putMs === 0
  )
    throw new MalformedBytes("a sibling has a field with its default value");
  const sibling = { dot, tombstone, value, contentType, modifiedMs, requestId, lifetime, unknownFields };
  return history === undefined ? sibling : { ...sibling, ...history };
}

type OptionalFields = Pick<Sibling, "tombstone" | "lifetime" | "unknownFields"> & {
  readonly history?:
    Pick<Sibling, "originMs" | "deletedMs" | "head" | "life" | "clearedMs" | "putMs"> | undefined;
};

function readOptionalFields(reader: ByteReader, count: number): OptionalFields {
  const times: EncodedTimes = {};
  let tombstone = false;
  let history: OptionalFields["history"];
  let unknownFields = noFields;
  for (let tag: number = TAG.requestId, remaining = count; remaining > 0; remaining--) {
    tag = readTag(reader, tag);
    if (tag === TAG.expiresAtMs) times.expiresAtMs = readNumberField(reader);
    else if (tag === TAG.tombstone) tombstone = reader.bytes(0).length === 0;
    else if (tag === TAG.renewableUntilMs) times.renewableUntilMs = readNumberField(reader);
    else if (tag === TAG.retainUntilMs) times.retainUntilMs = readNumberField(reader);
    else if (tag === TAG.originMs) history = { originMs: readNumberField(reader) };
    else if (tag === TAG.deletedMs) history = { ...history, deletedMs: readNumberField(reader) };
    else if (tag === TAG.head)
      history = { ...history, head: decode(vectorClockCodec, reader.bytes(MAX_RECORD_BYTES)) };
    else if (tag === TAG.life) history = { ...history, life: decode(dotCodec, reader.bytes(MAX_DOT_BYTES)) };
    else if (tag === TAG.clearedMs) history = { ...history, clearedMs: readNumberField(reader) };
    else if (tag === TAG.putMs) history = { ...history, putMs: readNumberField(reader) };
    else unknownFields = [...unknownFields, { tag, bytes: reader.bytes(MAX_RECORD_BYTES) }];
  }
  return { tombstone, lifetime: parseLifetime(times, tombstone), history, unknownFields };
}

/** The times as they were encoded: absent if omitted, and 0 for forever. */
type EncodedTimes = { -readonly [Name in keyof Lifetime]?: Lifetime[Name] };

/** Throws MalformedBytes unless these are exactly the fields that `writeSibling` would write. */
function parseLifetime(times: EncodedTimes, tombstone: boolean): Lifetime {
  const { renewableUntilMs, retainUntilMs } = times;
  if (tombstone) {
    if (times.expiresAtMs !== undefined) throw new MalformedBytes("a tombstone has an expiry time");
    if (retainUntilMs === undefined) throw new MalformedBytes("a tombstone has no retention time");
  } else if (times.expiresAtMs === undefined) {
    if (renewableUntilMs === undefined && retainUntilMs === undefined) return NO_EXPIRY;
    throw new MalformedBytes("a value without an expiry has a renewal or retention time");
  }
  const expiresAtMs = times.expiresAtMs ?? 0;
  return {
    expiresAtMs,
    renewableUntilMs: parseLaterTime(expiresAtMs, renewableUntilMs),
    retainUntilMs: parseLaterTime(expiresAtMs, retainUntilMs),
  };
}

function parseLaterTime(expiresAtMs: number, field: number | undefined): number {
  if (field === undefined) return expiresAtMs;
  if (field === 0) return Infinity;
  if (field <= expiresAtMs)
    throw new MalformedBytes("a sibling's renewal or retention time is not later than its expiry");
  return field;
}

function readFields(reader: ByteReader): readonly UnknownField[] {
  const count = reader.varint();
  if (count === 0) return noFields;
  const fields: UnknownField[] = [];
  for (let i = 0, tag = 0; i < count; i++) {
    tag = readTag(reader, tag);
    fields.push({ tag, bytes: reader.bytes(MAX_RECORD_BYTES) });
  }
  return fields;
}

const noFields: readonly UnknownField[] = [];
const NO_OPTIONAL_FIELDS: OptionalFields = { tombstone: false, lifetime: NO_EXPIRY, unknownFields: noFields };

function expectTag(reader: ByteReader, tag: number): void {
  const found = reader.varint();
  if (found !== tag) throw new MalformedBytes(`expected sibling field ${tag}, found ${found}`);
}

function readTag(reader: ByteReader, last: number): number {
  const tag = reader.varint();
  if (tag <= last) throw new MalformedBytes("field tags are not in ascending order");
  if (tag > MAX_FIELD_TAG) throw new MalformedBytes(`field tag ${tag} exceeds ${MAX_FIELD_TAG}`);
  return tag;
}

function readNumberField(reader: ByteReader): number {
  const length = reader.varint();
  const start = reader.offset;
  const value = reader.varint();
  if (reader.offset - start !== length)
    throw new MalformedBytes(`a numeric field does not match its declared length of ${length} bytes`);
  return value;
}

// A dot is encoded as 8 bytes of database actor, followed by the actor epoch and the counter as varints. In
// memory an actor is a string, which is readable and can be a Map key; the binary form takes 10 bytes instead
// of 19. The hot path decodes every actor twice, in the vector clock and in its sibling, so recently decoded
// actors are cached.
const DATABASE_ACTOR_DIGITS = 16;
const EPOCH_OFFSET = DATABASE_ACTOR_DIGITS + 1;

export function writeDot(writer: ByteWriter, dot: Dot): void {
  const actor = dot.actor;
  writer.u32(hexWord(actor, 0)).u32(hexWord(actor, 8));
  let epoch = 0;
  for (let at = EPOCH_OFFSET; at < actor.length; at++) epoch = epoch * 10 + actor.charCodeAt(at) - 48;
  writer.varint(epoch).varint(dot.n);
}

/** Parses the eight lowercase hex digits at offset `at` as a 32-bit integer. */
function hexWord(text: string, at: number): number {
  let word = 0;
  for (let i = at; i < at + 8; i++) {
    const code = text.charCodeAt(i);
    word = (word << 4) | (code <= 57 ? code - 48 : code - 87);
  }
  return word >>> 0;
}

/** Throws MalformedBytes if the actor epoch exceeds 32 bits or the counter is 0. */
export function readDot(reader: ByteReader): Dot {
  const high = reader.u32();
  const low = reader.u32();
  const epoch = reader.varint();
  if (epoch > MAX_EPOCH) throw new MalformedBytes("actor epoch exceeds 32 bits");
  const n = reader.varint();
  if (n === 0) throw new MalformedBytes("dot counter is 0");
  return { actor: toActorId(high, low, epoch), n };
}

interface CachedActor {
  readonly high: number;
  readonly low: number;
  readonly epoch: number;
  readonly text: ActorId;
}

/**
 * A direct-mapped cache, indexed by random bits of the database actor. A cluster has few active ones at a
 * time.
 */
const ACTOR_CACHE_SLOTS = 64;
const actorCache = new Array<CachedActor | undefined>(ACTOR_CACHE_SLOTS).fill(undefined);

function toActorId(high: number, low: number, epoch: number): ActorId {
  const slot = low % ACTOR_CACHE_SLOTS;
  const cached = actorCache[slot];
  const sameDatabase = cached !== undefined && cached.high === high && cached.low === low;
  if (sameDatabase && cached.epoch === epoch) return cached.text;
  const prefix = sameDatabase ? cached.text.slice(0, EPOCH_OFFSET) : `${hexDigits(high)}${hexDigits(low)}#`;
  const text = `${prefix}${epoch}` as ActorId;
  actorCache[slot] = { high, low, epoch, text };
  return text;
}

function hexDigits(word: number): string {
  return word.toString(16).padStart(8, "0");
}

/** Used to reject a count that the remaining bytes cannot hold, before any memory is allocated for it. */
const MIN_ENTRY_BYTES = 10;

/** Writes the canonical form: the vector sorted by actor, followed by the dot cloud in ascending order. */
export function writeVectorClock(writer: ByteWriter, vectorClock: VectorClock): void {
  writer.varint(vectorClock.vector.size);
  for (const [actor, n] of sortByActor(vectorClock.vector)) writeDot(writer, { actor, n });
  let cloudSize = 0;
  for (const counters of vectorClock.dotCloud.values()) cloudSize += counters.length;
  writer.varint(cloudSize);
  if (cloudSize === 0) return;
  for (const [actor, counters] of sortByActor(vectorClock.dotCloud)) {
    for (const n of counters) writeDot(writer, { actor, n });
  }
}

/** Encodes a standalone vector clock, for a message to a storage thread. */
export function encodeVectorClock(vectorClock: VectorClock): Uint8Array {
  const writer = new ByteWriter(64);
  writeVectorClock(writer, vectorClock);
  return writer.finish();
}

/** Sorts by actor as a string, like `compareDots`, so #10 comes before #9. */
function sortByActor<Value>(map: ReadonlyMap<ActorId, Value>): Iterable<readonly [ActorId, Value]> {
  return map.size < 2 ? map : [...map].sort(([left], [right]) => (left < right ? -1 : 1));
}

const MAX_DOT_BYTES = 24;

/** Dots and vector clocks have handwritten codecs, because every record contains them. */
export const dotCodec: Codec<Dot> = { write: writeDot, read: readDot, maxBytes: () => MAX_DOT_BYTES };

export const vectorClockCodec: Codec<VectorClock> = {
  write: writeVectorClock,
  read: readVectorClock,
  maxBytes: ({ vector, dotCloud }) => {
    let dots = vector.size;
    for (const counters of dotCloud.values()) dots += counters.length;
    return 16 + MAX_DOT_BYTES * dots;
  },
};

/** Throws MalformedBytes unless the encoding is canonical. */
export function readVectorClock(reader: ByteReader): VectorClock {
  const vector = new Map<ActorId, number>();
  let last = "";
  for (let remaining = readCount(reader); remaining > 0; remaining--) {
    const { actor, n } = readDot(reader);
    if (actor <= last) throw new MalformedBytes("vector clock actors are not in ascending order");
    vector.set(actor, n);
    last = actor;
  }
  return { vector, dotCloud: readDotCloud(reader, vector) };
}

function readDotCloud(reader: ByteReader, vector: ReadonlyMap<ActorId, number>): VectorClock["dotCloud"] {
  const count = readCount(reader);
  if (count === 0) return emptyDotCloud;
  const dotCloud = new Map<ActorId, number[]>();
  let last: Dot | undefined;
  for (let remaining = count; remaining > 0; remaining--) {
    const dot = readDot(reader);
    const ascending =
      last === undefined || dot.actor > last.actor || (dot.actor === last.actor && dot.n > last.n);
    if (!ascending) throw new MalformedBytes("the dot cloud is not in ascending order");
    const counters = dotCloud.get(dot.actor);
    if (counters === undefined && dot.n <= (vector.get(dot.actor) ?? 0) + 1) {
      throw new MalformedBytes("the dot cloud contains a dot that belongs in the vector");
    }
    if (counters === undefined) dotCloud.set(dot.actor, [dot.n]);
    else counters.push(dot.n);
    last = dot;
  }
  return dotCloud;
}

const emptyDotCloud: VectorClock["dotCloud"] = new Map();

function readCount(reader: ByteReader): number {
  const count = reader.varint();
  if (count * MIN_ENTRY_BYTES > reader.remaining) {
    throw new MalformedBytes(
      `vector clock claims ${count} entries, but only ${reader.remaining} bytes remain`,
    );
  }
  return count;
}
