import { FORWARD } from "../../node/core/coordinator/forward-messages.ts";
import type { NodeId } from "../../node/core/node-id.ts";
import { DynamoNode, type NodePorts } from "../../node/core/node.ts";
import type { CoreEvent } from "../../node/core/ports/events.ts";
import type { PartitionRoutes } from "../../node/core/ring/preference-list.ts";
import {
  compareRings,
  FIRST_RING_VERSION,
  partitionOf,
  positionOf,
  type PreferenceList,
  type RingVersion,
} from "../../node/core/ring/ring.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../node/core/rpc/messages.ts";
import { defaultSettings, type NodeSettings } from "../../node/core/settings.ts";
import { isLossMarker, isOwnPlaceholder } from "../../node/core/storage/rows.ts";
import type { VisibleSibling } from "../../node/core/version/kind.ts";
import { type VectorClock, join } from "../../node/core/version/vector-clock.ts";
import { abandonWrites, observeAdmission } from "./checkers/admission.ts";
import { AntiEntropyChecker } from "./checkers/anti-entropy.ts";
import { CachedDigestChecker } from "./checkers/cached-digests.ts";
import { ClockReadings } from "./checkers/clock-readings.ts";
import { ClusterTimeChecker } from "./checkers/cluster-time.ts";
import { Exemptions } from "./checkers/exemptions.ts";
import { FailureDetectionChecker } from "./checkers/failure-detection.ts";
import { DroppedRowChecker } from "./checkers/dropped-rows.ts";
import { rowKeyFor } from "./checkers/durable-records.ts";
import { ExpiryChecker } from "./checkers/expiry.ts";
import { ClaimChecker } from "./checkers/false-claims.ts";
import { FeedCauses } from "./checkers/feed-causes.ts";
import { GossipChecker } from "./checkers/gossip.ts";
import type { KeyHistory, Run, Span } from "./checkers/key-history.ts";
import { HintChecker } from "./checkers/hints.ts";
import { LostKeyChecker } from "./checkers/lost-keys.ts";
import { LostNodeChecker } from "./checkers/lost-nodes.ts";
import { checkSwap, findRegression, MergeLawChecker } from "./checkers/merge-laws.ts";
import { checkPromises } from "./checkers/promises.ts";
import { SiblingLimitChecker } from "./checkers/sibling-limit.ts";
import { DataLossChecker } from "./checkers/data-loss.ts";
import { RingChangeChecker } from "./checkers/ring-changes.ts";
import { RingChecker } from "./checkers/rings.ts";
import { TombstoneGcChecker } from "./checkers/tombstone-gc.ts";
import { UndecodableRowChecker } from "./checkers/undecodable-rows.ts";
import { decodeValidRecord } from "./checkers/valid-record.ts";
import { Verdicts } from "./checkers/verdicts.ts";
import { Combinations } from "./combinations.ts";
import type { CoverageMarks } from "./coverage-marks.ts";
import { ChangeRoleTracker, markEvent, markHintMarkers, markLimits } from "./event-marks.ts";
import { RingObserver } from "./ring-observer.ts";
import { RoundObserver } from "./round-observer.ts";
import type { Scenario } from "./scenario.ts";
import type { Violation } from "./violation.ts";
import { bucketAndKey } from "./workload/bucket.ts";
import { DotRegistry } from "./workload/dot-registry.ts";
import { ExecutionLog } from "./workload/execution-log.ts";
import { History } from "./workload/history.ts";
import { EventLoop } from "../support/virtual/world/event-loop.ts";
import { SeededRandom } from "../support/seeded-random.ts";
import { emptyFile, toRowKey } from "../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../support/virtual/world/simulated-hash.ts";
import { SimulatedHost } from "../support/virtual/world/simulated-host.ts";
import { SimulatedNetwork } from "../support/virtual/world/simulated-network.ts";
import type { Trace } from "../support/virtual/world/trace.ts";

/** See `ObservedKey`, which depends on this module. */
interface CopyObserver {
  observeCopy(siblings: readonly VisibleSibling[], span: Span, sinceMs: number): () => void;
}

const HANG_LIMIT_MS = 600_000;

/**
 * A simulated cluster: its hosts, network and checkers. It is passive; the nemesis injects faults, clients
 * send requests, and checkers inspect it.
 */
export class Cluster {
  readonly scenario: Scenario;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly marks: CoverageMarks;
  readonly loop: EventLoop;
  readonly network: SimulatedNetwork;
  /** Without those that a disaster has destroyed, even if they have returned. */
  hosts: readonly SimulatedHost[];
  readonly allHosts: readonly SimulatedHost[];
  readonly registry: DotRegistry;
  readonly history = new History();
  readonly combinations = new Combinations();
  /** The keys whose replicas must converge, named as in workload/bucket.ts. Each workload adds its own. */
  readonly keys: Set<string>;
  /** What the clients of each key have seen (workload/observed-key.ts). */
  readonly histories = new Map<string, KeyHistory>();
  /** For the consumers of change feeds. */
  readonly observedKeys = new Map<string, CopyObserver>();
  readonly feedCauses: FeedCauses;
  readonly verdicts = new Verdicts(({ kind, detail }) => this.reportViolation(kind, detail));
  /** By row key: called when a process passes an encoded record to its store. */
  readonly storeObservers = new Map<string, (record: Uint8Array, node: NodeId) => void>();
  readonly hints = new HintChecker({
    host: (node) => this.host(node),
    hasLostData: (node) => this.#lastDataLossMs.has(node),
    recentOwnerSets: (holder, rowKey) => this.ringObserver.recentOwnerSets(holder, rowKey),
    isPurgeable: (record) => this.expiry.isPurgeable(record),
    reportViolation: (kind, detail) => this.reportViolation(kind, detail),
  });
  readonly #antiEntropy = new AntiEntropyChecker({
    host: (node) => this.host(node),
    keys: () => this.history.keys(),
    preferenceList: (key) => this.preferenceList(key),
    // An exchange uses the ring that was active when it started, which this checker cannot determine.
    isCorrupt: (node) => this.changesRing || this.#lastDataLossMs.has(node) || this.corruptTrees.has(node),
    reportViolation: (kind, detail) => this.reportViolation(kind, detail),
    onConcurrentVersions: () => this.marks.hit("anti-entropy merged concurrent versions"),
  });
  readonly expiry: ExpiryChecker = new ExpiryChecker({
    hosts: () => this.hosts,
    clockHosts: () => this.allHosts,
    hasAnyClockJumped: () => this.clusterTime.hasAnyClockJumped,
    nowMs: () => this.loop.nowMs,
    changesRing: () => this.changesRing,
    hasExpiry: () => this.scenario.expiry !== undefined,
    write: (id) => this.history.write(id),
    writeIdOf: (version) => this.registry.writeIdOf(version),
    wasRetried: (id) => this.registry.wasRetried(id),
    reportViolation: (kind, detail) => this.reportViolation(kind, detail),
  });
  readonly tombstoneGc = new TombstoneGcChecker({
    timeMs: () => this.expiry.expiredBeforeMs,
    writeIdOf: (version) => this.registry.writeIdOf(version),
    hosts: () => this.hosts,
    reportViolation: (kind, detail) => this.reportViolation(kind, detail),
    msSinceDataLoss: ({ id }) => this.loop.nowMs - (this.#lastDataLossMs.get(id) ?? -Infinity),
    onWriteAfterPurge: () => this.marks.hit("key written after a purge"),
  });
  readonly executions = new ExecutionLog();
  /** Set before the hosts start, by a checker that depends on the whole cluster. */
  writeObserver:
    | {
        observe(node: DynamoNode, ports: NodePorts): void;
        onSend(host: SimulatedHost, message: Uint8Array): void;
      }
    | undefined;
  /** Called for every message that a node sends. */
  messageObserver: ((from: NodeId, to: NodeId, message: Uint8Array) => void) | undefined;
  /** For the latest process of each node. */
  readonly cachedDigests = new Map<NodeId, CachedDigestChecker>();
  readonly mergeLaws = new MergeLawChecker();
  readonly rings = new RingChecker();
  readonly ringChanges: RingChangeChecker;
  /** By row key, the virtual times at which a sweep or tombstone GC has removed the row from some disk. */
  readonly collectedMs = new Map<string, number[]>();
  /** The checker of each node's current process. */
  readonly #undecodableRows = new Map<NodeId, UndecodableRowChecker>();
  readonly #droppedRows = new DroppedRowChecker({
    host: (node) => this.host(node),
    hasLostData: (node) => this.#lastDataLossMs.has(node),
    ownerSetsFor: (deletingNode, rowKey) => [
      ...this.ringObserver.recentOwnerSets(deletingNode, rowKey).map((sets) => sets.flat()),
      ...this.#ownerSetsForRow(rowKey),
    ],
    reportViolation: (kind, detail) => this.reportViolation(kind, detail),
  });
  readonly losses: DataLossChecker = new DataLossChecker({
    hosts: () => this.hosts,
    host: (node) => this.host(node),
    keys: () => this.history.keys(),
    dotsOf: (key) => this.registry.all(key),
    preferenceList: (key) => this.preferenceList(key),
    hasLostData: (node) => this.#lastDataLossMs.has(node),
    changesRing: () => this.changesRing,
    currentRingHash: () => this.hostsByActiveRing()[0]?.node?.ring.hash() ?? "",
    isStableFor: (durationMs) => this.isStableFor(durationMs),
    isTreeCorrupt: (node) => this.corruptTrees.has(node),
    reportViolation: (kind, detail) => this.reportViolation(kind, detail),
    onChecked: () => this.marks.hit("recovered data checked"),
  });
  readonly lostNodes: LostNodeChecker = new LostNodeChecker(this);
  readonly claims = new ClaimChecker((detail) => this.reportViolation("intact_node_excluded", detail));
  readonly #gossip = new GossipChecker();
  readonly #siblingLimit = new SiblingLimitChecker((detail) =>
    this.reportViolation("lww_sibling_limit_exceeded", detail),
  );
  /**
   * Nodes that lost a row or have a corrupt leaf. Their Merkle trees are inconsistent until a scrub finishes.
   */
  readonly corruptTrees = new Set<NodeId>();
  readonly violations: Violation[] = [];
  readonly exemptions: Exemptions = new Exemptions(this);
  readonly lostKeys: LostKeyChecker = new LostKeyChecker(this);
  readonly clusterTime: ClusterTimeChecker = new ClusterTimeChecker(this);
  readonly clocks = new ClockReadings();
  /** By node: its readings minus virtual time. */
  readonly #clockOffsets = new Map<NodeId, ClockReadings>();
  readonly rounds = new RoundObserver();
  readonly #changeRoles = new ChangeRoleTracker();
  readonly #purgeDelayer = new PurgeDelayer(this);
  readonly ringObserver: RingObserver = new RingObserver(this);
  readonly #ids: readonly NodeId[];
  readonly #destroyed = new Set<NodeId>();
  readonly #lastDisruptionMs = new Map<NodeId, number>();
  readonly #lastDataLossMs = new Map<NodeId, number>();
  readonly #preferenceLists = new Map<string, PreferenceList>();
  readonly #failureDetection = new FailureDetectionChecker((kind, detail) =>
    this.reportViolation(kind, detail),
  );
  #requestsUntilMs = 0;
  /** Whether a change of the ring has really begun, in a seed that `changesRing`. */
  hasChangedRing = false;
  /** The virtual time until which the ring has changed, or a disk may have refused writes. */
  unsettledUntilMs = 0;
  #commitHandler: (host: SimulatedHost, durationMs: number) => void = () => undefined;

  constructor(scenario: Scenario, trace: Trace, marks: CoverageMarks) {
    this.scenario = scenario;
    this.keys = new Set(scenario.keys);
    this.#ids = scenario.nodes.map(({ id }) => id);
    this.random = SeededRandom.fromSeed(scenario.seed);
    this.trace = trace;
    this.marks = marks;
    this.loop = new EventLoop(this.random, scenario.nodes.length);
    this.feedCauses = new FeedCauses({
      loop: this.loop,
      trace: (line) => scenario.workloads.includes("changes") && trace.line(this.loop.nowMs, line),
      trimsLogs: scenario.settings.maxChangeLogBytes !== undefined,
    });
    this.registry = new DotRegistry(
      () => this.loop.nowMs,
      ({ kind, detail }) => this.reportViolation(kind, detail),
    );
    this.ringChanges = new RingChangeChecker({
      ...scenario,
      host: (node) => this.host(node),
      keys: () => this.history.keys(),
      hasLostData: (node) => this.#lastDataLossMs.has(node) && !this.isDestroyed(node),
      isDestroyed: (node) => this.isDestroyed(node),
      reportViolation: (kind, detail) => this.reportViolation(kind, detail),
      onChecked: () => this.marks.hit("acknowledged writes checked at cutover"),
    });
    this.network = new SimulatedNetwork(this.loop, this.random, scenario.networkConditions, {
      sent: (from, to, message) => this.#onSend(from, to, message),
      disrupted: (description, nodes) => {
        if (description === "connection lost" || description === "message lost or duplicated")
          marks.hit(description);
        this.recordDisruption(description, nodes);
      },
      connected: (from, to) => {
        trace.line(this.loop.nowMs, `${from.slice(-2)} connected to ${to.slice(-2)}`);
        this.#failureDetection.onReceive(this.host(from), to);
      },
      received: (from, to, message) => {
        this.#failureDetection.onReceive(this.host(to), from);
        this.claims.onReceive(this.host(to), from, message);
        this.rounds.onReceive(from, to, message);
      },
    });
    this.hosts = this.allHosts = scenario.nodes.map((node) => this.#createHost(node));
  }

  /** The running hosts that are members of their own active ring. */
  get members(): SimulatedHost[] {
    return this.hosts.filter(({ node }) => node?.ring.isMember() === true);
  }

  /** All nodes have the same settings. */
  get settings(): NodeSettings {
    return this.hosts[0]!.settings;
  }

  /** A majority of a key's owners, once all nodes have joined. */
  get majority(): number {
    return Math.floor(Math.min(this.scenario.replicas, this.allHosts.length) / 2) + 1;
  }

  get changesRing(): boolean {
    return this.scenario.unjoinedNodes !== undefined;
  }

  get hasHadDisaster(): boolean {
    return this.#destroyed.size > 0;
  }

  get hasTombstoneGc(): boolean {
    return this.scenario.settings.tombstoneGcIntervalMs !== undefined;
  }

  sleep(durationMs: number): Promise<void> {
    return new Promise((resolve) => this.loop.after(durationMs, resolve));
  }

  /** Drives the event loop until `work` is done. If it hangs, reports a violation and resolves to undefined. */
  async complete<T>(description: string, work: Promise<T>): Promise<T | undefined> {
    let isDone = false;
    void Promise.allSettled([work]).then(() => (isDone = true));
    await this.loop.runUntil(this.loop.nowMs + HANG_LIMIT_MS, () => isDone);
    if (isDone) return work;
    this.reportViolation("deadline_missed", `${description} did not finish in ${HANG_LIMIT_MS} ms`);
    return undefined;
  }

  /** Records that a node received a request and may work on it until `untilMs`. */
  recordRequest(untilMs: number): void {
    this.#requestsUntilMs = Math.max(this.#requestsUntilMs, untilMs);
  }

  /** The time by which all requests, messages and pauses that have started so far are finished. */
  get settledAtMs(): number {
    const pausedUntilMs = this.hosts.map(({ incarnation }) => incarnation?.pausedUntilMs ?? 0);
    return Math.max(this.#requestsUntilMs, this.network.latestArrivalMs, ...pausedUntilMs);
  }

  onCommitting(handler: (host: SimulatedHost, durationMs: number) => void): void {
    this.#commitHandler = handler;
  }

  reportViolation(kind: Violation["kind"], detail: string): void {
    this.trace.line(this.loop.nowMs, `VIOLATION ${kind}: ${detail}`);
    if (this.violations.length < 20) this.violations.push({ kind, atMs: this.loop.nowMs, detail });
  }

  /** Records an event that may cause these nodes to lose a message or miss a response. */
  recordDisruption(description: string, nodes: readonly NodeId[]): void {
    for (const node of nodes) this.#lastDisruptionMs.set(node, this.loop.nowMs);
    this.trace.line(this.loop.nowMs, `${description}: ${nodes.map((node) => node.slice(-2)).join(" ")}`);
  }

  /** Suspends a machine. With `stopsWallClock`, that clock is behind afterwards, until the caller corrects it. */
  suspend(host: SimulatedHost, durationMs: number, { stopsWallClock }: { stopsWallClock: boolean }): void {
    this.recordDisruption("machine suspended", [host.id]);
    if (stopsWallClock) this.clusterTime.onSuspend(host, durationMs);
    if (stopsWallClock) this.clusterTime.jump(host, -durationMs);
    else this.#failureDetection.onSuspend(host, durationMs);
    host.suspend(durationMs, !stopsWallClock);
  }

  /**
   * Whether the node has been up, connected and intact since the given time, in which case any node that sent
   * it a request must have waited for the response.
   */
  isUndisruptedSince(node: NodeId, sinceMs: number): boolean {
    const pausedUntilMs = this.host(node).incarnation?.pausedUntilMs ?? Infinity;
    if ((this.#lastDisruptionMs.get(node) ?? -1) >= sinceMs || pausedUntilMs >= sinceMs) return false;
    return this.#lastDataLossMs.get(node) === undefined && this.network.isReachable(node);
  }

  /** Whether all nodes have been up, connected and free of disruptions for this long. */
  isStableFor(durationMs: number): boolean {
    const sinceMs = this.loop.nowMs - durationMs;
    if (this.lostNodes.latestRing(this.hosts)?.members.some(({ id }) => this.isDestroyed(id))) return false;
    return this.hosts.every(
      ({ id, incarnation }) =>
        (this.#lastDisruptionMs.get(id) ?? -1) < sinceMs &&
        (incarnation?.pausedUntilMs ?? Infinity) < sinceMs &&
        this.network.isReachable(id),
    );
  }

  /** The time from `startMs` until now on these nodes. If none has read its clock, that counts as right. */
  spanOn(nodes: readonly NodeId[], startMs: number): Span {
    const [offsets, endMs] = [nodes.map((id) => this.#clockOffsets.get(id)!), this.loop.nowMs];
    const minOffsetMs = Math.min(...offsets.map((each) => each.minSince(startMs)));
    const maxOffsetMs = Math.max(...offsets.map((each) => each.maxSince(startMs)));
    if (minOffsetMs <= maxOffsetMs) return { startMs, endMs, minOffsetMs, maxOffsetMs };
    const offsetMs = this.expiry.timeMs - endMs;
    return { startMs, endMs, minOffsetMs: offsetMs, maxOffsetMs: offsetMs };
  }

  /** Records that a node has executed a write. */
  recordRun(key: string, writeId: string, node: NodeId, sinceMs: number, run: Omit<Run, keyof Span>): void {
    const write = this.histories.get(key)?.writes.findLast(({ id }) => id === writeId);
    write?.runs.push({ ...this.spanOn([node], sinceMs), ...run });
  }

  /** The owners that every running node is connected to, and considers up and fully recovered. */
  availableOwners(key: string): NodeId[] {
    return this.preferenceList(key).owners.filter(
      (id) => this.network.isReachable(id) && this.isConsideredUp(id) && this.countsForQuorum(id),
    );
  }

  /** Two running nodes exchange no data if their GC epochs conflict. */
  mayExchange(a: NodeId, b: NodeId): boolean {
    const accepts = (from: NodeId, to: NodeId): boolean =>
      this.host(from).node!.recovery.staleData.mayExchange(to);
    return a === b || (accepts(a, b) && accepts(b, a));
  }

  /** The hashes of the rings that running nodes have. Empty if the ring never changes. */
  activeRings(): ReadonlySet<string> {
    return new Set(this.changesRing ? this.hostsByActiveRing().map(({ node }) => node!.ring.hash()) : []);
  }

  /** Whether every running node considers this node healthy. */
  isConsideredUp(node: NodeId): boolean {
    return this.hosts.every((host) => host.node?.membership.isHealthy(node) ?? true);
  }

  /**
   * Whether every running node counts this node's responses toward a quorum: it is not recovering and its
   * ring store is admitted.
   */
  countsForQuorum(node: NodeId): boolean {
    const isAdmitted = this.host(node).node?.ring.mayAcknowledge() ?? true;
    return isAdmitted && this.hosts.every((host) => host.node?.recovery.countsForQuorum(node) ?? true);
  }

  /** Called just before a running host crashes, to mark its role in any membership change. */
  beforeCrash(host: SimulatedHost): void {
    if (this.changesRing)
      for (const mark of this.#changeRoles.crashMarks(host, this.loop.nowMs)) this.marks.hit(mark);
  }

  /** Takes these hosts away for good. If one is started again, no client uses it and no checker observes it. */
  destroy(hosts: readonly SimulatedHost[]): void {
    for (const host of hosts) {
      host.crash("power");
      host.disk.data.onSynced = host.disk.hints.onSynced = () => undefined;
      host.disk.data.onRestored = () => undefined;
      this.recordDataLoss(host);
    }
    this.trace.line(this.loop.nowMs, `disaster destroys ${hosts.map(({ id }) => id.slice(-2)).join(" ")}`);
    for (const { id } of hosts) this.#destroyed.add(id);
    this.hosts = this.hosts.filter((host) => !hosts.includes(host));
    this.lostNodes.onDestroyed(hosts);
  }

  isDestroyed(node: NodeId): boolean {
    return this.#destroyed.has(node);
  }

  /** Records that this host has lost some of its durable data. */
  recordDataLoss(host: SimulatedHost): void {
    this.#lastDataLossMs.set(host.id, this.loop.nowMs);
    this.recordDisruption("data lost", [host.id]);
  }

  /** The virtual time at which the node last lost data, or undefined if it never did. */
  dataLossMs(node: NodeId): number | undefined {
    return this.#lastDataLossMs.get(node);
  }

  /** Returns one host for each distinct active ring, newest ring first. */
  hostsByActiveRing(): readonly SimulatedHost[] {
    const hostByRing = new Map<string, SimulatedHost>();
    for (const host of this.hosts) {
      const ring = host.node?.ring;
      if (ring?.current() !== undefined && !hostByRing.has(ring.hash())) hostByRing.set(ring.hash(), host);
    }
    return [...hostByRing.values()].sort((a, b) => compareRings(ringOf(b), ringOf(a)));
  }

  /** Returns the read and write routes of a key under this host's active ring. */
  routesAt(host: SimulatedHost, key: string): PartitionRoutes {
    const position = positionOf(bucketAndKey(key), simulatedHash);
    return host.node!.ring.routes(partitionOf(position, this.scenario.partitions));
  }

  /**
   * Returns the owners and fallback nodes of a key in the initial ring, or in the latest ring if membership
   * changes.
   */
  preferenceList(key: string): PreferenceList {
    if (this.changesRing) {
      const [latest] = this.hostsByActiveRing();
      if (latest !== undefined) this.#preferenceLists.set(key, this.routesAt(latest, key).read);
    }
    let list = this.#preferenceLists.get(key);
    if (list === undefined) {
      const node = this.hosts.find((host) => host.node?.ring.current() !== undefined)?.node;
      if (node === undefined) throw new Error("cannot compute a preference list: no running node has a ring");
      const position = positionOf(bucketAndKey(key), simulatedHash);
      list = node.ring.preferenceList(partitionOf(position, this.scenario.partitions));
      this.#preferenceLists.set(key, list);
    }
    return list;
  }

  /** Returns the owners that receive writes for a key under each active ring. */
  ownerSets(key: string): (readonly NodeId[])[] {
    return this.hostsByActiveRing().map((host) => this.routesAt(host, key).writeOwners);
  }

  /** Returns the vector clock and write IDs of a key that tombstone GC or expiry may have purged by now. */
  purgedWrites(key: string): { vectorClock: VectorClock; writes: Set<string> } {
    const { tombstoneGc, expiry } = this;
    const rowKey = rowKeyFor(key);
    return {
      vectorClock: join(tombstoneGc.vectorClockAt(rowKey), expiry.vectorClockAt(rowKey)),
      writes: new Set([...tombstoneGc.writesAt(rowKey), ...expiry.writesAt(rowKey)]),
    };
  }

  #ownerSetsForRow(rowKey: string): (readonly NodeId[])[] {
    const key = [...this.keys].find((each) => rowKeyFor(each) === rowKey);
    return key === undefined ? [] : this.ownerSets(key);
  }

  host(id: NodeId): SimulatedHost {
    return this.allHosts.find((host) => host.id === id)!;
  }

  #createHost({ id, zone }: Scenario["nodes"][number]): SimulatedHost {
    const { scenario, loop, network, registry, trace, marks } = this;
    const random = this.random.fork("host", id);
    const clockRandom = random.fork("quartz");
    const host: SimulatedHost = new SimulatedHost({
      id,
      zone,
      loop,
      network,
      random,
      settings: {
        ...defaultSettings,
        tombstoneGcIntervalMs: 0,
        readQuorum: scenario.readQuorum,
        writeQuorum: scenario.writeQuorum,
        requestTimeoutMs: scenario.requestTimeoutMs,
        ...scenario.settings,
      },
      changesPerFold: scenario.changesPerFold,
      hardwareClock: {
        rate: clockRandom.between(1 - scenario.clockDrift, 1 + scenario.clockDrift),
        wallOffsetMs: clockRandom.between(-5_000, 5_000),
        uptimeMs: scenario.age?.uptimeMs,
      },
      maxPipeDelayMs: scenario.maxPipeDelayMs,
      observer: { event: (event) => this.#onEvent(id, event) },
      createNode: (ports) => this.#createNode(ports),
      onStarted: () => {
        if (this.changesRing && !this.isDestroyed(id)) this.ringObserver.onInstalled(host);
      },
      hooks: {
        onWrite: (row, replaced) => {
          if (this.isDestroyed(id)) return;
          this.#undecodableRows.get(id)?.onChange(replaced, row);
          // A corrupt hint may be written back for its remaining owners.
          const record = decodeValidRecord(row);
          if (
            record === undefined &&
            row.hintFor.length === 0 &&
            !isLossMarker(row) &&
            !isOwnPlaceholder(row)
          )
            this.reportViolation(
              "invalid_record",
              `${id.slice(-2)} wrote a replica that cannot be read back`,
            );
          if (record === undefined) return;
          registry.onWrite(record);
          if (record.siblings.some(({ erased }) => erased)) marks.hit("expired value erased");
          this.expiry.onWrite(host, record);
          this.#siblingLimit.onWrite(record);
          const regression = findRegression(replaced && decodeValidRecord(replaced), record);
          if (regression !== undefined)
            this.reportViolation("row_regressed", `${id.slice(-2)} ${regression}`);
          markLimits(record, marks);
        },
        onRemove: (row) => this.isDestroyed(id) || this.#undecodableRows.get(id)?.onChange(row, undefined),
        onSwap: (row, replaced) => {
          marks.hit("record swapped");
          const problem = checkSwap(decodeValidRecord(replaced), decodeValidRecord(row));
          if (problem !== undefined) this.reportViolation("wrong_swap", `${id.slice(-2)} ${problem}`);
        },
        onCommitStart: (durationMs, rows) => {
          if (this.isDestroyed(id)) return;
          for (const row of rows) {
            const record = row && decodeValidRecord(row);
            if (record === undefined) continue;
            registry.onStore(record);
            // Not before the commit, because another write can take over the dots of a transaction that is rolled back.
            this.mergeLaws.onCommit(record);
          }
          trace.line(loop.nowMs, `${id.slice(-2)} commits for ${durationMs.toFixed(3)} ms`);
          this.hints.onCommitStart(host, loop.nowMs);
          this.#commitHandler(host, durationMs);
        },
        onCommitFailed: () => {
          marks.hit("commit failed");
          this.unsettledUntilMs = loop.nowMs + READ_ONLY_MS;
          trace.line(loop.nowMs, `commit failed on ${id.slice(-2)}`);
        },
      },
    });
    this.#clockOffsets.set(id, new ClockReadings());
    host.disk.data.onRestored = (image) => {
      this.lostKeys.onRestored(host, image);
      if (image === emptyFile) this.feedCauses.onLogLost();
      else this.feedCauses.record("rolled back");
    };
    for (const file of [host.disk.data, host.disk.hints])
      file.onReadFailed = () => this.recordDisruption("read failed", [id]);
    host.disk.data.onSynced = (changes) => {
      if (this.hasTombstoneGc) this.tombstoneGc.onCommit(host, "data", changes);
      this.expiry.onDataCommit(host, changes);
      this.losses.onDataCommit(host);
      this.lostKeys.onDataCommit(host, changes);
      this.executions.onDataCommit(id, changes);
      this.#droppedRows.onDataCommit(host, changes);
      for (const [rowKey, row] of changes)
        if (row === undefined && host.purgedClocks.has(rowKey))
          this.collectedMs.set(rowKey, [...(this.collectedMs.get(rowKey) ?? []), loop.nowMs]);
      this.hints.onDataCommit(host, changes, loop.nowMs);
      this.#antiEntropy.onDataCommit(host, changes, loop.nowMs);
    };
    host.disk.hints.onSynced = (changes) => {
      markHintMarkers(host, changes, marks);
      if (this.hasTombstoneGc) this.tombstoneGc.onCommit(host, "hints", changes);
      this.hints.onHintsCommit(host, changes, loop.nowMs);
      this.lostNodes.onHintsCommit(host, changes);
    };
    return host;
  }

  /** Observes an update before the store merges its record with the local replica, which it has not read. */
  #createNode(ports: NodePorts): DynamoNode {
    if (this.isDestroyed(ports.self)) return new DynamoNode(ports);
    const store = ports.store.store.bind(ports.store);
    ports.store.store = (incoming) => {
      if (!isLossMarker(incoming))
        this.storeObservers.get(toRowKey(incoming.position))?.(incoming.record, ports.self);
      return store(incoming);
    };
    // A node that is the only owner of a key purges it without sending a request.
    const purge = ports.store.purge.bind(ports.store);
    ports.store.purge = (rows) => {
      this.tombstoneGc.onPurge(rows);
      return purge(rows);
    };
    const quarantineData: NodePorts["quarantineData"] = (parts) => {
      if (parts.includes("ring")) this.rings.onRingStoreLost(ports.self, "quarantine");
      ports.quarantineData(parts);
    };
    const node = new DynamoNode({ ...ports, quarantineData });
    const digests = new CachedDigestChecker(node.cache, ports.store, this.host(ports.self).disk, (detail) =>
      this.reportViolation("cached_digest_wrong", `${ports.self.slice(-2)} ${detail}`),
    );
    checkPromises(node.acceptor, (detail) =>
      this.reportViolation("promise_broken", `${ports.self.slice(-2)} ${detail}`),
    );
    this.cachedDigests.set(ports.self, digests);
    this.#undecodableRows.set(
      ports.self,
      new UndecodableRowChecker(ports, (detail) =>
        this.reportViolation("undecodable_row_destroyed", `${ports.self.slice(-2)} ${detail}`),
      ),
    );
    if (this.scenario.settings.maxRequests !== undefined) {
      observeAdmission(node, this.marks);
      abandonWrites(node, (detail) => this.reportViolation("abandoned_write_applied", detail));
    }
    this.writeObserver?.observe(node, ports);
    this.#observeClock(ports.self, node);
    return node;
  }

  /** A margin that a node adds to a TTL counts as a reading that is later by so much. */
  #observeClock(self: NodeId, node: DynamoNode): void {
    const [{ clocks, loop }, { clusterClock }] = [this, node];
    const [offsets, check] = [this.#clockOffsets.get(self)!, this.clusterTime.observe(self, node)];
    const [readClock, readMargin] = [
      clusterClock.nowMs.bind(clusterClock),
      clusterClock.ttlMarginMs.bind(clusterClock),
    ];
    clusterClock.nowMs = () => {
      const readingMs = readClock();
      check(readingMs, 0);
      clocks.record(loop.nowMs, readingMs);
      offsets.record(loop.nowMs, readingMs - loop.nowMs);
      return readingMs;
    };
    clusterClock.ttlMarginMs = () => {
      const marginMs = readMargin();
      check(readClock(), marginMs);
      clocks.maxTtlMarginMs = Math.max(clocks.maxTtlMarginMs, marginMs);
      offsets.record(loop.nowMs, readClock() + marginMs - loop.nowMs);
      return marginMs;
    };
  }

  #onSend(from: NodeId, to: NodeId, message: Uint8Array): void {
    this.trace.line(
      this.loop.nowMs,
      `${from.slice(-2)} -> ${to.slice(-2)} kind ${message[0]}, ${message.length} bytes`,
    );
    this.trace.bytes(message);
    this.messageObserver?.(from, to, message);
    if (this.isDestroyed(from)) return;
    if (message[0] !== KIND.response && message[0] !== KIND.error)
      this.#failureDetection.onRequest(this.host(from), to);
    this.registry.onSend(message);
    this.writeObserver?.onSend(this.host(from), message);
    this.rounds.onSend(from, to, message);
    if (this.changesRing) this.#changeRoles.onSend(this.host(from), message, this.loop.nowMs);
    if (this.hasTombstoneGc && this.tombstoneGc.onSend(message)) this.#purgeDelayer.onPurgeRequest(from, to);
    if (message[0] === KIND.forward) checkForwarded(this, from, message);
  }

  /** From now on, `by` routes around the peer and no longer waits for it. */
  #onMarkedDown(by: NodeId, peer: NodeId, reason: string): void {
    this.recordDisruption(`marked down by ${by.slice(-2)}, ${reason}`, [peer]);
    if (reason === "timeout") this.#failureDetection.onMarkedDown(this.host(by), peer);
  }

  #onEvent(id: NodeId, event: CoreEvent): void {
    this.trace.line(this.loop.nowMs, `${id.slice(-2)} ${event.kind}`);
    if (this.isDestroyed(id)) return;
    this.expiry.poll();
    this.cachedDigests.get(id)?.onEvent(event);
    markEvent(event, this.marks, this.scenario);
    if (event.kind === "row_undecodable")
      void this.#undecodableRows.get(id)!.respond(this.random.fork("quarantine", id, event.position));
    if (event.kind === "rows_expired") this.combinations.record("expiry_sweep");
    if (event.kind === "tombstone_gc_round_finished" && event.collected > 0)
      this.combinations.record("tombstone_gc");
    if (event.kind === "fallback_used" && event.fallbackId === id)
      this.marks.hit("fallback node coordinated");
    if (event.kind === "node_stalled") this.#failureDetection.onStalled(this.host(id), event.durationMs);
    if (event.kind === "peer_down") this.#onMarkedDown(id, event.peerId as NodeId, event.reason);
    // The node was evicted from the ring, so it restarts with empty databases.
    if (event.kind === "data_abandoned") this.recordDataLoss(this.host(id));
    this.claims.check(this.host(id), this.rings.hasEverLostStore(id));
    if (event.kind === "recovery_started" || event.kind === "stale_data_detected")
      checkDetectedLoss(this, id, event);
    if (event.kind === "recovery_started") this.exemptions.onRecoveryStarted(id);
    if (event.kind === "recovery_finished") {
      this.losses.checkRecovered(id, () => true);
      this.exemptions.onRecovered(id);
    }
    const recovery = this.host(id).node?.recovery;
    if (recovery?.isRecovering === true)
      this.losses.checkRecovered(id, (partition) => recovery.countsForQuorum(id, [partition]));
    if (event.kind === "anti_entropy_exchange_finished")
      this.#antiEntropy.onExchangeFinished(id, event, this.loop.nowMs);
    if (event.kind === "recovery_started" && event.reason === "rolled_back")
      this.feedCauses.record("rolled back");
    const { node, disk } = this.host(id);
    if (event.kind === "ring_installed" && node !== undefined)
      this.feedCauses.onRingInstalled(node.ring.current()!, id, disk.data.rows.size > 0);
    // A ring that a node loads as it starts is seen only with its next event.
    if (node?.ring.current() !== undefined)
      this.lostNodes.observeRing(id, node.ring.current()!, node.ring.hash());
    const mayBeAdmitted = event.kind === "ring_installed" || event.kind === "recovery_finished";
    if (mayBeAdmitted && node?.ring.isAdmitted() && !node.recovery.isRecovering) this.claims.onAdmitted(id);
    if (event.kind === "ring_installed" && this.rings.isWithoutRing(id))
      this.marks.hit("ring learned from a peer");
    if (event.kind === "ring_installed" && this.changesRing) {
      this.hasChangedRing ||= compareRings(event, FIRST_RING_VERSION) > 0;
      if (this.hasChangedRing) this.unsettledUntilMs = Math.max(this.unsettledUntilMs, this.loop.nowMs);
      this.ringObserver.onInstalled(this.host(id));
    }
    const violation =
      event.kind === "ring_installed"
        ? this.rings.onInstalled(id, event, event.hash)
        : event.kind === "gossip_finished"
          ? this.#gossip.check(this.host(id), this.#ids)
          : undefined;
    if (violation !== undefined) this.reportViolation(violation.kind, violation.detail);
  }
}

/** How long a node may refuse writes after a failed commit without trying another. */
const READ_ONLY_MS = 10_000;

function ringOf({ node }: SimulatedHost): RingVersion {
  return node?.ring.current() ?? FIRST_RING_VERSION;
}

type LossEvent = Extract<CoreEvent, { kind: "recovery_started" | "stale_data_detected" }>;

/**
 * I13, first half: only a node that actually lost data may detect a loss, because otherwise every restart
 * would remove a replica from read quorums. A node with stale data restarts without the affected databases.
 */
function checkDetectedLoss(cluster: Cluster, id: NodeId, event: LossEvent): void {
  if (event.kind === "stale_data_detected") {
    // checkers/false-claims.ts checks whether the node was allowed to do this.
    cluster.recordDataLoss(cluster.host(id));
    if (event.databases.includes("data")) cluster.exemptions.onLoss(cluster.host(id));
  } else if (cluster.dataLossMs(id) !== undefined) cluster.marks.hit("data loss detected");
  else if (cluster.rings.hasEverLostStore(id)) cluster.marks.hit("ring store loss detected");
  else if (!cluster.claims.allowsRecovery(cluster.host(id), event.reason))
    cluster.reportViolation(
      "false_data_loss",
      `${id.slice(-2)} started recovery without having lost data: ${event.reason}`,
    );
}

/** Clogs the links that carry purge requests, so that new writes can overtake a purge. */
class PurgeDelayer {
  readonly #cluster: Cluster;
  #purgeCount = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Must be called before the purge request is sent. */
  onPurgeRequest(from: NodeId, to: NodeId): void {
    const { scenario, network, random, loop } = this.#cluster;
    const { maxPurgeDelayMs = 0 } = scenario;
    if (maxPurgeDelayMs === 0 || !network.areFaultsEnabled) return;
    const delayMs = random.fork("order", ++this.#purgeCount).between(0, maxPurgeDelayMs);
    network.clog(from, to, loop.nowMs + delayMs);
  }
}

/** Checks that a write is forwarded at most once, by the node that received it from the client. */
function checkForwarded(cluster: Cluster, from: NodeId, message: Uint8Array): void {
  const { operation, request } = decodeRequest(FORWARD, decodeEnvelope(message)).request.body;
  const write =
    operation === "write" ? cluster.history.write(cluster.registry.writeIdOf(request)) : undefined;
  if (write === undefined || write.contactedNodes.has(from)) return;
  const detail = `${write.id} was forwarded by ${from.slice(-2)}, which did not receive it from a client`;
  cluster.reportViolation("forwarded_twice", detail);
}
