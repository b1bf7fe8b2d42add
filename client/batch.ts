import { randomUUID } from "node:crypto";
import { REQUEST_ID_HEADER } from "../common/api/http.ts";
import { contextOf, Entry, type OwnersResponded, Sibling } from "./entry.ts";
import { DynamoError } from "./errors.ts";
import { type RequestMeta, isObject, parseJson, pathSegment } from "./http.ts";
import {
  assertDefined,
  type BucketKey,
  type Key,
  type ReadOptions,
  toBucketKey,
  type WriteOptions,
} from "./options.ts";
import type { Call, CallResult } from "./retry.ts";
import { encodeValue, type Value } from "./value.ts";

/** Encodes batch requests and decodes their responses. */

/** Builds the call. All attempts share one request ID, so each write in the batch is applied at most once. */
export function buildBatchCall(
  operations: readonly BatchOperation[],
  { r, w, pr, pw, signal, attempt = 1, firstSentMs, requestId: ownId }: BatchOptions,
  timeoutMs: number,
): Call {
  const requestId = ownId ?? randomUUID();
  const quorum = Object.entries({ r, w, pr, pw }).filter(([, count]) => count !== undefined);
  return {
    method: "POST",
    path: "/v1/batch",
    query: quorum.map(([name, count]) => `${name}=${count}`).join("&"),
    headers: { [REQUEST_ID_HEADER]: requestId, "Content-Type": "application/json" },
    body: encodeBody(operations),
    requestId,
    timeoutMs,
    signal,
    writes: true,
    firstAttempt: attempt,
    firstSentMs,
    isRepeat: attempt > 1 && ownId !== undefined,
    expected: [200],
  };
}

/** Throws DynamoError invalid_argument if a name or value cannot be stored. */
function encodeBody(operations: readonly BatchOperation[]): Uint8Array {
  const encoded = operations.map((operation) => {
    // The node refuses a condition in a batch, but JSON would drop an undefined one, so check for that here.
    assertDefined("an operation in a batch", operation, ["ifMatch", "ifAbsent", "writtenBefore"]);
    const context = "context" in operation ? contextOf(operation) : undefined;
    // With an undefined `sort`, this would delete the key instead of an item. A context prevents that mistake, because
    // it is valid only for its own key or item.
    if (operation.op === "delete" && context === undefined)
      assertDefined("a delete in a batch", operation, ["sort"]);
    const { bucket, key, sort } = targetOf(operation);
    const names = {
      bucket: pathSegment(bucket, "bucket"),
      key: pathSegment(key, "key"),
      sort: sort === undefined ? undefined : pathSegment(sort, "sort key"),
    };
    if (operation.op !== "put") return { ...operation, ...names, context };
    const { bytes, contentType } = encodeValue(operation.value, operation.contentType);
    return { ...operation, ...names, context, value: toBase64(bytes), contentType };
  });
  return Buffer.from(JSON.stringify({ operations: encoded }));
}

function targetOf({ bucket, key, sort }: BatchOperation): BucketKey {
  const name = toBucketKey(bucket, key);
  if (name.sort !== undefined && sort !== undefined)
    throw new DynamoError("the key already names an item; omit sort", { code: "invalid_argument" });
  return { sort, ...name };
}

/**
 * Returns the results in operation order. Throws DynamoError invalid_response if they do not match the
 * operations.
 */
export function parseBatchResults(
  { response, endpoint, maybeAppliedBefore, firstSentMs }: CallResult,
  operations: readonly BatchOperation[],
  requestId: string,
): BatchResult[] {
  const body = parseJson(response.body);
  const results = isObject(body) && Array.isArray(body["results"]) ? body["results"] : [];
  if (results.length !== operations.length || !operations.every(({ op }, i) => isResult(op, results[i]))) {
    const message = `${endpoint} did not return a result for each operation; is it a DynamoKV node?`;
    throw new DynamoError(message, { code: "invalid_response", requestId, endpoint });
  }
  return operations.map((operation, i) => {
    const id = ("requestId" in operation ? operation.requestId : undefined) ?? `${requestId}.${i}`;
    const meta = { endpoint, requestId: id, firstSentMs, writes: operation.op !== "get" };
    return parseResult(operation, results[i] as Fields, meta, maybeAppliedBefore);
  });
}

/** Gives a put or delete an ID that does not depend on its place in a batch, unless it has one. */
export function withRequestId(operation: BatchOperation, requestId: string): BatchOperation {
  return operation.op === "put" || operation.op === "delete" ? { requestId, ...operation } : operation;
}

type Fields = Readonly<Record<string, unknown>>;

function isResult(op: BatchOperation["op"], result: unknown): boolean {
  return isObject(result) && (op !== "get" || isObject(result["error"]) || Array.isArray(result["siblings"]));
}

function parseResult(
  operation: BatchOperation,
  result: Fields,
  meta: RequestMeta & Pick<CallResult, "firstSentMs">,
  maybeAppliedBefore: boolean,
): BatchResult {
  const { op } = operation;
  const { bucket, key, sort } = targetOf(operation);
  const { status, error, siblings, owners, context: rawContext } = result;
  const context = typeof rawContext === "string" ? rawContext : "";
  if (isObject(error)) {
    const { code, message } = error;
    const maybeApplied = error["maybeApplied"] === true || (maybeAppliedBefore && meta.writes);
    const retriable = status === 429 || Number(status) >= 500 || code === "stamp_refused";
    const details = { status: Number(status), maybeApplied, retriable };
    const fields = { ...meta, ...details, code: String(code), context: context || undefined };
    return { entry: undefined, expires: undefined, error: new DynamoError(String(message), fields) };
  }
  const expires = toDate(result["expires"]);
  if (op === "renew") return { entry: undefined, expires, error: undefined };
  const values = op === "get" ? (siblings as readonly Fields[]).map(decodeSibling) : [];
  if (op === "put") {
    const encoded = encodeValue(operation.value, operation.contentType);
    values.push(new Sibling({ ...encoded, modified: new Date(), expires }));
  }
  const entry = new Entry({
    bucket,
    key,
    sort,
    siblings: values,
    context,
    etag: typeof result["etag"] === "string" ? result["etag"] : "",
    owners: owners as OwnersResponded,
  });
  return { entry, expires, error: undefined };
}

/** The result of an operation whose whole batch has failed. It has the operation's own ID, with which it can be repeated. */
export function failedWithBatch({ op }: BatchOperation, requestId: string, cause: DynamoError): BatchResult {
  const { message, code, status, retriable, firstSentMs, endpoint } = cause;
  const maybeApplied = cause.maybeApplied && op !== "get";
  const fields = { code, status, retriable, firstSentMs, endpoint, requestId, maybeApplied, cause };
  return { entry: undefined, expires: undefined, error: new DynamoError(message, fields) };
}

function decodeSibling({ value, contentType, modified, expires, renewableUntil }: Fields): Sibling {
  return new Sibling({
    bytes: Buffer.from(String(value), "base64"),
    contentType: String(contentType),
    modified: toDate(modified),
    expires: toDate(expires),
    renewableUntil: toDate(renewableUntil),
  });
}

function toDate(text: unknown): Date | undefined {
  return typeof text === "string" ? new Date(text) : undefined;
}

function toBase64(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("base64");
}

/** One operation in a batch. The fields have the same meaning as in the corresponding single call. */
export type BatchOperation = Omit<BucketKey, "key"> & { readonly key: Key } & (
    | { readonly op: "get" }
    | {
        readonly op: "put";
        readonly value: Value;
        /** The context of the entry to replace. Without one, the put overwrites. It must not be undefined. */
        readonly context?: string;
        /** For documents only: writes only if the key has no document, and has not recently had one. */
        readonly ifNew?: boolean | undefined;
        /** Like `ifNew`, but also writes if the document was deleted, has expired or is lost, as a restore needs. */
        readonly ifMissing?: boolean | undefined;
        readonly contentType?: string;
        readonly ttlSeconds?: number;
        readonly maxAgeSeconds?: number;
        /** The times of a sibling that is copied from a scan, instead of `ttlSeconds` and `maxAgeSeconds`. */
        readonly expires?: Date | undefined;
        readonly renewableUntil?: Date | undefined;
        readonly modified?: Date | undefined;
        readonly ttlFromNow?: boolean | undefined;
        /** Lets the application retry this put in another batch. Default: derived from the batch's ID. */
        readonly requestId?: string;
      }
    | {
        readonly op: "delete";
        readonly context?: string;
        /** Instead of `context`: deletes only a key whose last write is known to be before this cluster time. */
        readonly writtenBefore?: Date;
        readonly requestId?: string;
      }
    | { readonly op: "renew"; readonly ttlSeconds: number }
  );

export type BatchOptions = ReadOptions & WriteOptions;

/** The result of one operation. */
export interface BatchResult {
  /** What the single call would return. Undefined for a renewal and on error. */
  readonly entry: Entry | undefined;
  /**
   * When the value expires. Undefined if it never does, and for a get, where each sibling has its own expiry.
   */
  readonly expires: Date | undefined;
  /** The error that the single call would reject with. */
  readonly error: DynamoError | undefined;
}
