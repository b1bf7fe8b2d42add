import { constants, createHmac, timingSafeEqual } from "node:crypto";
import type { Socket, TcpSocketConnectOpts } from "node:net";
import { connect, createSecureContext, type TLSSocket } from "node:tls";
import { MalformedBytes } from "../../core/codec/bytes.ts";
import type { HandshakeRefusal, HandshakeRole, Hello, LinkLane } from "../../core/rpc/handshake.ts";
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
  readonly lane: LinkLane | undefined;
  readonly helloFor: (lane: LinkLane) => OwnHello;
  readonly secret: ClusterSecret;
  readonly timeoutMs: number;
  /** Decides whether to admit an authenticated peer. A returned rejection is sent to the peer. */
  admit(theirs: Hello): HandshakeRefusal | undefined;
  done(result: HandshakeResult): void;
}

export interface OwnHello {
  readonly hello: Hello;
  /** encodeHello(hello): the exact bytes that are sent and that the proofs cover. */
  readonly body: Uint8Array;
}

export type HandshakeResult =
  | { readonly ok: true; readonly theirs: Hello; /** Frame bytes that followed the handshake. */ readonly rest: Uint8Array }
  | HandshakeFailure;

export interface HandshakeFailure {
  readonly ok: false;
  readonly code: exchange.RefusalCode | "garbage" | "timeout" | "closed";
  readonly reason: string;
  /** The side that ended the handshake. */
  readonly by: "us" | "them";
  /** The peer's hello, which may not have been authenticated. */
  readonly theirs?: Hello | undefined;
}

/** How long a rejected peer is given to read the reason. */
const LINGER_MS = 1_000;

export class PeerHandshake {
  readonly #socket: TLSSocket;
  readonly #options: HandshakeOptions;
  readonly #reader = new exchange.HandshakeReader();
  readonly #timer: NodeJS.Timeout;
  #mine: OwnHello | undefined;
  #theirs: OwnHello | undefined;
  #theirProof = false;
  #finished = false;

  constructor(socket: TLSSocket, options: HandshakeOptions) {
    this.#socket = socket;
    this.#options = options;
    const { timeoutMs } = options;
    this.#timer = setTimeout(() => this.#drop("timeout", `no handshake within ${timeoutMs} ms`), timeoutMs);
    socket.on("data", this.#onData);
    socket.on("error", this.#onError);
    socket.on("close", this.#onClose);
    socket.on("secureConnect", this.#onSecure);
  }

  /**
   * Aborts the handshake without notifying the remote side. If it has already finished, destroys the socket,
   * even if a rejection is still being sent.
   */
  turnAway(reason: string): void {
    if (this.#finished) this.#socket.destroy();
    else this.#drop("busy", reason);
  }

  /** Ends the handshake and sends the reason to the remote side. */
  refuse(refusal: HandshakeRefusal): void {
    if (this.#finished) return;
    this.#detach();
    lingeringClose(this.#socket, exchange.refusalMessage(refusal));
    this.#fail(refusal.code, refusal.reason, "us");
  }

  /** Only a dialer's socket emits this. */
  readonly #onSecure = (): void => {
    // Node.js has already checked both. Check again so that a misconfiguration cannot leak a hello.
    if (this.#socket.authorized && this.#socket.isSessionReused()) this.#sendHello(this.#options.lane!);
    else this.#drop("garbage", "the listener has not proven that it knows the cluster secret");
  };

  readonly #onData = (chunk: Uint8Array): void => {
    try {
      this.#reader.push(chunk);
      while (!this.#finished) {
        const message = this.#reader.next();
        if (message === undefined) return;
        this.#take(message);
      }
    } catch (error) {
      if (!(error instanceof MalformedBytes)) throw error;
      this.refuse({ code: "malformed", reason: error.message });
    }
  };

  readonly #onError = (error: Error): void => {
    this.#detach();
    this.#socket.destroy();
    const { code, reason, by } = tlsFailure(error);
    this.#fail(code, reason, by);
  };

  readonly #onClose = (): void => {
    this.#detach();
    this.#fail("closed", "the connection was closed during the handshake", "them");
  };

  #drop(code: "garbage" | "timeout" | "busy", reason: string): void {
    this.#detach();
    this.#socket.destroy();
    this.#fail(code, reason, "us");
  }

  #take(message: exchange.HandshakeMessage): void {
    switch (message.kind) {
      case "hello":
        return this.#takeHello(message.hello, message.body);
      case "proof":
        return this.#takeProof(message.keyId, message.mac);
      case "accept":
        if (this.#options.role !== "dialer" || !this.#theirProof)
          throw new MalformedBytes("accept out of turn");
        return this.#succeed();
      case "refusal":
        this.#detach();
        this.#socket.destroy();
        return this.#fail(message.refusal.code, message.refusal.reason, "them");
    }
  }

  #takeHello(hello: Hello, body: Uint8Array): void {
    if (this.#theirs !== undefined) throw new MalformedBytes("second hello");
    this.#theirs = { hello, body };
    const mine = this.#mine?.hello ?? this.#options.helloFor(hello.lane).hello;
    const refusal = exchange.mismatch(mine, hello);
    if (refusal !== undefined) return this.refuse(refusal);
    if (hello.lane !== mine.lane) throw new MalformedBytes("the listener answered for another lane");
    if (this.#mine !== undefined) return;
    this.#sendHello(hello.lane);
    this.#sendProof();
  }

  #sendHello(lane: LinkLane): void {
    this.#mine = this.#options.helloFor(lane);
    this.#socket.write(exchange.helloMessage(this.#mine.body));
  }

  #takeProof(keyId: number, mac: Uint8Array): void {
    if (this.#theirs === undefined || this.#theirProof) throw new MalformedBytes("proof out of turn");
    const { role, secret } = this.#options;
    const key = secret.verifying(keyId);
    const prover = role === "dialer" ? "listener" : "dialer";
    if (key === undefined || !timingSafeEqual(this.#proof(key.bytes, prover), mac)) {
      const detail = key === undefined ? `key ${keyId} is not known here` : `key ${keyId} holds other bytes`;
      return this.refuse({ code: "secret", reason: `cluster secret differs: ${detail}` });
    }
    this.#theirProof = true;
    const refusal = this.#options.admit(this.#theirs.hello);
    if (refusal !== undefined) return this.refuse(refusal);
    if (role === "dialer") return this.#sendProof();
    this.#socket.write(exchange.acceptMessage());
    this.#succeed();
  }

  #sendProof(): void {
    const key = this.#options.secret.current;
    this.#socket.write(exchange.proofMessage(key.id, this.#proof(key.bytes, this.#options.role)));
  }

  #proof(key: Uint8Array, prover: HandshakeRole): Uint8Array {
    const mine = this.#mine!.body;
    const theirs = this.#theirs!.body;
    const [dialer, listener] = this.#options.role === "dialer" ? [mine, theirs] : [theirs, mine];
    return createHmac("sha256", key)
      .update(exchange.proofInput(prover, dialer, listener))
      .digest();
  }

  #succeed(): void {
    if (this.#finished) return;
    this.#detach();
    this.#finished = true;
    this.#options.done({ ok: true, theirs: this.#theirs!.hello, rest: this.#reader.rest });
  }

  #fail(
    code: exchange.RefusalCode | "garbage" | "timeout" | "closed",
    reason: string,
    by: "us" | "them",
  ): void {
    if (this.#finished) return;
    this.#finished = true;
    this.#options.done({ ok: false, code, reason, by, theirs: this.#theirs?.hello });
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
export function lingeringClose(socket: Socket, lastWords: Uint8Array): void {
  const timer = setTimeout(() => socket.destroy(), LINGER_MS);
  socket.on("error", () => socket.destroy());
  socket.on("close", () => clearTimeout(timer));
  socket.resume();
  socket.end(lastWords);
}

// Peers use TLS 1.3 with a pre-shared key derived from the cluster secret, so there is no certificate to
// expire. Each connection also performs an ephemeral key exchange, which provides forward secrecy.
// Invariant: the pre-shared key is the only way to authenticate. No context has a certificate, and a dialer
// accepts none.
const LABEL = "dynamokv peer tls 1";
const IDENTITY = /^dkv1:(\d{1,3})$/;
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
    pskCallback: () => ({ identity: `dkv1:${secret.current.id}`, psk: keyFrom(secret.current.bytes) }),
    // Called only if the listener ignored the pre-shared key and presented a certificate.
    checkServerIdentity: () => new Error("it shows a certificate, and no peer has one"),
  });
  return socket.setNoDelay(true);
}

/** Wraps an inbound socket in TLS. `firstBytes` are the bytes already read from it. */
export function answerTls(socket: Socket, first: Uint8Array, secret: ClusterSecret): TLSSocket {
  socket.pause();
  socket.unshift(first);
  return acceptTls(socket, {
    secureContext,
    pskCallback: (_, identity) => {
      const key = secret.verifying(Number(IDENTITY.exec(identity)?.[1] ?? -1));
      return key === undefined ? null : keyFrom(key.bytes);
    },
  });
}

function keyFrom(secretKey: Uint8Array): Buffer {
  return createHmac("sha256", secretKey).update(LABEL).digest();
}

export interface TlsFailure {
  readonly code: "secret" | "garbage" | "closed";
  readonly reason: string;
  /** The side that ended the connection. */
  readonly by: "us" | "them";
}

/**
 * Suffixes of the OpenSSL error codes for a secret mismatch. The prefixes, and one alert, vary between
 * versions.
 */
const SECRET_DIFFERS = [
  ["ALERT_HANDSHAKE_FAILURE", "them", "the other node does not know the key that this one signs with"],
  ["ALERT_ILLEGAL_PARAMETER", "them", "the other node has a key with the same id and other bytes"],
  ["ALERT_DECRYPT_ERROR", "them", "the other node has a key with the same id and other bytes"],
  ["BINDER_DOES_NOT_VERIFY", "us", "the other side has a key with an id that is known here, and other bytes"],
  ["NO_SUITABLE_SIGNATURE_ALGORITHM", "us", "the other side has shown no key that is known here"],
] as const;

type SocketError = Error & { readonly code?: string };

/** Classifies an error that occurred before TLS was established. */
function tlsFailure(error: SocketError): TlsFailure {
  const { code = "" } = error;
  // Operating system error codes are a single word, such as ECONNRESET.
  if (/^E[A-Z]+$/.test(code)) return { code: "closed", reason: error.message, by: "them" };
  for (const [end, by, what] of SECRET_DIFFERS)
    if (code.endsWith(end)) return { code: "secret", reason: `cluster secret differs: ${what}`, by };
  return { code: "garbage", reason: `the other side is not a DynamoKV peer: ${plainText(error)}`, by: "us" };
}

/** Describes an error on an established TLS connection. */
export function linkFailure(error: SocketError): string {
  return error.code?.startsWith("ERR_SSL_") === true
    ? `bytes that are not of the peer: ${plainText(error)}`
    : error.message;
}

/** Derives the text from the error code, because OpenSSL's own messages include source file names. */
function plainText({ code = "", message }: SocketError): string {
  return code === "" ? message : code.replace("ERR_SSL_", "").toLowerCase().replaceAll("_", " ");
}
