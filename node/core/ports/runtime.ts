import { toHex } from "../codec/bytes.ts";
import type { NodeId } from "../node-id.ts";
import type { Observer } from "./events.ts";

/** The core gets the time only from here: adapters read the machine's clocks, the simulator has its own. */
export interface Clock {
  /** Milliseconds since an arbitrary origin; never runs backwards. For deadlines and delays. */
  monotonicMs(): number;
  /** Milliseconds since 1970; may jump. Decisions use cluster time (membership/cluster-clock.ts). */
  wallMs(): number;
}

export interface Random {
  /** `length` unpredictable bytes. */
  bytes(length: number): Uint8Array;
  /** A uniform integer in [0, limit). */
  below(limit: number): number;
}

/** 64 random bits as 16 hex digits. */
export function drawId(random: Random): string {
  return toHex(random.bytes(8));
}

/** The part of `Hash` that needs no secret. Storage threads have only this part. */
export interface Digester {
  /** 16 bytes. For positions on the ring and digests of records. It does not protect against an attacker. */
  md5(bytes: Uint8Array): Uint8Array;
}

export interface Hash extends Digester {
  /**
   * Keyed hash (HMAC-SHA-256, first 16 bytes) under the secret named `keyId`. Undefined if that key is
   * unknown, or was retired more than 30 days ago.
   */
  mac(keyId: number, bytes: Uint8Array): Uint8Array | undefined;
  /** The id (0–255) of the key that new tags are made with. */
  currentKeyId(): number;
}

export type CancelTimer = () => void;

export interface Timers {
  /** Runs `run` once, `delayMs` (≥ 0) from now, unless cancelled before. */
  after(delayMs: number, run: () => void): CancelTimer;
  /** Runs `run` once, after the events that already wait: at the end of this tick. Batches are cut here. */
  soon(run: () => void): void;
}

/** The runtime of a node. Components receive all of it, and their collaborators by name (node.ts). */
export interface Runtime {
  /** This node's own id. */
  readonly self: NodeId;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly hash: Hash;
  readonly observer: Observer;
}

/**
 * One end of a two-way pipe between the network thread and a storage thread. It keeps order, and loses
 * nothing while both ends live. The sender gives the bytes away (they are transferred, not cloned) and must
 * not use them again.
 */
export interface MessagePipe {
  post(message: Uint8Array): void;
  /** One handler, set once. */
  onMessage(handler: (message: Uint8Array) => void): void;
}

/**
 * Stores the ring document and this node's votes durably, apart from the data: losing one must not lose the
 * other. A new store begins with the bytes of `newRingStore` (reconfig/ring-store.ts). They are on
 * stable storage before the node starts.
 */
export interface RingStore {
  /** The bytes that were saved last. */
  load(): Uint8Array;
  /** Resolves when the bytes are on stable storage. The old ones survive a crash in the middle. */
  save(bytes: Uint8Array): Promise<void>;
}

/** Stores the access document durably (auth/acl-replicator.ts). */
export interface AccessStore {
  /** The bytes that were saved last. Undefined if there were none. Throws if they are damaged. */
  load(): Uint8Array | undefined;
  /** Resolves when the bytes are on stable storage. The old ones survive a crash in the middle. */
  save(bytes: Uint8Array): Promise<void>;
}

/**
 * A small file for what peers acknowledged to this node (repair/recovery/ack-log.ts). It is apart from the
 * databases, so that it is not lost with them. Losing only this file harms nothing.
 */
export interface AcknowledgementStore {
  /** Undefined if there is no file, or if it cannot be read. */
  load(): Uint8Array | undefined;
  /** Replaces the whole file. May reject; a later call tries again. */
  save(bytes: Uint8Array): Promise<void>;
}
