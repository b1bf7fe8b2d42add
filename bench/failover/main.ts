import { setTimeout as sleep } from "node:timers/promises";
import { Command, Option } from "commander";
import { format } from "prettier";
import { parseCount } from "../../cli/global-options.ts";
import { buildGenerator, type Load, runGenerator, runLoad, STORED_KEYS } from "../generator.ts";
import { warmUpJit } from "../jit.ts";
import { cassandra } from "../peers/cassandra.ts";
import { etcd, isEtcdLeader } from "../peers/etcd.ts";
import { installPeer, type Peer, startPeer } from "../peers/peer.ts";
import {
  assertImageNodeVersion,
  FAILOVER_PAGE,
  FAILOVER_RESULTS,
  storeFailoverResults,
  writeGeneratedFiles,
} from "../publish.ts";
import { describeMachine, type SystemUnderTest, withSystems } from "../system.ts";
import { nonOwnersFirst, startDynamoKV } from "./dynamokv.ts";
import { cutOff, enterNetwork, HOSTS, onHosts } from "./network.ts";
import { failoverReport } from "./report.ts";
import {
  DEADLINE_MS,
  type FailoverResults,
  RATE,
  SECONDS,
  summarize,
  type Summary,
  type View,
} from "./summary.ts";

/** `make bench-failover`: measures what clients see while nodes fail. */

interface Subject {
  readonly title: string;
  /** Without one, it is DynamoKV. */
  readonly peer?: Peer;
  /** Returns all hosts, in the order in which faults choose their victims. */
  readonly victims?: () => Promise<string[]>;
}

const SUBJECTS = {
  dynamokv: { title: "DynamoKV", victims: nonOwnersFirst },
  cassandra: { title: "Cassandra", peer: cassandra(HOSTS) },
  "etcd-leader": { title: "etcd, leader fails", peer: etcd(HOSTS), victims: leaderFirst },
  "etcd-follower": {
    title: "etcd, follower fails",
    peer: etcd(HOSTS),
    victims: async () => (await leaderFirst()).toReversed(),
  },
} satisfies Record<string, Subject>;

interface Fault {
  /** Which of the hosts, victims first, each group of clients sends its requests to. */
  clients(hosts: string[]): Partial<Record<View, string[]>>;
  /** Returns the undo. `pid` is the node on the first host. */
  begin(hosts: string[], pid: number): Promise<() => unknown>;
}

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

/**
 * The faults of each cluster, in order. Nothing follows a kill, or a network partition: for a while after that,
 * Cassandra fails gets that it would otherwise serve.
 */
const CLUSTERS = [["freeze", "partition"], ["kill"]] as const;

interface Options {
  readonly systems: readonly (keyof typeof SUBJECTS)[];
  readonly faults: readonly string[];
  readonly seconds: number;
  readonly warmup: number;
  readonly jitSeconds: number;
  readonly output: "text" | "json";
  readonly publish?: true;
}

const KEYS = { ...STORED_KEYS, keys: 5_000 };
/** The generators connect, and the cluster finishes recovering from the previous fault. */
const SETTLE_SECONDS = 10;

const choice = (flags: string, description: string, choices: object): Option =>
  new Option(flags, description).choices(Object.keys(choices)).default(Object.keys(choices), "all");
const parseSeconds = (text: string): number => parseCount(text, { min: 1, max: 3_600 });

const program = new Command("npm run bench:failover --")
  .description(
    `Sends ${RATE} requests per second to five nodes of each system in turn, while nodes fail. Requires Linux, ` +
      "Go, nftables, and root or user namespaces. Cassandra also requires Java 17, Maven and 10 GiB of memory. " +
      `${FAILOVER_PAGE} describes the method.`,
  )
  .addOption(choice("--systems <name...>", "the systems to measure", SUBJECTS))
  .addOption(choice("--faults <name...>", "the faults to cause", FAULTS))
  .option("--seconds <n>", "length of a fault", parseSeconds, 20)
  .option("--warmup <n>", "seconds of saturating load before the first fault", parseSeconds, 20)
  .option("--jit-seconds <n>", "the longest that Cassandra is warmed up before that", parseSeconds, 600)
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
  const results: FailoverResults = {};
  for (const subject of subjects) {
    const { title, peer } = subject;
    const start = (directory: string, interrupted: AbortSignal): Promise<SystemUnderTest> =>
      peer === undefined
        ? startDynamoKV(directory)
        : startPeer(
            { ...peer, servers: (...args) => onHosts(peer.servers(...args)) },
            directory,
            interrupted,
          );
    for (const planned of CLUSTERS) {
      const faults = planned.filter((name) => options.faults.includes(name));
      if (faults.length === 0) continue;
      console.error(`${title}: starting`);
      const views = await withSystems([start], ([system], interrupted) =>
        runFaults(subject, system!, faults, options, interrupted),
      );
      results[title] = { ...results[title], ...views };
    }
  }
  if (options.output === "json") console.log(JSON.stringify(results));
  else process.stdout.write(await format(failoverReport(results), { parser: "markdown" }));
  if (!options.publish) return;
  storeFailoverResults(results);
  await writeGeneratedFiles();
}

async function runFaults(
  { title, victims }: Subject,
  system: SystemUnderTest,
  faults: readonly (keyof typeof FAULTS)[],
  { seconds, warmup, jitSeconds }: Options,
  interrupted: AbortSignal,
): Promise<FailoverResults[string]> {
  console.error(`${title}: storing keys and warming up`);
  await runGenerator(system, { ...KEYS, mode: "fill", connections: 30 }, interrupted);
  const saturate = async (load: Partial<Load>): Promise<boolean> =>
    (await runLoad(system, { ...KEYS, mode: "overwrite", gets: 0.5, ...load }, interrupted)).length > 0;
  const jitWarmup = system.compilerThreads?.length
    ? await warmUpJit(system, ["ycsb-a"], jitSeconds, (_, burst) => saturate(burst))
    : undefined;
  await saturate({ seconds: warmup, connections: 30 });
  const setup = {
    version: system.version,
    settings: system.settings,
    date: new Date().toISOString().slice(0, 10),
    machine: describeMachine(),
    faultSeconds: seconds,
    warmupSeconds: warmup,
    jitWarmup,
  };
  const views: FailoverResults[string] = {};
  for (const name of faults) {
    const hosts = (await victims?.()) ?? HOSTS;
    console.error(`${title}: ${name}`);
    for (const [view, summary] of await measure(system, FAULTS[name], hosts, seconds, interrupted))
      views[view] = { ...setup, ...summary };
  }
  return views;
}

async function measure(
  { client, endpoints, pids }: SystemUnderTest,
  fault: Fault,
  hosts: string[],
  faultSeconds: number,
  signal: AbortSignal,
): Promise<(readonly [View, Summary])[]> {
  const wait = (seconds: number): Promise<void> => sleep(1_000 * seconds, undefined, { signal });
  const causeFault = async (): Promise<number> => {
    await wait(SETTLE_SECONDS + SECONDS.before);
    const startUnixMs = Date.now() - 1_000 * SECONDS.before;
    const undo = await fault.begin(hosts, pids[HOSTS.indexOf(hosts[0]!)]!);
    await wait(faultSeconds);
    await undo();
    await wait(SECONDS.after);
    return startUnixMs;
  };
  const ended = causeFault();
  const groups = Object.entries(fault.clients(hosts));
  // The limit on connections is never reached, so that no request waits for another in the client.
  const load = {
    ...KEYS,
    rates: `${RATE / groups.length / 2}`,
    deadline: `${DEADLINE_MS}ms`,
    connections: 1_000,
  };
  const views = groups.map(async ([view, group]) => {
    const target = { client, endpoints: group.map((host) => endpoints[HOSTS.indexOf(host)]!) };
    const send = (mode: Load["mode"]) => runLoad(target, { ...load, mode }, signal, ended);
    const [gets, puts, startUnixMs] = await Promise.all([send("get"), send("overwrite"), ended]);
    const seconds = SECONDS.before + faultSeconds + SECONDS.after;
    return [view as View, summarize({ gets, puts }, startUnixMs, seconds)] as const;
  });
  return Promise.all(views);
}

async function leaderFirst(): Promise<string[]> {
  const leader = HOSTS[(await Promise.all(HOSTS.map(isEtcdLeader))).indexOf(true)];
  if (leader === undefined) throw new Error("etcd has no leader before the fault; run it again");
  return [leader, ...HOSTS.filter((host) => host !== leader)];
}

await main(program.parse().opts<Options>()).catch((error: unknown) =>
  program.error(`error: ${error instanceof Error ? error.message : String(error)}`),
);
