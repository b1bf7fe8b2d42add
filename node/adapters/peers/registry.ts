import type { Socket } from "node:net";
import type { Log } from "../../../common/log.ts";
import { formatHostAndPort, isWildcard } from "../../config/config.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { PeerDescription } from "../../core/ports/transport.ts";
import type { HandshakeRefusal, Hello } from "../../core/rpc/handshake.ts";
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
  seenMs: number;
  readonly counters: PeerCounters;
}

export class PeerRegistry {
  readonly #self: NodeId;
  readonly #log: Log;
  readonly #maxPeers: number;
  readonly #peers = new Map<NodeId, Peer>();
  /** Slots reserved for outbound connections that the peer has not accepted yet. */
  readonly #reserved = new Map<NodeId, Socket>();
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
  admit(theirs: Hello, socket: Socket, dialled: boolean): HandshakeRefusal | undefined {
    const peer = this.#peers.get(theirs.nodeId);
    const live = peer?.foreground;
    if (live !== undefined && live.peer.incarnation !== theirs.incarnation)
      return this.#refuseDuplicate(live, theirs, socket);
    if (theirs.lane === "bulk") {
      const partner = live !== undefined && live.dialled === dialled;
      return partner
        ? undefined
        : { code: "no_session", reason: "no foreground connection of yours to go with it" };
    }
    if (peer === undefined && this.#peers.size >= this.#maxPeers) {
      return { code: "busy", reason: `this node knows ${this.#maxPeers} peers already` };
    }
    if (this.#self > theirs.nodeId) return undefined;
    if (live !== undefined || this.#reserved.has(theirs.nodeId)) {
      // The peer may have lost the existing connection even though it still appears open here.
      live?.challenge(() => {});
      return { code: "already_connected", reason: "you are connected to this node already" };
    }
    if (dialled) this.#reserved.set(theirs.nodeId, socket);
    return undefined;
  }

  /** Releases any slot reserved for `socket` once its handshake has ended, successfully or not. */
  release(id: NodeId, socket: Socket): void {
    if (this.#reserved.get(id) === socket) this.#reserved.delete(id);
  }

  /** Stores a connected peer's hello. Returns the peer, and its previous address if that has changed. */
  record(theirs: Hello, socket: Socket): { peer: Peer; addressBefore: PeerAddress | undefined } {
    this.changed();
    const address = reachableAddress(theirs.address, socket);
    const known = this.#peers.get(theirs.nodeId);
    if (known !== undefined) {
      const addressBefore = known.address === address ? undefined : parsePeerAddress(known.address);
      known.hello = theirs;
      known.address = address;
      return { peer: known, addressBefore };
    }
    const peer: Peer = {
      id: theirs.nodeId,
      hello: theirs,
      address,
      foreground: undefined,
      bulk: undefined,
      bulkTimer: undefined,
      seenMs: performance.now(),
      counters: newPeerCounters(),
    };
    this.#peers.set(peer.id, peer);
    return { peer, addressBefore: undefined };
  }

  /**
   * Evicts non-members that have been disconnected for longer than `afterMs`, to make room for other peers.
   */
  forgetGone(afterMs: number, isMember: (id: NodeId) => boolean): void {
    const nowMs = performance.now();
    for (const { id, foreground, seenMs } of this.#peers.values()) {
      if (foreground !== undefined || nowMs - seenMs <= afterMs || isMember(id)) continue;
      this.#peers.delete(id);
      this.changed();
    }
  }

  changed(): void {
    this.#descriptions = undefined;
  }

  descriptions(): readonly PeerDescription[] {
    this.#descriptions ??= [...this.#peers.values()].map(describe).sort((a, b) => (a.id < b.id ? -1 : 1));
    return this.#descriptions;
  }

  #refuseDuplicate(live: PeerLink, theirs: Hello, socket: Socket): HandshakeRefusal {
    const remote = `${socket.remoteAddress ?? "?"}:${socket.remotePort ?? 0}`;
    const liveRemote = live.remote;
    // Often the older process has just died and its connection only appears open. If it responds, both are
    // alive.
    live.challenge(() => {
      this.#log({
        level: "error",
        event: "peer_duplicate_identity",
        message: `two processes are ${nodeName(theirs.nodeId)}: ${liveRemote} and ${remote}, which was refused`,
        advice: "they run on copies of one data directory: stop one and give it an empty directory",
        throttleBy: theirs.nodeId,
        peerId: theirs.nodeId,
        older: { remote: liveRemote, address: live.peer.address, incarnation: live.peer.incarnation },
        refused: { remote, address: theirs.address, incarnation: theirs.incarnation },
      });
    });
    return {
      code: "duplicate_identity",
      reason: `another process, ${liveRemote}, is node ${theirs.nodeId}; if it has just died, try again`,
    };
  }
}

function describe(peer: Peer): PeerDescription {
  const { name, clientAddress, zone, version } = peer.hello;
  const connected = peer.foreground !== undefined;
  return { id: peer.id, name, address: peer.address, clientAddress, zone, version, connected };
}

/** If a peer advertises a wildcard address, substitutes the host that its connection comes from. */
function reachableAddress(advertised: string, socket: Socket): string {
  const address = parsePeerAddress(advertised);
  if (address === undefined || !isWildcard(address.host) || socket.remoteAddress === undefined)
    return advertised;
  return formatHostAndPort({ host: socket.remoteAddress, port: address.port });
}
