import { availableParallelism } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { buildGenerator, type Load, runGenerator, runLoad } from "../generator.ts";
import { warmUpJit } from "../jit.ts";
import { cassandra } from "../peers/cassandra.ts";
import { etcd, isEtcdLeader } from "../peers/etcd.ts";
import { installPeer, type Peer, startPeer } from "../peers/peer.ts";
import { assertImageNodeVersion, FAILOVER_RESULTS, publish } from "../publish.ts";
import {
  compilerSecondsOf,
  cpuSecondsOf,
  describeMachine,
  majorFaultsOf,
  stolenMs,
  type SystemUnderTest,
  warmPageCache,
  withSystems,
} from "../system.ts";
import { nonOwnersFirst, startDynamoKV } from "./dynamokv.ts";
import { cutOff, enterNetwork, HOSTS, onHosts } from "./network.ts";
import { failoverReport } from "./report.ts";
import {
  DEADLINE_MS,
  isDisturbed,
  type Measurement,
  RATE,
  SECONDS,
  summarize,
  type View,
} from "./summary.ts";

/** `make bench BENCH=failover`: measures what clients see while nodes fail. */

interface Subject {
  /** Without one, it is DynamoKV. */
  readonly peer?: Peer;
  /** The generator's levels by their labels. They are measured at once, each on keys of its own. */
  readonly levels: Readonly<Record<string, string>>;
  /** Flags for the generator's mode `ready`. */
  readonly table?: Partial<Load>;
  /** Returns all hosts, in the order in which faults choose their victims. */
  readonly victims?: () => Promise<string[]>;
}

const SUBJECTS = {
  dynamokv: { levels: { default: "", "pr=2&pw=2": "pr=2&pw=2" }, victims: nonOwnersFirst },
  cassandra: {
    peer: cassandra(HOSTS),
    levels: { ONE: "ONE", QUORUM: "QUORUM" },
    // With the default, 99p, the slow gets of one fault would delay the speculative retries in the next.
    table: { "speculative-retry": "MIN(99p,50ms)" },
  },
  etcd: { peer: etcd(HOSTS), levels: { linearizable: "" }, victims: leaderFirst },
} satisfies Record<string, Subject>;

interface Fault {
  /** Which of the hosts, victims first, each group of clients sends its requests to. */
  clients(hosts: string[]): Partial<Record<View, string[]>>;
  /** Returns the undo. `pid` is the node on the first host. */
  begin(hosts: string[], pid: number): Promise<() => unknown>;
}

/** They hit one cluster in this order, because a kill is not undone. */
const FAULTS = {
  freeze: {
    clients: (hosts) => ({ freeze: hosts.slice(1) }),
    begin: async (_, pid) => {
      process.kill(pid, "SIGSTOP");
      return () => process.kill(pid, "SIGCONT");
    },
  },
  partition: {
    clients: (hosts) => ({ majority: hosts.slice(2), minority: hosts.slice(0, 2) }),
    begin: (hosts) => cutOff(hosts.slice(0, 2)),
  },
  kill: {
    clients: (hosts) => ({ kill: hosts.slice(1) }),
    begin: async (_, pid) => {
      process.kill(pid, "SIGKILL");
      return () => {};
    },
  },
} satisfies Record<string, Fault>;

type FaultName = keyof typeof FAULTS;

interface Options {
  readonly systems: readonly (keyof typeof SUBJECTS)[];
  readonly faults: readonly string[];
  readonly seconds: number;
  readonly warmup: number;
  readonly jitSeconds: number;
  readonly output: "text" | "json";
  readonly publish?: true;
}

const KEYS = { bucket: "bench", keys: 5_000 };
/** The generators connect, and the cluster finishes recovering from the previous fault. */
const SETTLE_SECONDS = 15;
/** How often a fault is measured at most, if the machine keeps disturbing it. */
const ATTEMPTS = 3;

const choice = (flags: string, description: string, choices: object): Option =>
  new Option(flags, description).choices(Object.keys(choices)).default(Object.keys(choices), "all");
const parseSeconds = (text: string): number => parseCount(text, { min: 1, max: 3_600 });

const program = new Command("npm run bench:failover --")
  .description(
    `Sends ${RATE} requests per second and consistency level to five nodes of each system in turn, while nodes fail. ` +
      "A measurement that the machine disturbs is repeated. Requires Linux, " +
      "Go, nftables, and root or user namespaces. Cassandra also requires Maven, micromamba and 10 GiB of memory. " +
      "bench/README.md describes the method.",
  )
  .addOption(choice("--systems <name...>", "the systems to measure", SUBJECTS))
  .addOption(choice("--faults <name...>", "the faults to cause", FAULTS))
  .option("--seconds <n>", "length of a fault", parseSeconds, 30)
  .option("--warmup <n>", "seconds of saturating load before the first fault", parseSeconds, 40)
  .option("--jit-seconds <n>", "the longest that Cassandra is warmed up before that", parseSeconds, 300)
  .addOption(new Option("--output <format>", "output format").choices(["text", "json"]).default("text"))
  .addOption(
    new Option(
      "--publish",
      `replace the results in ${FAILOVER_RESULTS}, and update the chart and the table`,
    ).conflicts(["seconds", "systems", "faults"]),
  );

async function main(options: Options): Promise<void> {
  if (options.publish) assertImageNodeVersion();
  const subjects = options.systems.map((name): Subject => SUBJECTS[name]);
  // Nothing can be downloaded in the private network.
  await buildGenerator();
  for (const { peer } of subjects) if (peer !== undefined) await installPeer(peer);
  await enterNetwork();
  const measurements: Measurement[] = [];
  for (const subject of subjects) measurements.push(...(await measureSystem(subject, options)));
  const date = new Date().toISOString().slice(0, 10);
  const results = { date, machine: describeMachine(), faultSeconds: options.seconds, measurements };
  if (options.publish) await publish(FAILOVER_RESULTS, results);
  if (options.output === "json") console.log(JSON.stringify(results));
  else process.stdout.write(await format(failoverReport(results), { parser: "markdown" }));
}

async function measureSystem(subject: Subject, options: Options): Promise<Measurement[]> {
  const { peer } = subject;
  const start = (directory: string, interrupted: AbortSignal): Promise<SystemUnderTest> =>
    peer === undefined
      ? startDynamoKV(directory)
      : startPeer({ ...peer, servers: (...args) => onHosts(peer.servers(...args)) }, directory, interrupted);
  const measurements: Measurement[] = [];
  const isPending = (fault: FaultName): boolean => {
    const attempts = measurements.filter((measurement) => measurement.fault === fault);
    return options.faults.includes(fault) && attempts.length < ATTEMPTS && attempts.every(isDisturbed);
  };
  const faults = Object.keys(FAULTS) as FaultName[];
  while (faults.some(isPending)) {
    console.error(`${peer?.name ?? "DynamoKV"}: starting`);
    await withSystems([start], async ([system], interrupted) => {
      const { name, version } = system!;
      const warmupSeconds = await prepare(subject, system!, options, interrupted);
      for (const fault of faults)
        while (isPending(fault)) {
          console.error(`${name}: ${fault}`);
          const measured = await measure(subject, system!, FAULTS[fault], options.seconds, interrupted);
          measurements.push({ system: name, version, fault, warmupSeconds, ...measured });
          console.error(
            `${name}: ${measured.stolenPercent} % stolen, ${measured.majorFaultsPerSecond} major page faults per second`,
          );
          // Another kill needs a new cluster.
          if (fault === "kill") return;
        }
    });
  }
  return measurements;
}

/** Stores the keys, and warms up. Returns how many seconds the warm-up took. */
async function prepare(
  { levels, table }: Subject,
  system: SystemUnderTest,
  { warmup, jitSeconds }: Options,
  interrupted: AbortSignal,
): Promise<number> {
  console.error(`${system.name}: storing keys and warming up`);
  await runGenerator(system, { ...table, mode: "ready", seconds: 60 }, interrupted);
  const loads = loadsOf(levels);
  for (const { prefix } of loads)
    await runGenerator(system, { ...KEYS, prefix, mode: "fill", connections: 30 }, interrupted);
  const saturate = async ({
    seconds,
    connections,
  }: {
    seconds: number;
    connections: number;
  }): Promise<boolean> => {
    const burst = { mode: "overwrite", gets: 0.5, seconds, connections: connections / loads.length } as const;
    const sent = await Promise.all(loads.map((load) => runLoad(system, { ...load, ...burst }, interrupted)));
    return sent.every((requests) => requests.length > 0);
  };
  const startMs = performance.now();
  if (system.compilerThreads?.length)
    await warmUpJit(system, ["ycsb-a"], jitSeconds, (_, burst) => saturate(burst));
  await saturate({ seconds: warmup, connections: 30 });
  return Math.round((performance.now() - startMs) / 1_000);
}

const loadsOf = (levels: Subject["levels"]) =>
  Object.values(levels).map((level, i) => ({ ...KEYS, level, prefix: `level${i}` }));

async function measure(
  { levels, victims }: Subject,
  system: SystemUnderTest,
  fault: Fault,
  faultSeconds: number,
  signal: AbortSignal,
): Promise<Omit<Measurement, "system" | "version" | "fault" | "warmupSeconds">> {
  const hosts = (await victims?.()) ?? HOSTS;
  const pidOf = (host: string): number => system.pids[HOSTS.indexOf(host)]!;
  const groups = Object.entries(fault.clients(hosts));
  const seconds = SECONDS.before + faultSeconds + SECONDS.after;
  const wait = (duration: number): Promise<void> => sleep(1_000 * duration, undefined, { signal });
  const causeFault = async () => {
    await wait(SETTLE_SECONDS);
    const startUnixMs = Date.now();
    const readUsage = watchUsage(
      system,
      groups.flatMap(([, group]) => group.map(pidOf)),
      seconds,
    );
    await wait(SECONDS.before);
    const undo = await fault.begin(hosts, pidOf(hosts[0]!));
    await wait(faultSeconds);
    await undo();
    await wait(SECONDS.after);
    return { startUnixMs, usage: readUsage() };
  };
  await warmPageCache(system);
  const ended = causeFault();
  // The limit on connections is never reached, so that no request waits for another in the client.
  const pace = { rates: `${RATE / groups.length / 2}`, deadline: `${DEADLINE_MS}ms`, connections: 1_000 };
  const summaries = loadsOf(levels).flatMap((load, i) =>
    groups.map(async ([view, group]) => {
      const target = { ...system, endpoints: group.map((host) => system.endpoints[HOSTS.indexOf(host)]!) };
      const send = (mode: Load["mode"]) => runLoad(target, { ...load, ...pace, mode }, signal, ended);
      const [gets, puts, { startUnixMs }] = await Promise.all([send("get"), send("overwrite"), ended]);
      const level = Object.keys(levels)[i]!;
      return { level, view: view as View, ...summarize({ gets, puts }, startUnixMs, seconds) };
    }),
  );
  const [{ usage }, ...all] = await Promise.all([ended, ...summaries]);
  return { ...usage, summaries: all };
}

/** Returns a function to call after `seconds`. */
function watchUsage(system: SystemUnderTest, pids: readonly number[], seconds: number) {
  const compilerThreads = (system.compilerThreads ?? []).filter((thread) =>
    pids.includes(Number.parseInt(thread)),
  );
  const nodes = { ...system, pids, compilerThreads };
  const watch = (read: () => number): (() => number) => {
    const before = read();
    return () => Number(((read() - before) / seconds).toFixed(2));
  };
  const stolen = watch(() => stolenMs() / 10 / availableParallelism());
  const [faults, cpu, compiler] = [majorFaultsOf, cpuSecondsOf, compilerSecondsOf].map((read) =>
    watch(() => read(nodes)),
  );
  return () => ({
    stolenPercent: stolen(),
    majorFaultsPerSecond: faults!(),
    cores: cpu!(),
    compilerCores: compiler!(),
  });
}

async function leaderFirst(): Promise<string[]> {
  const leader = HOSTS[(await Promise.all(HOSTS.map(isEtcdLeader))).indexOf(true)];
  if (leader === undefined) throw new Error("etcd has no leader before the fault; run it again");
  return [leader, ...HOSTS.filter((host) => host !== leader)];
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
