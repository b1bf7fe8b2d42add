import { expect } from "chai";
import { KEEP_APPLICATIONS_AWAY } from "../../../../common/api/health.ts";
import { LAYOUT_ANNOTATION } from "../../../../operator/api/v1beta1/annotations.ts";
import { podNameOf } from "../../../../operator/observe/members.ts";
import type { ObservedState } from "../../../../operator/observe/state.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { deriveEvents } from "../../../../operator/status/cluster-events.ts";
import { buildBlockedStatus, buildClusterStatus } from "../../../../operator/status/cluster-status.ts";
import { summarizeCluster } from "../../../../operator/status/cluster-summary.ts";
import { nodeIdOf, type NodeOverrides, UNRESPONSIVE } from "../../../support/operator/observed-cluster.ts";
import { makeScalingState, type ScalingScenario } from "../resizing-cluster.ts";

/**
 * One letter per pod, in which node i has run:
 *
 * - `.` it still does
 * - `e` a new node, 90 + i, has an empty volume
 * - `h` its volume was lost with its host
 * - `d` it is down
 * - `s` a new volume has no running node yet
 */
function observe(pods: string, scenario: Partial<ScalingScenario> = {}): ObservedState {
  const states = pods.split("");
  const nodeOverrides = states.map((state, index): NodeOverrides => {
    if (state === "e") return { id: nodeIdOf(90 + index), hasRing: false, ready: false };
    return state === "." ? {} : UNRESPONSIVE;
  });
  const counts = { size: states.length, pods: states.length, members: [...states.keys()] };
  const base = makeScalingState({ ...counts, nodeOverrides, ...scenario });
  const running = base.pods.filter((_, index) => states[index] === ".").map(({ metadata }) => metadata!.name);
  return {
    ...base,
    lostClaims: base.claims.flatMap(({ metadata }, index) => (states[index] === "h" ? metadata!.name! : [])),
    claims: base.claims.map((claim, index) => {
      const layout = "es".includes(states[index] ?? "s") ? {} : { [LAYOUT_ANNOTATION]: "" };
      const annotations = { ...claim.metadata!.annotations, ...layout };
      return { ...claim, metadata: { ...claim.metadata, annotations } };
    }),
    reports: base.reports.map((report) =>
      report.responded
        ? {
            ...report,
            members: report.members.map((each) => ({
              ...each,
              reachable: running.includes(podNameOf(each)),
            })),
          }
        : report,
    ),
  };
}

function statusOf(observed: ObservedState) {
  return buildClusterStatus(summarizeCluster({ observed, step: nextStep(observed), failure: undefined }));
}

const ids = (...indexes: number[]): string[] => indexes.map(nodeIdOf);
const ZONES = { spec: { zones: ["a", "b", "c"] } };
const SINGLE_REPLICA = { spec: { replication: { factor: 1, readQuorum: 1, writeQuorum: 1 } } };

describe("operator: lost volumes", () => {
  const cases: [string, ObservedState, number[], string][] = [
    ["two of three", observe(".ee"), [1, 2], "0 have no surviving owner, and 8 may lack"],
    ["two of five, one with its host", observe(".eh.."), [1, 2], "0 have no surviving owner, and 5 may lack"],
    ["four of five", observe(".ehhe"), [1, 2, 3, 4], "2 have no surviving owner, and 6 may lack"],
    ["two whose pods no node remembers", observe(".eh", { unlocated: [1, 2] }), [1, 2], "8 may lack"],
    ["a zone", observe("..hh..", ZONES), [2, 3], "as in a zone that was cut off"],
    ["the only replica", observe(".e.", SINGLE_REPLICA), [1], "3 have no surviving owner"],
    ["a majority during a join", observe(".hhe", { joining: [3] }), [1, 2, 3], "8 may lack"],
    [
      "two nodes that have left",
      observe("...hh", { members: [0, 1, 2], departed: [3, 4] }),
      [3, 4],
      "only these",
    ],
    ["another before the first is replaced", observe(".e.e.", { forgotten: [1] }), [3], "may lack"],
    ["one that has no pod to come back to", observe("...", { members: [0, 1, 2, 7] }), [7], "only these"],
  ];
  for (const [situation, observed, lost, effect] of cases)
    it(`names the loss and the command to copy after losing ${situation}`, () => {
      const { message, conditions } = statusOf(observed);
      const via = observed.pods[0]!.metadata!.name;
      expect(message).to.include(effect);
      expect(message).to.include(
        `\`kubectl -n shop exec ${via} -- dynamokv ring forget ${ids(...lost).join(" ")} --yes\``,
      );
      expect(conditions!.find(({ type }) => type === "Stalled")).to.include({ reason: "DecisionRequired" });
    });

  it("says to keep applications away before the decision, if partitions have no surviving owner", () => {
    expect(statusOf(observe(".ehhe")).message).to.include(KEEP_APPLICATIONS_AWAY);
    expect(statusOf(observe(".ee")).message).to.not.include(KEEP_APPLICATIONS_AWAY);
  });

  it("offers no command while another member is down, because it would fail or understate the loss", () => {
    const { message } = statusOf(observe(".eed."));
    expect(message).to.include("annotate pvc data-demo-3").and.not.include("ring forget");
  });
});

describe("operator: forgotten members", () => {
  it("lose their volumes, whether their hosts are gone, down or back", () => {
    for (const pods of [".he", ".de", "..e"])
      for (const unlocated of [[], [1, 2]])
        expect(nextStep(observe(pods, { forgotten: [1, 2], unlocated })), pods).to.include({
          kind: "replace_volume",
          claim: "data-demo-1",
        });
  });

  it("are not mistaken for a successor that is starting, or for a member that is down", () => {
    expect(nextStep(observe(".s.", { forgotten: [1] })).kind).to.equal("wait");
    expect(nextStep(observe(".ed..", { forgotten: [1], unlocated: [1, 2] })).kind).to.equal("wait");
  });

  it("are replaced with the new nodes of their zones, which never adopt their IDs", () => {
    expect(nextStep(observe(".e.", { forgotten: [1] }))).to.deep.include({
      type: "replace",
      leaving: ids(1),
    });
    expect(nextStep(observe(".ee..e", { ...ZONES, forgotten: [1, 2, 5] }))).to.deep.include({
      kind: "begin_change",
      type: "replace",
      leaving: ids(1, 2, 5),
      joining: ids(91, 92, 95),
    });
  });

  it("are replaced as far as possible if some pods cannot start", () => {
    const observed = observe(".es", { forgotten: [1, 2] });
    expect(nextStep(observed)).to.deep.include({ type: "replace", joining: ids(91) });
    const creationTimestamp = observed.now as never;
    const pods = observed.pods.map((pod) => ({ ...pod, metadata: { ...pod.metadata, creationTimestamp } }));
    expect(nextStep({ ...observed, pods }).kind, "but not while they are starting").to.equal("wait");
  });

  it("leave together if the size no longer wants them", () => {
    const plan = { nodes: [], bytesMoved: null } as never;
    const observed = observe("...ee", { size: 3, forgotten: [3, 4] });
    const step = nextStep({ ...observed, preview: { kind: "planned", plan } });
    expect(step).to.deep.include({ kind: "begin_change", type: "leave", leaving: ids(3, 4) });
  });
});

describe("operator: a departed node", () => {
  const departed = { size: 3, members: [0, 1, 2], departed: [3] };

  it("is forgotten once its volume is known to be destroyed", () => {
    const cases: [string, ObservedState][] = [
      ["its pod has a new node", observe("...e", departed)],
      ["its PVC is gone", observe("...", departed)],
      [
        "the PVC is that of a later node",
        observe("...", { ...departed, departed: [7], claimCount: 4, marked: [3] }),
      ],
      ["the only other volume is a member's", observe(".h.", departed)],
    ];
    for (const [evidence, observed] of cases)
      expect(nextStep(observed), evidence).to.include({ kind: "forget_nodes", via: "demo-0" });
  });

  it("is not forgotten while a volume could be its own, or the ring could be outdated", () => {
    const cases: [string, ObservedState][] = [
      ["its pod is down", observe("...d", departed)],
      ["an unidentified pod is down", observe("...d", { ...departed, unlocated: [3] })],
      ["its pod was scaled away", observe("...", { ...departed, claimCount: 4 })],
      ["no majority responds", observe(".dde", departed)],
    ];
    for (const [doubt, observed] of cases)
      expect(nextStep(observed).kind, doubt).to.not.equal("forget_nodes");
  });

  it("is named if its PVC keeps the cluster from growing", () => {
    const storage = { ...observe("...").cluster.spec.storage, whenScaled: "Delete" } as const;
    const observed = observe("...", { size: 5, claimCount: 4, marked: [3], spec: { storage } });
    observed.claims[3]!.metadata!.deletionTimestamp = new Date(0);
    expect(statusOf(observed).message).to.include("waiting for PVC data-demo-3");
  });
});

describe("operator: a loss that the ring records", () => {
  const loss = {
    lostPartitions: [1],
    incompletePartitions: [2, 3],
    damagedPartitions: [],
    declaredMs: 1_800_000_000_000,
  };
  const healthy = statusOf(observe("..."));
  const reported = statusOf(observe("...", { loss }));
  const after = (observed: ObservedState) =>
    statusOf({ ...observed, cluster: { ...observed.cluster, status: reported } });

  it("shows in the phase, the message and a warning until it is acknowledged", () => {
    expect(reported.phase).to.equal("Degraded");
    expect(reported.message).to.include("`kubectl -n shop exec demo-0 -- dynamokv acknowledge-loss --yes`");
    const { message: note } = reported.conditions!.find(({ type }) => type === "DataIntact")!;
    expect(deriveEvents(healthy, reported)).to.deep.equal([{ type: "Warning", reason: "DataLost", note }]);
    expect(after(observe("...")).message).to.equal(healthy.message);
  });

  it("offers no command until the forgotten members are replaced, because the nodes would refuse it", () => {
    const { message } = statusOf(observe(".ee", { loss, forgotten: [1, 2] }));
    expect(message)
      .to.include("no surviving copy")
      .and.not.match(/acknowledge-loss|DynamoRestore/);
  });

  it("says to keep applications away only from partitions without a surviving copy", () => {
    for (const observed of [observe("...", { loss }), observe(".ee", { loss, forgotten: [1, 2] })])
      expect(statusOf(observed).message).to.include(KEEP_APPLICATIONS_AWAY);
    const incomplete = observe("...", { loss: { ...loss, lostPartitions: [] } });
    expect(statusOf(incomplete).message).to.not.include(KEEP_APPLICATIONS_AWAY);
  });

  it("offers a restore only for partitions without a surviving owner", () => {
    const spec = {
      backup: { schedule: "0 3 * * *", retentionCount: 7, destination: { volumeClaim: "nas" } },
    };
    expect(statusOf(observe("...", { loss, spec })).message).to.include('"mode":"Lost"');
    const incomplete = { ...loss, lostPartitions: [] };
    expect(statusOf(observe("...", { loss: incomplete, spec })).message).to.not.include("DynamoRestore");
  });

  it("offers another restore once more keys are found lost, because the first does not run again", () => {
    const spec = {
      backup: { schedule: "0 3 * * *", retentionCount: 7, destination: { volumeClaim: "nas" } },
    };
    const [first, second] = [[4], [4, 5]].map((damagedPartitions) => {
      const { message } = statusOf(observe("...", { loss: { ...loss, damagedPartitions }, spec }));
      return /demo-lost-\w+/.exec(message!)![0];
    });
    expect(second).to.not.equal(first);
  });

  it("stays in the status while no node responds, or the operator is blocked", () => {
    const cluster = { ...observe("...").cluster, status: reported };
    const blocked = buildBlockedStatus(cluster, { reason: "Forbidden", message: "denied" }, "");
    for (const { message, conditions } of [after(observe("ddd")), blocked]) {
      expect(message).to.include("acknowledge-loss");
      expect(conditions!.find(({ type }) => type === "DataIntact")).to.include({ status: "False" });
    }
  });
});
