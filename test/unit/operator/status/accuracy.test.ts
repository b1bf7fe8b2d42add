import { expect } from "chai";
import type { DynamoClusterStatus } from "../../../../operator/api/v1beta1/cluster.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { deriveEvents } from "../../../../operator/status/cluster-events.ts";
import { buildBlockedStatus, buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster, type Failure } from "../../../../operator/status/cluster-summary.ts";
import {
  makeCluster,
  makeObservedState,
  UNRESPONSIVE,
  type NodeOverrides,
} from "../../../support/operator/observed-cluster.ts";

/**
 * Pipelines wait for Ready and alerts page people, so Ready must mean that everything is done and every
 * reported problem must be real.
 */

function statusOf(observed: ObservedState, failure?: Failure): DynamoClusterStatus {
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure }));
}

function condition({ conditions = [] }: DynamoClusterStatus, type: string) {
  return conditions.find((each) => each.type === type)!;
}

function withPreviousStatus(
  before: DynamoClusterStatus,
  nodeOverrides: readonly NodeOverrides[],
): ObservedState {
  const observed = makeObservedState(makeCluster(), nodeOverrides);
  return { ...observed, cluster: { ...observed.cluster, status: before } };
}

/** Marks the pods as just created. */
function withNewPods(observed: ObservedState): ObservedState {
  const creationTimestamp = observed.now as never;
  const pods = observed.pods.map((pod) => ({ ...pod, metadata: { ...pod.metadata, creationTimestamp } }));
  return { ...observed, pods };
}

const FRESH: NodeOverrides = { hasRing: false, ready: false };

describe("operator: Ready", () => {
  it("is False as soon as a pod is outdated, even if all nodes are serving", () => {
    const rolling = makeObservedState(makeCluster(), [{}, {}, { upToDate: false }]);
    expect(condition(statusOf(rolling), "Ready")).to.include({ status: "False", reason: "RollingUpdate" });
    // The StatefulSet does not have this spec yet, as in the first reconcile after a change.
    const observed = makeObservedState();
    const updated = { ...observed, templates: makeObservedState(makeCluster({ image: "new" })).templates };
    expect(condition(statusOf(updated), "Ready")).to.include({ status: "False", reason: "RollingUpdate" });
    const cluster = makeCluster({ paused: true });
    expect(condition(statusOf({ ...updated, cluster }), "Ready").reason).to.equal("Paused");
    expect(
      deriveEvents(statusOf(observed), statusOf({ ...updated, cluster })).map((each) => each.reason),
    ).to.deep.equal(["Paused"]);
  });

  it("is False until the ring has the spec's bucket settings, even while paused", () => {
    const readyOf = (spec: Parameters<typeof makeCluster>[0]) =>
      condition(statusOf(makeObservedState(makeCluster(spec))), "Ready");
    const buckets = [{ name: "carts", ttlSeconds: 60 }];
    expect(readyOf({ paused: true, buckets })).to.include({ status: "False", reason: "Paused" });
    expect(readyOf({ buckets })).to.include({ status: "False", reason: "ConfiguringBuckets" });
  });

  it("stays True during a pause only with the spec that was applied", () => {
    const service = { type: "NodePort" } as const;
    let status = statusOf(makeObservedState());
    const next = (spec: Parameters<typeof makeCluster>[0], failure?: Failure) => {
      status = statusOf(makeObservedState({ ...makeCluster(spec), status }), failure);
      return condition(status, "Ready");
    };
    expect(next({ paused: true }).status).to.equal("True");
    expect(next({ paused: true, service })).to.include({ status: "False", reason: "Paused" });
    expect(next({ paused: true, network: { policy: false } }).status).to.equal("False");
    expect(next({ paused: true }).status).to.equal("True");
    next({ service }, { reason: "Failed", message: "applied in part" });
    expect(next({ paused: true }).status).to.equal("False");
  });

  it("is False until the nodes have a new spec's access settings, but ignores users added later", () => {
    const same = withPreviousStatus(statusOf(makeObservedState()), [{}, {}, {}]);
    const metadata = { ...same.cluster.metadata, generation: same.cluster.metadata.generation + 1 };
    const changed = { ...same, cluster: { ...same.cluster, metadata } };
    for (const users of [{ kind: "pending" }, { kind: "failed", message: "quota" }] as const) {
      expect(condition(statusOf({ ...same, users }), "Ready").status).to.equal("True");
      expect(condition(statusOf({ ...changed, users }), "Ready").status).to.equal("False");
    }
  });

  it("is False during volume expansion and transient errors, which do not count as Degraded", () => {
    const growing = makeObservedState(makeCluster(), [{ volume: "5Gi" }]);
    expect(condition(statusOf(growing), "Ready").reason).to.equal("Resizing");
    const status = statusOf(makeObservedState(), { reason: "Retrying", message: "timeout" });
    expect([condition(status, "Ready").status, status.phase]).to.deep.equal(["False", "Updating"]);
    expect(statusOf(makeObservedState(), { reason: "Failed", message: "no" })).to.include({
      phase: "Degraded",
      message: "no",
    });
  });
});

describe("operator: problem reporting", () => {
  const unbootstrapped = statusOf(makeObservedState(makeCluster(), [FRESH, FRESH, FRESH]));

  it("reports no problem while the nodes install the first ring", () => {
    const first = statusOf(withPreviousStatus(unbootstrapped, [{}, { ...FRESH }, { ...FRESH }]));
    expect(first.phase).to.equal("Starting");
    expect(condition(first, "Available").reason).to.equal("NodesStarting");
    const ready = statusOf(withPreviousStatus(first, []));
    expect(ready.phase).to.equal("Ready");
    const events = [...deriveEvents(unbootstrapped, first), ...deriveEvents(first, ready)];
    expect(events.filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("reports no problem for a pod that is starting, but does for one that fails to start", () => {
    const last = makeObservedState(makeCluster(), [{}, {}, UNRESPONSIVE]);
    expect(statusOf(withNewPods(last)).phase).to.equal("Starting");
    expect(condition(statusOf(withNewPods(last)), "Degraded").status).to.equal("False");
    expect(statusOf(last).phase).to.equal("Degraded");
    const gone = makeObservedState(makeCluster(), [{}, {}, { missing: "pod" }]);
    expect(statusOf(gone).phase).to.equal("Starting");
    const podCreationErrors = new Map([["demo-2", "exceeded quota: pods=2"]]);
    expect(statusOf({ ...gone, podCreationErrors })).to.deep.include({ phase: "Degraded" });
    expect(statusOf({ ...gone, podCreationErrors }).message).to.include(
      "demo-2: Kubernetes cannot create its pod: exceeded",
    );
  });

  it("keeps Secured False if anonymous access is disabled in the spec while paused", () => {
    const status = statusOf(
      makeObservedState(makeCluster({ access: { anonymous: "Write", plaintext: false, app: true } })),
    );
    const paused = makeObservedState({ ...makeCluster({ paused: true }), status });
    expect(condition(statusOf(paused), "Secured").status).to.equal("False");
  });

  it("reports no quorum loss while a recovering node accepts writes", () => {
    const cluster = makeCluster({ replication: { factor: 3, readQuorum: 1, writeQuorum: 3 } });
    const status = statusOf(makeObservedState(cluster, [{}, {}, { state: "recovering" }]));
    expect(condition(status, "Available").status).to.equal("True");
  });

  it("is not masked by a pause or a rollout", () => {
    const phaseOf = (nodeOverrides: readonly NodeOverrides[], paused: boolean) =>
      statusOf(makeObservedState(makeCluster({ paused }), nodeOverrides)).phase;
    expect(phaseOf([UNRESPONSIVE, UNRESPONSIVE], true)).to.equal("Unavailable");
    expect(phaseOf([UNRESPONSIVE], true)).to.equal("Degraded");
    expect(phaseOf([{}], true)).to.equal("Paused");
    expect(phaseOf([{ upToDate: false }, {}, UNRESPONSIVE], false)).to.equal("Degraded");
    expect(phaseOf([{ upToDate: false }], false)).to.equal("Updating");
  });

  it("reports Unavailable, not Bootstrapping, if no node of a bootstrapped cluster responds", () => {
    const before = statusOf(makeObservedState());
    const unresponsive = statusOf(withPreviousStatus(before, [UNRESPONSIVE, UNRESPONSIVE, UNRESPONSIVE]));
    expect(unresponsive.phase).to.equal("Unavailable");
    const reasons = deriveEvents(before, unresponsive).map(({ reason }) => reason);
    expect(reasons).to.deep.equal(["QuorumLost", "DecisionRequired"]);
    const still = statusOf(withPreviousStatus(unresponsive, [UNRESPONSIVE, UNRESPONSIVE, UNRESPONSIVE]));
    expect(still.phase).to.equal("Unavailable");
  });

  it("reports a volume that the next pod restart would delete, and explains the fix", () => {
    const observed = makeObservedState();
    const claims = observed.claims.map((claim, index) =>
      index === 0 ? claim : { ...claim, metadata: { ...claim.metadata, deletionTimestamp: new Date(0) } },
    );
    const status = statusOf({ ...observed, claims });
    expect(status.phase).to.equal("Degraded");
    expect(status.message)
      .to.include("demo-1, demo-2")
      .and.include("kubectl rollout restart statefulset demo");
    expect(condition(status, "Ready").reason).to.equal("ClaimsDeleted");
    expect(deriveEvents(statusOf(observed), status).map(({ reason }) => reason)).to.deep.equal([
      "VolumesTerminating",
    ]);
  });

  it("raises the backup alert once a backup is due while the operator is blocked, and does not clear it", () => {
    const lastTransitionTime = "2026-01-01T03:00:00Z";
    const conditions = [
      { type: "BackedUp", status: "True", reason: "Complete", message: "", lastTransitionTime },
    ] as const;
    let status: DynamoClusterStatus = { backupDeadline: "2026-01-02T04:00:00Z", conditions };
    const results = ["02T03", "02T05", "02T06"].map((time) => {
      const failure = { reason: "CRDOutdated", message: "outdated" } as const;
      status = buildBlockedStatus({ ...makeCluster(), status }, failure, `2026-01-${time}:00:00Z`);
      return condition(status, "BackedUp").status;
    });
    expect(results).to.deep.equal(["Unknown", "False", "False"]);
  });
});
