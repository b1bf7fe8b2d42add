import type { DynamoNode } from "../../../node/core/node.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";

/** Simulates the connection between a client and a node. */

/**
 * How far the core may overrun a deadline. It checks timeouts every 20 ms and does not interrupt a running
 * commit.
 */
const DEADLINE_GRACE_MS = 150;

export type CallResult<T> =
  | { readonly kind: "response"; readonly result: T }
  /** No process was listening, so the request had no effect. */
  | { readonly kind: "not_connected" }
  /** The connection broke or the client timed out. */
  | { readonly kind: "no_response" };

export interface Call<T> {
  readonly label: string;
  /** The deadline of the request. Undefined for one that has none, or waits by design. */
  readonly timeoutMs: number | undefined;
  /** How long the client waits. The node may keep working on the request after that. */
  readonly clientTimeoutMs: number;
  invoke(node: DynamoNode): Promise<T>;
}

/**
 * Sends one request from a client to a node, with latency in both directions. The response is lost if the
 * process dies. Also checks that the node responds by the deadline (I14).
 */
export function callNode<T>(
  cluster: Cluster,
  host: SimulatedHost,
  call: Call<T>,
  random: SeededRandom,
): Promise<CallResult<T>> {
  const { loop } = cluster;
  const incarnation = host.incarnation;
  const requestLatencyMs = random.skewed(0.05, 10);
  const responseLatencyMs = random.skewed(0.05, 10);
  return new Promise((resolve) => {
    if (incarnation === undefined) {
      loop.after(1, () => resolve({ kind: "not_connected" }));
      return;
    }
    let done = false;
    const finish = (callResult: CallResult<T>, delayMs: number): void => {
      if (done) return;
      done = true;
      unsubscribe();
      loop.after(delayMs, () => resolve(callResult));
    };
    const unsubscribe = host.onDeath(() => finish({ kind: "no_response" }, responseLatencyMs));
    loop.after(call.clientTimeoutMs, () => finish({ kind: "no_response" }, 0));
    const arrive = (): void => {
      let hasResponded = false;
      const arrivedMs = loop.nowMs;
      call.invoke(host.node!).then(
        (result) => {
          hasResponded = true;
          finish({ kind: "response", result }, responseLatencyMs);
        },
        (error: unknown) => {
          hasResponded = true;
          cluster.reportViolation("core_threw", `${call.label} rejected: ${String(error)}`);
          finish({ kind: "no_response" }, 0);
        },
      );
      const checkDeadline = (): void => {
        if (hasResponded || incarnation.pausedUntilMs > arrivedMs) return;
        const elapsedMs = (loop.nowMs - arrivedMs).toFixed(0);
        cluster.reportViolation(
          "deadline_missed",
          `${call.label} on ${host.id.slice(-2)}: no response after ${elapsedMs} ms`,
        );
      };
      if (call.timeoutMs === undefined) return;
      const limitMs = call.timeoutMs * 1.01 + DEADLINE_GRACE_MS;
      cluster.recordRequest(loop.nowMs + limitMs);
      loop.after(limitMs, checkDeadline, incarnation);
    };
    loop.after(requestLatencyMs, arrive, incarnation);
  });
}
