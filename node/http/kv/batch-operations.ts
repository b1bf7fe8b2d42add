import { TTL_SECONDS_MAX } from "../../contract/http-headers.ts";
import { parseBoundedJson } from "../../core/bytes/bounded-json.ts";
import type { AskedTimeToLive, KeyOfBucket } from "../../core/coordinator/requests.ts";
import { BadRequest } from "../server/bad-request.ts";
import { contentTypeOf, contextOf, NO_CONTEXT } from "./kv-headers.ts";
import { isSiblingsBody, wrapperAsValue } from "./siblings-body.ts";
import { parseBucketAndKey } from "./kv-target.ts";

/**
 * The operations of a batch, read from its JSON. The fields mean what path, headers and query mean in a
 * single request, and the same functions check them. A mistake in one operation is that operation's own
 * answer.
 */
export type BatchOperation = KeyOfBucket &
  (
    | { readonly op: "get" }
    | {
        readonly op: "put";
        readonly value: Uint8Array;
        readonly contentType: string;
        readonly context: Uint8Array;
        readonly timeToLive: AskedTimeToLive;
      }
    | { readonly op: "delete"; readonly context: Uint8Array | undefined }
    | { readonly op: "renew"; readonly ttlMs: number | undefined }
  );

export const BATCH_OPERATIONS_MAX = 100;

/** In their order. A BadRequest instead of the list: nothing of the batch may begin. */
export function parseBatch(
  body: Uint8Array,
  valueBytesMax: number,
): readonly (BatchOperation | BadRequest)[] | BadRequest {
  const list = listIn(body);
  if (list === undefined || list.length < 1 || list.length > BATCH_OPERATIONS_MAX) {
    const shape = `{"operations": […]} with 1 to ${BATCH_OPERATIONS_MAX} operations`;
    return new BadRequest(400, "invalid_batch", `the body is not JSON in UTF-8 such as ${shape}`);
  }
  const operations = list.map((item) => parseOperation(item, valueBytesMax));
  const places = new Map<string, number>();
  for (const [i, operation] of operations.entries()) {
    if (operation instanceof BadRequest) continue;
    const name = `${hexOf(operation.bucket)}/${hexOf(operation.key)}`;
    const earlier = places.get(name);
    if (earlier !== undefined) {
      const message = `operations ${earlier} and ${i} have the same key, and a batch has no order: send two batches`;
      return new BadRequest(400, "duplicate_key", message);
    }
    places.set(name, i);
  }
  return operations;
}

type Fields = Readonly<Record<string, unknown>>;

function listIn(body: Uint8Array): readonly unknown[] | undefined {
  try {
    const batch = parseBoundedJson(body, PARTS_MAX);
    const list = isFields(batch) ? batch["operations"] : undefined;
    return Array.isArray(list) ? list : undefined;
  } catch {
    return undefined;
  }
}

/** An operation has eight fields at most. The rest is room for mistakes, which get an answer of their own. */
const PARTS_MAX = 32 * BATCH_OPERATIONS_MAX;

/** Besides op, bucket and key. A misspelt name is refused: without its ttlSeconds a session would stay. */
const FIELDS = {
  get: [],
  put: ["value", "contentType", "context", "ttlSeconds", "maxAgeSeconds"],
  delete: ["context"],
  renew: ["ttlSeconds"],
} as const;

function parseOperation(item: unknown, valueBytesMax: number): BatchOperation | BadRequest {
  if (!isFields(item)) return invalid("an operation is a JSON object");
  const { op, bucket, key } = item;
  if (op !== "get" && op !== "put" && op !== "delete" && op !== "renew")
    return invalid("op is not get, put, delete or renew");
  const known: readonly string[] = ["op", "bucket", "key", ...FIELDS[op]];
  const unknown = Object.keys(item).find((name) => !known.includes(name));
  if (unknown !== undefined)
    return invalid(`${op} has no field ${JSON.stringify(unknown.slice(0, 40))}; it has ${known.join(", ")}`);
  if (typeof bucket !== "string" || typeof key !== "string") return invalid("bucket and key are not text");
  if (/[/?]/.test(bucket + key))
    return invalid("names are written as in a path: a slash is %2F, and a question mark %3F");
  const target = parseBucketAndKey(`${bucket}/${key}`);
  if (target instanceof BadRequest) return target;
  const names = { bucket: target.bucket, key: target.key };
  const context = contextIn(item);
  if (context instanceof BadRequest) return context;
  switch (op) {
    case "get":
      return { op, ...names };
    case "delete":
      return { op, ...names, context };
    case "renew": {
      const life = lifeIn(item);
      return life instanceof BadRequest ? life : { op, ...names, ttlMs: life.ttlMs };
    }
    case "put":
      return putOf(item, { ...names, context: context ?? NO_CONTEXT }, valueBytesMax);
  }
}

function putOf(
  item: Fields,
  target: KeyOfBucket & { readonly context: Uint8Array },
  valueBytesMax: number,
): BatchOperation | BadRequest {
  const { value: text, contentType: type = "" } = item;
  const value = typeof text === "string" ? base64In(text) : undefined;
  if (value === undefined) return invalid("value is not text in base64, with padding");
  if (value.length > valueBytesMax)
    return new BadRequest(413, "value_too_large", `the value is longer than ${valueBytesMax} bytes`);
  if (isSiblingsBody(value)) return wrapperAsValue;
  if (typeof type !== "string") return invalid("contentType is not text");
  const contentType = contentTypeOf({ headers: { "content-type": type }, rawHeaders: [] });
  if (contentType instanceof BadRequest) return contentType;
  const timeToLive = lifeIn(item);
  if (timeToLive instanceof BadRequest) return timeToLive;
  return { op: "put", ...target, value, contentType, timeToLive };
}

/** Node.js skips what is not base64. Then the bytes are fewer than the text has room for. */
function base64In(text: string): Uint8Array | undefined {
  const bytes = Buffer.from(text, "base64");
  const padding = text.endsWith("==") ? 2 : text.endsWith("=") ? 1 : 0;
  return 4 * (bytes.length + padding) === 3 * text.length ? bytes : undefined;
}

function contextIn({ context }: Fields): Uint8Array | BadRequest | undefined {
  if (context === undefined) return undefined;
  return typeof context === "string"
    ? contextOf({ "x-dynamo-context": context })
    : invalid("context is not text");
}

function lifeIn({ ttlSeconds, maxAgeSeconds }: Fields): AskedTimeToLive | BadRequest {
  if (!isSeconds(ttlSeconds) || !isSeconds(maxAgeSeconds)) {
    const message = `ttlSeconds and maxAgeSeconds are whole numbers from 0 to ${TTL_SECONDS_MAX}`;
    return new BadRequest(400, "invalid_ttl", message);
  }
  return {
    ...(ttlSeconds !== undefined && { ttlMs: 1_000 * ttlSeconds }),
    ...(maxAgeSeconds !== undefined && { maxAgeMs: 1_000 * maxAgeSeconds }),
  };
}

function isSeconds(value: unknown): value is number | undefined {
  if (value === undefined) return true;
  return typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= TTL_SECONDS_MAX;
}

function isFields(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function invalid(message: string): BadRequest {
  return new BadRequest(400, "invalid_operation", message);
}

function hexOf(name: Uint8Array): string {
  return asBuffer(name).toString("hex");
}

function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
