import type { Server } from "node:http";
import type { Socket } from "node:net";
import { acceptTls, type Certificate, showing } from "../../listener/tls-socket.ts";

/**
 * From now on, the server speaks TLS on each new connection. Call this after all other listeners for
 * connections are there. They get the secure socket at once, before its handshake. So the bounds for silent
 * and slow clients count for handshakes too.
 */
export function speakTls(server: Server, certificate: Certificate): void {
  const listeners = server.listeners("connection") as ((socket: Socket) => void)[];
  server.removeAllListeners("connection");
  server.on("connection", (socket) => {
    const secure = acceptTls(socket, { ...showing(certificate), ALPNProtocols: ["http/1.1"] });
    for (const takeIn of listeners) takeIn.call(server, secure);
  });
}
