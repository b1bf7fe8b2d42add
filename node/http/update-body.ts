import { MalformedBytes } from "../core/codec/bytes.ts";
import {
  isExactNumber,
  MAX_JSON_DEPTH,
  parseBoundedJson,
  parseExactJson,
  withoutNulls,
  withoutZeroFraction,
} from "../core/codec/json.ts";
import { quote } from "../core/codec/schema.ts";
import { isName } from "../core/version/cells.ts";
import type { DocumentOperation } from "../core/version/document-update.ts";
import { MAX_DOCUMENT_ELEMENTS, MAX_JSON_ELEMENTS, MAX_PATH_NAMES } from "../core/version/document.ts";
import { HttpError } from "./errors.ts";

const MAX_OPERATIONS = 100;
/** Enough to replace every member of a full document. */
const MAX_MEMBERS = 2 * MAX_DOCUMENT_ELEMENTS;

const FIELDS = {
  set: ["op", "path", "value"],
  unset: ["op", "path"],
  increment: ["op", "path", "by"],
  add: ["op", "path", "members"],
  remove: ["op", "path", "members"],
};

/**
 * Parses the body of an update: `{ "operations": [ { "op": …, "path": […], … }, … ] }`.
 * @throws HttpError 400 invalid_operation
 */
export function parseUpdateBody(bytes: Uint8Array): DocumentOperation[] {
  let body: unknown;
  try {
    body = parseBoundedJson(bytes, MAX_JSON_ELEMENTS, parseExactJson);
  } catch (error) {
    throw error instanceof MalformedBytes ? invalid(`the body is not usable: ${error.message}`) : error;
  }
  const list = isObject(body) && Object.keys(body).length === 1 ? body["operations"] : undefined;
  if (!Array.isArray(list) || list.length === 0 || list.length > MAX_OPERATIONS)
    throw invalid(
      `the body must be {"operations": […]} with 1 to ${MAX_OPERATIONS} operations; to store a value, use PUT`,
    );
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
  if (!isObject(fields) || typeof fields["op"] !== "string" || !Object.hasOwn(FIELDS, fields["op"]))
    throw invalid(`${name}.op must be one of ${Object.keys(FIELDS).join(", ")}`);
  const op = fields["op"] as keyof typeof FIELDS;
  const given = withoutNulls(fields);
  const unknown = Object.keys(given).find((field) => !FIELDS[op].includes(field));
  if (unknown !== undefined)
    throw invalid(`${name} has the unknown field ${quote(unknown)}; ${op} takes ${FIELDS[op].join(", ")}`);
  const { path } = given;
  // Go encodes an empty slice as null, unless it was allocated.
  const members = fields["members"] === null ? [] : fields["members"];
  // A null amount is not taken for the default, because JavaScript encodes NaN as null.
  const { value, by = 1 } = fields;
  if (!isNameList(path) || path.length > MAX_PATH_NAMES)
    throw invalid(`${name}.path must be an array of 0 to ${MAX_PATH_NAMES} Unicode strings`);
  if (op === "set") {
    if (value === undefined) throw invalid(`${name}.value is missing`);
    // A deeper document could not be converted again after a restore.
    if (path.length + depthOf(value) > MAX_JSON_DEPTH)
      throw invalid(`${name} would nest the document more than ${MAX_JSON_DEPTH} levels deep`);
    return { op, path, value: JSON.stringify(value) };
  }
  if (op === "increment") {
    const text = JSON.stringify(by);
    // Java writes a double from ten million on with an exponent. Up to 15 digits convert without rounding.
    const isScientific = /^-?\d(?:\.\d{1,14})?e\+?\d+$/i.test(text);
    const digits = isScientific ? String(Number(text)) : withoutZeroFraction(text);
    if (!/^-?\d+$/.test(digits) || !Number.isSafeInteger(Number(digits)))
      throw invalid(`${name}.by must be an integer between -(2^53-1) and 2^53-1`);
    return { op, path, by: BigInt(digits) };
  }
  if (op === "unset") return { op: "remove", path, members: undefined };
  if (op === "remove" && members === undefined)
    throw invalid(`${name}.members is missing; to remove everything at the path, use "unset"`);
  if (!isNameList(members)) throw invalid(`${name}.members must be an array of Unicode strings`);
  return { op, path, members };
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

function isNameList(value: unknown): value is string[] {
  return Array.isArray(value) && value.every(isName);
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function invalid(message: string): HttpError {
  return new HttpError(400, "invalid_operation", message);
}
