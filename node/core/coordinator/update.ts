import { bool, encode, list, struct, text } from "../codec/codec.ts";
import { isError } from "../errors.ts";
import type { Hash } from "../ports/runtime.ts";
import type { BucketSettings } from "../ring/ring.ts";
import { emptyDocument, type LoggedRequest, toPath } from "../version/cells.ts";
import { encodeRecord } from "../version/codec.ts";
import { viewRecord } from "../version/context.ts";
import {
  applyDocumentOperations,
  compactCounters,
  type DocumentOperation,
  documentOperationCodec,
  writeDocument,
} from "../version/document-update.ts";
import { readDocument } from "../version/document.ts";
import {
  type ConflictPolicy,
  emptyRecord,
  type Expiry,
  type KeyRecord,
  MAX_CLOCK_SKEW_MS,
  mergeLifetimes,
  type Sibling,
} from "../version/record.ts";
import { type Stamp, toStamp } from "../version/request-log.ts";
import { stripSuperseded } from "../version/superseded.ts";
import { readMerged } from "./get.ts";
import { KeyQueue } from "./key-queue.ts";
import {
  formatOwnerCount,
  policyOf,
  remainingMs,
  requestError,
  type RequestPlan,
  resolveTimeToLive,
  timeToLiveCodec,
  toExpiry,
  verifyRequestContext,
} from "./plan.ts";
import { checkDiskQueue, storeAndReplicate, type WriteDeps, writeQuorumError } from "./put.ts";
import { checkStamp, type DotAllocator } from "./retry.ts";
import type { BucketKey, ReadResult, RequestError, TimeToLive, UpdateRequest } from "./types.ts";

/** What an update does, once its bucket's settings have been resolved. */
export interface DocumentChange extends Pick<UpdateRequest, "operations"> {
  readonly ifExists: boolean;
  /** The TTL of a new document. Undefined means no expiry. */
  readonly timeToLive: TimeToLive | Expiry | undefined;
  /** Which of the two limits of `timeToLive` also apply to an existing document. */
  readonly restartsExpiry: boolean;
  readonly restartsMaxAge: boolean;
}

export const documentChangeFields = {
  operations: list(documentOperationCodec, Infinity),
  ifExists: bool,
  timeToLive: timeToLiveCodec,
  restartsExpiry: bool,
  restartsMaxAge: bool,
};

export interface Update
  extends DocumentChange, Stamp, Pick<UpdateRequest, keyof BucketKey | "requestId" | "options"> {
  readonly policy: ConflictPolicy;
}

/** Runs on the node that received the request, so that all nodes that execute the update agree on these. */
export function prepareUpdate(
  request: UpdateRequest,
  settings: BucketSettings | undefined,
  plan: RequestPlan,
  deps: WriteDeps,
): Update | RequestError {
  const timeToLive = resolveTimeToLive(request.timeToLive, settings, deps.ttlMarginMs());
  if (isError(timeToLive)) return timeToLive;
  const context = verifyRequestContext(request.context ?? new Uint8Array(0), plan, deps);
  if (isError(context)) return context;
  const { ttlMs, maxAgeMs, expiry } = (request.keepsTtl === true ? undefined : request.timeToLive) ?? {};
  return {
    ...request,
    ...toStamp(request, deps.clusterTimeMs()),
    policy: policyOf(settings),
    ifExists: request.ifExists === true || context.hasValue === true,
    timeToLive,
    restartsExpiry: expiry !== undefined || ttlMs !== undefined,
    restartsMaxAge:
      expiry === undefined ? maxAgeMs !== undefined : expiry.renewableUntilMs > expiry.expiresAtMs,
  };
}

export type UpdateDeps = WriteDeps & { readonly dots: DotAllocator };

interface QueuedUpdate extends Update {
  readonly plan: RequestPlan;
}

/**
 * Coordinates the updates of documents on this node. An update reads the record with R, applies its operations
 * (version/document-update.ts), and replicates the resulting record like a put.
 *
 * Any node can do so at any time, because the results merge. The queue only saves work: updates that are
 * waiting for the same key share one read and one write, and continue one actor.
 */
export class Updates {
  readonly #deps: UpdateDeps;
  readonly #queue: KeyQueue<QueuedUpdate, ReadResult>;

  constructor(deps: UpdateDeps) {
    this.#deps = deps;
    this.#queue = new KeyQueue((batch, latest) => this.#execute(batch, latest), deps);
  }

  /** Returns what a get would return directly after the update. */
  async coordinate(update: Update, plan: RequestPlan): Promise<ReadResult> {
    return checkDisk(plan, this.#deps) ?? (await this.#queue.enqueue({ ...update, plan })) ?? resultUnknown;
  }

  async #execute(batch: readonly QueuedUpdate[], latest: QueuedUpdate): Promise<ReadResult[]> {
    const deps = this.#deps;
    if (remainingMs(latest.plan, deps) <= 0) return batch.map(() => timedOut);
    // The time is taken before the read, so that a put after the read gets a later timestamp.
    const nowMs = deps.clusterTimeMs();
    const read = await readForUpdate(latest, latest.plan, deps);
    if (isError(read)) return batch.map(() => read);
    const { plan, ownersResponded } = read;
    let record = read.record ?? emptyRecord(latest);
    const modifiedMs = Math.max(nowMs, latest.policy.timestamps(record).newestMs + 1);
    const results = batch.map((update): ReadResult => {
      if (remainingMs(update.plan, deps) <= 0) return timedOut;
      const updated = applyUpdate(record, update, { ...read, nowMs, modifiedMs }, deps);
      if (isError(updated)) return updated;
      record = updated;
      const { siblings, context } = viewRecord(record, plan, deps.hash, nowMs, update.policy);
      update.plan.reservation?.grow(siblings[0]?.value.length ?? 0);
      return {
        kind: "read",
        siblings,
        context,
        ownersResponded,
        ownersTotal: plan.routes.read.owners.length,
      };
    });
    // A record that a retry has left unchanged is written too, because it may not have reached W replicas.
    if (record.siblings.length === 0 || results.every(isError)) return results;
    const tracker = await storeAndReplicate(encodeRecord(stripSuperseded(record)), plan, deps);
    if (tracker.reached) return results;
    return results.map((result) =>
      isError(result) ? result : writeQuorumError(tracker, plan, new Uint8Array(0)),
    );
  }
}

interface UpdateRead {
  /** Undefined if no replica that responded has the key. */
  readonly record: KeyRecord | undefined;
  /** See `MergedRead`. */
  readonly plan: RequestPlan;
  readonly ownersResponded: number;
  /** Whether `compactCounters` may be applied to the record. */
  readonly canCompact: boolean;
}

/**
 * Reads the record for an update. If it has counters to compact, it is read again from all owners.
 *
 * Compaction requires that their copies are identical and that no hint holds a removal that they have not seen.
 * This is the only rule of documents that assumes timing: hints are delivered within an hour of all members
 * being up.
 */
async function readForUpdate(
  key: BucketKey,
  initialPlan: RequestPlan,
  deps: WriteDeps,
): Promise<UpdateRead | RequestError> {
  const read = await readMerged(key, initialPlan, deps);
  if (isError(read)) return read;
  const { plan, ownersResponded } = read;
  const record = read.found?.decode();
  if (record !== undefined && shouldCompact(record, plan, deps)) {
    const n = plan.routes.read.owners.length;
    const deadlineMs = deps.clock.monotonicMs() + remainingMs(plan, deps) / 4;
    const all = await readMerged(key, { ...plan, quorum: { ...plan.quorum, r: n, pr: n }, deadlineMs }, deps);
    if (!isError(all) && all.plan.ring === plan.ring && all.holders.length === n && all.ownersResponded === n)
      return { record: all.found?.decode(), plan, ownersResponded: n, canCompact: true };
  }
  return { record, plan, ownersResponded, canCompact: false };
}

/** Whether the record has counters to compact, provided that all owners have identical copies (`readForUpdate`). */
export function shouldCompact({ document }: KeyRecord, plan: RequestPlan, deps: WriteDeps): boolean {
  const { settings } = deps;
  return (
    document !== undefined &&
    compactCounters(document.cells, deps.clusterTimeMs(), settings) !== document.cells &&
    plan.routes.writeSets.length === 1 &&
    deps.allHealthyMs() >= settings.documentIdleMs / 24
  );
}

/**
 * Returns an error if this node should not store a merged record now. That is sent to all replicas at once,
 * after which a full disk could no longer be reported as a definite failure.
 */
export function checkDisk(plan: RequestPlan, deps: WriteDeps): RequestError | undefined {
  const error = deps.store.writeError();
  return error?.code === "read_only" ? requestError(error.code, error.message) : checkDiskQueue(plan, deps);
}

/** Returns `record` itself if it already has the request. */
function applyUpdate(
  record: KeyRecord,
  update: Update,
  batch: Omit<UpdateRead, "record"> & { readonly nowMs: number; readonly modifiedMs: number },
  deps: UpdateDeps,
): KeyRecord | RequestError {
  const id = requestHash(update, deps.hash);
  const log = record.document ?? emptyDocument;
  if (log.requests.some((request) => request.id === id)) return record;
  const request = { id, stampMs: update.firstSentMs ?? update.receivedMs, isRetry: update.isRetry };
  const { ownersResponded, plan } = batch;
  const shortfall = ownersResponded < plan.quorum.r ? { ownersResponded, r: plan.quorum.r } : undefined;
  // A node with a wrong clock must not make the document unwritable.
  const isAhead = log.trimmedRetryMs > batch.nowMs + 2 * MAX_CLOCK_SKEW_MS;
  return (
    checkStamp(isAhead ? { ...log, trimmedRetryMs: 0 } : log, update, batch.nowMs) ??
    writeUpdate(record, update, { ...batch, policy: update.policy, request, shortfall }, deps)
  );
}

interface UpdateContext extends Pick<UpdateRead, "canCompact"> {
  /** The cluster time before the record was read, and the timestamp of the write. */
  readonly nowMs: number;
  readonly modifiedMs: number;
  readonly policy: ConflictPolicy;
  /** The entry for the document's log. A conditional update gets one that no retry matches, as it has its own log. */
  readonly request?: Pick<LoggedRequest, "id" | "stampMs" | "isRetry">;
  /** Set if fewer than R owners have responded. */
  readonly shortfall?: OwnerShortfall | undefined;
}

interface OwnerShortfall {
  readonly ownersResponded: number;
  readonly r: number;
}

/** Returns the record after the change, which is `record` itself if the key is unknown and nothing is added. */
export function writeUpdate(
  record: KeyRecord,
  update: DocumentChange,
  batch: UpdateContext,
  { dots, hash, settings }: UpdateDeps,
): KeyRecord | RequestError {
  const { operations } = update;
  const { nowMs, modifiedMs, policy, shortfall } = batch;
  const log = record.document ?? emptyDocument;
  const { cells: found, sources, others } = readDocument(record, nowMs, policy);
  if (sources.length === 0 && others.length > 0) return notConvertible;
  if (sources.length === 0 && update.ifExists)
    return shortfall ? tooFewOwners("the document", shortfall) : notFound;
  const before = batch.canCompact ? compactCounters(found, nowMs, settings) : found;
  // An actor continues only if this log has had its latest request.
  const dot = dots.peek(log.requestClock);
  const applied = applyDocumentOperations(before, operations, { dot, nowMs, settings });
  if (isError(applied)) return requestError(applied.code, applied.message);
  if (shortfall && operations.some((each, i) => isIncompleteRemove(each, applied.results[i]!)))
    return tooFewOwners("what the update removes", shortfall);
  if (record.siblings.length === 0 && applied.cells.length === 0) return record;

  dots.take(dot);
  const increments = operations.flatMap((each) =>
    each.op === "increment" ? { path: toPath(each.path), by: each.by } : [],
  );
  const request = batch.request ?? {
    id: requestHash({ requestId: `${dot.actor}.${dot.n}`, operations: [] }, hash),
    stampMs: nowMs,
    isRetry: false,
  };
  return writeDocument(record, {
    cells: applied.cells,
    request: { ...request, increments },
    sources,
    others,
    dot,
    nowMs,
    modifiedMs,
    // The update continues the document's history, and so loses against a concurrent logout.
    originMs: (sources.length > 0 && policy.timestamps(record).originMs) || undefined,
    expiry: expiryAfter(update, sources, nowMs),
    policy,
    settings,
  });
}

/** A request ID that is reused with other operations is a different request, which must not be lost. */
export function requestHash(update: Pick<Update, "requestId" | "operations">, hash: Hash): number {
  const digest = hash.md5(encode(identityCodec, update));
  return digest.subarray(0, 6).reduce((number, byte) => number * 256 + byte, 0);
}

const identityCodec = struct({
  requestId: text(Infinity),
  operations: list(documentOperationCodec, Infinity),
});

/** What a remove did not find may be on an owner that did not respond, and would come back. */
function isIncompleteRemove(operation: DocumentOperation, removed: bigint): boolean {
  return operation.op === "remove" && removed < (operation.members ? new Set(operation.members).size : 1);
}

/** An existing document keeps each limit that the update does not name, as far as the other one allows. */
function expiryAfter(
  { timeToLive, restartsExpiry, restartsMaxAge }: DocumentChange,
  sources: readonly Sibling[],
  nowMs: number,
): Expiry | undefined {
  const requested = toExpiry(timeToLive, nowMs);
  if (sources.length === 0) return requested;
  const kept = sources.map(({ lifetime }) => lifetime).reduce(mergeLifetimes);
  if (!restartsExpiry && !restartsMaxAge) return kept.expiresAtMs === Infinity ? undefined : kept;
  if (requested === undefined || kept.expiresAtMs === Infinity) return requested;
  const expiresAtMs = restartsExpiry
    ? requested.expiresAtMs
    : Math.min(kept.expiresAtMs, requested.renewableUntilMs);
  const renewableUntilMs = restartsMaxAge
    ? requested.renewableUntilMs
    : Math.max(kept.renewableUntilMs, expiresAtMs);
  return { expiresAtMs, renewableUntilMs };
}

function tooFewOwners(missing: string, { ownersResponded, r }: OwnerShortfall): RequestError {
  return requestError(
    "quorum_unreachable",
    `nothing was changed: ${missing} was not found${formatOwnerCount("r", ownersResponded, r)}, ` +
      "but the owners that did not respond may have it. Retry when they are back.",
  );
}

const notFound = requestError("key_not_found", "no value is stored under this key, so nothing was changed");

const notConvertible = requestError(
  "wrong_type",
  "the key's value cannot become a document, because it is not JSON with the content type application/json, " +
    "or is too large: put it again with that content type, delete it, or use another key",
);

const timedOut = requestError(
  "overloaded",
  "the update timed out waiting for other updates of this key: retry",
);

const resultUnknown: RequestError = {
  ...requestError("quorum_unreachable", "the update timed out and may have been applied"),
  maybeApplied: true,
};
