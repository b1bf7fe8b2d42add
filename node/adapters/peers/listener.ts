import { isIP, type Server, type Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import type { Log } from "../../../common/log.ts";
import { formatHostAndPort, isWildcard } from "../../config/values.ts";
import type { NodeId } from "../../core/node-id.ts";
import type { HandshakeRejection, Hello, LinkChannel } from "../../core/rpc/handshake.ts";
import type { AuditLog } from "../../server/audit-log.ts";
import type { ClusterSecret } from "../secret.ts";
import type { PeerLimits } from "./connection.ts";
import type { DialResult, DialTarget, PeerAddress } from "./dialer.ts";
import {
  acceptPeerTls,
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
export interface PeerConnectorOptions {
  readonly self: NodeId;
  readonly server: Server;
  readonly limits: PeerLimits;
  readonly log: Log;
  readonly audit: Pick<AuditLog, "authenticationFailed">;
  readonly secret: ClusterSecret;
  createHello(channel: LinkChannel): OwnHello;
  /** See HandshakeOptions.admit. */
  admit(peerHello: Hello, socket: Socket, dialed: boolean): HandshakeRejection | undefined;
  /** Called when a handshake ends, to release the slot that `admit` may have reserved. */
  release(peerHello: Hello, socket: Socket): void;
  /** Called for a peer that has no protocol in common with this node. TLS has proven that it knows the secret. */
  onIncompatible(peerHello: Hello): void;
  /**
   * Called when a handshake succeeds, before `dial` reports its result. `rest` holds frame bytes already
   * read.
   */
  onEstablished(socket: Socket, peerHello: Hello, dialed: boolean, rest: Uint8Array): void;
}

const INCOMPATIBLE_ACTION =
  "stop all nodes of the older version, and start them with the newer one (docs/operations.md#upgrade)";

/** These failures occur occasionally between healthy peers, so they are logged at debug level. */
const BENIGN_FAILURES: ReadonlySet<string> = new Set(["already_connected", "self", "no_session"]);

export class PeerConnector {
  /** The bound address, with the actual port if port 0 was requested. */
  readonly listening: PeerAddress;
  readonly #options: PeerConnectorOptions;
  readonly #sockets = new Set<Socket>();
  readonly #failures = new Map<string, number>();
  /** Inbound connections that have not sent anything yet, oldest first. */
  readonly #awaitingFirstBytes = new Map<Socket, FirstBytesWaiter>();
  /** Inbound connections that have sent data but not authenticated, oldest first. */
  readonly #handshaking = new Map<Socket, PeerHandshake>();
  #closed = false;

  /** `server` must be listening. */
  constructor(options: PeerConnectorOptions) {
    this.#options = options;
    const bound = options.server.address() as { address: string; port: number };
    this.listening = { host: bound.address, port: bound.port };
    options.server.on("connection", (socket) => this.#onInbound(socket));
    options.server.on("error", (error) => {
      const message = `peer listener failed: ${error.message}`;
      options.log({ level: "error", event: "peer_listener_failed", message });
    });
  }

  /** Failed handshakes, by code. */
  get failures(): ReadonlyMap<string, number> {
    return this.#failures;
  }

  get unauthenticated(): number {
    return this.#awaitingFirstBytes.size + this.#handshaking.size;
  }

  dial({ address, peer }: DialTarget, channel: LinkChannel, done: (result: DialResult) => void): void {
    const localHost = this.#localHostFor(address);
    const target = {
      host: address.host,
      port: address.port,
      autoSelectFamily: false,
      ...(localHost === undefined ? {} : { localAddress: localHost, family: isIP(localHost) }),
    };
    const socket = dialTls(target, this.#options.secret);
    this.#startHandshake(socket, channel, (result) => {
      if (!result.ok) this.#recordFailure(result, formatHostAndPort(address), peer);
      done(toDialResult(result));
    });
  }

  /**
   * Enforces maxUnauthenticatedBytes; call it a few times per second. OpenSSL buffers up to 128 KiB of a
   * first message before validating it, and uses twice that much memory.
   */
  tick(): void {
    for (const [socket, handshake] of this.#handshaking)
      if (socket.bytesRead > this.#options.limits.maxUnauthenticatedBytes)
        handshake.abort("handshake is too large");
  }

  /** Destroys all connections that are not already closing. */
  close(): void {
    this.#closed = true;
    for (const waiter of this.#awaitingFirstBytes.values()) waiter.abort("this node is shutting down");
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
    if (this.unauthenticated >= limits.maxUnauthenticated) this.#evictUnauthenticated();
    const remote = socket.remoteAddress ?? "?";
    const waiter = new FirstBytesWaiter(socket, limits.firstByteMs, (result) => {
      this.#awaitingFirstBytes.delete(socket);
      if (result.ok) this.#acceptHandshake(socket, acceptPeerTls(socket, result.bytes, secret), remote);
      else this.#recordFailure(result, remote);
    });
    this.#awaitingFirstBytes.set(socket, waiter);
  }

  /** `secure` is the TLS socket that wraps `socket`. */
  #acceptHandshake(socket: Socket, secure: TLSSocket, remote: string): void {
    const handshake = this.#startHandshake(secure, undefined, (result) => {
      if (result.ok) this.#handshaking.delete(socket);
      else this.#recordFailure(result, remote);
    });
    this.#handshaking.set(socket, handshake);
    secure.once("close", () => this.#handshaking.delete(socket));
  }

  /**
   * Closes one unauthenticated connection. A real peer sends immediately and finishes in milliseconds, so
   * connections that have sent nothing go first, then the oldest.
   */
  #evictUnauthenticated(): void {
    const reason = "too many pending handshakes";
    for (const waiter of this.#awaitingFirstBytes.values()) return waiter.abort(reason);
    for (const [socket, handshake] of this.#handshaking) {
      this.#handshaking.delete(socket);
      return handshake.abort(reason);
    }
  }

  /** Never calls `done` synchronously. */
  #startHandshake(
    socket: TLSSocket,
    channel: LinkChannel | undefined,
    done: (result: HandshakeResult) => void,
  ): PeerHandshake {
    const { createHello, secret, limits, admit, release, onEstablished } = this.#options;
    const dialed = channel !== undefined;
    this.#sockets.add(socket);
    socket.on("close", () => this.#sockets.delete(socket));
    return new PeerHandshake(socket, {
      role: dialed ? "dialer" : "listener",
      channel,
      createHello,
      secret,
      timeoutMs: limits.handshakeMs,
      admit: (peerHello) => admit(peerHello, socket, dialed),
      done: (result) => {
        if (result.peerHello !== undefined) release(result.peerHello, socket);
        if (result.ok && !this.#closed) onEstablished(socket, result.peerHello, dialed, result.rest);
        done(result);
      },
    });
  }

  /** `expectedPeer` is the peer that an outbound connection was meant to reach. */
  #recordFailure(result: HandshakeFailure, remote: string, expectedPeer?: NodeId): void {
    if (this.#closed) return;
    const { code, reason, closedBy, peerHello } = result;
    this.#failures.set(code, (this.#failures.get(code) ?? 0) + 1);
    if (code === "secret" || code === "garbage") {
      const credential = code === "secret" ? "cluster_secret" : "none";
      this.#options.audit.authenticationFailed({ listener: "peer", remote, credential });
    }
    if (code === "protocol" && peerHello !== undefined) this.#options.onIncompatible(peerHello);
    const isRejected = code !== "closed" && code !== "timeout";
    const summary = !isRejected
      ? `cannot establish a connection with ${remote}`
      : closedBy === "local"
        ? `rejected a connection with ${remote}`
        : `${remote} rejected a connection with this node`;
    // Log an error if this process is one of the duplicates. If another node is duplicated, the registry logs
    // it after verifying that both processes are alive.
    const isSelfDuplicated =
      code === "duplicate_identity" && (closedBy === "remote" || peerHello?.nodeId === this.#options.self);
    this.#options.log({
      level: BENIGN_FAILURES.has(code) ? "debug" : isSelfDuplicated ? "error" : "warn",
      event: isRejected ? "peer_rejected" : "peer_unreachable",
      message: `${summary}: ${reason}`,
      ...(code === "protocol" && { action: INCOMPATIBLE_ACTION }),
      throttleBy: `${remote} ${code}`,
      remote,
      code,
      reason,
      peerId: peerHello?.nodeId ?? expectedPeer,
      // For a peer that has never connected, the hello is the only source of its name.
      ...(peerHello === undefined ? {} : { peer: peerHello.name }),
    });
  }
}

function toDialResult(result: HandshakeResult): DialResult {
  if (result.ok) return { kind: "connected", peer: result.peerHello.nodeId };
  switch (result.code) {
    case "self":
      return { kind: "self" };
    case "already_connected":
      return result.peerHello === undefined
        ? { kind: "failed" }
        : { kind: "already_connected", peer: result.peerHello.nodeId };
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
      return { kind: "rejected" };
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

class FirstBytesWaiter {
  readonly #socket: Socket;
  readonly #timer: NodeJS.Timeout;
  readonly #done: (result: FirstBytesResult) => void;
  #finished = false;

  constructor(socket: Socket, timeoutMs: number, done: (result: FirstBytesResult) => void) {
    this.#socket = socket;
    this.#done = done;
    // Data may have arrived while this process was busy. `setImmediate` lets it be read first.
    this.#timer = setTimeout(
      () => setImmediate(() => this.#fail("timeout", `nothing received within ${timeoutMs} ms`, "local")),
      timeoutMs,
    );
    socket.on("data", this.#onData);
    socket.on("error", this.#onError);
    socket.on("close", this.#onClose);
  }

  abort(reason: string): void {
    this.#fail("busy", reason, "local");
  }

  readonly #onData = (bytes: Uint8Array): void => {
    if (bytes[0] === TLS_FIRST_BYTE) this.#finish({ ok: true, bytes });
    else
      this.#fail("garbage", "not a DynamoKV peer (is another program connecting to the peer port?)", "local");
  };

  readonly #onError = (error: Error): void => this.#fail("closed", error.message, "remote");

  readonly #onClose = (): void =>
    this.#fail("closed", "connection closed before any data was received", "remote");

  #fail(code: HandshakeFailure["code"], reason: string, closedBy: HandshakeFailure["closedBy"]): void {
    if (this.#finished) return;
    this.#socket.destroy();
    this.#finish({ ok: false, code, reason, closedBy });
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
