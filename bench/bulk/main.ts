import { join } from "node:path";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { BENCH_PORT_OFFSET, prepareCheckout, startCluster } from "../cluster.ts";
import { buildGenerator, countOutcomes, percentileMs, runGenerator, runLoad } from "../generator.ts";
import { PAGE } from "../publish.ts";
import { describeMachine, type SystemUnderTest, withSystems } from "../system.ts";
import { type BulkCluster, bulkOperations, fill, type Operation } from "./operations.ts";
import { bulkReport, type BulkResult, type OperationResult } from "./report.ts";

/** `make bench-bulk`: measures bulk operations, and what they cost the clients of the same cluster. */

interface Options {
  readonly commit?: string;
  readonly keys: number;
  readonly output: "text" | "json";
}

const CLIENT_LOAD = { prefix: "client", keys: 1_000, connections: 64 };
const CLIENT_RATE = 500;

const program = new Command("npm run bench:bulk --")
  .description(
    `Runs each bulk operation on a three-node cluster that also serves ${CLIENT_RATE} requests per ` +
      `second. Requires Linux and Go, and exits with 1 if a request fails. ${PAGE} describes the method.`,
  )
  .option("--commit <revision>", "measure this commit instead of the working tree")
  .option("--keys <n>", "keys to store", (text) => parseCount(text, { min: 1, max: 10_000_000 }), 30_000)
  .addOption(new Option("--output <format>", "output format").choices(["text", "json"]).default("text"));

async function main({ commit, keys, output }: Options): Promise<void> {
  const checkout = await prepareCheckout(commit);
  console.error("building the load generator and starting the cluster");
  await buildGenerator();
  let directory = "";
  const start = (temporary: string): Promise<SystemUnderTest> => {
    directory = temporary;
    return startCluster(join(directory, "nodes"), {
      name: "DynamoKV",
      checkout,
      portOffset: BENCH_PORT_OFFSET,
    });
  };
  const result = await withSystems([start], ([system], interrupted) =>
    measureAll(system!, { directory, checkout: checkout.directory, keys, interrupted }),
  );
  if (output === "json") console.log(JSON.stringify(result));
  else process.stdout.write(await format(bulkReport(result), { parser: "markdown" }));
  if (result.operations.some(({ clients }) => clients.failed > 0)) process.exitCode = 1;
}

async function measureAll(system: SystemUnderTest, cluster: BulkCluster): Promise<BulkResult> {
  const { keys, interrupted } = cluster;
  // Clients avoid the third node, which is stopped for the refill.
  const target = { client: system.client, endpoints: system.endpoints.slice(0, 2) };
  const measure = async ({ title, prepare, run }: Operation): Promise<OperationResult> => {
    await prepare?.();
    const startMs = performance.now();
    const work = run().then((count) => ({
      keys: count,
      seconds: Math.round(performance.now() - startMs) / 1e3,
    }));
    const load = runLoad(
      target,
      { mode: "mixed", rates: `${CLIENT_RATE}`, ...CLIENT_LOAD },
      interrupted,
      work,
    );
    const [done, requests] = await Promise.all([work, load]);
    console.error(`${title}: ${done.keys} keys in ${done.seconds} s`);
    const latency = { p50Ms: percentileMs(requests, 50), p99Ms: percentileMs(requests, 99) };
    return { title, ...done, clients: { ...countOutcomes(requests), ...latency } };
  };

  console.error(`writing ${keys} keys`);
  await fill(cluster);
  await runGenerator(target, { mode: "fill", ...CLIENT_LOAD }, interrupted);
  const operations: OperationResult[] = [];
  for (const operation of bulkOperations(cluster)) operations.push(await measure(operation));
  return {
    date: new Date().toISOString().slice(0, 10),
    machine: describeMachine(),
    nodeVersion: process.versions.node,
    version: system.version,
    keys,
    requestsPerSecond: CLIENT_RATE,
    operations,
  };
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
