import { expect } from "chai";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { clusterOf, nodeIdOf, observedOf, SILENT } from "../observed-cluster.ts";
import { leavePlan, type Resizing, resizing } from "../resizing-cluster.ts";

describe("operator: what a step waits for can come without it", () => {
  const outdated = { upToDate: false };
  const broken = { ...SILENT, ...outdated } as const;
  const unformed = { hasRing: false, ready: false } as const;

  for (const [what, sketches] of [
    ["one pod has no image", [unformed, unformed, broken]],
    ["no pod can be scheduled", [broken, broken, broken]],
    ["nodes answer and never form a ring", [unformed, unformed, { ...unformed, ...outdated }]],
  ] as const) {
    it(`replaces the pods of a cluster that never had a ring: ${what}`, () => {
      const step = nextStep(observedOf(clusterOf(), sketches));
      expect(step).to.include({ kind: "restart_pod", how: "delete" });
    });
  }

  it("replaces a broken pod before a volume grows, which the API server may refuse", () => {
    const step = nextStep(observedOf(clusterOf(), [{ volume: "5Gi" }, {}, broken]));
    expect(step).to.include({ kind: "restart_pod", pod: "demo-2" });
  });

  it("replaces a pod first that is ready and cannot become level: an image that is taken back", () => {
    const observed = observedOf(clusterOf(), [{}, { ...outdated, uptimeSeconds: 90 }, { hintsPending: 7 }]);
    const id = nodeIdOf(1);
    const reports = observed.reports.map((report) => {
      if (!report.answered) return report;
      const { [id]: _, ...lastExchange } = report.status.antiEntropy.lastExchange;
      return { ...report, status: { ...report.status, antiEntropy: { lastExchange } } };
    });
    const step = nextStep({ ...observed, reports });
    expect(step).to.include({ kind: "restart_pod", pod: "demo-1", how: "evict" });
  });

  it("replaces nodes one after the other that serve in pods which never become ready", () => {
    const unready = { ready: false, ...outdated };
    expect(nextStep(observedOf(clusterOf(), [unready, unready, unready]))).to.include({ how: "evict" });
    const next = nextStep(observedOf(clusterOf(), [{ terminating: true }, unready, unready]));
    expect(next).to.include({ kind: "wait", reason: "WaitingForConvergence" });
  });

  it("does not take a node for broken that runs and was silent for a moment", () => {
    const observed = observedOf(clusterOf(), [broken, { terminating: true }, {}]);
    const silentSince = (lastTransitionTime: string): ObservedState => ({
      ...observed,
      pods: observed.pods.map((pod) => ({
        ...pod,
        status: {
          ...pod.status,
          conditions: pod.status!.conditions!.map((each) => ({ ...each, lastTransitionTime }) as never),
        },
      })),
    });
    expect(nextStep(silentSince("2025-12-31T23:59:30Z")).kind).to.equal("wait");
    expect(nextStep(silentSince("2025-12-31T23:58:30Z"))).to.include({ kind: "restart_pod", pod: "demo-0" });
  });

  it("lets no new pod that finds no room hold up the smaller requests that would make it", () => {
    const step = nextStep(
      resizing({
        size: 4,
        pods: 4,
        members: [0, 1, 2],
        sketches: { 0: outdated, 1: outdated, 2: outdated, 3: { missing: "pod" } },
      }),
    );
    expect(step).to.include({ kind: "restart_pod", pod: "demo-0" });
  });

  it("lets nodes join where disks are full, which may be why more were asked for, and none leave", () => {
    const full = { 0: { state: "read_only" }, 1: { state: "read_only" }, 2: { state: "read_only" } } as const;
    const up = resizing({ size: 4, pods: 4, members: [0, 1, 2], sketches: full });
    expect(nextStep(up)).to.deep.include({ kind: "begin_change", joining: [nodeIdOf(3)] });
    const down = resizing({ size: 3, pods: 4, members: [0, 1, 2, 3], sketches: full });
    const preview = { kind: "planned", plan: leavePlan({ 0: 1_000 }) } as const;
    expect(nextStep({ ...down, preview }).kind).to.equal("wait");
  });

  it("lets new nodes join before those that have left hand over, if the others have no room for it", () => {
    const full = { 0: { state: "read_only" }, 1: { state: "read_only" }, 2: { state: "read_only" } } as const;
    const given = { pods: 5, members: [0, 1, 2], left: { 3: 500, 4: 500 }, sketches: full };
    const waits = nextStep(resizing({ ...given, size: 3 }));
    expect(waits).to.include({ reason: "Decommissioning" });
    expect(waits.message).to.include("storage.size").and.include("more than 5");
    expect(nextStep(resizing({ ...given, size: 7 }))).to.include({ kind: "scale_stateful_set", to: 7 });
    const names = resizing({ ...given, size: 7, pods: 4, left: { 3: 500 }, maxClaims: 5, marked: [4] });
    expect(nextStep(names)).to.include({ kind: "delete_claim", claim: "data-demo-4" });
    const joining = [nodeIdOf(5), nodeIdOf(6)];
    expect(nextStep(resizing({ ...given, size: 7, pods: 7 }))).to.deep.include({
      kind: "begin_change",
      joining,
    });
    const roomy = resizing({ ...given, size: 7, sketches: {} });
    expect(nextStep(roomy), "they go first if they can").to.include({ reason: "Decommissioning" });
  });

  it("replaces pods while nodes hand over, which may need the new settings", () => {
    const given = { size: 3, pods: 4, members: [0, 1, 2], left: { 3: 500 } };
    const step = nextStep(resizing({ ...given, sketches: { 0: outdated, 1: outdated, 2: outdated } }));
    expect(step).to.include({ kind: "restart_pod", pod: "demo-0", how: "evict" });
    const one = resizing({ ...given, sketches: { 0: outdated, 1: { terminating: true } } });
    expect(nextStep(one), "one at a time").to.include({ reason: "Decommissioning" });
    // A hint on the departed node may be the second replica of a write.
    const hints = { pending: { [nodeIdOf(1)]: 7 }, count: 7 };
    const keeping = resizing({ ...given, sketches: { 0: outdated } });
    const reports = keeping.reports.map((report) =>
      report.answered && report.pod === "demo-3"
        ? { ...report, status: { ...report.status, hints: { ...report.status.hints, ...hints } } }
        : report,
    );
    expect(nextStep({ ...keeping, reports })).to.include({ reason: "Decommissioning" });
  });

  it("lets a member leave that does not answer any more, where another copy of all that it had is left", () => {
    const given = { size: 4, pods: 5, members: [0, 1, 2, 3, 4], sketches: { 4: SILENT } };
    const preview = { kind: "planned", plan: leavePlan({ 0: 1_000 }) } as const;
    expect(nextStep({ ...resizing(given), preview })).to.deep.include({
      kind: "begin_change",
      leaving: [nodeIdOf(4)],
    });
    const two = resizing({ ...given, sketches: { 3: SILENT, 4: SILENT } });
    expect(nextStep({ ...two, preview }).kind).to.equal("wait");
    const loose = { replication: { factor: 3, readQuorum: 2, writeQuorum: 1 } };
    expect(nextStep({ ...resizing({ ...given, spec: loose }), preview }).kind).to.equal("wait");
    // Node 4 has left the ring and does not respond. The restart does not wait for it.
    const left = { ...given, members: [0, 1, 2, 3], departed: [4], sketches: { 0: outdated, 4: SILENT } };
    expect(nextStep(resizing(left))).to.include({ kind: "restart_pod", pod: "demo-0" });
  });

  describe("of a pod whose claim somebody deleted", () => {
    const deleted = (observed: ObservedState): ObservedState => {
      const deletionTimestamp = new Date(0);
      const claims = observed.claims.map((claim) => ({
        ...claim,
        metadata: { ...claim.metadata, deletionTimestamp },
      }));
      return { ...observed, claims };
    };

    it("replaces it only where others can fill a fresh volume", () => {
      const one = deleted(observedOf(clusterOf(), [{}, {}, broken]));
      expect(nextStep(one)).to.include({ kind: "restart_pod", pod: "demo-2" });
      const two = deleted(observedOf(clusterOf(), [{}, broken, broken]));
      expect(nextStep(two)).to.include({ kind: "wait" });
      const alone = { size: 1, replication: { factor: 1, readQuorum: 1, writeQuorum: 1 } };
      const single = nextStep(deleted(observedOf(clusterOf(alone), [outdated])));
      expect(single).to.have.property("message").that.includes("There is no other copy");
    });
  });

  describe("before there is a ring", () => {
    const five = (sketches: Resizing["sketches"] = {}): ObservedState =>
      resizing({ size: 3, pods: 5, members: [], sketches });

    it("takes pods away that are not wanted any more, which the ring would wait for", () => {
      const never = five({ 4: { missing: "pod" } });
      expect(nextStep(never)).to.include({ kind: "mark_claim", claim: "data-demo-3" });
      const marked = resizing({
        size: 3,
        pods: 5,
        members: [],
        marked: [3],
        sketches: { 4: { missing: "pod" } },
      });
      expect(nextStep(marked)).to.include({
        kind: "scale_stateful_set",
        message: "StatefulSet demo goes from 5 to 3 pods",
      });
    });

    it("takes no silent one away while others are silent, too: it may have a ring", () => {
      expect(nextStep(five({ 1: SILENT, 4: SILENT })).kind).to.equal("wait");
    });

    it("brings pods back that somebody scaled away, all of them too", () => {
      const { statefulSets, ...rest } = resizing({ size: 3, pods: 3, members: [] });
      const sets = statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 0 } }));
      const none = { ...rest, statefulSets: sets, pods: [], reports: [] };
      expect(nextStep(none)).to.include({
        kind: "scale_stateful_set",
        message: "StatefulSet demo goes from 0 to 3 pods",
      });
    });
  });

  it("brings members back that were scaled away while another one has lost its volume", () => {
    const stranger = {
      id: "99999999-0000-4000-8000-000000000000",
      hasRing: false,
      state: "no_ring",
    } as const;
    const { statefulSets, ...rest } = resizing({
      size: 3,
      pods: 3,
      members: [0, 1, 2],
      sketches: { 1: stranger },
    });
    const sets = statefulSets.map((set) => ({ ...set, spec: { ...set.spec!, replicas: 2 } }));
    const pods = rest.pods.slice(0, 2);
    const step = nextStep({ ...rest, statefulSets: sets, pods, reports: rest.reports.slice(0, 2) });
    expect(step).to.include({
      kind: "scale_stateful_set",
      message: "StatefulSet demo goes from 2 to 3 pods",
    });
  });
});
