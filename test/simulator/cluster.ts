import { FORWARD } from "../../node/core/coordinator/forward.ts";
import type { NodeId } from "../../node/core/node-id.ts";
import type { CoreEvent } from "../../node/core/ports/events.ts";
import type { PartitionRoutes } from "../../node/core/ring/preference-list.ts";
import {
  compareRings,
  FORMED,
  partitionOf,
  positionOf,
  type PreferenceList,
  type RingNumber,
} from "../../node/core/ring/ring.ts";
import { decodeEnvelope, decodeRequest, KIND } from "../../node/core/rpc/messages.ts";
import { defaultSettings } from "../../node/core/settings.ts";
import { type VectorClock, join } from "../../node/core/version/vector-clock.ts";
import { ComparisonLedger } from "./checkers/comparisons.ts";
import { ConvictionChecker } from "./checkers/convictions.ts";
import { DropLedger } from "./checkers/dropped-rows.ts";
import { placeOfKey } from "./checkers/durable-copies.ts";
import { EndLedger } from "./checkers/ended-records.ts";
import { ClaimChecker } from "./checkers/false-claims.ts";
import { GossipLedger } from "./checkers/gossip.ts";
import { HintLedger } from "./checkers/hints.ts";
import { PileLedger } from "./checkers/latest.ts";
import { LossLedger } from "./checkers/losses.ts";
import { MoveLedger } from "./checkers/moved-copies.ts";
import { RingLedger } from "./checkers/rings.ts";
import { SealLedger } from "./checkers/seals.ts";
import { soundRecord } from "./checkers/sound-record.ts";
import type { CoverageMarks } from "./coverage-marks.ts";
import { ChangeDeps, markEvent, markMarkers } from "./event-marks.ts";
import { RingWatch } from "./ring-watch.ts";
import type { Scenario } from "./scenario.ts";
import type { Violation } from "./violation.ts";
import { bucketAndKey } from "./workload/bucket.ts";
import { DotRegistry } from "./workload/dot-registry.ts";
import { History } from "./workload/history.ts";
import { EventLoop } from "./world/event-loop.ts";
import { SeededRandom } from "./world/seeded-random.ts";
import { simulatedHash } from "./world/simulated-hash.ts";
import { SimulatedHost } from "./world/simulated-host.ts";
import { SimulatedNetwork } from "./world/simulated-network.ts";
import type { Trace } from "./world/trace.ts";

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
  readonly hosts: readonly SimulatedHost[];
  readonly registry: DotRegistry;
  readonly history = new History();
  readonly hints = new HintLedger({
    host: (node) => this.host(node),
    hasLost: (node) => this.#destroyedMs.has(node),
    setsLately: (keeper, place) => this.#ringWatch.setsLately(keeper, place),
    isOver: (record) => this.ends.isOver(record),
    violated: (kind, detail) => this.violated(kind, detail),
  });
  readonly #comparisons = new ComparisonLedger({
    host: (node) => this.host(node),
    keys: () => this.history.keys(),
    preferenceList: (key) => this.preferenceList(key),
    // An exchange uses the ring that was active when it started, which this checker cannot determine.
    isSpoilt: (node) => this.changesRing || this.#destroyedMs.has(node) || this.treeSpoilt.has(node),
    violated: (kind, detail) => this.violated(kind, detail),
    concurrent: () => this.marks.hit("anti-entropy merged concurrent copies"),
  });
  readonly ends: EndLedger = new EndLedger({
    hosts: () => this.hosts,
    nowMs: () => this.loop.nowMs,
    changesRing: () => this.changesRing,
    expires: () => this.scenario.expiry !== undefined,
    write: (id) => this.history.write(id),
    wasRetried: (id) => this.registry.wasRetried(id),
    violated: (kind, detail) => this.violated(kind, detail),
  });
  readonly seals = new SealLedger({
    timeMs: () => this.ends.timeMs,
    hosts: () => this.hosts,
    isOver: (record) => this.ends.isOver(record),
    violated: (kind, detail) => this.violated(kind, detail),
    changesRing: () => this.changesRing,
    destroyedAgoMs: ({ id }) => this.loop.nowMs - (this.#destroyedMs.get(id) ?? -Infinity),
    writtenAgain: () => this.marks.hit("key written after it was sealed"),
  });
  readonly rings = new RingLedger();
  readonly moves: MoveLedger;
  readonly #drops = new DropLedger({
    host: (node) => this.host(node),
    hasLost: (node) => this.#destroyedMs.has(node),
    ownersFor: (dropper, place) => [
      ...this.#ringWatch.setsLately(dropper, place).map((sets) => sets.flat()),
      ...this.#ownersOfPlace(place),
    ],
    violated: (kind, detail) => this.violated(kind, detail),
  });
  readonly losses: LossLedger = new LossLedger({
    hosts: () => this.hosts,
    host: (node) => this.host(node),
    keys: () => this.history.keys(),
    dotsOf: (key) => this.registry.all(key),
    preferenceList: (key) => this.preferenceList(key),
    hasLost: (node) => this.#destroyedMs.has(node),
    ringNow: () => this.servedRings()[0]?.node?.ring.hash() ?? "",
    isCalmSince: (durationMs) => this.isCalmSince(durationMs),
    isTreeSpoilt: (node) => this.treeSpoilt.has(node),
    violated: (kind, detail) => this.violated(kind, detail),
    checked: () => this.marks.hit("recovered copies checked"),
  });
  readonly claims = new ClaimChecker((detail) => this.violated("intact_node_excluded", detail));
  readonly #gossip = new GossipLedger();
  readonly #piles = new PileLedger((detail) => this.violated("latest_piled_up", detail));
  /**
   * Nodes that lost a row or have a corrupt leaf. Their Merkle trees are inconsistent until a scrub finishes.
   */
  readonly treeSpoilt = new Set<NodeId>();
  readonly violations: Violation[] = [];
  readonly #parts = new ChangeDeps();
  readonly #lateOrders = new LateOrders(this);
  readonly #ringWatch: RingWatch = new RingWatch(this);
  readonly #ids: readonly NodeId[];
  readonly #disturbedMs = new Map<NodeId, number>();
  readonly #destroyedMs = new Map<NodeId, number>();
  readonly #preferenceLists = new Map<string, PreferenceList>();
  readonly #convictions = new ConvictionChecker((kind, detail) => this.violated(kind, detail));
  #requestsUntilMs = 0;
  #onCommitting: (host: SimulatedHost, durationMs: number) => void = () => undefined;

  constructor(scenario: Scenario, trace: Trace, marks: CoverageMarks) {
    this.scenario = scenario;
    this.#ids = scenario.nodes.map(({ id }) => id);
    this.random = SeededRandom.ofSeed(scenario.seed);
    this.trace = trace;
    this.marks = marks;
    this.loop = new EventLoop(this.random);
    this.registry = new DotRegistry(
      () => this.loop.nowMs,
      ({ kind, detail }) => this.violated(kind, detail),
    );
    this.moves = new MoveLedger({
      ...scenario,
      host: (node) => this.host(node),
      keys: () => this.history.keys(),
      hasLost: (node) => this.#destroyedMs.has(node),
      violated: (kind, detail) => this.violated(kind, detail),
      checked: () => this.marks.hit("moved copies checked"),
    });
    this.network = new SimulatedNetwork(this.loop, this.random, scenario.weather, {
      sent: (from, to, message) => this.#sent(from, to, message),
      disturbed: (what, nodes) => {
        if (what === "connection lost" || what === "message lost or doubled") marks.hit(what);
        this.disturbed(what, nodes);
      },
      connected: (from, to) => {
        trace.line(this.loop.nowMs, `${from.slice(-2)} is connected to ${to.slice(-2)}`);
        this.#convictions.heard(this.host(from), to);
      },
      received: (from, to, message) => {
        this.#convictions.heard(this.host(to), from);
        this.claims.received(this.host(to), from, message);
      },
    });
    this.hosts = scenario.nodes.map((node) => this.#hostOf(node));
  }

  /** The keys of all workloads that run during fault injection. */
  get keys(): readonly string[] {
    const { keys, lwwKeys = [], outageKeys = [] } = this.scenario;
    return [...keys, ...lwwKeys, ...outageKeys];
  }

  get changesRing(): boolean {
    return this.scenario.spares !== undefined;
  }

  get hasSeals(): boolean {
    return this.scenario.restMs !== undefined;
  }

  /** Records that a node received a request and may work on it until `untilMs`. */
  requested(untilMs: number): void {
    this.#requestsUntilMs = Math.max(this.#requestsUntilMs, untilMs);
  }

  /** The time by which all requests, messages and pauses that have started so far are finished. */
  get settledAtMs(): number {
    const pausedUntilMs = this.hosts.map(({ incarnation }) => incarnation?.pausedUntilMs ?? 0);
    return Math.max(this.#requestsUntilMs, this.network.latestArrivalMs, ...pausedUntilMs);
  }

  onCommitting(handler: (host: SimulatedHost, durationMs: number) => void): void {
    this.#onCommitting = handler;
  }

  violated(kind: Violation["kind"], detail: string): void {
    this.trace.line(this.loop.nowMs, `VIOLATION ${kind}: ${detail}`);
    if (this.violations.length < 20) this.violations.push({ kind, atMs: this.loop.nowMs, detail });
  }

  /** Records an event that may cause these nodes to lose a message or miss a response. */
  disturbed(what: string, nodes: readonly NodeId[]): void {
    for (const node of nodes) this.#disturbedMs.set(node, this.loop.nowMs);
    this.trace.line(this.loop.nowMs, `${what}: ${nodes.map((node) => node.slice(-2)).join(" ")}`);
  }

  /**
   * Whether the node has been up, connected and intact since the given time, in which case any node that sent
   * it a request must have waited for the response.
   */
  isUndisturbedSince(node: NodeId, sinceMs: number): boolean {
    const pausedUntilMs = this.host(node).incarnation?.pausedUntilMs ?? Infinity;
    if ((this.#disturbedMs.get(node) ?? -1) >= sinceMs || pausedUntilMs >= sinceMs) return false;
    return this.#destroyedMs.get(node) === undefined && this.network.isReachable(node);
  }

  /** Whether all nodes have been up, connected and free of disruptions for this long. */
  isCalmSince(durationMs: number): boolean {
    const sinceMs = this.loop.nowMs - durationMs;
    return this.hosts.every(
      ({ id, incarnation }) =>
        (this.#disturbedMs.get(id) ?? -1) < sinceMs &&
        (incarnation?.pausedUntilMs ?? Infinity) < sinceMs &&
        this.network.isReachable(id),
    );
  }

  /** Whether every running node considers this node healthy. */
  isBelievedUp(node: NodeId): boolean {
    return this.hosts.every((host) => host.node?.membership.isHealthy(node) ?? true);
  }

  /**
   * Whether every running node counts this node's responses toward a quorum: it is not recovering and its
   * ring store is admitted.
   */
  isVoter(node: NodeId): boolean {
    const isAdmitted = this.host(node).node?.ring.mayAcknowledge() ?? true;
    return isAdmitted && this.hosts.every((host) => host.node?.recovery.isVoter(node) ?? true);
  }

  /** Called when the survivors of a lost majority have recovered the ring. */
  recovered(): void {
    this.marks.hit("ring recovered");
    this.moves.end();
  }

  /** Called just before a running host crashes, to mark its role in any membership change. */
  falls(host: SimulatedHost): void {
    if (this.changesRing) for (const mark of this.#parts.of(host, this.loop.nowMs)) this.marks.hit(mark);
  }

  /** Records that this host has lost some of its durable data. */
  destroyed(host: SimulatedHost): void {
    this.#destroyedMs.set(host.id, this.loop.nowMs);
    this.disturbed("copies destroyed", [host.id]);
  }

  /** The virtual time at which the node last lost data, or undefined if it never did. */
  destroyedMs(node: NodeId): number | undefined {
    return this.#destroyedMs.get(node);
  }

  /** Returns one host for each distinct active ring, newest ring first. */
  servedRings(): readonly SimulatedHost[] {
    const served = new Map<string, SimulatedHost>();
    for (const host of this.hosts) {
      const ring = host.node?.ring;
      if (ring?.current() !== undefined && !served.has(ring.hash())) served.set(ring.hash(), host);
    }
    return [...served.values()].sort((a, b) => compareRings(ringOf(b), ringOf(a)));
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
      const [latest] = this.servedRings();
      if (latest !== undefined) this.#preferenceLists.set(key, this.routesAt(latest, key).read);
    }
    let list = this.#preferenceLists.get(key);
    if (list === undefined) {
      const node = this.hosts.find((host) => host.node?.ring.current() !== undefined)?.node;
      if (node === undefined) throw new Error("no node that is up has a ring");
      const position = positionOf(bucketAndKey(key), simulatedHash);
      list = node.ring.preferenceList(partitionOf(position, this.scenario.partitions));
      this.#preferenceLists.set(key, list);
    }
    return list;
  }

  /** Returns the owners that receive writes for a key under each active ring. */
  ownerSets(key: string): (readonly NodeId[])[] {
    return this.servedRings().map((host) => this.routesAt(host, key).writeOwners);
  }

  /** Returns the vector clock and write IDs of a key that tombstone GC or expiry may have purged by now. */
  forgotten(key: string): { coverage: VectorClock; writes: Set<string> } {
    const { seals, ends } = this;
    const place = placeOfKey(key);
    return {
      coverage: join(seals.coverageAt(place), ends.coverageAt(place)),
      writes: new Set([...seals.writesAt(place), ...ends.writesAt(place)]),
    };
  }

  #ownersOfPlace(place: string): (readonly NodeId[])[] {
    const key = this.keys.find((each) => placeOfKey(each) === place);
    return key === undefined ? [] : this.ownerSets(key);
  }

  host(id: NodeId): SimulatedHost {
    return this.hosts.find((host) => host.id === id)!;
  }

  #hostOf({ id, zone }: Scenario["nodes"][number]): SimulatedHost {
    const { scenario, loop, network, registry, trace, marks } = this;
    const random = this.random.fork("host", id);
    const clock = random.fork("quartz");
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
      quartz: {
        rate: clock.between(1 - scenario.clockDrift, 1 + scenario.clockDrift),
        wallOffsetMs: clock.between(-5_000, 5_000),
      },
      maxPipeDelayMs: scenario.maxPipeDelayMs,
      observer: { event: (event) => this.#observed(id, event) },
      hooks: {
        wrote: (row) => {
          // A corrupt hint may be written back for its remaining owners.
          const record = soundRecord(row);
          if (record === undefined) return;
          registry.stored(record, Buffer.from(row.mine).toString());
          this.#piles.wrote(record);
        },
        committing: (durationMs) => {
          trace.line(loop.nowMs, `${id.slice(-2)} commits for ${durationMs.toFixed(3)} ms`);
          this.hints.committing(host, loop.nowMs);
          this.#onCommitting(host, durationMs);
        },
        commitFailed: () => {
          marks.hit("commit failed");
          trace.line(loop.nowMs, `a commit fails at ${id.slice(-2)}`);
        },
      },
    });
    host.disk.data.onSynced = (changes) => {
      if (this.hasSeals) this.seals.dataDurable(host, changes);
      this.#drops.dataDurable(host, changes);
      this.hints.dataDurable(host, changes, loop.nowMs);
      this.#comparisons.dataDurable(host, changes, loop.nowMs);
    };
    host.disk.hints.onSynced = (changes) => {
      markMarkers(host, changes, marks);
      if (this.hasSeals) this.seals.hintsDurable(host, changes);
      this.hints.hintsDurable(host, changes, loop.nowMs);
    };
    return host;
  }

  #sent(from: NodeId, to: NodeId, message: Uint8Array): void {
    this.trace.line(
      this.loop.nowMs,
      `${from.slice(-2)} -> ${to.slice(-2)} kind ${message[0]}, ${message.length} bytes`,
    );
    this.trace.bytes(message);
    if (message[0] !== KIND.reply && message[0] !== KIND.error) this.#convictions.asks(this.host(from), to);
    this.registry.sent(message);
    if (this.changesRing) this.#parts.sent(this.host(from), message, this.loop.nowMs);
    if (this.hasSeals && this.seals.sent(message)) this.#lateOrders.given(from, to);
    if (message[0] === KIND.forward) checkForwarded(this, from, message);
  }

  /** From now on, `by` routes around the peer and no longer waits for it. */
  #believedDown(by: NodeId, peer: NodeId, reason: string): void {
    this.disturbed(`believed down by ${by.slice(-2)}, ${reason}`, [peer]);
    if (reason === "silent") this.#convictions.convicted(this.host(by), peer);
  }

  #observed(id: NodeId, event: CoreEvent): void {
    this.trace.line(this.loop.nowMs, `${id.slice(-2)} ${event.kind}`);
    this.ends.look();
    markEvent(event, this.marks, this.scenario);
    if (event.kind === "fallback_used" && event.standInId === id) this.marks.hit("stand-in coordinated");
    if (event.kind === "peer_down") this.#believedDown(id, event.peerId as NodeId, event.reason);
    // The node was evicted from the ring, so it restarts with empty databases.
    if (event.kind === "data_abandoned") this.destroyed(this.host(id));
    this.claims.check(this.host(id), this.rings.everLost(id));
    if (event.kind === "recovery_started" || event.kind === "stale_data_detected") lossFound(this, id, event);
    if (event.kind === "recovery_finished") this.losses.recovered(id);
    if (event.kind === "anti_entropy_exchange_finished") this.#comparisons.exchanged(id, event, this.loop.nowMs);
    if (event.kind === "ring_installed" && this.rings.hasLost(id)) this.marks.hit("ring learnt from a peer");
    if (event.kind === "ring_installed" && this.changesRing) this.#ringWatch.installed(this.host(id));
    const wrong =
      event.kind === "ring_installed"
        ? this.rings.installed(id, event, event.hash)
        : event.kind === "gossip_finished"
          ? this.#gossip.look(this.host(id), this.#ids)
          : undefined;
    if (wrong !== undefined) this.violated(wrong.kind, wrong.detail);
  }
}

function ringOf({ node }: SimulatedHost): RingNumber {
  return node?.ring.current() ?? FORMED;
}

type Found = Extract<CoreEvent, { kind: "recovery_started" | "stale_data_detected" }>;

/**
 * I13, first half: only a node that actually lost data may detect a loss, because otherwise every restart
 * would remove a replica from read quorums. A node with stale data restarts without the affected databases,
 * and also without its ring store if data.db is among them.
 */
function lossFound(cluster: Cluster, id: NodeId, event: Found): void {
  if (event.kind === "stale_data_detected") {
    // checkers/false-claims.ts checks whether the node was allowed to do this.
    cluster.destroyed(cluster.host(id));
    if (event.databases.includes("data")) cluster.rings.lost(id);
  } else if (cluster.destroyedMs(id) !== undefined) cluster.marks.hit("loss found");
  else if (cluster.rings.everLost(id)) cluster.marks.hit("ring found lost");
  else if (!cluster.claims.excusesRecovery(cluster.host(id), event.reason))
    cluster.violated("loss_made_up", `${id.slice(-2)} lost nothing and is recovering: ${event.reason}`);
}

/** Clogs the links that carry purge requests, so that new writes can overtake a purge. */
class LateOrders {
  readonly #cluster: Cluster;
  #orders = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Must be called before the purge request is sent. */
  given(from: NodeId, to: NodeId): void {
    const { scenario, network, random, loop } = this.#cluster;
    const { maxLateSealsMs = 0 } = scenario;
    if (maxLateSealsMs === 0 || !network.isStormy) return;
    const heldMs = random.fork("order", ++this.#orders).between(0, maxLateSealsMs);
    network.clog(from, to, loop.nowMs + heldMs);
  }
}

/** Checks that a write is forwarded at most once, by the node that received it from the client. */
function checkForwarded(cluster: Cluster, from: NodeId, message: Uint8Array): void {
  const { operation, request } = decodeRequest(FORWARD, decodeEnvelope(message)).request.body;
  const write = cluster.history.write(request.requestId);
  if (operation === "get" || write === undefined || write.asked.has(from)) return;
  const detail = `${write.id} was handed on by ${from.slice(-2)}, which no client had asked`;
  cluster.violated("forwarded_twice", detail);
}
