import type { AccessVersion } from "../auth/acl.ts";
import type { NodeId } from "../node-id.ts";
import type { Runtime } from "../ports/runtime.ts";
import type { PeerDirectory } from "../ports/transport.ts";
import type { RingState } from "../ring/preference-list.ts";
import { compareRings, departedOf, type Ring, type RingNumber } from "../ring/ring.ts";
import { empty, endpoint } from "../rpc/endpoint.ts";
import type { Rpc } from "../rpc/rpc.ts";
import type { NodeSettings } from "../settings.ts";
import {
  type Belief,
  type BeliefChange,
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
 * The members as this node sees them: what each says about itself (gossip), and whether it answers (failure
 * detector).
 *
 * Invariant: the belief that a member is down is local and changes no ring. It only decides which nodes are
 * asked now. What other nodes believe is shown to people and decides nothing here. So a wrong belief does not
 * spread.
 */
interface MembershipDeps extends Runtime {
  /** The part of this node's description that comes from its configuration. */
  readonly about: Pick<OwnDescription, "name" | "address" | "clientAddress" | "zone" | "software">;
  /** This node's own state. Asked each time that the node describes itself. */
  readonly condition: () => MemberCondition;
  /** True if this node keeps copies or hints, or does not know yet. Asked while it is not a member. */
  readonly keepsCopies: () => boolean;
  readonly ring: RingState & { peerConnected(id: NodeId): void; ringStore(): string | undefined };
  /** The access document of this node. */
  readonly access: { stamp(): AccessVersion | undefined; heard(): void };
  readonly rpc: Rpc;
  readonly health: HealthWatch;
  readonly directory: PeerDirectory;
  readonly settings: NodeSettings;
}

/** What is known about one other node. */
interface MemberView extends PeerHealth {
  /** Wall time at which the belief began; undefined if this process has not met the node. */
  readonly sinceWallMs: number | undefined;
  /** Undefined if nothing was heard about the node yet. */
  readonly entry: MemberEntry | undefined;
  /** Nodes that are healthy for this node, and that say that they believe it down; ascending. */
  readonly suspectedBy: readonly NodeId[];
}

export class Membership {
  readonly #parts: MembershipDeps;
  readonly #table: MemberTable;
  readonly #gossip: Gossip;
  /** The ids of the members of `#membersOf`. */
  #memberIds: ReadonlySet<NodeId> = new Set();
  #membersOf: Ring | undefined;
  readonly #startedMs: number;

  constructor(parts: MembershipDeps) {
    this.#parts = parts;
    const { self, clock, health } = parts;
    this.#startedMs = clock.monotonicMs();
    this.#table = new MemberTable(
      { self, incarnation: clock.wallMs(), isMember: (id) => this.isMember(id) },
      this.#describeSelf(),
    );
    this.#gossip = new Gossip({
      ...parts,
      table: this.#table,
      detector: health.detector,
      describeSelf: () => this.#describeSelf(),
      onEntries: () => parts.access.heard(),
    });
    parts.rpc.handle(PING, () => {});
  }

  start(): void {
    this.#parts.health.start(this.#parts.rpc);
    this.#gossip.start();
  }

  /** Pings the node now. */
  probe(id: NodeId): void {
    this.#parts.health.probe(id, this.#parts.rpc);
  }

  peerConnected(id: NodeId): void {
    this.#gossip.peerConnected(id);
  }

  /** Gossips with all connected peers now. */
  tellAll(): void {
    this.#gossip.tellAll();
  }

  /** True if the node is believed to answer; always true for this node. Costs a map access. */
  isHealthy(id: NodeId): boolean {
    return id === this.#parts.self || this.#parts.health.detector.isHealthy(id);
  }

  /** True if the node is asked after the others: it is slow, or says that it is stopping or lost data. */
  isSlow(id: NodeId): boolean {
    if (id === this.#parts.self) return false;
    if (this.#parts.health.detector.isSlow(id)) return true;
    const condition = this.#table.get(id)?.condition;
    return condition === "draining" || condition === "recovering";
  }

  /**
   * True if the node has said that it has this ring or a later one on its disk. From then on it refuses
   * requests that were planned by older rings (ring/ring.ts).
   */
  serves(id: NodeId, number: RingNumber): boolean {
    const ring = id === this.#parts.self ? this.#parts.ring.current() : this.#table.get(id)?.ring;
    return ring !== undefined && compareRings(ring, number) >= 0;
  }

  /**
   * How long this process has believed the node down; 0 if the node is healthy. The node may have been away
   * for longer, if it was already down when this process started. Also 0 while any healthy member does not
   * report it down: a departed node that is away for long loses its data, and one broken link must not cause that.
   */
  awayMs(id: NodeId): number {
    if (this.isHealthy(id)) return 0;
    const { self, ring } = this.#parts;
    const others = (ring.current()?.members ?? []).filter(
      (each) => each.id !== self && this.isHealthy(each.id),
    );
    const suspecting = this.#suspectedBy(id);
    if (others.some((each) => !suspecting.includes(each.id))) return 0;
    const { reason, sinceMs } = this.view(id);
    return this.#parts.clock.monotonicMs() - (reason === "never_connected" ? this.#startedMs : sinceMs);
  }

  /** Nodes that were heard of, members or not, this one included. They are not sorted. */
  known(): NodeId[] {
    return this.#table.entries().map(({ id }) => id);
  }

  /** What the node says about itself now; undefined if nothing was heard about it. */
  entry(id: NodeId): MemberEntry | undefined {
    if (id === this.#parts.self) this.#table.describeSelf(this.#describeSelf());
    return this.#table.get(id);
  }

  own(): MemberEntry {
    return this.#table.own();
  }

  /** The access documents of the other nodes that answer, as they say. */
  accessElsewhere(): { readonly node: NodeId; readonly stamp: AccessVersion }[] {
    const { self } = this.#parts;
    return this.#table
      .entries()
      .flatMap(({ id, access }) =>
        id === self || access === undefined || !this.isHealthy(id) ? [] : [{ node: id, stamp: access }],
      );
  }

  view(id: NodeId): MemberView {
    return {
      ...this.#parts.health.describe(id),
      entry: this.#table.get(id),
      suspectedBy: this.#suspectedBy(id),
    };
  }

  /** Asked for every entry that arrives. Searching all members each time would cost their square a round. */
  isMember(id: NodeId): boolean {
    const ring = this.#parts.ring.current();
    if (ring === undefined) return false;
    if (this.#membersOf !== ring) {
      this.#membersOf = ring;
      this.#memberIds = new Set(ring.members.map((member) => member.id));
    }
    return this.#memberIds.has(id);
  }

  #suspectedBy(id: NodeId): NodeId[] {
    const suspecting = this.#table.entries().filter(({ id: author, down }) => {
      return author !== this.#parts.self && down.includes(id) && this.isHealthy(author);
    });
    return suspecting.map((entry) => entry.id).sort();
  }

  #describeSelf(): OwnDescription {
    const ring = this.#parts.ring.current();
    const members = ring?.members ?? [];
    const down = [...members.map(({ id }) => id), ...departedOf(ring)].filter((id) => !this.isHealthy(id));
    const condition = members.length === 0 ? "no_ring" : this.#parts.condition();
    return {
      ...this.#parts.about,
      condition,
      down: down.sort().slice(0, MAX_DOWN),
      features: [],
      ringStore: this.#parts.ring.ringStore(),
      ring: ring && { generation: ring.generation, epoch: ring.epoch },
      keepsCopies: this.isMember(this.#parts.self) ? undefined : this.#parts.keepsCopies(),
      access: this.#parts.access.stamp(),
    };
  }
}

const PING = endpoint("gossip.ping", empty, empty, "control");

/** A later answer still counts as a sign of life. Only the caller has stopped waiting. */
const PROBE_TIMEOUT_MS = 1_000;

const EVENT = { up: "peer_up", slow: "peer_slow", down: "peer_down" } as const satisfies Record<
  Belief,
  string
>;

/**
 * Drives the failure detector: gives it its ticks, sends the probes that it asks for, and reports what it
 * concludes. One timer serves all peers.
 *
 * A probe is a control message. The peer's network thread answers it alone. So a probe overtakes data on its
 * way, and waits for no disk.
 */
export class HealthWatch {
  readonly detector: FailureDetector;
  readonly #parts: Runtime;
  readonly #recoveredHandlers: ((peer: NodeId) => void)[] = [];
  /** Wall time at which the belief about a peer began, for people. */
  readonly #sinceWallMs = new Map<NodeId, number>();

  constructor(parts: Runtime) {
    this.#parts = parts;
    this.detector = new FailureDetector({
      nowMs: () => parts.clock.monotonicMs(),
      onChange: (change) => this.#changed(change),
    });
  }

  /** Runs until the process ends. */
  start(rpc: Rpc): void {
    this.detector.start();
    this.#tickLater(rpc);
  }

  #tickLater(rpc: Rpc): void {
    const { timers, observer } = this.#parts;
    timers.after(DETECTOR.tickMs, () => {
      const { probe, stalledMs } = this.detector.tick();
      if (stalledMs > 0) observer.event({ kind: "node_stalled", durationMs: stalledMs });
      for (const peer of probe) this.probe(peer, rpc);
      this.#tickLater(rpc);
    });
  }

  probe(peer: NodeId, rpc: Rpc): void {
    void rpc.call(peer, PING, undefined, { timeoutMs: PROBE_TIMEOUT_MS });
  }

  /** `handler` gets each peer that was believed down, stayed connected, and is heard again. */
  onRecovered(handler: (peer: NodeId) => void): void {
    this.#recoveredHandlers.push(handler);
  }

  /** `sinceWallMs`: when the belief began; undefined if this process has not met the peer. */
  describe(peer: NodeId): PeerHealth & { readonly sinceWallMs: number | undefined } {
    return { ...this.detector.health(peer), sinceWallMs: this.#sinceWallMs.get(peer) };
  }

  #changed({ peer, before, belief, reason, sinceMs }: BeliefChange): void {
    const { clock, observer } = this.#parts;
    this.#sinceWallMs.set(peer, clock.wallMs());
    const previousStateMs = before.reason === "never_connected" ? 0 : sinceMs - before.sinceMs;
    observer.event({ kind: EVENT[belief], peerId: peer, reason, before: before.reason, previousStateMs });
    const isBack = before.belief === "down" && belief !== "down";
    // A new connection has its own event.
    if (!isBack || before.reason === "disconnected" || before.reason === "never_connected") return;
    for (const handler of this.#recoveredHandlers) handler(peer);
  }
}
