import { constants, createHmac, timingSafeEqual } from "node:crypto";
import type { Socket, TcpSocketConnectOpts } from "node:net";
import { connect, createSecureContext, type TLSSocket } from "node:tls";
import { MalformedBytes } from "../../core/codec/bytes.ts";
import type { HandshakeRejection, HandshakeRole, Hello, LinkChannel } from "../../core/rpc/handshake.ts";
import * as exchange from "../../core/rpc/handshake.ts";
import { acceptTls } from "../../server/listener.ts";
import type { ClusterSecret } from "../secret.ts";

/**
 * Sets up TLS on a peer socket and runs the handshake protocol (node/core/rpc/handshake.ts) over it.
 *
 * The listener authenticates first, so that a dialer reserves a peer's slot only for a process that knows the
 * secret. Then the dialer authenticates, and the listener admits it.
 *
 * Invariant: `done` is called exactly once, synchronously with the last byte and with no event listeners left
 * on the socket. The socket's new owner attaches its own in the same event loop iteration, so no byte is
 * lost.
 */
export interface HandshakeOptions {
  readonly role: HandshakeRole;
  /**
   * The channel that a dialer opens. Undefined for a listener, which uses the channel that the dialer
   * requests.
   */
  readonly channel: LinkChannel | undefined;
  readonly createHello: (channel: LinkChannel) => OwnHello;
  readonly secret: ClusterSecret;
  readonly timeoutMs: number;
  /** Decides whether to admit an authenticated peer. A returned rejection is sent to the peer. */
  admit(peerHello: Hello): HandshakeRejection | undefined;
  done(result: HandshakeResult): void;
}

export interface OwnHello {
  readonly hello: Hello;
  /** encodeHello(hello): the exact bytes that are sent and that the proofs cover. */
  readonly body: Uint8Array;
}

export type HandshakeResult =
  | {
      readonly ok: true;
      readonly peerHello: Hello;
      /** Frame bytes that followed the handshake. */ readonly rest: Uint8Array;
    }
  | HandshakeFailure;

export interface HandshakeFailure {
  readonly ok: false;
  readonly code: exchange.RejectionCode | "garbage" | "timeout" | "closed";
  readonly reason: string;
  /** The side that ended the handshake. */
  readonly closedBy: "local" | "remote";
  /** The peer's hello, which may not have been authenticated. */
  readonly peerHello?: Hello | undefined;
}

/** How long a rejected peer is given to read the reason. */
const LINGER_MS = 1_000;

export class PeerHandshake {
  readonly #socket: TLSSocket;
  readonly #options: HandshakeOptions;
  readonly #reader = new exchange.HandshakeReader();
  readonly #timer: NodeJS.Timeout;
  #ownHello: OwnHello | undefined;
  #peerHello: OwnHello | undefined;
  #isPeerAuthenticated = false;
  #finished = false;

  constructor(socket: TLSSocket, options: HandshakeOptions) {
    this.#socket = socket;
    this.#options = options;
    const { timeoutMs } = options;
    this.#timer = setTimeout(
      () => this.#drop("timeout", `handshake timed out after ${timeoutMs} ms`),
      timeoutMs,
    );
    socket.on("data", this.#onData);
    socket.on("error", this.#onError);
    socket.on("close", this.#onClose);
    socket.on("secureConnect", this.#onSecure);
  }

  /**
   * Aborts the handshake without notifying the remote side. If it has already finished, destroys the socket,
   * even if a rejection is still being sent.
   */
  abort(reason: string): void {
    if (this.#finished) this.#socket.destroy();
    else this.#drop("busy", reason);
  }

  /** Ends the handshake and sends the reason to the remote side. */
  reject(rejection: HandshakeRejection): void {
    if (this.#finished) return;
    this.#detach();
    lingeringClose(this.#socket, exchange.rejectionMessage(rejection));
    this.#fail(rejection.code, rejection.reason, "local");
  }

  /** Only a dialer's socket emits this. */
  readonly #onSecure = (): void => {
    // Node.js has already checked both. Check again so that a misconfiguration cannot leak a hello.
    if (this.#socket.authorized && this.#socket.isSessionReused()) this.#sendHello(this.#options.channel!);
    else this.#drop("garbage", "the listener did not prove knowledge of the cluster secret");
  };

  readonly #onData = (chunk: Uint8Array): void => {
    try {
      this.#reader.push(chunk);
      while (!this.#finished) {
        const message = this.#reader.next();
        if (message === undefined) return;
        this.#handleMessage(message);
      }
    } catch (error) {
      if (!(error instanceof MalformedBytes)) throw error;
      this.reject({ code: "malformed", reason: error.message });
    }
  };

  readonly #onError = (error: Error): void => {
    this.#detach();
    this.#socket.destroy();
    const { code, reason, closedBy } = classifyTlsError(error);
    this.#fail(code, reason, closedBy);
  };

  readonly #onClose = (): void => {
    this.#detach();
    this.#fail("closed", "connection closed during the handshake", "remote");
  };

  #drop(code: "garbage" | "timeout" | "busy", reason: string): void {
    this.#detach();
    this.#socket.destroy();
    this.#fail(code, reason, "local");
  }

  #handleMessage(message: exchange.HandshakeMessage): void {
    switch (message.kind) {
      case "hello":
        return this.#handleHello(message.hello, message.body);
      case "proof":
        return this.#handleProof(message.keyId, message.mac);
      case "accept":
        if (this.#options.role !== "dialer" || !this.#isPeerAuthenticated)
          throw new MalformedBytes("unexpected accept message");
        return this.#succeed();
      case "rejection":
        this.#detach();
        this.#socket.destroy();
        return this.#fail(message.rejection.code, message.rejection.reason, "remote");
    }
  }

  #handleHello(hello: Hello, body: Uint8Array): void {
    if (this.#peerHello !== undefined) throw new MalformedBytes("duplicate hello");
    this.#peerHello = { hello, body };
    const ownHello = this.#ownHello?.hello ?? this.#options.createHello(hello.channel).hello;
    const rejection = exchange.findMismatch(ownHello, hello);
    if (rejection !== undefined) return this.reject(rejection);
    if (hello.channel !== ownHello.channel)
      throw new MalformedBytes("the listener responded for a different channel");
    if (this.#ownHello !== undefined) return;
    this.#sendHello(hello.channel);
    this.#sendProof();
  }

  #sendHello(channel: LinkChannel): void {
    this.#ownHello = this.#options.createHello(channel);
    this.#socket.write(exchange.helloMessage(this.#ownHello.body));
  }

  #handleProof(keyId: number, mac: Uint8Array): void {
    if (this.#peerHello === undefined || this.#isPeerAuthenticated)
      throw new MalformedBytes("unexpected proof message");
    const { role, secret } = this.#options;
    const key = secret.verificationKey(keyId);
    const prover = role === "dialer" ? "listener" : "dialer";
    if (key === undefined || !timingSafeEqual(this.#proof(key.bytes, prover), mac)) {
      const detail = key === undefined ? `unknown key ${keyId}` : `key ${keyId} has a different value`;
      return this.reject({ code: "secret", reason: `cluster secret mismatch: ${detail}` });
    }
    this.#isPeerAuthenticated = true;
    const rejection = this.#options.admit(this.#peerHello.hello);
    if (rejection !== undefined) return this.reject(rejection);
    if (role === "dialer") return this.#sendProof();
    this.#socket.write(exchange.acceptMessage());
    this.#succeed();
  }

  #sendProof(): void {
    const key = this.#options.secret.current;
    this.#socket.write(exchange.proofMessage(key.id, this.#proof(key.bytes, this.#options.role)));
  }

  #proof(key: Uint8Array, prover: HandshakeRole): Uint8Array {
    const ownBody = this.#ownHello!.body;
    const peerBody = this.#peerHello!.body;
    const [dialer, listener] = this.#options.role === "dialer" ? [ownBody, peerBody] : [peerBody, ownBody];
    return createHmac("sha256", key)
      .update(exchange.proofInput(prover, dialer, listener))
      .digest();
  }

  #succeed(): void {
    if (this.#finished) return;
    this.#detach();
    this.#finished = true;
    this.#options.done({ ok: true, peerHello: this.#peerHello!.hello, rest: this.#reader.rest });
  }

  #fail(
    code: exchange.RejectionCode | "garbage" | "timeout" | "closed",
    reason: string,
    closedBy: "local" | "remote",
  ): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#options.done({ ok: false, code, reason, closedBy, peerHello: this.#peerHello?.hello });
  }

  #detach(): void {
    clearTimeout(this.#timer);
    this.#socket.off("data", this.#onData);
    this.#socket.off("error", this.#onError);
    this.#socket.off("close", this.#onClose);
    this.#socket.off("secureConnect", this.#onSecure);
  }
}

/**
 * Sends a final message and closes the socket, discarding further input until then. Closing with unread data
 * would reset the connection, and the final message could be lost.
 */
export function lingeringClose(socket: Socket, finalMessage: Uint8Array): void {
  const timer = setTimeout(() => socket.destroy(), LINGER_MS);
  socket.on("error", () => socket.destroy());
  socket.on("close", () => clearTimeout(timer));
  socket.resume();
  socket.end(finalMessage);
}

// Peers use TLS 1.3 with a pre-shared key derived from the cluster secret, so there is no certificate to
// expire. Each connection also performs an ephemeral key exchange, which provides forward secrecy.
// Invariant: the pre-shared key is the only way to authenticate. No context has a certificate, and a dialer
// accepts none.
const PSK_LABEL = "dynamokv peer tls 1";
const PSK_IDENTITY = /^dkv1:(\d{1,3})$/;
/** The first byte of every TLS connection: the content type of a handshake record. */
export const TLS_FIRST_BYTE = 0x16;

const secureContext = createSecureContext({
  minVersion: "TLSv1.3",
  maxVersion: "TLSv1.3",
  ciphers: "TLS_AES_128_GCM_SHA256",
  ecdhCurve: "X25519",
  // Without this, Node.js trusts all public CAs.
  ca: [],
  // Some OpenSSL versions fail to resume sessions when pre-shared keys are in use (openssl#7433, #15951).
  secureOptions: constants.SSL_OP_NO_TICKET,
});

/**
 * Opens a TLS connection to a peer. The caller must not write until `secureConnect`, which is emitted once
 * the listener has proven that it knows the secret.
 */
export function dialTls(target: TcpSocketConnectOpts, secret: ClusterSecret): TLSSocket {
  const socket = connect({
    ...target,
    secureContext,
    pskCallback: () => ({ identity: `dkv1:${secret.current.id}`, psk: derivePsk(secret.current.bytes) }),
    // Called only if the listener ignored the pre-shared key and presented a certificate.
    checkServerIdentity: () => new Error("the server presented a certificate, which peers never do"),
  });
  return socket.setNoDelay(true);
}

/** Wraps an inbound socket in TLS. `firstBytes` are the bytes already read from it. */
export function acceptPeerTls(socket: Socket, firstBytes: Uint8Array, secret: ClusterSecret): TLSSocket {
  socket.pause();
  socket.unshift(firstBytes);
  return acceptTls(socket, {
    secureContext,
    pskCallback: (_, identity) => {
      const key = secret.verificationKey(Number(PSK_IDENTITY.exec(identity)?.[1] ?? -1));
      return key === undefined ? null : derivePsk(key.bytes);
    },
  });
}

function derivePsk(secretKey: Uint8Array): Buffer {
  return createHmac("sha256", secretKey).update(PSK_LABEL).digest();
}

export interface TlsFailure {
  readonly code: "secret" | "garbage" | "closed";
  readonly reason: string;
  /** The side that ended the connection. */
  readonly closedBy: "local" | "remote";
}

/**
 * Suffixes of the OpenSSL error codes for a secret mismatch. The prefixes, and one alert, vary between
 * versions.
 */
const SECRET_MISMATCH_ERRORS = [
  ["ALERT_HANDSHAKE_FAILURE", "remote", "the remote node does not know this node's signing key"],
  ["ALERT_ILLEGAL_PARAMETER", "remote", "the remote node has a different key with the same ID"],
  ["ALERT_DECRYPT_ERROR", "remote", "the remote node has a different key with the same ID"],
  ["BINDER_DOES_NOT_VERIFY", "local", "the remote side used a known key ID with a different key"],
  ["NO_SUITABLE_SIGNATURE_ALGORITHM", "local", "the remote side offered no known key"],
] as const;

type SocketError = Error & { readonly code?: string };

/** Classifies an error that occurred before TLS was established. */
function classifyTlsError(error: SocketError): TlsFailure {
  const { code = "" } = error;
  // Operating system error codes are a single word, such as ECONNRESET.
  if (/^E[A-Z]+$/.test(code)) return { code: "closed", reason: error.message, closedBy: "remote" };
  for (const [suffix, closedBy, detail] of SECRET_MISMATCH_ERRORS)
    if (code.endsWith(suffix))
      return { code: "secret", reason: `cluster secret mismatch: ${detail}`, closedBy };
  return {
    code: "garbage",
    reason: `the remote side is not a DynamoKV peer: ${describeOpenSslError(error)}`,
    closedBy: "local",
  };
}

/** Describes an error on an established TLS connection. */
export function describeLinkError(error: SocketError): string {
  return error.code?.startsWith("ERR_SSL_") === true
    ? `invalid TLS data on the connection: ${describeOpenSslError(error)}`
    : error.message;
}

/** Derives the text from the error code, because OpenSSL's own messages include source file names. */
function describeOpenSslError({ code = "", message }: SocketError): string {
  return code === "" ? message : code.replace("ERR_SSL_", "").toLowerCase().replaceAll("_", " ");
}
