import { ByteReader, ByteWriter, MalformedBytes, varintBytes } from "../codec/bytes.ts";
import { pointShape } from "../codec/codec.ts";
import { type NodeId, parseNodeId } from "../node-id.ts";
import type { ReplicaRead, Stored, StoreFailureCode } from "../ports/replica-store.ts";
import type { RingNumber } from "../ring/ring.ts";

/**
 * The messages between members. A message is: u8 kind · u32 call · body. A request and its reply carry the
 * same call number. A request also carries the milliseconds that are left to answer it. It never carries a
 * time of day, because clocks differ. Data is binary, ring and control bodies are JSON.
 *
 * A request that goes to a node because of its place in the ring also says by which ring it was planned.
 * Generation and epoch, a varint each, follow the milliseconds.
 */
export const KIND = {
  reply: 0,
  replicate: 1,
  read: 2,
  forward: 3,
  control: 4,
  anti_entropy: 5,
  seal: 6,
  page: 7,
  change: 8,
} as const;

/** Longest bucket and key that a message may carry. */
const NAME_BYTES_MAX = 64 * 1024;
const RECORD_BYTES_MAX = 256 * 1024 * 1024;
const OWNERS_MAX = 16;
const NODE_ID_BYTES = 36;
/** A free bit of the byte that counts the owners: there are at most 16. */
const HANDED_OVER = 0x80;

export interface ReplicateRequest {
  readonly position: Uint8Array;
  readonly record: Uint8Array;
  /** The owners that the receiver stands in for; empty if it is an owner. */
  readonly keptFor: readonly NodeId[];
  /** True for a hint that the sender kept for the receiver. It is stored like any record, and counted. */
  readonly handedOver?: true;
}

export interface ReadRequest {
  readonly position: Uint8Array;
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly want: "record" | "digest";
}

export type PeerRequest =
  | ({ readonly kind: "replicate"; readonly body: ReplicateRequest } & Planned)
  | ({ readonly kind: "read"; readonly body: ReadRequest } & Planned)
  /** A client's request, handed on once to an owner. The body is opaque here (coordinator/forward.ts). */
  | ({ readonly kind: "forward"; readonly body: Uint8Array } & Planned)
  /** A conditional write, for the owner that decides; opaque here (coordinator/conditional-write.ts). */
  | ({ readonly kind: "change"; readonly body: Uint8Array } & Planned)
  /** A part of a scan; opaque here (ports/scan.ts). */
  | ({ readonly kind: "page"; readonly body: Uint8Array } & Planned)
  /** A ring or membership message: a JSON document. */
  | { readonly kind: "control"; readonly body: Uint8Array }
  /** A question about copies that both nodes own; opaque here (repair/anti-entropy/messages.ts). */
  | { readonly kind: "anti_entropy"; readonly body: Uint8Array }
  /** A request of a seal round; opaque here (repair/gc-protocol.ts). */
  | { readonly kind: "seal"; readonly body: Uint8Array };

interface Planned {
  /** The ring by which the receiver was chosen (ring/ring.ts). */
  readonly planned: RingNumber;
}

export type PeerMessage =
  | { readonly kind: "reply"; readonly call: number; readonly body: Uint8Array }
  | {
      readonly kind: "request";
      readonly call: number;
      readonly remainingMs: number;
      readonly request: PeerRequest;
    };

export function encodeReply(call: number, body: Uint8Array): Uint8Array {
  return new ByteWriter(5 + body.length).u8(KIND.reply).u32(call).raw(body).finish();
}

export function encodeRequest(call: number, remainingMs: number, request: PeerRequest): Uint8Array {
  switch (request.kind) {
    case "replicate":
      return encodeReplicate(call, remainingMs, request);
    case "read":
      return encodeRead(call, remainingMs, request);
    case "forward":
    case "change":
    case "page":
      return plannedHeader(KIND[request.kind], call, remainingMs, request, request.body.length)
        .raw(request.body)
        .finish();
    case "control":
    case "anti_entropy":
    case "seal":
      return header(KIND[request.kind], call, remainingMs, request.body.length).raw(request.body).finish();
  }
}

function encodeReplicate(
  call: number,
  remainingMs: number,
  request: Extract<PeerRequest, { kind: "replicate" }>,
): Uint8Array {
  const { body } = request;
  const ownerBytes = 37 * body.keptFor.length;
  const bodyBytes = 17 + ownerBytes + body.record.length;
  const writer = plannedHeader(KIND.replicate, call, remainingMs, request, bodyBytes);
  writer.raw(body.position).u8(body.keptFor.length | (body.handedOver === true ? HANDED_OVER : 0));
  for (const owner of body.keptFor) writer.text(owner);
  return writer.raw(body.record).finish();
}

function encodeRead(
  call: number,
  remainingMs: number,
  request: Extract<PeerRequest, { kind: "read" }>,
): Uint8Array {
  const { body } = request;
  const bodyBytes = 18 + body.bucket.length + body.key.length;
  const writer = plannedHeader(KIND.read, call, remainingMs, request, bodyBytes);
  writer.raw(body.position).u8(body.want === "record" ? 1 : 0);
  return writer.bytes(body.bucket).raw(body.key).finish();
}

function plannedHeader(
  kind: number,
  call: number,
  remainingMs: number,
  { planned: { generation, epoch } }: Planned,
  bodyBytes: number,
): ByteWriter {
  const numberBytes = varintBytes(generation) + varintBytes(epoch);
  return header(kind, call, remainingMs, numberBytes + bodyBytes)
    .varint(generation)
    .varint(epoch);
}

function header(kind: number, call: number, remainingMs: number, bodyBytes: number): ByteWriter {
  return new ByteWriter(9 + bodyBytes)
    .u8(kind)
    .u32(call)
    .u32(Math.max(0, Math.floor(remainingMs)));
}

/** Throws MalformedBytes. Byte strings are views into `message`. */
export function decodeMessage(message: Uint8Array): PeerMessage {
  const reader = new ByteReader(message);
  const kind = reader.u8();
  const call = reader.u32();
  if (kind === KIND.reply) return { kind: "reply", call, body: reader.raw(reader.remaining) };
  const remainingMs = reader.u32();
  return { kind: "request", call, remainingMs, request: decodeRequest(kind, reader) };
}

function decodeRequest(kind: number, reader: ByteReader): PeerRequest {
  switch (kind) {
    case KIND.replicate: {
      const planned = readNumber(reader);
      const position = reader.raw(16);
      const { count, handedOver } = readOwnerCount(reader);
      if (count > OWNERS_MAX) throw new MalformedBytes(`a hint for ${count} owners`);
      const keptFor: NodeId[] = [];
      for (let i = 0; i < count; i++) keptFor.push(ownerId(reader.text(NODE_ID_BYTES)));
      if (reader.remaining > RECORD_BYTES_MAX) throw new MalformedBytes("record too large");
      const record = reader.raw(reader.remaining);
      const body = { position, keptFor, record, ...(handedOver && { handedOver }) };
      return { kind: "replicate", body, planned };
    }
    case KIND.read: {
      const planned = readNumber(reader);
      const position = reader.raw(16);
      const want = reader.u8() === 1 ? "record" : "digest";
      const bucket = reader.bytes(NAME_BYTES_MAX);
      if (reader.remaining > NAME_BYTES_MAX) throw new MalformedBytes(`a key of ${reader.remaining} bytes`);
      const body = { position, want, bucket, key: reader.raw(reader.remaining) } as const;
      return { kind: "read", body, planned };
    }
    case KIND.forward:
      return { kind: "forward", planned: readNumber(reader), body: reader.raw(reader.remaining) };
    case KIND.change:
      return { kind: "change", planned: readNumber(reader), body: reader.raw(reader.remaining) };
    case KIND.page:
      return { kind: "page", planned: readNumber(reader), body: reader.raw(reader.remaining) };
    case KIND.control:
      return { kind: "control", body: reader.raw(reader.remaining) };
    case KIND.anti_entropy:
      return { kind: "anti_entropy", body: reader.raw(reader.remaining) };
    case KIND.seal:
      return { kind: "seal", body: reader.raw(reader.remaining) };
    default:
      throw new MalformedBytes(`unknown kind of message ${kind}`);
  }
}

function readNumber(reader: ByteReader): RingNumber {
  return { generation: reader.varint(), epoch: reader.varint() };
}

function readOwnerCount(reader: ByteReader): { count: number; handedOver: boolean } {
  const byte = reader.u8();
  return { count: byte & ~HANDED_OVER, handedOver: (byte & HANDED_OVER) !== 0 };
}

/** A hint for an owner that cannot exist would never be delivered, and would stay for ever. */
function ownerId(text: string): NodeId {
  try {
    return parseNodeId(text);
  } catch {
    throw new MalformedBytes(`a hint for ${JSON.stringify(text)}, which is no node id`);
  }
}

/** What a replica answers to `replicate` and `read`, as bytes. */

const TEXT_BYTES_MAX = 4_096;
const DIGEST_BYTES = 16;

/** First byte of a refusal: the request was planned by a ring that is too old. */
const STALE = 0x7f;

/** The refusal contains the number of the ring that the replica serves. */
export function encodeStale({ generation, epoch }: RingNumber): Uint8Array {
  return new ByteWriter(1 + varintBytes(generation) + varintBytes(epoch))
    .u8(STALE)
    .varint(generation)
    .varint(epoch)
    .finish();
}

/**
 * The ring of a replica that refused a request as stale; undefined for any other reply. Throws
 * MalformedBytes.
 */
export function decodeStale(bytes: Uint8Array): RingNumber | undefined {
  if (bytes[0] !== STALE) return undefined;
  const reader = new ByteReader(bytes.subarray(1));
  return { generation: reader.varint(), epoch: reader.varint() };
}

export function encodeStored(stored: Stored): Uint8Array {
  if (!stored.ok) return new ByteWriter(64).u8(0).text(stored.code).text(stored.message).finish();
  const { at } = stored;
  if (at === undefined) return new ByteWriter(1).u8(1).finish();
  // The exact size: cutting the buffer to length would cost more than writing it.
  const writer = new ByteWriter(1 + pointShape.bytesMax(at)).u8(1);
  pointShape.write(writer, at);
  return writer.finish();
}

/** Throws MalformedBytes. */
export function decodeStored(bytes: Uint8Array): Stored {
  const reader = new ByteReader(bytes);
  if (reader.u8() === 1)
    return reader.remaining === 0 ? { ok: true } : { ok: true, at: pointShape.read(reader) };
  return {
    ok: false,
    code: reader.text(TEXT_BYTES_MAX) as StoreFailureCode,
    message: reader.text(TEXT_BYTES_MAX),
  };
}

const READ_STATUS = { not_found: 0, found: 1, corrupt: 2, failed: 3 } as const;
/** Flag beside the status: the node has lost data (ReplicaRead.recovering). */
const RECOVERING = 0x80;

export function encodeReplicaRead(read: ReplicaRead): Uint8Array {
  const writer = new ByteWriter(sizeOf(read));
  const recovering = "recovering" in read && read.recovering;
  writer.u8(READ_STATUS[read.status] | (recovering ? RECOVERING : 0));
  if (read.status === "failed") writer.text(read.message);
  if (read.status === "found") {
    writer.raw(read.digest).u8(read.keptFor.length);
    for (const owner of read.keptFor) writer.text(owner);
    writer.raw(read.record ?? new Uint8Array(0));
  }
  return writer.finish();
}

/** Exact for the usual answers, so that the bytes need not be cut to length. */
function sizeOf(read: ReplicaRead): number {
  if (read.status !== "found") return read.status === "failed" ? 64 : 1;
  return 2 + DIGEST_BYTES + 37 * read.keptFor.length + (read.record?.length ?? 0);
}

/** Throws MalformedBytes. An empty record means that only the digest was asked for. */
export function decodeReplicaRead(bytes: Uint8Array): ReplicaRead {
  const reader = new ByteReader(bytes);
  const byte = reader.u8();
  const recovering = (byte & RECOVERING) !== 0 && ({ recovering: true } as const);
  const status = byte & ~RECOVERING;
  switch (status) {
    case READ_STATUS.not_found:
      return { status: "not_found", ...recovering };
    case READ_STATUS.corrupt:
      return { status: "corrupt" };
    case READ_STATUS.failed:
      return { status: "failed", message: reader.text(TEXT_BYTES_MAX) };
    case READ_STATUS.found: {
      const digest = reader.raw(DIGEST_BYTES);
      const count = reader.u8();
      if (count > OWNERS_MAX) throw new MalformedBytes(`a copy kept for ${count} owners`);
      const keptFor: NodeId[] = [];
      for (let i = 0; i < count; i++) keptFor.push(reader.text(TEXT_BYTES_MAX) as NodeId);
      const record = reader.remaining > 0 ? reader.raw(reader.remaining) : undefined;
      return { status: "found", digest, keptFor, record, ...recovering };
    }
    default:
      throw new MalformedBytes(`unknown status of a read ${status}`);
  }
}
