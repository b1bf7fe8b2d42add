import { join, resolve } from "node:path";
import { parseArgs } from "node:util";
import { BENCH_PORT_OFFSET, OWN_DIST, startBaseline, startCluster } from "./cluster.ts";
import { compare, comparisonHelp, comparisonOptions, parseOutput, printResult } from "./comparison.ts";
import type { StartSystem } from "./system.ts";
import { parsePhases, PHASES } from "./load.ts";
import { markdownReport } from "./report.ts";

const DURATIONS = { rounds: "5", seconds: "5", warmup: "20" };

/** `make bench`: compares a three-node cluster with the minimal prototype on this machine. */
const HELP = `usage: node bench/main.ts [OPTION…]

Starts the minimal prototype and a three-node cluster, and measures them in interleaved runs.

${comparisonHelp(DURATIONS)}
  --phases LIST   workloads to run (default ${PHASES.join(",")})
  --against DIST  compare with another build of DynamoKV instead of the prototype: DIST is the dist directory of
                  its checkout, or DIST,DIST to compare two other builds, the older one first
Requires wrk.`;

async function main(args: readonly string[]): Promise<void> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      ...comparisonOptions(DURATIONS),
      phases: { type: "string", default: PHASES.join(",") },
      against: { type: "string" },
    },
  });
  if (values.help) return console.log(HELP);
  const output = parseOutput(values.output);
  const report = await compare({
    starts:
      values.against === undefined
        ? [startBaseline, startBuild("dynamokv", OWN_DIST)]
        : startBuilds(values.against),
    phases: parsePhases(values.phases),
    command: ["node bench/main.ts", ...args].join(" "),
    values,
  });
  printResult(report, markdownReport(report), output);
}

function startBuilds(list: string): StartSystem[] {
  const [before, after = OWN_DIST] = list.split(",").map((path) => resolve(path));
  return [startBuild("before", before!), startBuild("after", after, BENCH_PORT_OFFSET + 10)];
}

function startBuild(name: string, dist: string, portOffset = BENCH_PORT_OFFSET): StartSystem {
  return (directory) => startCluster(join(directory, name), { name, dist }, portOffset);
}

await main(process.argv.slice(2));
