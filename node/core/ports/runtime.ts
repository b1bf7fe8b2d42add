import { toHex } from "../codec/bytes.ts";
import type { NodeId } from "../node-id.ts";
import type { Observer } from "./events.ts";

/**
 * Ports for time, randomness, hashing, threads and small files. The core has no other access to them, which
 * is what lets the simulator run it deterministically.
 */

export interface Clock {
  /** Milliseconds since an arbitrary origin. It never goes backwards, so use it for deadlines and delays. */
  monotonicMs(): number;
  /**
   * Milliseconds since the Unix epoch. It can jump, so decisions use cluster time
   * (membership/cluster-clock.ts).
   */
  wallMs(): number;
  /** For how long the machine is known to have been suspended so far, which the monotonic clock does not count. */
  suspendedMs?(): number;
}

export interface Random {
  /** Returns `length` unpredictable bytes. */
  bytes(length: number): Uint8Array;
  /** Returns a uniformly distributed integer in [0, limit). */
  below(limit: number): number;
}

/** Returns 64 random bits as 16 hex digits. */
export function generateId(random: Random): string {
  return toHex(random.bytes(8));
}

/** The part of `Hash` that needs no secret, which is all that storage threads get. */
export interface Digester {
  /**
   * Returns 16 bytes. Used for ring positions and record digests, and offers no protection against an
   * attacker.
   */
  md5(bytes: Uint8Array): Uint8Array;
}

export interface Hash extends Digester {
  /** Returns the first 16 bytes of the SHA-256. Used where a client may try to cause a collision. */
  sha256(bytes: Uint8Array): Uint8Array;
  /**
   * Returns the first 16 bytes of the HMAC-SHA-256 under the key `keyId`, or undefined if that key is unknown
   * or was retired more than 30 days ago.
   */
  mac(keyId: number, bytes: Uint8Array): Uint8Array | undefined;
  /** The ID (0–255) of the current signing key. */
  currentKeyId(): number;
}

export type CancelTimer = () => void;

export interface Timers {
  /** Calls `run` once after `delayMs` (≥ 0), unless the timer is canceled first. */
  after(delayMs: number, run: () => void): CancelTimer;
  /** Calls `run` at the end of this event loop iteration, after pending events. Used to flush batches. */
  soon(run: () => void): void;
}

/** The runtime of a node. Every component receives all of it, plus its named dependencies (node.ts). */
export interface Runtime {
  /** This node's ID. */
  readonly self: NodeId;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly hash: Hash;
  readonly observer: Observer;
  /** Multiplies the fixed timeouts of every component; see `NodeSettings.timeoutScale`. */
  readonly timeoutScale: number;
}

/**
 * One end of a bidirectional channel between the main thread and a storage thread. Delivery is ordered and
 * reliable while both ends are alive. A message must come from `ByteWriter`. Its buffer may be transferred, so the sender
 * must not use it again.
 */
export interface MessagePipe {
  post(message: Uint8Array): void;
  /** Sets the only handler. Call it once. */
  onMessage(handler: (message: Uint8Array) => void): void;
}

/**
 * Stores the ring document and this node's Paxos votes durably. It is separate from the data so that losing
 * one does not lose the other. A new store is durably initialized with `newRingStore`
 * (reconfig/ring-store.ts) before the node starts.
 */
export interface RingStore {
  /** Returns the bytes that were last saved. */
  load(): Uint8Array;
  /** Replaces the content atomically. Resolves when it is durable. */
  save(bytes: Uint8Array): Promise<void>;
}

/** Stores the ACL durably (auth/acl-replicator.ts). */
export interface AclStore {
  /** Returns the last saved bytes, or undefined if none were ever saved. Throws if they are corrupt or lost. */
  load(): Uint8Array | undefined;
  /** Replaces the content atomically. Resolves when it is durable. */
  save(bytes: Uint8Array): Promise<void>;
}

/**
 * Stores the log of what peers have acknowledged to this node (repair/recovery/ack-log.ts). It is a separate
 * small file so that it survives the loss of the databases. Losing only this file is harmless.
 */
export interface AckLogStore {
  /** Returns undefined if the file is missing or unreadable. */
  load(): Uint8Array | undefined;
  /** Replaces the entire file. It may reject, in which case the next call tries again. */
  save(bytes: Uint8Array): Promise<void>;
}
