import { hostname } from "node:os";
import { type Command, Option } from "commander";
import { CLI_ENV } from "../../common/api/deployment.ts";
import { globalOptions, parseCount } from "../global-options.ts";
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
  localNode,
  localSecretFile,
} from "../local/layout.ts";
import { formatTable } from "../output.ts";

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
  const local = program
    .command("local")
    .description("run a whole cluster on this machine, without Kubernetes");
  const progress = (line: string): void => io.err(`${line}\n`);
  withPorts(
    local.command("up").description("start the nodes that are not running, and wait until the ring serves"),
  )
    .addOption(
      new Option("--nodes <n>", `1 to ${MAX_LOCAL_NODES} (default: as stored, else 3)`).argParser((text) =>
        parseCount(text, { min: 1, max: MAX_LOCAL_NODES }),
      ),
    )
    .addHelpText("after", "\nNode i listens on 127.0.0.1: clients at 808i, admin at 908i, peers at 708i.")
    .action(async (_: unknown, command: Command) => {
      const { dir, nodes, portOffset } = command.opts<LocalOptions>();
      const running = await localUp({ directory: dir, nodes, portOffset, progress });
      const { output } = globalOptions(command);
      io.out(
        output === "json"
          ? `${JSON.stringify({ nodes: running.map(addressesOf) })}\n`
          : `${welcome(running)}\n${howToReach(running, dir)}${howToEnd(dir)}\n`,
      );
      exit(EXIT.ok);
    });
  withDirectory(local.command("down").description("stop the nodes; their data stays")).action(
    async (_: unknown, command: Command) => {
      await localDown({ directory: command.opts<LocalOptions>().dir, progress });
      exit(EXIT.ok);
    },
  );
  for (const [verb, act, description] of [
    ["stop", localStop, "stop one node, to see the others serve without it"],
    ["start", localStart, "start one node that was stopped, and wait until it serves"],
  ] as const)
    withDirectory(local.command(verb).description(description))
      .argument("<node>", "such as node-2")
      .action(async (name: string, _: unknown, command: Command) => {
        await act({ directory: command.opts<LocalOptions>().dir, name, progress });
        exit(EXIT.ok);
      });
  withDirectory(local.command("wipe").description("stop the nodes and delete all their data")).action(
    async (_: unknown, command: Command) => {
      await localWipe({ directory: command.opts<LocalOptions>().dir, progress });
      exit(EXIT.ok);
    },
  );
  withDirectory(
    local.command("status").description("show which nodes run; exit code 1 unless all do"),
  ).action(async (_: unknown, command: Command) => {
    const nodes = await localNodesWithPids(command.opts<LocalOptions>().dir);
    const { output } = globalOptions(command);
    const described = nodes.map(({ node, pid }) => ({ ...addressesOf(node), pid }));
    io.out(output === "json" ? `${JSON.stringify({ nodes: described })}\n` : statusText(nodes));
    exit(nodes.length > 0 && nodes.every(({ pid }) => pid !== undefined) ? EXIT.ok : EXIT.failed);
  });
}

/** Adds the options of a command that may create a new cluster. */
export function withPorts(command: Command): Command {
  return withDirectory(command).addOption(
    new Option("--port-offset <n>", "add this to every port, for a second cluster on this machine").argParser(
      (text) => parseCount(text, { min: 0, max: 50_000 }),
    ),
  );
}

function withDirectory(command: Command): Command {
  return command.option("--dir <path>", "where data, logs and the secret are", LOCAL_DIRECTORY);
}

/** Commands use the default local cluster unless these variables point to another one. */
function howToReach(nodes: readonly LocalNode[], directory: string): string {
  if (directory === LOCAL_DIRECTORY) return "";
  const urls = (port: "client" | "admin"): string => nodes.map((node) => `http://${node[port]}`).join();
  return (
    "So that all commands of this shell use this cluster:\n" +
    `  export DYNAMOKV_ENDPOINTS=${urls("client")}\n` +
    `  export DYNAMOKV_ADMIN_ENDPOINTS=${urls("admin")}\n` +
    `  export DYNAMOKV_CLUSTER_SECRET_FILE=${localSecretFile(directory)}\n\n`
  );
}

function howToEnd(directory: string): string {
  const isUsual = directory === LOCAL_DIRECTORY;
  const [down, wipe] = ["down", "wipe"].map((verb) =>
    isUsual ? `make ${verb}` : `${OWN_COMMAND} local ${verb} --dir ${directory}`,
  );
  return `Stop with \`${down}\` (the data stays), delete all with \`${wipe}\`.`;
}

function addressesOf(node: LocalNode): Readonly<Record<string, unknown>> {
  const { index, name, client, admin, peer, logFile, dataDir } = node;
  return { index, name, client: `http://${client}`, admin: `http://${admin}`, peer, log: logFile, dataDir };
}

/** How to invoke this program in examples. In a container, the user runs it from the host. */
export const OWN_COMMAND = process.env[CLI_ENV.localListen]
  ? `docker exec ${hostname()} dynamokv`
  : "./dynamokv";

/** Lists the nodes' addresses and some first commands to try. */
export function welcome(nodes: readonly LocalNode[]): string {
  const rows = nodes.map((node) => [node.name, `http://${node.client}`, `http://${node.admin}`, node.peer]);
  const [first, last] = [nodes[0]!, nodes.at(-1)!];
  // Without --endpoint, commands use the default ports.
  const isUsual = first.client === localNode(LOCAL_DIRECTORY, 1, 0).client;
  const endpoint = isUsual ? "" : ` --endpoint http://${first.client}`;
  return (
    `\nThe ring serves.\n\n${formatTable(["NODE", "CLIENTS", "ADMIN", "PEERS"], rows)}` +
    `\nSee the cluster in a browser: http://${first.admin}\n\nTry:\n` +
    `  curl -i -X PUT -H 'Content-Type: text/plain' --data hello http://${first.client}/v1/kv/demo/greeting\n` +
    `  curl -i http://${last.client}/v1/kv/demo/greeting\n` +
    `  ${OWN_COMMAND} get demo greeting${endpoint}\n`
  );
}

function statusText(nodes: readonly { node: LocalNode; pid: number | undefined }[]): string {
  if (nodes.length === 0) return "there is no local cluster here; start one with `make up`\n";
  const rows = nodes.map(({ node, pid }) => [
    node.name,
    pid === undefined ? "stopped" : `process ${pid}`,
    `http://${node.client}`,
    `http://${node.admin}`,
    node.logFile,
  ]);
  return formatTable(["NODE", "STATE", "CLIENTS", "ADMIN", "LOG"], rows);
}
