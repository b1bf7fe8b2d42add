import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { BENCH_PORT_OFFSET, type Cluster, prepareCheckout, startCluster } from "../cluster.ts";
import { buildGenerator } from "../generator.ts";
import { etcd } from "../peers/etcd.ts";
import { startPeer } from "../peers/peer.ts";
import { assertImageNodeVersion, OVERLOAD_RESULTS, publish } from "../publish.ts";
import {
  BENCH_DIRECTORY,
  describeMachine,
  type StartSystem,
  type SystemUnderTest,
  withSystems,
} from "../system.ts";
import { overloadChart } from "./chart.ts";
import { describeProgress, isFlood, overloadReport, type OverloadResults, type Run } from "./report.ts";
import { type Bench, runScenario, storeKeys, warmUp } from "./run.ts";
import { SCENARIOS } from "./scenarios.ts";

/** `make bench BENCH=overload`: measures how a cluster behaves when it receives more requests than it can serve. */

interface Options {
  readonly only?: readonly string[];
  readonly runs: number;
  readonly deadlineMs: number;
  readonly slowedCapacity?: number;
  readonly short?: true;
  readonly commit?: string;
  readonly output: "text" | "json";
  readonly publish?: true;
}

const PUBLISHED_SCENARIOS = Object.keys(SCENARIOS).filter((name) =>
  /^(http-gets|tls-gets|redis-gets|redis-tls|go-.*)$/.test(name),
);
const CHART = join(BENCH_DIRECTORY, "overload.svg");

const positive = (text: string): number => parseCount(text, { min: 1, max: 10_000_000 });

const program = new Command("npm run bench:overload --")
  .description(
    "Overloads a three-node cluster in several ways, each after measuring its capacity in a closed loop, with callers " +
      "that never back off. Requires Linux and Go, for their clients Python and Java, and root to slow the nodes. The " +
      "load generator gets the last core and the nodes the others. Fails if a run is invalid because its generator fell " +
      "behind, or if DynamoKV has not recovered at the end of a phase that follows an overload.",
  )
  .addOption(new Option("--only <scenario...>", "run only these").choices(Object.keys(SCENARIOS)))
  .option("--runs <n>", "run each scenario this many times in a row", positive, 1)
  .option("--deadline-ms <n>", "timeout of a request in an open loop", positive, 1_000)
  .option(
    "--slowed-capacity <n>",
    "for the shipped clients, slow the nodes to about this many calls per second, if a run is invalid " +
      "(default: 6000 for fleets of Go clients, and 2000 for the others)",
    positive,
  )
  .option("--short", "shorten a flood from 36 s to 22 s, and the measurement of its capacity")
  .option("--commit <revision>", "measure this commit's nodes and clients instead of the working tree's")
  .addOption(new Option("--output <format>", "output format").choices(["text", "json"]).default("text"))
  .addOption(
    new Option(
      "--publish",
      `run ${PUBLISHED_SCENARIOS.join(", ")} three times each, write ${OVERLOAD_RESULTS}, and update the chart and the tables`,
    )
      .conflicts(["only", "deadlineMs", "short", "commit"])
      .implies({ runs: 3 }),
  );

async function main(options: Options): Promise<void> {
  if (options.publish) assertImageNodeVersion();
  const { only = options.publish ? PUBLISHED_SCENARIOS : Object.keys(SCENARIOS), deadlineMs } = options;
  const machine = describeMachine();
  await buildGenerator();
  const checkout = await prepareCheckout(options.commit);
  if (options.commit !== undefined) await buildGenerator(checkout.directory);
  const settings = {
    checkout,
    deadlineMs,
    slowedCapacity: options.slowedCapacity,
    isShort: options.short === true,
  };
  const pinNodes = separateCores();
  const runs: Run[] = [];
  // The systems run one after the other, because an idle one also takes time from the nodes' core.
  const measure = async <System extends SystemUnderTest>(
    names: readonly string[],
    start: StartSystem<System>,
    prepare?: (system: System, bench: Bench) => Promise<Bench>,
  ): Promise<void> => {
    if (names.length === 0) return;
    await withSystems([start], async ([system], interrupted) => {
      pinNodes(system!.pids);
      const plain = { ...settings, system: system!, interrupted };
      const bench = (await prepare?.(system!, plain)) ?? plain;
      await storeKeys(bench);
      for (const name of names) {
        console.error(`warming up ${system!.name} for ${name}`);
        await warmUp(SCENARIOS[name]!, bench);
        for (let i = 0; i < options.runs; i += 1) {
          const run = await runScenario(SCENARIOS[name]!, bench);
          console.error(
            `${runs.push(run)} of ${only.length * options.runs}, ${name}: ${describeProgress(run)}`,
          );
        }
      }
    });
  };
  const isEtcd = (name: string): boolean => SCENARIOS[name]!.target === "etcd";
  await measure<Cluster>(
    only.filter((name) => !isEtcd(name)),
    (directory) =>
      startCluster(join(directory, "nodes"), { name: "DynamoKV", checkout, portOffset: BENCH_PORT_OFFSET }),
    async (cluster, bench) => {
      const { password } = (await cluster.cli("user", "add", "bystander", "--write", "*")) as {
        password: string;
      };
      let { pids } = cluster;
      const restart = async (): Promise<void> =>
        pinNodes((pids = await cluster.restartWithTls(bench.interrupted)));
      await restart();
      return { ...bench, own: { cluster, restart, pids: () => pids, credentials: `bystander:${password}` } };
    },
  );
  const failed = runs.filter(({ phases }) => phases.some(({ recoverySeconds }) => recoverySeconds === null));
  await measure(only.filter(isEtcd), (directory, interrupted) =>
    startPeer(etcd(["127.0.0.1", "127.0.0.2", "127.0.0.3"]), directory, interrupted),
  );
  const date = new Date().toISOString().slice(0, 10);
  const results: OverloadResults = { date, machine, version: checkout.version, deadlineMs, runs };
  process.stdout.write(
    options.output === "json"
      ? `${JSON.stringify(results)}\n`
      : await format(overloadReport(results), { parser: "markdown" }),
  );
  if (options.publish) await publish(OVERLOAD_RESULTS, results);
  else if (runs.some(isFlood)) {
    writeFileSync(CHART, overloadChart(results));
    console.error(`wrote ${CHART}`);
  }
  const invalid = runs.filter(({ isInvalid }) => isInvalid);
  if (invalid.length > 0)
    throw new Error(
      `invalid, because the generator fell behind: ${invalid.map(({ title }) => title).join("; ")}`,
    );
  if (failed.length > 0) throw new Error(`no recovery: ${failed.map(({ title }) => title).join("; ")}`);
}

/**
 * Moves this process, and so the generators that it starts, to the last core. Returns a function that moves nodes to the
 * others. On shared cores the generator would take more CPU time the more it sends, which would look like lost goodput.
 */
function separateCores(): (nodePids: readonly number[]) => void {
  const allowed = /^Cpus_allowed_list:\s*(\S+)$/m.exec(readFileSync("/proc/self/status", "utf8"))![1]!;
  const cores = allowed.split(",").flatMap((range) => {
    const [first = 0, last = first] = range.split("-").map(Number);
    return Array.from({ length: last - first + 1 }, (_, i) => first + i);
  });
  if (cores.length < 2) return () => console.error("the generator shares the only core with the nodes");
  const pin = (pid: number, to: readonly number[]): void =>
    void execFileSync("taskset", ["--all-tasks", "--cpu-list", "--pid", to.join(), String(pid)]);
  pin(process.pid, cores.slice(-1));
  return (nodePids) => {
    for (const pid of nodePids) pin(pid, cores.slice(0, -1));
  };
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
