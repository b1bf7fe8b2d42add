import type { NodeId } from "../../../node/core/node-id.ts";
import { DESTRUCTIVE_FAULTS, type FaultKind, type Scenario } from "../scenario.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { type CorruptMetadata, drawCorruptMetadata } from "./corrupt-metadata.ts";

/**
 * One fault as plain data, generated without inspecting the cluster, so that the faults of a run can be
 * saved, removed one at a time and replayed. A fault that has to select among things that exist only when it
 * is injected, such as a row or a bit, carries the seed for that selection in `choice`.
 */
export type FaultAction =
  | OldCopy
  | CorruptMetadata
  | {
      readonly kind: "netsplit" | "one_way_netsplit" | "isolation";
      /** Directed pairs: no message passes from the first node to the second. */
      readonly blocked: readonly (readonly [NodeId, NodeId])[];
      readonly lastsMs: number;
      /** One node on each side. Both receive a ring change request as soon as the network is partitioned. */
      readonly asked?: readonly [NodeId, NodeId];
      readonly choice?: number;
    }
  | { readonly kind: "clog"; readonly from: readonly NodeId[]; readonly to: NodeId; readonly lastsMs: number }
  | { readonly kind: "kill" | "power_loss"; readonly node: NodeId; readonly downMs: number }
  | { readonly kind: "power_loss_everywhere"; readonly downMs: readonly number[] }
  | { readonly kind: "pause"; readonly node: NodeId; readonly lastsMs: number }
  | { readonly kind: "disk_full"; readonly node: NodeId; readonly lastsMs: number }
  | { readonly kind: "slow_disk"; readonly node: NodeId; readonly slowness: number; readonly lastsMs: number }
  | { readonly kind: "failing_commit"; readonly node: NodeId; readonly commits: number }
  | {
      readonly kind: "failing_read";
      readonly node: NodeId;
      readonly database: Database;
      readonly reads: number;
    }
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
      readonly held?: { readonly from: NodeId; readonly aheadMs: number; readonly lastsMs: number };
      readonly choice: number;
    }
  /** At least half of the voters in this node's ring are lost. This node survives. */
  | { readonly kind: "lost_majority"; readonly node: NodeId; readonly choice: number }
  | {
      readonly kind: "rotten_row" | "lost_row";
      readonly node: NodeId;
      readonly database: Database;
      readonly choice: number;
    }
  | { readonly kind: "rotten_leaf" | "rotten_root"; readonly node: NodeId; readonly choice: number }
  | {
      readonly kind: "lost_database" | "old_snapshot";
      readonly node: NodeId;
      readonly databases: readonly Database[];
      /** The age of the snapshot, or 0 for an empty disk. */
      readonly ageMs: number;
      readonly downMs: number;
      /** Whether the node's record of its peers' acknowledgements is lost or rolled back too. */
      readonly takesMemory: boolean;
    };

export type Database = "data" | "hints";

/** Snapshots a disk and restores it after a GC round. See `Scenario.snapshotAtMs`. */
export interface OldCopy {
  readonly kind: "old_copy";
  readonly node: NodeId;
  readonly databases: readonly Database[];
  /** The delay from the first purge after the snapshot until the restore. */
  readonly afterMs: number;
  readonly downMs: number;
  /** Whether the ring store and the node's record of its peers' acknowledgements are restored too. */
  readonly isWholeVolume: boolean;
  /** How many times the snapshot is restored. */
  readonly times: number;
  /** Another node that is down during the restore, which leaves fewer peers to detect the stale data. */
  readonly absent?: NodeId;
}

/** A crash during the node's `commit`-th commit. */
export interface CommitCrash {
  readonly kind: "crash_in_commit";
  readonly node: NodeId;
  readonly commit: number;
  /** The fraction of the commit's duration that elapses before the crash, from 0 to 1. */
  readonly share: number;
  readonly how: "kill" | "power";
  /** The downtime of every node if power fails everywhere, or otherwise a single value for this node. */
  readonly downMs: readonly number[];
}

const DAY_MS = 86_400_000;

/**
 * The fraction of faults that are ring changes, if those are enabled. Most other faults then overlap a
 * change.
 */
const RING_CHANGES = 0.4;
/** The fraction of faults that corrupt metadata, if those are enabled. */
const CORRUPT_METADATA = 0.2;

/** Returns the scenario's fault kinds that are injected at random intervals. */
export function timedKinds({ faults, fragile }: Scenario): TimedKind[] {
  return [...faults].filter(
    (kind) =>
      kind !== "crash_in_commit" &&
      kind !== "old_copy" &&
      kind !== "corrupt_metadata" &&
      (fragile.size > 0 || !DESTRUCTIVE_FAULTS.has(kind)),
  ) as TimedKind[];
}

type TimedKind = Exclude<FaultKind, "crash_in_commit" | "old_copy" | "corrupt_metadata">;

/** Generates a random fault. Destructive faults target only `Scenario.dataLossNodes`. */
export function drawFault(scenario: Scenario, luck: SeededRandom): FaultAction {
  const metadata = luck.fork("metadata");
  if (scenario.faults.has("corrupt_metadata") && metadata.chance(CORRUPT_METADATA))
    return drawCorruptMetadata(scenario, metadata);
  const isChange = scenario.faults.has("ring_change") && luck.fork("ring").chance(RING_CHANGES);
  const kind = isChange ? "ring_change" : luck.pick(timedKinds(scenario));
  const ids = scenario.nodes.map(({ id }) => id);
  const node = luck.pick(DESTRUCTIVE_FAULTS.has(kind) ? ids.filter((id) => scenario.fragile.has(id)) : ids);
  switch (kind) {
    case "ring_change":
      return {
        kind,
        node,
        ...(luck.chance(0.2) && { second: luck.pick(ids) }),
        ...(luck.fork("held").chance(isPatient(scenario) ? 0.8 : 0.3) && {
          held: drawHeld(scenario, luck.fork("held from")),
        }),
        choice: luck.u32(),
      };
    case "netsplit": {
      const split = drawSplit(kind, { ids, node }, luck);
      return scenario.faults.has("ring_change") ? withProposals(split, luck.fork("sides")) : split;
    }
    case "one_way_netsplit":
    case "isolation":
      return drawSplit(kind, { ids, node }, luck);
    case "lost_majority":
      return { kind, node, choice: luck.u32() };
    case "clog": {
      const lastsMs = luck.skewed(50, 5_000);
      return { kind, from: ids.filter((id) => id !== node && !luck.chance(0.3)), to: node, lastsMs };
    }
    case "kill":
    case "power_loss":
      return { kind, node, downMs: isAbsence(scenario, luck) ? ABSENCE_MS : luck.skewed(20, 4_000) };
    case "power_loss_everywhere":
      return { kind, downMs: ids.map(() => luck.skewed(20, 4_000)) };
    case "pause":
      return { kind, node, lastsMs: luck.skewed(20, 3_000) };
    case "disk_full":
      return { kind, node, lastsMs: luck.skewed(50, 2_000) };
    case "slow_disk":
      return { kind, node, slowness: luck.between(5, 200), lastsMs: luck.skewed(100, 3_000) };
    case "failing_commit":
      return { kind, node, commits: 1 + luck.below(3) };
    case "failing_read":
      return { kind, node, database: luck.chance(0.8) ? "data" : "hints", reads: 1 + luck.below(5) };
    case "ring_state_lost":
      return { kind, node, downMs: luck.skewed(20, 2_000) };
    case "wall_jump":
      return { kind, node, byMs: luck.between(-30 * DAY_MS, 30 * DAY_MS) };
    case "rotten_row":
    case "lost_row":
      return { kind, node, database: luck.chance(0.8) ? "data" : "hints", choice: luck.u32() };
    case "rotten_leaf":
    case "rotten_root":
      return { kind, node, choice: luck.u32() };
    case "lost_database":
    case "old_snapshot":
      return drawLoss(kind, node, luck);
  }
}

/** Generates a crash whose downtime is longer than a GC round. */
export function drawAbsence({ nodes }: Scenario, luck: SeededRandom): FaultAction {
  return { kind: "kill", node: luck.pick(nodes).id, downMs: ABSENCE_MS };
}

export function drawOldCopy({ fragile, nodes }: Scenario, luck: SeededRandom): FaultAction {
  const node = luck.pick([...fragile]);
  const witness = luck.fork("witness");
  return {
    kind: "old_copy",
    node,
    ...(witness.chance(0.6) && { absent: witness.pick(nodes.filter(({ id }) => id !== node)).id }),
    databases: luck.pick<readonly Database[]>([["data", "hints"], ["data", "hints"], ["data"]]),
    afterMs: luck.skewed(10, 10_000),
    downMs: luck.skewed(20, 2_000),
    isWholeVolume: luck.chance(0.5),
    times: luck.pick([1, 1, 2]),
  };
}

/**
 * Long downtimes are used only with tombstone GC and infrequent faults, since no GC round succeeds under
 * frequent ones.
 */
function isAbsence({ restMs, faultEveryMs }: Scenario, luck: SeededRandom): boolean {
  return restMs !== undefined && faultEveryMs >= 5_000 && luck.fork("absence").chance(0.3);
}

/** Longer than a GC round including its grace period. */
const ABSENCE_MS = 60_000;

/** Whether a request can outlast a ring change. */
function isPatient({ requestTimeoutMs }: Scenario): boolean {
  return requestTimeoutMs > 5_000;
}

/** Keeps the delay below the request timeout if that timeout is long enough for a ring change. */
function drawHeld(scenario: Scenario, luck: SeededRandom) {
  const { nodes, requestTimeoutMs } = scenario;
  const { id } = luck.pick(nodes);
  const lastsMs = luck.between(500, Math.max(3_500, requestTimeoutMs * 0.9));
  return {
    from: id,
    lastsMs,
    aheadMs: isPatient(scenario) ? luck.fork("ahead").between(0, Math.min(2_000, lastsMs / 2)) : 0,
  };
}

function withProposals(split: Split, luck: SeededRandom): Split {
  const asked = split.blocked[0];
  return asked !== undefined && luck.chance(0.4) ? { ...split, asked, choice: luck.u32() } : split;
}

type Split = Extract<FaultAction, { kind: "netsplit" | "one_way_netsplit" | "isolation" }>;

function drawSplit(
  kind: Split["kind"],
  { ids, node }: { ids: readonly NodeId[]; node: NodeId },
  luck: SeededRandom,
): Split {
  const lastsMs = luck.skewed(100, 5_000);
  const others = luck.shuffled(ids.filter((id) => id !== node));
  // A single-node cluster cannot be partitioned.
  if (others.length === 0) return { kind, blocked: [], lastsMs };
  if (kind === "one_way_netsplit") {
    const isDeaf = luck.chance(0.5);
    const some = others.slice(0, 1 + luck.below(others.length));
    const blocked = some.map((other) => (isDeaf ? ([other, node] as const) : ([node, other] as const)));
    return { kind, blocked, lastsMs };
  }
  const company = kind === "isolation" ? 0 : luck.below(others.length);
  const left = [node, ...others.slice(0, company)];
  const blocked = left.flatMap((one) =>
    others.slice(company).flatMap((other) => [[one, other] as const, [other, one] as const]),
  );
  return { kind, blocked, lastsMs };
}

function drawLoss(kind: "lost_database" | "old_snapshot", node: NodeId, luck: SeededRandom): FaultAction {
  return {
    kind,
    node,
    databases: luck.pick<readonly Database[]>([["data"], ["hints"], ["data", "hints"]]),
    ageMs: kind === "lost_database" ? 0 : luck.skewed(50, 3_000),
    downMs: luck.skewed(20, 2_000),
    takesMemory: luck.chance(0.5),
  };
}

/** Decides whether the node crashes during this commit, which it rarely does. */
export function drawCommitCrash(
  { faults, nodes }: Scenario,
  { node, commit }: { node: NodeId; commit: number },
  luck: SeededRandom,
): CommitCrash | undefined {
  if (!faults.has("crash_in_commit") || !luck.chance(0.02)) return undefined;
  const everywhere = faults.has("power_loss_everywhere") && luck.chance(0.3);
  return {
    kind: "crash_in_commit",
    node,
    commit,
    share: luck.unit(),
    how: everywhere ? "power" : luck.pick(["kill", "power"]),
    downMs: (everywhere ? nodes : [node]).map(() => luck.skewed(20, 4_000)),
  };
}
