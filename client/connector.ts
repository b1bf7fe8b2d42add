import type { Socket } from "node:net";
import buildConnector from "undici/lib/core/connect.js";

/**
 * Opens connections that end with a TCP reset if their request is unanswered.
 *
 * The packets of a put are lost. The client gives up, and the application puts a newer value through another node. After
 * an ordinary close, the kernel would keep resending the first put, which would replace the newer value when the network
 * recovers. A reset discards what the kernel still holds.
 */
export function resettingConnector(
  options: buildConnector.BuildOptions & { signal?: AbortSignal },
): buildConnector.connector {
  const connect = buildConnector(options);
  return (target, callback) => {
    // Node.js would report the abort, and connect anyway.
    if (options.signal?.aborted)
      return queueMicrotask(() => callback(new Error("the client is closed"), null));
    const isTls = target.protocol === "https:";
    // Node.js cannot reset a TLS socket, so open the TCP socket below it separately.
    connect({ ...target, protocol: "http:", port: target.port || (isTls ? "443" : "80") }, (error, tcp) => {
      if (error !== null) return callback(error, null);
      if (!isTls) return callback(null, resetIfUnanswered(tcp, tcp));
      try {
        connect({ ...target, httpSocket: tcp }, (tlsError, tls) =>
          tlsError === null ? callback(null, resetIfUnanswered(tls, tcp)) : callback(tlsError, null),
        );
      } catch (invalidOption) {
        tcp.destroy();
        callback(invalidOption as Error, null);
      }
    });
  };
}

/** `socket` carries HTTP, and is `tcp` or runs on it. Node.js has no SO_LINGER, and undici ends a socket with `destroy`. */
function resetIfUnanswered(socket: Socket, tcp: Socket): Socket {
  let answeredBytes = 0;
  const destroy = tcp.destroy.bind(tcp);
  tcp.destroy = (error) => {
    // `resetAndDestroy` calls this method again, but without the error.
    tcp.destroy = () => destroy(error);
    return socket.bytesWritten > answeredBytes ? tcp.resetAndDestroy() : tcp.destroy();
  };
  return socket.on("readable", () => (answeredBytes = socket.bytesWritten));
}
