import { expect } from "chai";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { makeCluster, makeObservedState } from "../../../support/operator/observed-cluster.ts";
import { makeScalingState } from "../resizing-cluster.ts";

describe("operator: the start of hibernation", () => {
  const spec = { hibernated: true };
  const running = makeObservedState(makeCluster(spec));

  it("records the number of pods, not the desired size", () => {
    const step = nextStep(makeScalingState({ size: 3, pods: 4, members: [0, 1, 2, 3], spec }));
    expect(step).to.include({ kind: "scale_stateful_set", to: 0, hibernatedPods: 4 });
  });

  const deleted = running.claims.map((claim) => ({
    ...claim,
    metadata: { ...claim.metadata, deletionTimestamp: new Date(0) },
  }));
  for (const [situation, observed] of [
    ["a volume would be deleted with its pod", { ...running, claims: deleted }],
    ["a restore is running", { ...running, isRestoring: true }],
    [
      "the ring is changing",
      makeScalingState({ size: 4, pods: 4, members: [0, 1, 2, 3], joining: [3], spec }),
    ],
  ] as const)
    it(`waits while ${situation}`, () => {
      expect(nextStep(observed).kind).to.be.oneOf(["wait", "none"]);
    });
});
