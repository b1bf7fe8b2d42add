import type { NodeId } from "../node-id.ts";

/**
 * What a message may overtake. "control" (gossip, ring) never waits behind data. "foreground" carries
 * requests. "bulk" carries repair and handoff, on a connection of its own.
 */
export type Lane = "control" | "foreground" | "bulk";

export type PeerEvent =
  | { kind: "connected"; peer: NodeId }
  /** Messages that were under way may or may not have arrived. */
  | { kind: "disconnected"; peer: NodeId };

/**
 * Delivers whole messages between members. A message can get lost, but is never corrupted. At best, messages
 * of the same lane arrive in order.
 */
export interface Transport {
  /** Queues a message. False, and nothing is sent, if the peer is not connected or its window is full. */
  send(to: NodeId, message: Uint8Array, lane: Lane): boolean;
  isConnected(peer: NodeId): boolean;
  /** One handler each, set once before the first event. The bytes belong to the handler. */
  onMessage(handler: (from: NodeId, message: Uint8Array, lane: Lane) => void): void;
  onPeer(handler: (event: PeerEvent) => void): void;
}

/** Questions about another node that people have asked this one (rpc/admin-queries.ts). */
export interface PassedQuestions {
  /** Undefined if no answer came in time, or if the peer does not know the question. Never rejects. */
  ask(peer: NodeId, question: string, timeoutMs: number): Promise<object | undefined>;
}

/** Undefined for a question that this node does not know. The answer contains only what JSON can. */
export type AnswerQuestion = (question: string) => Promise<object | undefined>;

/** What a peer said of itself in its hello: how it can be reached now, and what it runs. */
export interface PeerDescription {
  readonly id: NodeId;
  /** For people (node-id.ts). */
  readonly name: string;
  /** host:port of its peer listener. */
  readonly address: string;
  /** host:port of its client listener; empty if it did not say. */
  readonly clientAddress: string;
  readonly zone: string;
  /** Software version, for people. */
  readonly version: string;
  readonly connected: boolean;
}

export interface PeerDirectory {
  /** Every peer that said hello since this process started, connected or not, by id. Not this node. */
  peers(): readonly PeerDescription[];
  /** A node says that `peer` can be reached at `address` (host:port). Tried while it is not connected. */
  learn(peer: NodeId, address: string): void;
}
