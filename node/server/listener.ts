import { fork, type Serializable } from "node:child_process";
import { once } from "node:events";
import net from "node:net";
import type { Server, Socket } from "node:net";
import { extname } from "node:path";
import { type SecureContext, type TlsOptions, TLSSocket, type TLSSocketOptions } from "node:tls";
import { fileURLToPath } from "node:url";

/**
 * Connections that the kernel keeps until the node accepts them. In an overload, the clients at the end of a
 * longer queue have given up. Each of them costs the node as much as a served one.
 */
export const BACKLOG = 256;

/** A listening server that can have more than one handle on its socket. listener.ts says why. */
export class Listener<Kind extends Server = Server> {
  readonly server: Kind;
  /** Other addresses of the same port. They are closed with it. */
  readonly sides: Listener[] = [];
  readonly #allowHalfOpen: boolean;
  readonly #copies: Server[] = [];
  #closed = false;

  /** `allowHalfOpen` must be as in the server. */
  constructor(server: Kind, { allowHalfOpen }: { readonly allowHalfOpen: boolean }) {
    this.server = server;
    this.#allowHalfOpen = allowHalfOpen;
  }

  /** `handle` is another handle on the same socket. The server gets its connections like its own. */
  add(handle: unknown): void {
    const takeIn = (socket: Socket): void => void this.server.emit("connection", socket);
    const copy = net.createServer({ allowHalfOpen: this.#allowHalfOpen, noDelay: true }, takeIn);
    copy.listen(handle, BACKLOG);
    if (this.#closed) copy.close();
    else this.#copies.push(copy);
  }

  /** Accepts no new connections. Resolves when the last connection has ended. */
  async close(): Promise<void> {
    this.#closed = true;
    const handles = [this.server, ...this.#copies];
    const closed = Promise.all([
      ...handles.map((each) => once(each, "close")),
      ...this.sides.map((side) => side.close()),
    ]);
    // http.Server's own close would cut connections at once, even if their answer is still on its way out.
    for (const each of handles) net.Server.prototype.close.call(each);
    await closed;
  }
}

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

/** It may change at any time. New connections get the new one. */
export interface Certificate {
  readonly context: SecureContext;
  /** What a client gets that asks for this host name. Missing: `context`. */
  readonly contextFor?: (name: string) => SecureContext;
}

/** The options of one connection. */
export function showing({ context, contextFor }: Certificate): TLSSocketOptions {
  if (contextFor === undefined) return { secureContext: context };
  return { secureContext: context, SNICallback: (name, done) => done(null, contextFor(name)) };
}

/** The server's side of TLS on an accepted connection. `error` also tells errors after the handshake. */
export function acceptTls(
  socket: Socket,
  options: TLSSocketOptions & Pick<TlsOptions, "pskCallback" | "ALPNProtocols">,
): TLSSocket {
  const secure = new TLSSocket(socket, { ...options, isServer: true });
  // Node tells later errors to nobody else, unless a tls.Server has made the socket. If it stops to, such a
  // connection falls silent, and is closed for that.
  return secure.on("_tlsError", (error: Error) => secure.destroy(error));
}
