import { constants, createHmac, timingSafeEqual } from "node:crypto";
import type { Socket, TcpSocketConnectOpts } from "node:net";
import { connect, createSecureContext, type TLSSocket } from "node:tls";
import { MalformedBytes } from "../../core/codec/bytes.ts";
import type { HandshakeRefusal, HandshakeRole, Hello, LinkLane } from "../../core/rpc/handshake.ts";
import * as exchange from "../../core/rpc/handshake.ts";
import { acceptTls } from "../../server/listener.ts";
import type { ClusterSecret } from "../secret.ts";

/**
 * Runs the opening exchange (node/core/rpc/handshake.ts) on one socket, inside TLS (handshake.ts).
 * Intuition: the listener proves itself first. So a dialer reserves a peer's place only for a process that
 * knows the secret. Then the dialer proves itself, and the listener admits it.
 * Invariant: `done` is called exactly once, synchronously with the last byte, with no listener left on the
 * socket. The new owner of the socket attaches its own listeners in the same turn, and loses no byte.
 */
export interface HandshakeOptions {
  readonly role: HandshakeRole;
  /** The lane that a dialer opens. A listener has none: it answers for the lane that it is asked for. */
  readonly lane: LinkLane | undefined;
  readonly helloFor: (lane: LinkLane) => OwnHello;
  readonly secret: ClusterSecret;
  readonly timeoutMs: number;
  /** The peer has proven itself: is there a place for it? If this returns a refusal, the peer is told. */
  admit(theirs: Hello): HandshakeRefusal | undefined;
  done(result: HandshakeResult): void;
}

export interface OwnHello {
  readonly hello: Hello;
  /** encodeHello(hello): exactly the bytes that are sent, and that the proofs cover. */
  readonly body: Uint8Array;
}

export type HandshakeResult =
  | { readonly ok: true; readonly theirs: Hello; /** First bytes of frames. */ readonly rest: Uint8Array }
  | HandshakeFailure;

export interface HandshakeFailure {
  readonly ok: false;
  readonly code: exchange.RefusalCode | "garbage" | "timeout" | "closed";
  readonly reason: string;
  /** The side that ended it. */
  readonly by: "us" | "them";
  /** What the peer says that it is. It may not have proven it. */
  readonly theirs?: Hello | undefined;
}

/** The time that a refused peer has to read the reason. */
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
   * Ends the handshake at once, and tells the other side nothing. If it has already ended, cuts the
   * connection, even if a refusal is still on its way.
   */
  turnAway(reason: string): void {
    if (this.#finished) this.#socket.destroy();
    else this.#drop("busy", reason);
  }

  /** Ends the handshake for a reason of this node, and tells the other side that reason. */
  refuse(refusal: HandshakeRefusal): void {
    if (this.#finished) return;
    this.#detach();
    lingeringClose(this.#socket, exchange.refusalMessage(refusal));
    this.#fail(refusal.code, refusal.reason, "us");
  }

  /** Only a dialer's socket emits this. */
  readonly #onSecure = (): void => {
    // Node has checked both already. A hello must not reach a stranger, should it ever be set up wrongly.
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
 * Sends last words and closes. Until then, it reads and drops what the other side still sends. A close with
 * unread bytes would reset the connection, and the last words could be lost.
 */
export function lingeringClose(socket: Socket, lastWords: Uint8Array): void {
  const timer = setTimeout(() => socket.destroy(), LINGER_MS);
  socket.on("error", () => socket.destroy());
  socket.on("close", () => clearTimeout(timer));
  socket.resume();
  socket.end(lastWords);
}

/**
 * TLS 1.3 between peers. The key is made from the cluster secret, so there is no certificate that could
 * expire. Each connection also exchanges a key of its own: who learns the secret later cannot read what was
 * recorded before.
 * Invariant: there is no other way to prove oneself. No context has a certificate, and a dialer accepts none.
 */
const LABEL = "dynamokv peer tls 1";
const IDENTITY = /^dkv1:(\d{1,3})$/;
/** The first byte of every TLS connection: the type of a record with handshake messages. */
export const TLS_FIRST_BYTE = 0x16;

const secureContext = createSecureContext({
  minVersion: "TLSv1.3",
  maxVersion: "TLSv1.3",
  ciphers: "TLS_AES_128_GCM_SHA256",
  ecdhCurve: "X25519",
  // Without this, Node trusts every public certificate.
  ca: [],
  // Some versions of OpenSSL fail to resume sessions beside such keys (openssl#7433, #15951).
  secureOptions: constants.SSL_OP_NO_TICKET,
});

/**
 * `secureConnect` is emitted when the listener has proven that it knows the secret. A caller must not write
 * before.
 */
export function dialTls(target: TcpSocketConnectOpts, secret: ClusterSecret): TLSSocket {
  const socket = connect({
    ...target,
    secureContext,
    pskCallback: () => ({ identity: `dkv1:${secret.current.id}`, psk: keyFrom(secret.current.bytes) }),
    // Only called if the listener has ignored the key and shows a certificate.
    checkServerIdentity: () => new Error("it shows a certificate, and no peer has one"),
  });
  return socket.setNoDelay(true);
}

/** Takes the connection over. `first` are the bytes that were already read from it. */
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
  /** The side that ended it. */
  readonly by: "us" | "them";
}

/** Ends of the codes that OpenSSL gives. Its versions differ in their beginnings, and in one alert. */
const SECRET_DIFFERS = [
  ["ALERT_HANDSHAKE_FAILURE", "them", "the other node does not know the key that this one signs with"],
  ["ALERT_ILLEGAL_PARAMETER", "them", "the other node has a key with the same id and other bytes"],
  ["ALERT_DECRYPT_ERROR", "them", "the other node has a key with the same id and other bytes"],
  ["BINDER_DOES_NOT_VERIFY", "us", "the other side has a key with an id that is known here, and other bytes"],
  ["NO_SUITABLE_SIGNATURE_ALGORITHM", "us", "the other side has shown no key that is known here"],
] as const;

type SocketError = Error & { readonly code?: string };

/** Why a connection failed before it was secure. */
function tlsFailure(error: SocketError): TlsFailure {
  const { code = "" } = error;
  // The operating system's errors have one word, such as ECONNRESET.
  if (/^E[A-Z]+$/.test(code)) return { code: "closed", reason: error.message, by: "them" };
  for (const [end, by, what] of SECRET_DIFFERS)
    if (code.endsWith(end)) return { code: "secret", reason: `cluster secret differs: ${what}`, by };
  return { code: "garbage", reason: `the other side is not a DynamoKV peer: ${plainText(error)}`, by: "us" };
}

/** Why a secure connection failed. */
export function linkFailure(error: SocketError): string {
  return error.code?.startsWith("ERR_SSL_") === true
    ? `bytes that are not of the peer: ${plainText(error)}`
    : error.message;
}

/** OpenSSL's own messages have its source files in them. */
function plainText({ code = "", message }: SocketError): string {
  return code === "" ? message : code.replace("ERR_SSL_", "").toLowerCase().replaceAll("_", " ");
}
