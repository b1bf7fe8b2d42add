import type { API_GROUP, API_VERSION } from "./cluster.ts";
import type { FromSchema, Schema } from "./schema-type.ts";
import { condition, unattended } from "./status-schema.ts";

/** The DynamoUser resource: a cluster user for the applications of one namespace. */


export const USER_KIND = "DynamoUser";
export const USER_PLURAL = "dynamousers";

export type DynamoUserSpec = FromSchema<typeof userSpecSchema>;
export type DynamoUserStatus = FromSchema<typeof userStatusSchema>;

export interface DynamoUser {
  readonly apiVersion: `${typeof API_GROUP}/${typeof API_VERSION}`;
  readonly kind: typeof USER_KIND;
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly uid: string;
    readonly generation: number;
    readonly creationTimestamp?: string;
    readonly deletionTimestamp?: string;
    readonly annotations?: Readonly<Record<string, string>>;
  };
  readonly spec: DynamoUserSpec;
  readonly status?: DynamoUserStatus;
}

export const userSpecSchema = {
  type: "object",
  description: "What the user may do.",
  required: ["cluster"],
  properties: {
    cluster: {
      type: "object",
      description: "The DynamoCluster that the user is for. Cannot be changed: make another DynamoUser.",
      required: ["name"],
      properties: {
        name: { type: "string", description: "Its name.", minLength: 1, maxLength: 40 },
        namespace: {
          type: "string",
          description: "Its namespace. If missing, that of the DynamoUser.",
          minLength: 1,
          maxLength: 63,
        },
      },
      "x-kubernetes-validations": [
        {
          rule: "self == oldSelf",
          message:
            "spec.cluster cannot be changed, because the Secret has its address. Make another DynamoUser",
        },
      ],
    },
    buckets: {
      type: "array",
      description: "The buckets that the user may use.",
      minItems: 1,
      maxItems: 256,
      items: {
        type: "object",
        description: "A bucket, or several whose names begin alike.",
        required: ["name", "can"],
        properties: {
          name: {
            type: "string",
            description: "Name of a bucket, or the beginning of names before one final `*`.",
            minLength: 1,
            maxLength: 255,
            pattern: "^[^*]*[*]?$",
            // Otherwise the nodes would reject the entire ACL, including the changes of all other users.
            "x-kubernetes-validations": [
              {
                rule: "size(bytes(self)) <= 255",
                message: "a bucket's name has at most 255 bytes. Shorten it",
              },
            ],
          },
          can: {
            type: "array",
            description: "What the user may do there.",
            minItems: 1,
            maxItems: 2,
            items: { type: "string", enum: ["read", "write"] },
            "x-kubernetes-list-type": "set",
          },
        },
      },
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["name"],
    },
    redis: {
      type: "object",
      description: "Instead of `buckets`: the user is for a Redis client. The Secret then has a URL for it.",
      required: ["database"],
      properties: {
        database: {
          type: "integer",
          description: "The database that the client may use. It is the bucket `redis.N`.",
          minimum: 0,
          maximum: 15,
        },
      },
    },
  },
  "x-kubernetes-validations": [
    {
      rule: "has(self.buckets) != has(self.redis)",
      message: "give either spec.buckets or spec.redis",
    },
    {
      rule: "has(self.redis) == has(oldSelf.redis) && (!has(self.redis) || self.redis == oldSelf.redis)",
      message: "spec.redis cannot be changed, because the Secret has it. Make another DynamoUser",
    },
  ],
} as const satisfies Schema;

export const userStatusSchema = {
  type: "object",
  description: "What the operator reports.",
  default: { conditions: [unattended("user")] },
  properties: {
    observedGeneration: { type: "integer", description: "The generation of the spec that it is about." },
    username: { type: "string", description: "The name with which clients sign in." },
    binding: {
      type: "object",
      description: "As the service-binding specification has it.",
      properties: { name: { type: "string", description: "Name of the Secret for applications." } },
    },
    conditions: {
      type: "array",
      description: "Whether applications can use the Secret.",
      items: condition,
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["type"],
    },
  },
} as const satisfies Schema;
