import { type NodeId, parseNodeId } from "../../node/core/node-id.ts";
import { OLDEST_PROTOCOL_VERSION } from "../../node/core/rpc/handshake.ts";
import type { NodeSettings } from "../../node/core/settings.ts";
import type { recordLimits } from "../../node/core/version/limits.ts";
import { SeededRandom } from "../support/seeded-random.ts";
import type { NetworkConditions } from "../support/virtual/world/simulated-network.ts";

/**
 * Generates a scenario from a seed: the cluster, the network conditions, the workloads and the enabled fault
 * kinds. This is swarm testing (Groce et al. 2012): each workload and fault kind is disabled in about half of the
 * seeds, because one that always occurs would mask the bugs that appear only without it.
 */

/** The probability of each workload (simulation.ts). They are chosen independently. */
const WORKLOAD_ODDS = {
  registers: 0.6,
  items: 0.3,
  expiry: 0.35,
  scans: 0.3,
  last_write_wins: 0.3,
  documents: 0.3,
  conditional_writes: 0.35,
  scripts: 0.2,
  watches: 0.3,
  acl: 0.3,
  quotas: 0.25,
  changes: 0.4,
} as const;
export type WorkloadName = keyof typeof WORKLOAD_ODDS;
export const WORKLOAD_NAMES = Object.keys(WORKLOAD_ODDS) as readonly WorkloadName[];

/**
 * The phases that follow the workloads because they need a quiet cluster, in their order (simulation.ts). Each has the
 * workload that a seed must have for it, if any, and its probability in those seeds.
 */
const PHASE_ODDS = {
  stability: [undefined, 0.12],
  sweep: ["expiry", 0.12],
  lww_contention: ["last_write_wins", 0.5],
  long_outage: ["last_write_wins", 0.1],
  availability: [undefined, 0.35],
  watch_latency: ["watches", 0.3],
  document_aging: ["documents", 0.2],
  acl_merge: ["acl", 0.2],
  owner_races: ["conditional_writes", 0.2],
  removal_races: ["conditional_writes", 0.15],
  gc_races: ["registers", 0.15],
  missed_writes: [undefined, 0.1],
  wrong_clocks: [undefined, 0.1],
  damaged_keys: [undefined, 0.1],
  storage_bounds: [undefined, 0.15],
  unconfirmed_quarantine: [undefined, 0.1],
  clocks_set_back: [undefined, 0.1],
  damaged_index: [undefined, 0.15],
} as const satisfies Record<string, readonly [WorkloadName | undefined, number]>;
export type PhaseName = keyof typeof PHASE_ODDS;
export const PHASE_NAMES = Object.keys(PHASE_ODDS) as readonly PhaseName[];
export const SELECTABLE_PHASES = [...PHASE_NAMES, "awaits_gc", "disaster", "shipped_clients"] as const;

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
  "sick_node",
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
  "corrupt_database",
] as const;

/** These strike at the steps of a conditional request (faults/round-faults.ts). */
export const ROUND_FAULT_KINDS = ["round_delay", "proposer_cut_off", "voter_crash", "voter_wipe"] as const;

/**
 * These kinds occur only in certain seeds:
 * - ring_change, with unjoined nodes: nodes join, leave or replace others, or a change is canceled.
 * - disaster, with unjoined nodes: any of the nodes are destroyed for good (faults/disasters.ts).
 * - pre_gc_restore, with an idle period: a disk is restored from a snapshot taken before the last GC round.
 * - corrupt_metadata: a node restarts with a corrupt identity row or corrupt acknowledgments.
 * - The round faults, with conditional writes.
 */
export const RARE_FAULT_KINDS = [
  "ring_change",
  "disaster",
  "pre_gc_restore",
  "corrupt_metadata",
  ...ROUND_FAULT_KINDS,
] as const;

export type FaultKind = (typeof FAULT_KINDS)[number] | (typeof RARE_FAULT_KINDS)[number];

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
  "corrupt_database",
  "voter_wipe",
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
  "sick_node",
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
  Partial<
    Pick<NodeSettings, "minFileOrderKeys" | "maxLargeWriteBytes" | "maxRequests" | "maxChangeLogBytes">
  > &
  Partial<Pick<NodeSettings, "maxLoggedRequests" | "maxPromises" | "ballotBoundStep">>;

export interface Scenario {
  readonly seed: number;
  readonly nodes: readonly { readonly id: NodeId; readonly zone: string }[];
  /** Nodes that are not in the initial ring and may join it. If undefined, the ring never changes. */
  readonly unjoinedNodes?: readonly NodeId[];
  /** If set, a member crashes during bootstrap. */
  readonly bootstrapCrash?: BootstrapCrash;
  /** If set, nodes are destroyed for good. No other fault destroys data after that. */
  readonly disasters?: readonly Disaster[];
  readonly replicas: number;
  readonly partitions: number;
  readonly readQuorum: number;
  readonly writeQuorum: number;
  readonly requestTimeoutMs: number;
  readonly workloads: readonly WorkloadName[];
  readonly phases: readonly PhaseName[];
  /** The keys that the clients of workload/client.ts share. "key/sort" is an item. */
  readonly keys: readonly string[];
  readonly clients: number;
  readonly operationsPerClient: number;
  readonly maxThinkMs: number;
  /** Whether clients number their attempts with client/attempts.ts. Otherwise they count every attempt. */
  readonly hasShippedClients?: boolean;
  /** How long all clients are idle halfway through the run, so that GC rounds and the expiry sweep can complete. */
  readonly idleMs?: number;
  /** Whether missing keys must leave the disks of the healed cluster before the final checks, which takes minutes. */
  readonly awaitsGc: boolean;
  /** If set, some values have a TTL, and clients renew them. */
  readonly expiry?: ExpiryScenario;
  /** Set if clients send conditional requests. */
  readonly conditional?: ConditionalScenario;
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
  /** The probabilities that a client sends no context or `none`, and that it sends a stale one. */
  readonly dropsContext: number;
  readonly replaysContext: number;
  /** The probability that a last-write-wins client writes again, with the context that its write has returned. */
  readonly chainsWrites?: number;
  readonly networkConditions: NetworkConditions;
  readonly maxPipeDelayMs: number;
  readonly settings: ScenarioSettings;
  /** The limits that the seed lowers while its workloads run, so that they are crossed. */
  readonly recordLimits?: Partial<typeof recordLimits>;
  /** If set, every process starts as if it had run for long: with this `counterOrigin`, and this monotonic time. */
  readonly age?: { readonly counterOrigin: number; readonly uptimeMs: number };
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
}

export interface ConditionalScenario {
  /** The probability of each enabled round fault at a message of a round. */
  readonly roundFaultRate: number;
}

export interface Disaster {
  /** Since the start of the workloads, or since the previous disaster. */
  readonly afterMs: number;
  /** What it then waits for. During a "departure", the ring lists a departed node. */
  readonly during: "anything" | "transfer" | "cutover" | "departure" | "refill";
  /** The share of the nodes that it destroys, above 0 and up to 1, which leaves one member. */
  readonly share: number;
  /** Whether they stay in the ring as forgotten members until the workloads have ended. The first disaster decides. */
  readonly lingers: boolean;
  /** When some of them come back with their disks, after they were forgotten. */
  readonly returns: "never" | "at once" | "late";
}

export interface BootstrapCrash {
  readonly node: NodeId;
  /** Relative to the first bootstrap request. */
  readonly afterMs: number;
  readonly downMs: number;
  /** Whether the node also loses its ring store. */
  readonly losesRing: boolean;
}

/**
 * Replaces the seed's own choices. A list of phases also leaves out the wait for tombstone GC, disasters and shipped
 * clients, unless it names them. The other clients send more retries, and so meet a mutant's bug sooner.
 */
export interface Selection {
  readonly workloads?: readonly WorkloadName[] | undefined;
  readonly phases?: readonly (typeof SELECTABLE_PHASES)[number][] | undefined;
}

/** Selects the workloads and phases among these features and nothing else, which makes a seed several times faster. */
export function selectOnly(features: readonly FeatureName[]): Required<Selection> {
  const phases = SELECTABLE_PHASES.filter((name) => features.includes(name));
  const required = [
    ...features,
    ...PHASE_NAMES.flatMap((name) => (phases.includes(name) && PHASE_ODDS[name][0]) || []),
  ];
  return { workloads: withWriter(WORKLOAD_NAMES.filter((name) => required.includes(name))), phases };
}

export function generateScenario(seed: number, selection: Selection = {}): Scenario {
  const scenario = generateBaseScenario(seed, selection);
  return scenario.faults.has("disaster") ? withDisasters(scenario, selection) : scenario;
}

/**
 * Adds one or two disasters, and slows the clients down so that they outlast the recovery. It removes the phases, which
 * assume that all nodes exist, and the faults that lose data unnoticed, because no report of a loss can know of those.
 */
function withDisasters(scenario: Scenario, { phases }: Selection): Scenario {
  const random = SeededRandom.fromSeed(scenario.seed).fork("disasters of the scenario");
  const disasters = Array.from({ length: random.pick([1, 1, 1, 2]) }, (_, i): Disaster => {
    const own = random.fork(i);
    return {
      afterMs: own.between(500, 8_000),
      during: own.pick(["anything", "anything", "transfer", "cutover", "departure", "refill"]),
      share: 1 - own.unit(),
      returns: own.pick(["never", "at once", "late"]),
      lingers: own.chance(0.2),
    };
  });
  const isNoticed = (kind: FaultKind): boolean =>
    ["lost_database", "voter_wipe", "ring_state_lost"].includes(kind) ||
    !(DESTRUCTIVE_FAULTS.has(kind) || kind === "corrupt_metadata");
  return {
    ...scenario,
    disasters,
    phases: [],
    maxThinkMs: random.pick([800, 1_500]),
    awaitsGc:
      scenario.settings.tombstoneGcIntervalMs !== undefined &&
      (phases?.includes("awaits_gc") ?? random.chance(0.5)),
    faults: new Set([...scenario.faults].filter(isNoticed)),
    faultEveryMs: Math.max(scenario.faultEveryMs, random.pick([400, 1_000, 4_000])),
  };
}

function generateBaseScenario(seed: number, selection: Selection): Scenario {
  const { workloads = generateWorkloads(seed), phases } = selection;
  const random = SeededRandom.fromSeed(seed).fork("scenario");
  const baseCluster = generateCluster(random.fork("cluster"));
  const expiry = workloads.includes("expiry") ? generateExpiry(random.fork("expiry")) : undefined;
  const idle = generateIdlePeriod(random.fork("idle"), expiry);
  const hasTombstoneGc = idle !== undefined || random.fork("tombstone GC").chance(0.75);
  const extraNodes = generateUnjoinedNodes(random.fork("spares"), baseCluster.nodes);
  const allowsDisaster = baseCluster.nodes.length > 1 && (phases?.includes("disaster") ?? true);
  const changes =
    extraNodes.length === 0 ? undefined : generateRingChanges(random.fork("changes"), allowsDisaster);
  const overrides =
    extraNodes.length > 0
      ? targetLongRequests(random.fork("patience"))
      : idle && (targetGcRaces(random.fork("forgetting")) ?? targetPreGcRestore(random.fork("restoring")));
  const unjoinedNodes = overrides?.unjoinedNodes ?? extraNodes;
  const cluster = { ...baseCluster, ...overrides?.cluster };
  const { nodes, writeQuorum } = cluster;
  const faults = overrides?.faults ?? generateFaultKinds(random.fork("faults"));
  const hasLossyFaults = overrides === undefined && [...faults].some((kind) => !LOSSLESS_FAULTS.has(kind));
  // More likely with an idle period, because a corrupt identity row leads to a quarantine only after a GC round.
  const corruptsMetadata = hasLossyFaults && random.fork("metadata").chance(idle === undefined ? 0.35 : 0.7);
  const clients = random.fork("clients");
  const conditional =
    workloads.includes("conditional_writes") || workloads.includes("scripts")
      ? { roundFaultRate: random.fork("conditional").pick([0.003, 0.01, 0.03]) }
      : undefined;
  // The seeds that target a race of tombstone GC need its rounds to succeed.
  const roundFaults = ROUND_FAULT_KINDS.filter(
    (kind) => conditional && !overrides?.tombstoneGc && random.fork("round faults", kind).chance(0.5),
  );
  const dataLossCount = Math.min(writeQuorum - 1, nodes.length);
  const ownPhases = PHASE_NAMES.filter((name) => {
    const [workload, odds] = PHASE_ODDS[name];
    return (
      (workload === undefined || workloads.includes(workload)) && random.fork("phase", name).chance(odds)
    );
  });
  // The phases script concurrent requests, all of which must start. The exception sends one at a time.
  const hasFewSlots =
    ownPhases.every((name) => name === "damaged_index") &&
    !phases?.length &&
    random.fork("few slots").chance(0.7);
  return {
    seed,
    ...cluster,
    nodes: [...nodes, ...unjoinedNodes],
    ...(unjoinedNodes.length > 0 && { unjoinedNodes: unjoinedNodes.map(({ id }) => id) }),
    ...generateBootstrapCrash(random.fork("formation"), nodes),
    workloads,
    phases: PHASE_NAMES.filter((name) => (phases ?? ownPhases).includes(name)),
    keys: generateKeys(overrides?.keys ?? clients.pick([1, 1, 2, 3, 5]), workloads.includes("items")),
    clients: overrides?.clients ?? clients.pick([2, 3, 4, 6]),
    operationsPerClient: overrides?.operationsPerClient ?? 15 + clients.below(45),
    maxThinkMs: overrides?.maxThinkMs ?? clients.pick([5, 40, 150, 400]),
    hasShippedClients: phases?.includes("shipped_clients") ?? random.fork("shipped clients").chance(0.7),
    maxPadding: clients.pick([0, 20, 20, 200, 3_000]),
    dropsContext: clients.pick([0, 0.2, 0.7]),
    replaysContext: clients.pick([0, 0, 0.1, 0.3]),
    chainsWrites: random.fork("chains").pick([0, 0.3, 0.6]),
    networkConditions: {
      ...generateNetworkConditions(random.fork("weather")),
      ...overrides?.networkConditions,
      ...generateDistances(random.fork("distances"), [...nodes, ...unjoinedNodes]),
      ...generateProtocols(random.fork("protocols"), [...nodes, ...unjoinedNodes]),
    },
    maxPipeDelayMs: random.fork("pipes").pick([0.05, 0.5, 5]),
    ...(idle && { idleMs: idle.idleMs }),
    ...overrides?.tombstoneGc,
    ...(idle?.idleMs === UNTIL_SWEEP_MS && { idleMs: UNTIL_SWEEP_MS }),
    awaitsGc:
      hasTombstoneGc &&
      (phases?.includes("awaits_gc") ?? random.fork("awaits GC").chance(idle === undefined ? 0.2 : 0.7)),
    ...(expiry && { expiry }),
    ...(conditional && { conditional }),
    settings: {
      ...generateSettings(random.fork("settings")),
      ...changes?.settings,
      ...(hasTombstoneGc && generateGcSettings(random.fork("GC settings"))),
      ...idle?.settings,
      ...(hasFewSlots && { maxRequests: random.fork("slots").pick([1, 1, 2, 4]) }),
      ...(workloads.includes("changes") &&
        random.fork("change logs").chance(0.1) && { maxChangeLogBytes: 2_000 }),
      ...(conditional && { maxLoggedRequests: 3, maxPromises: 4, ballotBoundStep: 4 }),
    },
    recordLimits: generateRecordLimits(random.fork("record limits")),
    ...generateAge(random.fork("age")),
    changesPerFold: random.fork("folds").pick([undefined, 1, 3]),
    clockDrift: random.fork("drift").pick([0.0001, 0.001, 0.003]),
    faults: new Set([
      ...(changes?.faults ?? []),
      ...faults,
      ...(corruptsMetadata ? (["corrupt_metadata"] as const) : []),
      ...roundFaults,
    ]),
    faultEveryMs:
      overrides?.faultEveryMs ?? idle?.faultEveryMs ?? random.fork("pace").pick([150, 400, 1_000]),
    dataLossNodes: new Set(
      random
        .fork("fragile")
        .shuffled([...nodes, ...unjoinedNodes].map(({ id }) => id))
        .slice(0, dataLossCount),
    ),
  };
}

/** What a search for seeds can ask for, besides workloads, phases and faults. */
const TRAITS = {
  default_quorums: ({ replicas, readQuorum, writeQuorum, nodes, unjoinedNodes = [] }: Scenario) =>
    replicas === 3 && readQuorum === 2 && writeQuorum === 2 && nodes.length - unjoinedNodes.length >= 3,
  awaits_gc: ({ awaitsGc }: Scenario) => awaitsGc,
  shipped_clients: ({ hasShippedClients }: Scenario) => hasShippedClients === true,
  lossless: ({ faults, settings }: Scenario) =>
    faults.size > 0 &&
    [...faults].every((kind) => LOSSLESS_FAULTS.has(kind)) &&
    settings.maxHintBytes >= 2 ** 30,
  idle: ({ idleMs }: Scenario) => idleMs !== undefined,
  three_replicas: ({ nodes, replicas }: Scenario) => Math.min(nodes.length, replicas) >= 3,
  spare_owner: ({ nodes, unjoinedNodes = [], replicas, readQuorum, writeQuorum }: Scenario) =>
    Math.min(nodes.length - unjoinedNodes.length, replicas) > Math.max(2, readQuorum, writeQuorum),
  fallback_nodes: ({ nodes, unjoinedNodes = [], replicas }: Scenario) =>
    nodes.length - unjoinedNodes.length > replicas,
  five_members: ({ nodes, unjoinedNodes }: Scenario) => nodes.length >= 5 && unjoinedNodes === undefined,
  file_order: ({ settings }: Scenario) => (settings.minFileOrderKeys ?? Infinity) < 10,
  distances: ({ networkConditions }: Scenario) => networkConditions.distances !== undefined,
  mixed_protocols: ({ networkConditions }: Scenario) => networkConditions.protocols !== undefined,
  few_slots: ({ settings }: Scenario) => settings.maxRequests !== undefined,
  old: ({ age }: Scenario) => age !== undefined,
  read_quorum_1: ({ readQuorum }: Scenario) => readQuorum === 1,
  overlapping_quorums: ({ readQuorum, writeQuorum, replicas }: Scenario) =>
    readQuorum + writeQuorum > replicas,
};

/** Whether the scenario has the trait, workload or phase of this name, or can inject this fault. */
export function hasFeature(scenario: Scenario, name: string): boolean {
  const { workloads, phases, faults, dataLossNodes } = scenario;
  if (name in TRAITS) return TRAITS[name as keyof typeof TRAITS](scenario);
  const possible = [...faults].filter((kind) => dataLossNodes.size > 0 || !DESTRUCTIVE_FAULTS.has(kind));
  return [...workloads, ...phases, ...possible].some((each) => each === name);
}

export const TRAIT_NAMES = Object.keys(TRAITS) as readonly (keyof typeof TRAITS)[];
export const FEATURE_NAMES = [
  ...WORKLOAD_NAMES,
  ...PHASE_NAMES,
  ...FAULT_KINDS,
  ...RARE_FAULT_KINDS,
  ...TRAIT_NAMES,
] as const;
export type FeatureName = (typeof FEATURE_NAMES)[number];

function generateWorkloads(seed: number): readonly WorkloadName[] {
  const random = SeededRandom.fromSeed(seed).fork("workloads");
  return withWriter(WORKLOAD_NAMES.filter((name) => random.fork(name).chance(WORKLOAD_ODDS[name])));
}

/** Scans, watches, quotas and change feeds observe the keys of others, so a seed that would write no key gets registers. */
function withWriter(chosen: readonly WorkloadName[]): readonly WorkloadName[] {
  const writesKeys = chosen.some((name) => !["scans", "watches", "acl", "quotas", "changes"].includes(name));
  return writesKeys ? chosen : ["registers", ...chosen];
}

/** The items are a collection under the first key, and one item under another key, which no range of the first may return. */
function generateKeys(count: number, hasItems: boolean): string[] {
  const items = [...["a", "b", "ba", "c"].slice(0, count + 1).map((sort) => `k0/${sort}`), "k1/a"];
  return [...Array.from({ length: count }, (_, i) => `k${i}`), ...(hasItems ? items : [])];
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

/** Generates the additional faults and settings of a seed with ring changes. Almost half of these seeds have a disaster. */
function generateRingChanges(random: SeededRandom, allowsDisaster: boolean) {
  const hasDisaster = random.chance(0.45) && allowsDisaster;
  const faults: readonly FaultKind[] = hasDisaster ? ["ring_change", "disaster"] : ["ring_change"];
  // Delays handoff so that hints outlive the ownership that they were written for.
  const settings = random.chance(0.15) ? { handoffIntervalMs: 60_000 } : {};
  return { faults, settings };
}

function generateGcSettings(random: SeededRandom) {
  return {
    tombstoneGcIntervalMs: random.pick([1_000, 5_000]),
    tombstoneGcGraceMs: TOMBSTONE_GC_GRACE_MS,
    maxRequestTimeoutMs: TOMBSTONE_GC_GRACE_MS / 4,
  };
}

/** In one in five seeds the clients pause for longer than a GC round, and faults are rare enough for some to succeed. */
function generateIdlePeriod(random: SeededRandom, expiry: ExpiryScenario | undefined) {
  if (!random.chance(0.2)) return undefined;
  // The long intervals make hints outlive GC rounds. Otherwise no hints would remain once all members are up.
  const settings = { handoffIntervalMs: random.pick([2_000, 150_000, 300_000]) };
  // Ends while a GC round is purging, so that clients write deleted keys at that moment.
  const untilPurgeMs = random.between(TOMBSTONE_GC_GRACE_MS, TOMBSTONE_GC_GRACE_MS + 6_000);
  return {
    settings,
    idleMs: expiry !== undefined && random.chance(0.5) ? UNTIL_SWEEP_MS : random.pick([untilPurgeMs, 70_000]),
    faultEveryMs: random.pick([1_000, 5_000, 20_000]),
  };
}

/** The sweep runs every minute, and purges what expired a minute earlier. */
const UNTIL_SWEEP_MS = 150_000;

function generateExpiry(random: SeededRandom): ExpiryScenario {
  return { maxTtlMs: random.pick([2_000, 10_000, 30_000]) };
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
    minFileOrderKeys: random.fork("file order").pick([1, 3, 10_000]),
    maxSiblings: random.fork("siblings").pick([100, 100, 100, 4]),
    maxLargeWriteBytes: random.fork("large writes").pick([2 ** 22, 2 ** 22, 2 ** 22, 2 ** 13]),
    readCacheBytes: random.fork("cache").pick([0, 10_000, 2 ** 20]),
    // Small limits make keys forget requests within a short run.
    maxLoggedRequests: random.fork("requests").pick([3, 8, 128, 128]),
  };
}

/** In one in four seeds, counters cross 2^32 during the run. The uptime crosses 2^31 or 2^32 ms, or is ten years. */
function generateAge(random: SeededRandom): Pick<Scenario, "age"> {
  if (!random.chance(0.25)) return {};
  const uptimeMs = random.pick([2 ** 31, 2 ** 32, 3_650 * 86_400_000]) - random.below(8_000);
  return { age: { counterOrigin: 2 ** 32 - random.pick([2, 2, 4, 30]), uptimeMs } };
}

/** Each limit is lowered in one of eight seeds. `generateSettings` lowers those that are settings. */
function generateRecordLimits(random: SeededRandom): Partial<typeof recordLimits> {
  const lowered = {
    readDots: [2, 4, 8],
    attempts: [1, 3],
    carriedAttempts: [1],
    elements: [6, 12],
    markers: [1],
    canceled: [1],
  };
  return Object.fromEntries(
    Object.entries(lowered)
      .filter(([name]) => random.fork(name).chance(1 / 8))
      .map(([name, values]) => [name, random.fork(name, "value").pick(values)]),
  );
}

/** Together with the seeds that pick the defaults by chance, more than half have N = 3 and R = W = 2. */
function generateCluster(random: SeededRandom) {
  const hasDefaults = random.fork("defaults").chance(0.4);
  const count = Math.max(random.pick([1, 3, 3, 3, 5, 5, 5, 7]), hasDefaults ? 3 : 1);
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
    replicas: hasDefaults ? 3 : replicas,
    partitions: random.pick([8, 16]),
    readQuorum: hasDefaults ? 2 : Math.min(readQuorum, n),
    writeQuorum: hasDefaults ? 2 : Math.min(writeQuorum, n),
    requestTimeoutMs: random.pick([300, 1_000, 2_000]),
  };
}

function generateFaultKinds(random: SeededRandom): ReadonlySet<FaultKind> {
  if (random.chance(0.1)) return new Set();
  const selector = random.fork("focus").unit();
  const kinds = selector < 0.1 ? LOSSLESS_FAULTS : selector < 0.2 ? RECOVERY_FAULTS : FAULT_KINDS;
  return new Set([...kinds].filter((kind) => random.fork(kind).chance(0.45)));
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

/** One in five seeds runs during a rolling upgrade, in which about half of the nodes speak the oldest protocol. */
function generateProtocols(
  random: SeededRandom,
  nodes: Scenario["nodes"],
): Pick<NetworkConditions, "protocols"> {
  if (!random.chance(0.2)) return {};
  const older = nodes.filter(() => random.chance(0.5));
  return { protocols: Object.fromEntries(older.map(({ id }) => [id, OLDEST_PROTOCOL_VERSION])) };
}

/** Spreads one in four seeds over three sites. The nodes take turns, as they do in zones. */
function generateDistances(
  random: SeededRandom,
  nodes: Scenario["nodes"],
): Pick<NetworkConditions, "distances"> {
  if (!random.chance(0.25)) return {};
  const sites = Object.fromEntries(nodes.map(({ id }, i) => [id, i % 3]));
  const roundTripsMs = random.shuffled([random.pick([2, 15, 30]), random.pick([40, 60]), 80]);
  return { distances: { sites, roundTripsMs } };
}

/** Describes a scenario in one line. */
export function describe(scenario: Scenario): string {
  const { nodes, replicas, readQuorum, writeQuorum, networkConditions, clients, operationsPerClient } =
    scenario;
  const zones = new Set(nodes.map(({ zone }) => zone)).size;
  return (
    `${nodes.length} nodes in ${zones} zones, N=${replicas} R=${readQuorum} W=${writeQuorum}, ` +
    (networkConditions.distances
      ? `sites ${networkConditions.distances.roundTripsMs.join("/")} ms apart, `
      : "") +
    `${networkConditions.kind} up to ${networkConditions.maxLatencyMs} ms, ${clients} clients x ${operationsPerClient} ` +
    `operations on ${scenario.keys.length} keys, ` +
    `attempts counted: ${scenario.hasShippedClients === true ? "as shipped" : "all"}, ` +
    `workloads: ${scenario.workloads.join(" ")}, phases: ${scenario.phases.join(" ") || "none"}, ` +
    (scenario.disasters ?? []).map(({ during }) => `disaster during ${during}, `).join("") +
    (scenario.age ? "old processes, " : "") +
    `lowered limits: ${
      Object.entries(scenario.recordLimits ?? {})
        .map((each) => each.join("="))
        .join(" ") || "none"
    }, ` +
    `tombstone GC ${scenario.settings.tombstoneGcIntervalMs === undefined ? "off" : "on"}, faults: ${[...scenario.faults].join(" ") || "none"}, ` +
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
 * Some seeds with an idle period target one of two races. In the first, a member is down for longer than a GC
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
 * In some seeds with an idle period, a disk is restored once or twice from a snapshot taken before a GC round,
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
