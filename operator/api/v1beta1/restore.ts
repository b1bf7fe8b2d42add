import type { restoreSpecSchema, restoreStatusSchema } from "./backup.ts";
import type { API_GROUP, API_VERSION } from "./cluster.ts";
import type { FromSchema } from "./schema-type.ts";

/** The DynamoRestore resource: a one-time restore of a backup into a running cluster. */

export const RESTORE_KIND = "DynamoRestore";
export const RESTORE_PLURAL = "dynamorestores";

export type DynamoRestoreSpec = FromSchema<typeof restoreSpecSchema>;
export type DynamoRestoreStatus = FromSchema<typeof restoreStatusSchema>;
export type RestorePhase = NonNullable<DynamoRestoreStatus["phase"]>;

export interface DynamoRestore {
  readonly apiVersion: `${typeof API_GROUP}/${typeof API_VERSION}`;
  readonly kind: typeof RESTORE_KIND;
  readonly metadata: {
    readonly name: string;
    readonly namespace: string;
    readonly uid: string;
    readonly resourceVersion: string;
    readonly generation: number;
    readonly creationTimestamp: string;
    readonly deletionTimestamp?: string;
    readonly ownerReferences?: readonly { readonly uid: string }[];
  };
  readonly spec: DynamoRestoreSpec;
  readonly status?: DynamoRestoreStatus;
}
