import { once } from "node:events";
import type { Command } from "commander";
import { CLI_COMMAND, isInContainer } from "../installation.ts";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { localDown, localUp } from "../local/cluster.ts";
import { removeLockWithOwnPid } from "../local/lock.ts";
import { type LocalOptions, formatWelcome, withClusterOptions } from "./local.ts";

/**
 * `dynamokv dev`: runs a local cluster for as long as this process lives. Containers run it to try out
 * DynamoKV.
 */
export function addDevCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  withClusterOptions(program.command("dev").description("run a cluster for development until Ctrl-C")).action(
    async (_: unknown, command: Command) => {
      const { dir: directory, nodes: size, portOffset } = command.opts<LocalOptions>();
      const progress = (line: string): void => io.err(`${line}\n`);
      removeLockWithOwnPid(directory);
      // Listen now, to catch a signal that arrives before the nodes are ready.
      const shutdownSignal = Promise.race(SIGNALS.map((signal) => once(process, signal)));
      // Waiting for a signal does not keep the process alive.
      const keepAlive = setInterval(() => undefined, 60_000);
      try {
        const nodes = await localUp({ directory, nodes: size, portOffset, isForTests: true, progress });
        io.out((await formatWelcome(nodes, directory)) + (nodes.length >= 3 ? FAILURE_DEMO : "") + NOTICE);
        await shutdownSignal;
      } finally {
        clearInterval(keepAlive);
        await localDown({ directory, progress });
      }
      exit(EXIT.ok);
    },
  );
}

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

const FAILURE_DEMO = `
To see fault tolerance, stop node-2 from another terminal, put and get a key, and start the node again:
  ${CLI_COMMAND} local stop node-2
  ${CLI_COMMAND} local start node-2
`;

// Whether the data outlives a container depends on how the container was started.
const NOTICE = `
Not for production: anyone who can reach these ports can read and write.
Ctrl-C stops all nodes${isInContainer ? "" : " and keeps their data"}.
`;
