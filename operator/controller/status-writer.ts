import type { KubernetesObject } from "@kubernetes/client-node";
import type { Log } from "../../common/log.ts";
import type { DynamoBucket } from "../api/v1beta1/bucket.ts";
import type { DynamoUser } from "../api/v1beta1/user.ts";
import type { KubeClient } from "../kube/client.ts";
import { computeDigest } from "../resources/metadata.ts";

/** Each write triggers another reconcile, which continues with the rest. */
const MAX_WRITES_PER_NAMESPACE = 20;

/**
 * Writes the statuses that have changed. Anyone can create any number of these resources, so neither their number nor a
 * rejected status may hold up the cluster or another namespace. Never rejects.
 */
export async function writeStatuses(
  { client, log }: { readonly client: KubeClient; readonly log: Log },
  updates: readonly (readonly [resource: DynamoUser | DynamoBucket, status: object])[],
): Promise<void> {
  const writes = new Map<string, number>();
  for (const [resource, status] of updates) {
    const { apiVersion, kind, metadata } = resource;
    const { namespace, name } = metadata;
    const count = writes.get(namespace) ?? 0;
    if (count === MAX_WRITES_PER_NAMESPACE || computeDigest(status) === computeDigest(resource.status))
      continue;
    writes.set(namespace, count + 1);
    const object = { apiVersion, kind, metadata: { namespace, name }, status } as KubernetesObject;
    await client.applyStatus(object).catch((error: unknown) =>
      log({
        level: "warn",
        event: "status_update_failed",
        message: `failed to update the status of ${kind} ${namespace}/${name}: ${String(error)}`,
        throttleBy: "",
      }),
    );
  }
}
