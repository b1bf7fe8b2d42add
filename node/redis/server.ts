import { once } from "node:events";
import net, { type AddressInfo, type Server, type Socket } from "node:net";
import { acceptTls, BACKLOG, type Certificate, Listener, showing } from "../server/listener.ts";
import { CommandTurns, type ConnectionDeps, RedisConnection } from "./connection.ts";
import { encodePush, type Reply } from "./resp.ts";

interface RedisServerOptions extends Omit<ConnectionDeps, "onLoading" | "turns"> {
  /** Whether this node reaches no majority of the members, or has left the ring. */
  readonly isCutOff: () => boolean;
  readonly maxConnections: number;
}

interface RedisPort {
  readonly host: string;
  readonly port: number;
  /** Undefined: the port speaks no TLS. */
  readonly certificate?: Certificate | undefined;
  /** Whether clients may connect without TLS. */
  readonly isPlainAllowed: boolean;
}

/** A client that has not said who it is, or does not begin to speak. */
const MAX_STRANGER_MS = 10_000;
/** A client that does not take its answers, or does not send the rest of a command. */
const MAX_AWAITED_MS = 60_000;
/** The same while clients make the node hold almost all that it may. */
const MAX_TIGHT_MS = 5_000;
/** Of all connections. This share may be honest clients that are about to sign in. */
const STRANGERS_SHARE = 1 / 8;
const LOOK_EVERY_MS = 1_000;
const SEND_AWAY_EVERY_MS = 100;
/** So that a connection whose other end has vanished is noticed. */
const KEEP_ALIVE_MS = 60_000;

/** The first byte of a TLS connection, and that of a command. */
const TLS_RECORD = 0x16;
const COMMAND = 0x2a;

/**
 * The port for Redis clients. To them, the whole cluster is one plain server. The first byte tells TLS from
 * plain commands. Any other one closes the connection. So no web page can send commands through a browser.
 */
export class RedisServer {
  readonly listener: Listener;
  readonly #options: RedisServerOptions;
  readonly #open = new Map<Socket, RedisConnection | { readonly heardMs: number; readonly isIdle: true }>();
  #port: Omit<RedisPort, "host" | "port"> = { isPlainAllowed: true };
  readonly #turns = new CommandTurns();
  #lastId = 0;
  /** When a command last had no answer in time. */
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

  /** Resolves with the real port. Rejects if it is not free. */
  async start({ host, port, ...how }: RedisPort): Promise<number> {
    this.#port = how;
    const server: Server = this.listener.server;
    server.listen({ port, backlog: BACKLOG, ...(host === "::" ? {} : { host }) });
    await once(server, "listening");
    this.#looks = setInterval(() => this.look(performance.now()), LOOK_EVERY_MS).unref();
    return (server.address() as AddressInfo).port;
  }

  /** The node has become unready, and stops in `serveMs`. Until then it sends its clients to other nodes. */
  drain(serveMs: number): void {
    this.#sendAway(leavingBeforeStop(performance.now(), serveMs), () => false);
  }

  #onLoading(): void {
    this.#loadingMs = performance.now();
    this.#leaveIfCutOff();
  }

  /**
   * A node on the small side of a netsplit stays ready, but serves few keys or none. An application with one
   * connection would fail until the links are back. A load balancer may send it here again, so this lasts.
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

  /** Ends each connection when its commands are answered. Those still busy after `graceMs` are cut. */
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
   * At the limit, the connection that is idle longest is closed, so that nobody can shut out the others. But
   * many strangers give way to each other: the pools of users are always idle for longer than they.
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
    // Its end is heard later. Until then another client may come, and needs another place.
    this.#open.delete(leaving);
  }

  /**
   * Closes who may stay no longer: strangers, clients that are too slow, and users who have been removed.
   * Others may hear that their answer is coming. Call this often.
   */
  look(nowMs: number): void {
    // The first errors of a netsplit may come before the node knows that it is cut off.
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
 * Before a planned stop, a node sends its clients away by the message MOVING. A client then connects again,
 * and awaits its last answers on the old connection. So it loses no call.
 */
interface Leaving {
  /** From when on clients are told. */
  readonly fromMs: number;
  /** Until when they should be gone. */
  readonly untilMs: number;
}

/** Load balancers get this share of the time to notice. Otherwise they would send the clients back. */
const NOTICE_SHARE = 2 / 5;
/** A client that comes back nevertheless is told again. But it must have finished its last move. */
const SETTLE_MS = 1_000;
const MAX_SILENT_MS = 2_000;
/** The time that a client is given to leave a node that does not stop. */
const LEAVE_MS = 5_000;

/** The node has just become unready, and stops in `serveMs`. */
function leavingBeforeStop(nowMs: number, serveMs: number): Leaving {
  return { fromMs: nowMs + serveMs * NOTICE_SHARE, untilMs: nowMs + serveMs };
}

/** `askedMs`: when the client asked for such messages. */
function isTimeToMove({ fromMs }: Leaving, askedMs: number, nowMs: number): boolean {
  return nowMs >= Math.max(fromMs, askedMs + SETTLE_MS);
}

/** Clients ignore a `number` that they have just seen, also from another node. They keep the `address`. */
function movingMessage(number: number, leftMs: number, address: string): readonly Reply[] {
  return [Buffer.from("MOVING"), number, Math.max(1, Math.round(leftMs / 1_000)), Buffer.from(address)];
}

/**
 * Once node-redis 6.4 has moved, it cannot recover from a lost connection. It connects again, never sends its
 * first command, and its application hangs for ever. Only another move frees it. So a client that says
 * nothing gets MOVING, and its connection is closed: no other client can take the message for an answer.
 */
function sendAwayIfSilent(stream: Socket, message: () => readonly Reply[]): void {
  let isSilent = true;
  const sendAway = (): void => {
    if (!isSilent || !stream.writable) return;
    stream.pause();
    stream.end(encodePush(message()).join(""), "latin1", () => stream.destroy());
  };
  // After a stall of this node, timers run before sockets are read.
  const timer = setTimeout(() => setImmediate(sendAway), MAX_SILENT_MS).unref();
  const forget = (): void => {
    isSilent = false;
    clearTimeout(timer);
  };
  stream.once("data", forget).once("close", forget);
}
