import { type NodeId, parseNodeId } from "../../node/core/node-id.ts";
import type { NodeSettings } from "../../node/core/settings.ts";
import { LWW_PREFIX } from "./workload/bucket.ts";
import { SeededRandom } from "./world/seeded-random.ts";
import type { NetworkWeather } from "./world/simulated-network.ts";

/**
 * Generates a scenario from a seed: the cluster, the network conditions, the clients and the enabled fault
 * kinds. This is swarm testing (Groce et al. 2012): each fault kind is disabled in about half of the seeds,
 * because a fault that always occurs would mask the bugs that appear only without it.
 *
 * The names in `FAULT_KINDS` also label random streams, so renaming one changes what the seeds generate.
 */
export const FAULT_KINDS = [
  "netsplit",
  "one_way_netsplit",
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
  "rotten_row",
  "lost_row",
  "rotten_leaf",
  "rotten_root",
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
 * - corrupt_metadata: a node restarts with a corrupt identity row or corrupt acknowledgements.
 */
export type FaultKind =
  (typeof FAULT_KINDS)[number] | "ring_change" | "lost_majority" | "old_copy" | "corrupt_metadata";

/**
 * Faults that permanently destroy durable data. They target only `Scenario.dataLossNodes`, so that a copy of
 * the ring and of every acknowledged write survives.
 */
export const DESTRUCTIVE_FAULTS: ReadonlySet<FaultKind> = new Set([
  "rotten_row",
  "lost_row",
  "lost_database",
  "old_snapshot",
  "old_copy",
  "ring_state_lost",
]);

/**
 * Faults that neither lose data nor kill a process, so no node loses track of which owners missed a write.
 */
export const HARMLESS_FAULTS: ReadonlySet<FaultKind> = new Set([
  "netsplit",
  "one_way_netsplit",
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
const FORGETFUL_FAULTS: ReadonlySet<FaultKind> = new Set([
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
  Partial<Pick<NodeSettings, "tombstoneGcIntervalMs" | "tombstoneGcGraceMs" | "maxRequestTimeoutMs">>;

export interface Scenario {
  readonly seed: number;
  readonly nodes: readonly { readonly id: NodeId; readonly zone: string }[];
  /** Nodes that are not in the initial ring and may join it. If undefined, the ring never changes. */
  readonly spares?: readonly NodeId[];
  /** If set, a member crashes during bootstrap. */
  readonly fallWhileForming?: FallWhileForming;
  readonly replicas: number;
  readonly partitions: number;
  readonly readQuorum: number;
  readonly writeQuorum: number;
  readonly requestTimeoutMs: number;
  readonly keys: readonly string[];
  readonly clients: number;
  readonly operationsPerClient: number;
  readonly maxThinkMs: number;
  /**
   * How long all clients are idle halfway through the run, so that GC rounds can succeed. Set only if
   * tombstone GC is enabled.
   */
  readonly restMs?: number;
  /** Last-write-wins keys that additional clients write concurrently (workload/lww-clients.ts). */
  readonly lwwKeys?: readonly string[];
  /** Last-write-wins keys that are written around a long outage at the end of the run (phases/long-outage.ts). */
  readonly outageKeys?: readonly string[];
  /** Whether clients also run scans. */
  readonly scans?: boolean;
  /** If set, some values have a TTL, and clients renew them. */
  readonly expiry?: ExpiryScenario;
  /** If set, the maximum delay of purge requests and of later messages on the same link. */
  readonly maxLateSealsMs?: number;
  /**
   * If set, the time at which a node is killed for longer than a GC round. No other fault is injected then.
   */
  readonly absentFromMs?: number;
  /**
   * If set, the time at which a disk snapshot is taken, to be restored after a GC round. No other fault is
   * injected then.
   */
  readonly copiedFromMs?: number;
  /** The maximum padding of a value, in bytes. */
  readonly maxPadding: number;
  /** The probabilities that a client omits its context, and that it sends a stale one. */
  readonly dropsContext: number;
  readonly replaysContext: number;
  readonly weather: NetworkWeather;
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
  readonly fragile: ReadonlySet<NodeId>;
}

export interface ExpiryScenario {
  /** The maximum TTL of a value, excluding renewals. */
  readonly maxTtlMs: number;
  /** How long all clients are idle halfway through the run, so that nodes purge expired records. */
  readonly restMs: number;
}

export interface FallWhileForming {
  readonly node: NodeId;
  /** Relative to the first bootstrap request. */
  readonly afterMs: number;
  readonly downMs: number;
  /** Whether the node also loses its ring store. */
  readonly losesRing: boolean;
}

export function scenarioOf(seed: number): Scenario {
  const random = SeededRandom.ofSeed(seed).fork("scenario");
  const drawn = clusterOf(random.fork("cluster"));
  const seals = sealsOf(random.fork("seals"));
  // With N=1, a change could leave a single node, which purges without sending messages (checkers/seals.ts).
  const some = drawn.replicas === 1 ? [] : sparesOf(random.fork("spares"), drawn.nodes);
  const changes = some.length === 0 ? undefined : changesOf(random.fork("changes"), seals !== undefined);
  const expiry = seals === undefined ? expiryOf(random.fork("expiry")) : undefined;
  const focus =
    some.length > 0
      ? patienceOf(random.fork("patience"))
      : seals && (forgettingOf(random.fork("forgetting")) ?? restoringOf(random.fork("restoring")));
  const spares = focus?.spares ?? some;
  const cluster = { ...drawn, ...focus?.cluster };
  const { nodes, writeQuorum } = cluster;
  const faults = focus?.faults ?? faultsOf(random.fork("faults"));
  const hasHarmfulFaults = focus === undefined && [...faults].some((kind) => !HARMLESS_FAULTS.has(kind));
  // More likely with tombstone GC, because only then does a corrupt identity row lead to a quarantine.
  const corruptsMetadata =
    hasHarmfulFaults && random.fork("metadata").chance(seals === undefined ? 0.35 : 0.7);
  const clients = random.fork("clients");
  // A recovered ring may have fewer than W owners. A write is then stored only on those, so none of them may
  // lose data.
  const recovers = changes?.faults.includes("lost_majority") === true;
  const fragileCount = recovers ? 0 : Math.min(writeQuorum - 1, nodes.length);
  return {
    seed,
    ...cluster,
    nodes: [...nodes, ...spares],
    ...(spares.length > 0 && { spares: spares.map(({ id }) => id) }),
    ...fallOf(random.fork("formation"), nodes),
    keys: Array.from({ length: focus?.keys ?? clients.pick([1, 1, 2, 3, 5]) }, (_, i) => `k${i}`),
    clients: focus?.clients ?? clients.pick([2, 3, 4, 6]),
    operationsPerClient: focus?.operationsPerClient ?? 15 + clients.below(45),
    maxThinkMs: focus?.maxThinkMs ?? clients.pick([5, 40, 150, 400]),
    maxPadding: clients.pick([0, 20, 20, 200, 3_000]),
    dropsContext: clients.pick([0, 0.1, 0.5]),
    replaysContext: clients.pick([0, 0, 0.1, 0.3]),
    weather: { ...weatherOf(random.fork("weather")), ...focus?.weather },
    maxPipeDelayMs: random.fork("pipes").pick([0.05, 0.5, 5]),
    ...(seals && { restMs: seals.restMs }),
    ...focus?.seals,
    ...(expiry && { expiry }),
    ...(random.fork("scans").chance(0.25) && { scans: true }),
    ...(!recovers && Math.min(cluster.replicas, nodes.length) > 1 && lwwKeysOf(random.fork("lww"))),
    settings: { ...settingsOf(random.fork("settings")), ...changes?.settings, ...seals?.settings },
    changesPerFold: random.fork("folds").pick([undefined, 1, 3]),
    clockDrift: random.fork("drift").pick([0.0001, 0.001, 0.003]),
    // No GC round succeeds if disks are frequently rolled back by a few seconds, so only "pre_gc_restore"
    // rolls them back here.
    faults: new Set([
      ...(changes?.faults ?? []),
      ...(seals === undefined ? faults : without(faults, "old_snapshot")),
      ...(corruptsMetadata ? (["corrupt_metadata"] as const) : []),
    ]),
    faultEveryMs: focus?.faultEveryMs ?? seals?.faultEveryMs ?? paceOf(random.fork("pace"), expiry),
    fragile: new Set(
      random
        .fork("fragile")
        .shuffled([...nodes, ...spares].map(({ id }) => id))
        .slice(0, fragileCount),
    ),
  };
}

/**
 * Of the seeds with several replicas, three in ten write these keys during fault injection, and one in twelve
 * ends with a long outage.
 */
function lwwKeysOf(random: SeededRandom): Pick<Scenario, "lwwKeys" | "outageKeys"> {
  const keys = (name: string, length: number): string[] =>
    Array.from({ length }, (_, i) => `${LWW_PREFIX}-${name}${i}`);
  return {
    ...(random.chance(0.3) && { lwwKeys: keys("k", 24) }),
    ...(random.chance(0.08) && { outageKeys: keys("outage", 40) }),
  };
}

/**
 * Adds a crash to one in four seeds. The ring store is lost only with three or more members, because
 * otherwise the node could not be readmitted.
 */
function fallOf(random: SeededRandom, nodes: Scenario["nodes"]): Pick<Scenario, "fallWhileForming"> {
  if (!random.chance(0.25)) return {};
  const losesRing = nodes.length > 2 && random.chance(0.5);
  const [afterMs, downMs] = [random.between(0, 60), random.between(50, 1_500)];
  return { fallWhileForming: { node: random.pick(nodes).id, afterMs, downMs, losesRing } };
}

/** Adds up to three unjoined nodes to one in four seeds. */
function sparesOf(random: SeededRandom, nodes: Scenario["nodes"]): Scenario["nodes"] {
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
function changesOf(random: SeededRandom, hasSeals: boolean) {
  // GC rounds do not consult a node that a ring recovery removed, so it could resurrect purged values.
  const recovers = !hasSeals && random.chance(0.12);
  const faults: readonly FaultKind[] = recovers ? ["ring_change", "lost_majority"] : ["ring_change"];
  // Delays handoff so that hints outlive the ownership that they were written for.
  const settings = random.chance(0.15) ? { handoffIntervalMs: 60_000 } : {};
  return { faults, settings };
}

/** Enables tombstone GC in one in five seeds. */
function sealsOf(random: SeededRandom) {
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
    restMs: random.pick([70_000, 110_000, random.fork("rest").between(TOMBSTONE_GC_GRACE_MS, TOMBSTONE_GC_GRACE_MS + 6_000)]),
    faultEveryMs: random.pick([400, 5_000, 20_000]),
  };
}

/** Enables TTLs in one in five seeds without tombstone GC. */
function expiryOf(random: SeededRandom): ExpiryScenario | undefined {
  if (!random.chance(0.2)) return undefined;
  return { maxTtlMs: random.pick([2_000, 10_000, 30_000]), restMs: random.pick([0, 150_000]) };
}

function paceOf(random: SeededRandom, expiry: ExpiryScenario | undefined): number {
  return random.pick((expiry?.restMs ?? 0) > 0 ? [5_000, 10_000, 20_000] : [150, 400, 1_000]);
}

function without(faults: ReadonlySet<FaultKind>, kind: FaultKind): ReadonlySet<FaultKind> {
  return new Set([...faults].filter((each) => each !== kind));
}

function settingsOf(random: SeededRandom): ScenarioSettings {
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

function clusterOf(random: SeededRandom) {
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

function faultsOf(random: SeededRandom): ReadonlySet<FaultKind> {
  if (random.chance(0.1)) return new Set();
  const focus = random.fork("focus").unit();
  const kinds = focus < 0.1 ? HARMLESS_FAULTS : focus < 0.2 ? FORGETFUL_FAULTS : FAULT_KINDS;
  return new Set([...kinds].filter((kind) => random.fork(kind).chance(0.45)));
}

function weatherOf(random: SeededRandom): NetworkWeather {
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
  const { nodes, replicas, readQuorum, writeQuorum, weather, clients, operationsPerClient } = scenario;
  const zones = new Set(nodes.map(({ zone }) => zone)).size;
  return (
    `${nodes.length} nodes in ${zones} zones, N=${replicas} R=${readQuorum} W=${writeQuorum}, ` +
    `${weather.kind} up to ${weather.maxLatencyMs} ms, ${clients} clients x ${operationsPerClient} operations on ` +
    `${scenario.keys.length} keys, faults: ${[...scenario.faults].join(" ") || "none"}, ` +
    `fragile: ${[...scenario.fragile].map((id) => id.slice(-2)).join(" ") || "none"}`
  );
}

/** Scenario overrides that target one situation that random scenarios rarely reach. */
interface Focus {
  readonly cluster: Pick<Scenario, "nodes" | "replicas" | "readQuorum" | "writeQuorum" | "requestTimeoutMs">;
  readonly spares: Scenario["nodes"];
  readonly faults: ReadonlySet<FaultKind>;
  readonly keys: number;
  readonly clients: number;
  readonly operationsPerClient: number;
  readonly maxThinkMs: number;
  readonly faultEveryMs: number;
  readonly weather: Pick<NetworkWeather, "kind" | "maxLatencyMs">;
  readonly seals?: Pick<Scenario, "restMs" | "maxLateSealsMs" | "absentFromMs" | "copiedFromMs">;
}

/**
 * In some seeds with ring changes, a request can last longer than a change takes to cut over, so a delayed
 * message may have been planned with an outdated ring. There are only three members, so no fallback node can
 * replace a delayed owner.
 */
function patienceOf(random: SeededRandom): Focus | undefined {
  if (!random.chance(0.3)) return undefined;
  const [readQuorum, writeQuorum] = random.pick<[number, number]>([
    [2, 2],
    [1, 3],
    [1, 3],
  ]);
  const nodes = plainNodes(5);
  return {
    cluster: {
      nodes: nodes.slice(0, 3),
      replicas: 3,
      readQuorum,
      writeQuorum,
      requestTimeoutMs: PATIENCE_MS,
    },
    spares: nodes.slice(3),
    faults: new Set(random.chance(0.5) ? [] : ["clog", "pause"]),
    keys: random.pick([2, 5]),
    clients: 6,
    operationsPerClient: 25 + random.below(20),
    // Long think times keep the clients active until the ring changes.
    maxThinkMs: 1_500,
    faultEveryMs: 4_000,
    weather: { kind: "connections", maxLatencyMs: random.pick([1, 10, 60]) },
  };
}

/**
 * Some seeds with tombstone GC target one of two races. In the first, a member is down for longer than a GC
 * round and has missed the deletes when the clients go idle, so the round must not succeed. In the second,
 * deleted keys are written again while their purge requests are in flight.
 */
function forgettingOf(random: SeededRandom): Focus | undefined {
  if (!random.chance(0.5)) return undefined;
  const isAbsence = random.chance(0.5);
  const count = random.pick([3, 3, 5]);
  return {
    cluster: {
      nodes: plainNodes(count),
      replicas: 3,
      readQuorum: 2,
      writeQuorum: 2,
      requestTimeoutMs: 1_000,
    },
    spares: [],
    faults: new Set(isAbsence ? ["kill"] : random.chance(0.5) ? [] : ["clog", "pause"]),
    keys: random.pick([1, 3]),
    clients: 4,
    operationsPerClient: 30 + random.below(20),
    maxThinkMs: 150,
    faultEveryMs: 20_000,
    weather: { kind: "connections", maxLatencyMs: random.pick([1, 10, 60]) },
    seals: isAbsence
      ? { restMs: 70_000, absentFromMs: random.between(300, 1_500) }
      : { restMs: random.between(TOMBSTONE_GC_GRACE_MS, TOMBSTONE_GC_GRACE_MS + 9_000), maxLateSealsMs: 3_000 },
  };
}

/**
 * In some seeds with tombstone GC, a disk is restored once or twice from a snapshot taken before a GC round,
 * after all other nodes have purged the keys that were deleted since.
 */
function restoringOf(random: SeededRandom): Focus | undefined {
  if (!random.chance(0.4)) return undefined;
  return {
    cluster: {
      nodes: plainNodes(random.pick([3, 3, 4, 5])),
      replicas: 3,
      readQuorum: 2,
      writeQuorum: 2,
      requestTimeoutMs: 1_000,
    },
    spares: [],
    faults: new Set(["old_copy"]),
    keys: random.pick([2, 5]),
    clients: 4,
    operationsPerClient: 30 + random.below(20),
    maxThinkMs: 150,
    faultEveryMs: 20_000,
    weather: { kind: "connections", maxLatencyMs: random.pick([1, 10, 60]) },
    seals: { restMs: 90_000, copiedFromMs: random.between(300, 1_500) },
  };
}

function plainNodes(count: number): Scenario["nodes"] {
  return Array.from({ length: count }, (_, i) => ({ id: nodeIdOf(i), zone: "" }));
}

/** The request timeout of those seeds, which is the most that seeds with tombstone GC allow. */
const PATIENCE_MS = 8_000;

/** Longer than a row can be in flight, even if an anti-entropy exchange pushes it in its last attempt. */
export const TOMBSTONE_GC_GRACE_MS = 40_000;

export function nodeIdOf(index: number): NodeId {
  return parseNodeId(`00000000-0000-4000-8000-${String(index + 1).padStart(12, "0")}`);
}
