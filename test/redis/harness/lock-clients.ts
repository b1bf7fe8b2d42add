import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { Redis } from "ioredis";

const LEASE_MS = 3_000;

/** Clients that contend for one lock with SET NX PX and DELIFEQ. */
export class LockClients {
  readonly counts = { held: 0, contended: 0, failed: 0, violations: 0 };
  /** The earliest time at which each holder's lease can expire. */
  readonly #holders = new Set<{ readonly untilMs: number }>();

  async tryLock(client: Redis): Promise<void> {
    const token = randomUUID();
    const lease = { untilMs: performance.now() + LEASE_MS };
    const reply = await client.set("lock", token, "PX", LEASE_MS, "NX").catch(() => "failed" as const);
    this.counts[reply === "OK" ? "held" : (reply ?? "contended")] += 1;
    if (reply !== "OK") return;
    this.#holders.add(lease);
    const holders = [...this.#holders].filter(({ untilMs }) => untilMs > performance.now());
    if (holders.length > 1) this.counts.violations += 1;
    await pause(150);
    this.#holders.delete(lease);
    // If this fails, the lease expires.
    await client.call("DELIFEQ", "lock", token).catch(() => undefined);
  }
}
