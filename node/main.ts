import { readFileSync } from "node:fs";
import { hostname } from "node:os";
import { openProcessLog } from "../common/log.ts";
import { ignoreSignals } from "../common/signals.ts";
import { tuneHeap } from "./adapters/heap-settings.ts";
import { memoryLimitBytes } from "./adapters/runtime.ts";
import { UnusableFile } from "./adapters/watched-file.ts";
import { parseNodeConfig } from "./config/config.ts";
import { nodeHelp, readFlags } from "./config/node-flags.ts";
import { startNode } from "./start.ts";

/** The node process. Reads flags and environment variables, and runs one member until SIGTERM or SIGINT. */

const EXIT_USAGE = 2;

async function main(args: readonly string[]): Promise<void> {
  // Other users of this machine must not read the node's files. The mask counts for all threads.
  process.umask(0o077);
  const version = packageVersion();
  const flags = readFlags(args);
  if (flags.kind === "help") return void process.stdout.write(nodeHelp());
  if (flags.kind === "version") return void process.stdout.write(`${version}\n`);
  const parsed = parseNodeConfig({
    env: process.env,
    flags: flags.values,
    hostName: hostname(),
    memoryBytes: memoryLimitBytes(),
  });
  const problems = [...flags.problems, ...(parsed.ok ? [] : parsed.problems)];
  if (!parsed.ok || problems.length > 0) return refuse([...problems, "see dynamokv node --help"]);
  const { config, warnings } = parsed;
  tuneHeap();
  const { log, linesDropped, die } = openProcessLog({
    program: "dynamokv node",
    level: config.logLevel,
    base: { node: config.name, pid: process.pid },
  });
  ignoreSignals(log);
  for (const message of warnings) log({ level: "warn", event: "setting_doubtful", message });
  let signalled: Promise<NodeJS.Signals> | undefined;
  const live = async (): Promise<"ended" | "restarts"> => {
    let restart!: (due: undefined) => void;
    const restartDue = new Promise<undefined>((resolve) => (restart = resolve));
    const node = await startNode(config, {
      version,
      log,
      logLinesDropped: linesDropped,
      onFatal: die("storage_failed", "this process ends, because its storage failed"),
      onRestartDue: () => restart(undefined),
    });
    signalled ??= untilSignalled();
    const signal = await Promise.race([signalled, restartDue]);
    const reason = signal === undefined ? "it starts again by itself" : `it received ${signal}`;
    node.log({ level: "info", event: "shutdown_started", message: `the node stops: ${reason}`, signal });
    await node.shutDown();
    node.log({ level: "info", event: "shutdown_finished", message: "the node has stopped" });
    return signal === undefined ? "restarts" : "ended";
  };
  try {
    while ((await live()) === "restarts");
    setTimeout(() => process.exit(0), 100).unref();
  } catch (error) {
    // Secret and certificate are read before anything is started.
    if (error instanceof UnusableFile) return refuse([error.message]);
    die("node_failed", "the node failed to start or to stop")(error);
  }
}

/** For mistakes of the person who starts the node: no stack, which would hide what to do. */
function refuse(lines: readonly string[]): void {
  process.stderr.write(lines.map((line) => `dynamokv node: ${line}\n`).join(""));
  process.exitCode = EXIT_USAGE;
}

function untilSignalled(): Promise<NodeJS.Signals> {
  return new Promise((resolve) => {
    process.on("SIGTERM", resolve);
    process.on("SIGINT", resolve);
    // SIGHUP means that the terminal was closed. Without a terminal the node ignores it.
    if (process.stdout.isTTY) process.on("SIGHUP", resolve);
  });
}

function packageVersion(): string {
  const text = readFileSync(new URL("../../package.json", import.meta.url), "utf8");
  return (JSON.parse(text) as { version: string }).version;
}

await main(process.argv.slice(2));
