import { ByteReader, bytesOfLatin1, ByteWriter, latin1Of, MalformedBytes } from "../codec/bytes.ts";
import type { Hash } from "../ports/runtime.ts";
import { decodeRecord, readVectorClock, readDot, writeVectorClock, writeDot } from "./codec.ts";
import {
  boundOf,
  dotOfRetry,
  isTombstone,
  type KeyRecord,
  latestValue,
  MAX_CLOCK_SKEW_MS,
  type NamedValue,
  newestOrigin,
  newestStamp,
  type Sibling,
  timeShape,
  visibleSiblings,
} from "./record.ts";
import { type VectorClock, type Dot, emptyVectorClock, withDot } from "./vector-clock.ts";

/**
 * The context of Dynamo §4.1: an opaque token that identifies the versions that a get returned or a put
 * wrote. The client sends it back with its next put.
 *
 * It is signed with an HMAC that also covers the cluster and the key, so a client can neither forge a counter
 * nor use the context for another key.
 *
 * Layout: u8 version · u8 key ID · 16-byte tag · vector clock · `untilMs` · newest timestamp · origin (only
 * if that timestamp is not 0). The context of a failed write ends with its retry dot, which identifies the
 * write.
 */
const CONTEXT_VERSION = 1;
const TAG_BYTES = 16;
const HEADER_BYTES = 2 + TAG_BYTES;

/** Longer contexts are rejected without being decoded. */
export const MAX_CONTEXT_BYTES = 12 * 1024;

/**
 * The maximum number of dots in the context of a read. Each takes 10 to 14 bytes, which leaves the rest of
 * MAX_CONTEXT_BYTES for a series of writes without another read.
 */
export const MAX_READ_DOTS = 512;

/** The versions that a client has seen, directly or through other writers. */
export interface Shown {
  readonly coverage: VectorClock;
  /** Until when another replica may still return one of these versions (`Lifetime` in record.ts). */
  readonly untilMs: number;
  /** In a last-write-wins bucket, the latest timestamp among these versions (record.ts). Otherwise 0. */
  readonly newestMs: number;
  /** In a last-write-wins bucket, the origin that a put with this context inherits. At most `newestMs`. */
  readonly originMs: number;
}

export const nothingSeen: Shown = { coverage: emptyVectorClock, untilMs: 0, newestMs: 0, originMs: 0 };

export function shownBy(record: KeyRecord, isLww = false): Shown {
  const originMs = isLww ? newestOrigin(record) : 0;
  return {
    coverage: coverageOfRead(record),
    untilMs: boundOf(record),
    newestMs: isLww ? Math.max(newestStamp(record), originMs) : 0,
    originMs,
  };
}

/**
 * The context of a last-write-wins read that returned no value at cluster time `nowMs`. A put with it begins a
 * new history at the time of the read, so it loses against a later delete but not against an earlier one that
 * the read missed. The origin is backdated so that a later delete also wins if its node's clock is behind.
 */
export function contextOfMiss(found: Shown, nowMs: number): Shown {
  const originMs = Math.max(found.newestMs, nowMs - MAX_CLOCK_SKEW_MS);
  return { ...found, newestMs: originMs, originMs };
}

/**
 * The vector clock for the context of a read, which is normally that of the record.
 *
 * If the key has had too many writers, the context covers only the current siblings. A write with it
 * supersedes just those, which keeps the key writable. The cost is that a replica that missed these siblings
 * can return older values next to the new one until it is repaired.
 */
export function coverageOfRead({ coverage, siblings }: KeyRecord): VectorClock {
  let dots = coverage.vector.size;
  for (const counters of coverage.loose.values()) dots += counters.length;
  if (dots <= MAX_READ_DOTS) return coverage;
  return siblings.reduce((covered, { dot }) => withDot(covered, dot), emptyVectorClock);
}

export interface ContextScope {
  readonly clusterId: string;
  readonly position: Uint8Array;
}

/** Throws if there is no secret for the current key ID, since a node without one must not serve. */
export function signContext(
  { coverage, untilMs, newestMs, originMs }: Shown,
  scope: ContextScope,
  hash: Hash,
  failed?: NamedValue,
): Uint8Array {
  const writer = taggedHeader(scope, 64);
  const bodyAt = writer.length;
  writeVectorClock(writer, coverage);
  timeShape.write(writer, untilMs);
  writer.varint(newestMs);
  if (newestMs > 0) writer.varint(originMs);
  if (failed !== undefined) writeDot(writer, dotOfRetry(failed));
  const tagged = writer.finish();
  const keyId = hash.currentKeyId();
  const tag = hash.mac(keyId, tagged);
  if (tag === undefined) throw new Error(`no secret for the current key id ${keyId}`);
  const body = tagged.subarray(bodyAt);
  return new ByteWriter(HEADER_BYTES + body.length).u8(CONTEXT_VERSION).u8(keyId).raw(tag).raw(body).finish();
}

export type OpenedContext =
  | (Shown & {
      readonly ok: true;
      /** If the context was returned by a failed write, the dot that all retries of that write share. */
      readonly failed?: Dot | undefined;
    })
  | { readonly ok: false; readonly code: "invalid_context" | "context_mismatch"; readonly message: string };

/**
 * Verifies and decodes a context. An empty one has an empty vector clock, so a put with it supersedes
 * nothing.
 */
export function openContext(context: Uint8Array, scope: ContextScope, hash: Hash): OpenedContext {
  if (context.length === 0) return { ok: true, ...nothingSeen };
  if (context.length > MAX_CONTEXT_BYTES) return invalid(`longer than ${MAX_CONTEXT_BYTES} bytes`);
  if (context.length < HEADER_BYTES) return invalid("cut short");
  if (context[0] !== CONTEXT_VERSION) return invalid(`version ${context[0]} is not known`);
  const body = context.subarray(HEADER_BYTES);
  const expected = hash.mac(context[1]!, taggedHeader(scope, body.length).raw(body).finish());
  if (expected === undefined)
    return invalid("made with a key that is unknown or retired; read the key again");
  if (!equalInConstantTime(expected, context.subarray(2, HEADER_BYTES))) {
    return {
      ok: false,
      code: "context_mismatch",
      message: "context was altered, or belongs to another key or cluster; read the key again",
    };
  }
  try {
    const reader = new ByteReader(body);
    const coverage = readVectorClock(reader);
    const untilMs = timeShape.read(reader);
    const newestMs = reader.varint();
    const originMs = newestMs > 0 ? reader.varint() : 0;
    const failed = reader.remaining > 0 ? readDot(reader) : undefined;
    reader.end();
    return { ok: true, coverage, untilMs, newestMs, originMs, failed };
  } catch (error) {
    if (error instanceof MalformedBytes) return invalid(error.message);
    throw error;
  }
}

/** Starts the HMAC input with the fields that precede the body. */
function taggedHeader(scope: ContextScope, bodyBytes: number): ByteWriter {
  const capacity = 64 + scope.clusterId.length + bodyBytes;
  return new ByteWriter(capacity).u8(CONTEXT_VERSION).text(scope.clusterId).raw(scope.position);
}

function invalid(reason: string): OpenedContext {
  return { ok: false, code: "invalid_context", message: `context is not valid: ${reason}` };
}

function equalInConstantTime(left: Uint8Array, right: Uint8Array): boolean {
  let difference = left.length ^ right.length;
  for (let i = 0; i < left.length; i++) difference |= left[i]! ^ right[i]!;
  return difference === 0;
}

/** A record as a get returns it. */
export interface ShownRecord {
  readonly siblings: readonly Pick<Sibling, "dot" | "value" | "contentType" | "modifiedMs" | "lifetime">[];
  readonly context: Uint8Array;
  /** Whether only tombstones remain. A key whose values have merely expired does not count as deleted. */
  readonly isDeleted: boolean;
}

/**
 * An encoded record that can produce the result of a get. The read cache holds these objects with their
 * signed context, so a get of a hot key computes no HMAC. The record is decoded again for every get, because
 * the decoded objects would take as much memory as a 1 KiB value.
 */
export class KnownRecord {
  readonly bytes: Uint8Array;
  readonly #isKept: boolean;
  /** The memoized context as Latin-1 (empty before the first get), and its inputs other than the record. */
  #context = "";
  #keyId = 0;
  #clusterId = "";
  #isLww = false;

  /**
   * Set `isCached` if the object outlives its request and should memoize its context. `bytes` is then at most
   * 64 KiB.
   */
  constructor(bytes: Uint8Array, { isKept = false } = {}) {
    this.bytes = bytes;
    this.#isKept = isKept;
  }

  /** Throws MalformedBytes. */
  decode(): KeyRecord {
    return decodeRecord(this.bytes);
  }

  /**
   * Returns the siblings that are visible at cluster time `nowMs`, and their context. `scope` must be that of
   * the record's key, and `isLww` selects last-write-wins resolution (record.ts). Throws MalformedBytes.
   */
  show(scope: ContextScope, hash: Hash, nowMs: number, isLww = false): ShownRecord {
    const record = this.decode();
    const siblings = isLww ? latestValue(record, nowMs) : visibleSiblings(record, nowMs);
    const context =
      isLww && siblings.length === 0
        ? signContext(contextOfMiss(shownBy(record, true), nowMs), scope, hash)
        : this.#contextOf(record, scope, hash, isLww);
    return { siblings, context, isDeleted: isTombstone(record) };
  }

  #contextOf(record: KeyRecord, scope: ContextScope, hash: Hash, isLww: boolean): Uint8Array {
    const keyId = hash.currentKeyId();
    const isSame =
      this.#keyId === keyId && this.#clusterId === scope.clusterId && this.#isLww === isLww;
    if (this.#context !== "" && isSame) return bytesOfLatin1(this.#context);
    const context = signContext(shownBy(record, isLww), scope, hash);
    if (!this.#isKept) return context;
    this.#context = latin1Of(context);
    this.#keyId = keyId;
    this.#clusterId = scope.clusterId;
    this.#isLww = isLww;
    return context;
  }
}
