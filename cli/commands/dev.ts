import { once } from "node:events";
import type { Command } from "commander";
import { type CliIo, EXIT, type ExitCode } from "../io.ts";
import { localDown, localUp } from "../local/cluster.ts";
import { dropLockOfNamesake } from "../local/lock.ts";
import { type LocalOptions, OWN_COMMAND, welcome, withPorts } from "./local.ts";

/**
 * `dynamokv dev`: runs a local cluster for as long as this process lives. Containers run it to try out
 * DynamoKV.
 */
export function addDevCommand(program: Command, io: CliIo, exit: (code: ExitCode) => void): void {
  withPorts(program.command("dev").description("run three nodes until Ctrl-C, to try DynamoKV")).action(
    async (_: unknown, command: Command) => {
      const { dir: directory, portOffset } = command.opts<LocalOptions>();
      const progress = (line: string): void => io.err(`${line}\n`);
      dropLockOfNamesake(directory);
      // Listen now, to catch a signal that arrives before the nodes are ready.
      const signalled = Promise.race(SIGNALS.map((signal) => once(process, signal)));
      // Waiting for a signal does not keep the process alive.
      const life = setInterval(() => undefined, 60_000);
      try {
        io.out(welcome(await localUp({ directory, nodes: undefined, portOffset, progress })) + ADVICE);
        await signalled;
      } finally {
        clearInterval(life);
        await localDown({ directory, progress });
      }
      exit(EXIT.ok);
    },
  );
}

const SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

const ADVICE = `
See it survive, in another terminal: stop node-2, put and get, and start it again.
  ${OWN_COMMAND} local stop node-2
  ${OWN_COMMAND} local start node-2

This is not for production: everybody who reaches these ports may read and write.
Ctrl-C ends all nodes. Their data stays.
`;
