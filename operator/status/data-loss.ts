import { describeLoss, hasLostKeys, KEEP_APPLICATIONS_AWAY } from "../../common/api/health.ts";
import { API_GROUP, API_VERSION } from "../api/v1beta1/cluster.ts";
import { RESTORE_KIND } from "../api/v1beta1/restore.ts";
import { forgottenIds } from "../observe/members.ts";
import { execCommand } from "../plan/data-safety.ts";
import { pickMember } from "../plan/loss.ts";
import { computeDigest } from "../resources/metadata.ts";
import type { ClusterSummary } from "./cluster-summary.ts";

/**
 * What the ring records as lost, and what to do about it. Undefined once an administrator has
 * acknowledged that. While no member responds, the last report stands.
 */
export function describeDataLoss({ observed, nodes, ring }: ClusterSummary): string | undefined {
  const { metadata, spec, status } = observed.cluster;
  const via = ring && pickMember(nodes, ring);
  if (ring === undefined || via === undefined)
    return status?.conditions?.find(({ reason }) => reason === "DataLost")?.message;
  if (ring.loss === undefined) return undefined;
  const warning = ring.loss.lostPartitions.length > 0 ? ` ${KEEP_APPLICATIONS_AWAY}` : "";
  const loss = describeLoss(ring.loss, ring.parameters.partitions) + warning;
  // Until then, both a restore of the lost keys and an acknowledgment are refused.
  if (forgottenIds(ring).length > 0)
    return `${loss} This message will have the next steps once the forgotten members are replaced`;
  const restore = {
    apiVersion: `${API_GROUP}/${API_VERSION}`,
    kind: RESTORE_KIND,
    // The nodes run each restore only once, so every loss needs another name, as does a report that has grown.
    metadata: { name: `${metadata.name}-lost-${computeDigest(ring.loss).slice(0, 8)}` },
    spec: { cluster: { name: metadata.name }, mode: "Lost" },
  };
  const command = `\`echo '${JSON.stringify(restore)}' | kubectl -n ${metadata.namespace} apply -f -\``;
  const restoreLost =
    spec.backup === undefined
      ? "If you have a backup, a DynamoRestore with mode Lost restores only what is missing"
      : `To restore only what is missing, run ${command} and wait until it has succeeded`;
  const remedy = [
    hasLostKeys(ring.loss) && restoreLost,
    ring.loss.incompletePartitions.length > 0 &&
      "In the partitions that may lack writes, restoring a whole backup brings back missing keys, but also deleted ones",
  ]
    .filter(Boolean)
    .join(". ");
  return `${loss} ${remedy}. Then end this report with ${execCommand(observed, via.pod, "acknowledge-loss --yes")}`;
}
