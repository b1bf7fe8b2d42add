/** Header names, limits and types of the client API. HTTP header names are case-insensitive. */

/** The causal context, as unpadded base64url. Used in both requests and responses. */
export const CONTEXT_HEADER = "X-Dynamo-Context";

/** The context of a key without versions. In a bucket that keeps siblings, a write with it replaces nothing. */
export const EMPTY_CONTEXT_TOKEN = "none";

/** An import puts larger values individually, because the body of a batch is limited to 8 MiB of base64. */
export const MAX_BATCHED_VALUE_BYTES = 2 * 1024 * 1024;

/** What a bucket stores, and how it treats concurrent writes (docs/data-model.md). */
export type BucketKind = "values" | "last-write-wins" | "documents";

/** A bucket's name fixes its kind. The nodes have the same rule, as `kindOf` in node/core/version/kind.ts. */
export function bucketKind(name: string): BucketKind {
  if (name.endsWith(".doc")) return "documents";
  return name.endsWith(".lww") || isRedisDatabase(name) ? "last-write-wins" : "values";
}

export function isRedisDatabase(name: string): boolean {
  return /^redis\.\d+$/.test(name);
}

/**
 * A client that accepts this media type gets zero, one or many values in a single format
 * (node/http/responses.ts).
 */
export const SIBLINGS_TYPE = "application/vnd.dynamokv.siblings+json";
/** The same without JSON and base64 (docs/http.md#binary-siblings). */
export const BINARY_SIBLINGS_TYPE = "application/vnd.dynamokv.siblings";

/** A client-chosen request ID. A retry with the same ID is the same write. Included in every response. */
export const REQUEST_ID_HEADER = "X-Dynamo-Request-Id";

/**
 * The attempt number of a write, starting at 1. A client that does not know the result of a write retries it
 * with the next number. Without it, the retry could bring back a value that another client has replaced.
 */
export const ATTEMPT_HEADER = "X-Dynamo-Attempt";

/**
 * When the first attempt of a write was sent, as cluster time in Unix milliseconds. Every attempt has the same
 * value, by which the nodes know how far back to look for an earlier one.
 */
export const FIRST_SENT_HEADER = "X-Dynamo-First-Sent-Ms";

/**
 * Marks a request that a client has sent to an address from its routing table, and has the table's `clusterId`. A node
 * refuses the request with 421 unless it belongs to that cluster and is ready.
 */
export const CLUSTER_HEADER = "X-Dynamo-Cluster";

/** Cluster time in Unix milliseconds, with which a client corrects its clock for FIRST_SENT_HEADER. */
export const TIME_HEADER = "X-Dynamo-Time-Ms";

/** `responded/total`: how many of the key's owners responded to a read. */
export const OWNERS_HEADER = "X-Dynamo-Owners";

/**
 * When the single value of a 200 response was written (ISO 8601), by the median of the nodes' clocks. Never
 * used in comparisons.
 */
export const MODIFIED_HEADER = "X-Dynamo-Modified";

/**
 * When the value expires (ISO 8601); with several siblings, the earliest time. Omitted if nothing expires.
 */
export const EXPIRES_HEADER = "X-Dynamo-Expires";

/** In the response to a conditional put: a decimal integer that rises with each such put of the key. */
export const FENCING_TOKEN_HEADER = "X-Dynamo-Fencing-Token";

/** The latest time to which a renewal can extend the single value of a 200 response (ISO 8601). */
export const RENEWABLE_UNTIL_HEADER = "X-Dynamo-Renewable-Until";
/**
 * A put that copies a value without a maximum age sends this as its limit for renewals, and so does not get the
 * bucket's. If the value never expires, it sends this as its expiry too. A TTL of 0 would ask for a new lifetime.
 */
export const NO_MAX_AGE = "9999-12-31T23:59:59.999Z";

/** The longest that a watch request can wait (`wait_ms`). */
export const MAX_WAIT_MS = 60_000;

/** Ten years. */
export const MAX_TTL_SECONDS = 315_360_000;

/** The bounds of `changesSeconds`, the retention of a bucket's change feed: one minute and 30 days. */
export const MIN_CHANGES_SECONDS = 60;
export const MAX_CHANGES_SECONDS = 2_592_000;

/** A request ID consists of the characters 0x21 to 0x7e. */
export const MAX_REQUEST_ID_LENGTH = 64;
/** Deletes whose request ID starts with this are audited however few they are. */
export const FLUSH_REQUEST_PREFIX = "flush-";

export const MAX_UPDATE_OPERATIONS = 100;
/** Equals MAX_PATH_NAMES in node/core/version/document.ts. */
export const MAX_UPDATE_PATH_NAMES = 8;

/** In characters. Every context that a node issues fits within this limit. */
export const MAX_CONTEXT_HEADER_LENGTH = 16 * 1024;

export const MAX_BUCKET_BYTES = 255;
/** Also the limit of a sort key. */
export const MAX_KEY_BYTES = 1024;
export const MAX_CONTENT_TYPE_LENGTH = 255;
export const DEFAULT_CONTENT_TYPE = "application/octet-stream";

/** GET /v1/ring on the client port: what a client needs to send a request directly to an owner of the key. */
export interface RoutingTable {
  readonly clusterId: string;
  readonly epoch: number;
  readonly hash: string;
  /** A key's position is md5(LEB128 length of bucket · bucket · key). The top bits select the partition, which also holds the key's items. */
  readonly partitions: number;
  readonly replicas: number;
  /** The zone of the responding node. Empty if it has none. */
  readonly zone: string;
  readonly members: readonly RoutingMember[];
  /** For each partition, the indexes into `members` of its owners, preferred coordinator first. */
  readonly owners: readonly (readonly number[])[];
}

export interface RoutingMember {
  readonly id: string;
  /** host:port of the client listener. Empty if unknown. */
  readonly address: string;
  readonly zone: string;
  /** Whether the responding node considers this member up. */
  readonly reachable: boolean;
}
