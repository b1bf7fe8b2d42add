import { expect } from "chai";
import type { ClusterNode, ClusterRing, NodeReport } from "../../../../common/api/cluster.ts";
import { type ClusterPicture, verdictOf } from "../../../../common/api/health.ts";
import { SERVING_NODE } from "./serving-node.ts";

const NOW_MS = Date.parse("2026-12-24T12:00:00Z");

const report: NodeReport = { ...SERVING_NODE.report, ringGeneration: 1, ringEpoch: 4 };

function nodeNamed(n: number, change: Partial<ClusterNode> = {}): ClusterNode {
  return { ...SERVING_NODE, name: `node-${n}`, id: `id-${n}`, report, ...change };
}

const away = { answered: false, believed: "down", reason: "disconnected", state: "", report: null } as const;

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
function pictureOf(changes: Readonly<Record<number, Partial<ClusterNode>>>, more = {}): ClusterPicture {
  const nodes = [1, 2, 3, 4].map((n) => nodeNamed(n, changes[n]));
  const owners = [
    [0, 1, 2],
    [1, 2, 3],
    [2, 3, 0],
    [3, 0, 1],
  ];
  return { reportedBy: "node-1", ring, owners, writes, change: null, nodes, nowMs: NOW_MS, ...more };
}

function codes(picture: ClusterPicture): string[] {
  return verdictOf(picture).findings.map(({ code }) => code);
}

describe("the verdict on a cluster", () => {
  it("is that every key is served by all of its owners, if nothing is wrong", () => {
    expect(verdictOf(pictureOf({}))).to.deep.equal({
      level: "ok",
      headline: "Every key is served by all of its owners.",
      findings: [],
    });
  });

  it("says first whether users are hurt, then who is away, since when and why", () => {
    const verdict = verdictOf(pictureOf({ 3: { ...away, downSince: "2026-12-24T11:48:00Z" } }));
    expect(verdict.level).to.equal("degraded");
    expect(verdict.headline).to.equal(
      "Every key is served. node-3 has been away for 12 min: its connection closed.",
    );
    expect(verdict.findings[0]!.next).to.include("Start node-3 again");
  });

  it("names at most three nodes, and counts the rest", () => {
    const nodes = [1, 2, 3, 4, 5, 6, 7].map((n) => nodeNamed(n, n > 2 ? away : {}));
    const owners = [[0, 1, 2]];
    expect(verdictOf(pictureOf({}, { nodes, owners })).headline).to.include(
      "node-3, node-4, node-5 and 2 more are away.",
    );
  });

  it("counts the partitions that fewer than R of their owners can answer for", () => {
    const verdict = verdictOf(pictureOf({ 3: away, 4: { state: "recovering" } }));
    expect(verdict.level).to.equal("down");
    expect(verdict.headline).to.include("Reads in 2 of 4 partitions fail or may be out of date");
    expect(verdict.headline).to.include("node-3 and node-4 cannot be read");
  });

  it("says so if writes fail as well as reads", () => {
    expect(verdictOf(pictureOf({ 2: away, 3: away, 4: away }, unwritable)).headline).to.match(
      /^Reads .* Nothing can be written\.$/,
    );
  });

  it("warns of a disk that is full within a day", () => {
    const filling = (hours: number): ClusterPicture => {
      const trends = {
        shedRatio: 0,
        timeToFullMs: hours * 3_600_000,
        siblings: 1,
        clockOffsetSeconds: 0,
        certificateDaysRemaining: null,
      };
      return pictureOf({ 2: { report: { ...report, trends } } });
    };
    expect(verdictOf(filling(5)).headline).to.include("The disk of node-2 is full in 5 h");
    expect(codes(filling(25))).to.deep.equal([]);
  });

  it("needs no more owners than the ring has members", () => {
    const alone = { nodes: [nodeNamed(1)], owners: [[0]], ring: { ...ring, members: 1 } };
    expect(codes(pictureOf({}, alone))).to.deep.equal(["under_replicated"]);
  });

  it("needs no more owners than a partition has while nodes join a cluster of one", () => {
    expect(codes(pictureOf({}, { owners: [[0]] }))).to.deep.equal([]);
  });

  it("says that nothing can be written where fewer than W nodes take writes", () => {
    const full = { state: "read_only", stateReason: "only 5 bytes are free" } as const;
    const verdict = verdictOf(pictureOf({ 1: full, 2: full, 3: full }, unwritable));
    expect(verdict.headline).to.equal("Nothing can be written: 1 node takes writes, and a write needs 2.");
    expect(verdict.findings.map(({ code }) => code)).to.deep.equal([
      "write_quorum_lost",
      "disk_full",
      "disk_full",
      "disk_full",
    ]);
  });

  it("judges a node that is only late by what it said last", () => {
    const late = { answered: false, report: null } as const;
    expect(verdictOf(pictureOf({ 2: late, 3: late })).level).to.equal("ok");
  });

  it("has no ring: nobody has one, or only the asked node", () => {
    const without = { ...report, ringHash: "", ringEpoch: 0 };
    const none = { report: without, state: "no_ring" } as const;
    const all = pictureOf({ 1: none, 2: none, 3: none, 4: none }, { ring: null, owners: [] });
    expect(verdictOf(all).headline).to.include("not formed a ring yet");
    const one = verdictOf(pictureOf({ 1: none }, { ring: null, owners: [] }));
    expect(one.headline).to.include("node-1 is not in the ring");
    expect(one.findings[0]!.next).to.include("Ask node-2");
  });

  it("sees two rings of one epoch, and no trouble in a ring that some have not heard of yet", () => {
    const verdict = verdictOf(pictureOf({ 3: { report: { ...report, ringHash: "cd" } } }));
    expect(verdict.headline).to.equal("node-1 and node-3 have different rings.");
    const late = pictureOf({ 3: { report: { ...report, ringHash: "cd", ringEpoch: 3 } } });
    expect(verdictOf(late).level).to.equal("ok");
    const beforeRecovery = pictureOf({ 3: { report: { ...report, ringHash: "cd", ringGeneration: 0 } } });
    expect(verdictOf(beforeRecovery).level).to.equal("ok");
  });

  it("names a node that lets no client in, and why", () => {
    const closed = { 2: { report: { ...report, aclError: "access.json is damaged" } } };
    expect(verdictOf(pictureOf(closed)).headline).to.include(
      "node-2 lets no client in: access.json is damaged.",
    );
  });

  it("tells of copies that were not equal for long, unless one of the two nodes is away", () => {
    const unequal = [{ with: "id-3", ageMs: 70 * 60_000 }];
    const differing = { 1: { report: { ...report, unequal } } };
    expect(verdictOf(pictureOf(differing)).headline).to.include("node-1 and node-3 were last equal 1 h ago.");
    expect(codes(pictureOf({ ...differing, 3: away }))).to.deep.equal(["node_down"]);
  });

  it("does not alarm for what is normal: writes that wait, a node that starts, a ring that changes", () => {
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
    const starting = { state: "recovering", report: { ...report, uptimeSeconds: 5 } } as const;
    const verdict = verdictOf(pictureOf({ 2: { pendingHints: 1 }, 3: starting }, { change }));
    expect(verdict.level).to.equal("ok");
    expect(verdict.findings.map(({ text }) => text)).to.deep.equal([
      "1 write waits for node-2.",
      "node-3 is starting.",
      "node-4 joins: 120 of 307 copies are there.",
    ]);
  });

  it("names a node that copies lost data back, and one that has an old copy", () => {
    const recovering = { state: "recovering", report: { ...report, partitionsRemaining: 3 } } as const;
    expect(verdictOf(pictureOf({ 2: recovering })).headline).to.include("3 of 4 partitions are left");
    expect(codes(pictureOf({ 2: { state: "obsolete", stateReason: "old." } }))).to.deep.equal(["stale_data"]);
  });
});
