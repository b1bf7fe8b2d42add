import { type NodeId, parseNodeId } from "../../node/core/node-id.ts";
import type { NodeSettings } from "../../node/core/settings.ts";
import { DOCUMENT_PREFIX, LWW_PREFIX } from "./workload/bucket.ts";
import { SeededRandom } from "./world/seeded-random.ts";
import type { NetworkConditions } from "./world/simulated-network.ts";

/**
 * Generates a scenario from a seed: the cluster, the network conditions, the clients and the enabled fault
 * kinds. This is swarm testing (Groce et al. 2012): each fault kind is disabled in about half of the seeds,
 * because a fault that always occurs would mask the bugs that appear only without it.
 */
export const FAULT_KINDS = [
  "network_partition",
  "one_way_partition",
  "isolation",
  "clog",
  "kill",
  "power_loss",
  "power_loss_everywhere",
  "crash_in_commit",
  "pause",
  "slow_disk",
  "disk_full",
  "failing_commit",
  "failing_read",
  "corrupt_row",
  "lost_row",
  "corrupt_leaf",
  "corrupt_root",
  "lost_database",
  "old_snapshot",
  "ring_state_lost",
  "wall_jump",
] as const;

/**
 * Four more kinds occur only in certain seeds:
 * - ring_change, with unjoined nodes: nodes join, leave or replace others, or a change is canceled.
 * - lost_majority, with unjoined nodes: at least half of the voters go down once, and the survivors recover
 *   the ring. The others restart when the faults are healed.
 * - pre_gc_restore, with tombstone GC: a disk is restored from a snapshot taken before the last GC round.
 * - corrupt_metadata: a node restarts with a corrupt identity row or corrupt acknowledgments.
 */
export type FaultKind =
  (typeof FAULT_KINDS)[number] | "ring_change" | "lost_majority" | "pre_gc_restore" | "corrupt_metadata";

/**
 * Faults that permanently destroy durable data. They target only `Scenario.dataLossNodes`, so that a copy of
 * the ring and of every acknowledged write survives.
 */
export const DESTRUCTIVE_FAULTS: ReadonlySet<FaultKind> = new Set([
  "corrupt_row",
  "lost_row",
  "lost_database",
  "old_snapshot",
  "pre_gc_restore",
  "ring_state_lost",
]);

/**
 * Faults that neither lose data nor kill a process, so no node loses track of which owners missed a write.
 */
export const LOSSLESS_FAULTS: ReadonlySet<FaultKind> = new Set([
  "network_partition",
  "one_way_partition",
  "isolation",
  "clog",
  "pause",
  "slow_disk",
  "wall_jump",
]);

/**
 * Faults that make a replica lose data, or that cut it off from the peers that could detect and repair the
 * loss.
 */
const RECOVERY_FAULTS: ReadonlySet<FaultKind> = new Set([
  "lost_database",
  "old_snapshot",
  "isolation",
  "clog",
  "kill",
]);

/**
 * The node settings that a seed chooses. Intervals are far below the defaults so that a run of a few seconds
 * covers many of them.
 */
export type ScenarioSettings = Pick<
  NodeSettings,
  | "handoffIntervalMs"
  | "handoffBatchRows"
  | "maxHintBytes"
  | "gossipIntervalMs"
  | "antiEntropyIntervalMs"
  | "antiEntropyRecheckMs"
  | "scrubIntervalMs"
  | "maxSiblings"
  | "readCacheBytes"
> &
  /** Set only if tombstone GC is enabled. */
  Partial<Pick<NodeSettings, "tombstoneGcIntervalMs" | "tombstoneGcGraceMs" | "maxRequestTimeoutMs">> &
  /** Set only if there are documents. */
  Partial<Pick<NodeSettings, "busyCounterIncrements" | "maxDocumentRequests">>;

export interface Scenario {
  readonly seed: number;
  readonly nodes: readonly { readonly id: NodeId; readonly zone: string }[];
  /** Nodes that are not in the initial ring and may join it. If undefined, the ring never changes. */
  readonly unjoinedNodes?: readonly NodeId[];
  /** If set, a member crashes during bootstrap. */
  readonly bootstrapCrash?: BootstrapCrash;
  readonly replicas: number;
  readonly partitions: number;
  readonly readQuorum: number;
  readonly writeQuorum: number;
  readonly requestTimeoutMs: number;
  /** "key/sort" is an item. If there are items, clients also read and delete ranges. */
  readonly keys: readonly string[];
  readonly clients: number;
  readonly operationsPerClient: number;
  readonly maxThinkMs: number;
  /**
   * How long all clients are idle halfway through the run, so that GC rounds can succeed. Set only if
   * tombstone GC is enabled.
   */
  readonly idleMs?: number;
  /** Last-write-wins keys that additional clients write concurrently (workload/lww-clients.ts). */
  readonly lwwKeys?: readonly string[];
  /** Last-write-wins keys that are written around a long outage at the end of the run (phases/long-outage.ts). */
  readonly outageKeys?: readonly string[];
  /** Documents that additional clients update concurrently (workload/document-clients.ts). */
  readonly documentKeys?: readonly string[];
  /** Documents that are updated over several days at the end of the run (phases/document-aging.ts). */
  readonly agingKeys?: readonly string[];
  /** A Redis counter that additional clients increment (workload/redis-counter.ts). */
  readonly counterKey?: string;
  /** Whether clients also run scans. */
  readonly scans?: boolean;
  /** Whether the run includes the watch phase (phases/watches.ts). */
  readonly watches?: boolean;
  /** If set, some values have a TTL, and clients renew them. */
  readonly expiry?: ExpiryScenario;
  /** If set, the maximum delay of purge requests and of later messages on the same link. */
  readonly maxPurgeDelayMs?: number;
  /**
   * If set, the time at which a node is killed for longer than a GC round. No other fault is injected then.
   */
  readonly longDowntimeAtMs?: number;
  /**
   * If set, the time at which a disk snapshot is taken, to be restored after a GC round. No other fault is
   * injected then.
   */
  readonly snapshotAtMs?: number;
  /** The maximum padding of a value, in bytes. */
  readonly maxPadding: number;
  /** The probabilities that a client omits its context, and that it sends a stale one. */
  readonly dropsContext: number;
  readonly replaysContext: number;
  readonly networkConditions: NetworkConditions;
  readonly maxPipeDelayMs: number;
  readonly settings: ScenarioSettings;
  /** The number of leaf changes that the Merkle tree accumulates before folding them into a block. */
  readonly changesPerFold: number | undefined;
  /** The maximum clock drift: 0.001 is one millisecond per second. */
  readonly clockDrift: number;
  readonly faults: ReadonlySet<FaultKind>;
  /** The mean interval between faults. */
  readonly faultEveryMs: number;
  /**
   * The fault budget: the nodes whose disks may lose or corrupt rows. An acknowledged write is on W nodes, so
   * one replica survives if there are at most W-1 of these. With W=1, no disk may lose anything.
   */
  readonly dataLossNodes: ReadonlySet<NodeId>;
}

export interface ExpiryScenario {
  /** The maximum TTL of a value, excluding renewals. */
  readonly maxTtlMs: number;
  /** How long all clients are idle halfway through the run, so that nodes purge expired records. */
  readonly idleMs: number;
}

export interface BootstrapCrash {
  readonly node: NodeId;
  /** Relative to the first bootstrap request. */
  readonly afterMs: number;
  readonly downMs: number;
  /** Whether the node also loses its ring store. */
  readonly losesRing: boolean;
}

export function generateScenario(seed: number): Scenario {
  const random = SeededRandom.fromSeed(seed).fork("scenario");
  const baseCluster = generateCluster(random.fork("cluster"));
  const tombstoneGc = generateTombstoneGc(random.fork("seals"));
  // With N=1, a change could leave a single node, which purges without sending messages (checkers/tombstone-gc.ts).
  const extraNodes =
    baseCluster.replicas === 1 ? [] : generateUnjoinedNodes(random.fork("spares"), baseCluster.nodes);
  const changes =
    extraNodes.length === 0
      ? undefined
      : generateRingChanges(random.fork("changes"), tombstoneGc !== undefined);
  const expiry = tombstoneGc === undefined ? generateExpiry(random.fork("expiry")) : undefined;
  const overrides =
    extraNodes.length > 0
      ? targetLongRequests(random.fork("patience"))
      : tombstoneGc &&
        (targetGcRaces(random.fork("forgetting")) ?? targetPreGcRestore(random.fork("restoring")));
  const unjoinedNodes = overrides?.unjoinedNodes ?? extraNodes;
  const cluster = { ...baseCluster, ...overrides?.cluster };
  const { nodes, writeQuorum } = cluster;
  const faults = overrides?.faults ?? generateFaultKinds(random.fork("faults"));
  const hasLossyFaults = overrides === undefined && [...faults].some((kind) => !LOSSLESS_FAULTS.has(kind));
  // More likely with tombstone GC, because only then does a corrupt identity row lead to a quarantine.
  const corruptsMetadata =
    hasLossyFaults && random.fork("metadata").chance(tombstoneGc === undefined ? 0.35 : 0.7);
  const clients = random.fork("clients");
  // A recovered ring may have fewer than W owners. A write is then stored only on those, so none of them may
  // lose data.
  const losesMajority = changes?.faults.includes("lost_majority") === true;
  const dataLossCount = losesMajority ? 0 : Math.min(writeQuorum - 1, nodes.length);
  const documents = generateDocuments(random.fork("documents"));
  return {
    seed,
    ...cluster,
    nodes: [...nodes, ...unjoinedNodes],
    ...(unjoinedNodes.length > 0 && { unjoinedNodes: unjoinedNodes.map(({ id }) => id) }),
    ...generateBootstrapCrash(random.fork("formation"), nodes),
    keys: generateKeys(random.fork("items"), overrides?.keys ?? clients.pick([1, 1, 2, 3, 5])),
    clients: overrides?.clients ?? clients.pick([2, 3, 4, 6]),
    operationsPerClient: overrides?.operationsPerClient ?? 15 + clients.below(45),
    maxThinkMs: overrides?.maxThinkMs ?? clients.pick([5, 40, 150, 400]),
    maxPadding: clients.pick([0, 20, 20, 200, 3_000]),
    dropsContext: clients.pick([0, 0.1, 0.5]),
    replaysContext: clients.pick([0, 0, 0.1, 0.3]),
    networkConditions: {
      ...generateNetworkConditions(random.fork("weather")),
      ...overrides?.networkConditions,
    },
    maxPipeDelayMs: random.fork("pipes").pick([0.05, 0.5, 5]),
    ...(tombstoneGc && { idleMs: tombstoneGc.idleMs }),
    ...overrides?.tombstoneGc,
    ...(expiry && { expiry }),
    ...(random.fork("scans").chance(0.25) && { scans: true }),
    ...(random.fork("watches").chance(0.2) && { watches: true }),
    ...(!losesMajority &&
      Math.min(cluster.replicas, nodes.length) > 1 &&
      generateLwwKeys(random.fork("lww"))),
    ...(documents?.keys ?? (random.fork("counter").chance(0.3) && { counterKey: `${LWW_PREFIX}-counter` })),
    settings: {
      ...generateSettings(random.fork("settings")),
      ...documents?.settings,
      ...changes?.settings,
      ...tombstoneGc?.settings,
    },
    changesPerFold: random.fork("folds").pick([undefined, 1, 3]),
    clockDrift: random.fork("drift").pick([0.0001, 0.001, 0.003]),
    // No GC round succeeds if disks are frequently rolled back by a few seconds, so only "pre_gc_restore"
    // rolls them back here.
    faults: new Set([
      ...(changes?.faults ?? []),
      ...(tombstoneGc === undefined ? faults : without(faults, "old_snapshot")),
      ...(corruptsMetadata ? (["corrupt_metadata"] as const) : []),
    ]),
    faultEveryMs:
      overrides?.faultEveryMs ??
      tombstoneGc?.faultEveryMs ??
      generateFaultInterval(random.fork("pace"), expiry),
    dataLossNodes: new Set(
      random
        .fork("fragile")
        .shuffled([...nodes, ...unjoinedNodes].map(({ id }) => id))
        .slice(0, dataLossCount),
    ),
  };
}

/**
 * In one in three seeds with several keys, the keys after the first are replaced by items: a collection under
 * the first key, and one item under another key, which no range of the first may return.
 */
function generateKeys(random: SeededRandom, count: number): string[] {
  if (count === 1 || !random.chance(1 / 3)) return Array.from({ length: count }, (_, i) => `k${i}`);
  return ["k0", ...["a", "b", "ba", "c"].slice(0, count + 1).map((sort) => `k0/${sort}`), "k1/a"];
}

/**
 * Of the seeds with several replicas, three in ten write these keys during fault injection, and one in twelve
 * ends with a long outage.
 */
function generateLwwKeys(random: SeededRandom): Pick<Scenario, "lwwKeys" | "outageKeys"> {
  const keys = (name: string, length: number): string[] =>
    Array.from({ length }, (_, i) => `${LWW_PREFIX}-${name}${i}`);
  return {
    ...(random.chance(0.3) && { lwwKeys: keys("k", 24) }),
    ...(random.chance(0.08) && { outageKeys: keys("outage", 40) }),
  };
}

/**
 * Adds documents to one in three seeds, of which two in five also let some age. Small limits make counters busy
 * and requests forgotten within a short run.
 */
function generateDocuments(random: SeededRandom) {
  if (!random.chance(1 / 3)) return undefined;
  const names = (...kinds: string[]): string[] => kinds.map((kind) => `${DOCUMENT_PREFIX}-${kind}`);
  const optional = [...names("counting", "removing"), `${LWW_PREFIX}-replaced`];
  return {
    keys: {
      documentKeys: [...names("replaced", "expiring"), random.pick(optional)],
      ...(random.chance(0.4) && { agingKeys: names("aging-counting", "aging-removing") }),
    },
    settings: {
      busyCounterIncrements: random.pick([2, 4, 16]),
      maxDocumentRequests: random.pick([8, 128, 128]),
    },
  };
}

/**
 * Adds a crash to one in four seeds. The ring store is lost only with three or more members, because
 * otherwise the node could not be readmitted.
 */
function generateBootstrapCrash(
  random: SeededRandom,
  nodes: Scenario["nodes"],
): Pick<Scenario, "bootstrapCrash"> {
  if (!random.chance(0.25)) return {};
  const losesRing = nodes.length > 2 && random.chance(0.5);
  const [afterMs, downMs] = [random.between(0, 60), random.between(50, 1_500)];
  return { bootstrapCrash: { node: random.pick(nodes).id, afterMs, downMs, losesRing } };
}

/** Adds up to three unjoined nodes to one in four seeds. */
function generateUnjoinedNodes(random: SeededRandom, nodes: Scenario["nodes"]): Scenario["nodes"] {
  if (!random.chance(0.25)) return [];
  const zones = new Set(nodes.map(({ zone }) => zone)).size;
  return Array.from({ length: 1 + random.below(3) }, (_, i) => {
    const index = nodes.length + i;
    return { id: nodeIdOf(index), zone: nodes[0]!.zone === "" ? "" : `zone-${index % Math.max(1, zones)}` };
  });
}

/**
 * Generates the additional faults and settings of a seed with ring changes. A few of these seeds lose a
 * majority.
 */
function generateRingChanges(random: SeededRandom, hasTombstoneGc: boolean) {
  // GC rounds do not consult a node that a ring recovery removed, so it could resurrect purged values.
  const losesMajority = !hasTombstoneGc && random.chance(0.12);
  const faults: readonly FaultKind[] = losesMajority ? ["ring_change", "lost_majority"] : ["ring_change"];
  // Delays handoff so that hints outlive the ownership that they were written for.
  const settings = random.chance(0.15) ? { handoffIntervalMs: 60_000 } : {};
  return { faults, settings };
}

/** Enables tombstone GC in one in five seeds. */
function generateTombstoneGc(random: SeededRandom) {
  if (!random.chance(0.2)) return undefined;
  const tombstoneGcIntervalMs = random.pick([1_000, 5_000]);
  const settings = {
    tombstoneGcIntervalMs,
    tombstoneGcGraceMs: TOMBSTONE_GC_GRACE_MS,
    maxRequestTimeoutMs: TOMBSTONE_GC_GRACE_MS / 4,
    // The long intervals make hints outlive GC rounds. Otherwise no hints would remain once all members are
    // up.
    handoffIntervalMs: random.pick([2_000, 150_000, 300_000]),
  };
  return {
    settings,
    // The last option ends while a GC round is purging, so that clients write deleted keys at that moment.
    idleMs: random.pick([
      70_000,
      110_000,
      random.fork("rest").between(TOMBSTONE_GC_GRACE_MS, TOMBSTONE_GC_GRACE_MS + 6_000),
    ]),
    faultEveryMs: random.pick([400, 5_000, 20_000]),
  };
}

/** Enables TTLs in one in five seeds without tombstone GC. */
function generateExpiry(random: SeededRandom): ExpiryScenario | undefined {
  if (!random.chance(0.2)) return undefined;
  return { maxTtlMs: random.pick([2_000, 10_000, 30_000]), idleMs: random.pick([0, 150_000]) };
}

function generateFaultInterval(random: SeededRandom, expiry: ExpiryScenario | undefined): number {
  return random.pick((expiry?.idleMs ?? 0) > 0 ? [5_000, 10_000, 20_000] : [150, 400, 1_000]);
}

function without(faults: ReadonlySet<FaultKind>, kind: FaultKind): ReadonlySet<FaultKind> {
  return new Set([...faults].filter((each) => each !== kind));
}

function generateSettings(random: SeededRandom): ScenarioSettings {
  return {
    handoffIntervalMs: random.fork("handoff").pick([300, 2_000, 10_000]),
    handoffBatchRows: random.fork("batch").pick([1, 2, 128]),
    maxHintBytes: random.fork("hint bytes").pick([2 ** 30, 2 ** 30, 2_000, 500]),
    gossipIntervalMs: random.fork("gossip").pick([500, 1_000]),
    antiEntropyIntervalMs: random.fork("anti-entropy").pick([2_000, 5_000, 15_000]),
    antiEntropyRecheckMs: random.fork("recheck").pick([10, 200, 1_000]),
    scrubIntervalMs: random.fork("scrub").pick([2_000, 5_000, 15_000]),
    maxSiblings: random.fork("siblings").pick([100, 100, 100, 4]),
    readCacheBytes: random.fork("cache").pick([0, 10_000, 2 ** 20]),
  };
}

function generateCluster(random: SeededRandom) {
  const count = random.pick([1, 3, 3, 3, 5, 5, 5, 7]);
  const zones = random.pick([0, 0, 3]);
  const nodes = Array.from({ length: count }, (_, i) => ({
    id: nodeIdOf(i),
    zone: zones === 0 ? "" : `zone-${i % zones}`,
  }));
  const replicas = random.pick([3, 3, 3, 3, 2, 5, 1]);
  const n = Math.min(replicas, count);
  const [readQuorum, writeQuorum] = random.pick<[number, number]>([
    [2, 2],
    [2, 2],
    [2, 2],
    [1, n],
    [n, 1],
    [1, 1],
    [n, n],
    [1, 2],
  ]);
  return {
    nodes,
    replicas,
    partitions: random.pick([8, 16]),
    readQuorum: Math.min(readQuorum, n),
    writeQuorum: Math.min(writeQuorum, n),
    requestTimeoutMs: random.pick([300, 1_000, 2_000]),
  };
}

/** The random stream of a fault kind, if it differs from its name. Changing one invalidates the recorded seeds. */
const STREAMS: Partial<Record<FaultKind, string>> = {
  network_partition: "netsplit",
  one_way_partition: "one_way_netsplit",
  corrupt_row: "rotten_row",
  corrupt_leaf: "rotten_leaf",
  corrupt_root: "rotten_root",
  ring_state_lost: "lost_ring",
};

function generateFaultKinds(random: SeededRandom): ReadonlySet<FaultKind> {
  if (random.chance(0.1)) return new Set();
  const selector = random.fork("focus").unit();
  const kinds = selector < 0.1 ? LOSSLESS_FAULTS : selector < 0.2 ? RECOVERY_FAULTS : FAULT_KINDS;
  return new Set([...kinds].filter((kind) => random.fork(STREAMS[kind] ?? kind).chance(0.45)));
}

function generateNetworkConditions(random: SeededRandom): NetworkConditions {
  const kind = random.pick(["connections", "connections", "datagrams"] as const);
  return {
    kind,
    minLatencyMs: random.pick([0.05, 0.5, 3]),
    maxLatencyMs: random.pick([1, 10, 60, 400]),
    jitter: random.pick([0, 0.05, 0.3]),
    lossRate: random.pick([0, 0.01, 0.1, 0.3]),
    duplicateRate: random.pick([0, 0.01, 0.2, 0.5]),
    windowBytes: random.pick([16 * 1024, 256 * 1024, 1024 * 1024]),
  };
}

/** Describes a scenario in one line. */
export function describe(scenario: Scenario): string {
  const { nodes, replicas, readQuorum, writeQuorum, networkConditions, clients, operationsPerClient } =
    scenario;
  const zones = new Set(nodes.map(({ zone }) => zone)).size;
  return (
    `${nodes.length} nodes in ${zones} zones, N=${replicas} R=${readQuorum} W=${writeQuorum}, ` +
    `${networkConditions.kind} up to ${networkConditions.maxLatencyMs} ms, ${clients} clients x ${operationsPerClient} ` +
    `operations on ${scenario.keys.length} keys, faults: ${[...scenario.faults].join(" ") || "none"}, ` +
    `may lose data: ${[...scenario.dataLossNodes].map((id) => id.slice(-2)).join(" ") || "none"}`
  );
}

/** Scenario overrides that target one situation that random scenarios rarely reach. */
interface ScenarioOverrides {
  readonly cluster: Pick<Scenario, "nodes" | "replicas" | "readQuorum" | "writeQuorum" | "requestTimeoutMs">;
  readonly unjoinedNodes: Scenario["nodes"];
  readonly faults: ReadonlySet<FaultKind>;
  readonly keys: number;
  readonly clients: number;
  readonly operationsPerClient: number;
  readonly maxThinkMs: number;
  readonly faultEveryMs: number;
  readonly networkConditions: Pick<NetworkConditions, "kind" | "maxLatencyMs">;
  readonly tombstoneGc?: Pick<Scenario, "idleMs" | "maxPurgeDelayMs" | "longDowntimeAtMs" | "snapshotAtMs">;
}

/**
 * In some seeds with ring changes, a request can last longer than a change takes to cut over, so a delayed
 * message may have been planned with an outdated ring. There are only three members, so no fallback node can
 * replace a delayed owner.
 */
function targetLongRequests(random: SeededRandom): ScenarioOverrides | undefined {
  if (!random.chance(0.3)) return undefined;
  const [readQuorum, writeQuorum] = random.pick<[number, number]>([
    [2, 2],
    [1, 3],
    [1, 3],
  ]);
  const nodes = nodesWithoutZones(5);
  return {
    cluster: {
      nodes: nodes.slice(0, 3),
      replicas: 3,
      readQuorum,
      writeQuorum,
      requestTimeoutMs: LONG_TIMEOUT_MS,
    },
    unjoinedNodes: nodes.slice(3),
    faults: new Set(random.chance(0.5) ? [] : ["clog", "pause"]),
    keys: random.pick([2, 5]),
    clients: 6,
    operationsPerClient: 25 + random.below(20),
    // Long think times keep the clients active until the ring changes.
    maxThinkMs: 1_500,
    faultEveryMs: 4_000,
    networkConditions: { kind: "connections", maxLatencyMs: random.pick([1, 10, 60]) },
  };
}

/**
 * Some seeds with tombstone GC target one of two races. In the first, a member is down for longer than a GC
 * round and has missed the deletes when the clients go idle, so the round must not succeed. In the second,
 * deleted keys are written again while their purge requests are in flight.
 */
function targetGcRaces(random: SeededRandom): ScenarioOverrides | undefined {
  if (!random.chance(0.5)) return undefined;
  const isLongDowntime = random.chance(0.5);
  const count = random.pick([3, 3, 5]);
  return {
    cluster: {
      nodes: nodesWithoutZones(count),
      replicas: 3,
      readQuorum: 2,
      writeQuorum: 2,
      requestTimeoutMs: 1_000,
    },
    unjoinedNodes: [],
    faults: new Set(isLongDowntime ? ["kill"] : random.chance(0.5) ? [] : ["clog", "pause"]),
    keys: random.pick([1, 3]),
    clients: 4,
    operationsPerClient: 30 + random.below(20),
    maxThinkMs: 150,
    faultEveryMs: 20_000,
    networkConditions: { kind: "connections", maxLatencyMs: random.pick([1, 10, 60]) },
    tombstoneGc: isLongDowntime
      ? { idleMs: 70_000, longDowntimeAtMs: random.between(300, 1_500) }
      : {
          idleMs: random.between(TOMBSTONE_GC_GRACE_MS, TOMBSTONE_GC_GRACE_MS + 9_000),
          maxPurgeDelayMs: 3_000,
        },
  };
}

/**
 * In some seeds with tombstone GC, a disk is restored once or twice from a snapshot taken before a GC round,
 * after all other nodes have purged the keys that were deleted since.
 */
function targetPreGcRestore(random: SeededRandom): ScenarioOverrides | undefined {
  if (!random.chance(0.4)) return undefined;
  return {
    cluster: {
      nodes: nodesWithoutZones(random.pick([3, 3, 4, 5])),
      replicas: 3,
      readQuorum: 2,
      writeQuorum: 2,
      requestTimeoutMs: 1_000,
    },
    unjoinedNodes: [],
    faults: new Set(["pre_gc_restore"]),
    keys: random.pick([2, 5]),
    clients: 4,
    operationsPerClient: 30 + random.below(20),
    maxThinkMs: 150,
    faultEveryMs: 20_000,
    networkConditions: { kind: "connections", maxLatencyMs: random.pick([1, 10, 60]) },
    tombstoneGc: { idleMs: 90_000, snapshotAtMs: random.between(300, 1_500) },
  };
}

function nodesWithoutZones(count: number): Scenario["nodes"] {
  return Array.from({ length: count }, (_, i) => ({ id: nodeIdOf(i), zone: "" }));
}

/** The request timeout of those seeds, which is the most that seeds with tombstone GC allow. */
const LONG_TIMEOUT_MS = 8_000;

/** Longer than a row can be in flight, even if an anti-entropy exchange pushes it in its last attempt. */
export const TOMBSTONE_GC_GRACE_MS = 40_000;

export function nodeIdOf(index: number): NodeId {
  return parseNodeId(`00000000-0000-4000-8000-${String(index + 1).padStart(12, "0")}`);
}
