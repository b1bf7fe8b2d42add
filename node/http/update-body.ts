import { UpdateOperation, UpdateRequest } from "../../common/api/operations.ts";
import { encodeUtf8, MalformedBytes, tryDecode } from "../core/codec/bytes.ts";
import { compactJson, splitArray, splitObject, withoutZeroFraction } from "../core/codec/json-text.ts";
import { MAX_JSON_DEPTH, withoutNulls } from "../core/codec/json.ts";
import type { DocumentOperation } from "../core/version/document-update.ts";
import { recordLimits } from "../core/version/limits.ts";
import { HttpError } from "./errors.ts";
import {
  isJsonObject,
  type JsonObject,
  listOperations,
  operationsForm,
  validateOperation,
} from "./validation.ts";

/** Enough to replace every member of a full document. */
const MAX_MEMBERS = 2 * recordLimits.elements;

/**
 * Parses the body of an update, which is an UpdateRequest.
 * @throws HttpError 400 invalid_operation
 */
export function parseUpdateBody(bytes: Uint8Array): DocumentOperation[] {
  let body: unknown;
  try {
    body = parseEnvelope(compactJson(bytes));
  } catch (error) {
    if (!(error instanceof MalformedBytes)) throw error;
    throw invalid(`the body is not usable as an update: ${error.message}; to store a value, use PUT`);
  }
  const list = listOperations(UpdateRequest, body);
  if (list === undefined)
    throw invalid(`the body must be ${operationsForm(UpdateRequest)}; to store a value, use PUT`);
  const operations = list.map((each, i) => parseOperation(each, `operations[${i}]`));
  const members = operations.reduce(
    (sum, each) => sum + ("members" in each ? (each.members?.length ?? 0) : 0),
    0,
  );
  if (members > MAX_MEMBERS)
    throw invalid(`the operations have more than ${MAX_MEMBERS} members: split the request`);
  checkDisjoint(operations);
  return operations;
}

/**
 * Parses the body down to the names and members of its operations. `value` and `by` remain compact JSON text unless
 * they are null, and what is nested in a name or member, where it is invalid anyway, is omitted.
 */
function parseEnvelope(body: string): unknown {
  let remaining = 2 * MAX_MEMBERS;
  const parse = (json: string, depth: number): unknown => {
    if (!json.startsWith("[") && !json.startsWith("{")) return JSON.parse(json);
    if (depth > OPERATION_DEPTH + 1) return {};
    const parts = json.startsWith("[") ? splitArray(json, remaining) : splitObject(json, remaining);
    if (parts === undefined)
      throw invalid(
        `the body is too complex, for example with more than ${MAX_MEMBERS} names or members: split it`,
      );
    remaining -= Array.isArray(parts) ? parts.length : parts.size;
    if (Array.isArray(parts)) return parts.map((part) => parse(part, depth + 1));
    const fields = [...parts].map(([name, part]) => {
      const staysText = depth === OPERATION_DEPTH && (name === "value" || name === "by") && part !== "null";
      return [name, staysText ? part : parse(part, depth + 1)] as const;
    });
    return Object.fromEntries(fields);
  };
  return parse(body, 1);
}

/** An operation is in a list, which is in the body. */
const OPERATION_DEPTH = 3;

function parseOperation(fields: unknown, name: string): DocumentOperation {
  if (!isJsonObject(fields)) throw invalid(`${name} must be an object`);
  // Finding the cause of an error is slow, so a list that is too long in any case is not validated.
  if ([fields["path"], fields["members"]].some((list) => Array.isArray(list) && list.length > MAX_MEMBERS))
    throw invalid(`${name} lists more than ${MAX_MEMBERS} names or members: split the request`);
  const operation = validateOperation(UpdateOperation, normalize(fields), invalid, name);
  const { op, path } = operation;
  switch (op) {
    case "set": {
      const value = operation.value as string;
      // Limit the depth of the resulting document, or a restore could not put it back. For a short path, the limit on
      // the depth of the body already ensures this.
      const maxDepth = MAX_JSON_DEPTH - path.length;
      if (
        path.length > OPERATION_DEPTH &&
        tryDecode(() => compactJson(encodeUtf8(value), maxDepth)) === undefined
      )
        throw invalid(`${name} would nest the document more than ${MAX_JSON_DEPTH} levels deep`);
      return { op, path, value };
    }
    case "increment":
    case "take":
      return { op, path, by: BigInt(operation.by ?? 1) };
    case "unset":
      return { op: "remove", path, members: undefined };
    case "add":
    case "remove":
      return { op, path, members: operation.members };
  }
}

/** Undoes the habits of JSON encoders, which the schema does not describe. */
function normalize(fields: JsonObject): JsonObject {
  const { op, value, by, members } = fields;
  const given = withoutNulls(fields);
  if (op === "set" && value === null) return { ...given, value: "null" };
  // Go encodes an empty slice as null, unless it was allocated.
  if ((op === "add" || op === "remove") && members === null) return { ...given, members: [] };
  // A null amount is not taken for the default, because JavaScript encodes NaN as null.
  if ((op === "increment" || op === "take") && by !== undefined)
    return { ...given, by: typeof by === "string" ? toInteger(by) : null };
  return given;
}

/** Returns null unless the JSON text is an integer, without rounding a fraction. */
function toInteger(text: string): number | null {
  // Java writes a double from ten million on with an exponent. Up to 15 digits convert without rounding.
  const isScientific = /^-?\d(?:\.\d{1,14})?e\+?\d+$/i.test(text);
  const digits = isScientific ? String(Number(text)) : withoutZeroFraction(text);
  return /^-?\d+$/.test(digits) ? Number(digits) : null;
}

/** No path may be a prefix of another, where a member counts as the last name of its path. */
function checkDisjoint(operations: readonly DocumentOperation[]): void {
  const targets = operations.map((operation) => {
    const members = "members" in operation ? operation.members : undefined;
    return { path: operation.path, members: members && new Set(members) };
  });
  for (const [i, outer] of targets.entries()) {
    for (const [j, inner] of targets.entries()) {
      if (i === j || !outer.path.every((name, depth) => name === inner.path[depth])) continue;
      const nextNames =
        inner.path.length > outer.path.length ? [inner.path[outer.path.length]!] : inner.members;
      if (outer.members === undefined || [...(nextNames ?? [])].some((name) => outer.members!.has(name)))
        throw invalid(
          `operations[${i}] and operations[${j}] overlap: combine them, or send separate requests`,
        );
    }
  }
}

function invalid(message: string): HttpError {
  return new HttpError(400, "invalid_operation", message);
}
