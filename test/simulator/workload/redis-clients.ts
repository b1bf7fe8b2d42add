import type { ClientKeyOperation } from "../../../node/core/coordinator/key-operations.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { hasClockJumped } from "../checkers/expiry.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { bucketAndKey, LWW_PREFIX } from "./bucket.ts";
import { callNode } from "./client-link.ts";
import { inBursts, type Workload } from "./workload.ts";

/** The workloads of Redis clients, which send conditional writes through random nodes and never retry. */

const COUNTER = `${LWW_PREFIX}-counter`;
/** Increment `i` adds 4^i, and the total must fit into 64 bits. */
const INCREMENTS_PER_BURST = 15;
const FINAL_TIMEOUT_MS = 8_000;

/**
 * Increments a counter. Whichever owners act as the first, an acknowledged increment must count once, a rejected
 * one never, and any other at most once. Each must also see the increments that the ones before it saw.
 */
export class RedisCounter implements Workload {
  readonly #cluster: Cluster;
  /** For each increment, how often it may count. */
  readonly #allowedCounts: (readonly number[])[] = [];
  /** The total that each acknowledged increment was added to. */
  readonly #bases = new Map<bigint, number>();
  #count = 0;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    cluster.keys.add(COUNTER);
  }

  run(): Promise<void> {
    return inBursts(this.#cluster, (burstMs) =>
      Promise.all(
        Array.from({ length: INCREMENTS_PER_BURST }, () => this.#increment(this.#count++, burstMs)),
      ),
    );
  }

  async check(): Promise<void> {
    const result = await this.#cluster.members[0]!.node!.conditionalWrite({
      ...bucketAndKey(COUNTER),
      requestId: `${COUNTER}.read`,
      options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: FINAL_TIMEOUT_MS },
      operations: [{ kind: "read", type: "string" }],
    });
    if (result.kind !== "applied") return;
    this.#cluster.marks.hit("Redis counter checked");
    const total = toInteger(result.outcomes[0]!.before?.value);
    for (const [i, allowed] of this.#allowedCounts.entries()) {
      const count = Number((total >> BigInt(2 * i)) & 3n);
      if (allowed.includes(count)) continue;
      const kind =
        count === 0 ? "increment_lost" : count > 1 ? "update_applied_twice" : "rejected_write_applied";
      this.#cluster.reportViolation(kind, `${COUNTER}: increment ${i} counts ${count} times`);
    }
  }

  async #increment(i: number, burstMs: number): Promise<void> {
    const random = this.#cluster.random.fork("counter", i);
    await this.#cluster.sleep(random.between(0, burstMs));
    const amount = 4n ** BigInt(i);
    const operation = { kind: "increment", type: "string", amount: String(amount) } as const;
    const reply = await send(this.#cluster, { key: COUNTER, id: `increment.${i}`, operation }, random);
    this.#allowedCounts[i] = reply === "rejected" ? [0] : reply === "uncertain" ? [0, 1] : [1];
    if (typeof reply === "string") return;
    // With increments by 1, these two would have returned the same number.
    const base = toInteger(reply.after?.value) - amount;
    const other = this.#bases.get(base);
    if (other !== undefined)
      this.#cluster.reportViolation(
        "count_returned_twice",
        `increments ${other} and ${i} both added to ${base}`,
      );
    this.#bases.set(base, i);
  }
}

const LOCK_CLIENTS = 3;
const LOCK_ATTEMPTS_PER_BURST = 6;
/** Longer than a run. */
const LEASE = { ttlMs: 3_600_000 };

interface Lock {
  readonly key: string;
  /** Whether it has a TTL, which its holder extends. */
  readonly isLease: boolean;
  /** The client that has acquired it and has not begun to release it. */
  holder: string | undefined;
  wasReleased: boolean;
}

/**
 * Competes for a lock with `SET NX`, `EXPIRE` and `DEL`. Only the holder releases it, and only once, so at most one
 * client may hold it at a time. When a failure may have left it taken, all clients move on to a new lock.
 */
export class RedisLocks implements Workload {
  readonly #cluster: Cluster;
  #lockCount = 0;
  #attemptCount = 0;
  #lock: Lock;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#lock = this.#newLock();
  }

  run(): Promise<void> {
    const runClient = async (burstMs: number): Promise<void> => {
      for (let n = 0; n < LOCK_ATTEMPTS_PER_BURST; n++)
        await this.#attempt(burstMs / LOCK_ATTEMPTS_PER_BURST);
    };
    return inBursts(this.#cluster, (burstMs) =>
      Promise.all(Array.from({ length: LOCK_CLIENTS }, () => runClient(burstMs))),
    );
  }

  /** Mutual exclusion is checked as it happens. */
  check(): Promise<void> {
    return Promise.resolve();
  }

  async #attempt(maxWaitMs: number): Promise<void> {
    const cluster = this.#cluster;
    const client = `holder.${++this.#attemptCount}`;
    const random = cluster.random.fork("locks", client);
    await cluster.sleep(random.between(0, maxWaitMs));
    const lock = this.#lock;
    const command = (name: string, operation: ClientKeyOperation): Promise<Reply> =>
      send(cluster, { key: lock.key, id: `${client}.${name}`, operation }, random.fork(name));
    const moveOn = (): void => void (this.#lock === lock && (this.#lock = this.#newLock()));

    const acquired = await command("acquire", {
      kind: "put",
      type: undefined,
      value: new TextEncoder().encode(client),
      condition: "ifAbsent",
      timeToLive: lock.isLease ? LEASE : undefined,
      keepsExpiry: false,
    });
    if (acquired === "uncertain") moveOn();
    if (typeof acquired === "string" || !acquired.isApplied) return;
    cluster.marks.hit("lock acquired");
    // A lease can end early if clocks are wrong.
    if (lock.holder !== undefined && !(lock.isLease && cluster.hosts.some(hasClockJumped)))
      cluster.reportViolation(
        lock.wasReleased ? "lock_held_twice" : "key_created_twice",
        `${lock.holder} and ${client} both hold ${lock.key}`,
      );
    lock.holder = client;
    await cluster.sleep(random.between(0, maxWaitMs));
    if (lock.isLease)
      await command("extend", { kind: "expire", type: undefined, timeToLive: LEASE, conditions: [] });
    if (lock.holder === client) lock.holder = undefined;
    lock.wasReleased = true;
    if (typeof (await command("release", { kind: "delete" })) === "string") moveOn();
  }

  #newLock(): Lock {
    const key = `${LWW_PREFIX}-lock${++this.#lockCount}`;
    this.#cluster.keys.add(key);
    const isLease = this.#cluster.random.fork("locks", key).chance(0.5);
    return { key, isLease, holder: undefined, wasReleased: false };
  }
}

/** The outcome of a command, or whether one that failed may have been applied. */
type Reply =
  Extract<ConditionalWriteResult, { kind: "applied" }>["outcomes"][number] | "rejected" | "uncertain";

async function send(
  cluster: Cluster,
  { key, id, operation }: { key: string; id: string; operation: ClientKeyOperation },
  random: SeededRandom,
): Promise<Reply> {
  const { hosts, loop, scenario, trace } = cluster;
  const timeoutMs = scenario.requestTimeoutMs;
  const invoke = (node: DynamoNode): Promise<ConditionalWriteResult> =>
    node.conditionalWrite({
      ...bucketAndKey(key),
      requestId: id,
      options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs },
      operations: [operation],
    });
  const call = { label: id, timeoutMs, clientTimeoutMs: 3 * timeoutMs + 5_000, invoke };
  const host = random.pick(hosts);
  const response = await callNode(cluster, host, call, random);
  const result = response.kind === "response" ? response.result : undefined;
  const outcome = result?.kind === "applied" ? result.outcomes[0]! : undefined;
  const text = outcome?.isApplied === false ? "condition not met" : (result?.kind ?? response.kind);
  trace.line(loop.nowMs, `${id} of ${key} on ${host.id.slice(-2)}: ${text}`);
  if (result?.kind === "applied") return outcome!;
  return (result?.maybeApplied ?? response.kind === "no_response") ? "uncertain" : "rejected";
}

function toInteger(value: Uint8Array | undefined): bigint {
  return BigInt(new TextDecoder().decode(value));
}

type ConditionalWriteResult = Awaited<
  ReturnType<NonNullable<Cluster["hosts"][number]["node"]>["conditionalWrite"]>
>;
