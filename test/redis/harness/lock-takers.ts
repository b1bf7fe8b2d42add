import { setTimeout as pause } from "node:timers/promises";
import type { Redis } from "ioredis";

const LEASE_MS = 3_000;

interface Lock {
  readonly key: string;
  /** When the lease of each holder ends at the earliest. */
  readonly holders: Set<{ readonly untilMs: number }>;
}

/**
 * Clients that take turns with SET NX PX and DEL. A DEL without an answer in time may take effect late, and
 * free the key of the next holder. That happens with Redis too. So all go on with another key then.
 */
export class LockTakers {
  readonly counts = { held: 0, refused: 0, failed: 0, keys: 1, twoAtOnce: 0 };
  #lock: Lock = { key: "lock-1", holders: new Set() };

  async takeTurn(client: Redis): Promise<void> {
    const lock = this.#lock;
    const own = { untilMs: performance.now() + LEASE_MS };
    const answer = await client.set(lock.key, "held", "PX", LEASE_MS, "NX").catch(() => "failed" as const);
    this.counts[answer === "OK" ? "held" : (answer ?? "refused")] += 1;
    if (answer !== "OK") return;
    lock.holders.add(own);
    const holders = [...lock.holders].filter(({ untilMs }) => untilMs > performance.now());
    if (lock === this.#lock && holders.length > 1) this.counts.twoAtOnce += 1;
    await pause(150);
    lock.holders.delete(own);
    const giveUp = (): void => {
      if (lock === this.#lock) this.#lock = { key: `lock-${++this.counts.keys}`, holders: new Set() };
    };
    const late = setTimeout(giveUp, Math.max(0, own.untilMs - performance.now()));
    await client.del(lock.key).catch(giveUp);
    clearTimeout(late);
  }
}
