import {
  bool,
  byteString,
  type Codec,
  literal,
  oneOf,
  optional,
  struct,
  text,
  varint,
} from "../../codec/codec.ts";
import { isError } from "../../errors.ts";
import type { Reservation } from "../../memory-budget.ts";
import type { NodeId } from "../../node-id.ts";
import type { ReplicaQuery, ReplicaRead, ReplicaStore } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import type { PartitionRoutes, PlanningRing } from "../../ring/preference-list.ts";
import {
  type BucketSettings,
  compareRings,
  fence,
  isEvicted,
  isRedisBucket,
  partitionOf,
  positionOf,
  type Ring,
  type RingVersion,
} from "../../ring/ring.ts";
import type { Batcher } from "../../rpc/batches.ts";
import type { FencedRequest, OutdatedRing } from "../../rpc/replica-endpoints.ts";
import type { MeasuredKind, Rpc } from "../../rpc/rpc.ts";
import { type SharedTimers, type StepQueue, withTimeout } from "../../scheduling.ts";
import type { NodeSettings } from "../../settings.ts";
import { type CausalContext, verifyContext } from "../../version/context.ts";
import {
  EVICTION_MARK_MS,
  type Expiry,
  expiryCodec,
  MAX_TIME_MS,
  timeCodec,
} from "../../version/lifetime.ts";
import type { Rank } from "../../version/rank.ts";
import type {
  RequestedTimeToLive,
  RequestError,
  RequestErrorCode,
  GetRequest,
  IsGone,
  RequestOptions,
  RequestTrace,
  TimeToLive,
} from "../types.ts";
import type { HedgeBudget } from "./hedge-budget.ts";
import { fitOverrides, type Quorum, resolveQuorumFor } from "./quorum.ts";

/**
 * Request planning: resolves a request's replicas, quorum, deadline and TTL from the ring and the settings.
 * Also has the dependencies and helpers that all coordinator modules share.
 */

export interface CoordinatorDeps extends Runtime {
  readonly settings: NodeSettings;
  readonly ring: PlanningRing;
  readonly store: ReplicaStore;
  readonly rpc: Rpc;
  /** The time that the members agree on, in integer Unix milliseconds (membership/cluster-clock.ts). */
  readonly clusterTimeMs: () => number;
  /** Added to every TTL while cluster time may be behind. */
  readonly ttlMarginMs: () => number;
  /** See `StoreClient.rankFloor`. */
  readonly rankFloor: () => Rank;
  /** See `ClusterClock.isMajorityBefore`. */
  readonly isMajorityBefore: (timeMs: number) => boolean;
  /** Whether the local failure detector considers the member up. Always true for this node. */
  readonly isHealthy: (node: NodeId) => boolean;
  /** For how long this node has continuously considered all members healthy. */
  readonly allHealthyMs: () => number;
  /** Whether the member, which may be this node, is slower than the others. It is still used, but tried last. */
  readonly isSlow: (node: NodeId) => boolean;
  /** See `PeerLatencies` in membership/latency.ts. */
  readonly latency: {
    roundTripMs(node: NodeId): number;
    distanceMs(node: NodeId): number;
    typicalMs(kind: MeasuredKind): number;
    lateMs(kind: MeasuredKind): number;
  };
  readonly hedgeBudget: HedgeBudget;
  readonly hedgeTimers: SharedTimers;
  readonly peerReads: Batcher<FencedRequest<ReplicaQuery>, ReplicaRead | OutdatedRing>;
  /** Runs whatever takes time in proportion to a record or a request. */
  readonly steps: StepQueue;
  /**
   * Pings the node, which responds without touching its disk. The RPC layer records the response like any
   * other.
   */
  readonly probe: (node: NodeId) => void;
  /**
   * False while the node may have lost data (repair/recovery/) of these partitions, or of any if none are given.
   * Its reads then do not count toward R.
   */
  readonly countsForQuorum: (node: NodeId, partitions?: readonly number[]) => boolean;
}

/** The replicas, quorum and deadline of one request. */
export interface RequestPlan extends RingPlan {
  readonly clusterId: string;
  /** The hash of the bucket and key, which locates the key on the ring (Cassandra's token). */
  readonly position: Uint8Array;
  readonly options: RequestOptions;
  /** See `ClientRequest` in types.ts. */
  readonly reservation: Reservation | undefined;
  readonly trace: RequestTrace | undefined;
  /** Undefined if another node has forwarded the request. */
  readonly isGone: IsGone | undefined;
  /** On the coordinator's monotonic clock. */
  readonly deadlineMs: number;
  /** Nodes that did not respond to this request. They still appear connected, but may be down. */
  readonly unresponsive: ReadonlySet<NodeId>;
  /** Set if the sender may fail over to another node. This node must start the write before this time. */
  readonly startDeadlineMs?: number;
  /** Set if this node proposes a conditional request although another owner comes first (conditional/contention.ts). */
  readonly isOutOfTurn?: boolean;
  /** How many times the request has been replanned. */
  readonly replans: number;
}

/** The part of a plan that depends on the ring. */
interface RingPlan {
  readonly ring: Ring;
  readonly routes: PartitionRoutes;
  readonly zoneOf: (node: NodeId) => string;
  readonly quorum: Quorum;
}

const noNodes: ReadonlySet<NodeId> = new Set();

export function planRequest(
  request: Omit<GetRequest, "requestId">,
  deps: CoordinatorDeps,
): RequestPlan | RequestError {
  const ring = deps.ring.current();
  if (ring === undefined) {
    const message =
      "this node is not in a ring yet: run `dynamokv ring bootstrap`, or wait for the operator to do so";
    return requestError("no_ring", message);
  }
  if (!deps.ring.isMember()) {
    const message =
      `this node is not a member of the ring as of epoch ${ring.epoch}: send requests to a member (see ` +
      "`dynamokv status`)";
    return requestError("no_ring", message);
  }
  const { options, reservation, trace, isGone } = request;
  const position = positionOf(request, deps.hash);
  const routes = deps.ring.routes(partitionOf(position, ring.parameters.partitions));
  const quorum = resolveQuorumFor(routes, fitOverrides(options, ring), deps.settings);
  if (isError(quorum)) return requestError(quorum.code, quorum.message);
  const timeoutMs = Math.min(
    options.timeoutMs ?? deps.settings.requestTimeoutMs,
    deps.settings.maxRequestTimeoutMs,
  );
  return {
    clusterId: ring.clusterId,
    position,
    options,
    reservation,
    trace,
    isGone,
    ring,
    routes,
    zoneOf: zoneLookupOf(ring),
    quorum,
    deadlineMs: deps.clock.monotonicMs() + timeoutMs,
    unresponsive: noNodes,
    replans: 0,
  };
}

/**
 * Replans a request with this node's current ring, after a replica has rejected its ring as outdated. Returns
 * undefined, so that the request continues with its current replicas, if:
 *
 * - there is no newer ring;
 * - the newer ring cannot satisfy the requested quorum;
 * - the newer ring has evicted this node; or
 * - the request has already been replanned `MAX_REPLANS` times.
 */
export function replan(plan: RequestPlan, deps: CoordinatorDeps): RequestPlan | undefined {
  const ring = deps.ring.current();
  if (ring === undefined || ring === plan.ring || plan.replans >= MAX_REPLANS) return undefined;
  // An evicted node must not continue under the new ring. Otherwise a request that stalled with an old value could
  // bring that value back, after the other nodes have deleted the key and purged the tombstone.
  if (isEvicted(ring, deps.self)) return undefined;
  const { position, options, replans } = plan;
  const routes = deps.ring.routes(partitionOf(position, ring.parameters.partitions));
  const quorum = resolveQuorumFor(routes, fitOverrides(options, ring), deps.settings);
  if (isError(quorum)) return undefined;
  deps.observer.event({ kind: "stale_ring_retried" });
  return {
    ...plan,
    ring,
    routes,
    zoneOf: zoneLookupOf(ring),
    quorum,
    replans: replans + 1,
  };
}

/** A ring change fences older plans twice, at its start and at the cutover. A request rarely hits both. */
const MAX_REPLANS = 2;

/**
 * Whether this node, as a replica of its own request, would now reject it (ring/ring.ts). That includes a
 * node that has left the ring, because it may already have reported that it holds no data, or have been
 * evicted.
 */
export function isFencedLocally({ ring }: Pick<RequestPlan, "ring">, deps: CoordinatorDeps): boolean {
  const current = deps.ring.current();
  if (current === undefined) return false;
  return !deps.ring.isMember() || (current !== ring && fence(current, ring) === "outdated");
}

/**
 * If the sender planned the request with a newer ring, tries to fetch that ring. Returns the time that this
 * took, in milliseconds.
 */
export async function catchUpWithSender(
  sender: NodeId,
  senderRing: RingVersion,
  { ring, clock }: CoordinatorDeps,
): Promise<number> {
  const current = ring.current();
  if (current !== undefined && compareRings(senderRing, current) <= 0) return 0;
  const startedMs = clock.monotonicMs();
  await ring.catchUp(sender, senderRing);
  return clock.monotonicMs() - startedMs;
}

const zoneLookups = new WeakMap<Ring, RingPlan["zoneOf"]>();

function zoneLookupOf(ring: Ring): RingPlan["zoneOf"] {
  let lookup = zoneLookups.get(ring);
  if (lookup === undefined) {
    const zones = new Map(ring.members.map(({ id, zone }) => [id, zone]));
    zoneLookups.set(ring, (lookup = (node) => zones.get(node) ?? ""));
  }
  return lookup;
}

export function remainingMs(plan: Pick<RequestPlan, "deadlineMs">, deps: CoordinatorDeps): number {
  return plan.deadlineMs - deps.clock.monotonicMs();
}

/** Resolves to the promise's value, or to undefined if the request's deadline passes first. */
export function beforeDeadline<T>(
  promise: Promise<T>,
  plan: Pick<RequestPlan, "deadlineMs">,
  deps: CoordinatorDeps,
): Promise<T | undefined> {
  return withTimeout(promise, remainingMs(plan, deps), deps.timers, undefined);
}

/** What a node adds to its distance in milliseconds. Each exceeds everything that it takes precedence over. */
const PENALTY = { otherNode: 1, otherZone: 2, slow: 1e4, unresponsive: 2e4 } as const;

/**
 * Returns the healthy nodes in order of preference. Slow nodes follow the others, and those that did not respond to
 * this request come last. Within each group: this node, then by distance, then this node's zone first, then as given.
 */
export function orderNodes(
  nodes: readonly NodeId[],
  { unresponsive, zoneOf }: Pick<RequestPlan, "unresponsive" | "zoneOf">,
  { self, isHealthy, isSlow, latency }: CoordinatorDeps,
): NodeId[] {
  const ordered: NodeId[] = [];
  const costs: number[] = [];
  const ownZone = zoneOf(self);
  for (const node of nodes) {
    if (!isHealthy(node)) continue;
    let cost = isSlow(node) ? PENALTY.slow : 0;
    if (node !== self) {
      if (unresponsive.has(node)) cost = PENALTY.unresponsive;
      cost += latency.distanceMs(node) + (zoneOf(node) === ownZone ? PENALTY.otherNode : PENALTY.otherZone);
    }
    // An insertion sort, because this runs for every request, nearly always on three nodes.
    let at = ordered.length;
    for (; at > 0 && costs[at - 1]! > cost; at--) {
      ordered[at] = ordered[at - 1]!;
      costs[at] = costs[at - 1]!;
    }
    ordered[at] = node;
    costs[at] = cost;
  }
  return ordered;
}

/** Like `orderNodes`, but does not prefer this node's zone, where a hint would be the second copy of a write. */
export function orderFallbacks(
  nodes: readonly NodeId[],
  { unresponsive }: RequestPlan,
  deps: CoordinatorDeps,
): NodeId[] {
  return orderNodes(nodes, { unresponsive, zoneOf: () => "" }, deps);
}

/**
 * The record exceeds this node's memory budget. Failing over would not help, since the response would too.
 */
export const memoryBudgetExceeded: RequestError = {
  kind: "failed",
  code: "overloaded",
  message: "node overloaded: in-flight request memory limit reached; retry with backoff or use another node",
  maybeApplied: false,
  context: new Uint8Array(0),
};

/** Formats the owner count for a quorum error. Empty if the request did not require any owners. */
export function formatOwnerCount(name: "r" | "pr" | "pw", actual: number, required: number): string {
  return required === 0 ? "" : ` (owners: ${actual} of ${name}=${required})`;
}

/** Creates an error for a request that was definitely not applied on any node. */
export function requestError(code: RequestErrorCode, message: string): RequestError {
  return { kind: "failed", code, message, maybeApplied: false, context: new Uint8Array(0) };
}

const MAX_ERROR_BYTES = 64 * 1024;

// The cast allows the ETag to be absent.
export const errorCodec = struct({
  kind: literal("failed"),
  code: text<RequestErrorCode>(MAX_ERROR_BYTES),
  message: text(MAX_ERROR_BYTES),
  maybeApplied: bool,
  context: byteString(MAX_ERROR_BYTES),
  etag: optional(text(MAX_ERROR_BYTES)),
}) satisfies Pick<Codec<RequestError>, "read"> as Codec<RequestError>;

/** Verifies a client's context for the key of this plan. */
export function verifyRequestContext(
  context: Uint8Array,
  plan: RequestPlan,
  { hash }: CoordinatorDeps,
): CausalContext | RequestError {
  const verified = verifyContext(context, plan, hash);
  return isError(verified) ? requestError(verified.code, verified.message) : verified;
}

/**
 * Resolves the TTL of a put, where undefined means no expiry. The bucket's defaults fill in what the request
 * omits, and are adjusted so that they never contradict it. For `marginMs`, see `ClusterClock.ttlMarginMs`.
 *
 * If neither has a maximum age, a value cannot be renewed, and a document can be renewed without end.
 */
export function resolveTimeToLive(
  requested: RequestedTimeToLive | undefined,
  settings: BucketSettings | undefined,
  marginMs: number,
  writtenMs: () => number,
  isDocument = false,
): TimeToLive | Expiry | undefined | RequestError {
  const noMaxAgeMs = isDocument ? Infinity : 0;
  if (requested !== undefined && (requested.expiresAtMs ?? requested.renewableUntilMs) !== undefined)
    return resolveTimes(requested, settings, writtenMs() + marginMs, noMaxAgeMs);
  const defaultMs = 1_000 * (settings?.ttlSeconds ?? 0);
  const ttlMs = requested?.ttlMs ?? Math.min(defaultMs, requested?.maxAgeMs ?? Infinity);
  if (requested?.maxAgeMs !== undefined && (ttlMs === 0 || requested.maxAgeMs < ttlMs)) return invalidMaxAge;
  if (ttlMs === 0) return undefined;
  if ((requested?.ttlMs ?? requested?.maxAgeMs) === undefined && isRedisBucket(settings!.name))
    return { ttlMs: ttlMs + marginMs, maxAgeMs: ttlMs + marginMs + EVICTION_MARK_MS };
  const maxAgeMs = requested?.maxAgeMs ?? 1_000 * (settings?.maxAgeSeconds ?? 0);
  return {
    ttlMs: ttlMs + marginMs,
    maxAgeMs: maxAgeMs === 0 ? noMaxAgeMs : Math.max(ttlMs, maxAgeMs) + marginMs,
  };
}

/** For a request that has a point in time. Durations count from `startMs`. */
function resolveTimes(
  requested: RequestedTimeToLive,
  settings: BucketSettings | undefined,
  startMs: number,
  noMaxAgeMs: number,
): Expiry | undefined {
  const { ttlMs = 0, maxAgeMs, expiresAtMs = startMs + ttlMs, renewableUntilMs } = requested;
  const endingAt = (limitMs: number): Expiry => ({
    expiresAtMs: Math.min(expiresAtMs, limitMs),
    renewableUntilMs: limitMs,
  });
  const withoutMaxAge = { expiresAtMs, renewableUntilMs: noMaxAgeMs };
  if (renewableUntilMs === MAX_TIME_MS) return expiresAtMs === MAX_TIME_MS ? undefined : withoutMaxAge;
  if (renewableUntilMs !== undefined) return endingAt(renewableUntilMs);
  if (maxAgeMs !== undefined) return endingAt(startMs + maxAgeMs);
  if (settings?.maxAgeSeconds === undefined) return withoutMaxAge;
  return endingAt(Math.max(expiresAtMs, startMs + 1_000 * settings.maxAgeSeconds));
}

/**
 * Refuses a lifetime that ends later than the bucket's maximum age allows. It is not shortened instead, because the
 * client relies on what it has asked for: the holder of a shortened lease would not notice that it has lost it.
 */
export function checkMaxAge(
  requested: RequestedTimeToLive | undefined,
  settings: BucketSettings | undefined,
  { clusterTimeMs, ttlMarginMs }: Pick<CoordinatorDeps, "clusterTimeMs" | "ttlMarginMs">,
): RequestError | undefined {
  if (requested === undefined || settings?.maxAgeSeconds === undefined) return undefined;
  const { ttlMs, maxAgeMs, expiresAtMs, renewableUntilMs } = requested;
  const fromNow = (timeMs: number | undefined) =>
    timeMs === MAX_TIME_MS ? Infinity : timeMs && timeMs - clusterTimeMs() - ttlMarginMs();
  // The first of these that the request has is the end of its lifetime (`resolveTimeToLive`).
  const lifetimeMs =
    fromNow(renewableUntilMs) ?? maxAgeMs ?? fromNow(expiresAtMs) ?? (ttlMs === 0 ? Infinity : ttlMs);
  if (lifetimeMs === undefined || lifetimeMs <= 1_000 * settings.maxAgeSeconds) return undefined;
  const asked =
    lifetimeMs === Infinity ? "an unlimited lifetime" : `${Math.ceil(lifetimeMs / 1_000)} seconds`;
  return requestError(
    "invalid_ttl",
    `the write asks for ${asked}, but the maximum age of bucket ${settings.name} is ${settings.maxAgeSeconds} ` +
      `seconds: send a TTL and maximum age from 1 to ${settings.maxAgeSeconds} seconds, or omit them`,
  );
}

/** The expiry times of a value that is written at `writtenMs`. Undefined means no expiry. */
export function toExpiry(timeToLive: TimeToLive | Expiry | undefined, writtenMs: number): Expiry | undefined {
  if (timeToLive === undefined || "expiresAtMs" in timeToLive) return timeToLive;
  const { ttlMs, maxAgeMs } = timeToLive;
  return { expiresAtMs: writtenMs + ttlMs, renewableUntilMs: maxAgeMs === 0 ? 0 : writtenMs + maxAgeMs };
}

export const timeToLiveCodec: Codec<TimeToLive | Expiry | undefined> = oneOf(
  {
    none: literal(undefined),
    relative: struct({ ttlMs: varint, maxAgeMs: timeCodec }),
    absolute: expiryCodec,
  },
  (value) => (value === undefined ? "none" : "ttlMs" in value ? "relative" : "absolute"),
);

/** Returns 0 for no expiry. */
export function resolveTtlMs(requestedMs: number | undefined, settings: BucketSettings | undefined): number {
  return requestedMs ?? 1_000 * (settings?.ttlSeconds ?? 0);
}

const invalidMaxAge = requestError(
  "invalid_ttl",
  "a maximum age requires a positive TTL (from the request or the bucket) and must be at least that TTL",
);
export const ttlMissing = requestError(
  "invalid_ttl",
  "a renewal requires a positive TTL, from the request or the bucket",
);

/** Tells admission control the size of a request's record. Call it as soon as that is known, since the request may fail. */
export function traceRecordBytes({ trace }: RequestPlan, bytes: number): void {
  if (trace !== undefined) trace.recordBytes = Math.max(trace.recordBytes, bytes);
}

/** Only a client that has half-closed its connection can still receive this. */
export const callerGone = requestError(
  "overloaded",
  "the request was not started, because its client had closed the connection: keep it open until the response",
);

/** The requests of a batch whose clients have stopped waiting. */
export async function findAbandoned<R extends { readonly plan: RequestPlan }>(
  batch: readonly R[],
): Promise<R[]> {
  const areGone = await Promise.all(batch.map(async ({ plan }) => plan.isGone?.()));
  return batch.filter((_, i) => areGone[i]);
}
