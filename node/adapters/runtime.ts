import { createHmac, createSecretKey, hash, type KeyObject, randomFillSync, randomInt } from "node:crypto";
import { uptime } from "node:os";
import { performance } from "node:perf_hooks";
import { fromLatin1 } from "../core/codec/bytes.ts";
import type { Clock, Digester, Hash, Random, Timers } from "../core/ports/runtime.ts";
import type { ClusterSecret } from "./secret.ts";

/** The production implementations of the core's runtime ports: random numbers, hashes, timers and clocks. */

export class CryptoRandom implements Random {
  bytes(length: number): Uint8Array {
    return randomFillSync(new Uint8Array(length));
  }

  below(limit: number): number {
    return randomInt(limit);
  }
}

/** MD5, and HMAC-SHA-256 keyed with the cluster secret. */
export class KeyedHash implements Hash {
  readonly #secret: ClusterSecret;
  /** On Node.js 24, an HMAC takes about 20 µs with a raw key and 3 µs with a KeyObject. */
  readonly #keyObjects = new WeakMap<Uint8Array, KeyObject>();

  constructor(secret: ClusterSecret) {
    this.#secret = secret;
  }

  md5(bytes: Uint8Array): Uint8Array {
    return md5(bytes);
  }

  sha256(bytes: Uint8Array): Uint8Array {
    return first16Bytes(hash("sha256", bytes, "binary"));
  }

  mac(keyId: number, bytes: Uint8Array): Uint8Array | undefined {
    const rawKey = this.#secret.verificationKey(keyId)?.bytes;
    if (rawKey === undefined) return undefined;
    let key = this.#keyObjects.get(rawKey);
    if (key === undefined) this.#keyObjects.set(rawKey, (key = createSecretKey(rawKey)));
    return first16Bytes(createHmac("sha256", key).update(bytes).digest("binary"));
  }

  currentKeyId(): number {
    return this.#secret.current.id;
  }
}

export const md5Digester: Digester = { md5 };

function md5(bytes: Uint8Array): Uint8Array {
  return first16Bytes(hash("md5", bytes, "binary"));
}

/**
 * Takes the digest as a string with one character per byte. A Buffer would be allocated outside the heap,
 * which costs as much as hashing a kilobyte.
 */
function first16Bytes(digest: string): Uint8Array {
  return fromLatin1(digest.slice(0, 16));
}

/** The longest delay that setTimeout supports. A longer delay would fire immediately. */
const MAX_DELAY_MS = 2 ** 31 - 1;

/** Event loop timers. `soon` runs after the current iteration has read all ready sockets. */
export const nodeTimers: Timers = {
  after(delayMs, run) {
    const timer = setTimeout(run, Math.min(Math.max(0, delayMs), MAX_DELAY_MS));
    return () => clearTimeout(timer);
  },
  soon(run) {
    setImmediate(run);
  },
};

/**
 * Timers scoped to one incarnation of a node, which may restart within its process. None fires after `stop`.
 */
export class ScopedTimers implements Timers {
  #isStopped = false;

  after(delayMs: number, run: () => void): () => void {
    return nodeTimers.after(delayMs, () => this.#run(run));
  }

  soon(run: () => void): void {
    nodeTimers.soon(() => this.#run(run));
  }

  stop(): void {
    this.#isStopped = true;
  }

  #run(run: () => void): void {
    if (!this.#isStopped) run();
  }
}

/** performance.now() is relative to the start of its thread. Adding this offset makes all threads agree. */
const threadStartMs = Number(process.hrtime.bigint()) / 1e6 - performance.now();

/** The system's uptime has whole seconds on some platforms. */
const UPTIME_RESOLUTION_MS = 1_000;
const uptimeAtStartMs = 1_000 * uptime() - performance.now();
const suspensions = { totalMs: 0, wallAtStartMs: Date.now() - performance.now() };

/** The uptime counts suspensions, and ignores a clock that is set. It is slow to read, so only a jump of the wall clock does. */
function suspendedMs(): number {
  const wallAtStartMs = Date.now() - performance.now();
  if (Math.abs(wallAtStartMs - suspensions.wallAtStartMs) > UPTIME_RESOLUTION_MS) {
    suspensions.wallAtStartMs = wallAtStartMs;
    const totalMs = 1_000 * uptime() - performance.now() - uptimeAtStartMs;
    if (totalMs > suspensions.totalMs + UPTIME_RESOLUTION_MS) suspensions.totalMs = totalMs;
  }
  return suspensions.totalMs;
}

/** The system clocks. Monotonic time is consistent across the main thread and the storage threads. */
export const wallClock: Clock = {
  monotonicMs: () => threadStartMs + performance.now(),
  wallMs: () => Date.now(),
  suspendedMs,
};
