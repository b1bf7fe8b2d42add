import { expect } from "chai";
import type { AdminRing } from "../../../../common/api/admin.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import {
  makeCluster,
  makeObservedState,
  UNRESPONSIVE,
  type NodeOverrides,
} from "../../../support/operator/observed-cluster.ts";

const SESSIONS = { name: "sessions", ttlSeconds: 1_800, changesSeconds: 3_600 };

/** Applies these changes to the ring of every responding node. */
function withRing(observed: ObservedState, change: Partial<AdminRing>): ObservedState {
  const reports = observed.reports.map((report) =>
    report.responded && report.ring !== undefined
      ? { ...report, ring: { ...report.ring, ...change } }
      : report,
  );
  return { ...observed, reports };
}

describe("operator: bucket settings", () => {
  const withBuckets = (nodeOverrides: readonly NodeOverrides[] = []) =>
    makeObservedState(makeCluster({ buckets: [SESSIONS] }), nodeOverrides);

  it("are applied conditionally on the observed ring", () => {
    expect(nextStep(withBuckets())).to.deep.include({
      kind: "set_buckets",
      via: "demo-0",
      epoch: 1,
      buckets: [SESSIONS],
    });
    expect(nextStep(withRing(withBuckets(), { buckets: [SESSIONS] }))).to.include({ kind: "none" });
    for (const shorter of [{ ttlSeconds: 60 }, { changesSeconds: 60 }]) {
      const step = nextStep(withRing(withBuckets(), { buckets: [{ ...SESSIONS, ...shorter }] }));
      expect(step).to.include({ kind: "set_buckets" });
    }
  });

  it("include quotas only once the initial restore is over", () => {
    const buckets = [{ ...SESSIONS, quotaBytes: 4_096, quotaKeys: 10 }];
    const observed = makeObservedState(makeCluster({ buckets }));
    expect(nextStep({ ...observed, areClientsBlocked: true })).to.deep.include({ buckets: [SESSIONS] });
    expect(nextStep(withRing(observed, { buckets: [SESSIONS] }))).to.deep.include({ buckets });
  });

  it("are removed if the spec has none", () => {
    const step = nextStep(withRing(makeObservedState(), { buckets: [SESSIONS] }));
    expect(step).to.deep.include({ kind: "set_buckets", buckets: [] });
  });

  it("do not block other steps while they cannot be applied", () => {
    expect(nextStep(withBuckets([{}, UNRESPONSIVE, UNRESPONSIVE]))).to.include({
      kind: "wait",
      reason: "WaitingForPods",
    });
    expect(nextStep(withBuckets([UNRESPONSIVE]))).to.include({ kind: "set_buckets", via: "demo-1" });
    const change = { changeId: "mine", type: "join", phase: "transfer" };
    expect(nextStep(withRing(withBuckets(), { change }))).to.not.include({ kind: "set_buckets" });
  });
});
