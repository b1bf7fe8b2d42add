import { bucketPermissionsSchema, passwordGraceSchema } from "./access-schema.ts";
import type { API_GROUP, API_VERSION } from "./cluster.ts";
import type { FromSchema, Schema } from "./schema-type.ts";
import { condition, waitingForOperator } from "./status-schema.ts";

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

/** The field `cluster` of a kind that teams create in their own namespaces. It is immutable for `reason`. */
export const clusterReferenceSchema = (kind: string, reason: string) =>
  ({
    type: "object",
    description: `The DynamoCluster. Immutable: create a new ${kind} instead.`,
    required: ["name"],
    properties: {
      name: { type: "string", description: "Name of the cluster.", minLength: 1, maxLength: 40 },
      namespace: {
        type: "string",
        description: `Namespace of the cluster. Defaults to the namespace of the ${kind}.`,
        minLength: 1,
        maxLength: 63,
      },
    },
    "x-kubernetes-validations": [
      {
        rule: "self == oldSelf",
        message: `spec.cluster is immutable because ${reason}. Create a new ${kind}`,
      },
    ],
  }) as const satisfies Schema;

export const userSpecSchema = {
  type: "object",
  description: "The user's cluster and permissions.",
  required: ["cluster"],
  properties: {
    cluster: clusterReferenceSchema(USER_KIND, "the Secret contains the cluster's address"),
    buckets: bucketPermissionsSchema("Buckets that the user can access."),
    admin: {
      type: "string",
      description:
        "Makes the user an administrator, who can inspect (Read) or also change (Write) the cluster. Allowed " +
        "only in the cluster's own namespace. Access to stored values depends on `buckets` alone.",
      enum: ["None", "Read", "Write"],
      default: "None",
    },
    passwordGraceSeconds: passwordGraceSchema(
      "It defaults to, and cannot exceed, the cluster's access.passwordGraceSeconds.",
    ),
    redis: {
      type: "object",
      description: "Alternative to `buckets` for Redis clients. The Secret then contains a Redis URL.",
      required: ["database"],
      properties: {
        database: {
          type: "integer",
          description: "The database that the client can access. Database N is the bucket `redis.N`.",
          minimum: 0,
          maximum: 15,
        },
      },
    },
  },
  "x-kubernetes-validations": [
    {
      rule: "(has(self.buckets) || self.admin != 'None') != has(self.redis)",
      message: "either spec.redis, or at least one of spec.buckets and spec.admin, is required",
    },
    {
      rule: "has(self.redis) == has(oldSelf.redis) && (!has(self.redis) || self.redis == oldSelf.redis)",
      message: "spec.redis is immutable because it is stored in the Secret. Create a new DynamoUser",
    },
  ],
} as const satisfies Schema;

export const userStatusSchema = {
  type: "object",
  description: "Observed state of the user.",
  default: { conditions: [waitingForOperator("user")] },
  properties: {
    observedGeneration: { type: "integer", description: "The spec generation that this status is based on." },
    username: { type: "string", description: "The username that clients authenticate with." },
    binding: {
      type: "object",
      description: "The binding, as defined by the Service Binding specification.",
      properties: { name: { type: "string", description: "Name of the Secret that holds the credentials." } },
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
