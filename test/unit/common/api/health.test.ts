import { expect } from "chai";
import type { ClusterNode, ClusterRing, NodeReport } from "../../../../common/api/cluster.ts";
import { type ClusterSnapshot, evaluateHealth } from "../../../../common/api/health.ts";
import { SERVING_NODE } from "./serving-node.ts";

const NOW_MS = Date.parse("2026-12-24T12:00:00Z");

const report: NodeReport = { ...SERVING_NODE.report, ringGeneration: 1, ringEpoch: 4 };

function makeNode(n: number, change: Partial<ClusterNode> = {}): ClusterNode {
  return { ...SERVING_NODE, name: `node-${n}`, id: `id-${n}`, report, ...change };
}

const down = { responded: false, status: "down", reason: "disconnected", state: "", report: null } as const;

const ring: ClusterRing = {
  generation: 1,
  epoch: 4,
  hash: "ab",
  partitions: 4,
  replicas: 3,
  members: 4,
  readQuorum: 2,
  writeQuorum: 2,
};

const writes = { w: 2, failingPartitions: 0, failingConditionalPartitions: 0 };
const unwritable = { writes: { w: 2, failingPartitions: 4, failingConditionalPartitions: 4 } };

/** A cluster of four nodes in which each partition has three owners. */
function makeSnapshot(
  changes: Readonly<Record<number, Partial<ClusterNode>>>,
  overrides = {},
): ClusterSnapshot {
  const nodes = [1, 2, 3, 4].map((n) => makeNode(n, changes[n]));
  const owners = [
    [0, 1, 2],
    [1, 2, 3],
    [2, 3, 0],
    [3, 0, 1],
  ];
  return { reportedBy: "node-1", ring, owners, writes, change: null, nodes, nowMs: NOW_MS, ...overrides };
}

function codes(snapshot: ClusterSnapshot): string[] {
  return evaluateHealth(snapshot).issues.map(({ code }) => code);
}

describe("cluster health", () => {
  it("is ok when there are no issues", () => {
    expect(evaluateHealth(makeSnapshot({}))).to.deep.equal({
      status: "ok",
      summary: "All keys are available on all replicas.",
      issues: [],
    });
  });

  it("states the client impact first, then which node is down, for how long and why", () => {
    const health = evaluateHealth(makeSnapshot({ 3: { ...down, downSince: "2026-12-24T11:48:00Z" } }));
    expect(health.status).to.equal("degraded");
    expect(health.summary).to.equal(
      "All keys are available. node-3 has been down for 12 min: its connection closed.",
    );
    expect(health.issues[0]!.action).to.include("Restart node-3");
  });

  it("advises one command that forgets all missing nodes, including departed ones", () => {
    const snapshot = makeSnapshot({ 2: { ...down, forgotten: true }, 3: down });
    const departed = makeNode(5, { ...down, membership: "none", departed: true });
    const { issues } = evaluateHealth({ ...snapshot, nodes: [...snapshot.nodes, departed] });
    expect(issues[0]!.action).to.include("`dynamokv ring forget node-3 node-5`");
    const onlyDeparted = makeSnapshot({}, { nodes: [...makeSnapshot({}).nodes, departed] });
    expect(evaluateHealth(onlyDeparted).status).to.equal("degraded");
  });

  it("advises upgrading nodes of an incompatible version, and never forgetting them", () => {
    const refused = { ...down, reason: "incompatible_protocol" };
    const { issues } = evaluateHealth(makeSnapshot({ 2: refused, 3: refused, 4: down }, unwritable));
    expect(issues.map(({ code }) => code)).to.have.members(["quorum_lost", "write_quorum_lost", "node_down"]);
    for (const { action } of issues)
      expect(action)
        .to.match(/node-2 and node-3 .* Stop all nodes of the older version/)
        .and.not.include("forget");
  });

  it("advises a running spare as the replacement of a forgotten member", () => {
    const snapshot = makeSnapshot({ 2: { ...down, forgotten: true } });
    const nodes = [...snapshot.nodes, makeNode(5, { membership: "none", state: "no_ring" })];
    const [issue] = evaluateHealth({ ...snapshot, nodes }).issues;
    expect(issue!.action).to.include("`dynamokv ring replace node-2 node-5`");
  });

  it("is degraded for as long as the ring records a loss", () => {
    const loss = {
      lostPartitions: [1],
      incompletePartitions: [0, 2],
      damagedPartitions: [],
      declaredMs: NOW_MS,
    };
    const { status, issues } = evaluateHealth(makeSnapshot({}, { ring: { ...ring, loss } }));
    expect([status, issues[0]!.code]).to.deep.equal(["degraded", "data_lost"]);
    expect(issues[0]!.action).to.include("--only-lost");
  });

  it("names at most three nodes and counts the rest", () => {
    const nodes = [1, 2, 3, 4, 5, 6, 7].map((n) => makeNode(n, n > 2 ? down : {}));
    const owners = [[0, 1, 2]];
    expect(evaluateHealth(makeSnapshot({}, { nodes, owners })).summary).to.include(
      "node-3, node-4, node-5 and 2 more are down.",
    );
  });

  it("counts the partitions with fewer than R readable owners", () => {
    const health = evaluateHealth(makeSnapshot({ 3: down, 4: { state: "recovering" } }));
    expect(health.status).to.equal("down");
    expect(health.summary).to.include("Reads in 2 of 4 partitions fail or may return stale data");
    expect(health.summary).to.include("node-3 and node-4 cannot serve reads");
  });

  it("mentions writes in the summary when both reads and writes fail", () => {
    expect(evaluateHealth(makeSnapshot({ 2: down, 3: down, 4: down }, unwritable)).summary).to.match(
      /^Reads .* Writes are unavailable\.$/,
    );
  });

  it("warns when a disk will be full within a day", () => {
    const filling = (hours: number): ClusterSnapshot => {
      const trends = {
        shedRatio: 0,
        timeToFullMs: hours * 3_600_000,
        siblings: 1,
        clockOffsetSeconds: 0,
        certificateDaysRemaining: null,
      };
      return makeSnapshot({ 2: { report: { ...report, trends } } });
    };
    expect(evaluateHealth(filling(5)).summary).to.include("The disk of node-2 will be full in 5 h");
    expect(codes(filling(25))).to.deep.equal([]);
  });

  it("names a slow node and the cause, unless it is down", () => {
    const { status, summary } = evaluateHealth(makeSnapshot({ 2: { slowness: "stuck_disk" } }));
    expect(status).to.equal("degraded");
    expect(summary).to.include("The disk of node-2 is stuck");
    expect(codes(makeSnapshot({ 2: { ...down, slowness: "responses" } }))).to.deep.equal(["node_down"]);
  });

  it("reports an overloaded cluster only if most members see it", () => {
    const sees = { seesOverload: true };
    expect(codes(makeSnapshot({ 1: sees, 2: sees }))).to.deep.equal([]);
    expect(codes(makeSnapshot({ 1: sees, 2: sees, 3: sees }))).to.deep.equal(["cluster_overloaded"]);
  });

  it("caps the quorum at the number of members", () => {
    const alone = { nodes: [makeNode(1)], owners: [[0]], ring: { ...ring, members: 1 } };
    expect(codes(makeSnapshot({}, alone))).to.deep.equal(["under_replicated"]);
  });

  it("caps the quorum at the number of owners while nodes join a single-node cluster", () => {
    expect(codes(makeSnapshot({}, { owners: [[0]] }))).to.deep.equal([]);
  });

  it("reports that writes are unavailable when fewer than W nodes accept writes", () => {
    const full = { state: "read_only", stateReason: "only 5 bytes are free" } as const;
    const health = evaluateHealth(makeSnapshot({ 1: full, 2: full, 3: full }, unwritable));
    expect(health.summary).to.equal(
      "Writes are unavailable: 1 node accepts writes, but the write quorum is 2.",
    );
    expect(health.issues.map(({ code }) => code)).to.deep.equal([
      "write_quorum_lost",
      "disk_full",
      "disk_full",
      "disk_full",
    ]);
  });

  it("uses the last reported state of a node that only missed the poll", () => {
    const unresponsive = { responded: false, report: null } as const;
    expect(evaluateHealth(makeSnapshot({ 2: unresponsive, 3: unresponsive })).status).to.equal("ok");
  });

  it("distinguishes a cluster without a ring from a reporting node outside the ring", () => {
    const ringless = { ...report, ringHash: "", ringEpoch: 0, keys: 0 };
    const none = { report: ringless, state: "no_ring" } as const;
    const all = makeSnapshot({ 1: none, 2: none, 3: none, 4: none }, { ring: null, owners: [] });
    expect(evaluateHealth(all).summary).to.include("has not been bootstrapped yet");
    const withKeys = all.nodes.map((node) => ({ ...node, report: { ...ringless, keys: 5 } }));
    expect(evaluateHealth({ ...all, nodes: withKeys }).issues[0]!.action).to.not.include(
      "`dynamokv ring bootstrap`",
    );
    const one = evaluateHealth(makeSnapshot({ 1: none }, { ring: null, owners: [] }));
    expect(one.summary).to.include("node-1 is not in the ring");
    expect(one.issues[0]!.action).to.include("Query node-2");
  });

  it("reports conflicting rings for the same epoch, but not a node that is lagging", () => {
    const health = evaluateHealth(makeSnapshot({ 3: { report: { ...report, ringHash: "cd" } } }));
    expect(health.summary).to.equal("node-1 and node-3 have conflicting rings.");
    const unresponsive = makeSnapshot({ 3: { report: { ...report, ringHash: "cd", ringEpoch: 3 } } });
    expect(evaluateHealth(unresponsive).status).to.equal("ok");
    const beforeRecovery = makeSnapshot({ 3: { report: { ...report, ringHash: "cd", ringGeneration: 0 } } });
    expect(evaluateHealth(beforeRecovery).status).to.equal("ok");
  });

  it("warns that a node which rejected a renewed certificate would fail to restart", () => {
    const rejecting = { 2: { report: { ...report, certificateError: "key values mismatch" } } };
    const [issue] = evaluateHealth(makeSnapshot(rejecting)).issues;
    expect(issue).to.deep.include({ code: "certificate_rejected", nodes: ["node-2"] });
    expect(issue!.message).to.include("key values mismatch");
  });

  it("names a node that denies all clients, with the reason", () => {
    const denying = { 2: { report: { ...report, aclError: "access.json is corrupt" } } };
    expect(evaluateHealth(makeSnapshot(denying)).summary).to.include(
      "node-2 denies all clients: access.json is corrupt.",
    );
  });

  it("reports replicas that have long been out of sync, unless one of the nodes is down", () => {
    const outOfSync = [{ peer: "id-3", lastSyncAgeMs: 70 * 60_000 }];
    const differing = { 1: { report: { ...report, outOfSync } } };
    expect(evaluateHealth(makeSnapshot(differing)).summary).to.include(
      "node-1 and node-3 were last in sync 1 h ago.",
    );
    expect(codes(makeSnapshot({ ...differing, 3: down }))).to.deep.equal(["node_down"]);
  });

  it("stays ok with pending hints, a starting node and a ring change", () => {
    const change = {
      changeId: "c",
      type: "join",
      phase: "transfer",
      epoch: 4,
      node: "id-4",
      joining: ["id-4"],
      leaving: [],
      moved: 120,
      total: 307,
      nodes: [],
      waitingFor: "",
    } as const;
    const starting = {
      state: "no_ring",
      membership: "joining",
      report: { ...report, uptimeSeconds: 5 },
    } as const;
    const health = evaluateHealth(makeSnapshot({ 2: { pendingHints: 1 }, 3: starting }, { change }));
    expect(health.status).to.equal("ok");
    expect(health.issues.map(({ message }) => message)).to.deep.equal([
      "1 hint is pending for node-2.",
      "node-3 is starting.",
      "node-4 is joining: 120 of 307 partition replicas transferred.",
    ]);
  });

  it("reports a member with an empty disk from its first second", () => {
    for (const state of ["no_ring", "recovering"] as const) {
      const { status, issues } = evaluateHealth(
        makeSnapshot({ 2: { state, report: { ...report, uptimeSeconds: 0 } } }),
      );
      expect([status, ...issues.map(({ code }) => code)], state).to.deep.equal([
        "degraded",
        "data_recovering",
      ]);
    }
  });

  it("does not claim all replicas while one lacks writes or is shutting down", () => {
    for (const node of [{ pendingHints: 1 }, { state: "draining" }] as const)
      expect(evaluateHealth(makeSnapshot({ 2: node })).summary).to.equal("All keys are available.");
  });

  it("asks for a decision if a recovering node needs one that is down", () => {
    const { issues } = evaluateHealth(makeSnapshot({ 1: down, 2: { state: "recovering" } }));
    const { message, action } = issues.find(({ code }) => code === "data_recovering")!;
    expect(message).to.include("cannot finish while node-1 is down");
    expect(action).to.include("`dynamokv ring forget node-1`");
  });

  it("shows how far a refill is", () => {
    const transfer = { keysDone: 1_000, keysTotal: 7_000, keysPerSecond: 50, secondsLeft: 120 };
    const { summary } = evaluateHealth(
      makeSnapshot({ 2: { state: "recovering", report: { ...report, transfer } } }),
    );
    expect(summary).to.include("It has 1000 of about 7000 keys, at 50 a second, with 2 min left.");
  });

  it("reports a node that is recovering lost data, and one with stale data", () => {
    const recovering = { state: "recovering", report: { ...report, partitionsRemaining: 3 } } as const;
    expect(evaluateHealth(makeSnapshot({ 2: recovering })).summary).to.include("3 of 4 partitions remaining");
    expect(codes(makeSnapshot({ 2: { state: "stale", stateReason: "old." } }))).to.deep.equal(["stale_data"]);
  });
});
