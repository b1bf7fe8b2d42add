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

export interface CoordinatorDeps extends Runtime {
  readonly settings: NodeSettings;
  readonly ring: PlanningRing;
  readonly store: ReplicaStore;
  readonly rpc: Rpc;
  /** The time on which the members agree, in whole milliseconds since 1970 (membership/cluster-clock.ts). */
  readonly clusterTimeMs: () => number;
  /** Added to every TTL while cluster time may be too early. */
  readonly ttlMarginMs: () => number;
  /** True if this node believes that the member answers; always true for itself. Peers may differ. */
  readonly isHealthy: (node: NodeId) => boolean;
  /** True if the member answers, but late. It is asked like any other, but last. */
  readonly isSlow: (node: NodeId) => boolean;
  /** Pings the node, which answers without using its disk. The answer shows in `rpc.hasAnsweredSince`. */
  readonly probe: (node: NodeId) => void;
  /** False while the node may have lost data (recovery/): its answers to reads do not count then. */
  readonly isVoter: (node: NodeId) => boolean;
}

/** Which nodes keep the key of one request, how many answers it needs, and until when. */
export interface RequestPlan extends RingPart {
  readonly clusterId: string;
  readonly position: Uint8Array;
  readonly options: RequestOptions;
  /** See requests.ts. */
  readonly reservation: Reservation | undefined;
  /** On the coordinator's monotonic clock. */
  readonly deadlineMs: number;
  /** Nodes that got this very request and said nothing. They still seem connected, but may be gone. */
  readonly silent: ReadonlySet<NodeId>;
  /** Set if another node may get the request later: this node must begin the write before this time. */
  readonly mintBeforeMs?: number;
  /** How often the request was planned again. */
  readonly replans: number;
}

/** The part that follows from the ring. */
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
 * Plans the request again by the ring that this node has now. It is called after a replica refused the
 * request because its ring was too old. In these cases it returns undefined, and the request goes on with the
 * replicas that it has:
 *
 * - There is no later ring.
 * - The later ring cannot give the copies that the client asked for.
 * - The later ring has given up this node's copies.
 * - The request was already planned again `MAX_REPLANS` times.
 */
export function replan(plan: RequestPlan, parts: CoordinatorDeps): RequestPlan | undefined {
  const ring = parts.ring.current();
  if (ring === undefined || ring === plan.ring || plan.replans >= MAX_REPLANS) return undefined;
  // This node's record may contain values that were deleted and forgotten since.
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

/** A ring change refuses older plans at two steps: begin and flip. A request rarely meets both. */
const MAX_REPLANS = 2;

/**
 * True if this node, as a replica of its own request, would now refuse the request (ring/ring.ts). It
 * also refuses after it has left the ring. It may have said already that it keeps nothing, and its copies may
 * be given up.
 */
export function isFencedHere({ ring }: Pick<RequestPlan, "ring">, parts: CoordinatorDeps): boolean {
  const current = parts.ring.current();
  if (current === undefined) return false;
  return !parts.ring.isMember() || (current !== ring && fence(current, ring) === "stale");
}

/**
 * If the sender of a request planned it with a later ring, tries to fetch that ring. Returns the time that this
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

/** Builds its map at the first call. If all owners are healthy, there is no call. */
function zonesOf({ members }: Ring): (node: NodeId) => string {
  let zones: Map<NodeId, string> | undefined;
  return (node) => (zones ??= new Map(members.map(({ id, zone }) => [id, zone]))).get(node) ?? "";
}

export function remainingMs(plan: Pick<RequestPlan, "deadlineMs">, parts: CoordinatorDeps): number {
  return plan.deadlineMs - parts.clock.monotonicMs();
}

/** Resolves to the promise's value, or to undefined if the request's time is up first. */
export function beforeDeadline<T>(
  promise: Promise<T>,
  plan: Pick<RequestPlan, "deadlineMs">,
  parts: CoordinatorDeps,
): Promise<T | undefined> {
  return withTimeout(promise, remainingMs(plan, parts), parts.timers, undefined);
}

/**
 * Returns the healthy ones of these nodes, best first. This node comes first, because it costs no message.
 * The others keep their order, but slow nodes come later. Nodes that were just found silent come last.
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
  // Every request comes here, and nearly always all nodes are well. So this case is cheap.
  return slow === undefined && last === undefined ? best : best.concat(slow ?? [], last ?? []);
}

/** How long a silent replica is waited for before another one is asked too: a quantile, with bounds. */
export function hedgeDelayMs(kind: "replicate" | "read", parts: CoordinatorDeps): number {
  const recent = parts.rpc.latencyMs(kind, kind === "replicate" ? 0.99 : 0.95) ?? 0;
  return Math.min(parts.settings.maxHedgeDelayMs, Math.max(parts.settings.minHedgeDelayMs, recent));
}

/**
 * How long a node that got a request may say nothing. This is longer than its own hedge delay. Otherwise it
 * would be called silent while it waits for a silent replica.
 */
export function handOnDelayMs(parts: CoordinatorDeps): number {
  const { minHedgeDelayMs, maxHandOnDelayMs } = parts.settings;
  // Before the first answer, everything is cold and the first request is slow.
  const recentMs = parts.rpc.latencyMs("forward", 0.99) ?? maxHandOnDelayMs;
  const hedgedMs = hedgeDelayMs("replicate", parts) + minHedgeDelayMs;
  return Math.min(maxHandOnDelayMs, Math.max(hedgedMs, recentMs));
}

/** The record does not fit into this node's budget for clients. Another node's answer would not either. */
export const noRoom: Failure = {
  kind: "failed",
  code: "overloaded",
  message: "this node holds as many bytes for clients as it may: retry, or ask another node",
  maybeApplied: false,
  context: new Uint8Array(0),
};

/** For the message of a failure. Empty if the request did not ask for owners. */
export function ownersOf(name: "pr" | "pw", answered: number, wanted: number): string {
  return wanted === 0 ? "" : ` (owners: ${answered} of ${name}=${wanted})`;
}

/** A failure that left no trace on any node. */
export function failure(code: FailureCode, message: string): Failure {
  return { kind: "failed", code, message, maybeApplied: false, context: new Uint8Array(0) };
}

/**
 * How long the value of a put lives; undefined: for ever. What the request does not say comes from its
 * bucket. A default never contradicts the request: it gives way to what the request says. For `marginMs`, see
 * `ClusterClock.ttlMarginMs`.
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

/** 0 means for ever. */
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
