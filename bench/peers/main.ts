import { spawnSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import {
  compare,
  comparisonHelp,
  comparisonOptions,
  type Measurement,
  parseOutput,
  printResult,
  type Report,
} from "../comparison.ts";
import { median } from "../median.ts";
import { isRound, markdownRow, formatRatio, formatInteger, replaceGeneratedSection } from "../report.ts";
import { cassandra, cassandraDefault } from "./cassandra.ts";
import { etcd } from "./etcd.ts";
import { garage, garageDefault } from "./garage.ts";
import { mongodb } from "./mongodb.ts";
import { type ComparedSystem, startDynamoKV, startComparedSystem } from "./peer.ts";
import { redis, redisDefault, valkey } from "./redis.ts";

const PEERS: Readonly<Record<string, ComparedSystem>> = {
  etcd,
  redis,
  valkey,
  mongodb,
  cassandra,
  garage,
  "redis-default": redisDefault,
  "cassandra-default": cassandraDefault,
  "garage-default": garageDefault,
};
/** Only these give the same durability guarantee as DynamoKV. */
const DURABLE = Object.keys(PEERS).filter((name) => PEERS[name]!.syncsBeforeAck);
const DURATIONS = { rounds: "5", seconds: "3", warmup: "15" };

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const PAGE = "docs/concepts/comparison.md";

/** `npm run bench:peers -- etcd`: compares another system with DynamoKV. */
const HELP = `usage: npm run bench:peers -- [OPTION…] [NAME…]

Installs other systems under .local/peers and compares each with a three-node DynamoKV cluster in interleaved runs.
The systems are measured one at a time, so that they do not interfere with each other.

NAME is one of ${Object.keys(PEERS).join(", ")}.
Names without -default sync every write to disk before acknowledging it. The default is all of those.

  --publish       also write the table to ${PAGE}
${comparisonHelp(DURATIONS)}

Requires Go. Cassandra also requires Java 17, Maven and 6 GiB of memory. etcd is built from source, and the others
require micromamba.`;

async function main(args: readonly string[]): Promise<void> {
  const options = { ...comparisonOptions(DURATIONS), publish: { type: "boolean", default: false } } as const;
  const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
  if (values.help) return console.log(HELP);
  const output = parseOutput(values.output);
  const names = positionals.length === 0 ? DURABLE : positionals;
  const unknown = names.find((name) => PEERS[name] === undefined);
  if (unknown !== undefined)
    throw new Error(`unknown system ${unknown}; expected one of ${Object.keys(PEERS).join(", ")}`);
  const command = ["npm run bench:peers", ...(args.length === 0 ? [] : ["--", ...args])].join(" ");
  const reports: Report[] = [];
  for (const name of names) {
    try {
      reports.push(await compareWith(name, command, values));
    } catch (error) {
      // One system failing to start must not discard the results of the others.
      console.error(`${name} was not measured:`, error);
      process.exitCode = 1;
    }
  }
  if (reports.length === 0) return;
  const table = peersTable(reports);
  printResult(reports, table, output);
  if (values.publish) publish(table);
}

const compareWith = (name: string, command: string, values: typeof DURATIONS): Promise<Report> =>
  compare({
    starts: [
      startDynamoKV,
      (directory, interrupted) => startComparedSystem(name, PEERS[name]!, { directory, interrupted }),
    ],
    phases: ["put", "get"],
    command,
    values,
  });

function publish(table: string): void {
  writeFileSync(ROOT + PAGE, replaceGeneratedSection(readFileSync(ROOT + PAGE, "utf8"), "figures", table));
  spawnSync("node_modules/.bin/prettier", ["--write", "--log-level", "warn", PAGE], {
    cwd: ROOT,
    stdio: "inherit",
  });
}

/**
 * Takes one report per system, each with DynamoKV as its first system. The table has a row for DynamoKV,
 * with the medians over all reports, and a row for each other system.
 */
function peersTable(reports: readonly Report[]): string {
  const [{ date, machine, command, systems }] = reports as [Report];
  const [ours] = systems as [SystemUnderTest];
  const all = reports.flatMap(({ measurements }) => measurements);
  return [
    `Measured ${date} by \`${command}\` on ${machine}.`,
    "",
    markdownRow([
      "system",
      "puts/s",
      "vs. DynamoKV",
      "gets/s",
      "vs. DynamoKV",
      "p99 ms: put / get",
      "node CPU µs: put / get",
      "MiB per node",
      "errors",
    ]),
    markdownRow(["---", ...Array<string>(8).fill("---:")]),
    formatRow(ours, all),
    ...reports.map(({ systems: [, peer], measurements }) => formatRow(peer!, measurements, ours)),
    "",
    ...[ours, ...reports.map((report) => report.systems[1]!)].map(formatConditions),
  ].join("\n");
}

type SystemUnderTest = Report["systems"][number];

const formatConditions = ({
  name,
  conditions: { version, settings, syncsBeforeAck },
}: SystemUnderTest): string =>
  `- **${name}** ${version}: ` +
  `${settings}${syncsBeforeAck ? "" : ". **Writes are acknowledged before they are on disk**"}.`;

function formatRow(
  { name }: SystemUnderTest,
  measurements: readonly Measurement[],
  reference?: SystemUnderTest,
): string {
  const roundsOf = (system: string, phase: string): Measurement[] =>
    measurements.filter(
      (measurement) => isRound(measurement) && measurement.system === system && measurement.phase === phase,
    );
  const [puts, gets] = [roundsOf(name, "put"), roundsOf(name, "get")];
  const both = (select: (measurement: Measurement) => number, format: (value: number) => string): string =>
    [puts, gets].map((rounds) => format(median(rounds.map(select)))).join(" / ");
  const rates = [puts, gets].flatMap((rounds) => {
    const rate = (measurement: Measurement): number => measurement.requestsPerSecond;
    const references = reference === undefined ? [] : roundsOf(reference.name, rounds[0]!.phase);
    const ratio = reference === undefined ? "" : formatRatio(rounds.map(rate), references.map(rate));
    return [formatInteger(median(rounds.map(rate))), ratio];
  });
  const rounds = [...puts, ...gets];
  return markdownRow([
    name,
    ...rates,
    both(
      ({ p99Ms }) => p99Ms,
      (value) => value.toFixed(1),
    ),
    both(({ cpuUs }) => cpuUs, formatInteger),
    formatInteger(Math.max(...rounds.flatMap(({ memory }) => memory.map(({ residentMib }) => residentMib)))),
    String(rounds.reduce((sum, { bad }) => sum + bad, 0)),
  ]);
}

await main(process.argv.slice(2));
