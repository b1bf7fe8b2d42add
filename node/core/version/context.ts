import { ByteReader, fromLatin1, ByteWriter, toLatin1, MalformedBytes } from "../codec/bytes.ts";
import type { Hash } from "../ports/runtime.ts";
import { decodeRecord, readVectorClock, readDot, writeVectorClock, writeDot } from "./codec.ts";
import { visibleValues } from "./document.ts";
import {
  recordVisibleUntil,
  retryDot,
  isTombstone,
  type KeyRecord,
  MAX_CLOCK_SKEW_MS,
  type WriteIdentity,
  newestOrigin,
  newestTimestamp,
  type Sibling,
  timeCodec,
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
export interface CausalContext {
  readonly vectorClock: VectorClock;
  /** Until when another replica may still return one of these versions (`Lifetime` in record.ts). */
  readonly untilMs: number;
  /** In a last-write-wins bucket, the latest timestamp among these versions (record.ts). Otherwise 0. */
  readonly newestMs: number;
  /** In a last-write-wins bucket, the origin that a put with this context inherits. At most `newestMs`. */
  readonly originMs: number;
}

export const emptyContext: CausalContext = {
  vectorClock: emptyVectorClock,
  untilMs: 0,
  newestMs: 0,
  originMs: 0,
};

export function contextForRecord(record: KeyRecord, isLww = false): CausalContext {
  const originMs = isLww ? newestOrigin(record) : 0;
  return {
    vectorClock: vectorClockForRead(record),
    untilMs: recordVisibleUntil(record),
    newestMs: isLww ? Math.max(newestTimestamp(record), originMs) : 0,
    originMs,
  };
}

/**
 * The context of a last-write-wins read that returned no value at cluster time `nowMs`. A put with it begins a
 * new history at the time of the read, so it loses against a later delete but not against an earlier one that
 * the read missed. The origin is backdated so that a later delete also wins if its node's clock is behind.
 */
export function contextForMiss(context: CausalContext, nowMs: number): CausalContext {
  const originMs = Math.max(context.newestMs, nowMs - MAX_CLOCK_SKEW_MS);
  return { ...context, newestMs: originMs, originMs };
}

/**
 * The vector clock for the context of a read, which is normally that of the record.
 *
 * If the key has had too many writers, the context covers only the current siblings. A write with it
 * supersedes just those, which keeps the key writable. The cost is that a replica that missed these siblings
 * can return older values next to the new one until it is repaired.
 */
export function vectorClockForRead({ vectorClock, siblings }: KeyRecord): VectorClock {
  let dots = vectorClock.vector.size;
  for (const counters of vectorClock.dotCloud.values()) dots += counters.length;
  if (dots <= MAX_READ_DOTS) return vectorClock;
  return siblings.reduce((covered, { dot }) => withDot(covered, dot), emptyVectorClock);
}

export interface ContextScope {
  readonly clusterId: string;
  readonly position: Uint8Array;
}

/** Throws if there is no secret for the current key ID, since a node without one must not serve. */
export function signContext(
  { vectorClock, untilMs, newestMs, originMs }: CausalContext,
  scope: ContextScope,
  hash: Hash,
  failedWrite?: WriteIdentity,
): Uint8Array {
  const writer = startMacInput(scope, 64);
  const bodyOffset = writer.length;
  writeVectorClock(writer, vectorClock);
  timeCodec.write(writer, untilMs);
  writer.varint(newestMs);
  if (newestMs > 0) writer.varint(originMs);
  if (failedWrite !== undefined) writeDot(writer, retryDot(failedWrite));
  const macInput = writer.finish();
  const keyId = hash.currentKeyId();
  const tag = hash.mac(keyId, macInput);
  if (tag === undefined)
    throw new Error(`cannot sign the context: no secret for the current key ID ${keyId}`);
  const body = macInput.subarray(bodyOffset);
  return new ByteWriter(HEADER_BYTES + body.length).u8(CONTEXT_VERSION).u8(keyId).raw(tag).raw(body).finish();
}

export type ContextVerification =
  | (CausalContext & {
      readonly ok: true;
      /** If the context was returned by a failed write, the dot that all retries of that write share. */
      readonly failedDot?: Dot | undefined;
    })
  | { readonly ok: false; readonly code: "invalid_context" | "context_mismatch"; readonly message: string };

/**
 * Verifies and decodes a context. An empty one has an empty vector clock, so a put with it supersedes
 * nothing.
 */
export function verifyContext(context: Uint8Array, scope: ContextScope, hash: Hash): ContextVerification {
  if (context.length === 0) return { ok: true, ...emptyContext };
  if (context.length > MAX_CONTEXT_BYTES) return invalid(`longer than ${MAX_CONTEXT_BYTES} bytes`);
  if (context.length < HEADER_BYTES) return invalid("truncated");
  if (context[0] !== CONTEXT_VERSION) return invalid(`unknown version ${context[0]}`);
  const body = context.subarray(HEADER_BYTES);
  const expected = hash.mac(context[1]!, startMacInput(scope, body.length).raw(body).finish());
  if (expected === undefined) return invalid("signed with an unknown or retired key; read the key again");
  if (!equalInConstantTime(expected, context.subarray(2, HEADER_BYTES))) {
    return {
      ok: false,
      code: "context_mismatch",
      message: "context was modified or belongs to another key or cluster; read the key again",
    };
  }
  try {
    const reader = new ByteReader(body);
    const vectorClock = readVectorClock(reader);
    const untilMs = timeCodec.read(reader);
    const newestMs = reader.varint();
    const originMs = newestMs > 0 ? reader.varint() : 0;
    const failedDot = reader.remaining > 0 ? readDot(reader) : undefined;
    reader.end();
    return { ok: true, vectorClock, untilMs, newestMs, originMs, failedDot };
  } catch (error) {
    if (error instanceof MalformedBytes) return invalid(error.message);
    throw error;
  }
}

/** Starts the HMAC input with the fields that precede the body. */
function startMacInput(scope: ContextScope, bodyBytes: number): ByteWriter {
  const capacity = 64 + scope.clusterId.length + bodyBytes;
  return new ByteWriter(capacity).u8(CONTEXT_VERSION).text(scope.clusterId).raw(scope.position);
}

function invalid(reason: string): ContextVerification {
  return { ok: false, code: "invalid_context", message: `invalid context: ${reason}` };
}

function equalInConstantTime(left: Uint8Array, right: Uint8Array): boolean {
  let difference = left.length ^ right.length;
  for (let i = 0; i < left.length; i++) difference |= left[i]! ^ right[i]!;
  return difference === 0;
}

/** A record as a get returns it. */
export interface RecordView {
  readonly siblings: readonly Pick<Sibling, "dot" | "value" | "contentType" | "modifiedMs" | "lifetime">[];
  readonly context: Uint8Array;
  /** Whether only tombstones remain. A key whose values have merely expired does not count as deleted. */
  readonly isDeleted: boolean;
}

/**
 * Returns the values that are visible at cluster time `nowMs`, and their context. `scope` must be that of the
 * record's key, and `isLww` selects last-write-wins resolution (record.ts).
 */
export function viewRecord(
  record: KeyRecord,
  scope: ContextScope,
  hash: Hash,
  nowMs: number,
  isLww: boolean,
  signRecordContext = (): Uint8Array => signContext(contextForRecord(record, isLww), scope, hash),
): RecordView {
  const siblings = visibleValues(record, nowMs, isLww);
  const context =
    isLww && siblings.length === 0
      ? signContext(contextForMiss(contextForRecord(record, true), nowMs), scope, hash)
      : signRecordContext();
  return { siblings, context, isDeleted: isTombstone(record) };
}

/**
 * An encoded record that can produce the result of a get. The read cache holds these objects with their
 * signed context, so a get of a hot key computes no HMAC. The record is decoded again for every get, because
 * the decoded objects would take as much memory as a 1 KiB value.
 */
export class EncodedRecord {
  readonly bytes: Uint8Array;
  readonly #isCached: boolean;
  /** The memoized context as Latin-1 (empty before the first get), and its inputs other than the record. */
  #context = "";
  #keyId = 0;
  #clusterId = "";
  #isLww = false;

  /**
   * Set `isCached` if the object outlives its request and should memoize its context. `bytes` is then at most
   * 64 KiB.
   */
  constructor(bytes: Uint8Array, { isCached = false } = {}) {
    this.bytes = bytes;
    this.#isCached = isCached;
  }

  /** Throws MalformedBytes. */
  decode(): KeyRecord {
    return decodeRecord(this.bytes);
  }

  /** See `viewRecord`. Throws MalformedBytes. */
  view(scope: ContextScope, hash: Hash, nowMs: number, isLww = false): RecordView {
    const record = this.decode();
    return viewRecord(record, scope, hash, nowMs, isLww, () =>
      this.#signedContext(record, scope, hash, isLww),
    );
  }

  #signedContext(record: KeyRecord, scope: ContextScope, hash: Hash, isLww: boolean): Uint8Array {
    const keyId = hash.currentKeyId();
    const isSame = this.#keyId === keyId && this.#clusterId === scope.clusterId && this.#isLww === isLww;
    if (this.#context !== "" && isSame) return fromLatin1(this.#context);
    const context = signContext(contextForRecord(record, isLww), scope, hash);
    if (!this.#isCached) return context;
    this.#context = toLatin1(context);
    this.#keyId = keyId;
    this.#clusterId = scope.clusterId;
    this.#isLww = isLww;
    return context;
  }
}
