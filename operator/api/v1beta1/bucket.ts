import { bucketSettingsSchema, MAX_QUOTA } from "./bucket-settings.ts";
import { quantityBetween } from "./quantity-schema.ts";
import type { FromSchema, Schema } from "./schema-type.ts";
import { condition, count, waitingForOperator } from "./status-schema.ts";
import { clusterReferenceSchema, type DynamoUser } from "./user.ts";

/** The DynamoBucket resource: the settings of one bucket, declared in the namespace of the team that uses it. */

export const BUCKET_KIND = "DynamoBucket";
export const BUCKET_PLURAL = "dynamobuckets";

export type DynamoBucketStatus = FromSchema<typeof bucketStatusSchema>;

export interface DynamoBucket extends Pick<DynamoUser, "apiVersion" | "metadata"> {
  readonly kind: typeof BUCKET_KIND;
  readonly spec: FromSchema<typeof bucketSpecSchema>;
  readonly status?: DynamoBucketStatus;
}

/** If the target could change, an old resource could be pointed at any bucket and displace the one that declares it. */
const WHY_IMMUTABLE = "the oldest DynamoBucket for a bucket takes precedence";

export const bucketSpecSchema = {
  type: "object",
  description:
    "The bucket, its quotas, its change feed, and its defaults for writes that do not override them.",
  required: ["cluster", "name"],
  properties: {
    cluster: clusterReferenceSchema(BUCKET_KIND, WHY_IMMUTABLE),
    ...bucketSettingsSchema.properties,
    // A rule gives a better error than a pattern.
    quota: {
      ...quantityBetween("quota", "1", MAX_QUOTA),
      description: bucketSettingsSchema.properties.quota.description,
    },
  },
  "x-kubernetes-validations": [
    ...bucketSettingsSchema["x-kubernetes-validations"],
    {
      rule: "self.name == oldSelf.name",
      message: `spec.name is immutable because ${WHY_IMMUTABLE}. Create a new ${BUCKET_KIND}`,
    },
  ],
} as const satisfies Schema;

export const bucketStatusSchema = {
  type: "object",
  description: "Observed state of the bucket.",
  default: { conditions: [waitingForOperator("bucket")] },
  properties: {
    observedGeneration: count("The spec generation that this status is based on."),
    kind: {
      type: "string",
      description: "The kind of bucket, which follows from its name: values, last-write-wins or documents.",
    },
    used: {
      type: "string",
      description: "Approximate size, counting one replica of each key. Absent until it has been measured.",
    },
    keys: count("Approximate number of keys and items. Absent until it has been measured."),
    conditions: {
      type: "array",
      description: "Whether the nodes have the settings.",
      items: condition,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["type"],
    },
  },
} as const satisfies Schema;
