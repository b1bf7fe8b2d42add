import { shownDuration } from "../format.ts";
import type { ClusterNode, ClusterRing, ClusterHealth, Finding, HealthStatus } from "./cluster.ts";
import { FINDING_LEVELS } from "./findings.ts";
import type { RingChangeProgress } from "./ring.ts";

/**
 * Evaluates cluster health for the CLI, the console and the alerts, so that they all agree. The result states
 * the impact on clients first, then each issue and its recommended action.
 */


/** The input to the health rules: the cluster as seen by one node. */
export interface ClusterPicture {
  readonly reportedBy: string;
  readonly ring: ClusterRing | null;
  /**
   * For each partition, the indexes into `nodes` of the owners that serve reads. Empty if there is no ring.
   */
  readonly owners: readonly (readonly number[])[];
  /**
   * A dry run of the write path against the nodes that `canWrite` (node/core/coordinator/sloppy-quorum.ts).
   */
  readonly writes: {
    readonly w: number;
    readonly failingPartitions: number;
    readonly failingConditionalPartitions: number;
  };
  readonly change: RingChangeProgress | null;
  readonly nodes: readonly ClusterNode[];
  readonly nowMs: number;
}

export function verdictOf(picture: ClusterPicture): ClusterHealth {
  const findings = RULES.flatMap((rule) => rule(picture))
    .map(withLevel)
    .toSorted((a, b) => LEVELS.indexOf(a.level) - LEVELS.indexOf(b.level));
  const [worst] = findings;
  if (worst === undefined || worst.level === "ok")
    return { level: "ok", headline: "Every key is served by all of its owners.", findings };
  // A summary that mentioned only reads would imply that writes still succeed.
  const alsoWrites = findings.slice(1).some(({ code }) => code === "write_quorum_lost");
  if (worst.level === "down")
    return { level: "down", headline: worst.text + (alsoWrites ? " Nothing can be written." : ""), findings };
  // Conditional writes need a majority of the owners themselves, in both replica sets during a ring change.
  const { failingConditionalPartitions: failing } = picture.writes;
  const served =
    failing === 0
      ? "Every key is served."
      : `HTTP gets and puts succeed, but Redis writes and requests with pw fail in ${failing} of ${picture.owners.length} partitions.`;
  return { level: "degraded", headline: `${served} ${worst.text}`, findings };
}

/** Most severe first. */
const LEVELS: readonly HealthStatus[] = ["down", "degraded", "ok"];
const MAX_NAMED = 3;
/** For this long after startup, a node that is not serving yet counts as starting rather than unhealthy. */
const STARTING_SECONDS = 30;
/** These two thresholds match the corresponding alerts. */
const MAX_REFUSED_SHARE = 0.01;
const MIN_FULL_IN_MS = 86_400_000;

type Found = Omit<Finding, "level">;
type Rule = (picture: ClusterPicture) => Found[];

export function withLevel(found: Found): Finding {
  return { ...found, level: FINDING_LEVELS[found.code] };
}

const noRing: Rule = ({ ring, reportedBy, nodes }) => {
  if (ring !== null) return [];
  const member = nodes.find(({ report }) => report !== null && report.ringHash !== "");
  const finding = { code: "no_ring" } as const;
  if (member === undefined)
    return [
      {
        ...finding,
        nodes: [],
        text: "The nodes have not formed a ring yet, so nothing is served.",
        next: "On Kubernetes the operator forms it. Elsewhere run `dynamokv ring bootstrap`.",
      },
    ];
  return [
    {
      ...finding,
      nodes: [reportedBy],
      text: `${reportedBy} is not in the ring, so it cannot judge the cluster.`,
      next: `Ask ${member.name}, or let ${reportedBy} join with \`dynamokv ring join\`.`,
    },
  ];
};

const twoRings: Rule = ({ ring, nodes }) => {
  if (ring === null) return [];
  // A node on an older epoch or generation is merely lagging. Nodes outside this ring are checked too,
  // because if both sides of a network partition were recovered, neither side lists the other.
  const others = nodes.filter(
    ({ report }) =>
      report?.ringGeneration === ring.generation &&
      report.ringEpoch === ring.epoch &&
      report.ringHash !== ring.hash,
  );
  const same = nodes.find(({ report }) => report?.ringHash === ring.hash);
  if (others.length === 0 || same === undefined) return [];
  const names = [same, ...others].map(({ name }) => name);
  return [
    {
      code: "split_brain",
      nodes: names,
      text: `${listed(names)} have different rings.`,
      next: "Keep all volumes, and let clients write to one side only. Then follow the runbook.",
    },
  ];
};

const quorumLost: Rule = ({ ring, owners, nodes }) => {
  if (ring === null) return [];
  const unserved = unservedPartitions({ ...ring, owners }, (index) => canRead(nodes[index]!));
  if (unserved === 0) return [];
  const missing = nodes.filter((node) => node.member !== "none" && !canRead(node)).map(({ name }) => name);
  return [
    {
      code: "quorum_lost",
      nodes: missing,
      text: `Reads in ${unserved} of ${ring.partitions} partitions fail or may be out of date: ${listed(missing)} cannot be read.`,
      next: `Bring ${listed(missing)} back.`,
    },
  ];
};

const writesRefused: Rule = ({ writes, nodes }) => {
  if (writes.failingPartitions === 0) return [];
  const writable = nodes.filter((node) => node.member !== "none" && canWrite(node)).length;
  const those = writable === 1 ? "1 node takes writes" : `${writable} nodes take writes`;
  return [
    {
      code: "write_quorum_lost",
      nodes: nodes.filter((node) => node.member !== "none" && !canWrite(node)).map(({ name }) => name),
      text: `Nothing can be written: ${those}, and a write needs ${writes.w}.`,
      next: "Bring nodes back, or free space on their disks.",
    },
  ];
};

const nodeAway: Rule = ({ nodes, nowMs }) => {
  const away = nodes.filter((node) => node.member !== "none" && isAway(node));
  const names = away.map(({ name }) => name);
  const [them, run] = names.length === 1 ? [names[0], "it runs"] : ["them", "they run"];
  const next = `Start ${them} again, or mend the network if ${run}. A node that is gone for good leaves with \`dynamokv ring leave\`.`;
  const finding = { code: "node_down", nodes: names, next } as const;
  const [first, ...more] = away;
  if (first === undefined) return [];
  if (more.length > 0) return [{ ...finding, text: `${listed(names)} are away.` }];
  const { name, downSince, reason } = first;
  const since = downSince === null ? "is away" : `has been away for ${sinceText(downSince, nowMs)}`;
  return [{ ...finding, text: `${name} ${since}: ${REASONS[reason] ?? reason}.` }];
};

const REASONS: Readonly<Record<string, string>> = {
  never_connected: "it was never reached",
  disconnected: "its connection closed",
  silent: "it sends nothing",
  deaf: "it does not answer",
};

const diskFull: Rule = ({ nodes }) =>
  nodes
    .filter(({ state }) => state === "read_only")
    .map(({ name, stateReason }) => ({
      code: "disk_full",
      nodes: [name],
      text: `${name} refuses writes: ${stateReason || "its disk is full"}.`,
      next: "Free space on its volume, or enlarge it. It then takes writes again by itself.",
    }));

const dataRecovering: Rule = ({ nodes, ring }) =>
  nodes
    .filter((node) => node.state === "recovering" && !isStarting(node))
    .map(({ name, report }) => ({
      code: "data_recovering",
      nodes: [name],
      text:
        `${name} lost data and copies it back` +
        (report === null
          ? "."
          : `: ${report.partitionsRemaining} of ${ring?.partitions ?? "?"} partitions are left.`),
      next: "Wait, and keep all other nodes running until it is done. Then check its disk.",
    }));

const oldCopies: Rule = ({ nodes }) =>
  nodes
    .filter(({ state }) => state === "obsolete")
    .map(({ name, stateReason }) => ({
      code: "stale_data",
      nodes: [name],
      text: `${name} serves nobody: ${stateReason || "its databases are an old copy"}`,
      next: "Start the nodes that it waits for. If it waits for none, follow the runbook.",
    }));

/**
 * Detects nodes that are both serving but exchange no data, because too few other members are available to
 * decide whose GC epoch is correct.
 */
const gcClockConflict: Rule = ({ nodes }) => {
  const candidates = nodes.filter(
    (node) => node.member !== "none" && node.state !== "obsolete" && !isAway(node),
  );
  return candidates.flatMap(({ id, name }) => {
    const behind = candidates
      .filter(({ report }) => report?.peersAhead.includes(id))
      .map((node) => node.name);
    if (behind.length === 0) return [];
    return {
      code: "gc_clock_conflict",
      nodes: [name, ...behind],
      text: `The tombstone GC clock of ${name} is ahead of ${listed(behind)}, so requests that need both sides fail.`,
      next: "Start all members. If that does not resolve it, follow the runbook: it depends on which node was restored.",
    };
  });
};

const clientsRefused: Rule = ({ nodes }) =>
  nodes
    .filter(({ report }) => report !== null && report.aclError !== "")
    .map(({ name, report }) => ({
      code: "acl_unavailable",
      nodes: [name],
      text: `${name} lets no client in: ${report!.aclError}.`,
      next: "It takes the users from the other nodes. If none has them, write them again with `dynamokv user`.",
    }));

const fewCopies: Rule = ({ ring }) => {
  if (ring === null || ring.members >= ring.replicas) return [];
  const copies = ring.members === 1 ? "1 copy" : `${ring.members} copies`;
  return [
    {
      code: "under_replicated",
      nodes: [],
      text: `Each key has ${copies}. The cluster was meant to have ${ring.replicas}.`,
      next: "Start more nodes, and let them join with `dynamokv ring join`.",
    },
  ];
};

const copiesDiffer: Rule = ({ nodes }) => {
  const present = new Map(
    nodes.filter((node) => node.member !== "none" && !isAway(node)).map((node) => [node.id, node]),
  );
  const pairs = [...present.values()].flatMap(({ name, report }) =>
    (report?.unequal ?? []).flatMap((other) => {
      const coOwner = present.get(other.with);
      return coOwner === undefined ? [] : [{ names: [name, coOwner.name], ageMs: other.ageMs }];
    }),
  );
  const [worst] = pairs.toSorted((a, b) => b.ageMs - a.ageMs);
  if (worst === undefined) return [];
  return [
    {
      code: "replicas_out_of_sync",
      nodes: worst.names,
      text: `${listed(worst.names)} were last equal ${shownDuration(worst.ageMs)} ago.`,
      next: "Run `dynamokv repair`. If they differ again, look for disk errors on both.",
    },
  ];
};

const overloaded: Rule = ({ nodes }) =>
  nodes
    .filter(({ report }) => (report?.trends?.shedRatio ?? 0) > MAX_REFUSED_SHARE)
    .map(({ name, report }) => ({
      code: "overloaded",
      nodes: [name],
      text: `${name} refused ${Math.round(100 * report!.trends!.shedRatio)} % of the requests of the last minute.`,
      next: "Add nodes, or give them more CPU. Check whether one client sends far more than the others.",
    }));

const diskFills: Rule = ({ nodes }) =>
  nodes
    .filter(
      ({ state, report }) => state !== "read_only" && (report?.trends?.timeToFullMs ?? Infinity) < MIN_FULL_IN_MS,
    )
    .map(({ name, report }) => ({
      code: "disk_filling",
      nodes: [name],
      text: `The disk of ${name} is full in ${shownDuration(report!.trends!.timeToFullMs!)}, if it fills as in the last hour.`,
      next: "Enlarge the volume, or add nodes.",
    }));

const writesWait: Rule = ({ nodes }) =>
  nodes
    .filter(({ pendingHints }) => pendingHints > 0)
    .map(({ name, pendingHints }) => ({
      code: "hints_pending",
      nodes: [name],
      text: `${pendingHints} ${pendingHints === 1 ? "write waits" : "writes wait"} for ${name}.`,
      next: "",
    }));

const nodeStarting: Rule = ({ nodes }) =>
  nodes.filter(isStarting).map(({ name }) => ({
    code: "node_starting",
    nodes: [name],
    text: `${name} is starting.`,
    next: "",
  }));

const ringChanges: Rule = ({ change, nodes }) => {
  if (change === null) return [];
  const names = new Map(nodes.map(({ id, name }) => [id, name]));
  const [movers, verb] = change.joining.length > 0 ? [change.joining, "join"] : [change.leaving, "leave"];
  const moving = movers.map((id) => names.get(id) ?? id);
  const orBack = change.phase === "transfer" ? ", or take it back with `dynamokv ring cancel`" : "";
  const waits = change.waitingFor === "" ? "" : ` It waits: ${change.waitingFor}.`;
  return [
    {
      code: "rebalancing",
      nodes: moving,
      text: `${listed(moving)} ${moving.length === 1 ? `${verb}s` : verb}: ${change.moved} of ${change.total} copies are there.${waits}`,
      next: nodes.some(isAway) ? `Start the nodes that it waits for${orBack}.` : "",
    },
  ];
};

/** Issues of equal severity are reported in the order of this list. */
const RULES: readonly Rule[] = [
  noRing,
  twoRings,
  gcClockConflict,
  quorumLost,
  writesRefused,
  nodeAway,
  diskFull,
  dataRecovering,
  oldCopies,
  clientsRefused,
  fewCopies,
  copiesDiffer,
  overloaded,
  diskFills,
  writesWait,
  nodeStarting,
  ringChanges,
];

/** A node that merely missed this poll is not down; its last reported state still applies. */
export function isAway({ answered, believed }: ClusterNode): boolean {
  return !answered && believed === "down";
}

/** A recovering node has lost data, so its responses do not count toward a read quorum. */
export function canRead(node: ClusterNode): boolean {
  return !isAway(node) && (node.state === "serving" || node.state === "read_only");
}

export function canWrite(node: ClusterNode): boolean {
  return !isAway(node) && (node.state === "serving" || node.state === "recovering");
}

function isStarting({ report, state }: ClusterNode): boolean {
  return (
    report !== null && report.uptimeSeconds < STARTING_SECONDS && state !== "serving" && state !== "draining"
  );
}

function sinceText(since: string, nowMs: number): string {
  return shownDuration(Math.max(0, nowMs - Date.parse(since)));
}

/** Formats a list as "a", "a and b", or "a, b, c and 4 more". */
function listed(names: readonly string[]): string {
  const named = names.slice(0, MAX_NAMED);
  const more = names.length - named.length;
  const parts = more === 0 ? named : [...named, `${more} more`];
  return parts.length < 2 ? (parts[0] ?? "no node") : `${parts.slice(0, -1).join(", ")} and ${parts.at(-1)}`;
}

/**
 * What is needed to decide whether every key is available with the default quorums.
 *
 * A read is only guaranteed to see an earlier write if R owners respond. With fewer, a get may still succeed
 * because fallback nodes count toward R, but it can miss the latest write, so the partition counts as
 * unavailable. Writes can go to fallback nodes and therefore need only any W nodes of the ring.
 */
export interface Quorums {
  /** The owners of each partition, as node indexes. */
  readonly owners: readonly (readonly number[])[];
  readonly members: number;
  readonly replicas: number;
  readonly readQuorum: number;
  readonly writeQuorum: number;
}

/** Returns, for each partition, whether its reads fail or may return stale data. */
export function arePartitionsUnserved(
  { owners, readQuorum }: Quorums,
  isReadable: (index: number) => boolean,
): boolean[] {
  return owners.map((indexes) => indexes.filter(isReadable).length < Math.min(readQuorum, indexes.length));
}

export function unservedPartitions(quorums: Quorums, isReadable: (index: number) => boolean): number {
  return arePartitionsUnserved(quorums, isReadable).filter(Boolean).length;
}

/** The number of members that must accept writes for the write quorum to be reachable. */
export function writersNeeded({ writeQuorum, replicas, members }: Omit<Quorums, "owners">): number {
  return Math.min(writeQuorum, replicas, members);
}
