import { join } from "node:path";
import { Command, InvalidArgumentError, Option } from "commander";
import { format } from "prettier";
import {
  CLIENTS,
  type ClientName,
  type Contender,
  generatorFor,
  redisPortOf,
  startClient,
} from "./clients.ts";
import {
  BENCH_PORT_OFFSET,
  type Checkout,
  type Cluster,
  goClients,
  prepareCheckout,
  startCluster,
} from "./cluster.ts";
import { compare, type Comparison, type Plan, storeKeys } from "./comparison.ts";
import { buildGenerator } from "./generator.ts";
import { comparePaired, type Measure, MEASURES, pairedTable, QUIET_NODES } from "./paired.ts";
import { cassandra } from "./peers/cassandra.ts";
import { etcd } from "./peers/etcd.ts";
import { startPeer } from "./peers/peer.ts";
import { redis, valkey } from "./peers/redis.ts";
import { assertImageNodeVersion, PAGE, publish, RESULTS, writeGeneratedFiles } from "./publish.ts";
import { markdownReport } from "./report.ts";
import { type StartSystem, type SystemUnderTest, withSystems } from "./system.ts";
import { type Workload, WORKLOADS } from "./workloads.ts";

/** `make bench`: compares the working tree with another database or commit. */

const HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
const PEERS = { etcd: etcd(HOSTS), redis, valkey, cassandra: cassandra(HOSTS) };
const WORKLOAD_NAMES = Object.keys(WORKLOADS) as Workload[];

interface Options {
  readonly peer: readonly (keyof typeof PEERS)[];
  readonly commit?: readonly string[];
  readonly clients: readonly ClientName[];
  readonly oldClients?: true;
  readonly measures: readonly Measure[];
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
      "compare the working tree with these commits instead, each through its own clients, and with a --peer " +
        "only if one is named, by default in 10 paired rounds of 1 s, of cached-get and overwrite on 5,000 keys",
    ).implies({ peer: [], workloads: ["cached-get", "overwrite"], keys: 5_000, rounds: 10, seconds: 1 }),
  )
  .addOption(
    new Option("--clients <name...>", "with --commit, the clients of DynamoKV; go-plain has no stream")
      .choices(CLIENTS)
      .default(["go"], "go"),
  )
  .option("--old-clients", "with --commit, also run the commits' clients against the working tree's nodes")
  .addOption(
    new Option(
      "--measures <name...>",
      "with --commit: the capacity with 64 calls in flight, a lone call, or CPU time while all systems are loaded at once",
    )
      .choices(Object.keys(MEASURES))
      .default(["capacity", "alone"]),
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
  const checkout = await prepareCheckout();
  if (options.publish && checkout.version.endsWith("-dirty"))
    throw new Error("--publish requires a clean commit, so that the results name the code that was measured");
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
  if (options.commit !== undefined) return compareCommits(options.commit, checkout, plan, options);
  const startOwn: StartSystem = async (directory) => {
    const own = await startNodes(0, "DynamoKV", checkout, directory);
    return { ...own, ...goClients(1, own.endpoints, checkout), otherTargets: [own] };
  };
  const starts = [startOwn, ...startPeers(options)];
  console.error("starting the systems");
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

/** The working tree is the last system of a paired comparison. */
async function compareCommits(
  commits: readonly string[],
  own: Checkout,
  plan: Plan,
  options: Options,
): Promise<void> {
  const older: Checkout[] = [];
  for (const commit of commits) older.push(await prepareCheckout(commit));
  for (const { directory } of older) await buildGenerator(directory);
  const checkouts = [...older, own];
  const names = [...commits, "DynamoKV"];
  const starts = checkouts.map(
    (checkout, i): StartSystem =>
      (directory) =>
        startNodes(i, names[i]!, checkout, directory),
  );
  Object.assign(process.env, QUIET_NODES);
  console.error("starting the systems");
  const rows = await withSystems([...startPeers(options), ...starts], async (systems, interrupted) => {
    const peers: readonly SystemUnderTest[] = systems.slice(0, options.peer.length);
    const clusters = systems.slice(peers.length) as Cluster[];
    const contenders: Contender[] = peers.map((peer) => generatorFor(peer, peer, interrupted));
    using callers = new DisposableStack();
    for (const [i, cluster] of clusters.entries()) {
      const sources = checkouts[i] === own && options.oldClients ? checkouts : [checkouts[i]!];
      for (const kind of options.clients)
        for (const checkout of sources) {
          const contender = await startClient(kind, { cluster, checkout, callers, interrupted });
          const client = checkout === checkouts[i] ? kind : `${kind} of ${checkout.version}`;
          contenders.push({ ...contender, kind, client });
        }
    }
    // The Redis port has keys of its own.
    const redisPorts = options.clients.includes("redis")
      ? clusters.map((cluster) => ({ ...cluster, ...redisPortOf(cluster) }))
      : [];
    await storeKeys([...systems, ...redisPorts], plan, interrupted);
    return await comparePaired(contenders, { ...plan, measures: options.measures });
  });
  if (options.output === "json") console.log(JSON.stringify(rows));
  else await print(pairedTable(rows));
}

const startPeers = ({ peer }: Options): StartSystem[] =>
  peer.map((name) => (directory, interrupted) => startPeer(PEERS[name], directory, interrupted));

/** `index` gives the cluster a directory and ports of its own. */
const startNodes = (index: number, name: string, checkout: Checkout, directory: string): Promise<Cluster> =>
  startCluster(join(directory, `cluster-${index}`), {
    name,
    checkout,
    portOffset: BENCH_PORT_OFFSET + 10 * index,
  });

function parseCount(text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError("Expected a positive integer.");
  return Number(text);
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
