import type { RequestOptions } from "../../node/core/coordinator/types.ts";
import { ScaleCluster, type ScaleOptions } from "./scale-cluster.ts";
import { bucketAndKey } from "./workload/bucket.ts";
import { execute } from "./world/execute.ts";
import { SeededRandom } from "./world/seeded-random.ts";

/** Measures tombstone GC with its default settings, on a large simulated cluster whose nodes stall now and then. */

export interface GcMetrics {
  readonly nodes: number;
  readonly stalls: number;
  readonly rounds: number;
  readonly completed: number;
  readonly collected: number;
  /** All GC traffic of the cluster, including that of unfinished rounds, divided by `collected`. */
  readonly bytesPerKey: number;
}

const KEYS_PER_NODE = 300;
const STALL_MS = 800;
const STALL_EVERY_MS = 3_600_000;
const STEP_MS = 1_000;
const OPTIONS: RequestOptions = { r: 3, w: 3, pr: undefined, pw: undefined, timeoutMs: 10_000 };

export async function measureGc(plan: ScaleOptions & { readonly durationMs: number }): Promise<GcMetrics> {
  const cluster = new ScaleCluster(plan);
  await cluster.boot();
  await cluster.bootstrap();
  let writers = plan.nodes;
  for (const [index, node] of cluster.nodes.entries())
    void Promise.all(
      Array.from({ length: KEYS_PER_NODE }, (_, i) => {
        const key = `key-${index}-${i}`;
        const request = { ...bucketAndKey(key), requestId: key, options: OPTIONS, attempt: 1 };
        const value = new Uint8Array(1);
        return execute(node, {
          op: "put",
          ...request,
          context: new Uint8Array(0),
          value,
          contentType: "",
        }).then((written) => {
          if (written.kind !== "written") throw new Error(`failed to write ${key}`);
          return execute(node, {
            op: "delete",
            ...request,
            requestId: `${key}.delete`,
            context: written.context,
          });
        });
      }),
    ).then(() => (writers -= 1));
  await cluster.until("the deletes", 60_000, () => writers === 0);

  const random = SeededRandom.fromSeed(plan.seed).fork("stalls");
  let stalls = 0;
  for (let ms = 0; ms < plan.durationMs; ms += STEP_MS) {
    for (const host of cluster.hosts)
      if (random.chance(STEP_MS / STALL_EVERY_MS)) {
        host.pause(STALL_MS);
        stalls += 1;
      }
    await cluster.runFor(STEP_MS);
  }
  const { gcRounds } = cluster;
  const collected = gcRounds.reduce((sum, round) => sum + round.collected, 0);
  return {
    nodes: plan.nodes,
    stalls,
    rounds: gcRounds.length,
    completed: gcRounds.filter(({ result }) => result === "completed").length,
    collected,
    bytesPerKey: (cluster.messages.take().byName.get("tombstone_gc")?.bytes ?? 0) / collected,
  };
}
