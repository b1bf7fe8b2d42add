import type { Schema } from "./schema-type.ts";

/**
 * Schemas for the fields that the operator copies into a pod, a PVC or a Service. Each is listed by name, so that
 * the API server rejects a misspelled one at once. Their contents are validated with the generated object.
 */

const OBJECT = { type: "object", "x-kubernetes-preserve-unknown-fields": true } as const;
const LIST = { type: "array", maxItems: 64, "x-kubernetes-list-type": "atomic" } as const;

const SHAPES = {
  string: { type: "string", maxLength: 253 },
  integer: { type: "integer" },
  boolean: { type: "boolean" },
  object: OBJECT,
  strings: { ...LIST, items: { type: "string" } },
  objects: { ...LIST, items: OBJECT },
} as const satisfies Record<string, Schema>;

/** `origin` completes the description "As in …". */
export function passedThrough<const Fields extends Record<string, keyof typeof SHAPES>>(
  origin: string,
  fields: Fields,
) {
  const schemas = Object.entries(fields).map(([name, shape]) => [
    name,
    { ...SHAPES[shape], description: `As in ${origin}.` },
  ]);
  return Object.fromEntries(schemas) as { readonly [Name in keyof Fields]: (typeof SHAPES)[Fields[Name]] };
}
