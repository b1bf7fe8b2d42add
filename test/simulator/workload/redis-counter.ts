import type {
  ClientKeyOperation,
  ConditionalWriteResult,
} from "../../../node/core/coordinator/conditional-write.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { bucketAndKey } from "./bucket.ts";
import { callNode } from "./client-link.ts";

/** Increment `i` adds 4^i, and the total must fit into 64 bits. */
const INCREMENTS = 30;
const FINAL_TIMEOUT_MS = 8_000;

/**
 * The clients of a Redis counter, which send INCRBY through random nodes and never retry. Whichever owners act
 * as the first, an acknowledged increment must count once, a rejected one never, and any other at most once.
 */
export class RedisCounter {
  readonly #cluster: Cluster;
  readonly #key: string;
  /** For each increment, how often it may count. */
  readonly #allowedCounts: (readonly number[])[] = [];

  constructor(cluster: Cluster, key: string) {
    this.#cluster = cluster;
    this.#key = key;
  }

  /** Spreads the increments over about the time that the main workload takes. */
  async run(): Promise<void> {
    const { random } = this.#cluster;
    await Promise.all(
      Array.from({ length: INCREMENTS }, (_, i) => this.#increment(i, random.fork("counter", i))),
    );
  }

  /** The cluster must have converged. */
  async checkFinalState(): Promise<void> {
    const { node } = this.#cluster.hosts.find((host) => host.node?.ring.isMember() === true)!;
    const result = await this.#send(node!, "read", { kind: "read", type: "string" }, FINAL_TIMEOUT_MS);
    if (result.kind !== "applied") return;
    this.#cluster.marks.hit("Redis counter checked");
    const total = BigInt(new TextDecoder().decode(result.outcomes[0]!.before?.value));
    for (const [i, allowed] of this.#allowedCounts.entries()) {
      const count = Number((total >> BigInt(2 * i)) & 3n);
      if (allowed.includes(count)) continue;
      const kind =
        count === 0 ? "increment_lost" : count > 1 ? "update_applied_twice" : "rejected_write_applied";
      this.#cluster.reportViolation(kind, `${this.#key}: increment ${i} counts ${count} times`);
    }
  }

  async #increment(i: number, random: SeededRandom): Promise<void> {
    const { hosts, loop, scenario, trace } = this.#cluster;
    const { requestTimeoutMs: timeoutMs, operationsPerClient, maxThinkMs } = scenario;
    const delayMs = random.between(0, 1_000 + (operationsPerClient * maxThinkMs) / 2);
    await new Promise<void>((resolve) => loop.after(delayMs, resolve));
    const operation = { kind: "increment", type: "string", amount: String(4n ** BigInt(i)) } as const;
    const invoke = (node: DynamoNode) => this.#send(node, String(i), operation, timeoutMs);
    const call = { label: `increment ${i}`, timeoutMs, clientTimeoutMs: 3 * timeoutMs + 5_000, invoke };
    const response = await callNode(this.#cluster, random.pick(hosts), call, random);
    const result = response.kind === "response" ? response.result : undefined;
    trace.line(loop.nowMs, `increment ${i} of ${this.#key}: ${result?.kind ?? response.kind}`);
    if (result?.kind === "applied") this.#allowedCounts[i] = [1];
    else this.#allowedCounts[i] = (result?.maybeApplied ?? response.kind === "no_response") ? [0, 1] : [0];
  }

  #send(
    node: DynamoNode,
    id: string,
    operation: ClientKeyOperation,
    timeoutMs: number,
  ): Promise<ConditionalWriteResult> {
    const request = { ...bucketAndKey(this.#key), requestId: `${this.#key}.${id}`, timeoutMs };
    return node.conditionalWrite({ ...request, operations: [operation] });
  }
}
