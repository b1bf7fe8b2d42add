import { expect } from "chai";
import type { BucketSettings } from "../../../../common/api/admin.ts";
import { BucketReconciler } from "../../../../operator/controller/buckets.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { makeCluster, makeObservedState } from "../../../support/operator/observed-cluster.ts";

describe("operator: BucketReconciler", () => {
  it("reports both a refused quota and that the other settings are pending", async () => {
    const spec = { cluster: { name: "demo" }, name: "prices", ttlSeconds: 1, quota: "1e-99" };
    const written: object[] = [];
    const reconciler = new BucketReconciler({
      caches: { buckets: { list: () => [{ metadata: { namespace: "shop", name: "prices" }, spec }] } },
      client: { applyStatus: async (object: object) => written.push(object) },
      clock: { monotonicMs: () => 0, wallMs: () => 0 },
    } as never);
    const base = makeObservedState();
    const reports = base.reports.map((report) =>
      report.responded ? { ...report, ring: { ...report.ring!, buckets: [{ name: "prices" }] } } : report,
    );
    await reconciler.report(base, reconciler.plan({ ...base, reports }), undefined);
    expect(JSON.stringify(written)).to.match(/cannot be read[^"]*do not have the settings yet/);
  });

  it("removes the settings of a team that has used up its changes as soon as it loses the grant", () => {
    const spec = { cluster: { name: "demo", namespace: "shop" }, name: "prices", ttlSeconds: 0 };
    const list = () => [{ metadata: { namespace: "till", name: "prices" }, spec }];
    const reconciler = new BucketReconciler({
      caches: { buckets: { list } },
      clock: { monotonicMs: () => 0 },
    } as never);
    let buckets: readonly BucketSettings[] = [];
    const reconcile = (granted: string): void => {
      const grants = [
        { namespaces: ["till"], buckets: [{ name: granted, permissions: ["Write"] as const }] },
      ];
      const base = makeObservedState(makeCluster({ access: { ...makeCluster().spec.access, grants } }));
      const reports = base.reports.map((report) =>
        report.responded ? { ...report, ring: { ...report.ring!, buckets: [...buckets] } } : report,
      );
      const observed = { ...base, reports };
      const step = nextStep({ ...observed, declaredBuckets: reconciler.plan(observed) });
      if (step.kind === "set_buckets") buckets = step.buckets;
    };
    for (spec.ttlSeconds = 1; spec.ttlSeconds <= 50; spec.ttlSeconds++) reconcile("prices");
    expect(buckets[0]).to.include({ ttlSeconds: 40 });
    reconcile("other");
    expect(buckets).to.deep.equal([]);
  });
});
