import { Type } from "typebox";
import {
  ATTEMPT_HEADER,
  CONTEXT_HEADER,
  EXPIRES_HEADER,
  FENCING_TOKEN_HEADER,
  FIRST_SENT_HEADER,
  MODIFIED_HEADER,
  OWNERS_HEADER,
  RENEWABLE_UNTIL_HEADER,
  REQUEST_ID_HEADER,
  MAX_REQUEST_ID_LENGTH,
  SIBLINGS_TYPE,
  TIME_HEADER,
  MAX_TTL_SECONDS,
  MAX_WAIT_MS,
} from "../http.ts";
import { BatchRequest, UpdateRequest } from "../operations.ts";
import {
  BatchResponse,
  ChangePage,
  ClientError,
  ClusterTime,
  KeyPage,
  BucketPage,
  RangeDeletion,
  RangePage,
  RoutingTableSchema,
  ScanPage,
  Siblings,
} from "./client-schemas.ts";
import {
  type OperationResponse,
  type Api,
  type Content,
  json,
  openApiDocument,
  type Operation,
  type Parameter,
} from "./document.ts";

/** The OpenAPI description of the client port. See docs/http.md. */

const path = (name: string, description: string): Parameter => ({
  name,
  in: "path",
  required: true,
  description: `${description} Bytes other than printable ASCII must be percent-encoded.`,
  schema: Type.String({ minLength: 1 }),
});
const header = (name: string, description: string): Parameter => ({
  name,
  in: "header",
  description,
  schema: Type.String(),
});
const query = (
  name: string,
  description: string,
  range: { minimum: number; maximum?: number },
): Parameter => ({
  name,
  in: "query",
  description,
  schema: Type.Integer(range),
});
const stringQuery = (name: string, description: string): Parameter => ({
  name,
  in: "query",
  description,
  schema: Type.String(),
});
const booleanQuery = (name: string, description: string): Parameter => ({
  ...stringQuery(name, description),
  schema: Type.Boolean(),
});

export const BUCKET = path(
  "bucket",
  "1 to 255 bytes. A name that ends in `.doc` holds documents, one that ends in `.lww` last-write-wins values, " +
    "and any other values with siblings.",
);
export const KEY = path("key", "1 to 1,024 bytes.");
const SORT = path("sort", "The sort key: 1 to 1,024 bytes, compared as unsigned bytes.");
const R = query(
  "r",
  "Number of replicas that must respond to a read. Defaults to the node's setting, normally 2.",
  {
    minimum: 1,
    maximum: 7,
  },
);
const W = query(
  "w",
  "Number of replicas that must persist the write. Defaults to the node's setting, normally 2.",
  {
    minimum: 1,
    maximum: 7,
  },
);
const PR = query(
  "pr",
  "How many of the `r` responses must come from owners of the key rather than fallback nodes. By default, " +
    "a get or renewal that finds nothing and reaches no owner fails with 503. With 0, it returns 404.",
  {
    minimum: 0,
    maximum: 7,
  },
);
const PW = query(
  "pw",
  "How many of the `w` acknowledgments must come from owners of the key rather than fallback nodes.",
  {
    minimum: 1,
    maximum: 7,
  },
);
const TIMEOUT = query("timeout_ms", "Request timeout in milliseconds. Defaults to 2,000.", { minimum: 1 });
const WAIT = query(
  "wait_ms",
  "Requires `If-None-Match`. Waits for up to this many milliseconds until the ETag differs, and then " +
    "responds as usual. Responds with 304 if it still matches. `timeout_ms` applies to each read.",
  { minimum: 1, maximum: MAX_WAIT_MS },
);
const TTL = query(
  "ttl_s",
  "Time to live in seconds, or 0 for no expiry. Defaults to the bucket's setting. A put, or an update that creates a " +
    "document, is refused if it asks to outlive the bucket's maximum age.",
  { minimum: 0, maximum: MAX_TTL_SECONDS },
);
const MAX_AGE = query(
  "max_age_s",
  "Maximum lifetime in seconds, which renewals cannot extend. For a put, at least `ttl_s`. Defaults to the bucket's " +
    "setting, which it must not exceed. Without either, a value cannot be renewed, and a document can be renewed without end.",
  {
    minimum: 1,
    maximum: MAX_TTL_SECONDS,
  },
);
const EXPIRES_AT = query(
  "expires_ms",
  "When the value expires, as Unix time in milliseconds, instead of `ttl_s`. Use it to keep the expiry of " +
    "the value that you have read.",
  { minimum: 1 },
);
const RENEWABLE_UNTIL = query(
  "renewable_until_ms",
  "The limit for renewals, as Unix time in milliseconds. It takes precedence over `max_age_s`, and requires `ttl_s` or " +
    "`expires_ms`. A later expiry ends at this limit. 253402300799999 (the end of the year 9999) means no maximum age, " +
    "and in both parameters, no expiry. It may exceed the bucket's maximum age only to keep the key's limit, " +
    "in a put with a context or an ETag, or in the put of a document with `expires_ms`.",
  { minimum: 1 },
);
const MODIFIED = query(
  "modified_ms",
  "For copying a value that is not a document: when it was first written, as Unix time " +
    "in milliseconds. The TTL and maximum age count from that time. Requires a context, and " +
    "replaces what that context covers even if it is newer.",
  { minimum: 1 },
);
const REQUEST_ID: Parameter = {
  ...header(
    REQUEST_ID_HEADER,
    "Identifies the request. A retry with the same ID is treated as the same write.",
  ),
  schema: Type.String({ pattern: `^[!-~]{1,${MAX_REQUEST_ID_LENGTH}}$` }),
};
export const CONTEXT = header(
  CONTEXT_HEADER,
  "The context from the response that this write is based on, which may be a 404. The write then replaces what that " +
    "response showed. Without it, the write replaces what it finds. It must not be empty, and a document has none.",
);
const ATTEMPT: Parameter = {
  ...header(ATTEMPT_HEADER, "The attempt number of this write."),
  schema: Type.Integer({ minimum: 1, maximum: 999 }),
};
const FIRST_SENT: Parameter = {
  ...header(
    FIRST_SENT_HEADER,
    "When the first attempt was sent, as cluster time in Unix milliseconds. Send the same value with every attempt. " +
      "Without it, the retry of a conditional write often fails with `outcome_unknown`. A first attempt is refused " +
      "one second after its timeout, and most retries after 50 seconds.",
  ),
  schema: Type.Integer({ format: "int64", minimum: 1 }),
};
const CONDITIONAL =
  "Needs a majority of the key's owners, and cannot be combined with a context or a quorum parameter. Not for documents.";
export const IF_MATCH = header(
  "If-Match",
  `Write only if a get would return this ETag, or with \`*\` if the key has a value. ${CONDITIONAL}`,
);
export const IF_ABSENT = header(
  "If-None-Match",
  `Set to \`*\` to write only if the key has no value. ${CONDITIONAL}`,
);
export const CONSISTENT = booleanQuery(
  "consistent",
  `Set to \`true\` for a linearizable read. ${CONDITIONAL}`,
);
const WRITE_HEADERS = [CONTEXT, REQUEST_ID, ATTEMPT, FIRST_SENT];

const responseHeader = (name: string, description: string): Required<OperationResponse>["headers"] => ({
  [name]: { description, schema: Type.String() },
});
const NEW_CONTEXT = responseHeader(
  CONTEXT_HEADER,
  "Send this context with the next write to the key. A document has none.",
);
const EXPIRES = responseHeader(
  EXPIRES_HEADER,
  "When the value, or the earliest of several, expires (ISO 8601). Omitted if it never expires.",
);
const FENCING_TOKEN = responseHeader(
  FENCING_TOKEN_HEADER,
  "Only for a conditional put: a decimal integer below 2^53 that rises with each such put of the key.",
);
export const NEW_ETAG = responseHeader(
  "ETag",
  "The ETag that the key has as long as it shows this write alone.",
);
export const PRECONDITION_FAILED = {
  description:
    "`precondition_failed`: the condition is false. No attempt of this request has changed or will change the key.",
  headers: responseHeader("ETag", "The key's current ETag."),
};
const DOCUMENT_HEADERS = {
  ...EXPIRES,
  ...responseHeader(OWNERS_HEADER, "`responded/total`: how many of the key's owners responded."),
  ...responseHeader("ETag", "Changes if and only if the returned values change."),
};
const READ_HEADERS = { ...NEW_CONTEXT, ...DOCUMENT_HEADERS };
const VALUE_HEADERS = {
  ...responseHeader(
    RENEWABLE_UNTIL_HEADER,
    "The end of the value's maximum age, which limits renewals (ISO 8601). Omitted if it has none.",
  ),
  ...responseHeader(MODIFIED_HEADER, "When the value was written (ISO 8601)."),
};

/** Older OpenAPI tools recognize this type as a file. */
const BYTES = Type.Unsafe<Uint8Array>({
  type: "string",
  format: "binary",
  description: "The raw value.",
});

/** Any media type is stored and returned as is, but client generators use only the first one listed. */
export const VALUE: Content = {
  "application/octet-stream": { schema: BYTES },
  // Validators parse a value of a JSON type, and would not find a string.
  "*/*": { schema: Type.Unknown() },
};

/**
 * No response lists SIBLINGS_TYPE. Generated clients would send it in Accept, and then mistake the siblings
 * format for the value.
 */
const SIBLINGS: Content = { "application/*+json": { schema: Siblings } };

const KEY_LOST = "`key_lost`: the key has no intact copy. A put or delete without a condition replaces it.";

const get: Operation = {
  operationId: "get",
  summary: "Read a value",
  description:
    `With \`Accept: ${SIBLINGS_TYPE}\`, the response is 200 in the siblings ` +
    "format, whether the key has zero, one or many values. HEAD returns the same headers without " +
    "the body. To watch for changes, send the previous ETag as `If-None-Match`, together with `wait_ms`.",
  parameters: [
    BUCKET,
    KEY,
    R,
    PR,
    CONSISTENT,
    TIMEOUT,
    WAIT,
    REQUEST_ID,
    header("If-None-Match", "The ETag of an earlier response."),
  ],
  responses: {
    200: {
      description: "The value, or all values in the `Siblings` format if the client requested it.",
      headers: { ...READ_HEADERS, ...VALUE_HEADERS },
      content: VALUE,
    },
    300: {
      description: "Several concurrently written values. Merge them and put the result.",
      headers: READ_HEADERS,
      content: SIBLINGS,
    },
    304: { description: "Not modified. After a wait, only the ETag is included.", headers: READ_HEADERS },
    404: {
      description: "The key has no value. Except for a document, the response still has a context.",
      headers: READ_HEADERS,
      content: json(ClientError),
    },
  },
  errors: { 409: KEY_LOST },
};

const QUOTA_EXCEEDED =
  "`quota_exceeded`: the bucket has reached its quota. `forbidden`: the user lacks the permission.";

const OUTCOME_UNKNOWN =
  "`outcome_unknown`: a retry was not executed, because the key cannot tell whether an earlier attempt was.";
const STAMP_REFUSED = `\`stamp_refused\`: \`${FIRST_SENT_HEADER}\` is too far from cluster time.`;
const STAMP_ERRORS = `${STAMP_REFUSED} ${OUTCOME_UNKNOWN}`;
const WRONG_KIND =
  "`wrong_bucket_kind`: the request does not fit the kind of the bucket. The message names the remedy.";
const TIME = responseHeader(TIME_HEADER, `Cluster time in Unix milliseconds, for \`${FIRST_SENT_HEADER}\`.`);

const put: Operation = {
  operationId: "put",
  summary: "Write a value",
  description:
    "Without a context, the put replaces what it finds, and all earlier writes that had no context. " +
    "With one, it replaces the values that the context covers, " +
    "and any others become its siblings, unless the last write wins. With a condition, it replaces all values or " +
    "none, and requires both the read and the write permission. A document must be JSON with a JSON content type, " +
    "and replaces everything earlier. The `Content-Type` of any other value, of up to 255 printable ASCII characters, " +
    "is stored with it and defaults to `application/octet-stream`.",
  parameters: [
    BUCKET,
    KEY,
    R,
    W,
    PR,
    PW,
    TTL,
    MAX_AGE,
    EXPIRES_AT,
    RENEWABLE_UNTIL,
    MODIFIED,
    booleanQuery(
      "ttl_from_now",
      "With `modified_ms`: set to `true` to count the TTL and maximum age from this put instead.",
    ),
    booleanQuery(
      "if_new",
      "For documents only: set to `true` to fail with 412 if the key has a document, or still remembers a deleted or " +
        "expired one. It is not atomic: concurrent writes merge. Requires both the read and the write permission.",
    ),
    TIMEOUT,
    ...WRITE_HEADERS,
    IF_MATCH,
    IF_ABSENT,
  ],
  requestBody: { required: true, content: VALUE },
  responses: {
    204: {
      description: "W replicas have persisted the value.",
      headers: { ...NEW_CONTEXT, ...NEW_ETAG, ...FENCING_TOKEN, ...EXPIRES, ...TIME },
    },
  },
  errors: {
    400: WRONG_KIND,
    403: QUOTA_EXCEEDED,
    409: {
      description: `\`too_many_siblings\`: the key has too many values. ${STAMP_ERRORS} ${KEY_LOST}`,
      headers: TIME,
    },
    412: PRECONDITION_FAILED,
  },
};

const update: Operation = {
  operationId: "update",
  summary: "Update a document",
  description:
    "Only for a bucket whose name ends in `.doc`. Applies the operations together or not at all, and responds as a " +
    "get would afterwards. Concurrent updates merge, and a retry with the same request ID is applied once or fails. " +
    "The TTL parameters set the lifetime of a new document, and can only extend the expiry of an existing one, up to " +
    "its maximum age. Requires both the read and the write permission. A request with an `Origin` must have the " +
    "type `application/json`.",
  parameters: [
    BUCKET,
    KEY,
    R,
    W,
    PR,
    PW,
    TTL,
    MAX_AGE,
    EXPIRES_AT,
    RENEWABLE_UNTIL,
    booleanQuery("if_exists", "Set to `true` to fail with 404 instead of creating the document."),
    TIMEOUT,
    REQUEST_ID,
    ATTEMPT,
    FIRST_SENT,
  ],
  requestBody: { required: true, content: json(UpdateRequest) },
  responses: {
    200: {
      ...get.responses[200]!,
      description: "The new document, in the siblings format if the client requested it.",
      headers: { ...DOCUMENT_HEADERS, ...VALUE_HEADERS, ...TIME },
      content: {
        "application/vnd.dynamokv.document+json": { schema: Type.Unknown({ description: "The document." }) },
      },
    },
    204: {
      description: "The update was applied, and nothing is left.",
      headers: { ...DOCUMENT_HEADERS, ...TIME },
    },
  },
  errors: {
    400: WRONG_KIND,
    403: QUOTA_EXCEEDED,
    404: "`key_not_found`: the update may not create the document, and the key has no value.",
    409: {
      description:
        "`wrong_type`: a path holds another type. `out_of_range`: a counter would exceed " +
        `64 bits. ${STAMP_ERRORS} ${KEY_LOST}`,
      headers: TIME,
    },
    413: "`record_too_large`: the document would grow beyond its limits.",
  },
};

const renew: Operation = {
  operationId: "renew",
  summary: "Extend the TTL of a value",
  description:
    "Makes every current value valid for at least `ttl_s` more seconds, up to its maximum age. It " +
    "never shortens a TTL, and may grant up to a sixteenth more so that frequent renewals rarely " +
    "write. A renewal needs no context and cannot revive a value that a concurrent delete or put " +
    "has seen.",
  parameters: [BUCKET, KEY, TTL, W, PW, TIMEOUT, REQUEST_ID, FIRST_SENT],
  responses: {
    204: { description: "W replicas have persisted the new expiry time.", headers: { ...EXPIRES, ...TIME } },
  },
  errors: {
    409: `\`not_renewable\`: the value has reached its maximum age, or has none. ${STAMP_REFUSED} ${KEY_LOST}`,
  },
};

const remove: Operation = {
  operationId: "delete",
  summary: "Delete a key",
  description:
    "In a `.lww` or `.doc` bucket, deletes everything earlier, even if a context does not cover it. In any other, " +
    "deletes only the values that the context covers. Without one, the node reads the key and deletes what it finds, and " +
    "fails with 503 `quorum_unreachable` if that read finds nothing but reached fewer than R owners. With `If-Match`, it " +
    "deletes all values or none, and requires both the read and the write permission.",
  parameters: [BUCKET, KEY, R, W, PR, PW, TIMEOUT, ...WRITE_HEADERS, IF_MATCH],
  responses: {
    204: {
      description: "All values covered by the delete have been deleted.",
      headers: { ...NEW_CONTEXT, ...NEW_ETAG, ...TIME },
    },
  },
  errors: {
    400: WRONG_KIND,
    409: { description: `${STAMP_ERRORS} ${KEY_LOST}`, headers: TIME },
    412: PRECONDITION_FAILED,
  },
};

const AFTER = stringQuery("after", "The `next` cursor from the previous page.");
const KEY_PREFIX = stringQuery("prefix", "Return only keys that start with these bytes.");

export const LIST_BUCKETS: Operation = {
  operationId: "listBucketsWithKeys",
  summary: "List the buckets that have keys",
  description:
    "Returns every bucket that has a key or an item, and needs `read` on all buckets. Request pages until " +
    "`next` is absent. A page may be empty before that, and can repeat a bucket of an earlier one. A " +
    "bucket can outlast its last key until every replica has the delete.",
  parameters: [
    query("limit", "Maximum number of buckets per page. Defaults to 1,000.", { minimum: 1, maximum: 10_000 }),
    AFTER,
    R,
    TIMEOUT,
  ],
  responses: { 200: { description: "One page of buckets.", content: json(BucketPage) } },
};

export const LIST_KEYS: Operation = {
  operationId: "listKeys",
  summary: "List the keys of a bucket",
  description:
    "The cost grows with the bucket, and a prefix saves most of it. Request pages until `next` is " +
    "absent; a page may be empty before that.",
  parameters: [
    BUCKET,
    KEY_PREFIX,
    booleanQuery(
      "include_items",
      "Set to `true` to also list the keys that have only items. A key with items can then appear on several pages.",
    ),
    query("limit", "Maximum number of keys per page. Defaults to 1,000.", { minimum: 1, maximum: 10_000 }),
    AFTER,
    R,
    TIMEOUT,
  ],
  responses: { 200: { description: "One page of keys.", content: json(KeyPage) } },
};

export const SCAN: Operation = {
  operationId: "scan",
  summary: "Scan all records",
  description:
    "Every key or item that exists for the entire scan is returned exactly once, even if nodes join, " +
    "leave or fail. A scan is not a snapshot, and fallback nodes do not count toward `r`. A page " +
    "ends early at 1 MiB or half of the timeout, so request pages until `next` is absent. Nodes " +
    "throttle scans, and more than a few parallel segments do not help.",
  parameters: [
    stringQuery("bucket", "The bucket to scan. Defaults to all buckets."),
    KEY_PREFIX,
    query("limit", "Maximum number of records per page: up to 1,000, or 10,000 without values.", {
      minimum: 1,
      maximum: 10_000,
    }),
    booleanQuery("values", "Set to `false` to omit the values."),
    query("written_before_ms", "Selects the keys whose last write is known to be before this Unix time.", {
      minimum: 0,
    }),
    AFTER,
    query("segment", "Zero-based index of the segment to scan.", {
      minimum: 0,
      maximum: 1_023,
    }),
    query("segments", "Number of equal segments to split the scan into.", { minimum: 1, maximum: 1_024 }),
    R,
    TIMEOUT,
  ],
  responses: { 200: { description: "One page of records.", content: json(ScanPage) } },
};

const changes: Operation = {
  operationId: "changes",
  summary: "Read the change feed of a bucket",
  description:
    "Returns the current state of the keys and items that have changed since the cursor. Without `after` or `start`, " +
    "the feed begins with every existing one. A key can be repeated, and intermediate " +
    "states can be skipped. Apply the pages in order, and keep each `next`, even of an empty page. The first page of " +
    "a new cursor is always empty. After a 503, repeat the request on any node.",
  parameters: [
    BUCKET,
    AFTER,
    stringQuery("start", "Set to `now`, instead of `after`, to omit the existing keys."),
    {
      ...WAIT,
      description:
        "Waits for up to this many milliseconds until there are records, `more` is true, or `more` or `caughtUp` " +
        "differs from the previous page. Otherwise responds with an empty page. `timeout_ms` applies to each read.",
    },
    query("limit", "Maximum number of records per page. Defaults to 1,000.", { minimum: 1, maximum: 1_000 }),
    booleanQuery("values", "Set to `false` to omit the values."),
    TIMEOUT,
  ],
  responses: { 200: { description: "One page of changes.", content: json(ChangePage) } },
  errors: {
    400: "`invalid_query`: a parameter is invalid, or the cursor belongs to another cluster or bucket.",
    409: "`changes_not_enabled`: the bucket has no change feed.",
    410:
      "`cursor_expired`: changes may have been missed. Start without `after`, and at the first page with " +
      "`more: false`, discard the keys that were not reported.",
  },
};

/** The same operations on an item instead of a key. */
export function forItems(operations: Readonly<Record<string, Operation>>): Record<string, Operation> {
  const forItem = ({ operationId, summary, parameters = [], ...operation }: Operation): Operation => ({
    ...operation,
    operationId: `${operationId.replace(/Key$/, "")}Item`,
    summary: `${summary} (item)`,
    description: "The same as for a key, but on the item with this sort key.",
    parameters: parameters.flatMap((parameter) => (parameter === KEY ? [KEY, SORT] : parameter)),
  });
  return Object.fromEntries(Object.entries(operations).map(([method, each]) => [method, forItem(each)]));
}

const RANGE = [
  BUCKET,
  KEY,
  stringQuery("from", "The inclusive lower bound of the sort keys."),
  stringQuery("to", "The exclusive upper bound of the sort keys."),
  stringQuery("prefix", "Select only sort keys that start with these bytes."),
  AFTER,
];
const PAGE_ETAG = responseHeader(
  "ETag",
  "Changes with the returned items, and when `next` appears or disappears.",
);

export const READ_RANGE: Operation = {
  operationId: "readRange",
  summary: "Read the items of a key in order",
  description:
    "Every item that exists throughout is returned exactly once, but the pages are not a snapshot. " +
    "Fallback nodes do not count toward `r`. A page ends early at 1 MiB or half of the timeout and may " +
    "be empty, so request pages until `next` is absent.",
  parameters: [
    ...RANGE,
    stringQuery(
      "start_after",
      "Start behind this sort key, in the direction of reading. `after` overrides it.",
    ),
    booleanQuery("reverse", "Set to `true` for descending order. `from` and `to` keep their meaning."),
    query("limit", "Maximum number of items per page. Defaults to 100.", { minimum: 1, maximum: 1_000 }),
    booleanQuery("values", "Set to `false` to omit the values."),
    R,
    TIMEOUT,
    WAIT,
    header("If-None-Match", "The ETag of an earlier response."),
  ],
  responses: {
    200: { description: "One page of items.", headers: PAGE_ETAG, content: json(RangePage) },
    304: { description: "Not modified.", headers: PAGE_ETAG },
  },
};

const deleteRange: Operation = {
  operationId: "deleteRange",
  summary: "Delete a range of items",
  description:
    "Reads one page and deletes its items. In a bucket with siblings, values written since that read stay. Repeat with `after` until " +
    "`next` is absent. It is not atomic: after an error, some items may have been deleted, and a retry " +
    "deletes what the range holds at that time. Requires both the read and the write permission.",
  parameters: [
    ...RANGE,
    booleanQuery("all", "Set to `true` instead of `from`, `to` or `prefix` to delete every item."),
    query("limit", "Maximum number of items to delete. Defaults to 100.", { minimum: 1, maximum: 100 }),
    R,
    W,
    PW,
    TIMEOUT,
    FIRST_SENT,
  ],
  responses: { 200: { description: "The page has been deleted.", content: json(RangeDeletion) } },
  errors: { 409: STAMP_ERRORS },
};

const batch: Operation = {
  operationId: "batch",
  summary: "Run up to 100 operations in one request",
  description:
    "A batch is not a transaction, and its operations run concurrently, in no particular order. " +
    "Check the `status` of each result. If every operation fails with a 503 other than `overloaded`, and none " +
    "may have been applied, the batch returns that error instead, so that the client tries another node. The query parameters apply to every operation. To retry, " +
    "resend the whole batch with the same request ID and `X-Dynamo-Attempt`. Operation i gets the " +
    "ID `ID.i`, which limits the ID to 61 characters. A request with an `Origin` must have the " +
    "type `application/json`.",
  parameters: [R, W, PR, PW, TIMEOUT, REQUEST_ID, ATTEMPT, FIRST_SENT],
  requestBody: { required: true, content: json(BatchRequest) },
  responses: {
    200: {
      description: "The results, in the order of the operations.",
      headers: TIME,
      content: json(BatchResponse),
    },
  },
};

const ring: Operation = {
  operationId: "ring",
  summary: "Get the routing table, to send requests directly to an owner",
  responses: { 200: { description: "The routing table.", content: json(RoutingTableSchema) } },
  errors: { 503: "`no_ring`: the ring has not been bootstrapped." },
};

const time: Operation = {
  operationId: "time",
  summary: "Get the cluster time, by which values expire",
  responses: { 200: { description: "The cluster time.", headers: TIME, content: json(ClusterTime) } },
};

const keyOperations = { get, put, post: update, patch: renew, delete: remove };

const clientApi: Api = {
  title: "DynamoKV client API",
  hasUsers: true,
  description: "The client port reads and writes keys and items. Any node can serve any request.",
  paths: {
    "/v1/kv/{bucket}/{key}": keyOperations,
    "/v1/kv/{bucket}": { get: LIST_KEYS },
    "/v1/items/{bucket}/{key}/{sort}": forItems(keyOperations),
    "/v1/items/{bucket}/{key}": { get: READ_RANGE, delete: deleteRange },
    "/v1/buckets": { get: LIST_BUCKETS },
    "/v1/scan": { get: SCAN },
    "/v1/changes/{bucket}": { get: changes },
    "/v1/batch": { post: batch },
    "/v1/ring": { get: ring },
    "/v1/time": { get: time },
  },
};

export const clientDocument = (): object => openApiDocument(clientApi, ClientError);
