import type { TArray, TObject, TSchema, TUnion } from "typebox";
import { Format } from "typebox/format";
import { Compile, type Validator } from "typebox/schema";
import type { Infer } from "../../common/api/schema.ts";
import { MAX_TIME_MS } from "../core/version/lifetime.ts";
import type { HttpError } from "./errors.ts";

/** Validates the JSON bodies of both ports against the schemas that also document them (common/api). */

/** Creates the error for a message. `field` is the last name in the path of the wrong, missing or unknown field. */
type Reject = (message: string, field: string) => HttpError;

/**
 * Returns the value if it matches the schema, and otherwise throws the error for the first invalid field.
 *
 * @param name The path of the value within the body, for messages.
 */
export function validate<Schema extends TSchema>(
  schema: Schema,
  value: unknown,
  reject: Reject,
  name = "",
): Infer<Schema> {
  const validator = compile(schema);
  if (validator.Check(value)) return value as Infer<Schema>;
  const [, errors] = validator.Errors(value);
  // A misspelled field is both unknown and missing, and the misspelling is the more useful report.
  throw reject(
    ...describeError(errors.find(({ keyword }) => keyword === "boolean") ?? errors[0]!, schema, name),
  );
}

/** The schema of a batch or an update: a list of objects, whose field `op` selects one variant of a union. */
type OperationsSchema = TObject<{ operations: TArray<TUnion<TObject[]>> }>;

/** The operations of such a body, which are not validated yet. Undefined unless it has the form `operationsForm`. */
export function listOperations(schema: OperationsSchema, body: unknown): readonly unknown[] | undefined {
  const { minItems, maxItems } = listLimits(schema);
  const list = isJsonObject(body) && Object.keys(body).length === 1 ? body["operations"] : undefined;
  return Array.isArray(list) && list.length >= minItems && list.length <= maxItems ? list : undefined;
}

export function operationsForm(schema: OperationsSchema): string {
  const { minItems, maxItems } = listLimits(schema);
  return `{"operations": […]} with ${minItems} to ${maxItems} operations`;
}

function listLimits({ properties }: OperationsSchema): { minItems: number; maxItems: number } {
  return properties.operations as object as { minItems: number; maxItems: number };
}

/** Like `validate`, but only against the variant that `op` names. A union's errors would describe every variant. */
export function validateOperation<Union extends TUnion<TObject[]>>(
  union: Union,
  fields: JsonObject,
  reject: Reject,
  name = "",
): Infer<Union> {
  const variant = union.anyOf.find((each) => opOf(each) === fields["op"]);
  if (variant !== undefined) return validate(variant, fields, reject, name) as Infer<Union>;
  throw reject(`${joinPath(name, ["op"])} must be one of ${union.anyOf.map(opOf).join(", ")}`, "op");
}

const opOf = ({ properties }: TObject): string => (properties["op"] as { const: string }).const;

export type JsonObject = Readonly<Record<string, unknown>>;

export function isJsonObject(value: unknown): value is JsonObject {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

const validators = new WeakMap<TSchema, Validator>();

function compile(schema: TSchema): Validator {
  if (!validators.has(schema)) validators.set(schema, Compile(schema));
  return validators.get(schema)!;
}

/** RFC 3339, and Java's variant that omits zero seconds. */
const DATE_TIME = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d(?::\d\d(?:\.\d{1,9})?)?(?:Z|[+-]\d\d:\d\d)$/;

// `Date.parse` converts a valid time. By itself, it would read February 30 as a day in March.
Format.Set("date-time", (text) => {
  const [time = "", day = ""] = DATE_TIME.exec(text) ?? [];
  const timeMs = Date.parse(time);
  return timeMs > 0 && timeMs <= MAX_TIME_MS && new Date(day).toISOString().startsWith(day);
});

type SchemaError = ReturnType<Validator["Errors"]>[1][number];

function describeError(error: SchemaError, schema: TSchema, name: string): Parameters<Reject> {
  const path = splitPointer(error.instancePath);
  const schemaPath = splitPointer(error.schemaPath);
  const field = path.at(-1) ?? "";
  // An unknown field fails against `additionalProperties: false`.
  if (error.keyword === "boolean") {
    const parent = joinPath(name, path.slice(0, -1));
    const object = subschema(schema, schemaPath.slice(0, -1)) as object as TObject;
    const variant = "op" in object.properties ? ` for ${opOf(object)}` : "";
    const known = Object.keys(object.properties).join(", ");
    const problem = `unknown field ${JSON.stringify(field.slice(0, 40))}${variant}; valid fields are ${known}`;
    return [parent === "" ? problem : `${parent}: ${problem}`, field];
  }
  if (error.keyword === "required") {
    const missing = error.params.requiredProperties[0]!;
    const help = describeField(schema, [...schemaPath, "properties", missing]);
    return [`${joinPath(name, [...path, missing])} is required${help}`, missing];
  }
  const help = describeField(schema, schemaPath);
  return [`${joinPath(name, path) || "the body"} ${describeProblem(error)}${help}`, field];
}

function describeProblem(error: SchemaError): string {
  if (error.keyword === "enum") return `must be one of ${error.params.allowedValues.join(", ")}`;
  if (error.keyword === "format")
    return "must be a time from 1970 to 9999 with a time zone, such as 2030-01-31T10:00:00Z";
  // The field's description is more helpful than the regular expression.
  if (error.keyword === "pattern") return "has an invalid format";
  if (error.keyword === "type")
    return error.message.replace(/be (?=([aio])?)/, (_, vowel) => (vowel ? "be an " : "be a "));
  return error.message;
}

/** The field's description as a suffix for an error message, or "" if it has none. */
function describeField(schema: TSchema, path: readonly string[]): string {
  const { description } = subschema(schema, path);
  return typeof description === "string" ? `. Description: ${description}` : "";
}

function subschema(schema: TSchema, path: readonly string[]): JsonObject {
  return path.reduce((parent, part) => parent[part] as JsonObject, schema as JsonObject);
}

function splitPointer(pointer: string): string[] {
  const parts = pointer.split("/").slice(1);
  return parts.map((part) => part.replaceAll("~1", "/").replaceAll("~0", "~"));
}

/** Such as `buckets[1].name`. */
function joinPath(start: string, path: readonly string[]): string {
  const parts = path.map((part) => (/^\d+$/.test(part) ? `[${part}]` : `.${part}`));
  return (start + parts.join("")).replace(/^\./, "");
}
