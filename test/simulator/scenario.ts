import { type NodeId, parseNodeId } from "../../node/core/node-id.ts";
import type { NodeSettings } from "../../node/core/settings.ts";
import { LWW_PREFIX } from "./workload/bucket.ts";
import { SeededRandom } from "./world/seeded-random.ts";
import type { NetworkWeather } from "./world/simulated-network.ts";

/**
 * What a seed decides before anything runs: the cluster, the weather, the clients, and which kinds of faults
 * there are. This is swarm testing: each kind is off in about half of the seeds. A fault that always happens
 * would hide what happens only without it (Groce et al. 2012).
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
 * Four kinds happen only in certain seeds:
 * - ring_change, with spares: nodes join, leave or replace others, or a change is cancelled.
 * - lost_majority, with spares: at least half of the voters go down once, and the survivors recover the ring.
 *   The others come back when all is healed.
 * - old_copy, with seal rounds: a disk is restored from a copy made before the last round.
 * - corrupt_metadata: a node restarts with a wrong identity row or wrong acknowledgements.
 */
export type FaultKind =
  (typeof FAULT_KINDS)[number] | "ring_change" | "lost_majority" | "old_copy" | "corrupt_metadata";

/**
 * Kinds that destroy durable data for good. Only hosts in `Scenario.fragile` may meet them. So a copy of each
 * acknowledged write, and of the ring, is left.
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
 * Kinds that take nothing from a disk and end no process. So every node still remembers the owners that
 * missed a put.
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

/** Kinds that make a replica forget, or cut it off from the nodes that could tell it or return its data. */
const FORGETFUL_FAULTS: ReadonlySet<FaultKind> = new Set([
  "lost_database",
  "old_snapshot",
  "isolation",
  "clog",
  "kill",
]);

/**
 * Settings that a seed draws. Intervals are far below the defaults, so that a run of some seconds includes
 * many of them.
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
  /** Only with seal rounds. */
  Partial<Pick<NodeSettings, "tombstoneGcIntervalMs" | "tombstoneGcGraceMs" | "maxRequestTimeoutMs">>;

export interface Scenario {
  readonly seed: number;
  readonly nodes: readonly { readonly id: NodeId; readonly zone: string }[];
  /** Those nodes that are not in the formed ring, and may join it. If undefined, the ring never changes. */
  readonly spares?: readonly NodeId[];
  /** A member dies while the first ring is formed. If undefined, none does. */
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
   * How long all clients rest halfway, so that seal rounds can succeed. If it is undefined, they do not rest.
   */
  readonly restMs?: number;
  /** Last-write-wins keys that further clients write meanwhile (workload/lww-clients.ts). */
  readonly lwwKeys?: readonly string[];
  /** Last-write-wins keys that are written around a long outage at the end of the run (phases/long-outage.ts). */
  readonly outageKeys?: readonly string[];
  /** True if clients also scan the store. */
  readonly scans?: boolean;
  /** Some values expire, and clients renew them. If undefined, none does. */
  readonly expiry?: ExpiryScenario;
  /**
   * The longest delay of orders to forget deletes, and of later messages on the same link. If undefined,
   * there is no delay.
   */
  readonly maxLateSealsMs?: number;
  /**
   * When a node is killed for longer than a seal round lasts. This is then the only fault. If undefined, it
   * does not happen.
   */
  readonly absentFromMs?: number;
  /**
   * When a disk is copied, to be restored after a seal round. This is then the only fault. If undefined, it
   * does not happen.
   */
  readonly copiedFromMs?: number;
  /** The longest padding of a value, in bytes. */
  readonly maxPadding: number;
  /** Probabilities that a client drops its context, or sends an old one. */
  readonly dropsContext: number;
  readonly replaysContext: number;
  readonly weather: NetworkWeather;
  readonly maxPipeDelayMs: number;
  readonly settings: ScenarioSettings;
  /** How many changes of leaves the tree collects before it folds them into a block. */
  readonly changesPerFold: number | undefined;
  /** The largest error of a quartz: 0.001 is a millisecond each second. */
  readonly clockDrift: number;
  readonly faults: ReadonlySet<FaultKind>;
  /** Mean milliseconds between two faults. */
  readonly faultEveryMs: number;
  /**
   * The fault budget. An acknowledged write has W copies. If W-1 hosts have disks that may lose or corrupt
   * rows, one copy survives. With W=1, no disk may lose anything.
   */
  readonly fragile: ReadonlySet<NodeId>;
}

export interface ExpiryScenario {
  /** The longest time to live of a value, without renewals. */
  readonly maxTtlMs: number;
  /** How long all clients rest halfway, so that nodes forget what has ended. */
  readonly restMs: number;
}

export interface FallWhileForming {
  readonly node: NodeId;
  /** Counted from the first request for a ring. */
  readonly afterMs: number;
  readonly downMs: number;
  /** Its ring store is gone when it starts again. */
  readonly losesRing: boolean;
}

export function scenarioOf(seed: number): Scenario {
  const random = SeededRandom.ofSeed(seed).fork("scenario");
  const drawn = clusterOf(random.fork("cluster"));
  const seals = sealsOf(random.fork("seals"));
  // With N=1, a change may leave a single node. That node seals without any message (checkers/seals.ts).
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
  // More often with GC rounds, because only then does a corrupt identity row lead to a quarantine.
  const corruptsMetadata =
    hasHarmfulFaults && random.fork("metadata").chance(seals === undefined ? 0.35 : 0.7);
  const clients = random.fork("clients");
  // A recovered ring may have fewer owners than W. Then all of them have a write, and none of these copies
  // may be lost.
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
    // If a disk often goes back by some seconds, no round succeeds. "old_copy" goes back to before a round.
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

/** Of the seeds with several replicas, three in ten write these keys during their faults, and one in twelve ends with an outage. */
function lwwKeysOf(random: SeededRandom): Pick<Scenario, "lwwKeys" | "outageKeys"> {
  const keys = (name: string, length: number): string[] =>
    Array.from({ length }, (_, i) => `${LWW_PREFIX}-${name}${i}`);
  return {
    ...(random.chance(0.3) && { lwwKeys: keys("k", 24) }),
    ...(random.chance(0.08) && { outageKeys: keys("outage", 40) }),
  };
}

/** In one of four seeds. With fewer than three members, none could admit the one that lost its ring store. */
function fallOf(random: SeededRandom, nodes: Scenario["nodes"]): Pick<Scenario, "fallWhileForming"> {
  if (!random.chance(0.25)) return {};
  const losesRing = nodes.length > 2 && random.chance(0.5);
  const [afterMs, downMs] = [random.between(0, 60), random.between(50, 1_500)];
  return { fallWhileForming: { node: random.pick(nodes).id, afterMs, downMs, losesRing } };
}

/** Up to three spares, in one of four seeds. */
function sparesOf(random: SeededRandom, nodes: Scenario["nodes"]): Scenario["nodes"] {
  if (!random.chance(0.25)) return [];
  const zones = new Set(nodes.map(({ zone }) => zone)).size;
  return Array.from({ length: 1 + random.below(3) }, (_, i) => {
    const index = nodes.length + i;
    return { id: nodeIdOf(index), zone: nodes[0]!.zone === "" ? "" : `zone-${index % Math.max(1, zones)}` };
  });
}

/** What a changing ring adds to a seed. A few seeds have a recovery. */
function changesOf(random: SeededRandom, hasSeals: boolean) {
  // Seal rounds do not ask a node that a recovery left out. It would bring sealed values back.
  const recovers = !hasSeals && random.chance(0.12);
  const faults: readonly FaultKind[] = recovers ? ["ring_change", "lost_majority"] : ["ring_change"];
  // So late that hints outlive the ownership that they were written for.
  const settings = random.chance(0.15) ? { handoffIntervalMs: 60_000 } : {};
  return { faults, settings };
}

/** In one of five seeds. Undefined in the others. */
function sealsOf(random: SeededRandom) {
  if (!random.chance(0.2)) return undefined;
  const tombstoneGcIntervalMs = random.pick([1_000, 5_000]);
  const settings = {
    tombstoneGcIntervalMs,
    tombstoneGcGraceMs: TOMBSTONE_GC_GRACE_MS,
    maxRequestTimeoutMs: TOMBSTONE_GC_GRACE_MS / 4,
    // So late that hints outlive rounds. Otherwise no hint is left when all members are up.
    handoffIntervalMs: random.pick([2_000, 150_000, 300_000]),
  };
  return {
    settings,
    // The last choice ends while a round is forgetting deletes, so that deleted keys are written then.
    restMs: random.pick([70_000, 110_000, random.fork("rest").between(TOMBSTONE_GC_GRACE_MS, TOMBSTONE_GC_GRACE_MS + 6_000)]),
    faultEveryMs: random.pick([400, 5_000, 20_000]),
  };
}

/** In one of five seeds without seal rounds. */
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

/** One line that says what a seed means. */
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

/** What a seed draws if it looks for one thing that seldom happens in other seeds. */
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
 * In some seeds with ring changes, requests may last longer than a change needs until its flip. So a delayed
 * message may be planned by a ring that other nodes have left behind. There are only three nodes, so no
 * stand-in can replace a delayed one.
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
    // Clients think long, so that they still work when the ring changes.
    maxThinkMs: 1_500,
    faultEveryMs: 4_000,
    weather: { kind: "connections", maxLatencyMs: random.pick([1, 10, 60]) },
  };
}

/**
 * In some seeds with seal rounds, a round succeeds where it should not, or late. In the first case, a member
 * is away for longer than a round lasts, and has not heard of the deletes before the others rest. In the
 * second case, deleted keys are written again while orders to forget them are on their way.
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
 * In some seeds with seal rounds, a disk is restored once or twice from a copy made before a round. All other
 * nodes have forgotten what was deleted in between.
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

/** The timeout of requests. Seeds with seal rounds allow no more. */
const PATIENCE_MS = 8_000;

/** Longer than the content of a row can be on its way, even if an exchange pushes it in its last attempt. */
export const TOMBSTONE_GC_GRACE_MS = 40_000;

export function nodeIdOf(index: number): NodeId {
  return parseNodeId(`00000000-0000-4000-8000-${String(index + 1).padStart(12, "0")}`);
}
