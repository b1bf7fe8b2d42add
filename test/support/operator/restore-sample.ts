import type {
  DynamoRestore,
  DynamoRestoreSpec,
  DynamoRestoreStatus,
} from "../../../operator/api/v1beta1/restore.ts";

/** A DynamoRestore for the cluster `demo`, as the API server would return it. */
export function makeRestore(
  spec: Partial<DynamoRestoreSpec> = {},
  status?: DynamoRestoreStatus,
): DynamoRestore {
  return {
    apiVersion: "dynamokv.io/v1beta1",
    kind: "DynamoRestore",
    metadata: {
      name: "back",
      namespace: "shop",
      uid: "u",
      resourceVersion: "1",
      generation: 1,
      creationTimestamp: "2026-01-01T03:00:00Z",
    },
    spec: { cluster: { name: "demo" }, mode: "Missing", ...spec },
    ...(status === undefined ? {} : { status }),
  };
}
