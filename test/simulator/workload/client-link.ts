import type { DynamoNode } from "../../../node/core/node.ts";
import type { Cluster } from "../cluster.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";

/** Simulates the connection between a client and a node. */


/**
 * How far the core may overrun a deadline. It checks timeouts every 20 ms and does not interrupt a running
 * commit.
 */
const OVERDUE_GRACE_MS = 150;

export type Answer<T> =
  | { readonly kind: "answer"; readonly outcome: T }
  /** No process was listening, so the request had no effect. */
  | { readonly kind: "not_connected" }
  /** The connection broke or the client timed out. */
  | { readonly kind: "lost" };

export interface Call<T> {
  readonly what: string;
  readonly timeoutMs: number;
  /** How long the client waits. The node may keep working on the request after that. */
  readonly patienceMs: number;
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
  luck: SeededRandom,
): Promise<Answer<T>> {
  const { loop } = cluster;
  const incarnation = host.incarnation;
  const thereMs = luck.skewed(0.05, 10);
  const backMs = luck.skewed(0.05, 10);
  return new Promise((resolve) => {
    if (incarnation === undefined) {
      loop.after(1, () => resolve({ kind: "not_connected" }));
      return;
    }
    let done = false;
    const finish = (answer: Answer<T>, delayMs: number): void => {
      if (done) return;
      done = true;
      forget();
      loop.after(delayMs, () => resolve(answer));
    };
    const forget = host.onDeath(() => finish({ kind: "lost" }, backMs));
    loop.after(call.patienceMs, () => finish({ kind: "lost" }, 0));
    const arrive = (): void => {
      let answered = false;
      const arrivedMs = loop.nowMs;
      call.invoke(host.node!).then(
        (outcome) => {
          answered = true;
          finish({ kind: "answer", outcome }, backMs);
        },
        (error: unknown) => {
          answered = true;
          cluster.violated("core_threw", `${call.what} rejected: ${String(error)}`);
          finish({ kind: "lost" }, 0);
        },
      );
      const checkDeadline = (): void => {
        if (answered || incarnation.pausedUntilMs > arrivedMs) return;
        const lateMs = (loop.nowMs - arrivedMs).toFixed(0);
        cluster.violated(
          "answer_overdue",
          `${call.what} at ${host.id.slice(-2)}: no answer after ${lateMs} ms`,
        );
      };
      const overdueMs = call.timeoutMs * 1.01 + OVERDUE_GRACE_MS;
      cluster.requested(loop.nowMs + overdueMs);
      loop.after(overdueMs, checkDeadline, incarnation);
    };
    loop.after(thereMs, arrive, incarnation);
  });
}
