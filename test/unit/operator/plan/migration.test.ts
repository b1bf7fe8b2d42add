import { expect } from "chai";
import { SPEC_SIZE } from "../../../../operator/api/v1beta1/annotations.ts";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import {
  makeCluster,
  makeObservedState,
  nodeIdOf,
  type NodeOverrides,
  UNRESPONSIVE,
  withNodeStatus,
} from "../observed-cluster.ts";

/** demo-0 has moved to the class `fast`, and the other nodes have not. */
function moving(nodes: readonly NodeOverrides[] = [], spec: Partial<DynamoClusterSpec> = {}): ObservedState {
  const storage = { ...makeCluster().spec.storage, className: "fast" };
  const observed = makeObservedState(makeCluster({ storage, ...spec }), nodes);
  const claims = observed.claims.map((claim, index) => ({
    ...claim,
    spec: { ...claim.spec, storageClassName: index === 0 ? "fast" : "slow" },
  }));
  return { ...observed, claims };
}

describe("operator: moving to another StorageClass", () => {
  it("replaces the next volume, without first expanding it", () => {
    const step = { kind: "replace_volume", pod: "demo-1", claim: "data-demo-1", isServing: true };
    expect(nextStep(moving([{}, { volume: "1Gi" }]))).to.include(step);
  });

  it("refuses to move to an empty class name, which volumes without a class already match", () => {
    const storage = { ...makeCluster().spec.storage, className: "" };
    const step = nextStep(moving([], { storage }));
    expect(step).to.include({ kind: "wait", reason: "MigrationRefused" });
    expect(step.message).to.include('StorageClass "": nothing would provision');
    expect(nextStep(makeObservedState(makeCluster({ storage }))).reason).to.equal("Idle");
  });

  const both = (status: object) =>
    withNodeStatus(withNodeStatus(moving(), "demo-1", status), "demo-2", status);
  const failed = { status: "failed", ageMs: 1 };
  const unsynced = { antiEntropy: { lastExchange: { [nodeIdOf(0)]: failed } }, uptimeSeconds: 10 };
  for (const [situation, observed] of [
    ["the previous node is being refilled", moving([{ state: "recovering" }])],
    ["the previous node has not rejoined", moving([{ id: nodeIdOf(9), hasRing: false }])],
    ["the previous node has not completed anti-entropy", moving([{ uptimeSeconds: 2 }])],
    ["a node does not respond", moving([UNRESPONSIVE])],
    ["a node is terminating", moving([{}, {}, { terminating: true }])],
    ["hints are pending", both({ hints: { count: 1, handoffAgeMs: {}, pending: { [nodeIdOf(0)]: 1 } } })],
    ["another replica is corrupt", withNodeStatus(moving(), "demo-0", { storage: { error: "corrupt" } })],
    ["the remaining nodes hold misplaced keys", both({ misplaced: { keys: 1 } })],
    ["the remaining nodes cannot complete anti-entropy", both(unsynced)],
  ] as const)
    it(`deletes no volume while ${situation}`, () => {
      expect(nextStep(observed).kind).to.be.oneOf(["wait", "adopt_identity"]);
    });

  for (const [cause, observed] of [
    ["no other replica", moving([], { replication: { factor: 1, readQuorum: 1, writeQuorum: 1 } })],
    ["writeQuorum is 1", moving([], { replication: { factor: 3, readQuorum: 2, writeQuorum: 1 } })],
    ["it does not exist", { ...moving(), isClassMissing: true }],
  ] as const)
    it(`is refused with the message "${cause}"`, () => {
      expect(nextStep(observed)).to.include({ kind: "wait", reason: "MigrationRefused" });
      expect(nextStep(observed).message).to.include(cause);
    });
});

describe("operator: moving to smaller volumes", () => {
  /** The spec says 10Gi, and the volumes have 20Gi. */
  function oversized(specSize: string, storage: object = {}): ObservedState {
    const observed = makeObservedState(
      makeCluster(),
      [0, 1, 2].map(() => ({ volume: "20Gi" })),
    );
    for (const { metadata } of observed.claims) metadata!.annotations = { [SPEC_SIZE]: specSize };
    return withNodeStatus(observed, "demo-2", {
      storage: { error: "", bytes: 0, reusableBytes: 0, ...storage },
    });
  }

  it("replaces the volumes that the spec once asked for, but not those that were expanded by hand", () => {
    expect(nextStep(oversized("20Gi"))).to.include({ kind: "replace_volume", pod: "demo-0" });
    expect(nextStep(oversized("10Gi")).reason).to.equal("Idle");
  });

  it("does not begin unless the data of the last node fits too, not counting its free pages", () => {
    const bytes = 15 * 2 ** 30;
    const step = nextStep(oversized("20Gi", { bytes }));
    expect(step.reason).to.equal("MigrationRefused");
    expect(step.message).to.include("demo-2 would receive about 15360 MiB");
    expect(nextStep(oversized("20Gi", { bytes, reusableBytes: 10 * 2 ** 30 })).kind).to.equal(
      "replace_volume",
    );
  });
});

describe("operator: moving to other hosts", () => {
  /** All pods are outdated, and the new template excludes the host of demo-1. */
  function stranded(hasTarget: boolean, storage: object, node: NodeOverrides = {}): ObservedState {
    const cluster = makeCluster({ storage: { ...makeCluster().spec.storage, ...storage } });
    const observed = makeObservedState(
      cluster,
      [0, 1, 2].map(() => ({ upToDate: false, ...node })),
    );
    return { ...observed, strandedClaims: new Map([["data-demo-1", { host: "old", hasTarget }]]) };
  }
  const REPLACE = { whenUnschedulable: "Replace" };

  for (const [cause, observed] of [
    ["no other host accepts the pod", stranded(false, REPLACE)],
    ["storage.whenUnschedulable is Wait", stranded(true, {})],
    ["writeQuorum is 1", stranded(true, REPLACE, { quorums: { writeQuorum: 1 } })],
  ] as const)
    it(`restarts no pod if ${cause}`, () => {
      expect(nextStep(observed)).to.include({ kind: "wait", reason: "MigrationRefused" });
      expect(nextStep(observed).message).to.include(cause);
    });
});
