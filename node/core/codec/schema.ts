/**
 * Validation of JSON from peers, files and administrators with TypeBox schemas.
 *
 * Loading TypeBox is slow, so the storage threads must not import this module.
 */
import { Compile, type Validator } from "typebox/schema";
import * as Type from "typebox/type";
import { isNodeId, type NodeId } from "../node-id.ts";
import { MalformedBytes } from "./bytes.ts";
import { parseBoundedJson } from "./json.ts";

/** A JSON document violates its schema or a cross-field rule. */
export class InvalidField extends MalformedBytes {
  /** Path of the field, such as "members[2].zone", or "document" for the root. */
  readonly field: string;
  readonly problem: string;

  constructor(field: string, problem: string) {
    super(`${field}: ${problem}`);
    this.name = "InvalidField";
    this.field = field;
    this.problem = problem;
  }
}

/** The read-only type of the values that match a schema. */
export type Infer<Schema extends Type.TSchema> = DeepReadonly<Type.Static<Schema>>;
type DeepReadonly<T> = T extends string | number | boolean
  ? T
  : T extends object
    ? { readonly [Key in keyof T]: DeepReadonly<T[Key]> }
    : T;

/**
 * Returns a function that returns its argument if it matches the schema, and otherwise throws `Invalid` for
 * the first wrong field. Unknown fields are kept unless the schema forbids them.
 */
export function validator<Schema extends Type.TSchema>(
  schema: Schema,
  Invalid = InvalidField,
): (value: unknown) => Infer<Schema> {
  let compiled: Validator | undefined;
  return (value) => {
    compiled ??= Compile(schema as Type.TSchema);
    if (compiled.Check(value)) return value as Infer<Schema>;
    const [, errors] = compiled.Errors(value);
    // A misspelled field is both unknown and missing, and the misspelling is the more useful report.
    throw new Invalid(...describeError(errors.find(({ keyword }) => keyword === "boolean") ?? errors[0]!));
  };
}

/**
 * Like `validator`, for a union whose variant is named by the field `tag`. With `Type.Union`, the error would
 * describe the first variant instead of the intended one.
 */
export function taggedValidator<Tag extends string, Variants extends Record<string, Type.TSchema>>(
  tag: Tag,
  variants: Variants,
  Invalid = InvalidField,
): (value: unknown) => Tagged<Tag, Variants> {
  const checkTag = validator(Type.Object({ [tag]: Type.Enum(Object.keys(variants)) }), Invalid);
  const checks = new Map(
    Object.entries(variants).map(([name, schema]) => [name, validator(schema, Invalid)]),
  );
  return (value) =>
    checks.get((checkTag(value) as Record<Tag, string>)[tag])!(value) as Tagged<Tag, Variants>;
}

type Tagged<Tag extends string, Variants extends Record<string, Type.TSchema>> = {
  [Name in keyof Variants]: Readonly<Record<Tag, Name>> & Infer<Variants[Name]>;
}[keyof Variants];

/** Parses a document of at most `maxBytes`, without validating it. Throws `Invalid`. */
export function parseDocument(bytes: Uint8Array, maxBytes: number, Invalid: typeof InvalidField): unknown {
  if (bytes.length > maxBytes)
    throw new Invalid("document", `size of ${bytes.length} bytes exceeds the limit of ${maxBytes}`);
  try {
    return parseBoundedJson(bytes);
  } catch (error) {
    throw error instanceof MalformedBytes ? new Invalid("document", error.message) : error;
  }
}

/** Never includes the value, which may be a password. */
function describeError(error: ReturnType<Validator["Errors"]>[1][number]): [field: string, problem: string] {
  const path = error.instancePath
    .split("/")
    .slice(1)
    .map((part) => part.replaceAll("~1", "/").replaceAll("~0", "~"));
  if (error.keyword === "required")
    return [formatPath([...path, error.params.requiredProperties[0]!]), "is missing"];
  if (error.keyword === "boolean")
    return [formatPath(path.slice(0, -1)), `unknown field ${quote(path.at(-1))}`];
  if (error.keyword === "enum")
    return [formatPath(path), `must be one of ${error.params.allowedValues.join(", ")}`];
  if (error.keyword === "const") return [formatPath(path), `must be ${quote(error.params.allowedValue)}`];
  return [formatPath(path), error.message];
}

function formatPath(path: readonly string[]): string {
  const parts = path.map((part) =>
    /^\d{1,9}$/.test(part) ? `[${part}]` : `.${quote(part).replaceAll('"', "")}`,
  );
  return parts.join("").replace(/^\./, "") || "document";
}

/** Formats an untrusted value for an error message, truncated to 80 characters. */
export function quote(value: unknown): string {
  const json = JSON.stringify(value) ?? "undefined";
  return json.length > 80 ? `${json.slice(0, 80)}…` : json;
}

/** An integer in the inclusive range. */
export function integer(minimum: number, maximum = Number.MAX_SAFE_INTEGER): Type.TInteger {
  return Type.Integer({ minimum, maximum });
}

/** A string that passes `test`. The error is "must be <expected>". */
export function stringWhere<T extends string = string>(
  test: RegExp | ((text: string) => boolean),
  expected: string,
): Type.TUnsafe<T> {
  const check = (text: string): boolean => (test instanceof RegExp ? test.test(text) : test(text));
  return Type.Unsafe<T>(Type.Refine(Type.String(), check, () => `must be ${expected}`));
}

/** An object with arbitrary keys. `Type.Record` would skip the values of keys that contain a line break. */
export function dictionary<Value extends Type.TSchema>(value: Value) {
  return Type.Unsafe<Record<string, Type.Static<Value>>>(Type.Object({}, { additionalProperties: value }));
}

export const nodeIdSchema = stringWhere<NodeId>(isNodeId, "a node ID (lowercase UUID)");

/** An ID generated by `generateId` (ports/runtime.ts). */
export const randomIdSchema = stringWhere(/^[0-9a-f]{16}$/, "16 hex digits");
