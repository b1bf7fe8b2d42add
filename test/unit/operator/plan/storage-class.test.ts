import { expect } from "chai";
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
