import type { NodeId } from "../../../node/core/node-id.ts";
import { DESTRUCTIVE_FAULTS, type FaultKind, ROUND_FAULT_KINDS, type Scenario } from "../scenario.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { type CorruptMetadata, generateCorruptMetadata } from "./corrupt-metadata.ts";

/**
 * One fault as plain data, generated without inspecting the cluster, so that the faults of a run can be
 * saved, removed one at a time and replayed. A fault that has to select among things that exist only when it
 * is injected, such as a row or a bit, carries the seed for that selection in `choice`.
 */
export type FaultAction =
  | PreGcRestore
  | CorruptMetadata
  | {
      readonly kind: "network_partition" | "one_way_partition" | "isolation";
      /** Directed pairs: no message passes from the first node to the second. */
      readonly blocked: readonly (readonly [NodeId, NodeId])[];
      readonly durationMs: number;
      /** One node on each side. Both receive a ring change request as soon as the network is partitioned. */
      readonly proposers?: readonly [NodeId, NodeId];
      readonly choice?: number;
    }
  | {
      readonly kind: "clog";
      readonly from: readonly NodeId[];
      readonly to: NodeId;
      readonly durationMs: number;
    }
  | { readonly kind: "kill" | "power_loss"; readonly node: NodeId; readonly downMs: number }
  | { readonly kind: "power_loss_everywhere"; readonly downMs: readonly number[] }
  | { readonly kind: "pause"; readonly node: NodeId; readonly durationMs: number }
  | { readonly kind: "disk_full"; readonly node: NodeId; readonly durationMs: number }
  | {
      readonly kind: "slow_disk";
      readonly node: NodeId;
      readonly slowness: number;
      readonly durationMs: number;
    }
  /** Stays up but slow, for long enough that the nodes agree on it and route around it. */
  | {
      readonly kind: "sick_node";
      readonly node: NodeId;
      readonly symptom: "disk" | "cpu" | "link";
      readonly durationMs: number;
    }
  | { readonly kind: "failing_commit"; readonly node: NodeId; readonly commits: number }
  | {
      readonly kind: "failing_read";
      readonly node: NodeId;
      readonly database: Database;
      readonly reads: number;
    }
  /** The node finds a database corrupt beyond repair, and restarts to salvage it. */
  | { readonly kind: "corrupt_database"; readonly node: NodeId; readonly database: Database }
  | { readonly kind: "ring_state_lost"; readonly node: NodeId; readonly downMs: number }
  | { readonly kind: "wall_jump"; readonly node: NodeId; readonly byMs: number }
  /** Requests a ring change on this node, and a competing one on `second` if that is set. */
  | {
      readonly kind: "ring_change";
      readonly node: NodeId;
      readonly second?: NodeId;
      /**
       * Delays the messages from one node so that they arrive after the ring has changed. The change is
       * requested `aheadMs` later, so the node plans its requests with the old ring until then.
       */
      readonly delay?: { readonly from: NodeId; readonly aheadMs: number; readonly durationMs: number };
      readonly choice: number;
    }
  | {
      readonly kind: "corrupt_row" | "lost_row";
      readonly node: NodeId;
      readonly database: Database;
      readonly choice: number;
      /** Makes the row undecodable instead: it matches its digest, as if another version had written it. */
      readonly isUndecodable?: boolean;
    }
  | { readonly kind: "corrupt_leaf" | "corrupt_root"; readonly node: NodeId; readonly choice: number }
  | {
      readonly kind: "lost_database" | "old_snapshot";
      readonly node: NodeId;
      readonly databases: readonly Database[];
      /** The age of the snapshot, or 0 for an empty disk. */
      readonly ageMs: number;
      readonly downMs: number;
      /** Whether the node's record of its peers' acknowledgments is lost or rolled back too. */
      readonly includesAcks: boolean;
    };

export type Database = "data" | "hints";

/** Snapshots a disk and restores it after a GC round. See `Scenario.snapshotAtMs`. */
export interface PreGcRestore {
  readonly kind: "pre_gc_restore";
  readonly node: NodeId;
  readonly databases: readonly Database[];
  /** The delay from the first purge after the snapshot until the restore. */
  readonly afterMs: number;
  readonly downMs: number;
  /** Whether the ring store and the node's record of its peers' acknowledgments are restored too. */
  readonly isWholeVolume: boolean;
  /** How many times the snapshot is restored. */
  readonly times: number;
  /** Another node that is down during the restore, which leaves fewer peers to detect the stale data. */
  readonly downPeer?: NodeId;
}

/** A crash during the node's `commit`-th commit. */
export interface CommitCrash {
  readonly kind: "crash_in_commit";
  readonly node: NodeId;
  readonly commit: number;
  /** The fraction of the commit's duration that elapses before the crash, from 0 to 1. */
  readonly progress: number;
  readonly how: "kill" | "power";
  /** The downtime of every node if power fails everywhere, or otherwise a single value for this node. */
  readonly downMs: readonly number[];
}

const DAY_MS = 86_400_000;

/**
 * The fraction of faults that are ring changes, if those are enabled. Most other faults then overlap a
 * change.
 */
const RING_CHANGE_RATIO = 0.4;
/** The fraction of faults that corrupt metadata, if those are enabled. */
const CORRUPT_METADATA_RATIO = 0.2;

/** Returns the scenario's fault kinds that are injected at random intervals. */
export function timedKinds({ faults, dataLossNodes }: Scenario): TimedKind[] {
  return [...faults].filter(
    (kind) =>
      !UNTIMED_KINDS.some((each) => each === kind) &&
      (dataLossNodes.size > 0 || !DESTRUCTIVE_FAULTS.has(kind)),
  ) as TimedKind[];
}

const UNTIMED_KINDS = [
  "crash_in_commit",
  "disaster",
  "pre_gc_restore",
  "corrupt_metadata",
  ...ROUND_FAULT_KINDS,
] as const;
type TimedKind = Exclude<FaultKind, (typeof UNTIMED_KINDS)[number]>;

/** Generates a random fault. Destructive faults target only `Scenario.dataLossNodes`. */
export function generateFault(scenario: Scenario, random: SeededRandom): FaultAction {
  const metadataRandom = random.fork("metadata");
  if (scenario.faults.has("corrupt_metadata") && metadataRandom.chance(CORRUPT_METADATA_RATIO))
    return generateCorruptMetadata(scenario, metadataRandom);
  const isChange = scenario.faults.has("ring_change") && random.fork("ring").chance(RING_CHANGE_RATIO);
  const kind = isChange ? "ring_change" : random.pick(timedKinds(scenario));
  const ids = scenario.nodes.map(({ id }) => id);
  const node = random.pick(
    DESTRUCTIVE_FAULTS.has(kind) ? ids.filter((id) => scenario.dataLossNodes.has(id)) : ids,
  );
  switch (kind) {
    case "ring_change":
      return {
        kind,
        node,
        ...(random.chance(0.2) && { second: random.pick(ids) }),
        ...(random.fork("held").chance(hasLongTimeout(scenario) ? 0.8 : 0.3) && {
          delay: generateDelay(scenario, random.fork("held from")),
        }),
        choice: random.u32(),
      };
    case "network_partition": {
      const partition = generatePartition(kind, { ids, node }, random);
      return scenario.faults.has("ring_change") ? withProposals(partition, random.fork("sides")) : partition;
    }
    case "one_way_partition":
    case "isolation":
      return generatePartition(kind, { ids, node }, random);
    case "clog": {
      const durationMs = random.skewed(50, 5_000);
      return { kind, from: ids.filter((id) => id !== node && !random.chance(0.3)), to: node, durationMs };
    }
    case "kill":
    case "power_loss":
      return {
        kind,
        node,
        downMs: isLongDowntime(scenario, random) ? LONG_DOWNTIME_MS : random.skewed(20, 4_000),
      };
    case "power_loss_everywhere":
      return { kind, downMs: ids.map(() => random.skewed(20, 4_000)) };
    case "pause":
      return { kind, node, durationMs: random.skewed(20, 3_000) };
    case "disk_full":
      return { kind, node, durationMs: random.skewed(50, 2_000) };
    case "slow_disk":
      return { kind, node, slowness: random.between(5, 200), durationMs: random.skewed(100, 3_000) };
    case "sick_node":
      return {
        kind,
        node,
        symptom: random.pick(["disk", "cpu", "link"]),
        durationMs: random.between(3_000, 12_000),
      };
    case "failing_commit":
      return { kind, node, commits: 1 + random.below(3) };
    case "failing_read":
      return { kind, node, database: random.chance(0.8) ? "data" : "hints", reads: 1 + random.below(5) };
    case "corrupt_database":
      return { kind, node, database: random.chance(0.8) ? "data" : "hints" };
    case "ring_state_lost":
      return { kind, node, downMs: random.skewed(20, 2_000) };
    case "wall_jump":
      return { kind, node, byMs: random.between(-30 * DAY_MS, 30 * DAY_MS) };
    case "corrupt_row":
    case "lost_row": {
      const [database, choice] = [random.chance(0.8) ? "data" : "hints", random.u32()] as const;
      return { kind, node, database, choice, isUndecodable: kind === "corrupt_row" && choice % 4 === 0 };
    }
    case "corrupt_leaf":
    case "corrupt_root":
      return { kind, node, choice: random.u32() };
    case "lost_database":
    case "old_snapshot":
      return generateDatabaseLoss(kind, node, random);
  }
}

/** Generates a crash whose downtime is longer than a GC round. */
export function generateLongDowntime({ nodes }: Scenario, random: SeededRandom): FaultAction {
  return { kind: "kill", node: random.pick(nodes).id, downMs: LONG_DOWNTIME_MS };
}

export function generatePreGcRestore({ dataLossNodes, nodes }: Scenario, random: SeededRandom): FaultAction {
  const node = random.pick([...dataLossNodes]);
  const peerRandom = random.fork("witness");
  return {
    kind: "pre_gc_restore",
    node,
    ...(peerRandom.chance(0.6) && { downPeer: peerRandom.pick(nodes.filter(({ id }) => id !== node)).id }),
    databases: random.pick<readonly Database[]>([["data", "hints"], ["data", "hints"], ["data"]]),
    afterMs: random.skewed(10, 10_000),
    downMs: random.skewed(20, 2_000),
    isWholeVolume: random.chance(0.5),
    times: random.pick([1, 1, 2]),
  };
}

/**
 * Long downtimes are used only with an idle period and infrequent faults, since no GC round succeeds under
 * frequent ones.
 */
function isLongDowntime({ idleMs, faultEveryMs }: Scenario, random: SeededRandom): boolean {
  return idleMs !== undefined && faultEveryMs >= 5_000 && random.fork("absence").chance(0.3);
}

/** Longer than a GC round including its grace period. */
const LONG_DOWNTIME_MS = 60_000;

/** Whether a request can outlast a ring change. */
function hasLongTimeout({ requestTimeoutMs }: Scenario): boolean {
  return requestTimeoutMs > 5_000;
}

/** Keeps the delay below the request timeout if that timeout is long enough for a ring change. */
function generateDelay(scenario: Scenario, random: SeededRandom) {
  const { nodes, requestTimeoutMs } = scenario;
  const { id } = random.pick(nodes);
  const durationMs = random.between(500, Math.max(3_500, requestTimeoutMs * 0.9));
  return {
    from: id,
    durationMs,
    aheadMs: hasLongTimeout(scenario) ? random.fork("ahead").between(0, Math.min(2_000, durationMs / 2)) : 0,
  };
}

function withProposals(partition: NetworkPartition, random: SeededRandom): NetworkPartition {
  const proposers = partition.blocked[0];
  return proposers !== undefined && random.chance(0.4)
    ? { ...partition, proposers, choice: random.u32() }
    : partition;
}

type NetworkPartition = Extract<
  FaultAction,
  { kind: "network_partition" | "one_way_partition" | "isolation" }
>;

function generatePartition(
  kind: NetworkPartition["kind"],
  { ids, node }: { ids: readonly NodeId[]; node: NodeId },
  random: SeededRandom,
): NetworkPartition {
  const durationMs = random.skewed(100, 5_000);
  const others = random.shuffled(ids.filter((id) => id !== node));
  // A single-node cluster cannot be partitioned.
  if (others.length === 0) return { kind, blocked: [], durationMs };
  if (kind === "one_way_partition") {
    const blocksInbound = random.chance(0.5);
    const affected = others.slice(0, 1 + random.below(others.length));
    const blocked = affected.map((other) =>
      blocksInbound ? ([other, node] as const) : ([node, other] as const),
    );
    return { kind, blocked, durationMs };
  }
  const sideSize = kind === "isolation" ? 0 : random.below(others.length);
  const side = [node, ...others.slice(0, sideSize)];
  const blocked = side.flatMap((one) =>
    others.slice(sideSize).flatMap((other) => [[one, other] as const, [other, one] as const]),
  );
  return { kind, blocked, durationMs };
}

function generateDatabaseLoss(
  kind: "lost_database" | "old_snapshot",
  node: NodeId,
  random: SeededRandom,
): FaultAction {
  return {
    kind,
    node,
    databases: random.pick<readonly Database[]>([["data"], ["hints"], ["data", "hints"]]),
    ageMs: kind === "lost_database" ? 0 : random.skewed(50, 3_000),
    downMs: random.skewed(20, 2_000),
    includesAcks: random.chance(0.5),
  };
}

/** Decides whether the node crashes during this commit, which it rarely does. */
export function generateCommitCrash(
  { faults, nodes }: Scenario,
  { node, commit }: { node: NodeId; commit: number },
  random: SeededRandom,
): CommitCrash | undefined {
  if (!faults.has("crash_in_commit") || !random.chance(0.02)) return undefined;
  const everywhere = faults.has("power_loss_everywhere") && random.chance(0.3);
  return {
    kind: "crash_in_commit",
    node,
    commit,
    progress: random.unit(),
    how: everywhere ? "power" : random.pick(["kill", "power"]),
    downMs: (everywhere ? nodes : [node]).map(() => random.skewed(20, 4_000)),
  };
}
