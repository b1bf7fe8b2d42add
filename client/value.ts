import { types } from "node:util";
import { hasOtherCharset, isJson, isJsonType, JSON_TYPE, TEXT_TYPE } from "../common/api/content-type.ts";
import { DynamoError } from "./errors.ts";
import { LONE_SURROGATE } from "./http.ts";

/**
 * Converts between application values and the bytes that the server stores. Whatever a conversion would
 * change or drop is an error.
 */

/** A Uint8Array is stored unchanged, a string as UTF-8 text, and anything else as JSON. */
export type Value =
  string | number | boolean | null | Uint8Array | { readonly [name: string]: unknown } | JsonObject;

/**
 * A plain object, an array, or an object with a toJSON method. Of all other objects, the type system can exclude only
 * those with a toStringTag, such as Map, Set, Promise and ArrayBuffer.
 */
export type JsonObject = object & { readonly [Symbol.toStringTag]?: never };

export interface EncodedValue {
  readonly bytes: Uint8Array;
  readonly contentType: string;
}

/** Throws DynamoError invalid_argument if the value, or any part of it, cannot be stored exactly. */
export function encodeValue(value: Value, contentType: string | undefined): EncodedValue {
  // Copied, because the caller may reuse the buffer while the request is queued or retried.
  if (value instanceof Uint8Array)
    return { bytes: Buffer.from(value), contentType: contentType ?? "application/octet-stream" };
  if (typeof value === "string") {
    if (LONE_SURROGATE.test(value))
      throw invalidValue("the value contains a lone surrogate, which UTF-8 cannot encode; store it as bytes");
    contentType ??= TEXT_TYPE;
    if (isJsonType(contentType) && !isJson(value))
      throw invalidValue(`a string is stored as its text, which is not ${contentType}; use JSON.stringify()`);
    if (hasOtherCharset(contentType))
      throw invalidValue(`a string is stored as UTF-8, which is not ${contentType}; encode it as bytes`);
    return { bytes: Buffer.from(value, "utf8"), contentType };
  }
  return encodeJson(value, contentType);
}

/** Like `encodeValue`, but a string becomes JSON too. */
export function encodeJson(value: unknown, contentType = JSON_TYPE): EncodedValue {
  if (value === undefined) throw invalidValue("undefined cannot be stored; use delete() to remove a key");
  try {
    return { bytes: Buffer.from(toJson(value, "value", new Set())), contentType };
  } catch (cause) {
    if (cause instanceof DynamoError) throw cause;
    throw invalidValue(`the value cannot be serialized as JSON: ${String(cause)}`, cause);
  }
}

export const LEASE_TYPE = "application/vnd.dynamokv.lease+json";

/**
 * Like JSON.stringify, but lossless: it keeps -0, and rejects what would change, such as NaN or an Error. A property
 * whose value is undefined is omitted, because it also reads back as undefined.
 *
 * @param path names the value in errors
 * @param ancestors the objects that contain the value
 */
function toJson(original: unknown, path: string, ancestors: Set<object>): string {
  const reject = (what: string, suggestion: string): DynamoError =>
    invalidValue(`${path}: ${what} cannot be stored as JSON. ${suggestion}`);
  if (types.isDate(original) && Number.isNaN(original.getTime())) throw reject("an invalid Date", USE_NULL);
  // The toJSON of a Buffer returns a list of numbers, which would not read back as bytes.
  const value = hasToJson(original) && !(original instanceof Uint8Array) ? original.toJSON() : original;
  if (value === null || typeof value === "string" || typeof value === "boolean") return JSON.stringify(value);
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw reject(String(value), USE_NULL);
    return Object.is(value, -0) ? "-0" : String(value);
  }
  if (value === undefined) throw reject("undefined", USE_NULL);
  if (typeof value === "bigint") throw reject("a BigInt", "Convert it to a string.");
  if (typeof value !== "object") throw reject(`a ${typeof value}`, "Remove it.");
  if (isRawJSON(value)) return JSON.stringify(value);
  if (ancestors.has(value)) throw reject("a circular reference", "Remove it.");
  if (
    (Array.isArray(value) || isPlain(value)) &&
    Object.getOwnPropertySymbols(value).some((key) => Object.prototype.propertyIsEnumerable.call(value, key))
  )
    throw reject("a symbol key", "Use string keys.");

  ancestors.add(value);
  let json: string;
  if (Array.isArray(value)) {
    const items = Array.from(value, (item, i) => toJson(item, `${path}[${i}]`, ancestors));
    if (Object.keys(value).length > items.length) throw reject("an array with properties", "Use an object.");
    json = `[${items.join()}]`;
  } else if (isPlain(value)) {
    // Detects `{ ...entry, field }`, written by mistake for `{ ...entry.value, field }`.
    if (ENTRY_FIELDS.every((field) => field in value)) throw reject("a copy of an Entry", USE_VALUE);
    const fields = Object.entries(value)
      .filter(([, field]) => field !== undefined)
      .map(([name, field]) => `${JSON.stringify(name)}:${toJson(field, `${path}.${name}`, ancestors)}`);
    json = `{${fields.join()}}`;
  } else {
    // There is no way to tell whether an instance has private fields or internal state.
    const kind = value instanceof Uint8Array ? "Uint8Array" : value.constructor.name;
    throw reject(`an instance of ${kind}`, SUGGESTIONS[kind] ?? "Use a plain object, or define toJSON().");
  }
  ancestors.delete(value);
  return json;
}

const ENTRY_FIELDS = ["siblings", "context", "etag", "owners", "bucket", "key", "sort"];

/** Without it, a result of JSON.rawJSON would pass for an object with the field rawJSON. */
const { isRawJSON } = JSON as unknown as { isRawJSON: (value: unknown) => boolean };

function hasToJson(value: unknown): value is { toJSON(): unknown } {
  return typeof (value as { toJSON?: unknown } | null | undefined)?.toJSON === "function";
}

/** Does not compare with Object.prototype, because test runners such as Jest have one per sandbox. */
function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

const USE_NULL = "Use null or a string.";
const USE_VALUE = "Use its value.";
const SUGGESTIONS: Readonly<Record<string, string>> = {
  Set: "Use an array.",
  Map: "Use Object.fromEntries(map).",
  Blob: "Use await blob.bytes().",
  Promise: "Is an await missing?",
  ArrayBuffer: "Wrap it: new Uint8Array(buffer).",
  Uint8Array: "Store bytes as a separate value, or encode them as text.",
  Entry: USE_VALUE,
  Sibling: USE_VALUE,
};

function invalidValue(message: string, cause?: unknown): DynamoError {
  return new DynamoError(message, { code: "invalid_argument", cause });
}

/**
 * Returns the first number in valid JSON that JSON.parse would round, such as a 64-bit ID or a decimal amount
 * that another language has written. An update would store the rounded number.
 */
export function findRoundedNumber(json: string): string | undefined {
  if (!/[\d.]{16}|\d[eE][+-]?\d{3}/.test(json)) return undefined;
  for (const [token] of json.matchAll(STRING_OR_NUMBER))
    if (!token.startsWith('"') && isRounded(token)) return token;
  return undefined;
}

function isRounded(token: string): boolean {
  const number = Number(token);
  if (/^-?\d{16,}$/.test(token)) return String(number) !== token;
  const digits = /[1-9](?:\d*[1-9])?/.exec(token.split(/e/i)[0]!.replace(".", ""))?.[0].length ?? 0;
  return digits > MAX_DOUBLE_DIGITS || (digits > 0 && (number === 0 || !Number.isFinite(number)));
}

/** Some languages print every double with this many digits, so only longer numbers are more precise. */
const MAX_DOUBLE_DIGITS = 17;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
