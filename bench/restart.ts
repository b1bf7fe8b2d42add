import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";
import { type Cluster, OWN_DIST, startCluster } from "./cluster.ts";
import { comparisonOptions, machineText, parseOutput, printResult } from "./comparison.ts";
import { rangeText } from "./median.ts";
import { seededRandom } from "./overload/arrivals.ts";
import { type LoadTarget, runClosedLoop, runOpenLoop } from "./overload/generator.ts";
import { KEYS, preload } from "./overload/measure.ts";
import { RequestText } from "./overload/request-text.ts";
import type { StepResult } from "./overload/step-counts.ts";
import { CONNECTIONS } from "./phases.ts";
import { line } from "./report.ts";
import { type Start, whileRunning } from "./run.ts";

const LENGTHS = { rounds: "5", seconds: "4", warmup: "2" };
const RATE_PER_NODE = 500;
const CLUSTER_WARM_UP_SECONDS = 15;

const HELP = `usage: node bench/restart.ts [OPTION…]

Shows what clients notice of a node that was just restarted, and what a warm-up before its first client would gain.
Each node gets ${RATE_PER_NODE} gets and puts a second. This program makes the warm-ups, through the node's client port.

  --rounds N      restarts for each kind of warm-up; the report gives medians (default ${LENGTHS.rounds})
  --seconds N     how long latency is measured after the warm-up (default ${LENGTHS.seconds})
  --warmup N      seconds of each warm-up (default ${LENGTHS.warmup})
  --output NAME   text (default): a table in Markdown; json: all that was measured, with the table on stderr`;

type Lengths = Readonly<Record<keyof typeof LENGTHS, number>>;

interface Turn {
  /** Clients of the other nodes during the warm-up. */
  readonly meanwhile: StepResult | undefined;
  /** Clients of the restarted node, and of the others, after it. */
  readonly own: StepResult;
  readonly others: StepResult;
}

const random = seededRandom(1);
const deadlineMs = 2_000;
const text = new RequestText({ workload: "mixed", valueBytes: 1_024, deadlineMs, keys: KEYS, random });
const ofClients = (): string => text.next();

/** Runs before the restarted node gets clients. Meanwhile, the others have theirs. */
type WarmUp = (restarted: readonly string[], seconds: number) => Promise<unknown>;

const loadOf =
  (nextRequest: () => string): WarmUp =>
  (restarted, seconds) =>
    runClosedLoop(targetOf(restarted, nextRequest), { clients: 4, seconds });

/** A node could send itself gets of absent keys. The last one shows the most that a warm-up can gain. */
const WARM_UPS: Readonly<Record<string, WarmUp | undefined>> = {
  none: undefined,
  "only a wait": (_, seconds) => sleep(seconds * 1_000),
  "gets of absent keys": loadOf(() => `GET /v1/kv/absent/${random()} HTTP/1.1\r\nHost: localhost\r\n\r\n`),
  "the clients' own load": loadOf(ofClients),
};

const targetOf = (baseUrls: readonly string[], nextRequest: () => string): LoadTarget => ({
  baseUrls,
  connectionsMax: CONNECTIONS,
  deadlineMs,
  nextRequest,
});

async function serveClients(baseUrls: readonly string[], seconds: number): Promise<StepResult> {
  const steps = [{ ratePerSecond: RATE_PER_NODE * baseUrls.length, seconds }];
  return (await runOpenLoop(targetOf(baseUrls, ofClients), { steps, arrivals: "poisson", random })).steps[0]!;
}

async function turn(cluster: Cluster, warmUp: WarmUp | undefined, lengths: Lengths): Promise<Turn> {
  const [restarted, rest] = [cluster.baseUrls.slice(0, 1), cluster.baseUrls.slice(1)];
  await cluster.restart("node-1");
  const [meanwhile] =
    warmUp === undefined
      ? []
      : await Promise.all([serveClients(rest, lengths.warmup), warmUp(restarted, lengths.warmup)]);
  const [own, others] = await Promise.all(
    [restarted, rest].map((urls) => serveClients(urls, lengths.seconds)),
  );
  return { meanwhile, own: own!, others: others! };
}

async function measure(cluster: Cluster, lengths: Lengths, interrupted: AbortSignal): Promise<Series[]> {
  await preload(cluster.baseUrls, (index) => text.preload(index));
  const warming = { clients: CONNECTIONS, seconds: CLUSTER_WARM_UP_SECONDS };
  await runClosedLoop(targetOf(cluster.baseUrls, ofClients), warming);
  const series = Object.entries(WARM_UPS).map(([name, warmUp]) => ({ name, warmUp, turns: [] as Turn[] }));
  for (let round = 1; round <= lengths.rounds; round += 1) {
    for (const { name, warmUp, turns } of round % 2 === 1 ? series : series.toReversed()) {
      interrupted.throwIfAborted();
      turns.push(await turn(cluster, warmUp, lengths));
      console.error(`round ${round}, ${name}: p99 ${turns.at(-1)!.own.goodMs?.p99.toFixed(1)} ms`);
    }
  }
  return series;
}

interface Series {
  readonly name: string;
  readonly turns: readonly Turn[];
}

function rowOf({ name, turns }: Series): string {
  const ms = (who: keyof Turn, quantile: "p50" | "p99"): string => {
    const all = turns.flatMap((each) => each[who] ?? []).map(({ goodMs }) => goodMs?.[quantile] ?? Infinity);
    return all.length === 0 ? "" : rangeText(all);
  };
  const steps = turns.flatMap(({ meanwhile, own, others }) => [own, others].concat(meanwhile ?? []));
  const bad = steps.reduce((sum, { due, good }) => sum + due - good, 0);
  return line([
    name,
    ms("meanwhile", "p99"),
    ms("own", "p50"),
    ms("own", "p99"),
    ms("others", "p99"),
    `${bad}`,
  ]);
}

async function main(): Promise<void> {
  const { values } = parseArgs({ options: comparisonOptions(LENGTHS) });
  if (values.help) return console.log(HELP);
  const output = parseOutput(values.output);
  const lengths = { rounds: +values.rounds, seconds: +values.seconds, warmup: +values.warmup };
  const start: Start = (directory) =>
    startCluster(join(directory, "nodes"), { name: "dynamokv", dist: OWN_DIST });
  const series = await whileRunning([start], ([cluster], interrupted) =>
    measure(cluster as Cluster, lengths, interrupted),
  );
  const table = [
    `Measured on ${machineText()}. Times are in ms.\n`,
    line(["warm-up", "others meanwhile: p99", "its clients: p50", "p99", "others: p99", "bad answers"]),
    line(["---", "---:", "---:", "---:", "---:", "---:"]),
    ...series.map(rowOf),
  ];
  printResult({ machine: machineText(), series }, table.join("\n"), output);
}

await main();
