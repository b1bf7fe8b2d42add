import type { AdminMember, AdminStatus, NodeState } from "../../../common/api/admin.ts";
import type {
  AdminCluster,
  ClusterNode,
  ClusterRing,
  HealthIssue,
  NodeReport,
  NodeTrends,
} from "../../../common/api/cluster.ts";
import { clusterViewCacheMs } from "../../../common/api/deployment.ts";
import { acceptsWrites } from "../../../common/api/availability.ts";
import { evaluateHealth } from "../../../common/api/health.ts";
import type { AdminHistory, Sample } from "../../../common/api/replicas.ts";
import type { RingChangeProgress } from "../../../common/api/ring.ts";
import { ADMIN_PREFIX, findRoute, type ForwardableRoute } from "../../../common/api/routes.ts";
import type { AdminSizes } from "../../../common/api/sizes.ts";
import { NodeNames, sortByName } from "../../../common/format.ts";
import { predictWrites } from "../../core/coordinator/quorum/sloppy-quorum.ts";
import type { BucketKey } from "../../core/coordinator/types.ts";
import { coreError } from "../../core/errors.ts";
import type { NodeId } from "../../core/node-id.ts";
import type { AdminQueryHandler, AdminQueryRelay } from "../../core/ports/transport.ts";
import type { PartitionRoutes, PlanningRing } from "../../core/ring/preference-list.ts";
import type { Ring } from "../../core/ring/ring.ts";
import { type BucketSizes, combineSizes, type NodeSizes } from "../../server/bucket-sizes.ts";
import type { RequestMonitor, Usage } from "../../server/request-monitor.ts";
import { HttpError } from "../errors.ts";
import { parseName } from "../params.ts";
import type { AdminError } from "./bodies.ts";
import type { NodeStatus } from "./status.ts";

/**
 * The cluster-wide view of the admin API. The node that receives the request collects a short report from
 * every peer and derives the cluster's health from the reports.
 */

interface ClusterViewDeps {
  readonly status: Pick<NodeStatus, "members">;
  readonly ring: Pick<PlanningRing, "current" | "hash" | "routes">;
  readonly change: () => RingChangeProgress | undefined;
  readonly settings: Pick<ClusterRing, "readQuorum" | "writeQuorum">;
  readonly queries: AdminQueryRelay;
  /** Handles a query that is addressed to this node. */
  readonly handleQuery: AdminQueryHandler;
  readonly monotonicMs: () => number;
  readonly timeoutScale: number;
}

/** Nodes build their reports from memory, so one that takes longer than this is failing or very busy. */
const REPORT_TIMEOUT_MS = 800;
/** Timeout for a query that is forwarded for an administrator, which may read from disk. */
const FORWARD_TIMEOUT_MS = 5_000;
/** Longer than for a report, because the counts of an overloaded node matter most. */
const COUNT_MARGIN_MS = 3_000;
/** An administrator gets a fresh estimate unless it takes long, and then within the timeouts of the CLI and the console. */
const SIZES = { timeShare: 1 / 2, waitMs: 2_000 };

/** The cluster as seen from this node. Peers are queried over the existing peer connections. */
export class ClusterView {
  readonly #deps: ClusterViewDeps;
  #cached:
    { readonly startedMs: number; readonly nodes: number; readonly snapshot: Promise<Snapshot> } | undefined;

  constructor(deps: ClusterViewDeps) {
    this.#deps = deps;
  }

  /** Sends an admin query to the node with the given name or ID, and returns its response. */
  async query(
    node: string,
    query: string,
  ): Promise<object | AdminError<"unknown_node" | "members_unreachable">> {
    const { members } = this.#deps.status.members();
    const names = new NodeNames(members);
    const target = members.find(({ id }) => id === node || names.of(id) === node);
    if (target === undefined) return coreError("unknown_node", `unknown node ${node}: see /admin/v1/members`);
    const response = target.self
      ? await this.#deps.handleQuery(query)
      : await this.#deps.queries.query(
          target.id as NodeId,
          query,
          FORWARD_TIMEOUT_MS * this.#deps.timeoutScale,
        );
    return (
      response ?? coreError("members_unreachable", `${names.of(target.id)} did not respond to this node`)
    );
  }

  /** Starts anti-entropy on every reachable member. Returns the names of the members that confirmed. */
  async startAntiEntropy(): Promise<readonly string[]> {
    const { members } = this.#deps.status.members();
    const names = new NodeNames(members);
    const targets = members.filter(({ state, reachable }) => state !== "none" && reachable);
    const responses = await Promise.all(targets.map((member) => this.#send(member, COMPARE)));
    return targets.filter((_, i) => responses[i] !== undefined).map(({ id }) => names.of(id));
  }

  /** Has every reachable member count the requests that it receives in the next `seconds`. */
  async countRequests(seconds: number): Promise<{ usages: Usage[]; missingNodes: string[] }> {
    const timeoutMs = 1_000 * seconds + COUNT_MARGIN_MS * this.#deps.timeoutScale;
    const { responses, missingNodes } = await this.#askMembers<Usage>(`${COUNT}${seconds}`, timeoutMs);
    return { usages: responses, missingNodes };
  }

  /** Has every reachable member estimate the sizes of its buckets. */
  async sizes(): Promise<AdminSizes | AdminError<"members_unreachable">> {
    const timeoutMs = SIZES.waitMs + REPORT_TIMEOUT_MS * this.#deps.timeoutScale;
    const { responses, missingNodes } = await this.#askMembers<NodeSizes>(SIZES_QUERY, timeoutMs);
    if (responses.length > 0) return { buckets: combineSizes(responses), missingNodes };
    const message =
      "no node has an estimate of the sizes yet: retry, or scan with `dynamokv bucket stats --exact`";
    return coreError("members_unreachable", message);
  }

  async #askMembers<Response>(
    query: string,
    timeoutMs: number,
  ): Promise<{ responses: Response[]; missingNodes: string[] }> {
    const { status, handleQuery, queries } = this.#deps;
    const { members } = status.members();
    const names = new NodeNames(members);
    const targets = members.filter(({ state, self }) => self || state !== "none");
    const responses = await Promise.all(
      targets.map(({ id, self }) =>
        self ? handleQuery(query) : queries.query(id as NodeId, query, timeoutMs),
      ),
    );
    return {
      responses: responses.filter((response) => response !== undefined) as Response[],
      missingNodes: targets
        .filter((_, i) => responses[i] === undefined)
        .map(({ id }) => names.of(id))
        .sort(),
    };
  }

  /** Takes at most the timeout of a report. With `owners`, the result includes the owners of each partition. */
  async read({ owners }: { readonly owners: boolean }): Promise<AdminCluster> {
    const snapshot = await this.#getSnapshot();
    const { cluster, ring } = snapshot;
    return owners && ring !== null ? { ...cluster, ring: { ...ring, owners: snapshot.owners } } : cluster;
  }

  /**
   * The health issues that this node can detect without querying its peers, so that a metrics scrape puts no
   * load on them. Across all nodes, these add up to the issues that `read` reports, except for a split brain,
   * which nodes count separately when they connect.
   */
  async localIssues(): Promise<readonly HealthIssue[]> {
    const { cluster } = await this.#takeSnapshot(this.#listedMembers(), (member) =>
      member.self ? this.#fetchReport(member) : Promise.resolve(undefined),
    );
    // An unjoined node has no ring while its peers serve one, so it cannot assess their health.
    const isUnjoined =
      cluster.ring === null &&
      cluster.nodes.some(({ responded, state }) => !responded && state === "serving");
    return isUnjoined ? [] : cluster.health.issues;
  }

  #getSnapshot(): Promise<Snapshot> {
    const { monotonicMs } = this.#deps;
    const startedMs = monotonicMs();
    if (this.#cached !== undefined) {
      const cacheTtlMs = clusterViewCacheMs(this.#cached.nodes);
      if (startedMs - this.#cached.startedMs < cacheTtlMs) return this.#cached.snapshot;
    }
    const members = this.#listedMembers();
    this.#cached = {
      startedMs,
      nodes: members.length,
      snapshot: this.#takeSnapshot(members, (member) => this.#fetchReport(member)),
    };
    return this.#cached.snapshot;
  }

  #listedMembers(): readonly AdminMember[] {
    const { members } = this.#deps.status.members();
    return members.filter(({ state, departed, reachable }) => state !== "none" || departed || reachable);
  }

  async #takeSnapshot(
    members: readonly AdminMember[],
    fetchReport: (member: AdminMember) => Promise<SelfReport | undefined>,
  ): Promise<Snapshot> {
    // Read the ring first: if it changed during the queries, it could have owners that are not in `members`.
    const current = this.#deps.ring.current();
    const ring = current === undefined ? null : this.#ring(current);
    const routes = current === undefined ? [] : this.#routes(current);
    const reports = await Promise.all(members.map(fetchReport));
    const names = new NodeNames(members);
    const nodes = sortByName(
      members.map((member, i) => describeNode(member, { names, report: reports[i], reports })),
      ({ name }) => name,
    );
    const indexes = new Map(nodes.map(({ id }, index) => [id, index]));
    const owners = routes.map(({ read }) => read.owners.map((id) => indexes.get(id)!));
    const writable = new Set(nodes.filter(acceptsWrites).map(({ id }) => id));
    const writes = predictWrites(routes, this.#deps.settings, (id) => writable.has(id));
    const reportedBy = names.of(members.find(({ self }) => self)!.id);
    const change = this.#deps.change() ?? null;
    const healthInput = { reportedBy, ring, owners, writes, change, nodes, nowMs: Date.now() };
    const cluster = {
      reportedBy,
      health: evaluateHealth(healthInput),
      clusterId: current?.clusterId ?? "",
      ring,
      change,
      nodes,
    };
    return { cluster, ring, owners };
  }

  #send({ id, self }: AdminMember, query: string): Promise<object | undefined> {
    return self
      ? this.#deps.handleQuery(query)
      : this.#deps.queries.query(id as NodeId, query, REPORT_TIMEOUT_MS * this.#deps.timeoutScale);
  }

  async #fetchReport(member: AdminMember): Promise<SelfReport | undefined> {
    if (!member.self && !member.reachable) return undefined;
    const response = await this.#send(member, REPORT);
    return response !== undefined && "state" in response && "report" in response
      ? (response as SelfReport)
      : undefined;
  }

  #ring({ generation, epoch, parameters, members, loss }: Ring): ClusterRing {
    const { readQuorum, writeQuorum } = this.#deps.settings;
    const { partitions, replicas } = parameters;
    const hash = this.#deps.ring.hash();
    return {
      generation,
      epoch,
      hash,
      partitions,
      replicas,
      members: members.length,
      readQuorum,
      writeQuorum,
      ...(loss && { loss }),
    };
  }

  #routes({ parameters }: Ring): PartitionRoutes[] {
    return Array.from({ length: parameters.partitions }, (_, partition) => this.#deps.ring.routes(partition));
  }
}

interface Snapshot {
  readonly cluster: AdminCluster;
  readonly ring: ClusterRing | null;
  readonly owners: readonly (readonly number[])[];
}

function describeNode(
  member: AdminMember,
  {
    names,
    report: selfReport,
    reports,
  }: {
    readonly names: NodeNames;
    readonly report: SelfReport | undefined;
    readonly reports: readonly (SelfReport | undefined)[];
  },
): ClusterNode {
  const { id, zone, clientAddress, version, state, status, reason, downSince, suspectedBy } = member;
  const pendingHints = sum(reports.map((each) => each?.report.hintsByOwner[id] ?? 0));
  return {
    name: names.of(id),
    id,
    zone,
    clientAddress,
    ...(selfReport?.adminAddress !== undefined && { adminAddress: selfReport.adminAddress }),
    version,
    membership: state,
    ...(member.forgotten && { forgotten: true }),
    ...(member.departed && { departed: true }),
    responded: selfReport !== undefined,
    state: selfReport?.state ?? (status === "down" ? "" : (member.reportedState as NodeState | "")),
    stateReason: selfReport?.stateReason ?? "",
    status,
    reason,
    downSince,
    suspectedBy: suspectedBy.map((other) => names.of(other)),
    ...(member.slowness && { slowness: member.slowness }),
    ...(member.seesOverload === true && { seesOverload: true }),
    pendingHints,
    report: selfReport?.report ?? null,
  };
}

/** A node's report about itself, sent to the node that assembles the cluster view. */
interface SelfReport {
  readonly state: NodeState;
  readonly stateReason: string;
  readonly report: NodeReport;
  readonly adminAddress?: string;
}

const MAX_OWNERS = 32;
const MAX_HANDOFF_AGES = 8;
const MAX_OUT_OF_SYNC_PEERS = 8;
const MAX_ERROR_LENGTH = 400;
const MAX_QUARANTINED = 3;
const MAX_PEERS_AHEAD = 8;
/** Replicas normally synchronize every few minutes. */
const MAX_SYNC_AGE_MS = 60 * 60_000;

/** Builds this node's report, which is at most 4 KiB regardless of the cluster size. */
export function buildSelfReport(status: AdminStatus, history: AdminHistory): SelfReport {
  const {
    state,
    stateReason,
    ring,
    storage,
    tombstones,
    hints,
    recovery,
    transfer,
    antiEntropy,
    access,
    certificateError,
    uptimeSeconds,
  } = status;
  const hintCounts = Object.entries(hints.pending).toSorted(([, a], [, b]) => b - a);
  const handoffAges = Object.entries(hints.handoffAgeMs)
    .filter(([owner]) => owner in hints.pending)
    .toSorted(([, a], [, b]) => a - b);
  const outOfSync = Object.entries(antiEntropy.lastExchange)
    .map(([other, { lastSyncAgeMs }]) => ({
      peer: other,
      lastSyncAgeMs: lastSyncAgeMs ?? uptimeSeconds * 1_000,
    }))
    .filter(({ lastSyncAgeMs }) => lastSyncAgeMs > MAX_SYNC_AGE_MS)
    .toSorted((a, b) => b.lastSyncAgeMs - a.lastSyncAgeMs);
  return {
    state,
    stateReason,
    report: {
      ringHash: ring.hash,
      ringGeneration: ring.generation,
      ringEpoch: ring.epoch,
      // The tombstones are counted less often than the rows, so some may have been purged since.
      keys: Math.max(0, storage.keys - tombstones),
      tombstones,
      bytes: storage.bytes,
      freeBytes: storage.volumeFreeBytes,
      memoryBytes: storage.memoryBytes,
      hintsByOwner: Object.fromEntries(hintCounts.slice(0, MAX_OWNERS)),
      handoffAgeMsByOwner: Object.fromEntries(handoffAges.slice(0, MAX_HANDOFF_AGES)),
      partitionsRemaining: recovery.recovering ? recovery.partitionsRemaining : 0,
      ...(transfer && { transfer }),
      outOfSync: outOfSync.slice(0, MAX_OUT_OF_SYNC_PEERS),
      peersAhead: recovery.peersAhead.slice(0, MAX_PEERS_AHEAD),
      storageError: storage.error.slice(0, MAX_ERROR_LENGTH),
      quarantined: storage.quarantined.slice(-MAX_QUARANTINED),
      ...(storage.undecodableRecords !== undefined && { undecodableRecords: storage.undecodableRecords }),
      aclError: access.error,
      ...(certificateError !== undefined && { certificateError }),
      trends: computeTrends(history),
      uptimeSeconds,
    },
  };
}

const SAMPLES_PER_MINUTE = 6;
/**
 * Requests must be shed in this many samples of the last minute, so that a burst does not count as overload.
 */
const MIN_SHEDDING_SAMPLES = 4;
const MIN_DISK_HISTORY_MS = 50 * 60_000;

/** Derives trends from a node's recent history. */
export function computeTrends(history: AdminHistory): NodeTrends {
  const shed = lastMinute(history.shed);
  const isSustained = shed.filter((count) => count > 0).length >= MIN_SHEDDING_SAMPLES;
  return {
    shedRatio: isSustained ? Math.min(1, sum(shed) / sum(lastMinute(history.requests))) : 0,
    timeToFullMs: timeToFullMs(history),
    siblings: Math.max(0, ...lastMinute(history.siblingsP99)),
    clockOffsetSeconds: history.clockOffsetSeconds.at(-1) ?? 0,
    certificateDaysRemaining: history.certificateDaysRemaining.at(-1) ?? null,
  };
}

/**
 * Extrapolates from the slower half of the history, so that a single large import does not trigger a warning.
 */
function timeToFullMs({ timestampsMs, freeBytes }: AdminHistory): number | null {
  const last = timestampsMs.length - 1;
  if (last < 2 || timestampsMs[last]! - timestampsMs[0]! < MIN_DISK_HISTORY_MS) return null;
  const middle = Math.floor(last / 2);
  const rate = (from: number, to: number): number =>
    (freeBytes[from]! - freeBytes[to]!) / (timestampsMs[to]! - timestampsMs[from]!);
  const slower = Math.min(rate(0, middle), rate(middle, last));
  return slower > 0 ? Math.round(freeBytes[last]! / slower) : null;
}

function lastMinute(values: readonly Sample[]): number[] {
  return values.slice(-SAMPLES_PER_MINUTE).map((value) => value ?? 0);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

// The admin queries that one node can send to another. Responses are bounded, and all queries except COMPARE
// are read-only. Any other query is the path of a route that takes the `node` parameter.
const REPORT = "report";
/** Starts anti-entropy with all peer replicas, without waiting for it to finish. */
export const COMPARE = "compare";
/** Followed by a number of seconds. */
const COUNT = "count/";
const SIZES_QUERY = "sizes";

export function createQueryHandler(
  status: Pick<NodeStatus, ForwardableRoute>,
  runAntiEntropy: () => void,
  {
    monitor,
    bucketSizes,
  }: { monitor: Pick<RequestMonitor, "count">; bucketSizes: Pick<BucketSizes, "read"> },
  adminAddress: string,
): AdminQueryHandler {
  return async (query) => {
    if (query === REPORT) return { ...buildSelfReport(status.status(), status.history()), adminAddress };
    if (query.startsWith(COUNT)) return monitor.count(Number(query.slice(COUNT.length)));
    if (query === SIZES_QUERY) return bucketSizes.read(SIZES);
    if (query === COMPARE) {
      runAntiEntropy();
      return {};
    }
    const match = findRoute("GET", ADMIN_PREFIX + query);
    if (match?.route.query?.["node"] === undefined) return undefined;
    const read = status[match.name as ForwardableRoute] as (key?: BucketKey) => object | Promise<object>;
    try {
      return await read.call(status, match.key === undefined ? undefined : parseName(match.key));
    } catch (error) {
      if (error instanceof HttpError) return undefined;
      throw error;
    }
  };
}
