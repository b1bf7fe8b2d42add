import { expect } from "chai";
import type { AdminRing } from "../../../../common/api/admin.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { clusterOf, observedOf, SILENT, type SketchedNode } from "../observed-cluster.ts";

const SESSIONS = { name: "sessions", ttlSeconds: 1_800 };

/** Applies these changes to the ring of every responding node. */
function withRing(observed: ObservedState, change: Partial<AdminRing>): ObservedState {
  const reports = observed.reports.map((report) =>
    report.answered && report.ring !== undefined
      ? { ...report, ring: { ...report.ring, ...change } }
      : report,
  );
  return { ...observed, reports };
}

describe("operator: bucket settings", () => {
  const asked = (sketches: readonly SketchedNode[] = []) =>
    observedOf(clusterOf({ buckets: [SESSIONS] }), sketches);

  it("are given to the ring, on exactly the ring that was seen", () => {
    expect(nextStep(asked())).to.deep.include({
      kind: "set_buckets",
      via: "demo-0",
      epoch: 1,
      buckets: [SESSIONS],
    });
    expect(nextStep(withRing(asked(), { buckets: [SESSIONS] }))).to.include({ kind: "none" });
    const shorter = nextStep(withRing(asked(), { buckets: [{ ...SESSIONS, ttlSeconds: 60 }] }));
    expect(shorter).to.include({ kind: "set_buckets" });
  });

  it("are removed where the spec has none", () => {
    const step = nextStep(withRing(observedOf(), { buckets: [SESSIONS] }));
    expect(step).to.deep.include({ kind: "set_buckets", buckets: [] });
  });

  it("hold up nothing while they cannot be decided", () => {
    expect(nextStep(asked([{}, SILENT, SILENT]))).to.include({ kind: "wait", reason: "WaitingForPods" });
    expect(nextStep(asked([SILENT]))).to.include({ kind: "set_buckets", via: "demo-1" });
    const change = { changeId: "mine", type: "join", phase: "transfer" };
    expect(nextStep(withRing(asked(), { change }))).to.not.include({ kind: "set_buckets" });
  });
});
