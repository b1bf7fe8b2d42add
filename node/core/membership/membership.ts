import type { AccessVersion } from "../auth/acl-document.ts";
import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { PeerDirectory } from "../ports/transport.ts";
import type { RingView } from "../ring/preference-list.ts";
import {
  compareRings,
  departedOf,
  isForgotten,
  type Ring,
  type RingVersion,
  survivorsOf,
} from "../ring/ring.ts";
import { empty, endpoint } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import type { NodeSettings } from "../settings.ts";
import {
  type PeerStatus,
  type PeerStatusChange,
  DETECTOR,
  FailureDetector,
  type PeerHealth,
} from "./failure-detector.ts";
import { Gossip } from "./gossip.ts";
import {
  MAX_DOWN,
  type MemberCondition,
  type MemberEntry,
  MemberTable,
  type OwnDescription,
} from "./member-table.ts";

/**
 * This node's view of the members: what each reports about itself (gossip) and whether it responds (failure
 * detector).
 *
 * Invariant: marking a member down is a local decision that affects only request routing and never changes the ring.
 * Other nodes' suspicions are displayed to administrators but do not affect routing here, so a false positive does not
 * spread. Reports of slow nodes do affect it once several nodes agree, because they only change the order in which
 * nodes are tried.
 */

interface MembershipDeps extends Runtime {
  /** The part of this node's description that comes from its configuration. */
  readonly about: Pick<OwnDescription, "name" | "address" | "clientAddress" | "zone" | "software">;
  /** This node's current state. Called whenever the node describes itself. */
  readonly condition: () => MemberCondition;
  /** True if this node has data or hints, or does not know yet. Called only while it is not a member. */
  readonly holdsData: () => boolean;
  /** See `MemberEntry`. Called only while this node has a ring. */
  readonly isSettled: () => boolean;
  readonly ring: RingView & { peerConnected(id: NodeId): void; ringStore(): string | undefined };
  /** This node's ACL replicator. */
  readonly access: { version(): AccessVersion | undefined; onGossip(): void };
  readonly rpc: Rpc;
  readonly health: HealthMonitor;
  readonly directory: PeerDirectory;
  readonly settings: NodeSettings;
}

/** "responses" means that only the node's peers find it slow, as with a lack of CPU or a bad link. */
type Slowness = "stuck_disk" | "disk" | "responses";

/** What this node knows about another node. */
interface MemberView extends PeerHealth {
  /** The wall time at which the status was set, or undefined if the node has never connected. */
  readonly sinceWallMs: number | undefined;
  /** Undefined if no entry has been received for the node yet. */
  readonly entry: MemberEntry | undefined;
  /** The locally healthy nodes that report this one as down, sorted by ID. */
  readonly suspectedBy: readonly NodeId[];
  /** Why the members agree that it is slow, or undefined if they do not. */
  readonly slowness: Slowness | undefined;
}

export class Membership {
  readonly #deps: MembershipDeps;
  readonly #table: MemberTable;
  readonly #gossip: Gossip;
  /** The cached member IDs of `#cachedRing`. */
  #memberIds: ReadonlySet<NodeId> = new Set();
  #cachedRing: Ring | undefined;
  readonly #startedMs: number;
  /** Updated in each gossip round, and when entries arrive. */
  #agreedSlow = new Map<NodeId, Slowness>();

  constructor(deps: MembershipDeps) {
    this.#deps = deps;
    const { self, clock, health } = deps;
    this.#startedMs = clock.monotonicMs();
    this.#table = new MemberTable(
      { self, incarnation: clock.wallMs(), isMember: (id) => this.isMember(id) },
      this.#describeSelf(),
    );
    this.#gossip = new Gossip({
      ...deps,
      table: this.#table,
      detector: health.detector,
      describeSelf: () => this.#describeSelf(),
      onRound: () => this.#updateAgreedSlow(),
      onEntries: () => {
        this.#updateAgreedSlow();
        deps.access.onGossip();
      },
    });
    deps.rpc.handle(PING, () => {});
  }

  start(): void {
    this.#deps.health.start(this.#deps.rpc);
    this.#gossip.start();
  }

  probe(id: NodeId): void {
    this.#deps.health.probe(id, this.#deps.rpc);
  }

  /** See `PeerLatencies.roundTripMs`. */
  roundTripMs(id: NodeId): number {
    return this.#deps.health.detector.latency.roundTripMs(id);
  }

  peerConnected(id: NodeId): void {
    this.#gossip.peerConnected(id);
  }

  /** Gossips with all connected peers now. */
  gossipNow(): void {
    this.#gossip.gossipNow();
  }

  /** Whether the node is neither marked down nor forgotten; always true for this node. Takes constant time. */
  isHealthy(id: NodeId): boolean {
    const { self, health, ring } = this.#deps;
    return id === self || (health.detector.isHealthy(id) && !isForgotten(ring.current(), id));
  }

  /** For how long this process has run without a stall and with no member or departed node marked down. */
  allHealthyMs(): number {
    const { self, ring, health } = this.#deps;
    const current = ring.current();
    const peers = [...(current?.members ?? []).map(({ id }) => id), ...departedOf(current)].filter(
      (id) => id !== self,
    );
    return Math.min(
      health.detector.stallFreeMs(),
      ...peers.map((id) => (this.isHealthy(id) ? health.detector.healthyMs(id) : 0)),
    );
  }

  /**
   * Whether the node should be tried last, because it is slow or reports that it is draining or recovering. This node
   * itself is slow if the other members agree that it is, or while its disk is late (`isDiskLate`).
   */
  isSlow(id: NodeId): boolean {
    const { self, health } = this.#deps;
    if (this.#agreedSlow.has(id)) return true;
    if (id === self) return health.isDiskLate();
    if (health.detector.isSlow(id)) return true;
    const condition = this.#table.get(id)?.condition;
    return condition === "draining" || condition === "recovering";
  }

  /**
   * Whether the node has reported that it has persisted this ring version or a later one. From then on, it
   * rejects requests that were planned with older rings (`fence` in ring/ring.ts).
   */
  hasRing(id: NodeId, version: RingVersion): boolean {
    const ring = id === this.#deps.self ? this.#deps.ring.current() : this.#table.get(id)?.ring;
    return ring !== undefined && compareRings(ring, version) >= 0;
  }

  /** Whether the ring is stable, and every node has reported that it has only the rows that it owns in that ring. */
  isRingSettled(ring: Ring): boolean {
    const isSettled = (id: NodeId): boolean => {
      const entry = this.#table.get(id);
      return entry?.isSettled === true && entry.ring !== undefined && compareRings(entry.ring, ring) === 0;
    };
    return (
      ring.change === null &&
      survivorsOf(ring).every(({ id }) => isSettled(id)) &&
      departedOf(ring).every(isSettled)
    );
  }

  /**
   * How long this process has had the node marked down, or 0 if it is healthy. The real downtime may be
   * longer if the node was already down when this process started. Also 0 unless every healthy member reports
   * it as down: a departed node that stays down for long is evicted, and one broken link must not cause that.
   */
  downMs(id: NodeId): number {
    if (this.isHealthy(id)) return 0;
    const { self, ring } = this.#deps;
    const others = (ring.current()?.members ?? []).filter(
      (each) => each.id !== self && this.isHealthy(each.id),
    );
    const reportsDown = (member: NodeId): boolean => {
      const down = this.#table.get(member)?.down ?? [];
      // A full list says nothing about the IDs after its last one.
      return down.includes(id) || (down.length === MAX_DOWN && id > down.at(-1)!);
    };
    if (!others.every((each) => reportsDown(each.id))) return 0;
    const { reason, sinceMs } = this.view(id);
    return this.#deps.clock.monotonicMs() - (reason === "never_connected" ? this.#startedMs : sinceMs);
  }

  /** All nodes in the member table, unsorted, including non-members and this node. */
  known(): NodeId[] {
    return this.#table.entries().map(({ id }) => id);
  }

  /** The node's current gossip entry, or undefined if none has been received. */
  entry(id: NodeId): MemberEntry | undefined {
    if (id === this.#deps.self) this.#table.describeSelf(this.#describeSelf());
    return this.#table.get(id);
  }

  own(): MemberEntry {
    return this.#table.own();
  }

  /** The ACL versions that healthy peers advertise. */
  peerAclVersions(): { readonly node: NodeId; readonly version: AccessVersion }[] {
    const { self } = this.#deps;
    return this.#table
      .entries()
      .flatMap(({ id, access }) =>
        id === self || access === undefined || !this.isHealthy(id) ? [] : [{ node: id, version: access }],
      );
  }

  view(id: NodeId): MemberView {
    return {
      ...this.#deps.health.describe(id),
      entry: this.#table.get(id),
      suspectedBy: this.#suspectedBy(id),
      slowness: this.#agreedSlow.get(id),
    };
  }

  /** Called for every incoming entry, so a linear search would make each gossip round quadratic. */
  isMember(id: NodeId): boolean {
    const ring = this.#deps.ring.current();
    if (ring === undefined) return false;
    if (this.#cachedRing !== ring) {
      this.#cachedRing = ring;
      this.#memberIds = new Set(ring.members.map((member) => member.id));
    }
    return this.#memberIds.has(id);
  }

  /**
   * A single report does not make a node slow, because the fault may be the reporter's. Most of the other healthy
   * members must agree. If the node reports its own disk as slow, one of them is enough, because only the nodes that
   * write to that disk can notice. A node that reports a stuck disk needs no confirmation.
   */
  #updateAgreedSlow(): void {
    const members = this.#table.entries().filter(({ id }) => this.isMember(id) && this.isHealthy(id));
    const reports = new Map<NodeId, number>();
    for (const { slow = [] } of members) for (const id of slow) reports.set(id, (reports.get(id) ?? 0) + 1);
    const agreed = new Map<NodeId, Slowness>();
    for (const [id, count] of reports) {
      if (count < 2) continue;
      if (this.#table.get(id)?.slow?.includes(id) === true) agreed.set(id, "disk");
      else if (count > (members.length - 1) / 2) agreed.set(id, "responses");
    }
    for (const { id, isDiskStuck } of members) if (isDiskStuck === true) agreed.set(id, "stuck_disk");
    this.#agreedSlow = agreed;
  }

  #suspectedBy(id: NodeId): NodeId[] {
    const suspecting = this.#table.entries().filter(({ id: author, down }) => {
      return author !== this.#deps.self && down.includes(id) && this.isHealthy(author);
    });
    return suspecting.map((entry) => entry.id).sort();
  }

  #describeSelf(): OwnDescription {
    const ring = this.#deps.ring.current();
    const members = ring?.members ?? [];
    const down = [...members.map(({ id }) => id), ...departedOf(ring)].filter((id) => !this.isHealthy(id));
    const condition = members.length === 0 ? "no_ring" : this.#deps.condition();
    const { slowPeers, hasSlowDisk, seesOverload } = this.#deps.health.detector.latency.report();
    const slow = hasSlowDisk ? [this.#deps.self, ...slowPeers] : slowPeers;
    return {
      ...this.#deps.about,
      condition,
      down: down.sort().slice(0, MAX_DOWN),
      ...(slow.length > 0 && { slow: slow.sort().slice(0, MAX_DOWN) }),
      ...(this.#deps.health.isDiskStuck() && { isDiskStuck: true }),
      ...(seesOverload && { seesOverload }),
      features: [],
      ringStore: this.#deps.ring.ringStore(),
      ring: ring && { generation: ring.generation, epoch: ring.epoch },
      holdsData: this.isMember(this.#deps.self) ? undefined : this.#deps.holdsData(),
      isSettled: ring && this.#deps.isSettled(),
      access: this.#deps.access.version(),
    };
  }
}

const PING = endpoint("gossip.ping", empty, empty, "control");

/** A response after the timeout still counts as a sign of life; only the caller has stopped waiting. */
const PROBE_TIMEOUT_MS = 1_000;
const STUCK_DISK_MS = 5_000;

const EVENT = { up: "peer_up", slow: "peer_slow", down: "peer_down" } as const satisfies Record<
  PeerStatus,
  string
>;

interface HealthMonitorDeps extends Runtime {
  readonly oldestWriteAgeMs: () => number;
}

/**
 * Drives the failure detector: supplies its ticks, sends its probes and reports its status changes. One timer
 * serves all peers.
 *
 * A probe is a control message that the peer's main thread handles by itself, so it bypasses queued data
 * and never waits for the disk.
 */
export class HealthMonitor {
  readonly detector: FailureDetector;
  readonly #deps: HealthMonitorDeps;
  readonly #recoveredHandlers: ((peer: NodeId) => void)[] = [];
  /** The wall time at which each peer's status was set, for display. */
  readonly #sinceWallMs = new Map<NodeId, number>();

  constructor(deps: HealthMonitorDeps) {
    this.#deps = deps;
    this.detector = new FailureDetector({
      monotonicMs: () => deps.clock.monotonicMs(),
      wallMs: () => deps.clock.wallMs(),
      timeoutScale: deps.timeoutScale,
      oldestWriteAgeMs: deps.oldestWriteAgeMs,
      onChange: (change) => this.#onStatusChange(change),
    });
  }

  /** Runs until the process exits. */
  start(rpc: Rpc): void {
    this.detector.start();
    this.#scheduleTick(rpc);
  }

  #scheduleTick(rpc: Rpc): void {
    const { timers, observer } = this.#deps;
    timers.after(DETECTOR.tickMs, () => {
      const { probe, stalledMs } = this.detector.tick();
      if (stalledMs > 0) observer.event({ kind: "node_stalled", durationMs: stalledMs });
      for (const peer of probe) this.probe(peer, rpc);
      this.#scheduleTick(rpc);
    });
  }

  probe(peer: NodeId, rpc: Rpc): void {
    void rpc.call(peer, PING, undefined, { timeoutMs: PROBE_TIMEOUT_MS * this.#deps.timeoutScale });
  }

  /** Whether a write has waited for this node's disk for so long that a peer would count as late. */
  isDiskLate(): boolean {
    return this.#deps.oldestWriteAgeMs() > this.detector.latency.lateMs("replicate");
  }

  isDiskStuck(): boolean {
    return this.#deps.oldestWriteAgeMs() > STUCK_DISK_MS * this.#deps.timeoutScale;
  }

  /** Calls `handler` for each peer that was marked down and recovers without having disconnected. */
  onRecovered(handler: (peer: NodeId) => void): void {
    this.#recoveredHandlers.push(handler);
  }

  /** `sinceWallMs` is when the status was set, or undefined if the peer has never connected. */
  describe(peer: NodeId): PeerHealth & { readonly sinceWallMs: number | undefined } {
    return { ...this.detector.health(peer), sinceWallMs: this.#sinceWallMs.get(peer) };
  }

  #onStatusChange({ peer, before, status, reason, sinceMs }: PeerStatusChange): void {
    const { clock, observer } = this.#deps;
    this.#sinceWallMs.set(peer, clock.wallMs());
    const previousStateMs = before.reason === "never_connected" ? 0 : sinceMs - before.sinceMs;
    observer.event({
      kind: EVENT[status],
      peerId: peer,
      reason,
      previousReason: before.reason,
      previousStateMs,
    });
    const hasRecovered = before.status === "down" && status !== "down";
    // A new connection is reported through its own event.
    if (!hasRecovered || before.reason === "disconnected" || before.reason === "never_connected") return;
    for (const handler of this.#recoveredHandlers) handler(peer);
  }
}
