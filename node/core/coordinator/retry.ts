import { generateId, type Random } from "../ports/runtime.ts";
import { emptyDocument } from "../version/cells.ts";
import { encodeRecord } from "../version/codec.ts";
import { signContext } from "../version/context.ts";
import { DOCUMENT_CONTENT_TYPE, mayConvert } from "../version/document.ts";
import { lastWriteWins } from "../version/last-write-wins.ts";
import {
  keepSiblings,
  MAX_CLOCK_SKEW_MS,
  recordVisibleUntil,
  retryDot,
  type KeyRecord,
  withNewRequestId,
  withNewRequestIdIfRetrySeen,
  findAttempt,
} from "../version/record.ts";
import {
  findAbsorbed,
  isPlausibleStamp,
  mayBeCreatedSince,
  mayHaveDropped,
  mayHaveForgottenWrite,
  type Stamp,
  type TrimTimes,
  UNSTAMPED_RETRY_MS,
} from "../version/request-log.ts";
import { stripSuperseded } from "../version/superseded.ts";
import {
  emptyVectorClock,
  type ActorId,
  type VectorClock,
  covers,
  type Dot,
  findExtraDot,
  MAX_EPOCH,
  isEmptyVectorClock,
  sameDot,
  withDot,
  withoutActor,
} from "../version/vector-clock.ts";
import { readMerged, type ReadDeps } from "./get.ts";
import { requestError, remainingMs, type RequestPlan } from "./plan.ts";
import type { PreparedWrite } from "./prepare-write.ts";
import {
  type AssignedWrite,
  contextAfter,
  storeAndReplicate,
  type Write,
  type WriteDeps,
  writeQuorumError,
} from "./put.ts";
import type { RequestError, WriteResult } from "./types.ts";

/**
 * Retry deduplication and the preassignment of dots, which together ensure that a write executed more than
 * once yields a single version (docs/contributing/decisions/0002).
 */

/**
 * Makes all attempts of a client's write resolve to one write. A retry is returned with its dot assigned. A
 * first attempt gets its dot later, from the node that coordinates or forwards it. Returns the final result
 * instead if the write must not be executed.
 */
export async function deduplicateRetry(
  prepared: PreparedWrite,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<Write | WriteResult> {
  const { attempt, seenFrom } = prepared;
  // A write that reads first finds its own earlier attempts. Unlike when the client has seen them, it is
  // still the same write, so it keeps its request ID.
  const write =
    attempt > 1 && seenFrom !== "client" ? prepared.write : withNewRequestIdIfRetrySeen(prepared.write);
  // This first attempt was delayed until after its retry, and would supersede the later writes that it has
  // read.
  if (seenFrom === "read" && write !== prepared.write) return alreadyRetried;
  return attempt === 1 ? write : assignRetryDot(write, prepared, plan, deps);
}

const alreadyRetried = requestError(
  "duplicate_request",
  "write not applied: a retry with the same request ID has already been applied. Use a new request ID for a new write.",
);

/**
 * Assigns a dot to a retry. In order of preference, that is:
 *
 * - the dot that a failed attempt returned to the client;
 * - on the second attempt, the dot of the first attempt, if a read with R finds it;
 * - the dot that all retries of this write share, because earlier retries may still arrive.
 *
 * If the client has seen the first attempt, this is a new write that supersedes it, and it gets a new request
 * ID. Under the old ID, a storage writer would drop it as a delayed retry of a superseded write
 * (version/superseded.ts).
 *
 * A failed context that belongs to a different write, or to none, is ignored. Otherwise two values could
 * share a dot and be mistaken for the same version.
 */
async function assignRetryDot(
  write: Write,
  prepared: PreparedWrite,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<AssignedWrite | WriteResult> {
  const { attempt, previousAttemptContext, seenFrom } = prepared;
  const sharedDot = retryDot(write);
  const isSameWrite =
    previousAttemptContext.failedDot !== undefined && sameDot(previousAttemptContext.failedDot, sharedDot);
  const failedAttemptDot = isSameWrite
    ? findExtraDot(write.seen, previousAttemptContext.vectorClock)
    : undefined;
  if (failedAttemptDot !== undefined)
    return { ...write, assigned: { dot: failedAttemptDot, modifiedMs: deps.clusterTimeMs() } };
  const maySupersedeFirst = seenFrom === "client" && !isEmptyVectorClock(write.seen);
  const mayMerge = seenFrom === "client" && mayConvert(write);
  const found =
    attempt === 2 || maySupersedeFirst || mayMerge ? await readCurrent(write, plan, deps) : undefined;
  const mayUndo = mayMerge || write.policy === lastWriteWins;
  const current = seenFrom === "read" ? prepared.found : mayUndo ? found : undefined;
  const result = current && (await settleOnDocument(write, prepared, current, plan, deps));
  if (result !== undefined) return result;
  const first =
    found && (findAttempt(found, write) ?? (found.document && findAbsorbed(found.document, sharedDot)[0]));
  const isUnseen = first !== undefined && !covers(write.seen, first.dot);
  if (isUnseen && attempt === 2)
    return { ...write, assigned: { dot: first.dot, modifiedMs: first.modifiedMs } };
  if (found !== undefined && maySupersedeFirst && !isUnseen) {
    const next = withNewRequestId(write);
    const dot = retryDot(next);
    // An earlier attempt may already have superseded the first one.
    if (first !== undefined || covers(found.vectorClock, dot))
      return { ...next, assigned: { dot, modifiedMs: deps.clusterTimeMs() } };
  }
  if (first === undefined && mayFollowReplacement(write, prepared, deps.clusterTimeMs())) {
    // Covering the shared dot stops a delayed first attempt.
    const next = withNewRequestId(write);
    const seen = withoutActor(withDot(write.seen, sharedDot), retryDot(next).actor);
    return { ...next, seen, assigned: { dot: retryDot(next), modifiedMs: deps.clusterTimeMs() } };
  }
  const seen = withoutActor(write.seen, sharedDot.actor);
  return { ...write, seen, assigned: { dot: sharedDot, modifiedMs: deps.clusterTimeMs() } };
}

/**
 * Whether a retry that has read first may supersede a put that has replaced its first attempt. It is then a new write.
 * Under its old ID, it would be dropped on meeting an update that was built on that attempt, and neither put would remain.
 */
function mayFollowReplacement(write: Write, { found, firstSentMs }: PreparedWrite, nowMs: number): boolean {
  if (found === undefined || found.document !== undefined || !mayConvert(write)) return false;
  const sinceMs = firstSentMs ?? nowMs - UNSTAMPED_RETRY_MS;
  return mayHaveForgottenWrite(found, emptyDocument, { sinceMs, seen: emptyVectorClock });
}

/**
 * Returns the result of a retry that must not be executed, because it could undo later updates of a document: a
 * value would merge into it, a write that has read first would supersede it, and a new timestamp would win over it.
 * It succeeds if `record` shows an earlier attempt, and fails if one may have been forgotten. Returns undefined if
 * the retry is safe to execute.
 */
async function settleOnDocument(
  write: Write,
  { seenFrom, firstSentMs }: PreparedWrite,
  record: KeyRecord,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<WriteResult | undefined> {
  const { document } = record;
  const nowMs = deps.clusterTimeMs();
  const sinceMs = firstSentMs ?? nowMs - UNSTAMPED_RETRY_MS;
  const seen = seenFrom === "read" ? emptyVectorClock : write.seen;
  if (mayBeInCounterOrCollection(record, write, { sinceMs, seen })) return outcomeUnknown;
  // A retry that supersedes its own first attempt would remove the cells that another node has made of it.
  if (document === undefined && !(seenFrom === "read" && mayConvert(write))) return undefined;
  const stored = findAttempt(record, write);
  const attempts = [
    ...(stored ? [stored] : []),
    ...(document ? findAbsorbed(document, retryDot(write)) : []),
  ];
  const first = attempts.find(({ dot }) => !covers(seen, dot));
  if (first === undefined) {
    if (document === undefined) return undefined;
    const isTrusted = firstSentMs === undefined || isPlausibleStamp(firstSentMs, nowMs);
    // With siblings, a delete that finds nothing writes nothing.
    const mayHaveMissed =
      write.tombstone && write.policy === keepSiblings && mayBeCreatedSince(document, sinceMs);
    const isSafe = isTrusted && !mayHaveMissed && !mayHaveForgottenWrite(record, document, { sinceMs, seen });
    return isSafe ? undefined : outcomeUnknown;
  }
  // The attempt may not have reached W replicas.
  const tracker = await storeAndReplicate(encodeRecord(stripSuperseded(record)), plan, deps);
  if (!tracker.reached) return writeQuorumError(tracker, plan, new Uint8Array(0));
  const originMs = write.timestampMs && (write.originMs ?? first.modifiedMs);
  const context = contextAfter({ ...write, seen, originMs }, first.dot, recordVisibleUntil(record));
  const expiresAtMs = write.timeToLive && stored?.lifetime.expiresAtMs;
  return { kind: "written", context: signContext(context, plan, deps.hash), expiresAtMs };
}

/**
 * Redis commands store their results as plain values, which do not record the put that they have built on. One that
 * the client has `seen` precedes all attempts.
 */
function mayBeInCounterOrCollection(
  record: KeyRecord,
  write: Write,
  { sinceMs, seen }: { readonly sinceMs: number; readonly seen: VectorClock },
): boolean {
  return (
    (record.consensus?.proposedMs ?? -Infinity) >= sinceMs - MAX_CLOCK_SKEW_MS &&
    record.siblings.some(
      ({ contentType, requestId, dot }) =>
        contentType === DOCUMENT_CONTENT_TYPE && requestId === "" && !covers(seen, dot),
    ) &&
    findAttempt(record, write) === undefined
  );
}

/** Returns an error unless a request that is not in the log is certainly new (version/request-log.ts). */
export function checkStamp(log: TrimTimes, stamp: Stamp, nowMs: number): RequestError | undefined {
  const { isRetry, firstSentMs } = stamp;
  if (mayHaveDropped(log, stamp) || (firstSentMs !== undefined && !isPlausibleStamp(firstSentMs, nowMs)))
    return isRetry ? outcomeUnknown : firstSentMs === undefined ? overtaken : stampRefused;
  return undefined;
}

const overtaken = requestError(
  "overloaded",
  "nothing was changed, because too many later requests for this key have overtaken this one, or a " +
    "node's clock was ahead: retry",
);

const stampRefused = requestError(
  "stamp_refused",
  "nothing was changed, because the time of the first attempt is too far from cluster time: correct the clock, " +
    "and send the request with a new time unless another attempt of it was sent",
);

export const outcomeUnknown: RequestError = {
  ...requestError(
    "outcome_unknown",
    "the request was not executed again, because the result of an earlier attempt is no longer known: " +
      "read the key to find out",
  ),
  maybeApplied: true,
};

/** Reads the key with R. Returns undefined if it is not found or the read fails. */
async function readCurrent(write: Write, plan: RequestPlan, deps: ReadDeps): Promise<KeyRecord | undefined> {
  const readTimeoutMs = remainingMs(plan, deps) * READ_SHARE;
  const readPlan = { ...plan, deadlineMs: deps.clock.monotonicMs() + readTimeoutMs };
  const read = await readMerged(write, readPlan, deps);
  return read.kind === "failed" ? undefined : read.found?.decode();
}

/** The share of the remaining time that the read may use. The rest is reserved for the write. */
const READ_SHARE = 0.25;

/**
 * Allocates dots for the writes that this node forwards, and for updates of documents. The dot of a write is
 * assigned before any node executes it, so every node that executes it stores the same value under the same dot.
 *
 * An actor consists of a random ID of this process and an actor epoch. If the vector clock that was read
 * contains the latest dot of such an actor, the next dot continues its counter, so a key's vector has only as
 * many entries as there are nodes that receive requests for it. Otherwise a new actor epoch begins.
 *
 * Only 2^20 actor epochs can be continued, at 9 bytes each. A new one replaces the oldest that has not been
 * continued since the previous pass (second-chance replacement), so a busy key keeps its actor. An idle key
 * gains a vector entry, which tombstone GC prunes later.
 */
export class DotAllocator {
  readonly #random: Random;
  /** Generated along with the first actor epoch. */
  #processId = "unassigned";
  #lastEpoch = MAX_EPOCH;
  /** These are indexed by the epoch modulo their length. */
  #epochs = new Uint32Array(1_024);
  #counters = new Uint32Array(1_024);
  #wasContinued = new Uint8Array(1_024);

  constructor(random: Random) {
    this.#random = random;
  }

  /** Returns a new dot that `seen`, the vector clock of a context or a record, does not cover. */
  next(seen: VectorClock): Dot {
    const dot = this.peek(seen);
    this.take(dot);
    return dot;
  }

  /** Like `next`, for a write that may still be rejected. Unless it is, call `take` before any other method. */
  peek(seen: VectorClock): Dot {
    for (const [actor, n] of seen.vector) {
      if (!actor.startsWith(this.#processId) || seen.dotCloud.has(actor)) continue;
      const epoch = this.#epochOf(actor);
      const slot = this.#slot(epoch);
      if (this.#epochs[slot] === epoch && this.#counters[slot] === n && n < MAX_COUNTER)
        return { actor, n: n + 1 };
    }
    return { actor: this.#newActor(), n: 1 };
  }

  take({ actor, n }: Dot): void {
    const epoch = this.#epochOf(actor);
    const slot = this.#slot(epoch);
    this.#epochs[slot] = epoch;
    this.#counters[slot] = n;
    this.#wasContinued[slot] = Number(n > 1);
  }

  #newActor(): ActorId {
    for (;;) {
      if (this.#lastEpoch === MAX_EPOCH) {
        this.#processId = generateId(this.#random);
        this.#lastEpoch = 0;
      }
      const epoch = ++this.#lastEpoch;
      if (epoch >= this.#counters.length && this.#counters.length < MAX_TRACKED_EPOCHS) this.#grow();
      const slot = this.#slot(epoch);
      if (this.#wasContinued[slot] === 0) return `${this.#processId}#${epoch}` as ActorId;
      this.#wasContinued[slot] = 0;
    }
  }

  /** Called only before the arrays have wrapped around, so no entries need to move. */
  #grow(): void {
    const length = this.#counters.length * 2;
    const grow = <A extends Uint8Array | Uint32Array>(old: A, grown: A): A => {
      grown.set(old);
      return grown;
    };
    this.#epochs = grow(this.#epochs, new Uint32Array(length));
    this.#counters = grow(this.#counters, new Uint32Array(length));
    this.#wasContinued = grow(this.#wasContinued, new Uint8Array(length));
  }

  #epochOf(actor: ActorId): number {
    return Number(actor.slice(this.#processId.length + 1));
  }

  #slot(epoch: number): number {
    return epoch % this.#counters.length;
  }
}

const MAX_TRACKED_EPOCHS = 2 ** 20;
const MAX_COUNTER = 0xffff_ffff;
