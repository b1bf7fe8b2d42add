import { expect } from "chai";
import { LOST_CLAIM } from "../../../../operator/api/v1alpha1/annotations.ts";
import { podAt } from "../../../../operator/observe/members.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { SILENT } from "../observed-cluster.ts";
import { type Resizing, resizing } from "../resizing-cluster.ts";

/** demo-1 is unresponsive and unreachable because its volume is pinned to a host that is gone. */
function lost(given: Partial<Resizing> = {}): ObservedState {
  const sketches = { 1: SILENT, ...given.sketches } as const;
  const observed = resizing({ size: 3, pods: 3, members: [0, 1, 2], ...given, sketches });
  return { ...observed, lostClaims: ["data-demo-1"], reports: unreached(observed) };
}

/** An administrator has annotated the PVC of demo-1 as lost. */
function markedLost(observed: ObservedState): ObservedState {
  const claims = observed.claims.map((claim) =>
    claim.metadata?.name === "data-demo-1"
      ? { ...claim, metadata: { ...claim.metadata, annotations: { [LOST_CLAIM]: "true" } } }
      : claim,
  );
  return { ...observed, claims };
}

function unreached(
  { reports }: ObservedState,
  pods: readonly string[] = ["demo-1"],
): ObservedState["reports"] {
  return reports.map((report) =>
    report.answered
      ? {
          ...report,
          members: report.members.map((member) => ({
            ...member,
            reachable: !pods.includes(podAt(member)),
          })),
        }
      : report,
  );
}

describe("operator: a volume that is lost with its host", () => {
  it("is replaced, and its pod with it", () => {
    const step = nextStep(lost());
    expect(step).to.deep.include({
      kind: "replace_volume",
      pod: "demo-1",
      podUid: "uid-of-demo-1",
      claim: "data-demo-1",
      claimUid: "uid-of-data-demo-1",
    });
  });

  it("is also one that a person noted on the claim, and no other that is silent", () => {
    const { lostClaims: _, ...observed } = lost();
    expect(nextStep(observed).kind).to.equal("wait");
    expect(nextStep(markedLost(observed)).kind).to.equal("replace_volume");
  });

  it("waits while anything else is not in order, and says for what", () => {
    const cases: [string, Partial<Resizing>][] = [
      ["demo-2 must serve", { sketches: { 2: SILENT } }],
      ["demo-0 must serve", { sketches: { 0: { state: "recovering" } } }],
      ["the nodes that have left the ring must respond", { departed: [7] }],
      ["all 4 members must have a pod", { members: [0, 1, 2, 3] }],
    ];
    for (const [why, given] of cases) {
      const step = nextStep(lost(given));
      expect(step, why).to.include({ kind: "wait", reason: "WaitingForNodes" });
      expect(step).to.have.property("message").that.includes(why);
    }
    expect(nextStep(lost({ members: [0, 1, 2], leaving: [2], size: 2, phase: "flipped" }))).to.include({
      reason: "WaitingForRingChange",
    });
    const observed = resizing({ size: 3, pods: 3, members: [0, 1, 2], sketches: { 1: SILENT } });
    const reached = nextStep({ ...observed, lostClaims: ["data-demo-1"] });
    expect(reached).to.have.property("message").that.includes("demo-0 still reaches it");
  });

  it("asks a person to decide if another node has lost its data too, and may wait for this one", () => {
    for (const state of ["recovering", "obsolete"] as const) {
      const step = nextStep(lost({ sketches: { 0: { state } } }));
      expect(step, state).to.include({ kind: "wait" });
      expect(step)
        .to.have.property("message")
        .that.includes("may need demo-1")
        .and.includes("you must decide");
    }
  });

  it("is replaced too where its node is no member: as that of a spare, or of one that has left", () => {
    const joining = { size: 4, pods: 4, members: [0, 1, 2] };
    const observed = resizing({ ...joining, sketches: { 3: SILENT } });
    const unheard = observed.reports.map((report) =>
      report.answered
        ? { ...report, members: report.members.map((each) => ({ ...each, reachable: false })) }
        : report,
    );
    const gone = { ...observed, lostClaims: ["data-demo-3"], reports: unheard };
    expect(nextStep(gone)).to.include({ kind: "replace_volume", pod: "demo-3", claim: "data-demo-3" });
    const reached = nextStep({ ...gone, reports: observed.reports });
    expect(reached).to.have.property("message").that.includes("demo-0 still reaches it");
    // demo-3 could be either of two members whose pods no node knows.
    const unknown = resizing({ ...joining, members: [0, 1, 2, 7, 8], sketches: { 3: SILENT } });
    expect(nextStep({ ...unknown, lostClaims: ["data-demo-3"] }).kind).to.equal("wait");
  });

  it("is replaced after a power cut, too, when nobody remembers where its node was, and it is the only one missing", () => {
    const forgotten = lost({ unheard: [1] });
    expect(nextStep(forgotten)).to.include({ kind: "replace_volume", pod: "demo-1" });
    expect(nextStep(lost({ unheard: [1, 2], sketches: { 2: SILENT } })).kind).to.equal("wait");
    expect(nextStep(lost({ unheard: [1, 3], departed: [3] })).kind, "or one that has left").to.equal("wait");
  });

  it("takes a join back that waits for it, and no leave, which does not", () => {
    const given = { size: 4, pods: 4, members: [0, 1, 2, 3], sketches: { 3: SILENT } };
    const of = (change: Partial<Resizing>): ObservedState => ({
      ...resizing({ ...given, ...change }),
      lostClaims: ["data-demo-3"],
    });
    const step = nextStep(of({ joining: [3] }));
    expect(step).to.include({ kind: "cancel_change", changeId: "operator-join-0.6", via: "demo-0" });
    expect(step).to.have.property("message").that.includes("lost with its host");
    expect(nextStep(of({ joining: [3], phase: "flipped" }))).to.include({ reason: "WaitingForRingChange" });
    expect(nextStep(of({ joining: [3], changeId: "join-1a2b" }))).to.include({
      reason: "WaitingForRingChange",
    });
    expect(nextStep(of({ size: 3, leaving: [3] }))).to.include({ reason: "WaitingForRingChange" });
  });

  it("is replaced though disks of others are full: they wait for more nodes, which wait for this one", () => {
    expect(nextStep(lost({ sketches: { 0: { state: "read_only" } } })).kind).to.equal("replace_volume");
  });

  it("does not wait for a node that joins before it gives a member its place back", () => {
    const stranger = { id: "99999999-0000-4000-8000-000000000000", hasRing: false } as const;
    const given = { size: 4, pods: 4, members: [0, 1, 2, 3], sketches: { 1: stranger, 3: SILENT } };
    const of = (joining: readonly number[]): ObservedState => {
      const observed = resizing({ ...given, joining });
      return { ...observed, reports: unreached(observed, ["demo-1", "demo-3"]) };
    };
    expect(nextStep(of([3]))).to.include({ kind: "adopt_identity", pod: "demo-1" });
    expect(nextStep(of([])))
      .to.have.property("message")
      .that.includes("when the other 3 members answer");
    const both = nextStep({ ...of([]), lostClaims: ["data-demo-3"] });
    expect(both).to.have.property("message").that.includes("demo-1 and demo-3 lost their volumes");
  });

  it("ends a change that cannot go on without its node, and no other", () => {
    const join = { size: 4, pods: 4, members: [0, 1, 2, 3], joining: [3] };
    const with1 = { replication: { factor: 3, readQuorum: 3, writeQuorum: 1 } };
    expect(nextStep(lost({ ...join, spec: with1 }))).to.include({ kind: "cancel_change", via: "demo-0" });
    expect(nextStep(lost(join))).to.include({ reason: "WaitingForRingChange" });
    const leave = { size: 3, pods: 4, members: [0, 1, 2, 3], leaving: [3], spec: with1 };
    expect(nextStep(lost(leave)).kind).to.equal("cancel_change");
    const back = { size: 4, pods: 4, members: [0, 1, 2], left: { 3: 5 }, spec: with1 };
    expect(nextStep(markedLost(lost(back))), "afterwards").to.include({
      kind: "replace_volume",
      pod: "demo-1",
    });
    // The operator never cancels a change that an administrator started.
    const theirs = nextStep(markedLost(lost({ ...join, spec: with1, changeId: "join-1a2b" })));
    expect(theirs).to.have.property("message").that.includes("dynamokv ring cancel");
    // After the cutover, the change can only go forward. Its completion waits for N−R+1 previous owners.
    const read1 = { replication: { factor: 3, readQuorum: 1, writeQuorum: 3 } };
    expect(nextStep(lost({ ...join, phase: "flipped", spec: read1 }))).to.include({
      kind: "replace_volume",
      pod: "demo-1",
    });
    expect(nextStep(lost({ ...join, phase: "flipped" }))).to.include({ reason: "WaitingForRingChange" });
  });

  it("takes a leave back if its node stays, because that node gains partitions", () => {
    const leave = { size: 3, pods: 4, members: [0, 1, 2, 3], leaving: [3] };
    expect(nextStep(lost(leave))).to.include({ kind: "cancel_change" });
  });

  it("is not replaced while its node answers, and not a second time while its claim goes", () => {
    const answers = resizing({ size: 3, pods: 3, members: [0, 1, 2] });
    expect(nextStep({ ...answers, lostClaims: ["data-demo-1"] }).kind).to.equal("none");
    const going = lost({ sketches: { 1: { missing: "answer", ready: false, terminating: true } } });
    const claims = going.claims.map((claim) => ({
      ...claim,
      metadata: { ...claim.metadata, deletionTimestamp: new Date(0) },
    }));
    expect(nextStep({ ...going, claims }).kind).to.equal("wait");
  });
});
