/**
 * A program that attacks a node on the loopback address without a password, until it is killed or for a minute. It keeps
 * the HTTP port busy with pipelined requests that get 401, and opens 800 connections per second to another port or the
 * same, on each of which it sends `abandoned` before it closes it.
 */
import net from "node:net";
import tls from "node:tls";
import { clientHello } from "../../support/certificates.ts";

export interface Attack {
  readonly httpPort: number;
  readonly isTls: boolean;
  readonly port: number;
  /** "handshake" stands for the first message of TLS. */
  readonly abandoned: string;
}

const { httpPort, isTls, port, abandoned } = JSON.parse(process.argv[2]!) as Attack;
const requests = "GET /v1/kv/b/k HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(1_000);
const untrusting = { host: "127.0.0.1", rejectUnauthorized: false };

function keepBusy(): void {
  const socket = isTls ? tls.connect(httpPort, untrusting) : net.connect(httpPort, "127.0.0.1");
  const fill = (): void => {
    while (socket.write(requests));
  };
  socket.on("drain", fill).on("error", () => undefined);
  socket.once("close", keepBusy).resume();
  fill();
}

const bytes = abandoned === "handshake" ? await clientHello() : abandoned;
for (let i = 0; i < 4; i++) keepBusy();
setInterval(() => {
  for (let i = 0; i < 8; i++) {
    const socket = net.connect(port, "127.0.0.1", () => socket.write(bytes, () => socket.destroy()));
    socket.on("error", () => undefined).setTimeout(500, () => socket.destroy());
  }
}, 10);
setTimeout(() => process.exit(), 60_000);
