import { Type } from "typebox";
import {
  ATTEMPT_HEADER,
  CONTEXT_HEADER,
  EXPIRES_HEADER,
  FAILED_CONTEXT_HEADER,
  MODIFIED_HEADER,
  OWNERS_HEADER,
  REQUEST_ID_HEADER,
  MAX_REQUEST_ID_LENGTH,
  SIBLINGS_TYPE,
  MAX_TTL_SECONDS,
} from "../http.ts";
import {
  BatchAnswer,
  BatchRequest,
  ClientError,
  KeyPage,
  RoutingTableSchema,
  ScanPage,
  Siblings,
} from "./client-schemas.ts";
import {
  type Answer,
  type Api,
  type Content,
  json,
  openApiDocument,
  type Operation,
  type Parameter,
} from "./document.ts";

/** The OpenAPI description of the client port. See docs/reference/http-api.md. */

const path = (name: string, description: string): Parameter => ({
  name,
  in: "path",
  required: true,
  description: `${description} Bytes that are not printable ASCII are written as %XX.`,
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

export const BUCKET = path("bucket", "1 to 255 bytes.");
export const KEY = path("key", "1 to 1,024 bytes.");
const R = query("r", "How many replicas must answer a read. By default the node's: 2.", {
  minimum: 1,
  maximum: 7,
});
const W = query("w", "How many replicas must have the write on stable storage. By default the node's: 2.", {
  minimum: 1,
  maximum: 7,
});
const PR = query("pr", "How many of `r` must be owners of the key, not stand-ins.", {
  minimum: 1,
  maximum: 7,
});
const PW = query("pw", "How many of `w` must be owners of the key, not stand-ins.", {
  minimum: 1,
  maximum: 7,
});
const TIMEOUT = query("timeout_ms", "Milliseconds until an answer is due. By default 2,000.", { minimum: 1 });
const TTL = query("ttl_s", "Seconds until the value expires. 0: never. By default the bucket's.", {
  minimum: 0,
  maximum: MAX_TTL_SECONDS,
});
const MAX_AGE = query("max_age_s", "Seconds from the put, beyond which no renewal goes. At least `ttl_s`.", {
  minimum: 1,
  maximum: MAX_TTL_SECONDS,
});
const FIRST_WRITTEN = query(
  "modified_ms",
  "In a bucket that shows the latest value: when this one was first written, in milliseconds since 1970.",
  { minimum: 1 },
);
const REQUEST_ID: Parameter = {
  ...header(REQUEST_ID_HEADER, "Names the request. A retry with the same name is the same write."),
  schema: Type.String({ pattern: `^[!-~]{1,${MAX_REQUEST_ID_LENGTH}}$` }),
};
export const CONTEXT = header(
  CONTEXT_HEADER,
  "The context of the answer that this write is based on. Without it, the write replaces nothing.",
);
const OF_WRITES = [
  CONTEXT,
  REQUEST_ID,
  {
    ...header(ATTEMPT_HEADER, "Which attempt of the write this is."),
    schema: Type.Integer({ minimum: 1, maximum: 999 }),
  },
  header(FAILED_CONTEXT_HEADER, "The context that a failed attempt was answered with."),
];

const shown = (name: string, description: string): Required<Answer>["headers"] => ({
  [name]: { description, schema: Type.String() },
});
const NEW_CONTEXT = shown(CONTEXT_HEADER, "Send it with the next write of this key.");
const EXPIRES = shown(EXPIRES_HEADER, "When the value expires (ISO 8601). Missing if it does not.");
const OF_READS = {
  ...NEW_CONTEXT,
  ...EXPIRES,
  ...shown(OWNERS_HEADER, "`answered/total`: how many owners of the key have answered."),
  ...shown("ETag", "Changes exactly if other values are shown."),
};

/** Older OpenAPI tools recognize this type as a file. */
const BYTES = Type.Unsafe<Uint8Array>({
  type: "string",
  format: "binary",
  description: "The bytes of the value.",
});

/** Any media type is stored and returned as is, but client generators use only the first one listed. */
export const VALUE: Content = { "application/octet-stream": { schema: BYTES }, "*/*": { schema: BYTES } };

const get: Operation = {
  operationId: "get",
  summary: "Read a value",
  description: `Ask for \`${SIBLINGS_TYPE}\`. Then none, one and many values come in one shape.`,
  parameters: [
    BUCKET,
    KEY,
    R,
    PR,
    TIMEOUT,
    REQUEST_ID,
    header("If-None-Match", "The ETag of an earlier answer."),
  ],
  responses: {
    200: {
      description: "The value. Or all values in one shape, if that was asked for.",
      headers: { ...OF_READS, ...shown(MODIFIED_HEADER, "When the value was written (ISO 8601).") },
      content: { ...VALUE, [SIBLINGS_TYPE]: { schema: Siblings } },
    },
    300: {
      description: "Several values that were written concurrently. Merge them, and put the result.",
      headers: OF_READS,
      content: { [SIBLINGS_TYPE]: { schema: Siblings } },
    },
    304: { description: "Nothing has changed.", headers: OF_READS },
    404: {
      description: "No value. There is a context if the key was deleted or has expired.",
      headers: OF_READS,
      content: json(ClientError),
    },
  },
};

const put: Operation = {
  operationId: "put",
  summary: "Write a value",
  description:
    "A put without a context replaces nothing: the value becomes a sibling of those that are there.",
  parameters: [BUCKET, KEY, W, PW, TTL, MAX_AGE, FIRST_WRITTEN, TIMEOUT, ...OF_WRITES],
  requestBody: { required: true, content: VALUE },
  responses: {
    204: { description: "W replicas have it on stable storage.", headers: { ...NEW_CONTEXT, ...EXPIRES } },
  },
};

const renew: Operation = {
  operationId: "renew",
  summary: "Let a value that expires live longer",
  parameters: [BUCKET, KEY, TTL, W, PW, TIMEOUT, REQUEST_ID],
  responses: {
    204: { description: "W replicas have the later expiry on stable storage.", headers: EXPIRES },
  },
};

const remove: Operation = {
  operationId: "delete",
  summary: "Delete a key",
  description: "With a context, only what that context has seen is deleted.",
  parameters: [BUCKET, KEY, R, W, PR, PW, TIMEOUT, ...OF_WRITES],
  responses: {
    204: { description: "Everything that the delete has seen is deleted.", headers: NEW_CONTEXT },
  },
};

const text = (name: string, description: string): Parameter => ({
  name,
  in: "query",
  description,
  schema: Type.String(),
});
const AFTER = text("after", "The `next` of the page before.");

export const LIST_KEYS: Operation = {
  operationId: "listKeys",
  summary: "List the keys of a bucket",
  description:
    "For people and small tools: a whole list reads every row of the store. Go on until `next` is missing.",
  parameters: [
    BUCKET,
    text("prefix", "The first bytes of the keys."),
    query("limit", "Keys of a page. By default 1,000.", { minimum: 1, maximum: 10_000 }),
    AFTER,
    R,
    TIMEOUT,
  ],
  responses: { 200: { description: "A page.", content: json(KeyPage) } },
};

export const SCAN: Operation = {
  operationId: "scan",
  summary: "Read all records",
  description:
    "Every key that exists during the whole scan is there exactly once. Go on until `next` is missing.",
  parameters: [
    text("bucket", "If it is missing, the scan reads all buckets."),
    query("limit", "Records of a page: 1 to 1,000, without values 10,000.", { minimum: 1, maximum: 10_000 }),
    { ...text("values", "`false` leaves out the values."), schema: Type.Boolean() },
    AFTER,
    query("segment", "Which of `segments` equal parts is read, counted from 0.", {
      minimum: 0,
      maximum: 1_023,
    }),
    query("segments", "The number of parts.", { minimum: 1, maximum: 1_024 }),
    R,
    TIMEOUT,
  ],
  responses: { 200: { description: "A page.", content: json(ScanPage) } },
};

const batch: Operation = {
  operationId: "batch",
  summary: "Up to 100 operations in one request",
  description: "It is no transaction, and it has no order. Look at the `status` of each result.",
  parameters: [R, W, PR, PW, TIMEOUT, REQUEST_ID],
  requestBody: { required: true, content: json(BatchRequest) },
  responses: {
    200: { description: "The results in the order of the operations.", content: json(BatchAnswer) },
  },
};

const ring: Operation = {
  operationId: "ring",
  summary: "The routing table, to send a key straight to an owner",
  responses: { 200: { description: "The table.", content: json(RoutingTableSchema) } },
};

const clientApi: Api = {
  title: "DynamoKV, client port",
  hasUsers: true,
  description: "Keys and values. Every node answers every request.",
  paths: {
    "/v1/kv/{bucket}/{key}": { get, put, patch: renew, delete: remove },
    "/v1/kv/{bucket}": { get: LIST_KEYS },
    "/v1/scan": { get: SCAN },
    "/v1/batch": { post: batch },
    "/v1/ring": { get: ring },
  },
};

export const clientDocument = (): object => openApiDocument(clientApi, ClientError);
