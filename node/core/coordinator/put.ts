import { isError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import type { Merged, Stored, StoreError } from "../ports/replica-store.ts";
import { type BucketSettings, isRedisBucket } from "../ring/ring.ts";
import { decodeRecord, encodeVectorClock } from "../version/codec.ts";
import {
  nothingSeen,
  openContext,
  type OpenedContext,
  signContext,
  type Shown,
  shownBy,
} from "../version/context.ts";
import { boundOf, boundOfSibling, dotOfRetry, type NamedValue, siblingOfWrite } from "../version/record.ts";
import {
  type VectorClock,
  covers,
  type Dot,
  emptyVectorClock,
  includes,
  sameDot,
  withDot,
} from "../version/vector-clock.ts";
import { isKept, type MergedRead, readMerged, type ReadDeps } from "./get.ts";
import {
  beforeDeadline,
  type CoordinatorDeps,
  failure,
  noRoom,
  ownersOf,
  remainingMs,
  type RequestPlan,
  timeToLiveOf,
} from "./plan.ts";
import { type Quorum, WriteQuorumTracker } from "./quorum.ts";
import { replicate, type ReplicationDeps } from "./replication.ts";
import { type QuorumMember, writeTargets } from "./sloppy-quorum.ts";
import type {
  DeleteRequest,
  Failure,
  KeyOfBucket,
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
export interface Write extends KeyOfBucket {
  /** The versions that the client has seen. The write supersedes exactly these. */
  readonly seen: VectorClock;
  /** Until when another replica may still return a value that `seen` covers. */
  readonly seenUntilMs: number;
  readonly tombstone: boolean;
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly timeToLive: TimeToLive | undefined;
  readonly requestId: string;
  readonly options: RequestOptions;
  /** The write's timestamp. Set only in last-write-wins buckets (version/record.ts). */
  readonly stampMs?: number | undefined;
  /**
   * The origin that a last-write-wins put inherits from its context. Undefined if it begins a new history.
   */
  readonly originMs?: number | undefined;
  /** Preserves unseen siblings even in a last-write-wins bucket (conditional-write.ts). */
  readonly keepsUnseen?: boolean;
  /** Set if several nodes may execute the write. Otherwise the coordinator assigns the dot and the time. */
  readonly handed?: HandedName;
}

/** Values that are assigned in advance, because they would differ if two nodes executed the same write. */
export interface HandedName {
  readonly dot: Dot;
  readonly modifiedMs: number;
}

export type HandedWrite = Write & { readonly handed: HandedName };

/** A write, and what `deduplicateRetry` needs to know about its earlier attempts. */
export interface PreparedWrite {
  readonly kind: "ready";
  readonly write: Write;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** The context that a failed attempt returned: what it had seen, and its dot. Empty if there is none. */
  readonly failedContext: VerifiedContext;
  /** Where `write.seen` comes from: the client's context, `failedContext`, or a read for this attempt. */
  readonly seenFrom: "client" | "failed_attempt" | "read";
}

type VerifiedContext = Extract<OpenedContext, { ok: true }>;

/**
 * Applies the bucket's TTL and conflict policy, and determines which versions the write supersedes. That takes
 * a quorum read for a delete without a context, and for a blind put in a last-write-wins bucket. Returns the
 * final result instead if the request is invalid, the read fails, or nothing is left to write.
 */
export async function prepareWrite(
  request: WriteRequest,
  settings: BucketSettings | undefined,
  plan: RequestPlan,
  parts: WriteDeps,
): Promise<PreparedWrite | WriteResult> {
  const { bucket, key, requestId, options, tombstone, value, contentType, attempt } = request;
  const isLww = settings?.conflicts === "latest";
  const timeToLive = tombstone ? undefined : timeToLiveOf(request.timeToLive, settings, parts.ttlMarginMs());
  if (isError(timeToLive)) return timeToLive;
  const failedContext = verifyContext(request.failedContext ?? new Uint8Array(0), plan, parts);
  if (isError(failedContext)) return failedContext;

  // The retry of a delete without a context deletes what its first attempt read. In a last-write-wins bucket
  // that would also hide later puts, so there it reads again to find out whether it has been superseded.
  const context = request.context ?? (isLww ? undefined : request.failedContext);
  const isBlind = context === undefined || (isLww && !tombstone && context.length === 0);
  const superseded = isBlind
    ? await readSuperseded(request, { isLww, failedContext }, plan, parts)
    : verifyContext(context, plan, parts);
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
    seen: superseded.coverage,
    // A last-write-wins delete may defeat a write that its read could not see, such as a hint behind a network
    // partition. Then no expiry time is safe for the tombstone, and it is left to tombstone GC.
    seenUntilMs:
      isLww && tombstone && !quorumsOverlap(plan, settings.name) ? Infinity : superseded.untilMs,
    // The timestamp is chosen once, however many nodes execute the write.
    stampMs: isLww
      ? (request.stampMs ?? Math.max(parts.clusterTimeMs(), superseded.newestMs + 1))
      : undefined,
    originMs: isLww && !isBlind && !tombstone ? superseded.originMs : undefined,
  };
  const seenFrom = isBlind ? "read" : request.context === undefined ? "failed_attempt" : "client";
  return { kind: "ready", write, attempt, failedContext, seenFrom };
}

function verifyContext(
  context: Uint8Array,
  plan: RequestPlan,
  { hash }: CoordinatorDeps,
): VerifiedContext | Failure {
  const opened = openContext(context, plan, hash);
  return opened.ok ? opened : failure(opened.code, opened.message);
}

/**
 * Whether a read with this plan sees every acknowledged write. With fallback nodes that depends on the PW of
 * earlier writers, which is known only for Redis databases: their listener sets it on every request.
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
  parts: ReplicationDeps,
): Promise<WriteResult> {
  if (parts.store.oldestWriteAgeMs() > maxStoreQueueAgeMs(plan, parts)) return diskBehind;
  const members = healthyOf(plan, parts);
  const hintFor = ownerStoodInFor(parts.self, members, plan);
  const { bucket, key, tombstone, value, contentType, requestId, seenUntilMs, timeToLive, handed, stampMs } =
    write;
  const modifiedMs = stampMs ?? handed?.modifiedMs ?? parts.clusterTimeMs();
  const { merged, durable } = parts.store.coordinate({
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
    isLww: stampMs !== undefined && write.keepsUnseen !== true,
    expiry: timeToLive && {
      expiresAtMs: modifiedMs + timeToLive.ttlMs,
      renewableUntilMs: modifiedMs + timeToLive.maxAgeMs,
    },
    hintFor: hintFor === undefined ? [] : [hintFor],
    ...(handed === undefined ? {} : { dot: handed.dot }),
    ...(plan.mintBeforeMs === undefined ? {} : { mintBeforeMs: plan.mintBeforeMs }),
  });
  const local = await beforeDeadline(merged, plan, parts);
  if (local === undefined) {
    void rememberOthers({ merged, durable, hintFor }, plan, parts);
    return diskTooSlow;
  }
  if (!local.ok) return refused(local);
  // The write is already merged, so it is not rejected for its size, but later requests must see the memory
  // in use.
  plan.reservation?.grow(local.record.length);
  const replicated = replicate({ record: local.record, durable, members, hintFor }, plan, parts);
  const { expiresAtMs, untilMs } = lifeOf(write, local);
  const shown = {
    coverage: withDot(write.seen, local.dot),
    untilMs: Math.max(seenUntilMs, untilMs),
    ...timestampsOf(write),
  };
  const context = signContext(shown, plan, parts.hash);
  const ended = await replicated;
  const tally = ended instanceof WriteQuorumTracker ? ended : await storeAndReplicate(local.record, ended, parts);
  if (tally.reached) return { kind: "written", context, expiresAtMs };
  return unreached(tally, plan, signContext(shown, plan, parts.hash, write));
}

/** The last-write-wins timestamps in the context that a write returns. Both are 0 in other buckets. */
export function timestampsOf({
  stampMs = 0,
  originMs = stampMs,
}: Write): Pick<Shown, "newestMs" | "originMs"> {
  return { newestMs: Math.max(stampMs, originMs), originMs };
}

function unreached(tally: WriteQuorumTracker, { quorum: { w, pw } }: RequestPlan, context: Uint8Array): Failure {
  return {
    kind: "failed",
    code: "quorum_unreachable",
    message:
      `only ${tally.ackedCount} of w=${w} copies${ownersOf("pw", tally.ackedOwnerCount, pw)} were stored in time. ` +
      "The write may be applied: retry with the same request id.",
    maybeApplied: true,
    context,
  };
}

/**
 * Returns when the written value expires, and until when a replica may return it or what it superseded. Both
 * are read from the merged record, because the store may already have had the write.
 */
function lifeOf(
  { tombstone, timeToLive }: Write,
  { record, dot }: Extract<Merged, { ok: true }>,
): { readonly expiresAtMs: number | undefined; readonly untilMs: number } {
  if (!tombstone && timeToLive === undefined) return { expiresAtMs: undefined, untilMs: Infinity };
  const merged = decodeRecord(record);
  const written = merged.siblings.find((sibling) => sameDot(sibling.dot, dot));
  return {
    expiresAtMs: tombstone ? undefined : written?.lifetime.expiresAtMs,
    untilMs: written === undefined ? boundOf(merged) : boundOfSibling(written),
  };
}

/**
 * Stores an already merged record locally and replicates it. If the ring changes in the meantime, it starts
 * over with the new owners, and acknowledgments under the old ring do not count. A node that is an owner in
 * both rings already has the record and simply acknowledges it again.
 */
export async function storeAndReplicate(
  record: Uint8Array,
  first: RequestPlan,
  parts: ReplicationDeps,
): Promise<WriteQuorumTracker> {
  for (let plan = first; ;) {
    const members = healthyOf(plan, parts);
    const hintFor = ownerStoodInFor(parts.self, members, plan);
    const { position } = plan;
    const durable = parts.store.store({ position, record, hintFor: hintFor === undefined ? [] : [hintFor] });
    const ended = await replicate({ record, durable, members, hintFor }, plan, parts);
    if (ended instanceof WriteQuorumTracker) return ended;
    plan = ended;
  }
}

/** The nodes that receive the write: the healthy owners, and fallback nodes for the others. */
function healthyOf({ routes, zoneOf }: RequestPlan, { isHealthy }: ReplicationDeps): QuorumMember[] {
  return writeTargets(routes.writeSets, { zoneOf, isHealthy });
}

/**
 * A write that would miss its start deadline in the queue is rejected immediately, so that its sender can
 * fail over.
 */
function maxStoreQueueAgeMs({ mintBeforeMs = Infinity }: RequestPlan, parts: ReplicationDeps): number {
  return Math.min(parts.settings.maxStoreQueueAgeMs, mintBeforeMs - parts.clock.monotonicMs());
}

const diskBehind = failure("overloaded", "this node's disk is behind with its writes: retry");

const diskTooSlow: Failure = {
  kind: "failed",
  code: "storage_failed",
  message:
    "this node's disk did not store the write in time. It may be applied: retry with the same request id.",
  maybeApplied: true,
  context: new Uint8Array(0),
};

/** The owner for which this node stores the write as a hint, or undefined if this node is an owner itself. */
function ownerStoodInFor(
  self: NodeId,
  members: readonly QuorumMember[],
  { routes: { writeOwners: owners }, silent }: RequestPlan,
): NodeId | undefined {
  if (owners.includes(self)) return undefined;
  const mine = members.find(({ node }) => node === self)?.fallbackFor;
  return mine ?? owners.find((owner) => silent.has(owner)) ?? owners[0]!;
}

/**
 * The local write may still commit after the request has timed out, in which case all other owners have
 * missed it.
 */
async function rememberOthers(
  late: { merged: Promise<Merged>; durable: Promise<Stored>; hintFor: NodeId | undefined },
  { position, routes }: RequestPlan,
  { self, ownerMarks }: ReplicationDeps,
): Promise<void> {
  const local = await late.merged;
  if (!local.ok || !(await late.durable).ok) return;
  const others = routes.writeOwners.filter((owner) => owner !== self && owner !== late.hintFor);
  const kept = { position, record: local.record, isHint: late.hintFor !== undefined };
  if (others.length > 0) ownerMarks.remember(others, kept);
}

function refused(merged: StoreError): Failure {
  if (merged.code === "storage_lost")
    return { ...failure("storage_failed", merged.message), maybeApplied: true };
  if (merged.code === "hints_full" || merged.code === "deadline_exceeded")
    return failure("overloaded", merged.message);
  if (merged.code === "invalid_record" || merged.code === "hint_lost")
    return failure("storage_failed", merged.message);
  return failure(merged.code, merged.message);
}

/**
 * Determines what a write without a context supersedes. The node that received the request does this once,
 * before it forwards the write. If two nodes then execute it, both supersede the same versions, and neither
 * supersedes what was written in between.
 */
async function readSuperseded(
  request: WriteRequest,
  { isLww, failedContext }: { readonly isLww: boolean; readonly failedContext: VerifiedContext },
  plan: RequestPlan,
  parts: WriteDeps,
): Promise<Shown | WriteResult> {
  if (!request.tombstone || (isLww && failedContext.failed !== undefined))
    return readBeforeWrite(request, failedContext, plan, parts);
  const read = await readBeforeDelete({ ...request, isLww }, plan, parts);
  return read.kind === "seen" ? verifyContext(read.context, plan, parts) : read;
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
  write: KeyOfBucket & NamedValue & Pick<PutRequest, "attempt">,
  failedContext: VerifiedContext,
  plan: RequestPlan,
  parts: WriteDeps,
): Promise<Shown | WriteResult> {
  const readFrom = (quorum: Quorum): Promise<MergedRead> => {
    const deadlineMs = parts.clock.monotonicMs() + remainingMs(plan, parts) * READ_SHARE;
    return readMerged(write, { ...plan, quorum, deadlineMs }, parts);
  };
  const isQuorumRequired = plan.options.r !== undefined || plan.quorum.pr > 0;
  let read = await (isQuorumRequired ? readMerged(write, plan, parts) : readFrom(plan.quorum));
  if (read.kind === "failed" && (isQuorumRequired || read === noRoom)) return read;
  if (read.kind === "failed") read = await readFrom({ ...plan.quorum, r: 1 });
  const retry = write.attempt > 1 ? dotOfRetry(write) : undefined;
  const isFailedAttempt =
    retry !== undefined && failedContext.failed !== undefined && sameDot(failedContext.failed, retry);
  if (read.kind === "failed" || read.found === undefined)
    return isFailedAttempt ? failedContext : nothingSeen;
  const record = read.found.decode();
  const shown = shownBy(record, true);
  const isOfRetry = retry !== undefined && covers(record.coverage, retry);
  const wasStored = isOfRetry || (isFailedAttempt && includes(record.coverage, failedContext.coverage));
  if (!wasStored || siblingOfWrite(record, write) !== undefined) return shown;
  const tally = await storeAndReplicate(read.found.bytes, plan, parts);
  const earlier = isFailedAttempt
    ? failedContext
    : { ...shown, coverage: withDot(emptyVectorClock, retry), originMs: 0 };
  if (tally.reached) return { kind: "written", context: signContext(earlier, plan, parts.hash) };
  return unreached(tally, plan, signContext(earlier, plan, parts.hash, write));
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
  request: KeyOfBucket & { readonly isLww: boolean; readonly attempt: number },
  first: RequestPlan,
  parts: ReadDeps,
): Promise<{ readonly kind: "seen"; readonly context: Uint8Array } | WriteResult> {
  const read = await readMerged(request, first, parts);
  if (read.kind === "failed") return read;
  const { found, holders, ownersAnswered, plan } = read;
  const restsOnOwners = ownersAnswered >= plan.quorum.r;
  const alwaysWrites = request.isLww || request.attempt > 1;
  if (found === undefined) {
    if (!restsOnOwners && !request.isLww) return ownersMayHaveIt(ownersAnswered, plan);
    return { kind: alwaysWrites ? "seen" : "written", context: new Uint8Array(0) };
  }
  const { context, isDeleted } = found.show(plan, parts.hash, parts.clusterTimeMs(), request.isLww);
  // A tombstone on fewer than W owners could be lost with them, so in that case it is written again.
  if (!alwaysWrites && isDeleted && restsOnOwners && isKept(holders, plan))
    return { kind: "written", context };
  if (remainingMs(plan, parts) <= 0)
    return failure("quorum_unreachable", "the timeout ended after the read, and nothing was deleted: retry");
  return { kind: "seen", context };
}

function ownersMayHaveIt(ownersAnswered: number, { quorum: { r } }: RequestPlan): Failure {
  return failure(
    "quorum_unreachable",
    `nothing was deleted: only ${ownersAnswered} of r=${r} owners answered, and the others may have a value. ` +
      "Retry when they are back, or send the context of an earlier answer.",
  );
}
