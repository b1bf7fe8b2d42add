/** Generates one invalid spec for each limit in the schema, so that a new limit is tested automatically. */
import { specSchema } from "../../operator/api/v1beta1/cluster.ts";
import type { Schema } from "../../operator/api/v1beta1/schema-type.ts";

export interface LimitViolation {
  /** For example "spec.settings.maxSiblings: below its minimum". */
  readonly description: string;
  readonly spec: object;
  /** The expected error from the API server. */
  readonly expectedError: string;
}

/** Returns a violation for each minimum, maximum, enum and length limit in the spec. */
export function generateLimitViolations(): readonly LimitViolation[] {
  return collectLimits(specSchema, []).map(({ path, description, value, errorSuffix }) => ({
    description: `${dotted(path)}: ${description}`,
    spec: { size: 3, ...(nested(path, value) as object) },
    expectedError: `${dotted(path)}${errorSuffix}`,
  }));
}

interface Limit {
  readonly path: readonly string[];
  readonly description: string;
  readonly value: unknown;
  readonly errorSuffix: string;
}

function collectLimits(schema: Schema, path: readonly string[]): readonly Limit[] {
  const { minimum, maximum, maxLength, maxItems } = schema;
  const limits: Limit[] = [];
  const add = (description: string, value: unknown, errorSuffix: string): unknown =>
    limits.push({ path, description, value, errorSuffix });
  if (minimum !== undefined)
    add("below its minimum", minimum - 1, ` in body should be greater than or equal to ${minimum}`);
  if (maximum !== undefined)
    add("above its maximum", maximum + 1, ` in body should be less than or equal to ${maximum}`);
  if (schema.enum !== undefined) {
    const allowed = schema.enum.map((option) => `"${option}"`).join(", ");
    add(
      "not in its enum",
      "no-such-word",
      `: Unsupported value: "no-such-word": supported values: ${allowed}`,
    );
  }
  if (maxLength !== undefined)
    add("too long", "x".repeat(maxLength + 1), `: Too long: may not be more than ${maxLength} bytes`);
  if (maxItems !== undefined) {
    const items = Array.from({ length: maxItems + 1 }, (_, index) =>
      schema.items?.type === "object" ? {} : `i${index}`,
    );
    add("too many", items, `: Too many: ${maxItems + 1}: must have at most ${maxItems} items`);
  }
  const nestedLimits = Object.entries(schema.properties ?? {}).flatMap(([name, each]) =>
    collectLimits(each, [...path, name]),
  );
  return [...limits, ...nestedLimits];
}

function nested(path: readonly string[], value: unknown): unknown {
  return path.reduceRight<unknown>((inner, name) => ({ [name]: inner }), value);
}

function dotted(path: readonly string[]): string {
  return ["spec", ...path].join(".");
}
