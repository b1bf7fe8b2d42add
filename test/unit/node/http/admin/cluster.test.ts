import { expect } from "chai";
import type { AdminMember } from "../../../../../common/api/admin.ts";
import type { AdminHistory } from "../../../../../common/api/replicas.ts";
import { computeRoutes } from "../../../../../node/core/ring/preference-list.ts";
import { ClusterView, buildSelfReport, computeTrends } from "../../../../../node/http/admin/cluster.ts";
import { makeMembers, nodeId, makeRing } from "../../../../support/virtual/ring-fixtures.ts";
import { ScriptedAdmin } from "./scripted-admin.ts";

describe("ClusterView", () => {
  const admin = new ScriptedAdmin();
  const report = buildSelfReport(admin.status(), admin.history());
  let queried: string[] = [];
  let monotonicMs = 0;
  let ringMembers = 3;

  function member(n: number, overrides: Partial<AdminMember> = {}): AdminMember {
    return {
      id: nodeId(n),
      name: `node-${n}`,
      address: "",
      clientAddress: "",
      zone: "",
      version: "1",
      state: "active",
      reachable: true,
      self: n === 0,
      status: "up",
      reason: "responsive",
      downSince: null,
      incarnation: 1,
      reportedState: "serving",
      suspectedBy: [],
      ...overrides,
    };
  }

  function createView(
    members: readonly AdminMember[],
    responses: Readonly<Record<string, object>>,
  ): ClusterView {
    return new ClusterView({
      timeoutScale: 1,
      status: { members: () => ({ members }) },
      ring: {
        current: () => (ringMembers === 0 ? undefined : makeRing({ members: makeMembers(ringMembers) })),
        hash: () => "ab",
        routes: (partition) =>
          computeRoutes(makeRing({ members: makeMembers(ringMembers), partitions: 8 }))[partition % 8]!,
      },
      change: () => undefined,
      settings: { readQuorum: 2, writeQuorum: 2 },
      queries: {
        query: (peer) => {
          queried.push(peer);
          return Promise.resolve(responses[peer]);
        },
      },
      handleQuery: () => Promise.resolve(report),
      monotonicMs: () => monotonicMs,
    });
  }

  beforeEach(() => {
    queried = [];
    monotonicMs = 1_000;
    ringMembers = 3;
  });

  it("detects a down node locally, without querying any peer", async () => {
    const down = { reachable: false, status: "down", reportedState: "" } as const;
    const view = createView([member(0), member(1), member(2, down)], {});
    const issues = await view.localIssues();
    expect(issues.map(({ code, nodes }) => ({ code, nodes }))).to.deep.equal([
      { code: "node_down", nodes: ["node-2"] },
    ]);
    expect(queried).to.deep.equal([]);
  });

  it("reports no local issues on an unjoined node, and no_ring if no node has a ring", async () => {
    ringMembers = 0;
    expect(await createView([member(0), member(1)], {}).localIssues()).to.deep.equal([]);
    const none = await createView([member(0), member(1, { reportedState: "no_ring" })], {}).localIssues();
    expect(none.map(({ code }) => code)).to.deep.equal(["no_ring"]);
  });

  it("queries each reachable node once per second, regardless of the number of callers", async () => {
    const members = [
      member(0),
      member(1),
      member(2, { reachable: false, status: "down", reportedState: "" }),
    ];
    const view = createView(members, { [nodeId(1)]: report });
    const snapshot = await Promise.all(Array.from({ length: 100 }, () => view.read({ owners: false })));
    expect(queried).to.deep.equal([nodeId(1)]);
    expect(snapshot[0]!.nodes.map(({ responded }) => responded)).to.deep.equal([true, true, false]);
    expect(snapshot[0]!.health.issues[0]).to.include({ code: "node_down" });
    monotonicMs += 1_000;
    await view.read({ owners: false });
    expect(queried).to.have.length(2);
  });

  it("sums the pending hints for each node, and omits unreachable non-members", async () => {
    const withHints = { ...report, report: { ...report.report, hintsByOwner: { [nodeId(2)]: 5 } } };
    const members = [member(0), member(1), member(2), member(3, { state: "none", reachable: false })];
    const view = createView(members, { [nodeId(1)]: withHints, [nodeId(2)]: report });
    const { nodes } = await view.read({ owners: false });
    expect(nodes.map(({ pendingHints }) => pendingHints)).to.deep.equal([0, 0, 5]);
  });

  it("includes the partition owners only on request", async () => {
    const members = [member(0), member(1), member(2)];
    const view = createView(members, { [nodeId(1)]: report, [nodeId(2)]: report });
    expect((await view.read({ owners: false })).ring).to.not.have.property("owners");
    const { owners, partitions } = (await view.read({ owners: true })).ring!;
    expect(owners).to.have.length(partitions);
    expect(owners![0]).to.deep.equal([0, 1, 2]);
  });

  it("returns a ring consistent with the member list when a node joins during the queries", async () => {
    const members = [member(0), member(1), member(2)];
    const view = createView(members, { [nodeId(1)]: report, [nodeId(2)]: report });
    const snapshot = view.read({ owners: true });
    ringMembers = 4;
    const { ring } = await snapshot;
    expect(ring!.members).to.equal(3);
    expect(ring!.owners![0]).to.deep.equal([0, 1, 2]);
  });

  it("forwards a query to a node identified by name or ID", async () => {
    const view = createView([member(0), member(1)], { [nodeId(1)]: { value: 1 } });
    expect(await view.query("node-1", "status")).to.deep.equal({ value: 1 });
    expect(await view.query(nodeId(1), "status")).to.deep.equal({ value: 1 });
    expect(await view.query("node-0", "status")).to.equal(report);
    expect(await view.query("node-7", "status")).to.include({ code: "unknown_node" });
    const unresponsive = createView([member(0), member(1)], {});
    expect(await unresponsive.query("node-1", "status")).to.include({ code: "members_unreachable" });
  });
});

const trends = (history: Partial<AdminHistory>) =>
  computeTrends({ ...new ScriptedAdmin().history(), ...history });
const HOUR_MS = 3_600_000;

describe("computeTrends", () => {
  it("reports load shedding only if it is sustained", () => {
    const requests = [100, 100, 100, 100, 100, 100];
    expect(trends({ requests, shed: [0, 0, 15, 15, 15, 15] }).shedRatio).to.equal(0.1);
    expect(trends({ requests, shed: [0, 0, 0, 0, 90, 90] }).shedRatio).to.equal(0);
  });

  it("predicts a full disk only if it has been filling for the whole hour", () => {
    const timestampsMs = [0, HOUR_MS / 2, HOUR_MS];
    expect(trends({ timestampsMs, freeBytes: [120, 110, 100] }).timeToFullMs).to.equal(5 * HOUR_MS);
    expect(trends({ timestampsMs, freeBytes: [900, 100, 100] }).timeToFullMs).to.equal(null);
    expect(trends({ timestampsMs: [0, 1, 2], freeBytes: [120, 110, 100] }).timeToFullMs).to.equal(null);
  });
});
