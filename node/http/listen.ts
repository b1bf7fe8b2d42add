import { once } from "node:events";
import http, { type Server } from "node:http";
import net, { type AddressInfo, type Socket } from "node:net";
import { acceptTls, BACKLOG, type Certificate, Listener, showing } from "../server/listener.ts";
import type { Connections } from "./connections.ts";
import { MAX_HEADERS, type HttpLimits } from "./limits.ts";
import { connectionState, type ConnectionState, ServedHosts } from "./request.ts";

export interface HostPort {
  readonly host: string;
  /** 0: any free port. */
  readonly port: number;
}

export interface PortOptions {
  /** See request.ts. */
  readonly allowedHosts?: readonly string[];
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
    maxHeaderSize: limits.maxHeaderBytes,
    requireHostHeader: false,
    // Node would drop a second Host, Content-Type or Authorization. Joined to the first one, it is refused.
    joinDuplicateHeaders: true,
    insecureHTTPParser: false,
    noDelay: true,
  });
  // Node silently drops headers beyond this number. One more than is served shows that there were more.
  server.maxHeadersCount = MAX_HEADERS + 1;
  // A client that has sent its last request may end its side (RFC 9112, section 9.6). It still gets its
  // answers. Node's types lack this option.
  Object.assign(server, { httpAllowHalfOpen: true });
  // At this timeout, Connections decides: it knows whether the node or the client is waited for.
  server.timeout = limits.answerTimeoutMs;
  return server;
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

/**
 * A second address of a port that speaks TLS. Here it speaks plain HTTP. Its connections count for the limits
 * of the port like all others.
 */
export interface SideDoor {
  readonly address: { readonly host: string; readonly port: number };
  /** `probes`: only what probes and Prometheus ask for. */
  readonly serves: "all" | "probes";
}

/** Call this when all listeners of the server for connections are there, and before it speaks TLS. */
export async function openSideDoors(
  port: Listener<Server>,
  { sideDoors = [], allowedHosts = [] }: Pick<PortOptions, "sideDoors" | "allowedHosts">,
): Promise<void> {
  for (const { address, serves } of sideDoors) {
    const hosts = new ServedHosts(address.host, allowedHosts);
    port.sides.push(await openSideDoor(port.server, address, { serves, hosts }));
  }
}

async function openSideDoor(
  server: Server,
  { host, port }: SideDoor["address"],
  sideDoor: NonNullable<ConnectionState["sideDoor"]>,
): Promise<Listener> {
  const listeners = server.listeners("connection") as ((socket: Socket) => void)[];
  const door = net.createServer({ allowHalfOpen: true, noDelay: true }, (socket) => {
    connectionState(socket).sideDoor = sideDoor;
    for (const takeIn of listeners) takeIn.call(server, socket);
  });
  door.listen({ port, backlog: BACKLOG, ...(host === "::" ? {} : { host }) });
  await once(door, "listening");
  return new Listener(door, { allowHalfOpen: true });
}

/**
 * From now on, the server speaks TLS on each new connection. Call this after all other listeners for
 * connections are there. They get the secure socket at once, before its handshake. So the bounds for silent
 * and slow clients count for handshakes too.
 */
function speakTls(server: Server, certificate: Certificate): void {
  const listeners = server.listeners("connection") as ((socket: Socket) => void)[];
  server.removeAllListeners("connection");
  server.on("connection", (socket) => {
    const secure = acceptTls(socket, { ...showing(certificate), ALPNProtocols: ["http/1.1"] });
    for (const takeIn of listeners) takeIn.call(server, secure);
  });
}

/**
 * Stops a node without an error for any client. It says "not ready", and goes on serving while load balancers
 * and peers notice. Then it stops accepting and finishes the requests in progress. Only then it closes what
 * the requests need. The order matters: a node that closes its port first drops the requests that are on
 * their way to it.
 */
interface ShutdownSteps {
  /** From now on readiness says "draining". */
  readonly becomeUnready: () => void;
  /** How long to go on serving. */
  readonly serveMs: number;
  /** Stops accepting and finishes the requests in progress, within its own grace time. */
  readonly stopClients: () => Promise<void>;
  /** Closes peers, storage and ring, in order. Admin comes last, so that probes are answered to the end. */
  readonly closeRest: () => Promise<void>;
}

export async function shutDownGracefully(steps: ShutdownSteps): Promise<void> {
  steps.becomeUnready();
  await new Promise((resolve) => setTimeout(resolve, steps.serveMs));
  await steps.stopClients();
  await steps.closeRest();
}
