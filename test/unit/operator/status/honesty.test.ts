import { expect } from "chai";
import type { DynamoClusterStatus } from "../../../../operator/api/v1alpha1/cluster.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { eventsOf } from "../../../../operator/status/cluster-events.ts";
import { clusterStatus } from "../../../../operator/status/cluster-status.ts";
import { factsOf, type Failure } from "../../../../operator/status/facts.ts";
import { clusterOf, observedOf, SILENT, type SketchedNode } from "../observed-cluster.ts";

/**
 * Pipelines wait for Ready and alerts page people, so Ready must mean that everything is done and every
 * reported problem must be real.
 */

function statusOf(observed: ObservedState, failure?: Failure): DynamoClusterStatus {
  return clusterStatus(factsOf({ observed, step: nextStep(observed), failure }));
}

function condition({ conditions = [] }: DynamoClusterStatus, type: string) {
  return conditions.find((each) => each.type === type)!;
}

function after(before: DynamoClusterStatus, sketches: readonly SketchedNode[]): ObservedState {
  const observed = observedOf(clusterOf(), sketches);
  return { ...observed, cluster: { ...observed.cluster, status: before } };
}

/** Marks the pods as just created. */
function young(observed: ObservedState): ObservedState {
  const creationTimestamp = observed.now as never;
  const pods = observed.pods.map((pod) => ({ ...pod, metadata: { ...pod.metadata, creationTimestamp } }));
  return { ...observed, pods };
}

const FRESH: SketchedNode = { hasRing: false, ready: false };

describe("operator: Ready", () => {
  it("is False from the moment that pods are not as the spec asks, though all of them serve", () => {
    const rolling = observedOf(clusterOf(), [{}, {}, { upToDate: false }]);
    expect(condition(statusOf(rolling), "Ready")).to.include({ status: "False", reason: "RollingUpdate" });
    // The StatefulSet does not have this spec yet, as in the first reconcile after a change.
    const observed = observedOf();
    const asked = { ...observed, templates: new Map([["demo", "new"]]) };
    expect(condition(statusOf(asked), "Ready")).to.include({ status: "False", reason: "RollingUpdate" });
    const cluster = clusterOf({ paused: true });
    expect(condition(statusOf({ ...asked, cluster }), "Ready").reason).to.equal("Paused");
    expect(
      eventsOf(statusOf(observed), statusOf({ ...asked, cluster })).map((each) => each.reason),
    ).to.deep.equal(["Paused"]);
  });

  it("is False until the nodes have the access of a new spec, but not for later users", () => {
    const same = after(statusOf(observedOf()), [{}, {}, {}]);
    const metadata = { ...same.cluster.metadata, generation: same.cluster.metadata.generation + 1 };
    const changed = { ...same, cluster: { ...same.cluster, metadata } };
    for (const users of [{ kind: "pending" }, { kind: "refused", message: "quota" }] as const) {
      expect(condition(statusOf({ ...same, users }), "Ready").status).to.equal("True");
      expect(condition(statusOf({ ...changed, users }), "Ready").status).to.equal("False");
    }
  });

  it("is False while volumes grow and while something fails that may pass, which is no trouble", () => {
    const growing = observedOf(clusterOf(), [{ volume: "5Gi" }]);
    expect(condition(statusOf(growing), "Ready").reason).to.equal("Resizing");
    const status = statusOf(observedOf(), { reason: "Retrying", message: "timeout" });
    expect([condition(status, "Ready").status, status.phase]).to.deep.equal(["False", "Updating"]);
    expect(statusOf(observedOf(), { reason: "Failed", message: "no" })).to.include({
      phase: "Degraded",
      message: "no",
    });
  });
});

describe("operator: trouble", () => {
  const unformed = statusOf(observedOf(clusterOf(), [FRESH, FRESH, FRESH]));

  it("is none of an ordinary start: nodes take over the first ring one after the other", () => {
    const first = statusOf(after(unformed, [{}, { ...FRESH }, { ...FRESH }]));
    expect(first.phase).to.equal("Starting");
    expect(condition(first, "Available").reason).to.equal("NodesStarting");
    const ready = statusOf(after(first, []));
    expect(ready.phase).to.equal("Ready");
    const told = [...eventsOf(unformed, first), ...eventsOf(first, ready)];
    expect(told.filter(({ type }) => type === "Warning")).to.deep.equal([]);
  });

  it("is none of the last pod of a rollout, but of one that does not come", () => {
    const last = observedOf(clusterOf(), [{}, {}, SILENT]);
    expect(statusOf(young(last)).phase).to.equal("Starting");
    expect(condition(statusOf(young(last)), "Degraded").status).to.equal("False");
    expect(statusOf(last).phase).to.equal("Degraded");
    const gone = observedOf(clusterOf(), [{}, {}, { missing: "pod" }]);
    expect(statusOf(gone).phase).to.equal("Starting");
    const refusals = new Map([["demo-2", "exceeded quota: pods=2"]]);
    expect(statusOf({ ...gone, refusals })).to.deep.include({ phase: "Degraded" });
    expect(statusOf({ ...gone, refusals }).message).to.include(
      "demo-2: Kubernetes cannot create its pod: exceeded",
    );
  });

  it("is an open cluster that was closed only in the spec, during a pause", () => {
    const status = statusOf(
      observedOf(clusterOf({ access: { anonymous: "write", plaintext: false, app: true } })),
    );
    const paused = observedOf({ ...clusterOf({ paused: true }), status });
    expect(condition(statusOf(paused), "Secured").status).to.equal("False");
  });

  it("is no lost quorum while a recovering node takes the writes", () => {
    const cluster = clusterOf({ replication: { factor: 3, readQuorum: 1, writeQuorum: 3 } });
    const status = statusOf(observedOf(cluster, [{}, {}, { state: "recovering" }]));
    expect(condition(status, "Available").status).to.equal("True");
  });

  it("is hidden neither by a pause nor by a rollout", () => {
    const phaseOf = (sketches: readonly SketchedNode[], paused: boolean) =>
      statusOf(observedOf(clusterOf({ paused }), sketches)).phase;
    expect(phaseOf([SILENT, SILENT], true)).to.equal("Unavailable");
    expect(phaseOf([SILENT], true)).to.equal("Degraded");
    expect(phaseOf([{}], true)).to.equal("Paused");
    expect(phaseOf([{ upToDate: false }, {}, SILENT], false)).to.equal("Degraded");
    expect(phaseOf([{ upToDate: false }], false)).to.equal("Updating");
  });

  it("is the silence of all nodes of a cluster that had a ring: it is not being formed", () => {
    const before = statusOf(observedOf());
    const silent = statusOf(after(before, [SILENT, SILENT, SILENT]));
    expect(silent.phase).to.equal("Unavailable");
    const reasons = eventsOf(before, silent).map(({ reason }) => reason);
    expect(reasons).to.deep.equal(["QuorumLost", "DecisionRequired"]);
    const still = statusOf(after(silent, [SILENT, SILENT, SILENT]));
    expect(still.phase).to.equal("Unavailable");
  });

  it("is a volume that goes with the next restart of its pod, and says what to do", () => {
    const observed = observedOf();
    const claims = observed.claims.map((claim, index) =>
      index === 0 ? claim : { ...claim, metadata: { ...claim.metadata, deletionTimestamp: new Date(0) } },
    );
    const status = statusOf({ ...observed, claims });
    expect(status.phase).to.equal("Degraded");
    expect(status.message)
      .to.include("demo-1, demo-2")
      .and.include("kubectl rollout restart statefulset demo");
    expect(condition(status, "Ready").reason).to.equal("ClaimsDeleted");
    expect(eventsOf(statusOf(observed), status).map(({ reason }) => reason)).to.deep.equal(["VolumesTerminating"]);
  });
});
