import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { type Cluster, OWN_DIST } from "../cluster.ts";
import { spread } from "./spread.ts";
import type { Loads } from "./warm-loads.ts";

/** From the start of the process to its end. */
export async function commandTime(cluster: Cluster, rounds: number): Promise<void> {
  await dynamokv(cluster, "put", "carts", "ada", "apples");
  const times: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const beganMs = performance.now();
    await dynamokv(cluster, "get", "carts", "ada");
    times.push(performance.now() - beganMs);
  }
  console.log(`./dynamokv get: ${spread(times)} ms`);
}

/** The puts of `dynamokv bench` replace values, as the load "overwrite" does. */
export async function commandBench(cluster: Cluster, { seconds, turn }: Loads): Promise<void> {
  for (const phase of ["get", "overwrite"] as const) {
    const reads = phase === "get" ? "1" : "0";
    const said = await dynamokv(cluster, "bench", "--seconds", String(seconds), "--reads", reads);
    const { perSecond } = await turn(phase);
    console.log(`\n${phase}: wrk has ${Math.round(perSecond)} a second, and dynamokv bench says:\n${said}`);
  }
}

async function dynamokv({ baseUrls }: Cluster, ...args: readonly string[]): Promise<string> {
  const command = join(OWN_DIST, "../dynamokv");
  return (await promisify(execFile)(command, [...args, "--endpoint", baseUrls.join()])).stdout;
}
