/**
 * Helpers for the TypeBox schemas of the HTTP APIs. A schema validates a body, provides its TypeScript type,
 * and appears in the OpenAPI documents under its `title`.
 *
 * Clients, the CLI and the console may import only types from modules that define schemas, because TypeBox is
 * not a dependency of the client package, is not served to browsers, and takes longer to load than a CLI
 * command takes to run.
 */
import { type Static, type TSchema, type TSchemaOptions, Type } from "typebox";

/** The deeply read-only type that a schema describes. */
export type Infer<Schema extends TSchema> = DeepReadonly<Static<Schema>>;

type DeepReadonly<T> = T extends object ? { readonly [Key in keyof T]: DeepReadonly<T[Key]> } : T;

/**
 * A string in a response, to which a later release may add values. With `enum`, a generated client would reject the
 * whole response as soon as a newer node sends one.
 */
export function openEnum<const Value extends string>(
  values: readonly Value[],
  { title, description }: { readonly title: string; readonly description: string },
) {
  const known = values.map((value) => `\`${value}\``).join(", ");
  return Type.Unsafe<Value>({
    type: "string",
    title,
    description: `One of ${known}. Later releases may add values. ${description}`,
  });
}

/** An object with arbitrary keys. `Type.Record` emits `patternProperties`, which OpenAPI generators ignore. */
export function dictionary<Value extends TSchema>(value: Value, options?: TSchemaOptions) {
  return Type.Unsafe<Record<string, Static<Value>>>({
    type: "object",
    additionalProperties: value,
    ...options,
  });
}

/** Adds a description to one use of a titled schema without changing its shared definition. */
export function withDescription<Schema extends TSchema>(
  schema: Schema,
  options: { readonly description: string },
) {
  return Type.Unsafe<Static<Schema>>({ allOf: [schema], ...options });
}

/**
 * Makes a request schema reject unknown fields. Otherwise a client that misspells `leaving` would silently
 * get a plan for `joining` alone.
 */
export const closed = { additionalProperties: false } as const;

export const time = (description: string) => Type.String({ format: "date-time", description });

export const nodeId = Type.String({
  pattern: "^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$",
  description: "Node ID: a lowercase UUID.",
});

/** A list of distinct node IDs. */
export function nodeIds(options: { minItems?: number; maxItems: number; description: string }) {
  return Type.Array(nodeId, { uniqueItems: true, ...options });
}
