import { availableParallelism } from "node:os";
import { type Command, InvalidArgumentError, Option } from "commander";
import { parseEndpoint, secureEndpoints } from "../../client/endpoints.ts";
import { globalOptions, openClient, parseCount } from "../global-options.ts";
import { type CliIo, confirm, EXIT, type ExitCode } from "../io.ts";
import { type LatencyHistogram, type LoadOptions, type LoadResult, runLoad } from "../load.ts";
import { formatTable } from "../output.ts";

/** `dynamokv bench`: measures a cluster's throughput and latency from this machine. */
export function addBenchCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const count = (min: number, max: number) => (text: string) => parseCount(text, { min, max });
  program
    .command("bench")
    .description("run a short load test and print throughput and latency")
    .addOption(new Option("--seconds <n>", "duration of the test").default(10).argParser(count(1, 3_600)))
    .addOption(
      new Option("--read-ratio <ratio>", "fraction of requests that are gets, from 0 to 1")
        .default(0.5)
        .argParser(parseRatio),
    )
    .addOption(
      new Option("--value-bytes <n>", "size of each value").default(1_024).argParser(count(0, 1_048_576)),
    )
    .option("-y, --yes", "skip the confirmation prompt; required for a remote cluster without a terminal")
    .addHelpText(
      "after",
      `
Runs 64 workers in a closed loop: each waits for a response before it sends its next request. Values are written to
the bucket "bench" and expire after ten minutes. With --output json, times are in milliseconds.

Examples:
  dynamokv bench
  dynamokv bench --seconds 60 --read-ratio 0.9`,
    )
    .action(async (_: unknown, command: Command) => {
      const options = { ...globalOptions(command), ...command.opts<LoadOptions & { yes: boolean }>() };
      const remoteEndpoints = secureEndpoints(options.endpoint ?? [], options.caFile).filter(
        (endpoint) => !isLoopback(endpoint),
      );
      const question = `This will put maximum load on ${remoteEndpoints.join(", ")} for ${options.seconds} s. Continue?`;
      if (remoteEndpoints.length > 0 && !(await confirm(io, { question, yes: options.yes })))
        return exit(EXIT.failed);
      const client = openClient(options);
      try {
        const result = await runLoad(client, options);
        const text = formatResult(result) + (remoteEndpoints.length === 0 ? formatCpuNote(result) : "");
        io.out(options.output === "json" ? `${JSON.stringify(resultToJson(result))}\n` : text);
        exit(result.errors.size === 0 ? EXIT.ok : EXIT.failed);
      } finally {
        client.close();
      }
    });
}

function parseRatio(text: string): number {
  const value = /^(?:0|1|0?\.\d{1,6}|1\.0+)$/.test(text) ? Number(text) : Number.NaN;
  if (value >= 0 && value <= 1) return value;
  throw new InvalidArgumentError("Expected a number from 0 to 1.");
}

function isLoopback(endpoint: string): boolean {
  const { hostname } = new URL(parseEndpoint(endpoint));
  return /^(?:localhost|127\.[\d.]+|\[::1\])$/.test(hostname);
}

/** Above this CPU usage, the load generator itself is the bottleneck. */
const MAX_GENERATOR_CORES = 0.9;

const WARMUP_NOTE =
  "Nodes are slower during their first seconds under load. If they were idle, run this again.\n";
const PUT_COST_NOTE =
  "These puts cost more than those of `make bench`: they have a TTL, and each key is written through " +
  "all nodes.\n";

function resultToJson({ gets, puts, errors, seconds, generatorCores }: LoadResult): unknown {
  const summarize = (calls: LatencyHistogram): unknown => ({
    perSecond: calls.count / seconds,
    p50Ms: calls.quantile(0.5),
    p99Ms: calls.quantile(0.99),
  });
  const clientBound = generatorCores > MAX_GENERATOR_CORES;
  return {
    gets: summarize(gets),
    puts: summarize(puts),
    errors: Object.fromEntries(errors),
    clientBound,
  };
}

/** Explains why a lighter load generator, such as that of `make bench`, gets more out of local nodes. */
function formatCpuNote({ generatorCores }: LoadResult): string {
  const share = Math.round((100 * generatorCores) / availableParallelism());
  return `The load generator used ${share} % of this machine's CPU, so local nodes can handle more than shown.\n`;
}

function formatResult({ gets, puts, errors, seconds, generatorCores }: LoadResult): string {
  const time = (ms: number | undefined): string => (ms === undefined ? "-" : `${ms.toFixed(1)} ms`);
  const row = (label: string, calls: LatencyHistogram): string[] => [
    label,
    String(Math.round(calls.count / seconds)),
    time(calls.quantile(0.5)),
    time(calls.quantile(0.99)),
  ];
  const table = formatTable(["OPERATION", "OPS/S", "P50", "P99"], [row("get", gets), row("put", puts)]);
  const errorSummary = [...errors].map(([code, calls]) => `${calls} ${code}`).join(", ");
  const bottleneckNote =
    generatorCores > MAX_GENERATOR_CORES
      ? "This machine was the bottleneck: the cluster can handle more load than was generated.\n"
      : "";
  return `${table}errors: ${errorSummary === "" ? "none" : errorSummary}\n${bottleneckNote}${WARMUP_NOTE}${puts.count > 0 ? PUT_COST_NOTE : ""}`;
}
