import { expect } from "chai";
import * as fc from "fast-check";
import type { AdminRing } from "../../../../common/api/admin.ts";
import { RESTARTED_AT } from "../../../../operator/api/v1beta1/annotations.ts";
import type { DynamoClusterSpec } from "../../../../operator/api/v1beta1/cluster.ts";
import { latestRing, readOwners } from "../../../../operator/observe/members.ts";
import { buildNodeViews, type ObservedState } from "../../../../operator/observe/state.ts";
import { findEvictionBlocker } from "../../../../operator/plan/disruption.ts";
import { nextStep } from "../../../../operator/plan/next-step.ts";
import { expectedPods } from "../../../../operator/plan/pods.ts";
import {
  makeCluster,
  makeObservedState,
  nodeIdOf,
  type NodeOverrides,
  UNRESPONSIVE,
  withNodeStatus,
} from "../../../support/operator/observed-cluster.ts";

const OUTDATED = { upToDate: false };

/** The pods that the next step restarts. */
function restarted(observed: ObservedState): string[] {
  const step = nextStep(observed);
  return step.kind === "restart_pod" ? [step, ...step.alongWith].map(({ pod }) => pod) : [];
}

describe("operator: the hints that a rollout waits for", () => {
  /** demo-2 holds hints for demo-1, and demo-0 is next. */
  const withHints = (handoffAgeMs: number, owner: NodeOverrides = {}) =>
    makeObservedState(makeCluster(), [OUTDATED, owner, { hintsPending: 5, handoffAgeMs }]);

  it("are not those that a busy node has stored since its last handoff", () => {
    expect(restarted(withHints(9_000))).to.deep.equal(["demo-0"]);
    expect(restarted(withHints(9_000, { uptimeSeconds: 10 }))).to.deep.equal(["demo-0"]);
  });

  it("include those from before their owner restarted, and from an outage", () => {
    for (const observed of [withHints(9_000, { uptimeSeconds: 8 }), withHints(45_000)])
      expect(nextStep(observed).message).to.include("demo-2 still has 5 hints to deliver to demo-1");
  });

  it("include every hint on a volume that the restart deletes", () => {
    const observed = makeObservedState(makeCluster(), [{ ...OUTDATED, hintsPending: 5, handoffAgeMs: 1 }]);
    expect(restarted(observed)).to.deep.equal(["demo-0"]);
    observed.claims[0]!.metadata!.deletionTimestamp = new Date(0);
    expect(nextStep(observed).message).to.include("demo-0 still has 5 hints");
  });
});

describe("operator: a rollout across zones", () => {
  /** Nine outdated pods in three zones, except that the first `updated` of them are up to date. */
  function rolling(
    updated: number,
    overrides: Readonly<Record<number, NodeOverrides>> = {},
    spec: Partial<DynamoClusterSpec> = {},
  ): ObservedState {
    const cluster = makeCluster({ size: 9, zones: ["a", "b", "c"], ...spec });
    const nodes = Array.from({ length: cluster.spec.size }, (_, i) => ({
      upToDate: i < updated,
      ...overrides[i],
    }));
    return makeObservedState(cluster, nodes);
  }

  function withRing(observed: ObservedState, changes: Partial<AdminRing>): ObservedState {
    const reports = observed.reports.map((report) =>
      report.responded ? { ...report, ring: { ...report.ring!, ...changes } } : report,
    );
    return { ...observed, reports };
  }

  const ZONE_B = ["demo-b-0", "demo-b-1", "demo-b-2"];

  it("restarts one pod, then the rest of its zone, then a zone at a time", () => {
    expect(restarted(rolling(0))).to.deep.equal(["demo-a-0"]);
    expect(restarted(rolling(1))).to.deep.equal(["demo-a-1", "demo-a-2"]);
    expect(restarted(rolling(3))).to.deep.equal(ZONE_B);
  });

  for (const [situation, overrides] of [
    ["the first pod does not start", { 0: UNRESPONSIVE }],
    ["a pod of the same zone has not come back", { 3: { upToDate: true, ...UNRESPONSIVE } }],
    ["a pod of another zone is terminating", { 8: { terminating: true } }],
    ["a node is recovering", { 2: { state: "recovering" } }],
    ["a node of the previous zone has not caught up", { 2: { uptimeSeconds: 3 } }],
    ["the next zone holds hints for the previous one", { 4: { hintsPending: 1 } }],
  ] as const)
    it(`restarts nothing while ${situation}`, () => {
      expect(restarted(rolling(3, overrides))).to.deep.equal([]);
    });

  const withDepartedPeer = (observed: ObservedState): ObservedState => {
    const peer = { id: nodeIdOf(20), address: "", state: "none", reachable: true } as never;
    const reports = observed.reports.map((each) =>
      each.responded ? { ...each, members: [...each.members, peer] } : each,
    );
    return withRing({ ...observed, reports }, { departed: [nodeIdOf(20)] });
  };
  const quorums = (factor: number, readQuorum: number, writeQuorum: number) => ({
    replication: { factor, readQuorum, writeQuorum },
  });
  for (const [situation, observed] of [
    ["there are fewer zones than replicas", rolling(5, {}, { zones: ["a", "b"] })],
    ["reads need every replica", rolling(3, {}, quorums(3, 3, 1))],
    ["a majority needs every replica", rolling(3, {}, quorums(2, 1, 1))],
    ["a pod still has quorums that need every replica", rolling(3, { 8: { quorums: { readQuorum: 3 } } })],
    ["a node that left may still hold data", withDepartedPeer(rolling(3))],
  ] as const)
    it(`restarts one pod at a time if ${situation}`, () => {
      expect(restarted(observed)).to.have.length(1);
    });

  it("takes no replica away beside a stuck disk, but restarts that pod despite its hints", () => {
    const withStuckDisk = (observed: ObservedState, index: number): ObservedState => {
      const report = observed.reports[index]!;
      if (report.responded) Object.assign(report.members[index]!, { slowness: "stuck_disk" });
      return observed;
    };
    const blocked = withStuckDisk(rolling(3), 0);
    expect(nextStep(blocked).message).to.include("demo-a-0 must be working first: its disk is stuck");
    expect(findEvictionBlocker(blocked)?.message).to.include("its disk is stuck");
    expect(restarted(withStuckDisk(rolling(0, { 8: { hintsPending: 1 } }), 8))).to.deep.equal(["demo-c-2"]);
  });

  it("leaves out a pod whose volume would be deleted", () => {
    const observed = rolling(3);
    observed.claims[3]!.metadata!.deletionTimestamp = new Date(0);
    expect(restarted(observed)).to.deep.equal(["demo-b-1", "demo-b-2"]);
  });

  it("tries a restart of one StatefulSet on one pod, although the other zones are up to date", () => {
    const observed = rolling(9);
    const request = { [RESTARTED_AT]: observed.now };
    Object.assign(observed.statefulSets[1]!.spec!.template.metadata!.annotations!, request);
    expect(restarted(observed)).to.deep.equal(["demo-b-0"]);
    Object.assign(observed.pods[3]!.metadata!.annotations!, request);
    expect(restarted(observed)).to.deep.equal(["demo-b-1", "demo-b-2"]);
  });

  it("replaces the failing pods of a zone together, which would otherwise wait for each other", () => {
    const hints = { count: 1, handoffAgeMs: {}, pending: { [nodeIdOf(4)]: 1 } };
    const failing = ZONE_B.reduce(
      (observed, pod) => withNodeStatus(observed, pod, { hints, access: { error: "invalid" } }),
      rolling(0),
    );
    expect(restarted(failing)).to.deep.equal(ZONE_B);
  });

  it("never takes two owners of a partition, in any layout", async () => {
    let groups = 0;
    const layout = fc.record({
      size: fc.integer({ min: 5, max: 14 }),
      zones: fc.integer({ min: 1, max: 5 }),
      factor: fc.integer({ min: 3, max: 5 }),
      updated: fc.integer({ min: 1, max: 4 }),
    });
    const property = fc.property(layout, ({ size, zones, factor, updated }) => {
      const spec = { size, zones: ["a", "b", "c", "d", "e"].slice(0, zones), ...quorums(factor, 2, 2) };
      const observed = rolling(updated, {}, spec);
      const nodes = buildNodeViews(observed, expectedPods(observed));
      const pods = restarted(observed);
      const down = nodes.filter(({ pod }) => pods.includes(pod)).map(({ report }) => report!.status.node.id);
      if (down.length > 1) groups += 1;
      for (const owners of readOwners(latestRing(nodes)!))
        expect(owners.filter((id) => down.includes(id))).to.have.length.at.most(1);
    });
    await fc.assert(property, { examples: [[{ size: 9, zones: 3, factor: 3, updated: 1 }]] });
    expect(groups).to.be.above(0);
  });
});

describe("operator: a rollout during a backup", () => {
  it("restarts one pod at a time instead of a zone", () => {
    const cluster = makeCluster({ size: 6, zones: ["a", "b", "c"] });
    const observed = makeObservedState(cluster, [{}, {}, OUTDATED, OUTDATED]);
    expect(restarted(observed)).to.have.length(2);
    const activeBackup = { pod: "demo-backup-1", since: observed.now, problem: undefined };
    expect(restarted({ ...observed, activeBackup })).to.have.length(1);
  });
});
