import type { V1Pod } from "@kubernetes/client-node";
import { expect } from "chai";
import { buildNodeViews, type ObservedState } from "../../../../operator/observe/state.ts";
import { findTrial } from "../../../../operator/plan/canary.ts";
import { holdsBackTemplate, nextStep } from "../../../../operator/plan/next-step.ts";
import { expectedPods } from "../../../../operator/plan/pods.ts";
import {
  makeCluster,
  makeObservedState,
  type NodeOverrides,
  UNRESPONSIVE,
} from "../../../support/operator/observed-cluster.ts";

const OLD = { upToDate: false };
const LONG_AGO = "2025-12-31T00:00:00Z";

/** A cluster whose outdated pods have the proven template. */
function updating(nodes: readonly NodeOverrides[]): ObservedState {
  const observed = makeObservedState(makeCluster(), nodes);
  const template = { metadata: { annotations: { "dynamokv.io/template-hash": "another" } } };
  return { ...observed, provenTemplates: { demo: { template, specHash: "" } } };
}

/** Makes the containers of these pods wait, since the given time. */
function waiting(observed: ObservedState, indexes: readonly number[], since = observed.now): ObservedState {
  const status = {
    conditions: [{ type: "Ready", status: "False", lastTransitionTime: since }],
    containerStatuses: [{ name: "node", state: { waiting: { reason: "CrashLoopBackOff" } } }],
  };
  const pods = observed.pods.map((pod, i) =>
    indexes.includes(i) ? ({ ...pod, status } as unknown as V1Pod) : pod,
  );
  return { ...observed, pods };
}

function restarted(observed: ObservedState): string | undefined {
  const step = nextStep(observed);
  return step.kind === "restart_pod" ? step.pod : undefined;
}

function isHeldBack(observed: ObservedState): boolean {
  return holdsBackTemplate(observed, findTrial(observed, buildNodeViews(observed, expectedPods(observed)))!);
}

describe("operator: the canary", () => {
  const DOWN = { ...OLD, ...UNRESPONSIVE };

  it("that cannot start does not make the operator replace a pod that has crashed", () => {
    for (const since of [undefined, LONG_AGO])
      expect(restarted(waiting(updating([UNRESPONSIVE, DOWN, OLD]), [0, 1], since))).to.equal(undefined);
  });

  it("must run for canarySeconds before a second pod is replaced", () => {
    const after = (uptimeSeconds: number) => updating([{ uptimeSeconds }, OLD, OLD]);
    expect(nextStep(after(119)).message).to.include("demo-0 must first run for 120 s");
    expect(restarted(after(120))).to.equal("demo-1");
  });

  it("is not judged by the uptime of the pod that it has just replaced", () => {
    const observed = updating([{}, OLD, OLD]);
    Object.assign(observed.pods[0]!.metadata!, { creationTimestamp: observed.now });
    expect(restarted(observed)).to.equal(undefined);
  });

  it("repairs a cluster in which no pod works, without the full wait", () => {
    expect(restarted(waiting(updating([DOWN, DOWN, DOWN]), [0, 1, 2], LONG_AGO))).to.equal("demo-0");
    expect(restarted(waiting(updating([{ uptimeSeconds: 15 }, DOWN, DOWN]), [1, 2], LONG_AGO))).to.equal(
      "demo-1",
    );
  });

  it("is not a pod that has just crashed while another one is down, unless it stays down", () => {
    const crashed = (since?: string) => waiting(updating([DOWN, DOWN, OLD]), [1], since);
    expect(restarted(crashed())).to.equal(undefined);
    expect(restarted(crashed(LONG_AGO))).to.equal("demo-1");
  });

  it("is not a pod that somebody else has deleted while another one is down", () => {
    const observed = updating([DOWN, { missing: "pod" }, OLD]);
    expect(isHeldBack(observed), "the operator has chosen it").to.equal(false);
    observed.statefulSets[0]!.spec!.template = observed.provenTemplates["demo"]!.template;
    expect(isHeldBack(observed)).to.equal(true);
  });

  it("is the only pod for which the StatefulSet has the new template", () => {
    expect(isHeldBack(updating([OLD, OLD, OLD])), "about to restart one").to.equal(false);
    expect(isHeldBack(updating([{ missing: "pod" }, OLD, OLD])), "about to create it").to.equal(false);
    expect(isHeldBack(updating([{ uptimeSeconds: 10 }, OLD, OLD])), "it exists").to.equal(true);
    expect(isHeldBack(updating([{ missing: "pod" }, { missing: "pod" }, OLD])), "two are missing").to.equal(
      true,
    );
  });
});
