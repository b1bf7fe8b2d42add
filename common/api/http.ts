/** Header names of the client API, as they are sent. In HTTP, upper and lower case are the same. */

/** Causal context, base64url without padding. Sent in both directions. */
export const CONTEXT_HEADER = "X-Dynamo-Context";

/** The context of a key that nobody knows. A write with it replaces nothing. */
export const NOTHING_SEEN = "none";

/** A client that accepts this gets none, one or many values in one shape (node/http/responses.ts). */
export const SIBLINGS_TYPE = "application/vnd.dynamokv.siblings+json";

/** The client's name for a request. A retry with the same name is the same write. On every answer. */
export const REQUEST_ID_HEADER = "X-Dynamo-Request-Id";

/**
 * Which attempt of a write this is, from 1. If a client does not know what became of a write, it sends the
 * write again with the next number. Otherwise a late first attempt could come back beside the value that
 * replaced the write.
 */
export const ATTEMPT_HEADER = "X-Dynamo-Attempt";

/**
 * Sent with a further attempt of a write: the context that a failed attempt was answered with. The first
 * attempt's own context is sent too. The failed context names the write, which is then carried out again
 * under the same dot.
 */
export const FAILED_CONTEXT_HEADER = "X-Dynamo-Failed-Context";

/** `answered/total`: how many of the key's owners have answered a read. */
export const OWNERS_HEADER = "X-Dynamo-Owners";

/** When the one value of a 200 was written, by the median of the nodes' clocks (ISO 8601). Never compared. */
export const MODIFIED_HEADER = "X-Dynamo-Modified";

/** When the value expires (ISO 8601), of several siblings the earliest. Missing if nothing expires. */
export const EXPIRES_HEADER = "X-Dynamo-Expires";

/** Longest life of a value: ten years. */
export const MAX_TTL_SECONDS = 315_360_000;

/** Longest request id, in characters 0x21 to 0x7e. */
export const MAX_REQUEST_ID_LENGTH = 64;

/** Longest context, in characters of the header. Every context that a node gives out fits. */
export const MAX_CONTEXT_HEADER_LENGTH = 16 * 1024;

export const MAX_BUCKET_BYTES = 255;
export const MAX_KEY_BYTES = 1024;
export const MAX_CONTENT_TYPE_LENGTH = 255;
export const CONTENT_TYPE_DEFAULT = "application/octet-stream";

/** GET /v1/ring on the client port: enough for a client to send a key to one of its owners. */
export interface RoutingTable {
  readonly clusterId: string;
  readonly epoch: number;
  readonly hash: string;
  /** A key's position is md5(LEB128 length of bucket · bucket · key). Its top bits are the partition. */
  readonly partitions: number;
  readonly replicas: number;
  readonly members: readonly RoutingMember[];
  /** For each partition, the indexes into `members` of its owners, the first coordinator first. */
  readonly owners: readonly (readonly number[])[];
}

export interface RoutingMember {
  readonly id: string;
  /** host:port of its client listener. Empty if unknown. */
  readonly address: string;
  readonly zone: string;
  /** Whether the node that was asked believes it up. */
  readonly reachable: boolean;
}
