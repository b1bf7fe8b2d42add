import { hash, randomFillSync } from "node:crypto";
import { totalmem } from "node:os";
import { performance } from "node:perf_hooks";
import { allocate } from "../core/codec/slab.ts";
import { invariant } from "../core/errors.ts";
import type { Clock, Digester, Hash, Random, Timers } from "../core/ports/runtime.ts";
import type { ClusterSecret } from "./secret.ts";

const POOL_BYTES = 4096;
const LIMIT_MAX = 2 ** 32;

/**
 * The operating system's random bytes, fetched 4 KiB at a time. A call to it costs microseconds, and requests
 * need them often.
 * Invariant: each byte of the pool is used at most once.
 */
export class CryptoRandom implements Random {
  readonly #pool = new Uint8Array(POOL_BYTES);
  #used = POOL_BYTES;

  bytes(length: number): Uint8Array {
    if (length > POOL_BYTES / 4) return randomFillSync(new Uint8Array(length));
    const at = this.#take(length);
    return this.#pool.slice(at, at + length);
  }

  below(limit: number): number {
    invariant(
      Number.isInteger(limit) && limit >= 1 && limit <= LIMIT_MAX,
      `a limit from 1 to 2^32, not ${limit}`,
    );
    // Values in the last, incomplete range would make low results more likely: draw again.
    const usable = LIMIT_MAX - (LIMIT_MAX % limit);
    for (;;) {
      const value = this.#u32();
      if (value < usable) return value % limit;
    }
  }

  #u32(): number {
    const at = this.#take(4);
    const pool = this.#pool;
    return ((pool[at]! << 24) | (pool[at + 1]! << 16) | (pool[at + 2]! << 8) | pool[at + 3]!) >>> 0;
  }

  #take(length: number): number {
    if (this.#used + length > POOL_BYTES) {
      randomFillSync(this.#pool);
      this.#used = 0;
    }
    const at = this.#used;
    this.#used += length;
    return at;
  }
}

/**
 * MD5 and HMAC-SHA-256 under the cluster secret, for the core.
 * Intuition: HMAC is two hashes over a padded key and the text. Two one-shot hashes with keys that are padded
 * once are faster than createHmac. For 64 bytes on a loaded machine: 2.6 µs against 4.0 µs.
 */
export class KeyedHash implements Hash {
  readonly #secret: ClusterSecret;
  readonly #padded = new WeakMap<Uint8Array, PaddedKey>();

  constructor(secret: ClusterSecret) {
    this.#secret = secret;
  }

  md5(bytes: Uint8Array): Uint8Array {
    return md5(bytes);
  }

  mac(keyId: number, bytes: Uint8Array): Uint8Array | undefined {
    const key = this.#secret.verifying(keyId);
    if (key === undefined) return undefined;
    let padded = this.#padded.get(key.bytes);
    if (padded === undefined) {
      padded = padKey(key.bytes);
      this.#padded.set(key.bytes, padded);
    }
    return hmac(padded, bytes);
  }

  currentKeyId(): number {
    return this.#secret.current.id;
  }
}

interface PaddedKey {
  /** The inner padded key, with room for the text behind it. */
  readonly inner: Buffer;
  /** The outer padded key, with room for the inner hash behind it. */
  readonly outer: Buffer;
}

const BLOCK_BYTES = 64;
const DIGEST_BYTES = 32;
/** Longer texts get a buffer of their own. */
const TEXT_BYTES = 4096;

/** RFC 2104. */
function padKey(key: Uint8Array): PaddedKey {
  const short = key.length > BLOCK_BYTES ? hash("sha256", key, "buffer") : key;
  const inner = Buffer.alloc(BLOCK_BYTES + TEXT_BYTES, 0);
  const outer = Buffer.alloc(BLOCK_BYTES + DIGEST_BYTES, 0);
  for (let i = 0; i < BLOCK_BYTES; i++) {
    inner[i] = (short[i] ?? 0) ^ 0x36;
    outer[i] = (short[i] ?? 0) ^ 0x5c;
  }
  return { inner, outer };
}

function hmac(key: PaddedKey, bytes: Uint8Array): Uint8Array {
  let text: Uint8Array;
  if (bytes.length <= TEXT_BYTES) {
    key.inner.set(bytes, BLOCK_BYTES);
    text = key.inner.subarray(0, BLOCK_BYTES + bytes.length);
  } else {
    text = Buffer.concat([key.inner.subarray(0, BLOCK_BYTES), bytes]);
  }
  key.outer.write(hash("sha256", text, "binary"), BLOCK_BYTES, "binary");
  return first16(hash("sha256", key.outer, "binary"));
}

/**
 * For a kilobyte, the one-shot call costs a third of createHash. It is faster when it returns a latin1 string
 * instead of a Buffer.
 */
export function md5(bytes: Uint8Array): Uint8Array {
  return first16(hash("md5", bytes, "binary"));
}

/** The first 16 bytes of a hash. */
export function first16(latin1: string): Uint8Array {
  const bytes = allocate(16);
  for (let i = 0; i < 16; i++) bytes[i] = latin1.charCodeAt(i);
  return bytes;
}

export const md5Digester: Digester = { md5 };

/** The longest delay that setTimeout supports. A longer one fires at once. */
const DELAY_MS_MAX = 2 ** 31 - 1;

/** The event loop's timers. `soon` runs after this turn of the loop has read all sockets that are ready. */
export const nodeTimers: Timers = {
  after(delayMs, run) {
    const timer = setTimeout(run, Math.min(Math.max(0, delayMs), DELAY_MS_MAX));
    return () => clearTimeout(timer);
  },
  soon(run) {
    setImmediate(run);
  },
};

/** The timers of one life of a node. A process may see several lives. After `end` none of them runs. */
export class LifeTimers implements Timers {
  #isOver = false;

  after(delayMs: number, run: () => void): () => void {
    return nodeTimers.after(delayMs, () => this.#run(run));
  }

  soon(run: () => void): void {
    nodeTimers.soon(() => this.#run(run));
  }

  end(): void {
    this.#isOver = true;
  }

  #run(run: () => void): void {
    if (!this.#isOver) run();
  }
}

/** performance.now() counts from the start of its thread. With this offset, all threads agree. */
const threadStartMs = Number(process.hrtime.bigint()) / 1e6 - performance.now();

/** The machine's clocks. The monotonic time is the same in the storage threads and in the network thread. */
export const wallClock: Clock = {
  monotonicMs: () => threadStartMs + performance.now(),
  wallMs: () => Date.now(),
};

/**
 * The memory that this process may use: the limit of its control group (a container's, version 1 or 2), or
 * the machine's memory. The kernel kills a process that exceeds the limit of its control group.
 */
export function memoryLimitBytes(): number {
  const constrained = process.constrainedMemory();
  // 0 means that the limit is unknown. Without a limit, the number is larger than the machine's memory.
  return constrained > 0 ? Math.min(constrained, totalmem()) : totalmem();
}
