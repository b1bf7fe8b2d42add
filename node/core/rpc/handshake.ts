import { ByteReader, ByteWriter, decodeUtf8, MalformedBytes } from "../codec/bytes.ts";
import { isNodeName, type NodeId, parseNodeId } from "../node-id.ts";

/**
 * The handshake that opens a peer connection. Each message is: magic DB 4B 56 · type letter · u16 length ·
 * body.
 *
 *     dialer → H(ello)      listener → H(ello) P(roof)
 *     dialer → P(roof)      listener → A(ccept), then frames
 *
 * Either side may send R(eject) instead of its next message and close the connection. A proof is an
 * HMAC-SHA-256 keyed with the cluster secret. It covers a direction label and both hellos, including their
 * nonces, so it cannot be replayed or reflected and any tampering with a hello is detected. The handshake
 * runs inside TLS, where it identifies the node at the other end and adds a second layer of authentication.
 */

/**
 * A node's self-description, sent before it is authenticated. It is encoded as tagged fields (u8 tag · u16
 * length · value). Readers skip unknown tags, so newer nodes can add fields, for example during a rolling
 * upgrade.
 *
 * Invariant: an unauthenticated peer can send at most MAX_HELLO_BYTES, and a hello is either decoded
 * completely or rejected.
 */
export interface Hello {
  /** The inclusive range of link protocol versions that this node supports, 0–65535. */
  readonly minProtocol: number;
  readonly maxProtocol: number;
  /** A u32 bit set of optional features. A feature is used only if both sides have it. */
  readonly features: number;
  /** Empty while the node has no ring. */
  readonly clusterId: string;
  readonly nodeId: NodeId;
  readonly name: string;
  /**
   * Random per process start, to distinguish a restarted node from a second process with the same identity.
   */
  readonly incarnation: string;
  readonly zone: string;
  /** The advertised host:port of its peer listener. */
  readonly address: string;
  /** The host:port of its client listener, for the routing table that clients fetch. May be empty. */
  readonly clientAddress: string;
  readonly version: string;
  readonly authMethod: string;
  /** 16–64 random bytes, fresh for each connection. */
  readonly nonce: Uint8Array;
  /** The "foreground" channel also carries control messages. */
  readonly channel: LinkChannel;
  /** The largest message that the node accepts on this connection. */
  readonly maxMessageBytes: number;
}

export type LinkChannel = "foreground" | "bulk";

/**
 * Increment this with any change to the bytes or the meaning of a message or of a record. Keep speaking the earlier versions
 * down to OLDEST_PROTOCOL_VERSION, so that a cluster can be upgraded one node at a time.
 */
export const PROTOCOL_VERSION = 8;
/** The oldest protocol of a version that nodes roll from. node/migrations/protocols.ts lists what it lacks. */
export const OLDEST_PROTOCOL_VERSION = 5;
export const AUTH_HMAC_SHA256 = "hmac-sha256";
const MAX_HELLO_BYTES = 4096;
const MIN_NONCE_BYTES = 16;
const MAX_NONCE_BYTES = 64;
const MAX_TEXT_BYTES = 512;
const utf8 = new TextEncoder();

const TAG = {
  protocol: 1,
  features: 2,
  clusterId: 3,
  nodeId: 4,
  incarnation: 5,
  zone: 6,
  address: 7,
  version: 8,
  authMethod: 9,
  nonce: 10,
  channel: 11,
  maxMessageBytes: 12,
  clientAddress: 13,
  name: 14,
} as const;

/** Builds a hello with this release's protocol versions and features. */
export function currentHello(fields: Omit<Hello, "minProtocol" | "maxProtocol" | "features">): {
  hello: Hello;
  body: Uint8Array;
} {
  const hello = {
    ...fields,
    minProtocol: OLDEST_PROTOCOL_VERSION,
    maxProtocol: PROTOCOL_VERSION,
    features: 0,
  };
  return { hello, body: encodeHello(hello) };
}

/** Throws a RangeError if a field is too long, which means that this node is misconfigured. */
export function encodeHello(hello: Hello): Uint8Array {
  const writer = new ByteWriter(512);
  writeField(writer, TAG.protocol, [...u16(hello.minProtocol), ...u16(hello.maxProtocol)]);
  writeField(writer, TAG.features, u32(hello.features));
  writeText(writer, TAG.clusterId, hello.clusterId);
  writeText(writer, TAG.nodeId, hello.nodeId);
  writeText(writer, TAG.incarnation, hello.incarnation);
  writeText(writer, TAG.zone, hello.zone);
  writeText(writer, TAG.address, hello.address);
  writeText(writer, TAG.version, hello.version);
  writeText(writer, TAG.authMethod, hello.authMethod);
  writeField(writer, TAG.nonce, hello.nonce);
  writeField(writer, TAG.channel, [hello.channel === "bulk" ? 1 : 0]);
  writeField(writer, TAG.maxMessageBytes, u32(hello.maxMessageBytes));
  writeText(writer, TAG.clientAddress, hello.clientAddress);
  writeText(writer, TAG.name, hello.name);
  if (writer.length > MAX_HELLO_BYTES)
    throw new RangeError(`hello of ${writer.length} bytes exceeds ${MAX_HELLO_BYTES}`);
  return writer.finish();
}

/** Throws MalformedBytes. The nonce is a view into `bytes`. */
export function decodeHello(bytes: Uint8Array): Hello {
  const fields = readFields(bytes);
  const protocol = new ByteReader(requireField(fields, TAG.protocol, "protocol"));
  const nonce = requireField(fields, TAG.nonce, "nonce");
  if (nonce.length < MIN_NONCE_BYTES || nonce.length > MAX_NONCE_BYTES) {
    throw new MalformedBytes(`invalid nonce length: ${nonce.length} bytes`);
  }
  const hello: Hello = {
    minProtocol: readU16(protocol),
    maxProtocol: readU16(protocol),
    features: optionalU32(fields, TAG.features),
    clusterId: optionalText(fields, TAG.clusterId),
    nodeId: nodeId(decodeText(requireField(fields, TAG.nodeId, "node ID"), TAG.nodeId)),
    name: decodeText(requireField(fields, TAG.name, "name"), TAG.name),
    incarnation: decodeText(requireField(fields, TAG.incarnation, "incarnation"), TAG.incarnation),
    zone: optionalText(fields, TAG.zone),
    address: optionalText(fields, TAG.address),
    clientAddress: optionalText(fields, TAG.clientAddress),
    version: optionalText(fields, TAG.version),
    authMethod: decodeText(requireField(fields, TAG.authMethod, "auth method"), TAG.authMethod),
    nonce,
    channel: decodeChannel(requireField(fields, TAG.channel, "channel")),
    maxMessageBytes: new ByteReader(requireField(fields, TAG.maxMessageBytes, "message limit")).u32(),
  };
  if (hello.minProtocol > hello.maxProtocol)
    throw new MalformedBytes("invalid protocol range: minimum exceeds maximum");
  if (!isNodeName(hello.name)) throw new MalformedBytes("node name is malformed");
  if (hello.incarnation === "") throw new MalformedBytes("incarnation is empty");
  if (hello.maxMessageBytes === 0) throw new MalformedBytes("message limit is zero");
  return hello;
}

function readFields(bytes: Uint8Array): Map<number, Uint8Array> {
  if (bytes.length > MAX_HELLO_BYTES) throw new MalformedBytes(`hello too large: ${bytes.length} bytes`);
  const reader = new ByteReader(bytes);
  const fields = new Map<number, Uint8Array>();
  while (reader.remaining > 0) {
    const tag = reader.u8();
    const value = reader.raw(readU16(reader));
    if (fields.has(tag)) throw new MalformedBytes(`duplicate hello field ${tag}`);
    fields.set(tag, value);
  }
  return fields;
}

function requireField(fields: Map<number, Uint8Array>, tag: number, name: string): Uint8Array {
  const value = fields.get(tag);
  if (value === undefined) throw new MalformedBytes(`hello is missing the ${name} field`);
  return value;
}

function optionalText(fields: Map<number, Uint8Array>, tag: number): string {
  const value = fields.get(tag);
  return value === undefined ? "" : decodeText(value, tag);
}

function optionalU32(fields: Map<number, Uint8Array>, tag: number): number {
  const value = fields.get(tag);
  return value === undefined ? 0 : new ByteReader(value).u32();
}

function decodeText(value: Uint8Array, tag: number): string {
  if (value.length > MAX_TEXT_BYTES)
    throw new MalformedBytes(`hello field ${tag} too large: ${value.length} bytes`);
  return decodeUtf8(value);
}

function nodeId(value: string): NodeId {
  try {
    return parseNodeId(value);
  } catch {
    throw new MalformedBytes("node ID is not a UUID");
  }
}

function decodeChannel(value: Uint8Array): LinkChannel {
  const code = new ByteReader(value).u8();
  if (code > 1) throw new MalformedBytes(`unknown channel ${code}`);
  return code === 1 ? "bulk" : "foreground";
}

function writeField(writer: ByteWriter, tag: number, value: ArrayLike<number>): void {
  writer
    .u8(tag)
    .u8(value.length >>> 8)
    .u8(value.length);
  writer.raw(Uint8Array.from(value));
}

function writeText(writer: ByteWriter, tag: number, value: string): void {
  const bytes = utf8.encode(value);
  if (bytes.length > MAX_TEXT_BYTES)
    throw new RangeError(`hello field ${tag} too large: ${bytes.length} bytes`);
  writeField(writer, tag, bytes);
}

function u16(value: number): number[] {
  return [value >>> 8, value & 0xff];
}

function u32(value: number): number[] {
  return [value >>> 24, (value >>> 16) & 0xff, (value >>> 8) & 0xff, value & 0xff];
}

function readU16(reader: ByteReader): number {
  return reader.u8() * 256 + reader.u8();
}

export type HandshakeMessage =
  | { readonly kind: "hello"; readonly hello: Hello; readonly body: Uint8Array }
  | { readonly kind: "proof"; readonly keyId: number; readonly mac: Uint8Array }
  | { readonly kind: "accept" }
  | { readonly kind: "rejection"; readonly rejection: HandshakeRejection };

export type HandshakeRole = "dialer" | "listener";

export interface HandshakeRejection {
  readonly code: RejectionCode;
  /** A human-readable explanation for the other side's log. */
  readonly reason: string;
}

const REJECTION_CODES = [
  "malformed",
  "protocol",
  "cluster",
  "secret",
  "auth_method",
  "self",
  "duplicate_identity",
  "already_connected",
  "no_session",
  "busy",
] as const;

/** "other" stands for an unknown code from a newer peer. */
export type RejectionCode = (typeof REJECTION_CODES)[number] | "other";

const MAGIC = [0xdb, 0x4b, 0x56] as const;
const LETTER = { hello: 0x48, proof: 0x50, accept: 0x41, rejection: 0x52 } as const;
const HEADER_BYTES = 6;
const MAC_BYTES = 32;
const MAX_REASON_BYTES = 1024;

/** `body` is the result of `encodeHello`: exactly the bytes that the proofs cover. */
export function helloMessage(body: Uint8Array): Uint8Array {
  return encodeMessage(LETTER.hello, body);
}

/** `mac` is the 32-byte HMAC-SHA-256 of `proofInput`, computed with the key `keyId` (0–255). */
export function proofMessage(keyId: number, mac: Uint8Array): Uint8Array {
  return encodeMessage(LETTER.proof, new ByteWriter(1 + MAC_BYTES).u8(keyId).raw(mac).finish());
}

export function acceptMessage(): Uint8Array {
  return encodeMessage(LETTER.accept, new Uint8Array(0));
}

export function rejectionMessage(rejection: HandshakeRejection): Uint8Array {
  return encodeMessage(
    LETTER.rejection,
    new ByteWriter(128).text(rejection.code).text(rejection.reason.slice(0, 256)).finish(),
  );
}

/** The bytes that `prover` must authenticate: a direction label, then both hellos, length-prefixed. */
export function proofInput(
  prover: HandshakeRole,
  dialerHello: Uint8Array,
  listenerHello: Uint8Array,
): Uint8Array {
  return new ByteWriter(64 + dialerHello.length + listenerHello.length)
    .text(`dynamokv peer proof 1: ${prover}`)
    .bytes(dialerHello)
    .bytes(listenerHello)
    .finish();
}

/** Returns a rejection if the two hellos are incompatible. Its text addresses the other node as "you". */
export function findMismatch(local: Hello, remote: Hello): HandshakeRejection | undefined {
  if (local.maxProtocol < remote.minProtocol || remote.maxProtocol < local.minProtocol) {
    const action =
      remote.maxProtocol < local.minProtocol ? "upgrade your node" : "this node must be upgraded";
    const reason = `no common protocol version: this node supports ${formatProtocolRange(local)}, you support ${formatProtocolRange(remote)}; ${action}`;
    return { code: "protocol", reason };
  }
  if (clustersDiffer(local.clusterId, remote.clusterId)) {
    const reason = `cluster mismatch: this node belongs to ${local.clusterId}, you belong to ${remote.clusterId}`;
    return { code: "cluster", reason };
  }
  if (local.nodeId === remote.nodeId) {
    return local.incarnation === remote.incarnation
      ? { code: "self", reason: "this address points to your own node" }
      : {
          code: "duplicate_identity",
          reason: `another running process is already using node ID ${local.nodeId}`,
        };
  }
  if (local.authMethod !== remote.authMethod) {
    const reason = `authentication method mismatch: this node uses ${local.authMethod}, you use ${remote.authMethod}`;
    return { code: "auth_method", reason };
  }
  return undefined;
}

/** A node with an empty cluster ID has no ring yet, and may connect to any cluster in order to join it. */
export function clustersDiffer(local: string, remote: string): boolean {
  return local !== "" && remote !== "" && local !== remote;
}

function formatProtocolRange(hello: Hello): string {
  return hello.minProtocol === hello.maxProtocol
    ? String(hello.maxProtocol)
    : `${hello.minProtocol}–${hello.maxProtocol}`;
}

function encodeMessage(letter: number, body: Uint8Array): Uint8Array {
  const writer = new ByteWriter(HEADER_BYTES + body.length);
  for (const byte of MAGIC) writer.u8(byte);
  return writer
    .u8(letter)
    .u8(body.length >>> 8)
    .u8(body.length)
    .raw(body)
    .finish();
}

/** Parses handshake messages from a byte stream. Any frames after the last message remain in `rest`. */
export class HandshakeReader {
  #bytes: Uint8Array = new Uint8Array(0);

  push(chunk: Uint8Array): void {
    if (this.#bytes.length === 0) {
      this.#bytes = chunk;
      return;
    }
    const joined = new Uint8Array(this.#bytes.length + chunk.length);
    joined.set(this.#bytes);
    joined.set(chunk, this.#bytes.length);
    this.#bytes = joined;
  }

  get rest(): Uint8Array {
    return this.#bytes;
  }

  /** Returns the next message, or undefined if it is incomplete. Throws MalformedBytes on invalid input. */
  next(): HandshakeMessage | undefined {
    const bytes = this.#bytes;
    for (let i = 0; i < MAGIC.length && i < bytes.length; i++) {
      if (bytes[i] !== MAGIC[i]) throw new MalformedBytes("not a DynamoKV handshake");
    }
    if (bytes.length < HEADER_BYTES) return undefined;
    const length = bytes[4]! * 256 + bytes[5]!;
    if (length > MAX_HELLO_BYTES) throw new MalformedBytes(`handshake message too large: ${length} bytes`);
    if (bytes.length < HEADER_BYTES + length) return undefined;
    this.#bytes = bytes.subarray(HEADER_BYTES + length);
    return decode(bytes[3]!, bytes.subarray(HEADER_BYTES, HEADER_BYTES + length));
  }
}

function decode(letter: number, body: Uint8Array): HandshakeMessage {
  switch (letter) {
    case LETTER.hello:
      return { kind: "hello", hello: decodeHello(body), body };
    case LETTER.proof: {
      if (body.length !== 1 + MAC_BYTES)
        throw new MalformedBytes(`invalid proof length: ${body.length} bytes`);
      return { kind: "proof", keyId: body[0]!, mac: body.subarray(1) };
    }
    case LETTER.accept:
      return { kind: "accept" };
    case LETTER.rejection: {
      const reader = new ByteReader(body);
      const code = reader.text(64);
      const known = REJECTION_CODES.find((each) => each === code) ?? "other";
      return { kind: "rejection", rejection: { code: known, reason: reader.text(MAX_REASON_BYTES) } };
    }
    default:
      throw new MalformedBytes(`unknown handshake message 0x${letter.toString(16)}`);
  }
}
