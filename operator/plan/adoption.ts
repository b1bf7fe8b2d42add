import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import type { AdminRing } from "../../common/api/admin.ts";
import { LAYOUT_ANNOTATION, ZONE_LABEL } from "../api/v1beta1/annotations.ts";
import type { DynamoCluster } from "../api/v1beta1/cluster.ts";
import { wasBootstrapped } from "../observe/members.ts";
import { decommissionedNodeId, isBeingDeleted, mayHoldData, type ObservedState } from "../observe/state.ts";
import { claimName, zoneInName } from "../resources/metadata.ts";
import { desiredStorage } from "../resources/statefulset.ts";
import { discardVolumesCommand } from "./data-safety.ts";
import { formatClass, hasOtherClass } from "./volumes.ts";

/**
 * Compares a new DynamoCluster with the volumes that an earlier one of the same name has left. The API server
 * rejects some changes to a running cluster, and deleting and recreating it must not be a way around that.
 *
 * Each PVC records the immutable fields, so a mismatch is found before any object is created. A PVC that was made
 * by hand has no record, and is compared once its node reports the ring.
 */

/** The immutable fields by their path in the spec, formatted as in a manifest. */
type Layout = Readonly<Record<"replication.factor" | "partitions", string>>;

function layoutOf({ spec }: DynamoCluster): Layout {
  return {
    "replication.factor": String(spec.replication.factor),
    partitions: String(spec.partitions),
  };
}

/** The value of LAYOUT_ANNOTATION for the PVC of a node whose ring matches the spec. */
export function layoutRecord(cluster: DynamoCluster): string {
  const fields = Object.entries(layoutOf(cluster));
  return fields.map(([field, value]) => `${field}: ${value}`).join("; ");
}

function recordedLayout({ metadata }: V1PersistentVolumeClaim): Partial<Layout> {
  const fields = metadata?.annotations?.[LAYOUT_ANNOTATION]?.split("; ") ?? [];
  return Object.fromEntries(fields.map((field) => field.split(": "))) as Partial<Layout>;
}

/** Why a cluster that has not started yet must not adopt its volumes, and what to do. Undefined if it may. */
export function findClaimMismatch(
  observed: Pick<ObservedState, "cluster" | "statefulSets" | "claims" | "pods">,
): string | undefined {
  const { cluster, statefulSets, claims, pods } = observed;
  const hasStarted = statefulSets.some(({ metadata }) =>
    metadata?.ownerReferences?.some(({ uid }) => uid === cluster.metadata.uid),
  );
  if (hasStarted || wasBootstrapped(observed)) return undefined;
  // Refuse to adopt the orphaned pods of a deleted cluster, which still have its ring. They keep running if that
  // cluster was deleted while its StatefulSet was being recreated.
  const leftover = pods.find(
    ({ metadata: { name, ownerReferences = [], deletionTimestamp } = {} }) =>
      ownerReferences.length === 0 &&
      deletionTimestamp === undefined &&
      claims.some(
        ({ metadata }) => metadata?.name === claimName(name!) && metadata.deletionTimestamp !== undefined,
      ),
  )?.metadata?.name;
  if (leftover !== undefined)
    return (
      `pod ${leftover} of an earlier cluster with this name still exists, although its PVC was deleted. Nothing ` +
      `was changed. Copy out any data that you need, then run ${discardVolumesCommand(observed, [leftover])}`
    );
  const retained = claims.filter(
    (claim) =>
      zoneOfClaim(claim, cluster) !== undefined &&
      mayHoldData(claim) &&
      !isBeingDeleted(claim, cluster) &&
      decommissionedNodeId(claim) === undefined,
  );
  const differences = retained.map((claim) => compareClaim(claim, cluster)).find(({ length }) => length > 0);
  if (differences === undefined) return undefined;
  const names = retained.map(({ metadata }) => metadata!.name!).toSorted();
  return (
    `${describe(differences)}. Nothing was changed. To keep the data, recreate the DynamoCluster with the ` +
    "values of the volumes, or give it another name. To discard the data, run " +
    `\`kubectl -n ${cluster.metadata.namespace} delete pvc ${names.join(" ")}\``
  );
}

/** Why the cluster must not go on with the ring that its nodes have found on their volumes. */
export function findRingMismatch(cluster: DynamoCluster, { parameters }: AdminRing): string | undefined {
  const differences = compareLayout(cluster, {
    "replication.factor": String(parameters.replicas),
    partitions: String(parameters.partitions),
  });
  if (differences.length === 0) return undefined;
  const precaution =
    cluster.spec.storage.reclaimPolicy === "Delete" ? "set storage.reclaimPolicy: Retain, and then " : "";
  return `${describe(differences)}. To keep the data, ${precaution}recreate the DynamoCluster with the values of the volumes`;
}

type Difference = readonly [field: string, inSpec: string, onVolumes: string];

function describe(differences: readonly Difference[]): string {
  const clauses = differences.map(
    ([field, inSpec, onVolumes]) => `${field} is ${inSpec} in the spec, but ${onVolumes} on the volumes`,
  );
  return `the volumes hold the data of an earlier cluster with this name: ${clauses.join("; ")}`;
}

function compareLayout(cluster: DynamoCluster, stored: Partial<Layout>): Difference[] {
  return Object.entries(layoutOf(cluster)).flatMap(([field, inSpec]): Difference[] => {
    const onVolumes = stored[field as keyof Layout] ?? inSpec;
    return onVolumes === inSpec ? [] : [[field, inSpec, onVolumes]];
  });
}

function compareClaim(claim: V1PersistentVolumeClaim, cluster: DynamoCluster): Difference[] {
  const { zones = [""], replication } = cluster.spec;
  const storage = desiredStorage(cluster);
  const zone = zoneOfClaim(claim, cluster)!;
  const differences = compareLayout(cluster, recordedLayout(claim));
  // A zone that the spec lacks is no mismatch, because its nodes can move out. That requires its exact name to be
  // known, and no zone of the spec to need the same pod names.
  const labeled = claim.metadata?.labels?.[ZONE_LABEL] ?? (zone === "" ? "" : undefined);
  const listed = zones.find((each) => zoneInName(each) === zone);
  if (listed === undefined ? labeled === undefined : (labeled ?? listed) !== listed)
    differences.push([
      "zones",
      zones[0] === "" ? "unset" : `[${zones.join(", ")}]`,
      `a list with ${labeled ?? zone}`,
    ]);
  if (replication.factor === 1 && hasOtherClass(claim, cluster))
    differences.push([
      "storage.className",
      formatClass(storage.className),
      formatClass(claim.spec?.storageClassName),
    ]);
  return differences;
}

/** The zone in the name of a node's PVC, or empty if it has none. Undefined for any other PVC. */
function zoneOfClaim({ metadata }: V1PersistentVolumeClaim, cluster: DynamoCluster): string | undefined {
  const prefix = claimName(`${cluster.metadata.name}-`);
  if (metadata?.name?.startsWith(prefix) !== true) return undefined;
  const match = /^(?:(.+)-)?\d+$/.exec(metadata.name.slice(prefix.length));
  return match === null ? undefined : (match[1] ?? "");
}
