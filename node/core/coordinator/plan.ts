import type { Reservation } from "../memory-budget.ts";
import type { NodeId } from "../node-id.ts";
import type { ReplicaStore } from "../ports/replica-store.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { PartitionRoutes, PlanningRing } from "../ring/preference-list.ts";
import {
  type BucketSettings,
  compareRings,
  fence,
  isGivenUp,
  partitionOf,
  positionOf,
  type Ring,
  type RingNumber,
} from "../ring/ring.ts";
import type { Rpc } from "../rpc/rpc.ts";
import { withTimeout } from "../scheduling.ts";
import type { NodeSettings } from "../settings.ts";
import { type Quorum, resolveQuorumFor } from "./quorum.ts";
import type {
  AskedTimeToLive,
  Failure,
  FailureCode,
  KeyOfBucket,
  RequestOptions,
  TimeToLive,
} from "./types.ts";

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
  /** Whether the local failure detector considers the member up. Always true for this node. */
  readonly isHealthy: (node: NodeId) => boolean;
  /** Whether the member responds with high latency. It is still used, but tried after the others. */
  readonly isSlow: (node: NodeId) => boolean;
  /**
   * Pings the node, which responds without touching its disk. The RPC layer records the response like any
   * other.
   */
  readonly probe: (node: NodeId) => void;
  /**
   * False while the node may have lost data (repair/recovery/), in which case its reads do not count toward
   * R.
   */
  readonly isVoter: (node: NodeId) => boolean;
}

/** The replicas, quorum and deadline of one request. */
export interface RequestPlan extends RingPart {
  readonly clusterId: string;
  readonly position: Uint8Array;
  readonly options: RequestOptions;
  /** See `ClientRequest` in types.ts. */
  readonly reservation: Reservation | undefined;
  /** On the coordinator's monotonic clock. */
  readonly deadlineMs: number;
  /** Nodes that did not respond to this request. They still appear connected, but may be down. */
  readonly silent: ReadonlySet<NodeId>;
  /** Set if the sender may fail over to another node. This node must start the write before this time. */
  readonly mintBeforeMs?: number;
  /** How many times the request has been replanned. */
  readonly replans: number;
}

/** The part of a plan that depends on the ring. */
interface RingPart {
  readonly ring: Ring;
  readonly routes: PartitionRoutes;
  readonly zoneOf: (node: NodeId) => string;
  readonly quorum: Quorum;
}

const nobody: ReadonlySet<NodeId> = new Set();

export function planRequest(
  request: KeyOfBucket & { options: RequestOptions; reservation?: Reservation | undefined },
  parts: CoordinatorDeps,
): RequestPlan | Failure {
  const ring = parts.ring.current();
  if (ring === undefined) {
    const message =
      "this node is not in a ring yet: form one with `dynamokv ring bootstrap`, or wait for the operator";
    return failure("no_ring", message);
  }
  if (!parts.ring.isMember()) {
    const message =
      `this node is not a member of the ring, as of its epoch ${ring.epoch}: send requests to a member ` +
      "(`dynamokv members` names them)";
    return failure("no_ring", message);
  }
  const { options, reservation } = request;
  const position = positionOf(request, parts.hash);
  const routes = parts.ring.routes(partitionOf(position, ring.parameters.partitions));
  const resolved = resolveQuorumFor(routes, options, parts.settings);
  if (!resolved.ok) return failure("invalid_quorum", resolved.message);
  const timeoutMs = Math.min(
    options.timeoutMs ?? parts.settings.requestTimeoutMs,
    parts.settings.maxRequestTimeoutMs,
  );
  return {
    clusterId: ring.clusterId,
    position,
    options,
    reservation,
    ring,
    routes,
    zoneOf: zonesOf(ring),
    quorum: resolved.quorum,
    deadlineMs: parts.clock.monotonicMs() + timeoutMs,
    silent: nobody,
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
export function replan(plan: RequestPlan, parts: CoordinatorDeps): RequestPlan | undefined {
  const ring = parts.ring.current();
  if (ring === undefined || ring === plan.ring || plan.replans >= MAX_REPLANS) return undefined;
  // An evicted node's record may contain values whose tombstones have since been purged.
  if (isGivenUp(ring, parts.self)) return undefined;
  const { position, options, replans } = plan;
  const routes = parts.ring.routes(partitionOf(position, ring.parameters.partitions));
  const resolved = resolveQuorumFor(routes, options, parts.settings);
  if (!resolved.ok) return undefined;
  parts.observer.event({ kind: "stale_ring_retried" });
  return {
    ...plan,
    ring,
    routes,
    zoneOf: zonesOf(ring),
    quorum: resolved.quorum,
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
export function isFencedHere({ ring }: Pick<RequestPlan, "ring">, parts: CoordinatorDeps): boolean {
  const current = parts.ring.current();
  if (current === undefined) return false;
  return !parts.ring.isMember() || (current !== ring && fence(current, ring) === "stale");
}

/**
 * If the sender planned the request with a newer ring, tries to fetch that ring. Returns the time that this
 * took, in milliseconds.
 */
export async function catchUpWithSender(
  sender: NodeId,
  planned: RingNumber,
  { ring, clock }: CoordinatorDeps,
): Promise<number> {
  const current = ring.current();
  if (current !== undefined && compareRings(planned, current) <= 0) return 0;
  const startedMs = clock.monotonicMs();
  await ring.catchUp(sender, planned);
  return clock.monotonicMs() - startedMs;
}

/** The map is built lazily, because zones are not needed while all owners are healthy. */
function zonesOf({ members }: Ring): (node: NodeId) => string {
  let zones: Map<NodeId, string> | undefined;
  return (node) => (zones ??= new Map(members.map(({ id, zone }) => [id, zone]))).get(node) ?? "";
}

export function remainingMs(plan: Pick<RequestPlan, "deadlineMs">, parts: CoordinatorDeps): number {
  return plan.deadlineMs - parts.clock.monotonicMs();
}

/** Resolves to the promise's value, or to undefined if the request's deadline passes first. */
export function beforeDeadline<T>(
  promise: Promise<T>,
  plan: Pick<RequestPlan, "deadlineMs">,
  parts: CoordinatorDeps,
): Promise<T | undefined> {
  return withTimeout(promise, remainingMs(plan, parts), parts.timers, undefined);
}

/**
 * Returns the healthy nodes in order of preference: this node first, because it needs no message, then the
 * others in their given order, then slow nodes, and finally those that did not respond to this request.
 */
export function bestFirst(
  nodes: readonly NodeId[],
  { silent }: Pick<RequestPlan, "silent">,
  parts: Pick<CoordinatorDeps, "self" | "isHealthy" | "isSlow">,
): NodeId[] {
  const best: NodeId[] = [];
  let slow: NodeId[] | undefined;
  let last: NodeId[] | undefined;
  for (const node of nodes) {
    if (!parts.isHealthy(node)) continue;
    if (node === parts.self) best.unshift(node);
    else if (silent.has(node)) (last ??= []).push(node);
    else if (parts.isSlow(node)) (slow ??= []).push(node);
    else best.push(node);
  }
  // This runs for every request and almost always all nodes are fast, so avoid the extra allocation.
  return slow === undefined && last === undefined ? best : best.concat(slow ?? [], last ?? []);
}

/** How long to wait for a replica before also sending to another one: a recent latency quantile, clamped. */
export function hedgeDelayMs(kind: "replicate" | "read", parts: CoordinatorDeps): number {
  const recent = parts.rpc.latencyMs(kind, kind === "replicate" ? 0.99 : 0.95) ?? 0;
  return Math.min(parts.settings.maxHedgeDelayMs, Math.max(parts.settings.minHedgeDelayMs, recent));
}

/**
 * How long a forwarded request waits for an unresponsive node before failing over. It should exceed that
 * node's hedge delay, or the node would be given up on while it is itself waiting for an unresponsive
 * replica.
 */
export function handOnDelayMs(parts: CoordinatorDeps): number {
  const { minHedgeDelayMs, maxHandOnDelayMs } = parts.settings;
  // Without latency samples, use the maximum, because the first request on a cold path is slow.
  const recentMs = parts.rpc.latencyMs("forward", 0.99) ?? maxHandOnDelayMs;
  const hedgedMs = hedgeDelayMs("replicate", parts) + minHedgeDelayMs;
  return Math.min(maxHandOnDelayMs, Math.max(hedgedMs, recentMs));
}

/**
 * The record exceeds this node's memory budget. Failing over would not help, since the response would too.
 */
export const noRoom: Failure = {
  kind: "failed",
  code: "overloaded",
  message: "this node holds as many bytes for clients as it may: retry, or ask another node",
  maybeApplied: false,
  context: new Uint8Array(0),
};

/** Formats the owner count for a quorum error. Empty if the request did not require any owners. */
export function ownersOf(name: "pr" | "pw", answered: number, wanted: number): string {
  return wanted === 0 ? "" : ` (owners: ${answered} of ${name}=${wanted})`;
}

/** Creates an error for a request that was definitely not applied on any node. */
export function failure(code: FailureCode, message: string): Failure {
  return { kind: "failed", code, message, maybeApplied: false, context: new Uint8Array(0) };
}

/**
 * Resolves the TTL of a put, where undefined means no expiry. The bucket's defaults fill in what the request
 * omits, and are adjusted so that they never contradict it. For `marginMs`, see `ClusterClock.ttlMarginMs`.
 */
export function timeToLiveOf(
  asked: AskedTimeToLive | undefined,
  settings: BucketSettings | undefined,
  marginMs = 0,
): TimeToLive | undefined | Failure {
  const defaultMs = 1_000 * (settings?.ttlSeconds ?? 0);
  const ttlMs = asked?.ttlMs ?? Math.min(defaultMs, asked?.maxAgeMs ?? Infinity);
  if (asked?.maxAgeMs !== undefined && (ttlMs === 0 || asked.maxAgeMs < ttlMs)) return invalid;
  if (ttlMs === 0) return undefined;
  const maxAgeMs = asked?.maxAgeMs ?? Math.max(ttlMs, 1_000 * (settings?.maxAgeSeconds ?? 0));
  return { ttlMs: ttlMs + marginMs, maxAgeMs: maxAgeMs + marginMs };
}

/** Returns 0 for no expiry. */
export function ttlMsOf(askedMs: number | undefined, settings: BucketSettings | undefined): number {
  return askedMs ?? 1_000 * (settings?.ttlSeconds ?? 0);
}

const invalid = failure(
  "invalid_ttl",
  "max_age_s is from 1 on, and not less than ttl_s, which must be from 1 on too: here or in the bucket's settings",
);
export const ttlMissing = failure(
  "invalid_ttl",
  "a PATCH needs a ttl_s from 1 on, given here or set for the bucket",
);
