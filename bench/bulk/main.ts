import { join } from "node:path";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { BENCH_PORT_OFFSET, prepareCheckout, startCluster } from "../cluster.ts";
import {
  buildGenerator,
  countOutcomes,
  percentileMs,
  runLoad,
  runProgram,
  STORED_KEYS,
} from "../generator.ts";
import { assertImageNodeVersion, BULK_RESULTS, PAGE, publish } from "../publish.ts";
import { describeMachine, type SystemUnderTest, withSystems } from "../system.ts";
import { BUCKET, type BulkCluster, bulkOperations, fill, type Operation } from "./operations.ts";
import { bulkReport, type BulkResult, type OperationResult } from "./report.ts";

/** `make bench BENCH=bulk`: measures bulk operations, and what they cost the clients of the same cluster. */

interface Options {
  readonly commit?: string;
  readonly keys: number;
  readonly only?: string;
  readonly publish?: true;
}

const CLIENT_RATE = 100;

const program = new Command("npm run bench:bulk --")
  .description(
    "Measures the time and disk space of a backup, a restart, a refill, a join, a restore and an import " +
      `from Redis on a three-node cluster. ${PAGE} describes the method.`,
  )
  .option("--commit <revision>", "measure this commit instead of the working tree")
  .option("--keys <n>", "keys to store", (text) => parseCount(text, { min: 1, max: 10_000_000 }), 30_000)
  .option("--only <text>", "run only the operations whose title has this text, such as Redis")
  .addOption(
    new Option("--publish", `store a million keys by default, write ${BULK_RESULTS}, and update the table`)
      .conflicts(["commit", "only"])
      .implies({ keys: 1_000_000 }),
  )
  .addHelpText(
    "after",
    `
Requires Linux, Go, redis-server, and 7 GiB of disk for a million keys. If an operation fails, the run continues
with the next, publishes nothing, and exits with 1.`,
  );

async function main({ commit, keys, only = "", publish: isPublished }: Options): Promise<void> {
  if (isPublished) assertImageNodeVersion();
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
  const { operations, failed } = await withSystems([start], ([system], interrupted) =>
    measureAll(system!, { directory, checkout: checkout.directory, keys, interrupted }, only),
  );
  const result: BulkResult = {
    date: new Date().toISOString().slice(0, 10),
    machine: describeMachine(),
    nodeVersion: process.versions.node,
    version: checkout.version,
    keys,
    requestsPerSecond: CLIENT_RATE,
    operations,
  };
  process.stdout.write(await format(bulkReport(result), { parser: "markdown" }));
  if (failed.length > 0) throw new Error(`these operations failed: ${failed.join(", ")}`);
  if (isPublished) await publish(BULK_RESULTS, result);
}

async function measureAll(
  system: SystemUnderTest,
  cluster: BulkCluster,
  only: string,
): Promise<{ operations: OperationResult[]; failed: string[] }> {
  await fill(cluster);
  const operations: OperationResult[] = [];
  const failed: string[] = [];
  for (const operation of bulkOperations(cluster).filter(({ title }) => title.includes(only))) {
    console.error(`\n${operation.title}`);
    try {
      operations.push(await measure(operation, system, cluster));
      console.error(JSON.stringify(operations.at(-1)));
    } catch (error) {
      cluster.interrupted.throwIfAborted();
      console.error(`${operation.title} failed: ${String(error)}`);
      failed.push(operation.title);
    } finally {
      await operation.cleanUp?.();
    }
  }
  return { operations, failed };
}

async function measure(
  { title, hasClients, directory, prepare, run }: Operation,
  { client, endpoints }: SystemUnderTest,
  { keys, interrupted }: BulkCluster,
): Promise<OperationResult> {
  await prepare?.();
  const startMs = performance.now();
  const work = run().then((count) => ({
    keys: count,
    seconds: Math.round(performance.now() - startMs) / 1e3,
  }));
  // Clients avoid the third node, which is stopped for the restart and the refill.
  const target = { client, endpoints: endpoints.slice(0, 2) };
  const flags = { ...STORED_KEYS, bucket: BUCKET, keys, gets: 0.5, rates: `${CLIENT_RATE}`, connections: 64 };
  const load = hasClients ? runLoad(target, { mode: "overwrite", ...flags }, interrupted, work) : undefined;
  // If one fails, the other must not overlap with the next operation.
  await Promise.allSettled([work, load]);
  const [done, requests] = await Promise.all([work, load]);
  const clients = requests && {
    ...countOutcomes(requests),
    p50Ms: percentileMs(requests, 50),
    p99Ms: percentileMs(requests, 99),
  };
  const diskBytes = 1_024 * Number.parseInt(await runProgram("du", ["-sk", directory]), 10);
  return { title, ...done, diskBytes, clients };
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
