import type { AdminMember, AdminStatus, NodeState } from "../../../common/api/admin.ts";
import type {
  AdminCluster,
  ClusterNode,
  ClusterRing,
  Finding,
  NodeReport,
  NodeTrends,
} from "../../../common/api/cluster.ts";
import { sharedLookMs } from "../../../common/api/deployment.ts";
import { canWrite, verdictOf } from "../../../common/api/health.ts";
import type { AdminHistory, Measured } from "../../../common/api/replicas.ts";
import type { RingChangeProgress } from "../../../common/api/ring.ts";
import { NodeNames, sortedByName } from "../../../common/format.ts";
import { predictWrites } from "../../core/coordinator/sloppy-quorum.ts";
import { refuse } from "../../core/errors.ts";
import type { NodeId } from "../../core/node-id.ts";
import type { AnswerQuestion, PassedQuestions } from "../../core/ports/transport.ts";
import type { PartitionRoutes, PlanningRing } from "../../core/ring/preference-list.ts";
import type { Ring } from "../../core/ring/ring.ts";
import { HttpError } from "../errors.ts";
import { parseBucketAndKey } from "../params.ts";
import type { AdminRefusal } from "./bodies.ts";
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
  readonly questions: PassedQuestions;
  /** Handles a query that is addressed to this node. */
  readonly answer: AnswerQuestion;
  readonly nowMs: () => number;
}

/** Nodes build their reports from memory, so one that takes longer than this is failing or very busy. */
const MAX_ANSWER_MS = 800;
/** Timeout for a query that is forwarded for an administrator, which may read from disk. */
const MAX_PASSED_MS = 5_000;

/** The cluster as seen from this node. Peers are queried over the existing peer connections. */
export class ClusterView {
  readonly #parts: ClusterViewDeps;
  #last: { readonly atMs: number; readonly nodes: number; readonly seen: Promise<Seen> } | undefined;

  constructor(parts: ClusterViewDeps) {
    this.#parts = parts;
  }

  /** Sends an admin query to the node with the given name or ID, and returns its response. */
  async ask(
    node: string,
    question: string,
  ): Promise<object | AdminRefusal<"unknown_node" | "members_unreachable">> {
    const { members } = this.#parts.status.members();
    const names = new NodeNames(members);
    const found = members.find(({ id }) => id === node || names.of(id) === node);
    if (found === undefined)
      return refuse("unknown_node", `this node knows no ${node}: see /admin/v1/members`);
    const answer = found.self
      ? await this.#parts.answer(question)
      : await this.#parts.questions.ask(found.id as NodeId, question, MAX_PASSED_MS);
    return answer ?? refuse("members_unreachable", `${names.of(found.id)} does not answer this node`);
  }

  /** Starts anti-entropy on every reachable member. Returns the names of the members that confirmed. */
  async compareAll(): Promise<readonly string[]> {
    const { members } = this.#parts.status.members();
    const names = new NodeNames(members);
    const asked = members.filter(({ state, reachable }) => state !== "none" && reachable);
    const begun = await Promise.all(asked.map((member) => this.#tell(member, COMPARE)));
    return asked.filter((_, i) => begun[i] !== undefined).map(({ id }) => names.of(id));
  }

  /** Takes at most 800 ms. With `owners`, the result includes the owners of each partition. */
  async read({ owners }: { readonly owners: boolean }): Promise<AdminCluster> {
    const seen = await this.#look();
    const { cluster, ring } = seen;
    return owners && ring !== null ? { ...cluster, ring: { ...ring, owners: seen.owners } } : cluster;
  }

  /**
   * The health issues that this node can detect without querying its peers, so that a metrics scrape puts no
   * load on them. Across all nodes, these add up to the issues that `read` reports, except for a split brain,
   * which nodes count separately when they connect.
   */
  async ownFindings(): Promise<readonly Finding[]> {
    const { cluster } = await this.#see(this.#present(), (member) =>
      member.self ? this.#ask(member) : Promise.resolve(undefined),
    );
    // An unjoined node has no ring while its peers serve one, so it cannot assess their health.
    const isSpare =
      cluster.ring === null && cluster.nodes.some(({ answered, state }) => !answered && state === "serving");
    return isSpare ? [] : cluster.verdict.findings;
  }

  #look(): Promise<Seen> {
    const { nowMs } = this.#parts;
    const atMs = nowMs();
    if (this.#last !== undefined) {
      const freshMs = sharedLookMs(this.#last.nodes);
      if (atMs - this.#last.atMs < freshMs) return this.#last.seen;
    }
    const present = this.#present();
    this.#last = {
      atMs,
      nodes: present.length,
      seen: this.#see(present, (member) => this.#ask(member)),
    };
    return this.#last.seen;
  }

  #present(): readonly AdminMember[] {
    const { members } = this.#parts.status.members();
    return members.filter(({ state, reachable }) => state !== "none" || reachable);
  }

  async #see(
    members: readonly AdminMember[],
    ask: (member: AdminMember) => Promise<OwnReport | undefined>,
  ): Promise<Seen> {
    // Read the ring first: if it changed during the queries, it could have owners that are not in `members`.
    const current = this.#parts.ring.current();
    const ring = current === undefined ? null : this.#ring(current);
    const routes = current === undefined ? [] : this.#routes(current);
    const reports = await Promise.all(members.map(ask));
    const names = new NodeNames(members);
    const nodes = sortedByName(
      members.map((member, i) => describeNode(member, { names, report: reports[i], reports })),
      ({ name }) => name,
    );
    const indexes = new Map(nodes.map(({ id }, index) => [id, index]));
    const owners = routes.map(({ read }) => read.owners.map((id) => indexes.get(id)!));
    const writable = new Set(nodes.filter(canWrite).map(({ id }) => id));
    const writes = predictWrites(routes, this.#parts.settings, (id) => writable.has(id));
    const reportedBy = names.of(members.find(({ self }) => self)!.id);
    const change = this.#parts.change() ?? null;
    const picture = { reportedBy, ring, owners, writes, change, nodes, nowMs: Date.now() };
    const cluster = {
      reportedBy,
      verdict: verdictOf(picture),
      clusterId: current?.clusterId ?? "",
      ring,
      change,
      nodes,
    };
    return { cluster, ring, owners };
  }

  #tell({ id, self }: AdminMember, question: string): Promise<object | undefined> {
    return self
      ? this.#parts.answer(question)
      : this.#parts.questions.ask(id as NodeId, question, MAX_ANSWER_MS);
  }

  async #ask(member: AdminMember): Promise<OwnReport | undefined> {
    if (!member.self && !member.reachable) return undefined;
    const told = await this.#tell(member, REPORT_QUESTION);
    return told !== undefined && "state" in told && "report" in told ? (told as OwnReport) : undefined;
  }

  #ring({ generation, epoch, parameters, members }: Ring): ClusterRing {
    const { readQuorum, writeQuorum } = this.#parts.settings;
    const { partitions, replicas } = parameters;
    const hash = this.#parts.ring.hash();
    return {
      generation,
      epoch,
      hash,
      partitions,
      replicas,
      members: members.length,
      readQuorum,
      writeQuorum,
    };
  }

  #routes({ parameters }: Ring): PartitionRoutes[] {
    return Array.from({ length: parameters.partitions }, (_, partition) =>
      this.#parts.ring.routes(partition),
    );
  }
}

interface Seen {
  readonly cluster: AdminCluster;
  readonly ring: ClusterRing | null;
  readonly owners: readonly (readonly number[])[];
}

function describeNode(
  member: AdminMember,
  {
    names,
    report: own,
    reports,
  }: {
    readonly names: NodeNames;
    readonly report: OwnReport | undefined;
    readonly reports: readonly (OwnReport | undefined)[];
  },
): ClusterNode {
  const { id, zone, clientAddress, version, state, believed, reason, downSince, suspectedBy } = member;
  const pendingHints = sum(reports.map((each) => each?.report.hintFor[id] ?? 0));
  return {
    name: names.of(id),
    id,
    zone,
    clientAddress,
    version,
    member: state,
    answered: own !== undefined,
    state: own?.state ?? (believed === "down" ? "" : (member.condition as NodeState | "")),
    stateReason: own?.stateReason ?? "",
    believed,
    reason,
    downSince,
    suspectedBy: suspectedBy.map((other) => names.of(other)),
    pendingHints,
    report: own?.report ?? null,
  };
}

/** A node's report about itself, sent to the node that assembles the cluster view. */
interface OwnReport {
  readonly state: NodeState;
  readonly stateReason: string;
  readonly report: NodeReport;
}

const MAX_OWNERS = 32;
const MAX_UNEQUAL = 8;
const MAX_PEERS_AHEAD = 8;
/** Replicas normally synchronize every few minutes. */
const MAX_EQUAL_AGO_MS = 60 * 60_000;

/** Builds this node's report, which is at most 4 KiB regardless of the cluster size. */
export function ownReport(status: AdminStatus, history: AdminHistory): OwnReport {
  const {
    state,
    stateReason,
    ring,
    storage,
    tombstones,
    hints,
    recovery,
    antiEntropy,
    access,
    uptimeSeconds,
  } = status;
  const kept = Object.entries(hints.pending).toSorted(([, a], [, b]) => b - a);
  const unequal = Object.entries(antiEntropy.lastExchange)
    .map(([other, { lastSyncAgeMs }]) => ({ with: other, ageMs: lastSyncAgeMs ?? uptimeSeconds * 1_000 }))
    .filter(({ ageMs }) => ageMs > MAX_EQUAL_AGO_MS)
    .toSorted((a, b) => b.ageMs - a.ageMs);
  return {
    state,
    stateReason,
    report: {
      ringHash: ring.hash,
      ringGeneration: ring.generation,
      ringEpoch: ring.epoch,
      keys: storage.keys,
      tombstones,
      bytes: storage.bytes,
      freeBytes: storage.volumeFreeBytes,
      hintFor: Object.fromEntries(kept.slice(0, MAX_OWNERS)),
      partitionsRemaining: recovery.recovering ? recovery.partitionsRemaining : 0,
      unequal: unequal.slice(0, MAX_UNEQUAL),
      peersAhead: recovery.peersAhead.slice(0, MAX_PEERS_AHEAD),
      aclError: access.problem,
      trends: trendsOf(history),
      uptimeSeconds,
    },
  };
}

const STEPS_OF_MINUTE = 6;
/**
 * Requests must be shed in this many samples of the last minute, so that a burst does not count as overload.
 */
const MIN_REFUSING_STEPS = 4;
const MIN_DISK_WATCHED_MS = 50 * 60_000;

/** Derives trends from a node's recent history. */
export function trendsOf(history: AdminHistory): NodeTrends {
  const refused = lastMinute(history.refused);
  const lasts = refused.filter((count) => count > 0).length >= MIN_REFUSING_STEPS;
  return {
    shedRatio: lasts ? Math.min(1, sum(refused) / sum(lastMinute(history.requests))) : 0,
    timeToFullMs: timeToFullMs(history),
    siblings: Math.max(0, ...lastMinute(history.siblingsP99)),
    clockOffsetSeconds: history.clockOffsetSeconds.at(-1) ?? 0,
    certificateDaysRemaining: history.certificateDaysRemaining.at(-1) ?? null,
  };
}

/**
 * Extrapolates from the slower half of the history, so that a single large import does not trigger a warning.
 */
function timeToFullMs({ atMs, freeBytes }: AdminHistory): number | null {
  const last = atMs.length - 1;
  if (last < 2 || atMs[last]! - atMs[0]! < MIN_DISK_WATCHED_MS) return null;
  const middle = Math.floor(last / 2);
  const rate = (from: number, to: number): number =>
    (freeBytes[from]! - freeBytes[to]!) / (atMs[to]! - atMs[from]!);
  const slower = Math.min(rate(0, middle), rate(middle, last));
  return slower > 0 ? Math.round(freeBytes[last]! / slower) : null;
}

function lastMinute(values: readonly Measured[]): number[] {
  return values.slice(-STEPS_OF_MINUTE).map((value) => value ?? 0);
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

// The admin queries that one node can send to another. Responses are small, and all queries except COMPARE
// are read-only. Apart from the first two, each is named after its path below `/admin/v1/`.
const REPORT_QUESTION = "report";
/** Starts anti-entropy with all peer replicas, without waiting for it to finish. */
export const COMPARE = "compare";
const STATUS = "status";
const MEMBERS = "members";
const HISTORY = "history";
const REPLICA = "replica/";

/** Whether a request for `path`, relative to `/admin/v1/`, can be forwarded to another node. */
export function canBePassed(path: string): boolean {
  return [STATUS, MEMBERS, HISTORY].includes(path) || path.startsWith(REPLICA);
}

/** Creates the handler for admin queries about this node. */
export function answersOf(
  status: Pick<NodeStatus, "status" | "members" | "history" | "replica">,
  compare: () => void,
): AnswerQuestion {
  return async (question) => {
    if (question === REPORT_QUESTION) return ownReport(status.status(), status.history());
    if (question === STATUS) return status.status();
    if (question === MEMBERS) return status.members();
    if (question === COMPARE) {
      compare();
      return {};
    }
    if (question === HISTORY) return status.history();
    if (!question.startsWith(REPLICA)) return undefined;
    try {
      return await status.replica(parseBucketAndKey(question.slice(REPLICA.length)));
    } catch (error) {
      if (error instanceof HttpError) return undefined;
      throw error;
    }
  };
}
