import { expect } from "chai";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { findPartitionedPods } from "../../../../operator/plan/isolation.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { quorumState, summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import { makeObservedState } from "../../../support/operator/observed-cluster.ts";

function isolating(...pods: string[]): ObservedState {
  const observed = makeObservedState();
  const reports = observed.reports.map((report) => {
    if (!report.responded) return report;
    const isCut = (name: string): boolean => pods.includes(name) || pods.includes(report.pod);
    return {
      ...report,
      members: report.members.map((member) => ({ ...member, reachable: !isCut(member.name) })),
    };
  });
  return { ...observed, reports };
}

describe("operator: isolated nodes", () => {
  const outcome = (observed: ObservedState) => ({
    cutOff: findPartitionedPods(observed).map(({ metadata }) => metadata!.name),
    isAvailable: quorumState(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }))
      .hasQuorum,
  });

  it("leave the Service while the others have a quorum", () => {
    expect(outcome(isolating("demo-2"))).to.deep.equal({ cutOff: ["demo-2"], isAvailable: true });
  });

  it("all stay in the Service if none has a quorum, and the cluster is not available", () => {
    expect(outcome(isolating("demo-1", "demo-2"))).to.deep.equal({ cutOff: [], isAvailable: false });
  });
});
