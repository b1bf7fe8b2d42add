import { isError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { MergeResult, StoreResult, StoreError } from "../ports/replica-store.ts";
import { type BucketSettings, isRedisBucket } from "../ring/ring.ts";
import { decodeRecord, encodeVectorClock } from "../version/codec.ts";
import {
  emptyContext,
  verifyContext,
  type ContextVerification,
  signContext,
  type CausalContext,
  contextForRecord,
} from "../version/context.ts";
import {
  type Expiry,
  recordVisibleUntil,
  siblingVisibleUntil,
  retryDot,
  type WriteIdentity,
  findAttempt,
} from "../version/record.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  includes,
  sameDot,
  withDot,
} from "../version/vector-clock.ts";
import { isOnWriteQuorum, type MergedRead, readMerged, type ReadDeps } from "./get.ts";
import {
  beforeDeadline,
  type CoordinatorDeps,
  requestError,
  memoryBudgetExceeded,
  formatOwnerCount,
  remainingMs,
  type RequestPlan,
  resolveTimeToLive,
  toExpiry,
} from "./plan.ts";
import { type Quorum, WriteQuorumTracker } from "./quorum.ts";
import { replicate, type ReplicationDeps } from "./replication.ts";
import { type QuorumMember, writeTargets } from "./sloppy-quorum.ts";
import type {
  DeleteRequest,
  RequestError,
  BucketKey,
  PutRequest,
  RequestOptions,
  TimeToLive,
  WriteResult,
} from "./types.ts";

/**
 * The write path for puts and deletes: determines which versions a write supersedes, then merges it locally
 * and replicates it.
 */

export type WriteDeps = ReadDeps & ReplicationDeps;

/** A put or a delete as its client sent it. */
export type WriteRequest = Omit<PutRequest, "context"> &
  Pick<DeleteRequest, "context"> & { readonly tombstone: boolean };

/** A put or a delete whose context has been verified. */
export interface Write extends BucketKey {
  /** The vector clock of the client's context: the versions that it has seen, which the write supersedes. */
  readonly seen: VectorClock;
  /**
   * The cluster time by which every value that `seen` covers has expired, or Infinity. Until then, another
   * replica may still return such a value, so the record that supersedes it must be retained.
   */
  readonly seenUntilMs: number;
  readonly tombstone: boolean;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly timeToLive: TimeToLive | Expiry | undefined;
  readonly requestId: string;
  readonly options: RequestOptions;
  /** The write's timestamp. Set only in last-write-wins buckets (version/record.ts). */
  readonly timestampMs?: number | undefined;
  /**
   * In a last-write-wins bucket, the *origin* of the value that the client read: the timestamp of the blind
   * put that started its chain of read-modify-writes (its *history*, see version/record.ts). Undefined for a
   * blind put or a delete, whose origin is its own timestamp.
   */
  readonly originMs?: number | undefined;
  /** Preserves unseen siblings even in a last-write-wins bucket (conditional-write.ts). */
  readonly keepsUnseen?: boolean;
  /** Set if several nodes may execute the write. Otherwise the coordinator assigns the dot and the time. */
  readonly assigned?: AssignedVersion;
}

/** Values that are assigned in advance, because they would differ if two nodes executed the same write. */
export interface AssignedVersion {
  readonly dot: Dot;
  readonly modifiedMs: number;
}

export type AssignedWrite = Write & { readonly assigned: AssignedVersion };

/** A write, and what `deduplicateRetry` needs to know about its earlier attempts. */
export interface PreparedWrite {
  readonly kind: "ready";
  readonly write: Write;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** The context that a failed attempt returned: what it had seen, and its dot. Empty if there is none. */
  readonly previousAttemptContext: VerifiedContext;
  /**
   * Where `write.seen` comes from: the client's context, `previousAttemptContext`, or a read for this
   * attempt.
   */
  readonly seenFrom: "client" | "failed_attempt" | "read";
}

type VerifiedContext = Extract<ContextVerification, { ok: true }>;

/**
 * Applies the bucket's TTL and conflict policy, and determines which versions the write supersedes. That takes
 * a quorum read for a delete without a context, and for a blind put in a last-write-wins bucket. Returns the
 * final result instead if the request is invalid, the read fails, or nothing is left to write.
 */
export async function prepareWrite(
  request: WriteRequest,
  settings: BucketSettings | undefined,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<PreparedWrite | WriteResult> {
  const { bucket, key, requestId, options, tombstone, value, contentType, attempt } = request;
  const isLww = settings?.conflicts === "last-write-wins";
  const timeToLive = tombstone
    ? undefined
    : resolveTimeToLive(request.timeToLive, settings, deps.ttlMarginMs());
  if (isError(timeToLive)) return timeToLive;
  const previousAttemptContext = verifyRequestContext(
    request.previousAttemptContext ?? new Uint8Array(0),
    plan,
    deps,
  );
  if (isError(previousAttemptContext)) return previousAttemptContext;

  // The retry of a delete without a context deletes what its first attempt read. In a last-write-wins bucket
  // that would also hide later puts, so there it reads again to find out whether it has been superseded.
  const context = request.context ?? (isLww ? undefined : request.previousAttemptContext);
  const isBlind = context === undefined || (isLww && !tombstone && context.length === 0);
  const superseded = isBlind
    ? await readSuperseded(request, { isLww, previousAttemptContext }, plan, deps)
    : verifyRequestContext(context, plan, deps);
  if ("kind" in superseded) return superseded;

  const write: Write = {
    bucket,
    key,
    requestId,
    options,
    tombstone,
    value,
    contentType,
    timeToLive,
    seen: superseded.vectorClock,
    // A last-write-wins delete may defeat a write that its read could not see, such as a hint behind a network
    // partition. Then no expiry time is safe for the tombstone, and it is left to tombstone GC.
    seenUntilMs: isLww && tombstone && !quorumsOverlap(plan, settings.name) ? Infinity : superseded.untilMs,
    // The timestamp is chosen once, however many nodes execute the write.
    timestampMs: isLww
      ? (request.timestampMs ?? Math.max(deps.clusterTimeMs(), superseded.newestMs + 1))
      : undefined,
    originMs: isLww && !isBlind && !tombstone ? superseded.originMs : undefined,
  };
  const seenFrom = isBlind ? "read" : request.context === undefined ? "failed_attempt" : "client";
  return { kind: "ready", write, attempt, previousAttemptContext, seenFrom };
}

function verifyRequestContext(
  context: Uint8Array,
  plan: RequestPlan,
  { hash }: CoordinatorDeps,
): VerifiedContext | RequestError {
  const verification = verifyContext(context, plan, hash);
  return verification.ok ? verification : requestError(verification.code, verification.message);
}

/**
 * Whether a read with this plan sees every acknowledged write. With fallback nodes that depends on the PW of
 * earlier writers, which is known only for Redis databases: every client port sets it (node/server/service.ts).
 */
function quorumsOverlap({ quorum: { n, r, w, pr, pw }, ring }: RequestPlan, bucket: string): boolean {
  return ring.members.length > n ? isRedisBucket(bucket) && pr + pw > n : r + w > n;
}

/**
 * Coordinates a write on this node (Dynamo §4.5). It merges the write into the local replica under a new dot,
 * sends the entire record to the rest of the first N healthy nodes while the local commit is in flight, and
 * responds after W durable acknowledgments.
 *
 * The returned context is the client's context plus exactly the new dot. If it covered anything more, a later
 * put with it would supersede a write that no client has seen.
 */
export async function coordinatePut(
  write: Write,
  plan: RequestPlan,
  deps: ReplicationDeps,
): Promise<WriteResult> {
  const overloaded = checkDiskQueue(plan, deps);
  if (overloaded !== undefined) return overloaded;
  const targets = selectReplicas(plan, deps);
  const hintFor = findHintOwner(deps.self, targets, plan);
  const {
    bucket,
    key,
    tombstone,
    value,
    contentType,
    requestId,
    seenUntilMs,
    timeToLive,
    assigned,
    timestampMs,
  } = write;
  const modifiedMs = timestampMs ?? assigned?.modifiedMs ?? deps.clusterTimeMs();
  const { merged, durable } = deps.store.coordinate({
    bucket,
    key,
    tombstone,
    value,
    contentType,
    requestId,
    position: plan.position,
    seen: encodeVectorClock(write.seen),
    seenUntilMs,
    modifiedMs,
    originMs: write.originMs,
    isLww: timestampMs !== undefined && write.keepsUnseen !== true,
    expiry: toExpiry(timeToLive, modifiedMs),
    hintFor: hintFor === undefined ? [] : [hintFor],
    ...(assigned === undefined ? {} : { dot: assigned.dot }),
    ...(plan.startDeadlineMs === undefined ? {} : { startDeadlineMs: plan.startDeadlineMs }),
  });
  const local = await beforeDeadline(merged, plan, deps);
  if (local === undefined) {
    void hintAfterLateCommit({ merged, durable, hintFor }, plan, deps);
    return diskTimedOut;
  }
  if (!local.ok) return toRequestError(local);
  // The write is already merged, so it is not rejected for its size, but later requests must see the memory
  // in use.
  plan.reservation?.grow(local.record.length);
  const replication = replicate({ record: local.record, durable, targets, hintFor }, plan, deps);
  const { expiresAtMs, untilMs } = readLifetime(write, local);
  const causalContext = {
    vectorClock: withDot(write.seen, local.dot),
    untilMs: Math.max(seenUntilMs, untilMs),
    ...contextTimestamps(write),
  };
  const context = signContext(causalContext, plan, deps.hash);
  const result = await replication;
  const tracker =
    result instanceof WriteQuorumTracker ? result : await storeAndReplicate(local.record, result, deps);
  if (tracker.reached) return { kind: "written", context, expiresAtMs };
  return writeQuorumError(tracker, plan, signContext(causalContext, plan, deps.hash, write));
}

/** The last-write-wins timestamps in the context that a write returns. Both are 0 in other buckets. */
export function contextTimestamps({
  timestampMs = 0,
  originMs = timestampMs,
}: Write): Pick<CausalContext, "newestMs" | "originMs"> {
  return { newestMs: Math.max(timestampMs, originMs), originMs };
}

export function writeQuorumError(
  tracker: WriteQuorumTracker,
  { quorum: { w, pw } }: RequestPlan,
  context: Uint8Array,
): RequestError {
  return {
    kind: "failed",
    code: "quorum_unreachable",
    message:
      `write quorum not reached: ${tracker.ackedCount} of w=${w} ` +
      `replicas${formatOwnerCount("pw", tracker.ackedOwnerCount, pw)} acknowledged before the timeout. The write ` +
      "may have been applied; retry with the same request ID.",
    maybeApplied: true,
    context,
  };
}

/**
 * Returns when the written value expires, and until when a replica may return it or what it superseded. Both
 * are read from the merged record, because the store may already have had the write.
 */
function readLifetime(
  { tombstone, timeToLive }: Write,
  { record, dot }: Extract<MergeResult, { ok: true }>,
): { readonly expiresAtMs: number | undefined; readonly untilMs: number } {
  if (!tombstone && timeToLive === undefined) return { expiresAtMs: undefined, untilMs: Infinity };
  const merged = decodeRecord(record);
  const newSibling = merged.siblings.find((sibling) => sameDot(sibling.dot, dot));
  return {
    expiresAtMs: tombstone ? undefined : newSibling?.lifetime.expiresAtMs,
    untilMs: newSibling === undefined ? recordVisibleUntil(merged) : siblingVisibleUntil(newSibling),
  };
}

/**
 * Stores an already merged record locally and replicates it. If the ring changes in the meantime, it starts
 * over with the new owners, and acknowledgments under the old ring do not count. A node that is an owner in
 * both rings already has the record and simply acknowledges it again.
 */
export async function storeAndReplicate(
  record: Uint8Array,
  initialPlan: RequestPlan,
  deps: ReplicationDeps,
): Promise<WriteQuorumTracker> {
  for (let plan = initialPlan; ;) {
    const targets = selectReplicas(plan, deps);
    const hintFor = findHintOwner(deps.self, targets, plan);
    const { position } = plan;
    const durable = deps.store.store({ position, record, hintFor: hintFor === undefined ? [] : [hintFor] });
    const result = await replicate({ record, durable, targets, hintFor }, plan, deps);
    if (result instanceof WriteQuorumTracker) return result;
    plan = result;
  }
}

/** The nodes that receive the write: the healthy owners, and fallback nodes for the others. */
function selectReplicas({ routes, zoneOf }: RequestPlan, { isHealthy }: ReplicationDeps): QuorumMember[] {
  return writeTargets(routes.writeSets, { zoneOf, isHealthy });
}

/**
 * A write that would miss its start deadline in the queue is rejected immediately, so that its sender can
 * fail over.
 */
export function checkDiskQueue(
  { startDeadlineMs = Infinity }: RequestPlan,
  deps: ReplicationDeps,
): RequestError | undefined {
  const maxAgeMs = Math.min(deps.settings.maxStoreQueueAgeMs, startDeadlineMs - deps.clock.monotonicMs());
  return deps.store.oldestWriteAgeMs() > maxAgeMs ? diskOverloaded : undefined;
}

const diskOverloaded = requestError("overloaded", "node overloaded: the disk write queue is too long; retry");

const diskTimedOut: RequestError = {
  kind: "failed",
  code: "storage_failed",
  message:
    "timed out waiting for this node's disk. The write may have been applied; retry with the same " +
    "request ID.",
  maybeApplied: true,
  context: new Uint8Array(0),
};

/** The owner for which this node stores the write as a hint, or undefined if this node is an owner itself. */
function findHintOwner(
  self: NodeId,
  targets: readonly QuorumMember[],
  { routes: { writeOwners: owners }, unresponsive }: RequestPlan,
): NodeId | undefined {
  if (owners.includes(self)) return undefined;
  const assignedOwner = targets.find(({ node }) => node === self)?.fallbackFor;
  return assignedOwner ?? owners.find((owner) => unresponsive.has(owner)) ?? owners[0]!;
}

/**
 * The local write may still commit after the request has timed out, in which case all other owners have
 * missed it.
 */
async function hintAfterLateCommit(
  pending: { merged: Promise<MergeResult>; durable: Promise<StoreResult>; hintFor: NodeId | undefined },
  { position, routes }: RequestPlan,
  { self, missedWrites }: ReplicationDeps,
): Promise<void> {
  const local = await pending.merged;
  if (!local.ok || !(await pending.durable).ok) return;
  const others = routes.writeOwners.filter((owner) => owner !== self && owner !== pending.hintFor);
  const localCopy = { position, record: local.record, isHint: pending.hintFor !== undefined };
  if (others.length > 0) missedWrites.add(others, localCopy);
}

function toRequestError(error: StoreError): RequestError {
  if (error.code === "storage_lost")
    return { ...requestError("storage_failed", error.message), maybeApplied: true };
  if (error.code === "hints_full" || error.code === "deadline_exceeded")
    return requestError("overloaded", error.message);
  if (error.code === "invalid_record" || error.code === "hint_lost")
    return requestError("storage_failed", error.message);
  return requestError(error.code, error.message);
}

/**
 * Determines what a write without a context supersedes. The node that received the request does this once,
 * before it forwards the write. If two nodes then execute it, both supersede the same versions, and neither
 * supersedes what was written in between.
 */
async function readSuperseded(
  request: WriteRequest,
  {
    isLww,
    previousAttemptContext,
  }: { readonly isLww: boolean; readonly previousAttemptContext: VerifiedContext },
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<CausalContext | WriteResult> {
  if (!request.tombstone || (isLww && previousAttemptContext.failedDot !== undefined))
    return readBeforeWrite(request, previousAttemptContext, plan, deps);
  const read = await readBeforeDelete({ ...request, isLww }, plan, deps);
  return read.kind === "seen" ? verifyRequestContext(read.context, plan, deps) : read;
}

/**
 * Determines what a blind put supersedes in a last-write-wins bucket: everything that a read with R returns.
 * The read makes the order of consecutive writes independent of clocks. If R nodes do not respond within a
 * quarter of the timeout, the put proceeds with one replica or none, and its timestamp orders it against what
 * it missed (version/record.ts). A request that sets `r` or `pr` fails instead, as does one whose read
 * exceeds the memory budget.
 *
 * A delete gets here only when it is retried with the context of a failed attempt. Otherwise it uses
 * `readBeforeDelete`.
 *
 * Returns "written" if an earlier attempt was stored and has since been superseded. The write must not be
 * applied again: under its old dot it would even destroy the superseding value, because each side would cover
 * the other's dot and their merge would keep neither. The context returned is that of the earlier attempt,
 * since the client has not seen the later writes.
 */
async function readBeforeWrite(
  write: BucketKey & WriteIdentity & Pick<PutRequest, "attempt">,
  previousAttemptContext: VerifiedContext,
  plan: RequestPlan,
  deps: WriteDeps,
): Promise<CausalContext | WriteResult> {
  const readFrom = (quorum: Quorum): Promise<MergedRead> => {
    const deadlineMs = deps.clock.monotonicMs() + remainingMs(plan, deps) * READ_SHARE;
    return readMerged(write, { ...plan, quorum, deadlineMs }, deps);
  };
  const isQuorumRequired = plan.options.r !== undefined || plan.quorum.pr > 0;
  let read = await (isQuorumRequired ? readMerged(write, plan, deps) : readFrom(plan.quorum));
  if (read.kind === "failed" && (isQuorumRequired || read === memoryBudgetExceeded)) return read;
  if (read.kind === "failed") read = await readFrom({ ...plan.quorum, r: 1 });
  const retry = write.attempt > 1 ? retryDot(write) : undefined;
  const isFailedAttempt =
    retry !== undefined &&
    previousAttemptContext.failedDot !== undefined &&
    sameDot(previousAttemptContext.failedDot, retry);
  if (read.kind === "failed" || read.found === undefined)
    return isFailedAttempt ? previousAttemptContext : emptyContext;
  const record = read.found.decode();
  const causalContext = contextForRecord(record, true);
  const coversRetry = retry !== undefined && covers(record.vectorClock, retry);
  const wasStored =
    coversRetry || (isFailedAttempt && includes(record.vectorClock, previousAttemptContext.vectorClock));
  if (!wasStored || findAttempt(record, write) !== undefined) return causalContext;
  const tracker = await storeAndReplicate(read.found.bytes, plan, deps);
  const earlier = isFailedAttempt
    ? previousAttemptContext
    : { ...causalContext, vectorClock: withDot(emptyVectorClock, retry), originMs: 0 };
  if (tracker.reached) return { kind: "written", context: signContext(earlier, plan, deps.hash) };
  return writeQuorumError(tracker, plan, signContext(earlier, plan, deps.hash, write));
}

/** The share of the remaining time that a read may use. The rest is reserved for the write. */
const READ_SHARE = 0.25;

/**
 * Determines what a delete without a context supersedes: exactly what a read with R returns. The context of
 * that read is passed to whichever node writes the tombstone, so a second coordinator does not read again and
 * cannot delete what was written in between.
 *
 * Returns "written" if there is nothing to delete, because no replica has the key or W owners already hold
 * its tombstone. That conclusion requires responses from R owners. A sloppy quorum is not enough, because a
 * fallback node that never saw the key knows nothing about it, and an unreachable owner could bring back a
 * value after the delete was acknowledged.
 *
 * Two kinds of delete always write a tombstone. In a last-write-wins bucket, it defeats a later put by a
 * client that read the key before. For a retry, it lets a delayed first attempt see that the delete is
 * already done.
 *
 * "quorum_unreachable" means that nothing was deleted: the read missed its quorum, used up the timeout, or
 * found nothing without reaching R owners. The last case does not apply to last-write-wins buckets, where the
 * tombstone also defeats values that it has not seen.
 */
async function readBeforeDelete(
  request: BucketKey & { readonly isLww: boolean; readonly attempt: number },
  initialPlan: RequestPlan,
  deps: ReadDeps,
): Promise<{ readonly kind: "seen"; readonly context: Uint8Array } | WriteResult> {
  const read = await readMerged(request, initialPlan, deps);
  if (read.kind === "failed") return read;
  const { found, holders, ownersResponded, plan } = read;
  const hasOwnerQuorum = ownersResponded >= plan.quorum.r;
  const alwaysWrites = request.isLww || request.attempt > 1;
  if (found === undefined) {
    if (!hasOwnerQuorum && !request.isLww) return tooFewOwnersError(ownersResponded, plan);
    return { kind: alwaysWrites ? "seen" : "written", context: new Uint8Array(0) };
  }
  const { context, isDeleted } = found.view(plan, deps.hash, deps.clusterTimeMs(), request.isLww);
  // A tombstone on fewer than W owners could be lost with them, so in that case it is written again.
  if (!alwaysWrites && isDeleted && hasOwnerQuorum && isOnWriteQuorum(holders, plan))
    return { kind: "written", context };
  if (remainingMs(plan, deps) <= 0)
    return requestError(
      "quorum_unreachable",
      "delete timed out after reading the key, and nothing was deleted: retry",
    );
  return { kind: "seen", context };
}

function tooFewOwnersError(ownersResponded: number, { quorum: { r } }: RequestPlan): RequestError {
  return requestError(
    "quorum_unreachable",
    `nothing was deleted: only ${ownersResponded} of r=${r} owners responded, and the others may have a ` +
      "value. Retry when they are back, or send the context from an earlier response.",
  );
}
