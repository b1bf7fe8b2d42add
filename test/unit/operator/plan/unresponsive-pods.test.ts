import { expect } from "chai";
import { buildNodeViews } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { expectedPods } from "../../../../operator/plan/pods.ts";
import { findScaleBlocker } from "../../../../operator/plan/scale.ts";
import { UNRESPONSIVE } from "../../../support/operator/observed-cluster.ts";
import { makeScalingState, withoutVolume } from "../resizing-cluster.ts";

/** Whether a surplus pod that does not respond can be removed depends on which node it could hold. */
describe("operator: scaling down with unresponsive pods", () => {
  it("keeps a pod that may hold data: a departed node, or a member with an unknown address", () => {
    const unresponsive = {
      size: 3,
      pods: 5,
      members: [0, 1, 2],
      nodeOverrides: { 4: { missing: "response" } },
    } as const;
    const left = { ...unresponsive, left: { 3: 0 }, marked: [3] };
    expect(nextStep(makeScalingState({ ...left, departed: [4] })).kind).to.equal("wait");
    expect(nextStep(makeScalingState({ ...left, departed: [4], unlocated: [4] })).kind).to.equal("wait");
    // The departed node was in a different pod.
    expect(nextStep(makeScalingState({ ...left, departed: [2], members: [0, 1] })).kind).to.equal(
      "scale_stateful_set",
    );
    const members = makeScalingState({
      size: 3,
      pods: 5,
      members: [0, 1, 2, 3, 4],
      unlocated: [3, 4],
      nodeOverrides: { 3: UNRESPONSIVE, 4: UNRESPONSIVE },
    });
    expect(nextStep(members).kind).to.equal("wait");
    const one = makeScalingState({
      size: 3,
      pods: 4,
      members: [0, 1, 2, 3],
      unlocated: [3],
      nodeOverrides: { 3: UNRESPONSIVE },
    });
    expect(nextStep(one)).to.have.property("message").that.includes("demo-3");
    expect(findScaleBlocker(one, buildNodeViews(one, expectedPods(one)))).to.equal(undefined);
  });

  it("keeps the pod while most members are unresponsive, because the observed ring may be stale", () => {
    const scenario = { size: 3, pods: 4, members: [0, 1, 2], nodeOverrides: { 3: UNRESPONSIVE } } as const;
    expect(nextStep(makeScalingState(scenario)).kind).to.equal("scale_stateful_set");
    const minority = makeScalingState({
      ...scenario,
      nodeOverrides: { 1: UNRESPONSIVE, 2: UNRESPONSIVE, 3: UNRESPONSIVE },
    });
    expect(nextStep(minority).kind).to.equal("wait");
  });

  it("removes a pod that never had a volume even if a member is missing, and never maps a member to it", () => {
    const pending = { missing: "pod" } as const;
    const observed = withoutVolume(
      makeScalingState({
        size: 3,
        pods: 4,
        members: [0, 1, 2],
        unlocated: [2],
        nodeOverrides: { 2: UNRESPONSIVE, 3: pending },
      }),
    );
    expect(nextStep(observed)).to.include({ kind: "scale_stateful_set", to: 3 });
    const lost = { ...observed, lostClaims: ["data-demo-2"] };
    expect(nextStep(lost)).to.include({ kind: "replace_volume", pod: "demo-2" });
  });

  it("removes a pod that is neither a member nor departed, so that lower ordinals can be removed", () => {
    const scaledBack = makeScalingState({
      size: 3,
      pods: 5,
      members: [0, 1, 2],
      marked: [3],
      nodeOverrides: { 4: UNRESPONSIVE },
    });
    expect(nextStep(scaledBack)).to.include({
      kind: "scale_stateful_set",
      message: "scaling StatefulSet demo from 5 to 3 pods",
    });
  });
});
