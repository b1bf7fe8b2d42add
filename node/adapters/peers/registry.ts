import type { Socket } from "node:net";
import type { Log } from "../../../common/log.ts";
import { formatHostAndPort, isWildcard } from "../../config/config.ts";
import { type NodeId, nodeName } from "../../core/node-id.ts";
import type { PeerDescription } from "../../core/ports/transport.ts";
import type { HandshakeRefusal, Hello } from "../../core/rpc/handshake.ts";
import { newPeerCounters, type PeerCounters, type PeerLink } from "./connection.ts";
import { parsePeerAddress, type PeerAddress } from "./dialer.ts";

/**
 * Which peers are connected, and which may connect.
 * Intuition: two nodes may dial each other at the same time. Of each pair, the node with the lower id
 * decides. It keeps the first foreground connection that it gives a place, and refuses the others. The node
 * with the higher id accepts that decision, because the lower one has already let go of any older connection.
 * The node that dialled the foreground connection also dials bulk.
 * Invariant: each peer has at most one foreground and one bulk connection, both with the same incarnation of
 * it. While a process with some identity is alive, a second process with that identity is refused.
 */
export interface Peer {
  readonly id: NodeId;
  hello: Hello;
  address: string;
  foreground: PeerLink | undefined;
  bulk: PeerLink | undefined;
  bulkTimer: NodeJS.Timeout | undefined;
  /** When the peer was last connected. Valid only while it is not. */
  seenMs: number;
  readonly counters: PeerCounters;
}

export class PeerRegistry {
  readonly #self: NodeId;
  readonly #log: Log;
  readonly #maxPeers: number;
  readonly #peers = new Map<NodeId, Peer>();
  /** Places reserved for connections that this node dialled, and that the peer has not accepted yet. */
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

  /** Refuses a proven peer if there is no place for it. May reserve the place if this node dialled. */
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
      // The peer may have lost its connection, although it still looks open from here.
      live?.challenge(() => {});
      return { code: "already_connected", reason: "you are connected to this node already" };
    }
    if (dialled) this.#reserved.set(theirs.nodeId, socket);
    return undefined;
  }

  /** The handshake on `socket` has ended, with or without success. */
  release(id: NodeId, socket: Socket): void {
    if (this.#reserved.get(id) === socket) this.#reserved.delete(id);
  }

  /** Stores what a connected peer says about itself. Returns it, and its old address if that has changed. */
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

  /** Removes peers that are not members and were not connected for `afterMs`. They make room for others. */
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
    // Often the older process has just died, and only its connection looks open. If it answers, there are
    // two.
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

/** If a peer advertises "every interface", its address is the one that its packets come from. */
function reachableAddress(advertised: string, socket: Socket): string {
  const address = parsePeerAddress(advertised);
  if (address === undefined || !isWildcard(address.host) || socket.remoteAddress === undefined)
    return advertised;
  return formatHostAndPort({ host: socket.remoteAddress, port: address.port });
}
