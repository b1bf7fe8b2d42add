import { availableParallelism } from "node:os";
import { type Command, InvalidArgumentError, Option } from "commander";
import { parseEndpoint } from "../../client/routing.ts";
import { globalOptions, openClient, parseCount } from "../global-options.ts";
import { type CliIo, confirm, EXIT, type ExitCode } from "../io.ts";
import { type Latencies, type LoadOrder, type LoadResult, runLoad } from "../load.ts";
import { formatTable } from "../output.ts";

/** `dynamokv bench`: measures a cluster's throughput and latency from this machine. */
export function addBenchCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const count = (min: number, max: number) => (text: string) => parseCount(text, { min, max });
  program
    .command("bench")
    .description("load the cluster for some seconds, and print how fast it answers")
    .addOption(new Option("--seconds <n>", "how long").default(10).argParser(count(1, 3_600)))
    .addOption(
      new Option("--reads <part>", "part of the calls that are gets: 0 to 1").default(0.5).argParser(part),
    )
    .addOption(
      new Option("--value-bytes <n>", "size of the values").default(1_024).argParser(count(0, 1_048_576)),
    )
    .option(
      "-y, --yes",
      "do not ask; needed for a cluster elsewhere where there is no terminal to ask at",
      false,
    )
    .addHelpText(
      "after",
      `
64 callers wait for each answer before they ask again. They write to the bucket "bench". Its values expire after ten
minutes. With --output json, times are in milliseconds.

Examples:
  dynamokv bench
  dynamokv bench --seconds 60 --reads 0.9`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<LoadOrder & { yes: boolean }>() };
      const elsewhere = (options.endpoint ?? []).filter((endpoint) => !isHere(endpoint));
      const question = `This puts as much load as it can on ${elsewhere.join(", ")} for ${options.seconds} s. Begin?`;
      if (elsewhere.length > 0 && !(await confirm(io, { question, yes: options.yes })))
        return exit(EXIT.failed);
      const client = openClient(options);
      try {
        const result = await runLoad(client, options);
        const text = textOf(result) + (elsewhere.length === 0 ? sharingText(result) : "");
        io.out(options.output === "json" ? `${JSON.stringify(jsonOf(result))}\n` : text);
        exit(result.errors.size === 0 ? EXIT.ok : EXIT.failed);
      } finally {
        client.close();
      }
    });
}

function part(text: string): number {
  const value = /^(?:0|1|0?\.\d{1,6}|1\.0+)$/.test(text) ? Number(text) : Number.NaN;
  if (value >= 0 && value <= 1) return value;
  throw new InvalidArgumentError("Expected a number from 0 to 1.");
}

function isHere(endpoint: string): boolean {
  const { hostname } = new URL(parseEndpoint(endpoint));
  return /^(?:localhost|127\.[\d.]+|\[::1\])$/.test(hostname);
}

/** Above this CPU usage, the load generator itself is the bottleneck. */
const MAX_OWN_CORES = 0.9;

const WARMING = "Nodes are slower in their first seconds under load. If they were idle, run this again.\n";
const COSTLY_PUTS =
  "These puts cost more than those of `make bench`: they expire, and each key is written through all nodes.\n";

function jsonOf({ gets, puts, errors, seconds, ownCores }: LoadResult): unknown {
  const of = (calls: Latencies): unknown => ({
    perSecond: calls.count / seconds,
    p50Ms: calls.quantile(0.5),
    p99Ms: calls.quantile(0.99),
  });
  const limitedByThisComputer = ownCores > MAX_OWN_CORES;
  return { gets: of(gets), puts: of(puts), errors: Object.fromEntries(errors), limitedByThisComputer };
}

/** Explains why a lighter load generator, such as that of `make bench`, gets more out of local nodes. */
function sharingText({ ownCores }: LoadResult): string {
  const share = Math.round((100 * ownCores) / availableParallelism());
  return `The load itself took ${share} % of this computer's cores. Nodes on this computer can do more without it.\n`;
}

function textOf({ gets, puts, errors, seconds, ownCores }: LoadResult): string {
  const time = (ms: number | undefined): string => (ms === undefined ? "-" : `${ms.toFixed(1)} ms`);
  const row = (what: string, calls: Latencies): string[] => [
    what,
    String(Math.round(calls.count / seconds)),
    time(calls.quantile(0.5)),
    time(calls.quantile(0.99)),
  ];
  const table = formatTable(["", "PER SECOND", "P50", "P99"], [row("gets", gets), row("puts", puts)]);
  const failed = [...errors].map(([code, calls]) => `${calls} ${code}`).join(", ");
  const limit =
    ownCores > MAX_OWN_CORES
      ? "This computer was the limit: the cluster can do more than it could ask for.\n"
      : "";
  return `${table}errors: ${failed === "" ? "none" : failed}\n${limit}${WARMING}${puts.count > 0 ? COSTLY_PUTS : ""}`;
}
