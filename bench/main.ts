import { join } from "node:path";
import { Command, InvalidArgumentError, Option } from "commander";
import { format } from "prettier";
import { BENCH_PORT_OFFSET, type ClusterOptions, prepareCheckout, startCluster } from "./cluster.ts";
import { compare, type Comparison, type Plan } from "./comparison.ts";
import { buildGenerator } from "./generator.ts";
import { comparePaired, QUIET_NODES } from "./paired.ts";
import { cassandra } from "./peers/cassandra.ts";
import { etcd } from "./peers/etcd.ts";
import { startPeer } from "./peers/peer.ts";
import { redis, valkey } from "./peers/redis.ts";
import { assertImageNodeVersion, PAGE, publish, RESULTS, writeGeneratedFiles } from "./publish.ts";
import { markdownReport } from "./report.ts";
import { type StartSystem, withSystems } from "./system.ts";
import { type Workload, WORKLOADS } from "./workloads.ts";

/** `make bench`: compares the working tree with another database or commit. */

const HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
const PEERS = { etcd: etcd(HOSTS), redis, valkey, cassandra: cassandra(HOSTS) };
const WORKLOAD_NAMES = Object.keys(WORKLOADS) as Workload[];

interface Options {
  readonly peer: readonly (keyof typeof PEERS)[];
  readonly commit?: readonly string[];
  readonly workloads: readonly Workload[];
  readonly keys: number;
  readonly valueBytes?: number;
  readonly warmup: number;
  readonly jitSeconds: number;
  readonly rounds: number;
  readonly seconds: number;
  readonly output: "text" | "json";
  readonly publish?: true;
  readonly render?: true;
}

/** V8 compiles during the first 15,000 requests of each kind on each node. */
const WARMUP_REQUESTS_PER_NODE = 17_000;

const program = new Command("npm run bench --")
  .description(
    "Runs a DynamoKV cluster and other systems in turns, and reports the capacity of each, its CPU time " +
      `and latency at a fixed rate, and the latency of a lone client. ${PAGE} describes the method.`,
  )
  .addOption(
    new Option("--peer <name...>", "the databases to compare with")
      .choices(Object.keys(PEERS))
      .default(["etcd"], "etcd"),
  )
  .addOption(
    new Option(
      "--commit <revision...>",
      "compare the working tree with these commits instead, and with a --peer only if one is named, by " +
        "default in 40 short paired rounds of cached-get and overwrite on 5,000 keys",
    )
      .conflicts(["seconds", "output"])
      .implies({ peer: [], workloads: ["cached-get", "overwrite"], keys: 5_000, rounds: 40 }),
  )
  .addOption(
    new Option("--workloads <name...>", "the workloads to run")
      .choices(WORKLOAD_NAMES)
      .default(["uniform-get", "ycsb-b", "ycsb-a", "overwrite", "conditional-put"]),
  )
  .option("--keys <n>", "keys to store before the first workload", parseCount, 50_000)
  .option("--value-bytes <n>", "the size of the values, in place of the workloads' own", parseCount)
  .option(
    "--warmup <n>",
    "unmeasured requests per node before a workload of gets; those with writes get a share of it",
    parseCount,
    WARMUP_REQUESTS_PER_NODE,
  )
  .option(
    "--jit-seconds <n>",
    "the longest that Cassandra is warmed up while it still compiles",
    parseCount,
    900,
  )
  .option("--rounds <n>", "measurements per workload and load", parseCount, 3)
  .option("--seconds <n>", "length of a round", parseCount, 4)
  .addOption(
    new Option("--output <format>", "a table, or every attempt of every round")
      .choices(["text", "json"])
      .default("text"),
  )
  .addOption(
    new Option(
      "--publish",
      `compare with etcd and Cassandra twice, replace ${RESULTS}, and update the chart and tables; requires a clean commit`,
    )
      .conflicts("commit")
      .implies({ peer: ["cassandra", "etcd"] }),
  )
  .option("--render", "only regenerate the chart and tables from the stored results")
  .addHelpText(
    "after",
    `
Requires Linux and Go. A database is installed under .local/peers on first use: etcd is built from source,
the others require micromamba, and Cassandra also requires Maven and 8 GiB of memory.

If a step fails, the run continues, lists it in the report, and exits with 1.`,
  );

async function main(options: Options): Promise<void> {
  if (options.render) return writeGeneratedFiles();
  if (options.publish) assertImageNodeVersion();
  const { keys, valueBytes, jitSeconds, rounds, seconds } = options;
  const starts = await chooseSystems(options);
  const plan: Plan = {
    workloads: WORKLOAD_NAMES.filter((name) => options.workloads.includes(name)),
    keys,
    warmupRequests: options.warmup,
    jitSeconds,
    rounds,
    seconds,
    hasLoneClient: true,
    ...(valueBytes !== undefined && { valueBytes }),
  };
  console.error("building the load generator");
  await buildGenerator();
  console.error("starting the systems");
  if (options.commit !== undefined) {
    Object.assign(process.env, QUIET_NODES);
    return print(
      await withSystems(starts, (systems, interrupted) => comparePaired(systems, plan, interrupted)),
    );
  }
  const run = async (): Promise<Comparison> => {
    const comparison = await withSystems(starts, (systems, interrupted) =>
      compare(systems, plan, interrupted),
    );
    if (options.output === "json") console.log(JSON.stringify(comparison));
    else await print(markdownReport(comparison));
    if (comparison.problems.length > 0) process.exitCode = 1;
    return comparison;
  };
  const first = await run();
  // Two starts of the same systems differ by more than the rounds of one.
  if (options.publish) await publish(RESULTS, [first, await run()]);
}

async function print(markdown: string): Promise<void> {
  process.stdout.write(await format(markdown, { parser: "markdown" }));
}

/** The working tree is the first system of a comparison, and the last of a paired one. */
async function chooseSystems({ peer, commit, publish: isPublished }: Options): Promise<StartSystem[]> {
  const checkout = await prepareCheckout();
  if (isPublished && checkout.version.endsWith("-dirty"))
    throw new Error("--publish requires a clean commit, so that the results name the code that was measured");
  const own = cluster(0, { name: "DynamoKV", checkout });
  const others = peer.map(
    (name): StartSystem =>
      (directory, interrupted) =>
        startPeer(PEERS[name], directory, interrupted),
  );
  if (commit === undefined) return [own, ...others];
  const older = [];
  for (const name of commit)
    older.push(cluster(1 + older.length, { name, checkout: await prepareCheckout(name) }));
  return [...older, ...others, own];
}

/** `index` gives the cluster a directory and ports of its own. */
function cluster(index: number, options: Omit<ClusterOptions, "portOffset">): StartSystem {
  const portOffset = BENCH_PORT_OFFSET + 10 * index;
  return (directory) => startCluster(join(directory, `cluster-${index}`), { ...options, portOffset });
}

function parseCount(text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError("Expected a positive integer.");
  return Number(text);
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
