import type { NodeId } from "../../../../node/core/node-id.ts";
import type {
  Priority,
  PeerDescription,
  PeerDirectory,
  PeerEvent,
  Transport,
} from "../../../../node/core/ports/transport.ts";
import { KIND } from "../../../../node/core/rpc/messages.ts";
import { isKnownTo } from "../../../../node/migrations/protocols.ts";
import type { EventLoop } from "./event-loop.ts";
import type { Incarnation } from "./incarnation.ts";
import type { SeededRandom } from "../../seeded-random.ts";

/** The simulated network: connections, latency, message loss and network partitions. */

/** The behavior of the network, chosen once per seed. */
export interface NetworkConditions {
  /**
   * "connections": as with TCP, messages are ordered within each priority and lost only along with their
   * connection.
   *
   * "datagrams": any message may be lost or reordered, and any except a forwarded request may be duplicated.
   * The core must remain safe under these conditions too.
   */
  readonly kind: "connections" | "datagrams";
  readonly minLatencyMs: number;
  readonly maxLatencyMs: number;
  /**
   * The probability that a message is delayed by up to `maxLatencyMs`. Other messages take about the minimum.
   */
  readonly jitter: number;
  readonly lossRate: number;
  readonly duplicateRate: number;
  /** The maximum bytes in flight per direction and priority. Beyond that, `send` returns false. */
  readonly windowBytes: number;
  readonly distances?: Distances | undefined;
  /** The nodes that speak an older protocol, as during a rolling upgrade. They run today's code otherwise. */
  readonly protocols?: Readonly<Record<NodeId, number>> | undefined;
}

/** Three sites, whose distance adds to the latency of every message between them. */
export interface Distances {
  /** 0, 1 or 2 for each node. */
  readonly sites: Readonly<Record<NodeId, number>>;
  /** Between sites 0 and 1, 0 and 2, and 1 and 2. */
  readonly roundTripsMs: readonly number[];
}

export interface NetworkHooks {
  sent(from: NodeId, to: NodeId, message: Uint8Array): void;
  /**
   * Called when a connection or a message is lost, after which the checkers must tolerate degraded responses.
   */
  disrupted(description: string, nodes: readonly NodeId[]): void;
  connected(from: NodeId, to: NodeId): void;
  /** Called when the process on `to` receives a message from `from`. */
  received(from: NodeId, to: NodeId, message: Uint8Array): void;
}

export class SimulatedNetwork {
  readonly #loop: EventLoop;
  readonly #random: SeededRandom;
  #conditions: NetworkConditions;
  readonly #hooks: NetworkHooks;
  readonly #endpoints = new Map<NodeId, Endpoint>();
  readonly #connections = new Map<string, Connection>();
  readonly #dialing = new Set<string>();
  /** Directed links that pass no messages. */
  readonly #blocked = new Set<string>();
  /** Directed links whose messages are delayed until the given time. */
  readonly #clogged = new Map<string, number>();
  readonly #links = new Map<string, Link>();
  readonly #holds = new Set<Hold>();
  #dials = 0;
  #latestArrivalMs = 0;
  #faultsEnabled = false;

  constructor(loop: EventLoop, random: SeededRandom, conditions: NetworkConditions, hooks: NetworkHooks) {
    this.#loop = loop;
    this.#random = random.fork("network");
    this.#conditions = conditions;
    this.#hooks = hooks;
  }

  /** Attaches a newly started process and connects it to every running node. */
  attach(incarnation: Incarnation, about: NodeDescription): Transport & PeerDirectory {
    const endpoint = new Endpoint(this, incarnation, about);
    for (const other of this.#endpoints.values()) {
      if (other.incarnation.nodeId === incarnation.nodeId) continue;
      const old = this.#connections.get(pairName(other.incarnation.nodeId, incarnation.nodeId));
      if (old !== undefined) this.#break(old, { soon: true });
      this.#dialLater(other.incarnation.nodeId, incarnation.nodeId);
    }
    this.#endpoints.set(incarnation.nodeId, endpoint);
    return endpoint;
  }

  /**
   * Detaches a dead process. Its peers receive a TCP reset immediately, except after a power loss, which they
   * notice only later.
   */
  detach(incarnation: Incarnation, { silently }: { silently: boolean }): void {
    for (const connection of this.#connections.values()) {
      if (connection.sides.get(incarnation.nodeId)?.incarnation === incarnation)
        this.#break(connection, { soon: !silently });
    }
  }

  /**
   * Enables message loss and duplication. They start out disabled so that the ring can be bootstrapped first.
   */
  enableFaults(): void {
    this.#faultsEnabled = true;
  }

  /** Disables message loss and duplication. Messages in flight are not affected. */
  disableFaults(): void {
    this.#faultsEnabled = false;
  }

  /** Caps the delay that is added to the minimum latency from now on. */
  limitLatency(maxMs: number): void {
    this.#conditions = { ...this.#conditions, maxLatencyMs: Math.min(this.#conditions.maxLatencyMs, maxMs) };
  }

  setDistances(distances: Distances | undefined): void {
    this.#conditions = { ...this.#conditions, distances };
  }

  get areFaultsEnabled(): boolean {
    return this.#faultsEnabled;
  }

  block(from: NodeId, to: NodeId): void {
    this.#blocked.add(linkName(from, to));
    this.#hooks.disrupted("link blocked", [from, to]);
    const connection = this.#connections.get(pairName(from, to));
    if (connection === undefined) return;
    const tcpTimeoutMs = this.#random.fork("patience", ++this.#dials).between(500, 6_000);
    this.#loop.after(tcpTimeoutMs, () => {
      if (this.isBlocked(from, to)) this.#break(connection, { soon: false });
    });
  }

  /** Blocks both directions and resets the connection, so that both nodes notice at once. */
  disconnect(left: NodeId, right: NodeId): void {
    this.#blocked.add(linkName(left, right)).add(linkName(right, left));
    const connection = this.#connections.get(pairName(left, right));
    if (connection !== undefined) this.#break(connection, { soon: true });
  }

  /** Undoes `disconnect`. */
  unblock(left: NodeId, right: NodeId): void {
    this.#blocked.delete(linkName(left, right));
    this.#blocked.delete(linkName(right, left));
  }

  heal(): void {
    for (const link of this.#blocked) this.#hooks.disrupted("link healed", link.split(" ") as NodeId[]);
    this.#blocked.clear();
    this.#clogged.clear();
    for (const connection of this.#connections.values()) this.#releaseStalled(connection);
  }

  /** Delays messages from `from` to `to` until at least `untilMs`. */
  clog(from: NodeId, to: NodeId, untilMs: number): void {
    this.#clogged.set(linkName(from, to), untilMs);
  }

  /**
   * Holds back the messages that match, and lets others overtake them. The result ends that, and sends them on the
   * connection that they were meant for.
   */
  hold(matches: Hold["matches"]): () => void {
    const hold: Hold = { matches, held: [] };
    this.#holds.add(hold);
    return () => this.#release(hold);
  }

  releaseAll(): void {
    for (const hold of this.#holds) this.#release(hold);
  }

  #release(hold: Hold): void {
    if (this.#holds.delete(hold))
      for (const [connection, packet] of hold.held) this.#sendInOrder(connection, packet);
  }

  send(from: Incarnation, to: NodeId, message: Uint8Array, priority: Priority): boolean {
    const connection = this.#connections.get(pairName(from.nodeId, to));
    if (connection === undefined || !isUsable(connection, from)) return false;
    if (!this.hasEndpoint(from.nodeId, to, message[0]!)) return false;
    const flow = connection.flow(to, priority);
    while (flow.leaving.length > 0 && flow.leaving[0]!.atMs <= this.#loop.nowMs)
      flow.bytes -= flow.leaving.shift()!.bytes;
    if (flow.bytes + message.length > this.#conditions.windowBytes && flow.bytes > 0) {
      this.#hooks.disrupted("window full", [from.nodeId, to]);
      return false;
    }
    flow.bytes += message.length;
    const payload = message.slice();
    this.#hooks.sent(from.nodeId, to, payload);
    const random = this.#nextMessageRandom(linkName(from.nodeId, to));
    const packet = { from: from.nodeId, to, priority, payload, random };
    const hold =
      this.#holds.size === 0
        ? undefined
        : [...this.#holds].find(({ matches }) => matches(from.nodeId, to, payload));
    if (hold !== undefined) hold.held.push([connection, packet]);
    else if (this.#conditions.kind === "datagrams" && this.#faultsEnabled)
      this.#sendDatagram(connection, packet);
    else this.#sendInOrder(connection, packet);
    return true;
  }

  /**
   * Returns the random stream for a link's next message, which is independent of the traffic on other links.
   */
  #nextMessageRandom(name: string): SeededRandom {
    let link = this.#links.get(name);
    if (link === undefined) this.#links.set(name, (link = { random: this.#random.fork(name), sent: 0 }));
    return link.random.fork(++link.sent);
  }

  isConnected(from: Incarnation, to: NodeId): boolean {
    const connection = this.#connections.get(pairName(from.nodeId, to));
    return connection !== undefined && isUsable(connection, from);
  }

  hasEndpoint(from: NodeId, to: NodeId, endpointId: number): boolean {
    return [from, to].every((node) => isKnownTo(this.#conditions.protocols?.[node] ?? Infinity, endpointId));
  }

  /** Whether this process and every other running one are connected, with no partition between them. */
  isReachable(node: NodeId): boolean {
    const self = this.#endpoints.get(node);
    if (self?.incarnation.alive !== true) return false;
    return [...this.#endpoints.values()].every(({ incarnation }) => {
      const other = incarnation.nodeId;
      if (other === node || !incarnation.alive) return true;
      if (this.isBlocked(node, other) || this.isBlocked(other, node)) return false;
      return this.isConnected(self.incarnation, other) && this.isConnected(incarnation, node);
    });
  }

  /** Whether some connection is broken but still considered open by at least one end. */
  get hasUnnoticedLoss(): boolean {
    return [...this.#connections.values()].some(({ broken, isClosed }) => broken && !isClosed);
  }

  /** The arrival time of the last message in flight. */
  get latestArrivalMs(): number {
    return this.#latestArrivalMs;
  }

  describe(node: NodeId): NodeDescription {
    return this.#endpoints.get(node)!.about;
  }

  #sendInOrder(connection: Connection, { from, to, priority, payload, random }: Packet): void {
    const flow = connection.flow(to, priority);
    flow.lastArrivalMs = Math.max(flow.lastArrivalMs + 1e-6, this.#arrival(from, to, random));
    this.#loop.at(flow.lastArrivalMs, () => {
      flow.bytes -= payload.length;
      if (this.isBlocked(from, to) || flow.stalled.length > 0) flow.stalled.push(payload);
      else this.#deliver(connection, { from, to, priority, payload });
    });
  }

  #sendDatagram(connection: Connection, { from, to, priority, payload, random }: Packet): void {
    // A forwarded request would be executed each time it arrives, so it is never duplicated, which TCP
    // guarantees too. A record may arrive twice because storing it is idempotent.
    const isIdempotent = payload[0] !== KIND.forward && payload[0] !== KIND["forward.6"];
    const isDuplicated = random.chance(this.#conditions.duplicateRate) && isIdempotent;
    const copies = random.chance(this.#conditions.lossRate) ? 0 : isDuplicated ? 2 : 1;
    if (copies !== 1) this.#hooks.disrupted("message lost or duplicated", [from, to]);
    const flow = connection.flow(to, priority);
    flow.leaving.push({ atMs: this.#loop.nowMs + this.#conditions.minLatencyMs, bytes: payload.length });
    for (let i = 0; i < copies; i++) {
      this.#loop.at(this.#arrival(from, to, random), () => {
        if (!this.isBlocked(from, to))
          this.#deliver(connection, { from, to, priority, payload: payload.slice() });
      });
    }
  }

  #arrival(from: NodeId, to: NodeId, random: SeededRandom): number {
    const { minLatencyMs, maxLatencyMs, jitter } = this.#conditions;
    const spread = random.chance(jitter) ? random.between(0, maxLatencyMs) : random.between(0, minLatencyMs);
    const cloggedUntilMs = this.#clogged.get(linkName(from, to)) ?? 0;
    const arrivalMs =
      Math.max(this.#loop.nowMs, cloggedUntilMs) + minLatencyMs + spread + this.#travelMs(from, to);
    this.#latestArrivalMs = Math.max(this.#latestArrivalMs, arrivalMs);
    return arrivalMs;
  }

  #travelMs(from: NodeId, to: NodeId): number {
    const { distances } = this.#conditions;
    if (distances === undefined) return 0;
    const [a, b] = [distances.sites[from]!, distances.sites[to]!];
    return a === b ? 0 : distances.roundTripsMs[a + b - 1]! / 2;
  }

  #deliver(connection: Connection, { from, to, priority, payload }: Omit<Packet, "random">): void {
    const side = connection.side(to);
    if (!side.open || !side.incarnation.alive) return;
    const receive = (): void => {
      if (!side.open) return;
      this.#hooks.received(from, to, payload);
      this.#endpoints.get(to)!.receive(from, payload, priority);
    };
    if (side.incarnation.pausedUntilMs > this.#loop.nowMs) this.#loop.after(0, receive, side.incarnation);
    else receive();
  }

  #releaseStalled(connection: Connection): void {
    for (const [to, side] of connection.sides) {
      const from = [...connection.sides.keys()].find((node) => node !== to)!;
      for (const priority of PRIORITIES) {
        const flow = connection.flow(to, priority);
        const stalled = flow.stalled.splice(0);
        if (connection.broken || !side.open) continue;
        flow.lastArrivalMs = Math.max(flow.lastArrivalMs, this.#loop.nowMs + 50);
        for (const payload of stalled) {
          flow.lastArrivalMs += 1e-6;
          this.#loop.at(flow.lastArrivalMs, () => this.#deliver(connection, { from, to, priority, payload }));
        }
      }
    }
  }

  isBlocked(from: NodeId, to: NodeId): boolean {
    return this.#blocked.has(linkName(from, to));
  }

  #break(connection: Connection, { soon }: { soon: boolean }): void {
    connection.broken = true;
    this.#hooks.disrupted("connection lost", [...connection.sides.keys()]);
    for (const [node, side] of connection.sides) {
      if (side.closing) continue;
      side.closing = true;
      const peer = [...connection.sides.keys()].find((other) => other !== node)!;
      const random = this.#random.fork("break", node, peer, ++this.#dials);
      const delayMs = soon ? random.skewed(0.05, 30) : random.between(20, 3_000);
      this.#loop.after(delayMs, () => this.#close(side, peer));
    }
  }

  #close(side: Side, peer: NodeId): void {
    const notify = (): void => {
      const wasOpen = side.open;
      side.open = false;
      if (wasOpen) this.#endpoints.get(side.incarnation.nodeId)!.peer({ kind: "disconnected", peer });
    };
    if (side.incarnation.alive) this.#loop.after(0, notify, side.incarnation);
    else side.open = false;
    this.#dialLater(side.incarnation.nodeId, peer);
  }

  #dialLater(left: NodeId, right: NodeId): void {
    const pair = pairName(left, right);
    if (this.#dialing.has(pair)) return;
    this.#dialing.add(pair);
    const delayMs = this.#random.fork("dial", ++this.#dials).skewed(1, 300);
    this.#loop.after(delayMs, () => {
      this.#dialing.delete(pair);
      this.#dial(left, right);
    });
  }

  #dial(left: NodeId, right: NodeId): void {
    const ends = [left, right].map((node) => this.#endpoints.get(node)!.incarnation);
    // A node that is down reconnects when it restarts.
    if (ends.some((end) => !end.alive)) return;
    const old = this.#connections.get(pairName(left, right));
    if (old !== undefined && !old.broken) return;
    const isPaused = ends.some((end) => end.pausedUntilMs > this.#loop.nowMs);
    if (
      (old !== undefined && !old.isClosed) ||
      isPaused ||
      this.isBlocked(left, right) ||
      this.isBlocked(right, left)
    ) {
      return this.#dialLater(left, right);
    }
    const connection = new Connection(ends[0]!, ends[1]!);
    this.#connections.set(pairName(left, right), connection);
    this.#notifyConnected(connection, left, right, 0);
    this.#notifyConnected(connection, right, left, this.#conditions.minLatencyMs);
  }

  #notifyConnected(connection: Connection, node: NodeId, peer: NodeId, delayMs: number): void {
    const side = connection.side(node);
    const notifyConnected = (): void => {
      if (side.closing || connection.broken) return;
      side.open = true;
      this.#hooks.connected(node, peer);
      this.#endpoints.get(node)!.peer({ kind: "connected", peer });
    };
    this.#loop.after(delayMs, notifyConnected, side.incarnation);
  }
}

/** One direction between two nodes. */
interface Link {
  readonly random: SeededRandom;
  sent: number;
}

const PRIORITIES: readonly Priority[] = ["control", "foreground", "bulk"];

interface Packet {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly priority: Priority;
  readonly payload: Uint8Array;
  readonly random: SeededRandom;
}

interface Hold {
  readonly matches: (from: NodeId, to: NodeId, message: Uint8Array) => boolean;
  readonly held: [Connection, Packet][];
}

/** The self-description that a node sends in its handshake. */
type NodeDescription = Omit<PeerDescription, "id" | "connected">;

/** One process's interface to the network. */
class Endpoint implements Transport, PeerDirectory {
  readonly incarnation: Incarnation;
  readonly about: NodeDescription;
  readonly #network: SimulatedNetwork;
  readonly #knownPeers = new Set<NodeId>();
  #onMessage: ((from: NodeId, message: Uint8Array, priority: Priority) => void) | undefined;
  #onPeer: ((event: PeerEvent) => void) | undefined;

  constructor(network: SimulatedNetwork, incarnation: Incarnation, about: NodeDescription) {
    this.#network = network;
    this.incarnation = incarnation;
    this.about = about;
  }

  send(to: NodeId, message: Uint8Array, priority: Priority): boolean {
    return this.#network.send(this.incarnation, to, message, priority);
  }

  /** A no-op, because `send` queues nothing. */
  flush(): void {}

  hasEndpoint(peer: NodeId, endpointId: number): boolean {
    return this.#network.hasEndpoint(this.incarnation.nodeId, peer, endpointId);
  }

  isConnected(peer: NodeId): boolean {
    return this.#network.isConnected(this.incarnation, peer);
  }

  onMessage(handler: (from: NodeId, message: Uint8Array, priority: Priority) => void): void {
    this.#onMessage = handler;
  }

  onPeer(handler: (event: PeerEvent) => void): void {
    this.#onPeer = handler;
  }

  peers(): readonly PeerDescription[] {
    const knownPeers = [...this.#knownPeers].sort();
    return knownPeers.map((id) => ({ id, ...this.#network.describe(id), connected: this.isConnected(id) }));
  }

  /** A no-op, because this network connects all nodes by ID and needs no addresses. */
  addAddress(): void {}

  receive(from: NodeId, message: Uint8Array, priority: Priority): void {
    this.#onMessage?.(from, message, priority);
  }

  peer(event: PeerEvent): void {
    if (event.kind === "connected") this.#knownPeers.add(event.peer);
    this.#onPeer?.(event);
  }
}

function isUsable(connection: Connection, from: Incarnation): boolean {
  const side = connection.side(from.nodeId);
  return side.incarnation === from && side.open;
}

/** One end of a connection, as seen by the process at that end. */
export interface Side {
  readonly incarnation: Incarnation;
  /** True between its "connected" and "disconnected" events. */
  open: boolean;
  /** The connection is broken, but the "disconnected" event has not been delivered yet. */
  closing: boolean;
}

/** The data in flight for one direction and priority. */
export interface Flow {
  bytes: number;
  /** Datagrams that still count toward `bytes`, in the order in which they leave the window. */
  readonly leaving: { readonly atMs: number; readonly bytes: number }[];
  lastArrivalMs: number;
  /**
   * Messages that wait for a network partition to heal. TCP retransmits them unless the connection breaks
   * first.
   */
  stalled: Uint8Array[];
}

/**
 * A connection between incarnations of two nodes. When it breaks, its messages are lost, and each end notices
 * after a delay.
 */
export class Connection {
  readonly sides: ReadonlyMap<NodeId, Side>;
  /** No new messages are delivered, and both ends are being notified. */
  broken = false;
  readonly #flows = new Map<NodeId, Map<Priority, Flow>>();

  constructor(left: Incarnation, right: Incarnation) {
    this.sides = new Map([left, right].map((incarnation) => [incarnation.nodeId, newSide(incarnation)]));
  }

  side(node: NodeId): Side {
    return this.sides.get(node)!;
  }

  flow(to: NodeId, priority: Priority): Flow {
    let flows = this.#flows.get(to);
    if (flows === undefined) this.#flows.set(to, (flows = new Map()));
    let flow = flows.get(priority);
    if (flow === undefined) {
      flow = { bytes: 0, leaving: [], lastArrivalMs: 0, stalled: [] };
      flows.set(priority, flow);
    }
    return flow;
  }

  /** Whether neither end can use the connection anymore. */
  get isClosed(): boolean {
    return this.broken && [...this.sides.values()].every((side) => !side.open || !side.incarnation.alive);
  }
}

function newSide(incarnation: Incarnation): Side {
  return { incarnation, open: false, closing: false };
}

function pairName(left: NodeId, right: NodeId): string {
  return left < right ? linkName(left, right) : linkName(right, left);
}

const linkNames = new Map<NodeId, Map<NodeId, string>>();

/**
 * Link names are interned, because a map lookup is faster with an existing string than with a new one that
 * must be hashed.
 */
function linkName(from: NodeId, to: NodeId): string {
  let names = linkNames.get(from);
  if (names === undefined) linkNames.set(from, (names = new Map()));
  let name = names.get(to);
  if (name === undefined) names.set(to, (name = `${from} ${to}`));
  return name;
}
