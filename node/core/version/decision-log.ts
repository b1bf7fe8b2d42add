import { ByteReader, tryDecode } from "../codec/bytes.ts";
import { bool, byteString, type Codec, decode, encode, list, struct, varint } from "../codec/codec.ts";
import { requestHashCodec } from "./codec.ts";
import { type KeyRecord, withConsensus } from "./record.ts";
import { trimLog, type TrimTimes } from "./request-log.ts";

/**
 * The stored form of the conditional requests that a key has decided (coordinator/conditional/conditional-request.ts). Their results
 * can contain values that have since been deleted, so the expiry sweep empties the log when no retry can need it.
 */

export interface DecidedRequest {
  readonly requestHash: string;
  readonly stampMs: number;
  readonly isRetry: boolean;
  /** Empty if the result was too large, or is unknown. */
  readonly result: Uint8Array;
}

export interface DecisionLog extends TrimTimes {
  /** The fencing token of the latest conditional put, or 0. It stays when the requests are dropped. */
  readonly lastToken: number;
  /** The latest stamp comes first. */
  readonly requests: readonly DecidedRequest[];
}

const requestCodec: Codec<DecidedRequest> = struct({
  requestHash: requestHashCodec,
  stampMs: varint,
  isRetry: bool,
  result: byteString(64 * 1024),
});

const headerFields = { trimmedMs: varint, trimmedRetryMs: varint, lastToken: varint };

export const decisionLogCodec: Codec<DecisionLog> = struct({
  ...headerFields,
  requests: list(requestCodec, Infinity),
});

/** The start of an encoded log. */
const headerCodec = struct({ ...headerFields, count: varint });

/** The latest stamp in the record's log. Infinity if the log is empty, or belongs to an uncommitted proposal. */
export function logEndMs({ consensus }: KeyRecord): number {
  if (consensus === undefined || consensus.proposal !== undefined || consensus.log.length === 0)
    return Infinity;
  const reader = new ByteReader(consensus.log);
  return (
    tryDecode(() => (headerCodec.read(reader).count > 0 ? requestCodec.read(reader).stampMs : undefined)) ??
    Infinity
  );
}

/** The cluster time of the key's latest committed conditional put, which its fencing token has in microseconds. */
export function lastPutMs({ consensus }: KeyRecord): number | undefined {
  if (consensus === undefined || consensus.proposal !== undefined) return undefined;
  const token = tryDecode(() => headerCodec.read(new ByteReader(consensus.log)).lastToken);
  return token ? Math.floor(token / 1_000) : undefined;
}

/**
 * Drops all requests from a log whose `logEndMs` is finite. Every replica gets the same bytes, and a merge prefers them
 * (`mergeConsensus`). It is safe at any time, because the log then refuses what it may have dropped.
 */
export function withEmptiedLog(record: KeyRecord): KeyRecord {
  const consensus = record.consensus!;
  const log = decode(decisionLogCodec, consensus.log);
  const emptied = { ...log, ...trimLog(log, log.requests, { maxLoggedRequests: 0 }, () => false) };
  return withConsensus(record, { ...consensus, log: encode(decisionLogCodec, emptied) });
}
