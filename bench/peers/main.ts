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
import { isRound, line, ratioText, whole, withPart } from "../report.ts";
import { cassandra, cassandraDefault } from "./cassandra.ts";
import { etcd } from "./etcd.ts";
import { garage, garageDefault } from "./garage.ts";
import { mongodb } from "./mongodb.ts";
import { type Peer, startDynamoKV, startPeer } from "./peer.ts";
import { redis, redisDefault, valkey } from "./redis.ts";

const PEERS: Readonly<Record<string, Peer>> = {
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
const DURABLE = Object.keys(PEERS).filter((name) => PEERS[name]!.syncsFirst);
const LENGTHS = { rounds: "5", seconds: "3", warmup: "15" };

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const PAGE = "docs/explanation/comparison.md";

/** `npm run bench:peers -- etcd`: compares another system with DynamoKV. */
const HELP = `usage: npm run bench:peers -- [OPTION…] [NAME…]

Installs other systems below .local/peers. Starts one after another beside a cluster of three nodes, and loads the
two in turns. They do not run all at once, because they would disturb each other.

NAME is one of ${Object.keys(PEERS).join(", ")}.
A name without -default stands for settings that put each write on disk before the answer. Default: all of these.

  --publish       also write the table into ${PAGE}
${comparisonHelp(LENGTHS)}
Needs Go. Cassandra needs Java 17 and Maven as well, and 6 GiB of memory. etcd is built from source. The others
need micromamba.`;

async function main(args: readonly string[]): Promise<void> {
  const options = { ...comparisonOptions(LENGTHS), publish: { type: "boolean", default: false } } as const;
  const { values, positionals } = parseArgs({ args: [...args], options, allowPositionals: true });
  if (values.help) return console.log(HELP);
  const output = parseOutput(values.output);
  const names = positionals.length === 0 ? DURABLE : positionals;
  const unknown = names.find((name) => PEERS[name] === undefined);
  if (unknown !== undefined)
    throw new Error(`there is no ${unknown}; there are ${Object.keys(PEERS).join(", ")}`);
  const command = ["npm run bench:peers", ...(args.length === 0 ? [] : ["--", ...args])].join(" ");
  const reports: Report[] = [];
  for (const name of names) {
    try {
      reports.push(await comparisonWith(name, command, values));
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

const comparisonWith = (name: string, command: string, values: typeof LENGTHS): Promise<Report> =>
  compare({
    starts: [
      startDynamoKV,
      (directory, interrupted) => startPeer(name, PEERS[name]!, { directory, interrupted }),
    ],
    phases: ["put", "get"],
    command,
    values,
  });

function publish(table: string): void {
  writeFileSync(ROOT + PAGE, withPart(readFileSync(ROOT + PAGE, "utf8"), "figures", table));
  spawnSync("node_modules/.bin/prettier", ["--write", "--log-level", "warn", PAGE], {
    cwd: ROOT,
    stdio: "inherit",
  });
}

/**
 * Takes one report per system, each with DynamoKV as its first contender. The table has a row for DynamoKV,
 * with the medians over all reports, and a row for each other system.
 */
function peersTable(reports: readonly Report[]): string {
  const [{ date, machine, command, contenders }] = reports as [Report];
  const [ours] = contenders as [Contender];
  const all = reports.flatMap(({ measurements }) => measurements);
  return [
    `Measured ${date} by \`${command}\` on ${machine}.`,
    "",
    line([
      "system",
      "puts/s",
      "of DynamoKV's",
      "gets/s",
      "of DynamoKV's",
      "p99 ms: put / get",
      "CPU µs of the nodes: put / get",
      "MiB of a node",
      "bad answers",
    ]),
    line(["---", ...Array<string>(8).fill("---:")]),
    rowOf(ours, all),
    ...reports.map(({ contenders: [, peer], measurements }) => rowOf(peer!, measurements, ours)),
    "",
    ...[ours, ...reports.map((report) => report.contenders[1]!)].map(conditionsOf),
  ].join("\n");
}

type Contender = Report["contenders"][number];

const conditionsOf = ({ name, conditions: { version, settings, syncsFirst } }: Contender): string =>
  `- **${name}** ${version}: ${settings}${syncsFirst ? "" : ". **A write is answered before it is on disk**"}.`;

function rowOf({ name }: Contender, measurements: readonly Measurement[], reference?: Contender): string {
  const roundsOf = (contender: string, phase: string): Measurement[] =>
    measurements.filter((one) => isRound(one) && one.contender === contender && one.phase === phase);
  const [puts, gets] = [roundsOf(name, "put"), roundsOf(name, "get")];
  const both = (of: (one: Measurement) => number, text: (value: number) => string): string =>
    [puts, gets].map((rounds) => text(median(rounds.map(of)))).join(" / ");
  const rates = [puts, gets].flatMap((rounds) => {
    const rate = (one: Measurement): number => one.requestsPerSecond;
    const references = reference === undefined ? [] : roundsOf(reference.name, rounds[0]!.phase);
    const ratio = reference === undefined ? "" : ratioText(rounds.map(rate), references.map(rate));
    return [whole(median(rounds.map(rate))), ratio];
  });
  const rounds = [...puts, ...gets];
  return line([
    name,
    ...rates,
    both(
      ({ p99Ms }) => p99Ms,
      (value) => value.toFixed(1),
    ),
    both(({ cpuUs }) => cpuUs, whole),
    whole(Math.max(...rounds.flatMap(({ memory }) => memory.map(({ residentMib }) => residentMib)))),
    String(rounds.reduce((sum, { bad }) => sum + bad, 0)),
  ]);
}

await main(process.argv.slice(2));
