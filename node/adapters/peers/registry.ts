import type { Socket } from "node:net";
import type { Log } from "../../../common/log.ts";
import { formatHostAndPort, isWildcard } from "../../config/values.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { PeerDescription } from "../../core/ports/transport.ts";
import type { HandshakeRejection, Hello } from "../../core/rpc/handshake.ts";
import { newPeerCounters, type PeerCounters, type PeerLink } from "./connection.ts";
import { parsePeerAddress, type PeerAddress } from "./dialer.ts";

/**
 * Tracks which peers are connected and decides which may connect.
 *
 * Two nodes may dial each other simultaneously, so the node with the lower ID arbitrates: it keeps the first
 * foreground connection that it admits and rejects the others. The node with the higher ID accepts that
 * choice, because the lower one has already dropped any older connection. Whichever node dialed the
 * foreground connection also dials the bulk connection.
 *
 * Invariant: each peer has at most one foreground and one bulk connection, both to the same incarnation.
 * While a process with a given identity is alive, a second process with that identity is rejected.
 */
export interface Peer {
  readonly id: NodeId;
  hello: Hello;
  address: string;
  foreground: PeerLink | undefined;
  bulk: PeerLink | undefined;
  bulkTimer: NodeJS.Timeout | undefined;
  /** When the peer was last connected. Meaningful only while it is disconnected. */
  lastSeenMs: number;
  readonly counters: PeerCounters;
}

export class PeerRegistry {
  readonly #self: NodeId;
  readonly #log: Log;
  readonly #maxPeers: number;
  readonly #peers = new Map<NodeId, Peer>();
  /** Slots reserved for outbound connections that the peer has not accepted yet. */
  readonly #reserved = new Map<NodeId, Socket>();
  /** The peers that were refused for their protocol, and when that last happened. At most `maxPeers`. */
  readonly #incompatible = new Map<NodeId, { readonly hello: Hello; readonly refusedMs: number }>();
  #descriptions: readonly PeerDescription[] | undefined;

  constructor(self: NodeId, maxPeers: number, log: Log) {
    this.#self = self;
    this.#maxPeers = maxPeers;
    this.#log = log;
  }

  get(id: NodeId): Peer | undefined {
    return this.#peers.get(id);
  }

  all(): Iterable<Peer> {
    return this.#peers.values();
  }

  /** Admits or rejects an authenticated peer. May reserve the peer's slot if this node dialed. */
  admit(peerHello: Hello, socket: Socket, dialed: boolean): HandshakeRejection | undefined {
    const peer = this.#peers.get(peerHello.nodeId);
    const live = peer?.foreground;
    if (live !== undefined && live.peer.incarnation !== peerHello.incarnation)
      return this.#rejectDuplicate(live, peerHello, socket);
    if (peerHello.channel === "bulk") {
      const hasForeground = live !== undefined && live.dialed === dialed;
      return hasForeground
        ? undefined
        : { code: "no_session", reason: "bulk connection has no matching foreground connection" };
    }
    if (peer === undefined && this.#peers.size >= this.#maxPeers) {
      return { code: "busy", reason: `limit of ${this.#maxPeers} peers reached` };
    }
    if (this.#self > peerHello.nodeId) return undefined;
    if (live !== undefined || this.#reserved.has(peerHello.nodeId)) {
      // The peer may have lost the existing connection even though it still appears open here.
      live?.challenge(() => {});
      return { code: "already_connected", reason: "already connected" };
    }
    if (dialed) this.#reserved.set(peerHello.nodeId, socket);
    return undefined;
  }

  /** Releases any slot reserved for `socket` once its handshake has ended, successfully or not. */
  release(id: NodeId, socket: Socket): void {
    if (this.#reserved.get(id) === socket) this.#reserved.delete(id);
  }

  /** Stores a connected peer's hello. Returns the peer, and its previous address if that has changed. */
  record(peerHello: Hello, socket: Socket): { peer: Peer; previousAddress: PeerAddress | undefined } {
    this.invalidateDescriptions();
    this.#incompatible.delete(peerHello.nodeId);
    const address = reachableAddress(peerHello.address, socket);
    const existing = this.#peers.get(peerHello.nodeId);
    if (existing !== undefined) {
      const previousAddress = existing.address === address ? undefined : parsePeerAddress(existing.address);
      existing.hello = peerHello;
      existing.address = address;
      return { peer: existing, previousAddress };
    }
    const peer: Peer = {
      id: peerHello.nodeId,
      hello: peerHello,
      address,
      foreground: undefined,
      bulk: undefined,
      bulkTimer: undefined,
      lastSeenMs: performance.now(),
      counters: newPeerCounters(),
    };
    this.#peers.set(peer.id, peer);
    return { peer, previousAddress: undefined };
  }

  /**
   * Evicts non-members that have been disconnected for longer than `afterMs`, to make room for other peers.
   */
  evictStale(afterMs: number, isMember: (id: NodeId) => boolean): void {
    const monotonicMs = performance.now();
    for (const { id, foreground, lastSeenMs } of this.#peers.values()) {
      if (foreground !== undefined || monotonicMs - lastSeenMs <= afterMs || isMember(id)) continue;
      this.#peers.delete(id);
      this.invalidateDescriptions();
    }
  }

  /** Lists a peer that has no protocol in common with this node, so that the status does not report it as dead. */
  recordIncompatible(hello: Hello): void {
    const id = hello.nodeId;
    if (id === this.#self || this.#peers.get(id)?.foreground !== undefined) return;
    if (!this.#incompatible.has(id) && this.#incompatible.size >= this.#maxPeers) return;
    this.#incompatible.set(id, { hello, refusedMs: performance.now() });
    this.invalidateDescriptions();
  }

  /** Forgets the incompatible peers that have not dialed for `afterMs`, because they may have stopped. */
  expireIncompatible(afterMs: number): void {
    for (const [id, { refusedMs }] of this.#incompatible) {
      if (performance.now() - refusedMs <= afterMs) continue;
      this.#incompatible.delete(id);
      this.invalidateDescriptions();
    }
  }

  invalidateDescriptions(): void {
    this.#descriptions = undefined;
  }

  descriptions(): readonly PeerDescription[] {
    this.#descriptions ??= [
      ...this.#peers
        .values()
        .filter(({ id }) => !this.#incompatible.has(id))
        .map(({ hello, address, foreground }) => describe(hello, address, foreground !== undefined)),
      ...this.#incompatible
        .values()
        .map(({ hello }) => ({ ...describe(hello, hello.address, false), isIncompatible: true })),
    ].sort((a, b) => (a.id < b.id ? -1 : 1));
    return this.#descriptions;
  }

  #rejectDuplicate(live: PeerLink, peerHello: Hello, socket: Socket): HandshakeRejection {
    const remote = `${socket.remoteAddress ?? "?"}:${socket.remotePort ?? 0}`;
    const liveRemote = live.remote;
    // Often the older process has just died and its connection only appears open. If it responds, both are
    // alive.
    live.challenge(() => {
      this.#log({
        level: "error",
        event: "peer_duplicate_identity",
        message:
          `two processes claim to be ${nodeName(peerHello.nodeId)}: ${liveRemote} and ${remote}; rejected ` +
          "the latter",
        action:
          "they are running on copies of the same data directory; stop one and give it an empty directory",
        throttleBy: peerHello.nodeId,
        peerId: peerHello.nodeId,
        existing: { remote: liveRemote, address: live.peer.address, incarnation: live.peer.incarnation },
        rejected: { remote, address: peerHello.address, incarnation: peerHello.incarnation },
      });
    });
    return {
      code: "duplicate_identity",
      reason: `node ${peerHello.nodeId} is already connected from ${liveRemote}; retry if that process has just died`,
    };
  }
}

function describe(hello: Hello, address: string, connected: boolean): PeerDescription {
  const { nodeId: id, name, clientAddress, zone, version } = hello;
  return { id, name, address, clientAddress, zone, version, connected };
}

/** If a peer advertises a wildcard address, substitutes the host that its connection comes from. */
function reachableAddress(advertised: string, socket: Socket): string {
  const address = parsePeerAddress(advertised);
  if (address === undefined || !isWildcard(address.host) || socket.remoteAddress === undefined)
    return advertised;
  return formatHostAndPort({ host: socket.remoteAddress, port: address.port });
}
