import type { Schema } from "./schema-type.ts";

/**
 * Unlike in a built-in resource, a number with a fraction must be quoted. The only CRD schema that accepts both
 * 0.5 and "500m" is one without a type, and validation rules cannot read such a field.
 *
 * Before Kubernetes 1.34, the API server ignores `maxLength` when it estimates the cost of a rule that reads this
 * type (kubernetes/kubernetes#132837). It rejects the CRD if such a rule runs in a loop or for a long list.
 */
export const quantity = (example: string) =>
  ({
    "x-kubernetes-int-or-string": true,
    maxLength: 32,
    "x-kubernetes-validations": [
      {
        rule: "isQuantity(string(self))",
        message: `invalid quantity: use a number with a unit, such as ${example}`,
      },
    ],
  }) as const satisfies Schema;

/** A quantity with inclusive bounds. `field` names it in the error. */
export const quantityBetween = (field: string, minimum: string, maximum: string) =>
  ({
    ...quantity(maximum),
    "x-kubernetes-validations": [
      {
        rule:
          `isQuantity(string(self)) && !quantity(string(self)).isLessThan(quantity('${minimum}')) && ` +
          `!quantity(string(self)).isGreaterThan(quantity('${maximum}'))`,
        message: `${field} must be a quantity from ${minimum} to ${maximum}`,
      },
    ],
  }) as const satisfies Schema;
