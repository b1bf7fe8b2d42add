import { type ByteReader, MalformedBytes } from "../codec/bytes.ts";
import { literal, oneOf, pointShape, type Shape, struct, varint } from "../codec/codec.ts";
import { isNodeId, type NodeId } from "../node-id.ts";
import type { ReplicaRead, Stored, StoreFailureCode } from "../ports/replica-store.ts";
import { pageQueryShape, pageReadShape } from "../ports/scan.ts";
import type { RingNumber } from "../ring/ring.ts";
import { endpoint } from "./endpoint.ts";

/**
 * The endpoints of a replica (replica.ts). Every client request uses `REPLICATE` or `READ`, so their codecs
 * are written by hand.
 */


/** A request that was routed to its receiver according to a particular ring. */
export interface Planned<Body> {
  /**
   * The version of that ring. The receiver rejects requests with an outdated one (`fence` in ring/ring.ts).
   */
  readonly planned: RingNumber;
  readonly body: Body;
}

/** The replica rejected the request because it was planned with an outdated ring. */
export interface StaleRing {
  readonly status: "stale";
  readonly theirs: RingNumber;
}

export interface ReplicateRequest {
  readonly position: Uint8Array;
  readonly record: Uint8Array;
  /** The owners for which the receiver holds a hint; empty if it is an owner. */
  readonly hintFor: readonly NodeId[];
  /** Set for a hint that is being handed off. It is stored like any other record, but counted in metrics. */
  readonly handedOver?: true;
}

export interface ReadRequest {
  readonly position: Uint8Array;
  readonly bucket: Uint8Array;
  readonly key: Uint8Array;
  readonly want: "record" | "digest";
}

const MAX_NAME_BYTES = 64 * 1024;
const MAX_RECORD_BYTES = 256 * 1024 * 1024;
const MAX_TEXT_BYTES = 4_096;
const MAX_OWNERS = 16;
const NODE_ID_BYTES = 36;
const MD5_BYTES = 16;
/** A flag in the byte that holds the number of owners. */
const HANDED_OVER = 0x80;
/** A flag in the status byte of a read response. */
const RECOVERING = 0x80;
const READ_STATUS = { not_found: 0, found: 1, corrupt: 2, failed: 3 } as const;

const ringNumber: Shape<RingNumber> = struct({ generation: varint, epoch: varint });

const replicateRequest: Shape<ReplicateRequest> = {
  write: (writer, { position, hintFor, handedOver, record }) => {
    writer.raw(position).u8(hintFor.length | (handedOver === true ? HANDED_OVER : 0));
    for (const owner of hintFor) writer.text(owner);
    writer.raw(record);
  },
  read: (reader) => {
    const position = reader.raw(MD5_BYTES);
    const flags = reader.u8();
    const hintFor = readOwners(reader, flags & ~HANDED_OVER);
    if (reader.remaining > MAX_RECORD_BYTES) throw new MalformedBytes("record too large");
    const record = reader.raw(reader.remaining);
    return flags & HANDED_OVER
      ? { position, hintFor, record, handedOver: true }
      : { position, hintFor, record };
  },
  maxBytes: ({ hintFor, record }) => MD5_BYTES + 1 + (1 + NODE_ID_BYTES) * hintFor.length + record.length,
};

const replicateResponse: Shape<Stored> = {
  write: (writer, stored) => {
    writer.u8(stored.ok ? 1 : 0);
    if (!stored.ok) writer.text(stored.code).text(stored.message);
    else if (stored.at !== undefined) pointShape.write(writer, stored.at);
  },
  read: (reader) => {
    if (reader.u8() === 1)
      return reader.remaining === 0 ? { ok: true } : { ok: true, at: pointShape.read(reader) };
    const code = reader.text(MAX_TEXT_BYTES) as StoreFailureCode;
    return { ok: false, code, message: reader.text(MAX_TEXT_BYTES) };
  },
  maxBytes: (stored) => {
    if (!stored.ok) return 17 + stored.code.length + 3 * stored.message.length;
    return stored.at === undefined ? 1 : 1 + pointShape.maxBytes(stored.at);
  },
};

const readRequest: Shape<ReadRequest> = {
  write: (writer, { position, want, bucket, key }) =>
    writer
      .raw(position)
      .u8(want === "record" ? 1 : 0)
      .bytes(bucket)
      .raw(key),
  read: (reader) => {
    const position = reader.raw(MD5_BYTES);
    const want = reader.u8() === 1 ? "record" : "digest";
    const bucket = reader.bytes(MAX_NAME_BYTES);
    if (reader.remaining > MAX_NAME_BYTES) throw new MalformedBytes(`a key of ${reader.remaining} bytes`);
    return { position, want, bucket, key: reader.raw(reader.remaining) };
  },
  maxBytes: ({ bucket, key }) => MD5_BYTES + 4 + bucket.length + key.length,
};

const readResponse: Shape<ReplicaRead> = {
  write: (writer, read) => {
    writer.u8(READ_STATUS[read.status] | ("recovering" in read && read.recovering ? RECOVERING : 0));
    if (read.status === "failed") writer.text(read.message);
    if (read.status !== "found") return;
    writer.raw(read.digest).u8(read.hintFor.length);
    for (const owner of read.hintFor) writer.text(owner);
    if (read.record !== undefined) writer.raw(read.record);
  },
  read: (reader) => {
    const flags = reader.u8();
    const recovering = (flags & RECOVERING) !== 0 && ({ recovering: true } as const);
    switch (flags & ~RECOVERING) {
      case READ_STATUS.not_found:
        return { status: "not_found", ...recovering };
      case READ_STATUS.corrupt:
        return { status: "corrupt" };
      case READ_STATUS.failed:
        return { status: "failed", message: reader.text(MAX_TEXT_BYTES) };
      case READ_STATUS.found: {
        const digest = reader.raw(MD5_BYTES);
        const count = reader.u8();
        if (count > MAX_OWNERS) throw new MalformedBytes(`a hint for ${count} owners`);
        const hintFor: NodeId[] = [];
        for (let i = 0; i < count; i++) hintFor.push(reader.text(MAX_TEXT_BYTES) as NodeId);
        // The response to a digest read ends here.
        const record = reader.remaining > 0 ? reader.raw(reader.remaining) : undefined;
        return { status: "found", digest, hintFor, record, ...recovering };
      }
      default:
        throw new MalformedBytes(`unknown read status ${flags & ~RECOVERING}`);
    }
  },
  maxBytes: (read) => {
    if (read.status !== "found") return read.status === "failed" ? 9 + 3 * read.message.length : 1;
    return 2 + MD5_BYTES + (1 + NODE_ID_BYTES) * read.hintFor.length + (read.record?.length ?? 0);
  },
};

/** Merges a record into the replica's own. The response is `ok` only once the result is on stable storage. */
export const REPLICATE = endpoint(
  "replicate",
  withRing(replicateRequest),
  orStale(replicateResponse),
  "foreground",
);

/** Reads the replica's record for a key, or only its digest. */
export const READ = endpoint("read", withRing(readRequest), orStale(readResponse), "foreground");

/** Lists the replica's rows for one page of a scan. */
export const PAGE = endpoint("page", withRing(pageQueryShape), orStale(pageReadShape), "bulk");

export function withRing<Body>(body: Shape<Body>): Shape<Planned<Body>> {
  return struct({ planned: ringNumber, body });
}

export function isStale(response: object): response is StaleRing {
  return "theirs" in response;
}

function orStale<Response extends object>(served: Shape<Response>): Shape<Response | StaleRing> {
  const stale = struct({ status: literal("stale"), theirs: ringNumber });
  return oneOf({ served, stale }, (response) => (isStale(response) ? "stale" : "served"));
}

function readOwners(reader: ByteReader, count: number): NodeId[] {
  if (count > MAX_OWNERS) throw new MalformedBytes(`a hint for ${count} owners`);
  const owners: NodeId[] = [];
  for (let i = 0; i < count; i++) {
    const owner = reader.text(NODE_ID_BYTES);
    // A hint for a node that cannot exist would never be delivered or deleted.
    if (!isNodeId(owner))
      throw new MalformedBytes(`a hint for ${JSON.stringify(owner)}, which is not a node ID`);
    owners.push(owner);
  }
  return owners;
}
