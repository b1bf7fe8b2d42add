import { parseQuantity } from "../quantity.ts";
import type { Schema } from "./schema-type.ts";

export const MAX_QUOTA = "1Pi";

/** Matches a number above zero with at most this many digits before the decimal point. */
const positive = (digits: number): string => `([1-9]\\d{0,${digits - 1}}(\\.\\d+)?|0\\.0*[1-9]\\d*)`;

/**
 * A quota from one byte to MAX_QUOTA, for the items of a list, where `quantityBetween` costs too much. The pattern
 * bounds a string by limiting the digits for each unit: it accepts 0.5Gi and 999Ti, but not 0Gi or 2000Ti.
 */
export const quotaSchema = {
  "x-kubernetes-int-or-string": true,
  minimum: 1,
  maximum: parseQuantity(MAX_QUOTA),
  maxLength: 32,
  pattern: `^([1-9]\\d{0,14}|${positive(6)}(k|Ki|Mi?|Gi?)|${positive(3)}Ti?|1Pi?)$`,
} as const satisfies Schema;

/** The settings of one bucket, with the same bounds as the admin API (common/api/admin.ts). */
export const bucketSettingsSchema = {
  type: "object",
  required: ["name"],
  properties: {
    name: {
      type: "string",
      description: "Name of the bucket, in printable ASCII.",
      minLength: 1,
      maxLength: 255,
      pattern: "^[ -~]+$",
      "x-kubernetes-validations": [
        {
          rule: "!self.endsWith('*')",
          message: "settings apply to one bucket; patterns are not supported. List each bucket",
        },
      ],
    },
    ttlSeconds: {
      type: "integer",
      description: "TTL of values, in seconds. If unset, values never expire.",
      minimum: 1,
      maximum: 315_360_000,
    },
    maxAgeSeconds: {
      type: "integer",
      description:
        "Maximum age in seconds, which no HTTP write may ask to outlive. Without a maximum age, only a document can be renewed.",
      minimum: 1,
      maximum: 315_360_000,
    },
    quota: {
      ...quotaSchema,
      description:
        "Approximate limit on the size of the bucket, such as 5Gi, counting one replica of each key. " +
        "Use the largest unit that fits: 1Gi instead of 1048576Ki.",
    },
    quotaKeys: {
      type: "integer",
      description: "Approximate limit on the number of keys and items in the bucket.",
      minimum: 1,
      maximum: Number.MAX_SAFE_INTEGER,
    },
    changesSeconds: {
      type: "integer",
      description:
        "Retention of the change feed, in seconds. If unset, the bucket has no feed. Removing it, even briefly, " +
        "expires all cursors.",
      minimum: 60,
      maximum: 2_592_000,
    },
  },
  "x-kubernetes-validations": [
    {
      rule: "!has(self.maxAgeSeconds) || (has(self.ttlSeconds) && self.ttlSeconds <= self.maxAgeSeconds)",
      message: "maxAgeSeconds requires ttlSeconds and must be at least ttlSeconds. Increase or remove it",
    },
  ],
} as const satisfies Schema;
