import { isIP, type Server, type Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import type { Log } from "../../../common/log.ts";
import { formatHostAndPort, isWildcard } from "../../config/config.ts";
import type { NodeId } from "../../core/node-id.ts";
import type { HandshakeRefusal, Hello, LinkLane } from "../../core/rpc/handshake.ts";
import type { ClusterSecret } from "../secret.ts";
import type { PeerLimits } from "./connection.ts";
import type { DialResult, DialTarget, PeerAddress } from "./dialer.ts";
import {
  answerTls,
  dialTls,
  type HandshakeFailure,
  type HandshakeResult,
  type OwnHello,
  PeerHandshake,
  TLS_FIRST_BYTE,
} from "./handshake.ts";

/**
 * Accepts and dials peer connections, and owns each of them until its handshake completes.
 *
 * Invariant: unauthenticated connections are limited in number (maxUnauthenticated), in duration
 * (handshakeMs) and in bytes received (maxUnauthenticatedBytes). Every rejection is counted.
 */
export interface PeerDoorOptions {
  readonly self: NodeId;
  readonly server: Server;
  readonly limits: PeerLimits;
  readonly log: Log;
  readonly secret: ClusterSecret;
  helloFor(lane: LinkLane): OwnHello;
  /** See HandshakeOptions.admit. */
  admit(theirs: Hello, socket: Socket, dialled: boolean): HandshakeRefusal | undefined;
  /** Called when a handshake ends, to release the slot that `admit` may have reserved. */
  release(theirs: Hello, socket: Socket): void;
  /**
   * Called when a handshake succeeds, before `dial` reports its result. `rest` holds frame bytes already
   * read.
   */
  takeIn(socket: Socket, theirs: Hello, dialled: boolean, rest: Uint8Array): void;
}

/** These failures occur occasionally between healthy peers, so they are logged at debug level. */
const QUIET: ReadonlySet<string> = new Set(["already_connected", "self", "no_session"]);

export class PeerDoor {
  /** The bound address, with the actual port if port 0 was requested. */
  readonly listening: PeerAddress;
  readonly #options: PeerDoorOptions;
  readonly #sockets = new Set<Socket>();
  readonly #failures = new Map<string, number>();
  /** Inbound connections that have not sent anything yet, oldest first. */
  readonly #silent = new Map<Socket, FirstBytes>();
  /** Inbound connections that have sent data but not authenticated, oldest first. */
  readonly #strangers = new Map<Socket, PeerHandshake>();
  #closed = false;

  /** `server` must be listening. */
  constructor(options: PeerDoorOptions) {
    this.#options = options;
    const bound = options.server.address() as { address: string; port: number };
    this.listening = { host: bound.address, port: bound.port };
    options.server.on("connection", (socket) => this.#onInbound(socket));
    options.server.on("error", (error) => {
      const message = `the listener of the peer port failed: ${error.message}`;
      options.log({ level: "error", event: "peer_listener_failed", message });
    });
  }

  /** Failed handshakes, by code. */
  get failures(): ReadonlyMap<string, number> {
    return this.#failures;
  }

  get strangers(): number {
    return this.#silent.size + this.#strangers.size;
  }

  dial({ address, peer }: DialTarget, lane: LinkLane, done: (outcome: DialResult) => void): void {
    const from = this.#localHostFor(address);
    const target = {
      host: address.host,
      port: address.port,
      autoSelectFamily: false,
      ...(from === undefined ? {} : { localAddress: from, family: isIP(from) }),
    };
    const socket = dialTls(target, this.#options.secret);
    this.#shake(socket, lane, (result) => {
      if (!result.ok) this.#noteFailure(result, formatHostAndPort(address), peer);
      done(outcomeOf(result));
    });
  }

  /**
   * Enforces maxUnauthenticatedBytes; call it a few times per second. OpenSSL buffers up to 128 KiB of a
   * first message before validating it, and uses twice that much memory.
   */
  tick(): void {
    for (const [socket, handshake] of this.#strangers)
      if (socket.bytesRead > this.#options.limits.maxStrangerBytes)
        handshake.turnAway("its handshake is longer than that of a peer");
  }

  /** Destroys all connections that are not already closing. */
  close(): void {
    this.#closed = true;
    for (const first of this.#silent.values()) first.turnAway("this node is shutting down");
    for (const socket of this.#sockets) if (!socket.writableEnded) socket.destroy();
  }

  /**
   * Binds outgoing connections to the address that this node listens on, so that packet filters on loopback
   * addresses, and anyone reading `ss` output, can identify the node.
   */
  #localHostFor(address: PeerAddress): string | undefined {
    const { host } = this.listening;
    if (isWildcard(host)) return undefined;
    const family = isIP(address.host);
    return family === 0 || family === isIP(host) ? host : undefined;
  }

  #onInbound(socket: Socket): void {
    if (this.#closed) {
      socket.destroy();
      return;
    }
    const { limits, secret } = this.#options;
    if (this.strangers >= limits.maxStrangers) this.#turnOneAway();
    const remote = socket.remoteAddress ?? "?";
    const first = new FirstBytes(socket, limits.firstByteMs, (result) => {
      this.#silent.delete(socket);
      if (result.ok) this.#meet(socket, answerTls(socket, result.bytes, secret), remote);
      else this.#noteFailure(result, remote);
    });
    this.#silent.set(socket, first);
  }

  /** `secure` is the TLS socket that wraps `socket`. */
  #meet(socket: Socket, secure: TLSSocket, remote: string): void {
    const handshake = this.#shake(secure, undefined, (result) => {
      if (result.ok) this.#strangers.delete(socket);
      else this.#noteFailure(result, remote);
    });
    this.#strangers.set(socket, handshake);
    secure.once("close", () => this.#strangers.delete(socket));
  }

  /**
   * Closes one unauthenticated connection. A real peer sends immediately and finishes in milliseconds, so
   * connections that have sent nothing go first, then the oldest.
   */
  #turnOneAway(): void {
    const reason = "too many connections wait for their handshake";
    for (const first of this.#silent.values()) return first.turnAway(reason);
    for (const [socket, handshake] of this.#strangers) {
      this.#strangers.delete(socket);
      return handshake.turnAway(reason);
    }
  }

  /** Never calls `done` synchronously. */
  #shake(
    socket: TLSSocket,
    lane: LinkLane | undefined,
    done: (result: HandshakeResult) => void,
  ): PeerHandshake {
    const { helloFor, secret, limits, admit, release, takeIn } = this.#options;
    const dialled = lane !== undefined;
    this.#sockets.add(socket);
    socket.on("close", () => this.#sockets.delete(socket));
    return new PeerHandshake(socket, {
      role: dialled ? "dialer" : "listener",
      lane,
      helloFor,
      secret,
      timeoutMs: limits.handshakeMs,
      admit: (theirs) => admit(theirs, socket, dialled),
      done: (result) => {
        if (result.theirs !== undefined) release(result.theirs, socket);
        if (result.ok && !this.#closed) takeIn(socket, result.theirs, dialled, result.rest);
        done(result);
      },
    });
  }

  /** `expectedPeer` is the peer that an outbound connection was meant to reach. */
  #noteFailure(result: HandshakeFailure, remote: string, dialled?: NodeId): void {
    if (this.#closed) return;
    const { code, reason, by, theirs } = result;
    this.#failures.set(code, (this.#failures.get(code) ?? 0) + 1);
    const isRefused = code !== "closed" && code !== "timeout";
    const what = !isRefused
      ? `no connection with ${remote}`
      : by === "us"
        ? `this node refused a connection with ${remote}`
        : `${remote} refused a connection with this node`;
    // Log an error if this process is one of the duplicates. If another node is duplicated, the registry logs
    // it after verifying that both processes are alive.
    const alarm = code === "duplicate_identity" && (by === "them" || theirs?.nodeId === this.#options.self);
    this.#options.log({
      level: QUIET.has(code) ? "debug" : alarm ? "error" : "warn",
      event: isRefused ? "peer_rejected" : "peer_unreachable",
      message: `${what}: ${reason}`,
      throttleBy: `${remote} ${code}`,
      remote,
      code,
      reason,
      peerId: theirs?.nodeId ?? dialled,
      // For a peer that has never connected, the hello is the only source of its name.
      ...(theirs === undefined ? {} : { peer: theirs.name }),
    });
  }
}

function outcomeOf(result: HandshakeResult): DialResult {
  if (result.ok) return { kind: "connected", peer: result.theirs.nodeId };
  switch (result.code) {
    case "self":
      return { kind: "self" };
    case "already_connected":
      return result.theirs === undefined
        ? { kind: "failed" }
        : { kind: "already_connected", peer: result.theirs.nodeId };
    case "closed":
    case "timeout":
    case "busy":
    case "no_session":
      return { kind: "failed" };
    case "malformed":
    case "garbage":
    case "protocol":
    case "cluster":
    case "secret":
    case "auth_method":
    case "duplicate_identity":
    case "other":
      return { kind: "refused" };
  }
}

/**
 * Waits for the first bytes of an inbound connection, which a real peer sends immediately, so that an idle
 * connection costs no TLS state.
 *
 * Invariant: `done` is called exactly once, with no event listeners left on the socket. The socket is
 * destroyed unless the bytes start a TLS handshake.
 */
export type FirstBytesResult = { readonly ok: true; readonly bytes: Uint8Array } | HandshakeFailure;

class FirstBytes {
  readonly #socket: Socket;
  readonly #timer: NodeJS.Timeout;
  readonly #done: (result: FirstBytesResult) => void;
  #finished = false;

  constructor(socket: Socket, withinMs: number, done: (result: FirstBytesResult) => void) {
    this.#socket = socket;
    this.#done = done;
    // Data may have arrived while this process was busy. `setImmediate` lets it be read first.
    this.#timer = setTimeout(
      () => setImmediate(() => this.#fail("timeout", `not a byte within ${withinMs} ms`, "us")),
      withinMs,
    );
    socket.on("data", this.#onData);
    socket.on("error", this.#onError);
    socket.on("close", this.#onClose);
  }

  turnAway(reason: string): void {
    this.#fail("busy", reason, "us");
  }

  readonly #onData = (bytes: Uint8Array): void => {
    if (bytes[0] === TLS_FIRST_BYTE) this.#finish({ ok: true, bytes });
    else this.#fail("garbage", "not a DynamoKV peer (does another program dial the peer port?)", "us");
  };

  readonly #onError = (error: Error): void => this.#fail("closed", error.message, "them");

  readonly #onClose = (): void => this.#fail("closed", "the connection was closed without a byte", "them");

  #fail(code: HandshakeFailure["code"], reason: string, by: HandshakeFailure["by"]): void {
    if (this.#finished) return;
    this.#socket.destroy();
    this.#finish({ ok: false, code, reason, by });
  }

  #finish(result: FirstBytesResult): void {
    this.#finished = true;
    clearTimeout(this.#timer);
    this.#socket.off("data", this.#onData);
    this.#socket.off("error", this.#onError);
    this.#socket.off("close", this.#onClose);
    this.#done(result);
  }
}
