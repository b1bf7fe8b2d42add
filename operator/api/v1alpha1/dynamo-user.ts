import type { API_GROUP, API_VERSION } from "./dynamo-cluster.ts";
import type { FromSchema } from "./schema-type.ts";
import type { userSpecSchema, userStatusSchema } from "./user-schema.ts";

/** A user of a cluster, for the applications of a namespace. */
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
