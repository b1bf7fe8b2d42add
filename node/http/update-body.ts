import { UpdateOperation, UpdateRequest } from "../../common/api/operations.ts";
import { MalformedBytes } from "../core/codec/bytes.ts";
import {
  isExactNumber,
  MAX_JSON_DEPTH,
  parseBoundedJson,
  parseExactJson,
  withoutNulls,
  withoutZeroFraction,
} from "../core/codec/json.ts";
import type { DocumentOperation } from "../core/version/document-update.ts";
import { MAX_JSON_ELEMENTS } from "../core/version/document.ts";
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
    body = parseBoundedJson(bytes, MAX_JSON_ELEMENTS, parseExactJson);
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

function parseOperation(fields: unknown, name: string): DocumentOperation {
  if (!isJsonObject(fields)) throw invalid(`${name} must be an object`);
  // Finding the cause of an error is slow, so a list that is too long in any case is not validated.
  if ([fields["path"], fields["members"]].some((list) => Array.isArray(list) && list.length > MAX_MEMBERS))
    throw invalid(`${name} lists more than ${MAX_MEMBERS} names or members: split the request`);
  const operation = validateOperation(UpdateOperation, normalize(fields), invalid, name);
  const { op, path } = operation;
  switch (op) {
    case "set":
      // A deeper document could not be put again by a restore.
      if (path.length + depthOf(operation.value) > MAX_JSON_DEPTH)
        throw invalid(`${name} would nest the document more than ${MAX_JSON_DEPTH} levels deep`);
      return { op, path, value: JSON.stringify(operation.value) };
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
  if (op === "set" && value === null) return { ...given, value };
  // Go encodes an empty slice as null, unless it was allocated.
  if ((op === "add" || op === "remove") && members === null) return { ...given, members: [] };
  // A null amount is not taken for the default, because JavaScript encodes NaN as null.
  if ((op === "increment" || op === "take") && by !== undefined)
    return { ...given, by: toInteger(JSON.stringify(by)) };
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

function depthOf(value: unknown): number {
  if (typeof value !== "object" || value === null || isExactNumber(value)) return 0;
  return 1 + Object.values(value).reduce<number>((deepest, child) => Math.max(deepest, depthOf(child)), 0);
}

function invalid(message: string): HttpError {
  return new HttpError(400, "invalid_operation", message);
}
