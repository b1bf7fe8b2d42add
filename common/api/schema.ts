import type {
  Static,
  TArray,
  TBoolean,
  TEnum,
  TInteger,
  TLiteral,
  TNull,
  TNumber,
  TObject,
  TOptional,
  TProperties,
  TSchema,
  TSchemaOptions,
  TString,
  TUnion,
  TUnsafe,
} from "typebox";

/**
 * JSON schemas. A schema checks a body, gives its TypeScript type, and stands in the OpenAPI documents. Its
 * `title` is its name there.
 *
 * The types are those of TypeBox, and so is the check (node/http/admin/bodies.ts). Only the functions
 * are ours: to load TypeBox's own costs each node some 15 MiB of memory at its start.
 */
export const Type = {
  String: (options?: TSchemaOptions) => made<TString>({ type: "string", ...options }),
  Integer: (options?: TSchemaOptions) => made<TInteger>({ type: "integer", ...options }),
  Number: (options?: TSchemaOptions) => made<TNumber>({ type: "number", ...options }),
  Boolean: (options?: TSchemaOptions) => made<TBoolean>({ type: "boolean", ...options }),
  Null: () => made<TNull>({ type: "null" }),
  Literal: <const Value extends string | true>(value: Value, options?: TSchemaOptions) =>
    made<TLiteral<Value>>({ type: typeof value, const: value, ...options }),
  Enum: <const Values extends string[]>(values: readonly [...Values], options?: TSchemaOptions) =>
    made<TEnum<Values>>({ enum: values, ...options }),
  Array: <Item extends TSchema>(items: Item, options?: TSchemaOptions) =>
    made<TArray<Item>>({ type: "array", items, ...options }),
  Union: <Types extends TSchema[]>(anyOf: [...Types], options?: TSchemaOptions) =>
    made<TUnion<Types>>({ anyOf, ...options }),
  Object: <Properties extends TProperties>(properties: Properties, options?: TSchemaOptions) => {
    const required = Object.keys(properties).filter((name) => !optional.has(properties[name]!));
    return made<TObject<Properties>>({
      type: "object",
      ...(required.length === 0 ? {} : { required }),
      properties,
      ...options,
    });
  },
  /** Only for a property of an object. */
  Optional: <Schema extends TSchema>(schema: Schema) => {
    const property = made<TOptional<Schema>>({ ...schema });
    optional.add(property);
    const original = originals.get(schema);
    if (original !== undefined) originals.set(property, original);
    return property;
  },
  /** An object with any names, and values of one kind. */
  Map: <Value extends TSchema>(value: Value, options?: TSchemaOptions) =>
    made<TUnsafe<Readonly<Record<string, Static<Value>>>>>({
      type: "object",
      additionalProperties: value,
      ...options,
    }),
  /** For what the others cannot say. The caller vouches for the type. */
  Unsafe: <T>(schema: TSchemaOptions) => made<TUnsafe<T>>(schema),
  /** The same schema, with a description for one place. */
  With: <Schema extends TSchema>(schema: Schema, options: { readonly description: string }) => {
    const described = made<Schema>({ ...schema, ...options });
    originals.set(described, schema);
    return described;
  },
};

const optional = new WeakSet<TSchema>();
const originals = new WeakMap<TSchema, TSchema>();

/** What was given to `With`. Undefined for any other schema. */
export const originalOf = (schema: TSchema): TSchema | undefined => originals.get(schema);

function made<Schema extends TSchema>(schema: object): Schema {
  return schema as Schema;
}

/** The type of what a schema describes. Nobody changes a body or an answer, so all of it is read-only. */
export type Shape<Schema extends TSchema> = ReadOnly<Static<Schema>>;

type ReadOnly<T> = T extends object ? { readonly [Key in keyof T]: ReadOnly<T[Key]> } : T;

/**
 * For the body of a request: an unknown field is refused. If a client misspells `leaving`, it must not get
 * the plan of `joining` alone.
 */
export const closed = { additionalProperties: false } as const;

export const nodeId = Type.String({
  pattern: "^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$",
  description: "Id of a node: a UUID in lower case.",
});

/** A list of different nodes. */
export function nodeIds(options: { minItems?: number; maxItems: number; description: string }) {
  return Type.Array(nodeId, { uniqueItems: true, ...options });
}
