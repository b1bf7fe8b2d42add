import { once } from "node:events";
import net, { type AddressInfo, type Server, type Socket } from "node:net";
import { BACKLOG, Listener, type ServerTls } from "../server/listener.ts";
import { CommandScheduler, type ConnectionDeps, RedisConnection } from "./connection.ts";
import { ServerInfo } from "./info.ts";
import { encodePush, type Reply } from "./resp.ts";

/** The Redis listener: accepting and evicting connections, and moving clients to other nodes with MOVING. */

interface RedisServerOptions extends Omit<ConnectionDeps, "onLoading" | "scheduler" | "info"> {
  readonly hasRing: () => boolean;
  /** Whether this node cannot reach a majority of the members, or has left the ring. */
  readonly isIsolated: () => boolean;
  readonly maxConnections: number;
}

interface RedisPort {
  readonly host: string;
  readonly port: number;
  /** Undefined disables TLS. */
  readonly tls?: ServerTls | undefined;
  /** Whether clients may connect without TLS. */
  readonly allowPlaintext: boolean;
}

/** The time that a client has to authenticate or to start TLS, where either is required. */
const AUTH_TIMEOUT_MS = 10_000;
/** The time that a client has to read its replies, or to complete a command. */
const SLOW_CLIENT_TIMEOUT_MS = 60_000;
/** The same limit under memory pressure. */
const PRESSURE_TIMEOUT_MS = 5_000;
/** Up to this share of all connections is assumed to be legitimate clients that are about to authenticate. */
const UNAUTHENTICATED_SHARE = 1 / 8;
const CHECK_INTERVAL_MS = 1_000;
const MOVING_INTERVAL_MS = 100;
/** TCP keepalive, to detect dead clients. */
const KEEP_ALIVE_MS = 60_000;

/** The first byte of a TLS handshake. */
const TLS_RECORD = 0x16;
/** The first character of a RESP array or an inline command. */
const COMMAND_START = /[*a-z"'\t\n\r ]/i;

/**
 * Presents the entire cluster to Redis clients as a single standalone server. The first byte of a connection
 * distinguishes TLS from plaintext RESP. Any other byte closes the connection, so that a web page cannot embed
 * commands in a binary protocol that its browser speaks. The command reader rejects HTTP (resp.ts).
 */
export class RedisServer {
  readonly listener: Listener;
  readonly #options: RedisServerOptions;
  readonly #open = new Map<
    Socket,
    RedisConnection | { readonly lastActiveMs: number; readonly isIdle: true }
  >();
  #port: Omit<RedisPort, "host" | "port"> = { allowPlaintext: true };
  readonly #scheduler = new CommandScheduler();
  readonly #info: ServerInfo;
  #lastId = 0;
  /** When a command last failed with LOADING. */
  #lastLoadingMs = -Infinity;
  #checkTimer: NodeJS.Timeout | undefined;
  #movingTimer: NodeJS.Timeout | undefined;

  constructor(options: RedisServerOptions) {
    this.#options = options;
    this.#info = new ServerInfo({
      ...options,
      connections: () => this.connections,
      onError: (error) => options.observer.commandFailed(error, "INFO"),
    });
    const server = net.createServer({ allowHalfOpen: true, noDelay: true }, (socket) =>
      this.#onConnection(socket),
    );
    this.listener = new Listener(server, { allowHalfOpen: true });
  }

  get connections(): number {
    return this.#open.size;
  }

  /** Resolves with the bound port. Rejects if the port is in use. */
  async start({ host, port, ...tlsOptions }: RedisPort): Promise<number> {
    this.#port = tlsOptions;
    const server: Server = this.listener.server;
    server.listen({ port, backlog: BACKLOG, ...(host === "::" ? {} : { host }) });
    await once(server, "listening");
    this.#checkTimer = setInterval(() => this.checkConnections(performance.now()), CHECK_INTERVAL_MS).unref();
    return (server.address() as AddressInfo).port;
  }

  /** Moves clients to other nodes. Call this when the node becomes unready, `delayMs` before it stops. */
  drain(delayMs: number): void {
    this.#startMoving(movePeriodBeforeStop(performance.now(), delayMs), () => false);
  }

  #onLoading(): void {
    this.#lastLoadingMs = performance.now();
    this.#moveClientsIfIsolated();
  }

  /**
   * Moves clients away if this node is isolated. On the minority side of a network partition a node stays
   * ready but serves few keys or none, so an application with a single connection would fail until the
   * partition heals. The load balancer may route a client back here, so this continues for a while.
   */
  #moveClientsIfIsolated(): void {
    const { isIsolated } = this.#options;
    if (this.#movingTimer !== undefined || !isIsolated()) return;
    const startMs = performance.now();
    const deadlineMs = startMs + MOVE_TIMEOUT_MS;
    this.#startMoving({ startMs, deadlineMs }, () => performance.now() > deadlineMs || !isIsolated());
  }

  #startMoving(period: MovePeriod, isFinished: () => boolean): void {
    const { address } = this.#options;
    if (address === undefined || !this.listener.server.listening) return;
    clearInterval(this.#movingTimer);
    this.#movingTimer = setInterval(() => {
      if (isFinished()) {
        clearInterval(this.#movingTimer);
        this.#movingTimer = undefined;
        return;
      }
      const nowMs = performance.now();
      const message = movingMessage(Math.floor(this.#options.nowMs()), period.deadlineMs - nowMs, address);
      for (const connection of this.#open.values())
        if (
          connection instanceof RedisConnection &&
          isTimeToMove(period, connection.session.movingSubscribedMs, nowMs)
        )
          connection.sendMoving(message);
    }, MOVING_INTERVAL_MS).unref();
  }

  /**
   * Closes each connection once its commands have their replies. Those still busy after `graceMs` are
   * destroyed.
   */
  async stop(graceMs: number): Promise<void> {
    if (!this.listener.server.listening) return;
    clearInterval(this.#checkTimer);
    clearInterval(this.#movingTimer);
    const closed = this.listener.close();
    for (const [socket, connection] of this.#open)
      if (connection instanceof RedisConnection) connection.end();
      else socket.destroy();
    const forceTimer = setTimeout(() => {
      for (const socket of this.#open.keys()) socket.destroy();
    }, graceMs);
    await closed;
    clearTimeout(forceTimer);
  }

  #onConnection(socket: Socket): void {
    this.#info.connectionsReceived += 1;
    this.#evictIfFull();
    socket.setKeepAlive(true, KEEP_ALIVE_MS);
    this.#open.set(socket, { lastActiveMs: performance.now(), isIdle: true });
    socket.on("error", () => socket.destroy());
    socket.once("close", () => this.#open.delete(socket));
    socket.once("data", (chunk: Buffer) => this.#detectProtocol(socket, chunk));
    socket.once("end", () => socket.end());
    if (this.#port.allowPlaintext) this.#watchForSilence(socket);
  }

  #watchForSilence(stream: Socket): void {
    const { address, nowMs } = this.#options;
    if (address !== undefined)
      sendMovingIfSilent(stream, () => movingMessage(Math.floor(nowMs()), MOVE_TIMEOUT_MS, address));
  }

  #detectProtocol(socket: Socket, chunk: Buffer): void {
    const { tls, allowPlaintext } = this.#port;
    socket.removeAllListeners("end");
    socket.pause();
    socket.unshift(chunk);
    const isCommand = COMMAND_START.test(chunk.toString("latin1", 0, 1));
    if (chunk[0] === TLS_RECORD && tls !== undefined) {
      const secure = tls.accept(socket);
      secure.on("error", () => secure.destroy());
      secure.once("secure", () => this.#watchForSilence(secure));
      this.#serve(socket, secure);
    } else if (isCommand && allowPlaintext) {
      this.#serve(socket, socket);
    } else {
      this.#options.observer.connectionRejected(isCommand ? "plaintext" : "not_redis");
      socket.end(isCommand ? "-NOAUTH this server requires TLS: use rediss://\r\n" : "");
      socket.resume();
    }
  }

  #serve(socket: Socket, stream: Socket): void {
    this.#lastId += 1;
    const deps = {
      ...this.#options,
      scheduler: this.#scheduler,
      info: this.#info,
      onLoading: () => this.#onLoading(),
    };
    this.#open.set(socket, new RedisConnection(stream, this.#lastId, deps));
    stream.resume();
  }

  /**
   * At the connection limit, evicts the connection that has been idle longest, so that no client can lock out
   * the others. If many connections are unauthenticated, the oldest of those is evicted instead, because
   * pooled connections of real users have always been idle for longer.
   */
  #evictIfFull(): void {
    if (this.#open.size < this.#options.maxConnections) return;
    let idlest: Socket | undefined;
    let lastActiveMs = Infinity;
    const unauthenticated: Socket[] = [];
    for (const [socket, connection] of this.#open) {
      if (!(connection instanceof RedisConnection && connection.isAuthenticated))
        unauthenticated.push(socket);
      if (!connection.isIdle || connection.lastActiveMs >= lastActiveMs) continue;
      idlest = socket;
      ({ lastActiveMs } = connection);
    }
    this.#options.observer.connectionRejected("max_connections");
    const hasManyUnauthenticated = unauthenticated.length > UNAUTHENTICATED_SHARE * this.#open.size;
    const victim = hasManyUnauthenticated ? unauthenticated[0] : (idlest ?? this.#open.keys().next().value);
    if (victim === undefined) return;
    victim.destroy();
    // Free the slot now, because another client may connect before the `close` event.
    this.#open.delete(victim);
  }

  /**
   * Closes connections that have not authenticated in time, are too slow, or belong to a removed user. Sends
   * keepalives on the others where needed. Call this periodically.
   */
  checkConnections(nowMs: number): void {
    // The first errors of a network partition may occur before the node detects that it is isolated.
    if (nowMs - this.#lastLoadingMs < MOVE_TIMEOUT_MS) this.#moveClientsIfIsolated();
    const slowTimeoutMs = this.#options.node.admission.isUnderPressure
      ? PRESSURE_TIMEOUT_MS
      : SLOW_CLIENT_TIMEOUT_MS;
    const mayStaySilent =
      this.#port.allowPlaintext && this.#options.authenticator.access().anonymous !== undefined;
    for (const [socket, connection] of this.#open) {
      if (!(connection instanceof RedisConnection)) {
        if (!mayStaySilent && nowMs - connection.lastActiveMs > AUTH_TIMEOUT_MS) socket.destroy();
      } else if (!connection.isAuthenticated) {
        if (nowMs - connection.lastActiveMs > AUTH_TIMEOUT_MS || connection.session.hasUser) socket.destroy();
      } else if (nowMs - connection.waitingForClientSinceMs > slowTimeoutMs) {
        this.#options.observer.connectionRejected("too_slow");
        socket.destroy();
      } else {
        connection.sendKeepalive(nowMs);
      }
    }
  }
}

/**
 * The period in which a node sends MOVING, for example before a planned stop. The client then reconnects,
 * while waiting for its outstanding replies on the old connection, so no command is lost.
 */
interface MovePeriod {
  /** When to start notifying clients. */
  readonly startMs: number;
  /** When all clients should have moved. */
  readonly deadlineMs: number;
}

/**
 * The share of the shutdown delay that load balancers get to notice. Otherwise they would route clients back
 * here.
 */
const NOTICE_SHARE = 2 / 5;
/**
 * A client that comes back anyway is notified again, but only after this time, so that its last move has
 * completed.
 */
const SETTLE_MS = 1_000;
const MAX_SILENT_MS = 2_000;
/** The time that a client is given to move away from a node that is not stopping. */
const MOVE_TIMEOUT_MS = 5_000;

/** For a node that has just become unready and stops in `delayMs`. */
function movePeriodBeforeStop(nowMs: number, delayMs: number): MovePeriod {
  return { startMs: nowMs + delayMs * NOTICE_SHARE, deadlineMs: nowMs + delayMs };
}

/** `subscribedMs` is when the client subscribed to maintenance notifications. */
function isTimeToMove({ startMs }: MovePeriod, subscribedMs: number, nowMs: number): boolean {
  return nowMs >= Math.max(startMs, subscribedMs + SETTLE_MS);
}

/**
 * Clients ignore a `sequence` number that they have just seen, even from another node. They retain `address`.
 */
function movingMessage(sequence: number, remainingMs: number, address: string): readonly Reply[] {
  return [
    Buffer.from("MOVING"),
    sequence,
    Math.max(1, Math.round(remainingMs / 1_000)),
    Buffer.from(address),
  ];
}

/**
 * Works around a bug in node-redis 6.4, which cannot recover from a lost connection once it has moved: it
 * reconnects but never sends its first command, and the application hangs until the next move. So a client
 * that sends nothing receives MOVING. The connection is then closed, so that no other client can mistake the
 * message for a reply.
 */
function sendMovingIfSilent(stream: Socket, message: () => readonly Reply[]): void {
  let isSilent = true;
  const sendMoving = (): void => {
    if (!isSilent || !stream.writable) return;
    stream.pause();
    stream.end(encodePush(message()).join(""), "latin1", () => stream.destroy());
  };
  // After an event loop stall, timers run before sockets are read, so wait for one more poll phase.
  const timer = setTimeout(() => setImmediate(sendMoving), MAX_SILENT_MS).unref();
  const cancel = (): void => {
    isSilent = false;
    clearTimeout(timer);
  };
  stream.once("data", cancel).once("close", cancel);
}
