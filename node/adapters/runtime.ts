import { createHmac, hash, randomFillSync, randomInt } from "node:crypto";
import { performance } from "node:perf_hooks";
import type { Clock, Digester, Hash, Random, Timers } from "../core/ports/runtime.ts";
import type { ClusterSecret } from "./secret.ts";

/** Cryptographically secure random numbers. */
export class CryptoRandom implements Random {
  bytes(length: number): Uint8Array {
    return randomFillSync(new Uint8Array(length));
  }

  below(limit: number): number {
    return randomInt(limit);
  }
}

/** MD5, and HMAC-SHA-256 under the cluster secret. */
export class KeyedHash implements Hash {
  readonly #secret: ClusterSecret;

  constructor(secret: ClusterSecret) {
    this.#secret = secret;
  }

  md5(bytes: Uint8Array): Uint8Array {
    return md5(bytes);
  }

  mac(keyId: number, bytes: Uint8Array): Uint8Array | undefined {
    const key = this.#secret.verifying(keyId);
    return key && first16Bytes(createHmac("sha256", key.bytes).update(bytes).digest());
  }

  currentKeyId(): number {
    return this.#secret.current.id;
  }
}

export const md5Digester: Digester = { md5 };

function md5(bytes: Uint8Array): Uint8Array {
  return first16Bytes(hash("md5", bytes, "buffer"));
}

/** Returns a plain Uint8Array, because the core relies on `slice` copying, which a Buffer's does not. */
function first16Bytes(digest: Buffer): Uint8Array {
  return new Uint8Array(digest.subarray(0, 16));
}

/** The longest delay that setTimeout supports. A longer one fires at once. */
const MAX_DELAY_MS = 2 ** 31 - 1;

/** The event loop's timers. `soon` runs after this turn of the loop has read all sockets that are ready. */
export const nodeTimers: Timers = {
  after(delayMs, run) {
    const timer = setTimeout(run, Math.min(Math.max(0, delayMs), MAX_DELAY_MS));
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
