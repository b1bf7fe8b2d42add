import { latestRing } from "../observe/latest-ring.ts";
import type { NodeView } from "../observe/node-view.ts";
import type { ObservedState } from "../observe/observed-state.ts";
import { countConfirmingMembers } from "./data-safety.ts";
import { clusterIdOf } from "./formation.ts";
import type { Step } from "./step.ts";

/**
 * Fills a new cluster from `spec.restoreFrom`, and then admits its clients. Undefined if they are admitted. A
 * cluster that took over the volumes of another one has its data, so it needs no backup.
 */
export function firstRestoreStep(
  { cluster, isHeld, reports, firstRestore, isRestoreOutdated = false }: ObservedState,
  nodes: readonly NodeView[],
): Step | undefined {
  const ring = latestRing(nodes);
  if (!isHeld || ring === undefined) return undefined;
  if (ring.clusterId !== clusterIdOf(cluster))
    return admit("the volumes have the data of an earlier cluster, so no backup is restored");
  if (firstRestore === undefined) {
    const message = "the keys of the backup are written. Clients are admitted afterwards";
    const event = { type: "Normal", reason: "RestoreStarted" } as const;
    return { kind: "begin_restore", reason: "Restoring", message, event };
  }
  const { metadata, status } = firstRestore;
  if (!isOfCluster(firstRestore, cluster)) {
    const message = `DynamoRestore ${metadata.name} was not made for this cluster, but has the name that it needs. Delete it`;
    return { kind: "wait", reason: "Restoring", message, afterMs: 10_000 };
  }
  if (isRestoreOutdated) {
    // Another restore would keep these keys, and clients would get a mix of two backups.
    if (reports.some((report) => report.answered && report.status.storage.keys > 0)) {
      const goOn = `kubectl -n ${metadata.namespace} delete dynamorestore ${metadata.name}`;
      const message = `restoreFrom has changed, but keys are restored already. If they are of the wrong backup, delete the cluster and its volumes. To keep them and go on, run \`${goOn}\``;
      return { kind: "wait", reason: "RestoreFailed", message, afterMs: 10_000 };
    }
    if (countConfirmingMembers(nodes, ring) < ring.members.length) {
      const message = "restoreFrom has changed. The restore begins again when all members report no keys";
      return { kind: "wait", reason: "Restoring", message, afterMs: 2_000 };
    }
    const message = "restoreFrom has changed, so the restore begins again";
    return { kind: "drop_restore", name: metadata.name, uid: metadata.uid, reason: "Restoring", message };
  }
  if (status?.phase === "Succeeded") return admit("the backup is restored, and clients are admitted");
  if (status?.phase === "Failed")
    return { kind: "wait", reason: "RestoreFailed", message: remedy(firstRestore, cluster), afterMs: 10_000 };
  const message = `clients wait for the restore: ${status?.message ?? "it begins"}`;
  return { kind: "wait", reason: "Restoring", message, afterMs: 5_000 };
}

function admit(message: string): Step {
  const event = { type: "Normal", reason: "ClientsAdmitted" } as const;
  return { kind: "admit_clients", reason: "Restoring", message, event };
}

function isOfCluster(
  { metadata }: NonNullable<ObservedState["firstRestore"]>,
  cluster: ObservedState["cluster"],
): boolean {
  return metadata.ownerReferences?.some(({ uid }) => uid === cluster.metadata.uid) === true;
}

function remedy(
  { metadata: { name, namespace }, status }: NonNullable<ObservedState["firstRestore"]>,
  cluster: ObservedState["cluster"],
): string {
  const again = `kubectl -n ${namespace} delete dynamorestore ${name}`;
  const accept = `kubectl -n ${namespace} patch dyn ${cluster.metadata.name} --type=json -p '[{"op": "remove", "path": "/spec/restoreFrom"}]'`;
  return `the restore failed, and clients still wait: ${status?.message}. If spec.restoreFrom is wrong, correct it. To try again, run \`${again}\`. To admit clients to what is there, run \`${accept}\``;
}
