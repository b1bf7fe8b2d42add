import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { BENCH_PORT_OFFSET, startCluster } from "../cluster.ts";
import { buildGenerator, runGenerator } from "../generator.ts";
import { assertImageNodeVersion, formatFile, PAGE, writeGeneratedFiles } from "../publish.ts";
import { describeMachine, ROOT, type SystemUnderTest, withSystems } from "../system.ts";
import { type BulkCluster, bulkOperations, fill, type Operation } from "./operations.ts";
import { BULK_RESULTS, bulkReport, type BulkResult, type OperationResult } from "./report.ts";

/** `make bench-bulk`: measures bulk operations, and what they cost the clients of the same cluster. */

interface Options {
  readonly checkout?: string;
  readonly keys: number;
  readonly output: "text" | "json";
  readonly publish?: true;
}

const CLIENT_LOAD = { rate: 500, prefix: "client", keys: 1_000, connections: 64 };

const program = new Command("npm run bench:bulk --")
  .description(
    `Runs each bulk operation on a three-node cluster that also serves ${CLIENT_LOAD.rate} requests per ` +
      `second. Requires Linux and Go, and exits with 1 if a request fails. ${PAGE} describes the method.`,
  )
  .option("--checkout <directory>", "measure another compiled checkout instead of this one")
  .option("--keys <n>", "keys to store", (text) => parseCount(text, { min: 1, max: 10_000_000 }), 30_000)
  .addOption(new Option("--output <format>", "output format").choices(["text", "json"]).default("text"))
  .addOption(
    new Option("--publish", `store the result in ${BULK_RESULTS}, and update the table`).conflicts(
      "checkout",
    ),
  );

async function main({ checkout: other, keys, output, publish }: Options): Promise<void> {
  if (publish) assertImageNodeVersion();
  const checkout = resolve(other ?? ROOT);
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
    measureAll(system!, { directory, checkout, keys, interrupted }),
  );
  if (output === "json") console.log(JSON.stringify(result));
  else process.stdout.write(await format(bulkReport(result), { parser: "markdown" }));
  if (result.operations.some(({ clients }) => clients.failed > 0)) process.exitCode = 1;
  if (!publish) return;
  writeFileSync(join(ROOT, BULK_RESULTS), await formatFile(BULK_RESULTS, JSON.stringify(result)));
  await writeGeneratedFiles();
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
    const load = runGenerator(target, { mode: "steady", ...CLIENT_LOAD }, interrupted, work);
    const [done, clients] = await Promise.all([work, load]);
    console.error(`${title}: ${done.keys} keys in ${done.seconds} s`);
    return { title, ...done, clients: JSON.parse(clients) as OperationResult["clients"] };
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
    requestsPerSecond: CLIENT_LOAD.rate,
    operations,
  };
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
