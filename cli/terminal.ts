import { subscribe } from "node:diagnostics_channel";
import { fstatSync, writeFileSync } from "node:fs";
import type { Socket } from "node:net";
import { constants } from "node:os";
import { CONNECTED_CHANNEL } from "../client/connector.ts";
import { EXIT, type ExitCode } from "./io.ts";
import { runCli } from "./program.ts";

/** Runs the CLI on the standard streams of this process. */
export function runInTerminal(args: readonly string[]): Promise<ExitCode> {
  process.stdout.on("error", exitOnWriteError);
  // Progress and hints are optional, so the command continues if stderr is closed.
  process.stderr.on("error", () => undefined);
  resetConnectionsOnExit();
  return runCli(args, {
    stdin: process.stdin,
    stdinIsTerminal: process.stdin.isTTY,
    stdoutIsTerminal: process.stdout.isTTY,
    stderrIsTerminal: process.stderr.isTTY,
    out: fstatSync(process.stdout.fd).isFile() ? writeToFile : (bytes) => process.stdout.write(bytes),
    flush: () => new Promise((resolve) => process.stdout.write("", (error) => error ?? resolve())),
    err: (text) => process.stderr.write(text),
    // Carriage return, the text, then erase the rest of the line.
    redraw: (line) => process.stderr.write(`\r${line}\u001B[K`),
  });
}

/**
 * Resets the open connections when the process exits. After an ordinary close, the kernel could still deliver a write
 * long after Ctrl-C (client/connector.ts).
 */
function resetConnectionsOnExit(): void {
  const sockets = new Set<Socket>();
  subscribe(CONNECTED_CHANNEL, (message) => {
    const socket = message as Socket;
    sockets.add(socket.once("close", () => sockets.delete(socket)));
  });
  const destroyAll = (): void => sockets.forEach((socket) => socket.destroy());
  process.once("exit", destroyAll);
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
    process.once(signal, () => {
      // `dev` and `local run` handle the signal themselves.
      if (process.listenerCount(signal) > 0) return;
      destroyAll();
      // Die of the signal, because only then does a shell abort its script. PID 1 of a container cannot, so it exits.
      process.kill(process.pid, signal);
      process.exit(128 + constants.signals[signal]);
    });
}

/** If a full disk takes only a part of the bytes, `process.stdout` drops the rest without an error. */
function writeToFile(bytes: string | Uint8Array): void {
  try {
    writeFileSync(process.stdout.fd, bytes);
  } catch (error) {
    exitOnWriteError(error as NodeJS.ErrnoException);
  }
}

function exitOnWriteError(error: NodeJS.ErrnoException): never {
  // A reader may close the pipe early (`dynamokv get … | head -c 10`), which is not an error.
  if (error.code === "EPIPE") process.exit(EXIT.ok);
  process.stderr.write(`dynamokv: cannot write to standard output: ${error.message}\n`);
  process.exit(EXIT.failed);
}
