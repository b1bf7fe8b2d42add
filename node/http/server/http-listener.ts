import { once } from "node:events";
import http, { type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { BACKLOG, type Listener } from "../../listener/listener.ts";
import { Connections } from "./connections.ts";
import { connectionState } from "./connection-state.ts";
import { HEADERS_MAX, type HttpLimits } from "./http-limits.ts";
import type { HttpObserver } from "./http-observer.ts";
import type { SideDoor } from "./side-door.ts";
import type { Certificate } from "../../listener/tls-socket.ts";
import { speakTls } from "./tls-connections.ts";

export interface HostPort {
  readonly host: string;
  /** 0: any free port. */
  readonly port: number;
}

export interface PortOptions {
  /** See served-hosts.ts. */
  readonly hostNames?: readonly string[];
  /** The port speaks TLS with it, and nothing else. Undefined: the port speaks plain HTTP. */
  readonly certificate?: Certificate | undefined;
  readonly sideDoors?: readonly SideDoor[];
}

/** A server with this project's bounds. Both ports use it. */
export function createServer(limits: HttpLimits): Server {
  const server = http.createServer({
    headersTimeout: limits.headersTimeoutMs,
    requestTimeout: limits.requestTimeoutMs,
    keepAliveTimeout: limits.keepAliveTimeoutMs,
    connectionsCheckingInterval: 1_000,
    maxHeaderSize: limits.headerBytesMax,
    requireHostHeader: false,
    // Node would drop a second Host, Content-Type or Authorization. Joined to the first one, it is refused.
    joinDuplicateHeaders: true,
    insecureHTTPParser: false,
    noDelay: true,
  });
  // Node silently drops headers beyond this number. One more than is served shows that there were more.
  server.maxHeadersCount = HEADERS_MAX + 1;
  // A client that has sent its last request may end its side (RFC 9112, section 9.6). It still gets its
  // answers. Node's types lack this option.
  Object.assign(server, { httpAllowHalfOpen: true });
  // At this timeout, Connections decides: it knows whether the node or the client is waited for.
  server.timeout = limits.answerTimeoutMs;
  return server;
}

/** The server's open connections, bounded in number. */
export function connectionsOf(
  server: Server,
  { limits, observer }: { readonly limits: HttpLimits; readonly observer: HttpObserver },
): Connections {
  return new Connections(server, limits, observer);
}

/**
 * Binds and resolves with the real port. Rejects with the system's error (EADDRINUSE, …). The host `::` means
 * every IPv4 and IPv6 address. If the machine has no IPv6, Node takes 0.0.0.0 only if it is given no host.
 * All listeners of the server for connections must be there.
 */
export async function listen(
  server: Server,
  { host, port }: HostPort,
  { certificate }: PortOptions = {},
): Promise<HostPort> {
  if (certificate !== undefined) speakTls(server, certificate);
  server.listen({ port, backlog: BACKLOG, ...(host === "::" ? {} : { host }) });
  await once(server, "listening");
  return { host, port: (server.address() as AddressInfo).port };
}

/**
 * Stops accepting, and lets requests in progress finish and their answers leave. Closes idle connections at
 * once, and the others after `graceMs`. Resolves when every connection is closed.
 */
export async function closeGracefully(
  listener: Listener<Server>,
  connections: Connections,
  graceMs: number,
): Promise<void> {
  const { server } = listener;
  if (!server.listening) return;
  const closed = listener.close();
  const sweep = setInterval(() => closeIdle(server, connections), IDLE_SWEEP_MS);
  const force = setTimeout(() => cutAll(connections), graceMs);
  try {
    await closed;
  } finally {
    clearInterval(sweep);
    clearTimeout(force);
    // This ends http.Server's timer for its connections. The error is ignored: the server is already closed.
    server.close(() => undefined);
  }
}

/**
 * Node counts a connection as idle as soon as its answer is handed over, or if its parser has not seen the
 * request. So it would cut a slow client that has not taken its answer yet. Therefore it closes nothing while
 * such a connection is there: the shutdown could not end before that anyway. Two kinds are closed here at
 * once. Node counts a connection that never sent a byte as one with a request in progress. And it does not
 * know those without a parser.
 */
function closeIdle(server: Server, connections: Connections): void {
  let mayNodeClose = true;
  for (const socket of connections.all()) {
    const { hasParser, isAnswering } = connectionState(socket);
    if (socket.bytesRead === 0 || (!hasParser && !isAnswering)) socket.destroy();
    else if (hasParser && (isAnswering || socket.writableLength > 0)) mayNodeClose = false;
  }
  if (mayNodeClose) server.closeIdleConnections();
}

function cutAll(connections: Connections): void {
  for (const socket of connections.all()) socket.destroy();
}

const IDLE_SWEEP_MS = 20;
