import { expect } from "chai";
import { LAYOUT_ANNOTATION, ZONE_LABEL } from "../../../../operator/api/v1beta1/annotations.ts";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import { findClaimMismatch, layoutRecord } from "../../../../operator/plan/adoption.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import { makeCluster, makeObservedState, zoneOf } from "../../../support/operator/observed-cluster.ts";

type Spec = Partial<DynamoClusterSpec>;

const SINGLE: Spec = { size: 1, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 } };
const storage = (fields: object): Spec => ({ storage: { ...makeCluster().spec.storage, ...fields } });

function recreate(before: Spec, after: Spec, metadata?: object): string | undefined {
  const earlier = makeCluster(before);
  const annotations = { [LAYOUT_ANNOTATION]: layoutRecord(earlier) };
  const labelsOf = (claim: string) => ({ [ZONE_LABEL]: zoneOf(claim.slice("data-".length), earlier) });
  const claims = makeObservedState(earlier).claims.map((claim) => ({
    ...claim,
    metadata: { ...claim.metadata, annotations, labels: labelsOf(claim.metadata!.name!), ...metadata },
  }));
  return findClaimMismatch({ cluster: makeCluster(after), statefulSets: [], claims, pods: [] });
}

describe("operator: a new cluster over retained volumes", () => {
  for (const [before, after, message] of [
    [SINGLE, {}, "replication.factor is 3 in the spec, but 1 on the volumes"],
    [{}, { partitions: 1_024 }, "partitions is 1024 in the spec, but 8 on"],
    [{ zones: ["a"] }, { zones: ["A"] }, "zones is [A] in the spec, but a list with a on"],
    [SINGLE, { ...SINGLE, ...storage({ className: "fast" }) }, "storage.className is fast in the spec"],
  ] satisfies [Spec, Spec, string][])
    it(`is refused if ${message}`, () => expect(recreate(before, after)).to.include(message));

  it("waits for the deletion of an orphaned pod that keeps a deleted volume alive", () => {
    const observed = { ...makeObservedState(), statefulSets: [] };
    delete observed.pods[1]!.metadata!.ownerReferences;
    expect(findClaimMismatch(observed), "with its volume").to.equal(undefined);
    observed.claims[1]!.metadata!.deletionTimestamp = new Date(0);
    expect(findClaimMismatch(observed)).to.include("delete pvc/data-demo-1 pod/demo-1");
  });

  it("may differ in whatever a running cluster can change", () => {
    const replication = { factor: 3, readQuorum: 1, writeQuorum: 3 };
    const after = { size: 6, zones: ["b", "d"], replication, ...storage({ size: "1Ti", className: "fast" }) };
    for (const before of [{}, { zones: ["a", "b"] }]) expect(recreate(before, after)).to.equal(undefined);
  });

  it("adopts volumes that are larger than its spec, such as one that was expanded by hand", () => {
    expect(recreate(storage({ size: "20Gi" }), {})).to.equal(undefined);
  });

  it("ignores volumes that are being deleted", () => {
    expect(recreate(SINGLE, {}, { deletionTimestamp: "2026-01-01T00:00:00Z" })).to.equal(undefined);
  });

  it("finds other zones in the names of PVCs that have no zone label", () => {
    expect(recreate({ zones: ["eu-1"] }, {}, { labels: {} })).to.include("but a list with eu-1");
    expect(recreate({ zones: ["EU_1"] }, { zones: ["EU_1"] }, { labels: {} })).to.equal(undefined);
  });

  it("counts an unbound PVC only if it is being restored", () => {
    const find = (spec: object, annotations = {}) => {
      const claims = [{ metadata: { name: "data-demo-a-0", annotations }, spec }];
      return findClaimMismatch({ cluster: makeCluster(), statefulSets: [], claims, pods: [] });
    };
    expect(find({})).to.equal(undefined);
    expect(find({ dataSource: { kind: "VolumeSnapshot", name: "old" } })).to.include("zones is unset");
    expect(find({}, { [LAYOUT_ANNOTATION]: layoutRecord(makeCluster({ zones: ["a"] })) })).to.include(
      "zones is unset",
    );
  });

  it("adds no node to the ring on PVCs that have no record, and reports that ring's replicas", () => {
    const earlier = makeObservedState(makeCluster(SINGLE));
    const observed = { ...earlier, cluster: makeCluster() };
    const step = nextStep(observed);
    expect(step.kind).to.equal("wait");
    const { quorum, conditions } = buildClusterStatus(
      summarizeCluster({ observed, step, failure: undefined }),
    );
    expect(quorum).to.equal("1/2/2");
    expect(conditions![0]).to.include({ type: "Ready", status: "False", message: step.message });
    expect(step.message).to.include("replication.factor is 3 in the spec, but 1 on the volumes");
  });
});
