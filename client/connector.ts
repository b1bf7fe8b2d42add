import { channel } from "node:diagnostics_channel";
import dns from "node:dns";
import type { Socket } from "node:net";
import buildConnector from "undici/lib/core/connect.js";

/** How long connecting may delay the end of a process. */
const IDLE_CONNECT_MS = 250;

/** The diagnostics channel that gets the socket of each new connection. */
export const CONNECTED_CHANNEL = "dynamokv:connected";
const connected = channel(CONNECTED_CHANNEL);

export interface ConnectorOptions {
  readonly ca: string | undefined;
  readonly servername?: string | undefined;
  /** Ends the connections, also those that are still being established. */
  readonly signal: AbortSignal;
  /** Whether a call is waiting for a connection. */
  readonly isBusy: () => boolean;
  /** Gets each new connection, and returns a function that tells whether it has an unanswered request. */
  readonly watch: (socket: Socket) => () => boolean;
}

/**
 * Opens connections that end with a TCP reset if a request is unanswered.
 *
 * A reset discards the unsent data, whereas after an ordinary close the kernel keeps resending it. Example: the packets
 * of a put are lost, the client gives up, and the application puts a newer value through another node. Without the
 * reset, the first put would arrive when the network recovers, and replace the newer value.
 *
 * The connections do not keep the process alive. One that is being established always would, so it is given up if it is
 * slow and `isBusy` returns false.
 */
export class Connector {
  readonly #options: ConnectorOptions;
  readonly #connect: (...args: Parameters<buildConnector.connector>) => Socket;
  #isResolving = false;

  constructor(options: ConnectorOptions) {
    const { ca, servername, signal } = options;
    const settings: buildConnector.BuildOptions & { signal: AbortSignal } = {
      signal,
      // HTTP/2 would share one connection among requests, so none could be reset.
      allowH2: false,
      lookup: (host, lookupOptions, callback) => {
        this.#isResolving = true;
        dns.lookup(host, lookupOptions, (...answer) => {
          this.#isResolving = false;
          callback(...answer);
        });
      },
      ...(ca === undefined ? {} : { ca }),
      ...(servername === undefined ? {} : { servername }),
    };
    this.#options = options;
    // undici's types omit that it returns the socket.
    this.#connect = buildConnector(settings) as (...args: Parameters<buildConnector.connector>) => Socket;
  }

  /** If the DNS server is down, a request times out before the resolver reports an error. */
  explainTimeout(message: string): string {
    return this.#isResolving ? `${message}: its name did not resolve` : message;
  }

  connect(target: buildConnector.Options, callback: buildConnector.Callback): void {
    const { signal, isBusy, watch } = this.#options;
    // Given a signal that is already aborted, Node.js would report the abort but connect anyway.
    if (signal.aborted) return queueMicrotask(() => callback(new Error("the client is closed"), null));
    const isTls = target.protocol === "https:";
    // Node.js cannot reset a TLS socket, so open the TCP socket below it separately.
    const tcpTarget = { ...target, protocol: "http:", port: target.port || (isTls ? "443" : "80") };
    const connecting = this.#connect(tcpTarget, (error, tcp) => {
      if (error !== null) return callback(error, null);
      unrefForGood(tcp);
      if (!isTls) return callback(null, resetIfUnanswered(tcp, tcp, watch(tcp)));
      try {
        const secure = this.#connect({ ...target, httpSocket: tcp }, (tlsError, tls) =>
          tlsError === null
            ? callback(null, resetIfUnanswered(tls, tcp, watch(tls)))
            : callback(tlsError, null),
        );
        unrefForGood(secure);
      } catch (invalidOption) {
        tcp.destroy();
        callback(invalidOption as Error, null);
      }
    });
    giveUpWhenIdle(connecting, isBusy);
  }
}

/** undici would call `ref` for each request. */
function unrefForGood(socket: Socket): void {
  socket.unref();
  socket.ref = () => socket;
}

function giveUpWhenIdle(socket: Socket, isBusy: () => boolean): void {
  const check = (): void => {
    if (!socket.connecting || socket.destroyed) return;
    if (isBusy()) timer.refresh();
    else socket.destroy(new Error(`no connection after ${IDLE_CONNECT_MS} ms`));
  };
  // After a stall of this process, the timer fires before the event loop has seen that the socket is connected.
  const timer = setTimeout(() => setImmediate(check), IDLE_CONNECT_MS).unref();
}

/**
 * `socket` carries HTTP: it is `tcp` itself, or the TLS socket on top of it. This wraps `destroy`, with which undici
 * ends a socket, because Node.js has no SO_LINGER.
 */
function resetIfUnanswered(socket: Socket, tcp: Socket, isUnanswered: () => boolean): Socket {
  const destroy = tcp.destroy.bind(tcp);
  tcp.destroy = (error) => {
    // `resetAndDestroy` calls this method again, but without the error.
    tcp.destroy = () => destroy(error);
    return isUnanswered() ? tcp.resetAndDestroy() : tcp.destroy();
  };
  if (socket !== tcp && "bun" in process.versions) {
    // Bun closes the descriptor together with the TLS socket, after which it is too late for a reset. Node.js
    // needs the usual order, and can crash if the TCP socket is destroyed first.
    const destroyTls = socket.destroy.bind(socket);
    socket.destroy = (error) => {
      socket.destroy = destroyTls;
      tcp.destroy();
      return destroyTls(error);
    };
  }
  connected.publish(socket);
  return socket;
}
