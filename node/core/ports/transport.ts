import type { NodeId } from "../node-id.ts";

/**
 * The priority of a message. "control" (gossip and ring messages) never waits behind data, "foreground"
 * carries client requests, and "bulk" carries repair and handoff on a separate connection.
 */
export type Priority = "control" | "foreground" | "bulk";

export type PeerEvent =
  | { kind: "connected"; peer: NodeId }
  /** Messages that were in flight may or may not have arrived. */
  | { kind: "disconnected"; peer: NodeId };

/**
 * Delivers messages between members. A message can be lost, but never truncated or corrupted. Ordering is
 * best-effort, and only among messages of the same priority.
 */
export interface Transport {
  /**
   * Queues a message. Returns false without sending it if the peer is disconnected, its send window is
   * full, or its version lacks the endpoint.
   */
  send(to: NodeId, message: Uint8Array, priority: Priority): boolean;
  /** Writes the queued messages now. For a sender that has already waited for the end of the event loop's iteration. */
  flush(): void;
  isConnected(peer: NodeId): boolean;
  /** False if the peer's version is known to lack the endpoint with this ID. */
  hasEndpoint(peer: NodeId, endpointId: number): boolean;
  /** Set each handler once, before the first event. The handler takes ownership of the bytes. */
  onMessage(handler: (from: NodeId, message: Uint8Array, priority: Priority) => void): void;
  onPeer(handler: (event: PeerEvent) => void): void;
}

/** Relays an administrator's query about another node to that node (rpc/admin-queries.ts). */
export interface AdminQueryRelay {
  /** Resolves to undefined on a timeout or if the peer does not support the query. Never rejects. */
  query(peer: NodeId, name: string, timeoutMs: number): Promise<object | undefined>;
}

/** Resolves to a JSON-serializable response, or to undefined if this node does not support the query. */
export type AdminQueryHandler = (name: string) => Promise<object | undefined>;

/** What a peer announced in its handshake: its current addresses and software version. */
export interface PeerDescription {
  readonly id: NodeId;
  /** The display name (node-id.ts). */
  readonly name: string;
  /** The host:port of its peer listener. */
  readonly address: string;
  /** The host:port of its client listener, or empty if it announced none. */
  readonly clientAddress: string;
  readonly zone: string;
  /** The software version, for display. */
  readonly version: string;
  readonly connected: boolean;
  /** Set while the peer keeps dialing, and is refused because it has no protocol in common with this node. */
  readonly isIncompatible?: boolean;
}

export interface PeerDirectory {
  /**
   * Every peer that has completed a handshake since this process started, connected or not, and every incompatible
   * one, ordered by ID.
   */
  peers(): readonly PeerDescription[];
  /**
   * Adds an address (host:port) that another node reported for `peer`. It is dialed while the peer is
   * disconnected.
   */
  addAddress(peer: NodeId, address: string): void;
}
