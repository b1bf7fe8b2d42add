import { join, resolve } from "node:path";
import { Command, InvalidArgumentError, Option } from "commander";
import { format } from "prettier";
import { BENCH_PORT_OFFSET, startCluster } from "./cluster.ts";
import { compare, type Comparison, type Plan, type Workload, WORKLOADS } from "./comparison.ts";
import { buildGenerator } from "./generator.ts";
import { cassandra } from "./peers/cassandra.ts";
import { etcd } from "./peers/etcd.ts";
import { garage } from "./peers/garage.ts";
import { mongodb } from "./peers/mongodb.ts";
import { startPeer } from "./peers/peer.ts";
import { redis, valkey } from "./peers/redis.ts";
import { assertImageNodeVersion, PAGE, publish, RESULTS, writeGeneratedFiles } from "./publish.ts";
import { markdownReport } from "./report.ts";
import { ROOT, type StartSystem, withSystems } from "./system.ts";

/** `make bench`: compares this checkout with another database or another checkout. */

const PEERS = { etcd, redis, valkey, mongodb, cassandra, garage };
const WORKLOAD_NAMES = Object.keys(WORKLOADS) as Workload[];

interface Options {
  readonly peer: keyof typeof PEERS;
  readonly checkout?: string;
  readonly workloads: readonly Workload[];
  readonly keys: number;
  readonly warmup?: number;
  readonly rounds: number;
  readonly seconds: number;
  readonly output: "text" | "json";
  readonly publish?: true;
  readonly render?: true;
}

const WARMUP_SECONDS = 8;

const program = new Command("npm run bench --")
  .description(
    "Saturates a three-node DynamoKV cluster and another system at the same time, and reports the CPU time " +
      `that each needs per successful request. ${PAGE} describes the method.`,
  )
  .addOption(
    new Option("--peer <name>", "the database to compare with").choices(Object.keys(PEERS)).default("etcd"),
  )
  .addOption(
    new Option("--checkout <directory>", "compare with another compiled checkout instead").conflicts("peer"),
  )
  .addOption(
    new Option("--workloads <name...>", "the workloads to run")
      .choices(WORKLOAD_NAMES)
      .default(WORKLOAD_NAMES, "all"),
  )
  .option("--keys <n>", "keys to store before the first workload", parseCount, 100_000)
  .option(
    "--warmup <seconds>",
    `unmeasured load before each workload (default: ${WARMUP_SECONDS}, or ${cassandra.warmupSeconds} with Cassandra)`,
    parseCount,
  )
  .option("--rounds <n>", "measurements per workload", parseCount, 3)
  .option("--seconds <n>", "length of a round", parseCount, 5)
  .addOption(
    new Option("--output <format>", "a table, or every round").choices(["text", "json"]).default("text"),
  )
  .addOption(
    new Option("--publish", `store the result in ${RESULTS}, and update the charts and tables`).conflicts(
      "checkout",
    ),
  )
  .option("--render", "only regenerate the charts and tables from the stored results")
  .addHelpText(
    "after",
    `
Requires Linux and Go. A database is installed under .local/peers on first use: etcd is built from source,
Cassandra requires Java 17, Maven and 6 GiB of memory, and the others require micromamba.`,
  );

async function main(options: Options): Promise<void> {
  if (options.render) return writeGeneratedFiles();
  if (options.publish) assertImageNodeVersion();
  const comparison = await startAndCompare(options);
  if (options.output === "json") console.log(JSON.stringify(comparison));
  else process.stdout.write(await format(markdownReport(comparison), { parser: "markdown" }));
  if (options.publish) await publish(comparison);
}

async function startAndCompare(options: Options): Promise<Comparison> {
  const { checkout, keys, rounds, seconds } = options;
  const peer = PEERS[options.peer];
  const plan: Plan = {
    workloads: WORKLOAD_NAMES.filter((name) => options.workloads.includes(name)),
    keys,
    warmupSeconds: options.warmup ?? peer.warmupSeconds ?? WARMUP_SECONDS,
    rounds,
    seconds,
  };
  const startOwn: StartSystem = (directory) =>
    startCluster(join(directory, "own"), { name: "DynamoKV", checkout: ROOT, portOffset: BENCH_PORT_OFFSET });
  const startOther: StartSystem = (directory, interrupted) =>
    checkout === undefined
      ? startPeer(peer, directory, interrupted)
      : startCluster(join(directory, "other"), {
          name: "Other checkout",
          checkout: resolve(checkout),
          portOffset: BENCH_PORT_OFFSET + 10,
        });
  console.error("building the load generator");
  await buildGenerator();
  console.error(`starting ${checkout ?? peer.name} and DynamoKV`);
  // The other system starts first, because its installation can take minutes or fail.
  return withSystems([startOther, startOwn], ([other, own], interrupted) =>
    compare([own!, other!], plan, interrupted),
  );
}

function parseCount(text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError("Expected a positive integer.");
  return Number(text);
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
