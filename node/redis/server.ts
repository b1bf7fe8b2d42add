import { once } from "node:events";
import net, { type AddressInfo, type Server, type Socket } from "node:net";
import { acceptTls, BACKLOG, type Certificate, Listener, showing } from "../server/listener.ts";
import { CommandTurns, type ConnectionDeps, RedisConnection } from "./connection.ts";
import { encodePush, type Reply } from "./resp.ts";

/** The Redis listener: accepting and evicting connections, and moving clients to other nodes with MOVING. */


interface RedisServerOptions extends Omit<ConnectionDeps, "onLoading" | "turns"> {
  /** Whether this node cannot reach a majority of the members, or has left the ring. */
  readonly isCutOff: () => boolean;
  readonly maxConnections: number;
}

interface RedisPort {
  readonly host: string;
  readonly port: number;
  /** Undefined disables TLS. */
  readonly certificate?: Certificate | undefined;
  /** Whether clients may connect without TLS. */
  readonly isPlainAllowed: boolean;
}

/** The time that a client has to authenticate, or to send its first byte. */
const MAX_STRANGER_MS = 10_000;
/** The time that a client has to read its replies, or to complete a command. */
const MAX_AWAITED_MS = 60_000;
/** The same limit under memory pressure. */
const MAX_TIGHT_MS = 5_000;
/** Up to this share of all connections is assumed to be legitimate clients that are about to authenticate. */
const STRANGERS_SHARE = 1 / 8;
const LOOK_EVERY_MS = 1_000;
const SEND_AWAY_EVERY_MS = 100;
/** TCP keepalive, to detect dead clients. */
const KEEP_ALIVE_MS = 60_000;

/** The first byte of a TLS handshake, and of a RESP command. */
const TLS_RECORD = 0x16;
const COMMAND = 0x2a;

/**
 * Presents the entire cluster to Redis clients as a single standalone server. The first byte of a connection
 * distinguishes TLS from plaintext RESP. Any other byte closes the connection, which prevents a web page from
 * sending commands through a browser.
 */
export class RedisServer {
  readonly listener: Listener;
  readonly #options: RedisServerOptions;
  readonly #open = new Map<Socket, RedisConnection | { readonly heardMs: number; readonly isIdle: true }>();
  #port: Omit<RedisPort, "host" | "port"> = { isPlainAllowed: true };
  readonly #turns = new CommandTurns();
  #lastId = 0;
  /** When a command last failed with LOADING. */
  #loadingMs = -Infinity;
  #looks: NodeJS.Timeout | undefined;
  #sendsAway: NodeJS.Timeout | undefined;

  constructor(options: RedisServerOptions) {
    this.#options = options;
    const server = net.createServer({ allowHalfOpen: true, noDelay: true }, (socket) => this.#takeIn(socket));
    this.listener = new Listener(server, { allowHalfOpen: true });
  }

  get connections(): number {
    return this.#open.size;
  }

  /** Resolves with the bound port. Rejects if the port is in use. */
  async start({ host, port, ...how }: RedisPort): Promise<number> {
    this.#port = how;
    const server: Server = this.listener.server;
    server.listen({ port, backlog: BACKLOG, ...(host === "::" ? {} : { host }) });
    await once(server, "listening");
    this.#looks = setInterval(() => this.look(performance.now()), LOOK_EVERY_MS).unref();
    return (server.address() as AddressInfo).port;
  }

  /** Moves clients to other nodes. Call this when the node becomes unready, `delayMs` before it stops. */
  drain(serveMs: number): void {
    this.#sendAway(leavingBeforeStop(performance.now(), serveMs), () => false);
  }

  #onLoading(): void {
    this.#loadingMs = performance.now();
    this.#leaveIfCutOff();
  }

  /**
   * Moves clients away if this node is isolated. On the minority side of a network partition a node stays
   * ready but serves few keys or none, so an application with a single connection would fail until the
   * partition heals. The load balancer may route a client back here, so this continues for a while.
   */
  #leaveIfCutOff(): void {
    const { isCutOff } = this.#options;
    if (this.#sendsAway !== undefined || !isCutOff()) return;
    const fromMs = performance.now();
    const untilMs = fromMs + LEAVE_MS;
    this.#sendAway({ fromMs, untilMs }, () => performance.now() > untilMs || !isCutOff());
  }

  #sendAway(leaving: Leaving, isOver: () => boolean): void {
    const { address } = this.#options;
    if (address === undefined || !this.listener.server.listening) return;
    clearInterval(this.#sendsAway);
    this.#sendsAway = setInterval(() => {
      if (isOver()) {
        clearInterval(this.#sendsAway);
        this.#sendsAway = undefined;
        return;
      }
      const nowMs = performance.now();
      const message = movingMessage(Math.floor(this.#options.nowMs()), leaving.untilMs - nowMs, address);
      for (const each of this.#open.values())
        if (each instanceof RedisConnection && isTimeToMove(leaving, each.session.askedForMovingMs, nowMs))
          each.sendAway(message);
    }, SEND_AWAY_EVERY_MS).unref();
  }

  /**
   * Closes each connection once its commands have their replies. Those still busy after `graceMs` are
   * destroyed.
   */
  async stop(graceMs: number): Promise<void> {
    if (!this.listener.server.listening) return;
    clearInterval(this.#looks);
    clearInterval(this.#sendsAway);
    const closed = this.listener.close();
    for (const [socket, connection] of this.#open)
      if (connection instanceof RedisConnection) connection.end();
      else socket.destroy();
    const force = setTimeout(() => {
      for (const socket of this.#open.keys()) socket.destroy();
    }, graceMs);
    await closed;
    clearTimeout(force);
  }

  #takeIn(socket: Socket): void {
    this.#makeRoom();
    socket.setKeepAlive(true, KEEP_ALIVE_MS);
    this.#open.set(socket, { heardMs: performance.now(), isIdle: true });
    socket.on("error", () => socket.destroy());
    socket.once("close", () => this.#open.delete(socket));
    socket.once("data", (piece: Buffer) => this.#begin(socket, piece));
    socket.once("end", () => socket.end());
    if (this.#port.isPlainAllowed) this.#awaitFirstWord(socket);
  }

  #awaitFirstWord(stream: Socket): void {
    const { address, nowMs } = this.#options;
    if (address !== undefined)
      sendAwayIfSilent(stream, () => movingMessage(Math.floor(nowMs()), LEAVE_MS, address));
  }

  #begin(socket: Socket, piece: Buffer): void {
    const { certificate, isPlainAllowed } = this.#port;
    socket.removeAllListeners("end");
    socket.pause();
    socket.unshift(piece);
    if (piece[0] === TLS_RECORD && certificate !== undefined) {
      const secure = acceptTls(socket, showing(certificate));
      secure.on("error", () => secure.destroy());
      secure.once("secure", () => this.#awaitFirstWord(secure));
      this.#serve(socket, secure);
    } else if (piece[0] === COMMAND && isPlainAllowed) {
      this.#serve(socket, socket);
    } else {
      this.#options.observer.connectionRefused(piece[0] === COMMAND ? "plaintext" : "not_redis");
      socket.end(piece[0] === COMMAND ? "-NOAUTH this server speaks TLS: use rediss://\r\n" : "");
      socket.resume();
    }
  }

  #serve(socket: Socket, stream: Socket): void {
    this.#lastId += 1;
    const parts = { ...this.#options, turns: this.#turns, onLoading: () => this.#onLoading() };
    this.#open.set(socket, new RedisConnection(stream, this.#lastId, parts));
    stream.resume();
  }

  /**
   * At the connection limit, evicts the connection that has been idle longest, so that no client can lock out
   * the others. If many connections are unauthenticated, the oldest of those is evicted instead, because
   * pooled connections of real users have always been idle for longer.
   */
  #makeRoom(): void {
    if (this.#open.size < this.#options.maxConnections) return;
    let longest: Socket | undefined;
    let heardMs = Infinity;
    const strangers: Socket[] = [];
    for (const [socket, connection] of this.#open) {
      if (!(connection instanceof RedisConnection && connection.isWelcome)) strangers.push(socket);
      if (!connection.isIdle || connection.heardMs >= heardMs) continue;
      longest = socket;
      ({ heardMs } = connection);
    }
    this.#options.observer.connectionRefused("max_connections");
    const areMany = strangers.length > STRANGERS_SHARE * this.#open.size;
    const leaving = areMany ? strangers[0] : (longest ?? this.#open.keys().next().value);
    if (leaving === undefined) return;
    leaving.destroy();
    // Free the slot now, because another client may connect before the `close` event.
    this.#open.delete(leaving);
  }

  /**
   * Closes connections that have not authenticated in time, are too slow, or belong to a removed user. Sends
   * keepalives on the others where needed. Call this periodically.
   */
  look(nowMs: number): void {
    // The first errors of a network partition may occur before the node detects that it is isolated.
    if (nowMs - this.#loadingMs < LEAVE_MS) this.#leaveIfCutOff();
    const maxAwaitedMs = this.#options.node.admission.isTight ? MAX_TIGHT_MS : MAX_AWAITED_MS;
    for (const [socket, connection] of this.#open) {
      if (!(connection instanceof RedisConnection)) {
        if (nowMs - connection.heardMs > MAX_STRANGER_MS) socket.destroy();
      } else if (!connection.isWelcome) {
        if (nowMs - connection.heardMs > MAX_STRANGER_MS || connection.session.hasUser) socket.destroy();
      } else if (nowMs - connection.awaitedSinceMs > maxAwaitedMs) {
        this.#options.observer.connectionRefused("too_slow");
        socket.destroy();
      } else {
        connection.showLife(nowMs);
      }
    }
  }
}

/**
 * The period in which a node sends MOVING, for example before a planned stop. The client then reconnects,
 * while waiting for its outstanding replies on the old connection, so no command is lost.
 */
interface Leaving {
  /** When to start notifying clients. */
  readonly fromMs: number;
  /** When all clients should have moved. */
  readonly untilMs: number;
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
const LEAVE_MS = 5_000;

/** For a node that has just become unready and stops in `delayMs`. */
function leavingBeforeStop(nowMs: number, serveMs: number): Leaving {
  return { fromMs: nowMs + serveMs * NOTICE_SHARE, untilMs: nowMs + serveMs };
}

/** `subscribedMs` is when the client subscribed to maintenance notifications. */
function isTimeToMove({ fromMs }: Leaving, askedMs: number, nowMs: number): boolean {
  return nowMs >= Math.max(fromMs, askedMs + SETTLE_MS);
}

/**
 * Clients ignore a `sequence` number that they have just seen, even from another node. They retain `address`.
 */
function movingMessage(number: number, leftMs: number, address: string): readonly Reply[] {
  return [Buffer.from("MOVING"), number, Math.max(1, Math.round(leftMs / 1_000)), Buffer.from(address)];
}

/**
 * Works around a bug in node-redis 6.4, which cannot recover from a lost connection once it has moved: it
 * reconnects but never sends its first command, and the application hangs until the next move. So a client
 * that sends nothing receives MOVING. The connection is then closed, so that no other client can mistake the
 * message for a reply.
 */
function sendAwayIfSilent(stream: Socket, message: () => readonly Reply[]): void {
  let isSilent = true;
  const sendAway = (): void => {
    if (!isSilent || !stream.writable) return;
    stream.pause();
    stream.end(encodePush(message()).join(""), "latin1", () => stream.destroy());
  };
  // After an event loop stall, timers run before sockets are read, so wait for one more poll phase.
  const timer = setTimeout(() => setImmediate(sendAway), MAX_SILENT_MS).unref();
  const forget = (): void => {
    isSilent = false;
    clearTimeout(timer);
  };
  stream.once("data", forget).once("close", forget);
}
