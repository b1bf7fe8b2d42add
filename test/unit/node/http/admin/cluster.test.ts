import { expect } from "chai";
import type { AdminMember } from "../../../../../common/api/admin.ts";
import type { AdminHistory } from "../../../../../common/api/replicas.ts";
import { routesOf } from "../../../../../node/core/ring/preference-list.ts";
import { ClusterView, ownReport, trendsOf } from "../../../../../node/http/admin/cluster.ts";
import { membersOf, nodeId, ringOf } from "../../core/reconfig/made-ring.ts";
import { ScriptedAdmin } from "./scripted-admin.ts";

describe("one node's view of the whole cluster", () => {
  const admin = new ScriptedAdmin();
  const report = ownReport(admin.status(), admin.history());
  let asked: string[] = [];
  let nowMs = 0;
  let ringMembers = 3;

  function member(n: number, change: Partial<AdminMember> = {}): AdminMember {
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
      believed: "up",
      reason: "heard",
      downSince: null,
      incarnation: 1,
      condition: "serving",
      suspectedBy: [],
      ...change,
    };
  }

  function viewOf(members: readonly AdminMember[], answers: Readonly<Record<string, object>>): ClusterView {
    return new ClusterView({
      status: { members: () => ({ members }) },
      ring: {
        current: () => (ringMembers === 0 ? undefined : ringOf({ members: membersOf(ringMembers) })),
        hash: () => "ab",
        routes: (partition) =>
          routesOf(ringOf({ members: membersOf(ringMembers), partitions: 8 }))[partition % 8]!,
      },
      change: () => undefined,
      settings: { readQuorum: 2, writeQuorum: 2 },
      questions: {
        ask: (peer) => {
          asked.push(peer);
          return Promise.resolve(answers[peer]);
        },
      },
      answer: () => Promise.resolve(report),
      nowMs: () => nowMs,
    });
  }

  beforeEach(() => {
    asked = [];
    nowMs = 1_000;
    ringMembers = 3;
  });

  it("finds by itself who is away, and asks nobody for it", async () => {
    const away = { reachable: false, believed: "down", condition: "" } as const;
    const view = viewOf([member(0), member(1), member(2, away)], {});
    const found = await view.ownFindings();
    expect(found.map(({ code, nodes }) => ({ code, nodes }))).to.deep.equal([
      { code: "node_down", nodes: ["node-2"] },
    ]);
    expect(asked).to.deep.equal([]);
  });

  it("finds nothing by itself while it is a spare node, and that there is no ring if nobody has one", async () => {
    ringMembers = 0;
    expect(await viewOf([member(0), member(1)], {}).ownFindings()).to.deep.equal([]);
    const none = await viewOf([member(0), member(1, { condition: "no_ring" })], {}).ownFindings();
    expect(none.map(({ code }) => code)).to.deep.equal(["no_ring"]);
  });

  it("asks each node that can be reached once a second, however many callers there are", async () => {
    const members = [member(0), member(1), member(2, { reachable: false, believed: "down", condition: "" })];
    const view = viewOf(members, { [nodeId(1)]: report });
    const seen = await Promise.all(Array.from({ length: 100 }, () => view.read({ owners: false })));
    expect(asked).to.deep.equal([nodeId(1)]);
    expect(seen[0]!.nodes.map(({ answered }) => answered)).to.deep.equal([true, true, false]);
    expect(seen[0]!.verdict.findings[0]).to.include({ code: "node_down" });
    nowMs += 1_000;
    await view.read({ owners: false });
    expect(asked).to.have.length(2);
  });

  it("adds up the writes that wait for a node, and leaves out strangers that are gone", async () => {
    const keeping = { ...report, report: { ...report.report, hintFor: { [nodeId(2)]: 5 } } };
    const members = [member(0), member(1), member(2), member(3, { state: "none", reachable: false })];
    const view = viewOf(members, { [nodeId(1)]: keeping, [nodeId(2)]: report });
    const { nodes } = await view.read({ owners: false });
    expect(nodes.map(({ pendingHints }) => pendingHints)).to.deep.equal([0, 0, 5]);
  });

  it("has the owners of each partition only for who asks for them", async () => {
    const members = [member(0), member(1), member(2)];
    const view = viewOf(members, { [nodeId(1)]: report, [nodeId(2)]: report });
    expect((await view.read({ owners: false })).ring).to.not.have.property("owners");
    const { owners, partitions } = (await view.read({ owners: true })).ring!;
    expect(owners).to.have.length(partitions);
    expect(owners![0]).to.deep.equal([0, 1, 2]);
  });

  it("shows the ring that its members are from, when a node joins while others are asked", async () => {
    const members = [member(0), member(1), member(2)];
    const view = viewOf(members, { [nodeId(1)]: report, [nodeId(2)]: report });
    const seen = view.read({ owners: true });
    ringMembers = 4;
    const { ring } = await seen;
    expect(ring!.members).to.equal(3);
    expect(ring!.owners![0]).to.deep.equal([0, 1, 2]);
  });

  it("passes a question on to the node that is named, by its name or its id", async () => {
    const view = viewOf([member(0), member(1)], { [nodeId(1)]: { told: 1 } });
    expect(await view.ask("node-1", "status")).to.deep.equal({ told: 1 });
    expect(await view.ask(nodeId(1), "status")).to.deep.equal({ told: 1 });
    expect(await view.ask("node-0", "status")).to.equal(report);
    expect(await view.ask("node-7", "status")).to.include({ code: "unknown_node" });
    const silent = viewOf([member(0), member(1)], {});
    expect(await silent.ask("node-1", "status")).to.include({ code: "members_unreachable" });
  });
});

const trends = (history: Partial<AdminHistory>) => trendsOf({ ...new ScriptedAdmin().history(), ...history });
const HOUR_MS = 3_600_000;

describe("what the past of a node shows", () => {
  it("is an overload only if it lasts", () => {
    const requests = [100, 100, 100, 100, 100, 100];
    expect(trends({ requests, refused: [0, 0, 15, 15, 15, 15] }).shedRatio).to.equal(0.1);
    expect(trends({ requests, refused: [0, 0, 0, 0, 90, 90] }).shedRatio).to.equal(0);
  });

  it("is a disk that fills only if it did so throughout an hour", () => {
    const atMs = [0, HOUR_MS / 2, HOUR_MS];
    expect(trends({ atMs, freeBytes: [120, 110, 100] }).timeToFullMs).to.equal(5 * HOUR_MS);
    expect(trends({ atMs, freeBytes: [900, 100, 100] }).timeToFullMs).to.equal(null);
    expect(trends({ atMs: [0, 1, 2], freeBytes: [120, 110, 100] }).timeToFullMs).to.equal(null);
  });
});
