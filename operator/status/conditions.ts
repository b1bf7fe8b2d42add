import type { ClusterCondition } from "../api/v1alpha1/cluster.ts";
import { wasFormed } from "../observe/members.ts";
import { type NodeView, type OpenPod, whyUnwell } from "../observe/state.ts";
import { hasSingleReplica } from "../plan/data-safety.ts";
import { firstRestoreStep } from "../plan/next-step.ts";
import { backupJobName } from "../resources/metadata.ts";
import { type Facts, isJustFormed, isServing, isStarting, quorumState } from "./facts.ts";

/**
 * Evaluates a cluster's conditions, each as a pure function of the same summary. Reasons are
 * machine-readable; messages state the problem and then the fix. docs/reference/operator.md documents every
 * condition and reason.
 */


export type ConditionType =
  | "Ready"
  | "Available"
  | "Progressing"
  | "Degraded"
  | "Bootstrapped"
  | "VolumesRetained"
  | "SecretRetained"
  | "VolumesResized"
  | "Scaled"
  | "ZonesUnbalanced"
  | "QuorumsOverlap"
  | "RequiresUpdate"
  | "Paused"
  | "Reconciled"
  | "Secured"
  | "BackedUp"
  | "Restored";

export interface Judgement {
  readonly type: ConditionType;
  readonly status: ClusterCondition["status"];
  readonly reason: string;
  readonly message: string;
}

export function judge(facts: Facts): readonly Judgement[] {
  const all = [
    available(facts),
    progressing(facts),
    degraded(facts),
    ringFormed(facts),
    volumesKept(facts),
    secretKept(facts),
    volumesResized(facts),
    sizeAsAsked(facts),
    zonesUnbalanced(facts),
    quorumsOverlap(facts),
    requiresUpdate(facts),
    paused(facts),
    reconciled(facts),
    secured(facts),
    ...(facts.observed.cluster.spec.backup === undefined ? [] : [backedUp(facts)]),
    ...(facts.observed.cluster.spec.restoreFrom === undefined ? [] : [restored(facts)]),
  ];
  const seen = all.map((judgement) => (isUnknown(judgement, facts) ? unseen(judgement) : judgement));
  return [ready(facts, seen), ...seen];
}

/** Conditions that depend on reports from the nodes. */
const SAID_BY_NODES: readonly ConditionType[] = ["Available", "Degraded", "Scaled"];

/**
 * A bootstrapped cluster may well be healthy while the operator cannot query it, so report Unknown, not a
 * failure.
 */
function isUnknown({ type }: Judgement, { observed }: Facts): boolean {
  return observed.isBlind === true && wasFormed(observed) && SAID_BY_NODES.includes(type);
}

function unseen({ type }: Judgement): Judgement {
  const message = "the operator cannot ask the nodes, because it cannot read the cluster's Secrets";
  return { type, status: "Unknown", reason: NOT_ASKED, message };
}

const NOT_ASKED = "NodesNotQueried";

function isFailure({ type, status }: Judgement): boolean {
  return type === "Reconciled" && status === "False";
}

const MUST_HOLD: readonly ConditionType[] = [
  "Available",
  "Scaled",
  "Reconciled",
  "VolumesRetained",
  "SecretRetained",
  "VolumesResized",
  "Restored",
];

/** True when the cluster fully matches its spec. `kubectl wait --for=condition=Ready` relies on this. */
function ready(facts: Facts, others: readonly Judgement[]): Judgement {
  const unready = facts.serving.find((node) => !node.isReady || !isServing(node));
  if (facts.ring === undefined && !wasFormed(facts.observed))
    return no("Ready", "NoRing", messageOf(others, "Bootstrapped"));
  const unknown = others.find(({ reason }) => reason === NOT_ASKED);
  if (unknown !== undefined) {
    const { reason, message } = others.find(isFailure) ?? unknown;
    return no("Ready", reason, message);
  }
  if (unready !== undefined) {
    return no("Ready", "NodesNotReady", `${unready.pod}: ${whyUnwell(unready)}`);
  }
  const blocking = others.find(
    ({ type, status }) =>
      (MUST_HOLD.includes(type) && status === "False") || (type === "Degraded" && status === "True"),
  );
  if (blocking !== undefined) return no("Ready", blocking.reason, blocking.message);
  // `kubectl wait` must wait for this generation's access settings, but users added later do not affect
  // readiness.
  const users = usersUnset(facts.observed);
  if (users !== undefined && !wasReady(facts.observed)) return { ...users, type: "Ready" };
  const { outdated, nodes } = facts;
  if (outdated.length > 0) {
    const how = facts.paused ? "but the operator is paused" : "one at a time";
    const message = `${outdated.length} of ${nodes.length} pods must be replaced, ${how}`;
    return no("Ready", facts.paused ? "Paused" : "RollingUpdate", message);
  }
  return yes("Ready", "AllNodesReady", `all ${facts.nodes.length} nodes serve`);
}

function wasReady({ cluster: { status, metadata } }: Facts["observed"]): boolean {
  if (status?.observedGeneration !== metadata.generation) return false;
  return status.conditions?.some(({ type, status: is }) => type === "Ready" && is === "True") === true;
}

function available(facts: Facts): Judgement {
  const { ring, observed, nodes } = facts;
  const silent = nodes.filter(({ report }) => report === undefined);
  if (ring === undefined) {
    if (!wasFormed(observed)) return no("Available", "NoRing", "the cluster has no ring yet");
    return no("Available", "QuorumLost", `no node that has the ring answers${firstOf(silent)}`);
  }
  const { held, partitionsWithout, serving } = quorumState(facts);
  const servingNow = `${serving} of ${ring.members.length} nodes can serve`;
  if (held) return yes("Available", "QuorumAvailable", `every key can be read and written: ${servingNow}`);
  if (isJustFormed(observed)) return no("Available", "NodesStarting", `the first ring is new: ${servingNow}`);
  const lost =
    partitionsWithout === 0
      ? "writes fail"
      : `reads fail in ${partitionsWithout} of ${ring.parameters.partitions} partitions`;
  const absent = facts.serving.filter((node) => !isServing(node));
  return no("Available", "QuorumLost", `${lost}: only ${servingNow}${firstOf(absent)}`);
}

/**
 * A sentence about the first of these nodes, as the place to start investigating. Empty if there are none.
 */
function firstOf([first]: readonly NodeView[]): string {
  return first === undefined ? "" : `. ${first.pod}: ${whyUnwell(first)}`;
}

function progressing({ step: { kind, reason, message } }: Facts): Judgement {
  return { type: "Progressing", status: kind === "none" ? "False" : "True", reason, message };
}

function degraded(facts: Facts): Judgement {
  if (facts.conflict !== undefined) return yes("Degraded", "RingConflict", facts.conflict);
  if (facts.step.reason === "DecisionRequired")
    return yes("Degraded", "DecisionRequired", facts.step.message);
  if (facts.ring === undefined && !wasFormed(facts.observed))
    return no("Degraded", "NotBootstrapped", "the cluster has no ring yet");
  const absent = facts.serving.filter((node) => !isServing(node));
  const impaired = absent.filter((node) => !isStarting(node, facts.observed));
  const missing = membersMissing(facts);
  if (impaired.length === 0 && missing !== undefined) return yes("Degraded", "MembersMissing", missing);
  if (absent.length > 0 && impaired.length === 0)
    return no("Degraded", "NodesStarting", `starting: ${absent.map(({ pod }) => pod).join(", ")}`);
  if (impaired.length === 0) return no("Degraded", "AllNodesReady", "all nodes serve");
  const message = `${impaired.length} of ${facts.serving.length} nodes cannot serve${firstOf(impaired)}`;
  return yes("Degraded", "NodesDown", message);
}

/**
 * Reports members that have no known pod, even if all known nodes are serving. They are not reported during a
 * ring change, which may be replacing them.
 */
function membersMissing({ ring, memberPods, step }: Facts): string | undefined {
  if (ring === undefined || ring.change !== null) return undefined;
  const missing = ring.members.length - memberPods.size;
  if (missing <= 0) return undefined;
  const remedy = ["NodeRejoining", "WaitingForNodes"].includes(step.reason)
    ? step.message
    : "start them again. If a volume is lost for good, give the place to a new node with `dynamokv ring replace`";
  return `${missing} of ${ring.members.length} members cannot be found: ${remedy}`;
}

function ringFormed({ ring, step, observed }: Facts): Judgement {
  if (ring !== undefined) {
    return yes("Bootstrapped", "Formed", `the ring has ${ring.members.length} members (epoch ${ring.epoch})`);
  }
  if (wasFormed(observed)) return yes("Bootstrapped", "Formed", "no node that has the ring answers");
  return no("Bootstrapped", "Waiting", step.message);
}

function volumesKept({ doomed, observed, ring }: Facts): Judgement {
  if (doomed.length === 0) return yes("VolumesRetained", "Kept", "no volume will be deleted with its pod");
  const sets = observed.statefulSets.map(({ metadata }) => metadata!.name).join(" ");
  const isReplicated =
    ring === undefined ? observed.cluster.spec.replication.factor > 1 : !hasSingleReplica(ring);
  const remedy = isReplicated
    ? `Run \`kubectl rollout restart statefulset ${sets}\`. It gives one node after the other a new volume, and the others fill it`
    : "There is no other copy, so copy the data to another cluster first";
  const message = `the claims of ${doomed.join(", ")} were deleted, and each volume goes when its pod ends. Restart no pod by hand. ${remedy}`;
  return no("VolumesRetained", "ClaimsDeleted", message);
}

function secretKept({ observed: { cluster, ownedSecret } }: Facts): Judgement {
  if (ownedSecret === undefined)
    return yes("SecretRetained", "AsExpected", "the Secret lives as long as the volumes");
  const { namespace, uid } = cluster.metadata;
  const place = `/metadata/ownerReferences/${ownedSecret.owners.findIndex((owner) => owner.uid === uid)}`;
  const patch = JSON.stringify([{ op: "remove", path: place }]);
  const remedy = `kubectl -n ${namespace} patch secret ${ownedSecret.name} --type=json -p '${patch}'`;
  const message = `the volumes are retained, but their Secret would be deleted with the cluster, because the policy was Delete before. Run \`${remedy}\``;
  return no("SecretRetained", "OwnedByCluster", message);
}

function volumesResized({ growing, replaced, observed }: Facts): Judgement {
  const { size } = observed.cluster.spec.storage;
  if (growing.length > 0) {
    const message = `not ${size} yet: ${growing.join(", ")}. See \`kubectl describe pvc ${growing[0]}\``;
    return no("VolumesResized", "Resizing", message);
  }
  if (replaced.length > 0) {
    const message = `StatefulSet ${replaced.join(", ")} is replaced, so that new pods get ${size}, too`;
    return no("VolumesResized", "Resizing", message);
  }
  return yes("VolumesResized", "AsExpected", "all volumes have the size that you asked for");
}

function sizeAsAsked({ observed, ring, nodes, sizeObstacle, step }: Facts): Judgement {
  const { size } = observed.cluster.spec;
  if (sizeObstacle !== undefined) return no("Scaled", sizeObstacle.reason, sizeObstacle.message);
  const members = ring?.members.length ?? nodes.length;
  const isSettled = ring === undefined || (ring.change === null && nodes.length === size);
  if (members === 0 || (members === size && isSettled)) return yes("Scaled", "AsExpected", `${size} nodes`);
  const gap = members === size ? [] : [`the ring has ${members} members, and size asks for ${size}`];
  return no("Scaled", "Changing", [...gap, step.message].join(": "));
}

/** Informational: does not affect Ready. */
function zonesUnbalanced({ observed, ring }: Facts): Judgement {
  const { zones } = observed.cluster.spec;
  if (zones === undefined || ring === undefined)
    return no("ZonesUnbalanced", "NoZones", "the spec has no zones, or there is no ring yet");
  const counts = zones.map((zone) => ring.members.filter((member) => member.zone === zone).length);
  if (Math.min(...counts) === Math.max(...counts))
    return no("ZonesUnbalanced", "Balanced", `each zone has ${counts[0]} nodes`);
  const shares = zones.map((zone, index) => `${zone} ${counts[index]}`).join(", ");
  const message = `the zones have different numbers of nodes: ${shares}. Nodes in smaller zones keep more data. To change that, set size to a multiple of ${zones.length}`;
  return yes("ZonesUnbalanced", "UnequalZones", message);
}

/** Informational: does not affect Ready. */
function quorumsOverlap({ observed }: Facts): Judgement {
  const { factor: n, readQuorum: r, writeQuorum: w } = observed.cluster.spec.replication;
  if (r + w > n)
    return yes(
      "QuorumsOverlap",
      "Overlap",
      `R + W = ${r + w} is more than N = ${n}, so a read sees the latest write`,
    );
  const message = `R + W = ${r + w} is not more than N = ${n}, so a read may miss the latest write. If you do not want that, raise readQuorum or writeQuorum`;
  return no("QuorumsOverlap", "ReadsMayBeStale", message);
}

function requiresUpdate({ observed }: Facts): Judgement {
  if (observed.heldBack.length === 0)
    return no("RequiresUpdate", "UpToDate", "the pods are as this operator makes them");
  const message =
    "this version of the operator makes different pods. They are replaced with the next change of the spec. To replace them now, set updatePolicy: Automatic";
  return yes("RequiresUpdate", "OperatorChanged", message);
}

function paused({ paused: isPaused, step }: Facts): Judgement {
  if (isPaused) return yes("Paused", "Asked", step.message);
  return no("Paused", "NotRequested", "the operator is not paused");
}

function reconciled({ failure }: Facts): Judgement {
  if (failure === undefined) return yes("Reconciled", "Applied", "the spec is applied");
  return no("Reconciled", failure.reason, failure.message);
}

/** Informational: a cluster can be Ready without being Secured. */
function secured({ observed }: Facts): Judgement {
  const { cluster, users } = observed;
  const { anonymous, plaintext } = cluster.spec.access;
  if (users?.kind === "refused") return usersUnset(observed)!;
  if (anonymous !== "none") {
    const what = anonymous === "write" ? "read and write" : "read";
    const remedy = "To close it, give the applications their Secrets, then set access.anonymous: none";
    return no("Secured", "AnonymousAccess", `everyone who reaches the cluster can ${what} all keys. ${remedy}`);
  }
  if (plaintext) {
    const message =
      "port 8080 serves clients without TLS, so everyone on the way can read passwords and values";
    return no("Secured", "Plaintext", message);
  }
  const before = cluster.status?.conditions?.find(({ type }) => type === "Secured");
  if (users === undefined && before?.status === "False")
    return no("Secured", "UsersPending", "the operator is paused or blocked, so access is as it was");
  return usersUnset(observed) ?? yes("Secured", "Closed", "only users read and write, and only over TLS");
}

function usersUnset({ users }: Facts["observed"]): Judgement | undefined {
  if (users?.kind === "refused")
    return no("Secured", "UserSyncFailed", `the users are not as you asked: ${users.message}`);
  return users?.kind === "pending"
    ? no("Secured", "UsersPending", "the nodes learn of the users")
    : undefined;
}

/** Does not affect Ready, because a cluster serves without backups. */
function backedUp({ observed }: Facts): Judgement {
  const { backups: [latest] = [], backupRefusal, backupPodRefusal, openBackup, cluster } = observed;
  if (backupRefusal !== undefined)
    return no("BackedUp", "Refused", `the API server refuses what spec.backup asks for: ${backupRefusal}`);
  if (backupPodRefusal !== undefined)
    return no("BackedUp", "Stuck", `the API server refuses the pod of the backup: ${backupPodRefusal}`);
  if (openBackup !== undefined && isStuck(openBackup, observed))
    return no(
      "BackedUp",
      "Stuck",
      `the backup that began at ${openBackup.since} has not ended. ${openBackup.pod}: ${openBackup.trouble ?? "it still runs, and its log says more"}. No other one begins before it ends`,
    );
  if (latest === undefined && openBackup !== undefined)
    return {
      type: "BackedUp",
      status: "Unknown",
      reason: "Running",
      message: `the first backup runs since ${openBackup.since}`,
    };
  if (latest === undefined) {
    const now = `kubectl -n ${cluster.metadata.namespace} create job backup-now --from=cronjob/${backupJobName(cluster)}`;
    const message = `no backup has ended yet. To make one now, run \`${now}\``;
    return { type: "BackedUp", status: "Unknown", reason: "NoBackupYet", message };
  }
  const { ended, pod, summary } = latest;
  if (summary === undefined)
    return no("BackedUp", "BackupFailed", `the backup of ${ended} failed in ${pod}: ${latest.message}`);
  const { complete, keys, olderStay } = summary;
  if (complete) {
    const kept = olderStay === undefined ? "" : `. Older backups stay: ${olderStay}`;
    return yes("BackedUp", "Complete", `${keys} keys at ${ended}${kept}`);
  }
  const message = `the backup of ${ended} may lack writes that were acknowledged: ${summary.doubts.join(", ")}`;
  return no("BackedUp", "Incomplete", message);
}

/** A backup is stalled if its pod has been unable to start for two minutes, or has been running for a day. */
function isStuck({ since, trouble }: OpenPod, { yesterday, recently }: Facts["observed"]): boolean {
  return since <= (trouble === undefined ? yesterday : recently);
}

function restored({ observed, nodes }: Facts): Judgement {
  if (!observed.isHeld) return yes("Restored", "ClientsAdmitted", "clients are admitted");
  const step = firstRestoreStep(observed, nodes);
  if (step?.reason === "RestoreFailed") return no("Restored", step.reason, step.message);
  return no("Restored", "Restoring", step?.message ?? "the restore begins when the first ring is formed");
}

function messageOf(judgements: readonly Judgement[], type: ConditionType): string {
  return judgements.find((judgement) => judgement.type === type)?.message ?? "";
}

function yes(type: ConditionType, reason: string, message: string): Judgement {
  return { type, status: "True", reason, message };
}

function no(type: ConditionType, reason: string, message: string): Judgement {
  return { type, status: "False", reason, message };
}
