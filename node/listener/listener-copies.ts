import { fork, type Serializable } from "node:child_process";
import type { Server } from "node:net";
import { extname } from "node:path";
import { fileURLToPath } from "node:url";
import type { Listener } from "./listener.ts";

/**
 * More handles on the one listening socket of a server, so that it accepts more than one connection a turn.
 * Why: in a turn of the event loop, Node (libuv since 1.45) accepts one connection from each handle. A turn
 * of a busy node takes 20 ms and more, so it accepts 50 connections a second. Clients that wait unseen give
 * up and come again on new connections. The kernel's queue then fills with dead ones, and this outlasts the
 * overload that began it.
 * How: a short-lived process sends the handle back. The port stays taken by this process alone, which
 * SO_REUSEPORT would not ensure.
 */
const COPIER = fileURLToPath(new URL(`./listener-copier${extname(import.meta.url)}`, import.meta.url));
const TIMEOUT_MS = 10_000;

/**
 * Gives each listener `copies` more handles. All must be listening. Resolves with the number of missing
 * handles. Some are missing if no process could be started, or if a listener was closed in the meantime.
 * Until it resolves, the ports are taken, because that process has the sockets too.
 */
export function copyListeners(listeners: readonly Listener[], copies: number): Promise<number> {
  return new Promise((resolve) => {
    let missing = listeners.length * copies;
    let isOver = false;
    const child = fork(COPIER, { stdio: "ignore", execArgv: [], env: {} });
    const timer = setTimeout(() => child.kill("SIGKILL"), TIMEOUT_MS);
    const finish = (): void => {
      isOver = true;
      if (child.connected) child.disconnect();
    };
    const ended = (): void => {
      clearTimeout(timer);
      finish();
      resolve(missing);
    };
    // This stays until the end: Node fails if it has read a message and finds no listener for it.
    child.on("message", (index: Serializable, handle: unknown) => {
      if (isOver) return void (handle as Server | undefined)?.close();
      listeners[index as number]!.add(handle);
      missing -= 1;
      if (missing === 0) finish();
    });
    child.on("error", () => {
      child.kill("SIGKILL");
      if (child.pid === undefined) ended();
      else finish();
    });
    child.once("exit", ended);
    const send = child.send.bind(child) as (message: Serializable, handle: unknown) => boolean;
    for (const [index, { server }] of listeners.entries())
      send({ index, copies }, (server as unknown as { _handle: unknown })._handle);
  });
}
