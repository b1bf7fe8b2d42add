/** Assesses the operator's statuses with Flux's status library, and with deploy/argocd-health.yaml in Argo CD's Lua. */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { expect } from "chai";
import { load } from "js-yaml";
import { HIBERNATED_PODS } from "../../operator/api/v1beta1/annotations.ts";
import type { DynamoBucket } from "../../operator/api/v1beta1/bucket.ts";
import { statusSchema } from "../../operator/api/v1beta1/status-schema.ts";
import type { DynamoUser } from "../../operator/api/v1beta1/user.ts";
import type { ObservedState } from "../../operator/observe/state.ts";
import { nextStep } from "../../operator/plan/next-step.ts";
import { planRestore } from "../../operator/plan/restore.ts";
import { buildBlockedStatus, buildClusterStatus } from "../../operator/status/cluster-status.ts";
import { type Failure, summarizeCluster } from "../../operator/status/cluster-summary.ts";
import {
  type BucketResult,
  buildBucketStatus,
  buildUserStatus,
  type UserResult,
} from "../../operator/status/resource-status.ts";
import {
  makeCluster,
  makeObservedState,
  type NodeOverrides,
  UNRESPONSIVE,
} from "../support/operator/observed-cluster.ts";
import { makeRestore } from "../support/operator/restore-sample.ts";

const NOW = "2026-01-01T00:00:00Z";

function cluster(observed: ObservedState, failure?: Failure) {
  const summary = summarizeCluster({ observed, step: nextStep(observed), failure });
  return { ...observed.cluster, status: buildClusterStatus(summary) };
}

function hibernated(isRequested: boolean) {
  const observed = makeObservedState(makeCluster({ hibernated: isRequested }));
  const [set] = observed.statefulSets;
  set!.metadata!.annotations = { [HIBERNATED_PODS]: "3" };
  set!.spec!.replicas = 0;
  return cluster({ ...observed, pods: [], reports: [] });
}

function withoutSecret(creationTimestamp: string) {
  const { metadata, ...rest } = makeCluster();
  const observed = makeObservedState({ ...rest, metadata: { ...metadata, creationTimestamp } });
  const failure = { reason: "SecretMissing", message: "no CA" } as const;
  return cluster({ ...observed, statefulSets: [], pods: [], claims: [], reports: [] }, failure);
}

function withDeletedClaim(nodes: readonly NodeOverrides[]) {
  const observed = makeObservedState(makeCluster(), nodes);
  observed.claims[0]!.metadata!.deletionTimestamp = NOW as never;
  return cluster(observed);
}

function user(reason: UserResult["reason"]) {
  const object = { ...makeCluster(), kind: "DynamoUser" } as unknown as DynamoUser;
  return { ...object, status: buildUserStatus(object, { reason, message: `it is ${reason}` }, NOW) };
}

function bucket(reason: BucketResult["reason"]) {
  const object = {
    ...makeCluster(),
    kind: "DynamoBucket",
    spec: { name: "carts" },
  } as unknown as DynamoBucket;
  return { ...object, status: buildBucketStatus(object, { reason, message: `it is ${reason}` }, NOW) };
}

function restore(outcome?: "Complete" | "Failed") {
  const object = makeRestore({}, { phase: "Running", startTime: NOW });
  const job = {
    metadata: { ownerReferences: [{ apiVersion: "", kind: object.kind, name: "back", uid: "u" }] },
    status: {
      conditions: outcome === undefined ? [] : [{ type: outcome, status: "True", message: "too slow" }],
    },
  };
  const finishedPods =
    outcome === "Complete" ? [{ pod: "back-1", finishedAt: NOW, message: '{"stored":1}' }] : [];
  const observed = { restore: object, cluster: ready, hasLocation: true, job, finishedPods, now: NOW };
  return { ...object, status: planRestore({ ...observed, activePod: undefined }).status };
}

/** Neither the operator nor the remaining node reaches the other two nodes. */
function withTwoNodesDown(): ObservedState {
  const observed = makeObservedState(makeCluster(), [{}, UNRESPONSIVE, UNRESPONSIVE]);
  const reports = observed.reports.map((report) =>
    report.responded
      ? { ...report, members: report.members.map((member) => ({ ...member, reachable: member.self })) }
      : report,
  );
  return { ...observed, reports };
}

const ready = cluster(makeObservedState());
const twoDown = withTwoNodesDown();
const outdated = [{ upToDate: false }];
const blocked = buildBlockedStatus(makeCluster(), { reason: "VolumesMismatch", message: "other zones" }, NOW);

const CASES: readonly [
  name: string,
  object: { kind: string },
  flux: string,
  argo: string,
  message?: string,
][] = [
  ["a new cluster", { ...makeCluster(), status: statusSchema.default } as never, "InProgress", "Progressing"],
  ["a ready cluster", ready, "Current", "Healthy"],
  [
    "a changed cluster",
    { ...ready, metadata: { ...ready.metadata, generation: 2 } } as never,
    "InProgress",
    "Progressing",
  ],
  ["a rollout", cluster(makeObservedState(makeCluster(), outdated)), "InProgress", "Progressing"],
  [
    "a paused rollout",
    cluster(makeObservedState(makeCluster({ paused: true }), outdated)),
    "InProgress",
    "Suspended",
  ],
  ["a hibernated cluster", hibernated(true), "Current", "Healthy"],
  [
    "a paused hibernation",
    cluster(makeObservedState(makeCluster({ paused: true, hibernated: true }))),
    "InProgress",
    "Suspended",
  ],
  ["a resuming cluster", hibernated(false), "InProgress", "Progressing"],
  ["a cluster without a quorum", cluster(twoDown), "InProgress", "Degraded"],
  [
    "a required decision",
    cluster({ ...twoDown, lostClaims: ["data-demo-1", "data-demo-2"] }),
    "Failed",
    "Degraded",
    "You must decide",
  ],
  ["a new cluster whose CA is still being issued", withoutSecret(NOW), "InProgress", "Progressing"],
  ["a cluster whose CA never came", withoutSecret("2025-12-31T23:00:00Z"), "Failed", "Degraded", "no CA"],
  ["a deleted PVC", withDeletedClaim([]), "Failed", "Degraded", "kubectl rollout restart"],
  ["a deleted PVC that is being replaced", withDeletedClaim(outdated), "InProgress", "Progressing"],
  ["a blocked cluster", { ...makeCluster(), status: blocked } as never, "Failed", "Degraded", "other zones"],
  ["a user", user("Applied"), "Current", "Healthy"],
  ["a user that is applied before its cluster", user("ClusterNotFound"), "InProgress", "Progressing"],
  ["a rejected user", user("NotGranted"), "Failed", "Degraded", "it is NotGranted"],
  ["a bucket", bucket("Applied"), "Current", "Healthy"],
  ["a bucket that waits for a ring change", bucket("Pending"), "InProgress", "Progressing"],
  ["a rejected bucket", bucket("NotGranted"), "Failed", "Degraded", "it is NotGranted"],
  ["a running restore", restore(), "InProgress", "Progressing"],
  ["a finished restore", restore("Complete"), "Current", "Healthy"],
  ["a failed restore", restore("Failed"), "Failed", "Degraded", "too slow"],
];

describe("health in Flux and Argo CD", () => {
  let results: Record<"flux" | "argo", { status: string; message: string }>[];

  before(() => {
    const patch = readFileSync(new URL("../../deploy/argocd-health.yaml", import.meta.url), "utf8");
    const { data } = load(patch) as { data: Record<string, string> };
    const inputs = CASES.map(([, object]) => ({
      object,
      script: data[`resource.customizations.health.dynamokv.io_${object.kind}`],
    }));
    const options = { cwd: new URL("gitops-health", import.meta.url), input: JSON.stringify(inputs) };
    results = JSON.parse(execFileSync("go", ["run", "."], options).toString()) as typeof results;
  });

  for (const [index, [name, , flux, argo, message = ""]] of CASES.entries())
    it(`${name} is ${flux} and ${argo}`, () => {
      const result = results[index]!;
      expect([result.flux.status, result.argo.status]).to.deep.equal([flux, argo]);
      expect(result.flux.message).to.include(message);
      expect(result.argo.message).to.include(message);
    });
});
