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
 * Every connection to or from a peer passes here. It is a stranger until its handshake is done.
 * Invariant: strangers are bounded in number (maxStrangers), in time (handshakeMs) and in what they send
 * (maxStrangerBytes). Each one that is turned away is counted.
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
  /** The handshake has ended. The place that `admit` may have reserved is free again. */
  release(theirs: Hello, socket: Socket): void;
  /** The handshake succeeded. Called before `dial` reports its outcome. `rest`: first bytes of the frames. */
  takeIn(socket: Socket, theirs: Hello, dialled: boolean, rest: Uint8Array): void;
}

/** These happen now and then between healthy peers, so they are logged at level debug. */
const QUIET: ReadonlySet<string> = new Set(["already_connected", "self", "no_session"]);

export class PeerDoor {
  /** Where the listener is bound. If port 0 was asked for, this has the real port. */
  readonly listening: PeerAddress;
  readonly #options: PeerDoorOptions;
  readonly #sockets = new Set<Socket>();
  readonly #failures = new Map<string, number>();
  /** Inbound connections that have not sent a byte, the oldest first. */
  readonly #silent = new Map<Socket, FirstBytes>();
  /** Inbound connections that speak and have not proven themselves, the oldest first. */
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

  /** Handshakes that failed, by code. */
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
   * Call this a few times a second. OpenSSL reads up to 128 KiB of a stranger's first message before it looks
   * at it, and needs twice the memory.
   */
  tick(): void {
    for (const [socket, handshake] of this.#strangers)
      if (socket.bytesRead > this.#options.limits.maxStrangerBytes)
        handshake.turnAway("its handshake is longer than that of a peer");
  }

  /** Cuts the connections that were not ended yet. */
  close(): void {
    this.#closed = true;
    for (const first of this.#silent.values()) first.turnAway("this node is shutting down");
    for (const socket of this.#sockets) if (!socket.writableEnded) socket.destroy();
  }

  /**
   * Outgoing connections leave from the host that this node listens on. Packet filters on loopback addresses,
   * and people who read `ss`, recognise the node by it.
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

  /** `secure` is the TLS on `socket`. */
  #meet(socket: Socket, secure: TLSSocket, remote: string): void {
    const handshake = this.#shake(secure, undefined, (result) => {
      if (result.ok) this.#strangers.delete(socket);
      else this.#noteFailure(result, remote);
    });
    this.#strangers.set(socket, handshake);
    secure.once("close", () => this.#strangers.delete(socket));
  }

  /** A peer speaks at once and is done in milliseconds. So a silent stranger goes first, then the oldest. */
  #turnOneAway(): void {
    const reason = "too many connections wait for their handshake";
    for (const first of this.#silent.values()) return first.turnAway(reason);
    for (const [socket, handshake] of this.#strangers) {
      this.#strangers.delete(socket);
      return handshake.turnAway(reason);
    }
  }

  /** Never calls `done` before it returns. */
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

  /** `dialled`: the peer that was expected at the other end. */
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
    // It is an alarm if this process itself is one of the two. If another node runs twice, the registry first
    // checks that both processes live, then logs it.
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
      // If it was never connected, its name is known from nowhere else.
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
 * Waits for the first bytes of an inbound connection. A peer sends them at once. Until they are there, the
 * connection costs no TLS.
 * Invariant: `done` is called exactly once, with no listener left on the socket. Unless the bytes are those
 * of TLS, the socket is destroyed.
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
    // The bytes may have arrived while this process was busy. They are read before `setImmediate` calls.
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
