import type { Socket } from "node:net";
import buildConnector from "undici/lib/core/connect.js";

/** How long connecting may delay the end of a process. */
const IDLE_CONNECT_MS = 250;

/**
 * Opens connections that end with a TCP reset if their request is unanswered.
 *
 * A reset discards the unsent data, whereas after an ordinary close the kernel keeps resending it. Example: the packets
 * of a put are lost, the client gives up, and the application puts a newer value through another node. Without the
 * reset, the first put would arrive when the network recovers, and replace the newer value.
 *
 * The connections do not keep the process alive. One that is being established always would, so it is given up if it is
 * slow and `isBusy` returns false.
 */
export function resettingConnector(
  options: buildConnector.BuildOptions & { signal?: AbortSignal },
  isBusy: () => boolean,
): buildConnector.connector {
  // HTTP/2 would share one connection among requests, so none could be reset. undici's types omit that it returns the socket.
  const connect = buildConnector({ ...options, allowH2: false }) as (
    ...args: Parameters<buildConnector.connector>
  ) => Socket;
  return (target, callback) => {
    // Given a signal that is already aborted, Node.js would report the abort but connect anyway.
    if (options.signal?.aborted)
      return queueMicrotask(() => callback(new Error("the client is closed"), null));
    const isTls = target.protocol === "https:";
    // Node.js cannot reset a TLS socket, so open the TCP socket below it separately.
    const tcpTarget = { ...target, protocol: "http:", port: target.port || (isTls ? "443" : "80") };
    const connecting = connect(tcpTarget, (error, tcp) => {
      if (error !== null) return callback(error, null);
      unrefForGood(tcp);
      if (!isTls) return callback(null, resetIfUnanswered(tcp, tcp));
      try {
        const secure = connect({ ...target, httpSocket: tcp }, (tlsError, tls) =>
          tlsError === null ? callback(null, resetIfUnanswered(tls, tcp)) : callback(tlsError, null),
        );
        unrefForGood(secure);
      } catch (invalidOption) {
        tcp.destroy();
        callback(invalidOption as Error, null);
      }
    });
    giveUpWhenIdle(connecting, isBusy);
  };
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
function resetIfUnanswered(socket: Socket, tcp: Socket): Socket {
  let answeredBytes = 0;
  const destroy = tcp.destroy.bind(tcp);
  tcp.destroy = (error) => {
    // `resetAndDestroy` calls this method again, but without the error.
    tcp.destroy = () => destroy(error);
    return socket.bytesWritten > answeredBytes ? tcp.resetAndDestroy() : tcp.destroy();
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
  return socket.on("readable", () => (answeredBytes = socket.bytesWritten));
}
