import { setTimeout as pause } from "node:timers/promises";
import type { Redis } from "ioredis";

const LEASE_MS = 3_000;

interface Lock {
  readonly key: string;
  /** The earliest time at which each holder's lease can expire. */
  readonly holders: Set<{ readonly untilMs: number }>;
}

/**
 * Clients that contend for a lock with SET NX PX and DEL. A DEL that times out may take effect late and
 * release the next holder's lock, as it would with Redis, so in that case all clients move on to a new key.
 */
export class LockClients {
  readonly counts = { held: 0, contended: 0, failed: 0, keys: 1, violations: 0 };
  #lock: Lock = { key: "lock-1", holders: new Set() };

  async tryLock(client: Redis): Promise<void> {
    const lock = this.#lock;
    const lease = { untilMs: performance.now() + LEASE_MS };
    const reply = await client.set(lock.key, "held", "PX", LEASE_MS, "NX").catch(() => "failed" as const);
    this.counts[reply === "OK" ? "held" : (reply ?? "contended")] += 1;
    if (reply !== "OK") return;
    lock.holders.add(lease);
    const holders = [...lock.holders].filter(({ untilMs }) => untilMs > performance.now());
    if (lock === this.#lock && holders.length > 1) this.counts.violations += 1;
    await pause(150);
    lock.holders.delete(lease);
    const abandonKey = (): void => {
      if (lock === this.#lock) this.#lock = { key: `lock-${++this.counts.keys}`, holders: new Set() };
    };
    const leaseTimer = setTimeout(abandonKey, Math.max(0, lease.untilMs - performance.now()));
    await client.del(lock.key).catch(abandonKey);
    clearTimeout(leaseTimer);
  }
}
