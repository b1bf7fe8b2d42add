import { type Command, Option } from "commander";
import { globalOptions, parseCount } from "../global-options.ts";
import { CLI_COMMAND, localCommand } from "../installation.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import {
  localDown,
  localNodesWithPids,
  localStart,
  localStop,
  localUp,
  localWipe,
} from "../local/cluster.ts";
import {
  LOCAL_DIRECTORY,
  MAX_LOCAL_NODES,
  type LocalNode,
  localEnvironment,
  localNode,
  localSecretFile,
} from "../local/layout.ts";
import { localRun } from "../local/run.ts";
import { formatTable } from "../output.ts";
import { consoleTokenFrom } from "../secrets.ts";
import { consoleUrl } from "./console.ts";

/**
 * `dynamokv local`: manages a cluster on this machine, and implements `make up`, `make down` and `make wipe`.
 * Progress goes to stderr.
 */

export interface LocalOptions {
  readonly dir: string;
  readonly nodes?: number;
  readonly portOffset?: number;
}

export function addLocalCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  const local = program.command("local").description("run a cluster on this machine, without Kubernetes");
  const progress = (line: string): void => io.err(`${line}\n`);
  withClusterOptions(
    local
      .command("up")
      .description("start any nodes that are not running and wait until the cluster is ready"),
  )
    .addHelpText(
      "after",
      "\nNode i listens on 127.0.0.1, with HTTP port 808i, Redis port 638i, admin port 908i and peer port 708i.",
    )
    .action(async (_: unknown, command: Command) => {
      const { dir, nodes, portOffset } = command.opts<LocalOptions>();
      const running = await localUp({ directory: dir, nodes, portOffset, progress });
      const { output } = globalOptions(command);
      io.out(
        output === "json"
          ? `${JSON.stringify({ nodes: running.map(describeNode) })}\n`
          : `${await formatWelcome(running, dir)}\n${formatEnvHint(running, dir)}${formatStopHint(dir)}\n`,
      );
      exit(EXIT.ok);
    });
  local
    .command("run")
    .description("run a command, such as your tests, against a temporary node on free ports")
    .usage("[options] -- <command...>")
    .argument("<command...>", "gets DYNAMOKV_ENDPOINTS and REDIS_URL, and determines the exit code")
    .addOption(nodesOption("1"))
    .action(async (command: string[], { nodes = 1 }: Pick<LocalOptions, "nodes">) =>
      exit((await localRun(command, nodes)) as ExitCode),
    );
  withDirectory(local.command("down").description("stop all nodes and keep their data")).action(
    async (_: unknown, command: Command) => {
      await localDown({ directory: command.opts<LocalOptions>().dir, progress });
      exit(EXIT.ok);
    },
  );
  for (const [verb, action, description] of [
    ["stop", localStop, "stop one node, to see the cluster keep serving without it"],
    ["start", localStart, "start a stopped node and wait until it is ready"],
  ] as const)
    withDirectory(local.command(verb).description(description))
      .argument("<node>", "node name, such as node-2")
      .action(async (name: string, _: unknown, command: Command) => {
        await action({ directory: command.opts<LocalOptions>().dir, name, progress });
        exit(EXIT.ok);
      });
  withDirectory(local.command("wipe").description("stop the nodes and delete all their data")).action(
    async (_: unknown, command: Command) => {
      await localWipe({ directory: command.opts<LocalOptions>().dir, progress });
      exit(EXIT.ok);
    },
  );
  withDirectory(
    local.command("status").description("show which nodes are running; exits with 1 unless all are"),
  ).action(async (_: unknown, command: Command) => {
    const nodes = await localNodesWithPids(command.opts<LocalOptions>().dir);
    const { output } = globalOptions(command);
    const details = nodes.map(({ node, pid }) => ({ ...describeNode(node), pid }));
    io.out(output === "json" ? `${JSON.stringify({ nodes: details })}\n` : formatStatus(nodes));
    exit(nodes.length > 0 && nodes.every(({ pid }) => pid !== undefined) ? EXIT.ok : EXIT.failed);
  });
}

/** Adds the options of a command that may create a new cluster. */
export function withClusterOptions(command: Command): Command {
  return withDirectory(command)
    .addOption(nodesOption("the current size, or 3"))
    .addOption(
      new Option(
        "--port-offset <n>",
        "offset added to every port, to run a second cluster on this machine",
      ).argParser((text) => parseCount(text, { min: 0, max: 50_000 })),
    );
}

function nodesOption(byDefault: string): Option {
  return new Option(
    "--nodes <n>",
    `number of nodes, 1 to ${MAX_LOCAL_NODES} (default: ${byDefault})`,
  ).argParser((text) => parseCount(text, { min: 1, max: MAX_LOCAL_NODES }));
}

function withDirectory(command: Command): Command {
  return command.option("--dir <path>", "directory for data, logs and the cluster secret", LOCAL_DIRECTORY);
}

/** Commands use the default local cluster unless these variables point to another one. */
function formatEnvHint(nodes: readonly LocalNode[], directory: string): string {
  if (directory === LOCAL_DIRECTORY) return "";
  const lines = Object.entries(localEnvironment(directory, nodes)).map(
    ([name, value]) => `  export ${name}=${value}\n`,
  );
  return `To use this cluster for all commands in this shell:\n${lines.join("")}\n`;
}

function formatStopHint(directory: string): string {
  const isDefault = directory === LOCAL_DIRECTORY;
  const [down, wipe] = (["down", "wipe"] as const).map((verb) =>
    isDefault ? localCommand(verb) : `${CLI_COMMAND} local ${verb} --dir ${directory}`,
  );
  return `Stop the cluster with \`${down}\` (keeps the data), or delete it with \`${wipe}\`.`;
}

function describeNode(node: LocalNode): Readonly<Record<string, unknown>> {
  const { index, name, client, admin, peer, logFile, dataDir } = node;
  return { index, name, client: `http://${client}`, admin: `http://${admin}`, peer, log: logFile, dataDir };
}

/**
 * Lists the nodes' addresses and some first commands, which can be run repeatedly. The console URL includes a
 * login token, because whoever starts the cluster can read its secret anyway.
 */
export async function formatWelcome(nodes: readonly LocalNode[], directory: string): Promise<string> {
  const rows = nodes.map((node) => [node.name, `http://${node.client}`, node.redis, `http://${node.admin}`]);
  const [first, last] = [nodes[0]!, nodes.at(-1)!];
  const token = await consoleTokenFrom(localSecretFile(directory), "editor");
  // Without --endpoint, commands use the default ports.
  const isDefault = first.client === localNode(LOCAL_DIRECTORY, 1, 0).client;
  const endpoint = isDefault ? "" : ` --endpoint http://${first.client}`;
  return (
    `\nThe cluster is ready.\n\n${formatTable(["NODE", "HTTP", "REDIS", "ADMIN"], rows)}` +
    `\nWeb console: ${consoleUrl(`http://${first.admin}`, token)}\n\nTry:\n` +
    `  ${CLI_COMMAND} put demo greeting hello${endpoint}\n` +
    `  ${CLI_COMMAND} get demo greeting${endpoint}\n` +
    `  curl -i http://${last.client}/v1/kv/demo/greeting\n`
  );
}

function formatStatus(nodes: readonly { node: LocalNode; pid: number | undefined }[]): string {
  if (nodes.length === 0) return `no local cluster found; start one with \`${localCommand("up")}\`\n`;
  const rows = nodes.map(({ node, pid }) => [
    node.name,
    pid === undefined ? "Stopped" : "Running",
    String(pid ?? "-"),
    `http://${node.client}`,
    `http://${node.admin}`,
    node.logFile,
  ]);
  return formatTable(["NODE", "STATUS", "PID", "HTTP", "ADMIN", "LOG"], rows);
}
