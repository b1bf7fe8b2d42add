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
 * The context of Dynamo §4.1: what a get showed or a put wrote. The client sends it back with its next put.
 *
 * It is opaque. Its tag is a keyed hash that includes cluster and key. So a client can neither forge a
 * counter nor use the context for another key.
 *
 * Bytes: u8 version · u8 key id · 16-byte tag · coverage · bound · newest timestamp · origin (only if that
 * timestamp is not 0). After a failed write the dot of its retries follows, which identifies this write.
 */
const CONTEXT_VERSION = 1;
const TAG_BYTES = 16;
const HEADER_BYTES = 2 + TAG_BYTES;

/** Longer contexts are refused before they are decoded. */
export const MAX_CONTEXT_BYTES = 12 * 1024;

/**
 * Most dots that the context of a read has. Each takes 10 to 14 bytes. The rest of MAX_CONTEXT_BYTES is for
 * later writes without another read.
 */
export const MAX_READ_DOTS = 512;

/** What a client was shown, directly or through other writers. */
export interface Shown {
  readonly coverage: VectorClock;
  /** Until then another copy may show something of it (expiry.ts). */
  readonly untilMs: number;
  /** The greatest stamp in it, in a bucket that shows the latest value (latest.ts). 0 in all others. */
  readonly newestMs: number;
  /** In such a bucket, the origin that a put with this context inherits. At most `newestMs`. */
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
 * The coverage in the context of a read: normally that of the whole record.
 *
 * If too many writers have written the key, the context covers only the siblings. A write with it replaces
 * just these, so the key stays writable. But a replica may have missed what these siblings had replaced.
 * There the old values can appear beside the new one, until the replica meets the others.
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

/** Throws if there is no secret for the current key id: a node without one must not serve. */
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
      /** If this context came with a failed write: the dot of all its retries. */
      readonly failed?: Dot | undefined;
    })
  | { readonly ok: false; readonly code: "invalid_context" | "context_mismatch"; readonly message: string };

/** An empty or missing context gives an empty coverage. A put with it replaces nothing. */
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

/** The hashed bytes that precede the coverage. */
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

/** What a get shows of a record. */
export interface ShownRecord {
  readonly siblings: readonly Pick<Sibling, "dot" | "value" | "contentType" | "modifiedMs" | "lifetime">[];
  readonly context: Uint8Array;
  /** Only tombstones are left. A key whose values have expired is not deleted. */
  readonly isDeleted: boolean;
}

/**
 * The bytes of a record, and what a get shows of them. The record cache keeps this object with its context,
 * so a get of a hot key hashes nothing. Each get decodes the record: its objects would take as much memory
 * as a value of 1 KiB.
 */
export class KnownRecord {
  readonly bytes: Uint8Array;
  readonly #isKept: boolean;
  /** The context as Latin-1, and what it depends on besides the record. Empty before the first get. */
  #context = "";
  #keyId = 0;
  #clusterId = "";
  #isLww = false;

  /** `isKept`: it outlives its request, so it remembers its context. Then `bytes` has 64 KiB at most. */
  constructor(bytes: Uint8Array, { isKept = false } = {}) {
    this.bytes = bytes;
    this.#isKept = isKept;
  }

  /** Throws MalformedBytes. */
  decode(): KeyRecord {
    return decodeRecord(this.bytes);
  }

  /**
   * `scope` must be that of the record's key. `nowMs`: cluster time. `isLww`: as a bucket with
   * `conflicts: "latest"` shows it (latest.ts). Throws MalformedBytes.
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
