import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { expect } from "chai";
import { awaitServing } from "../../cli/local/ring.ts";
import { adminTokenFrom, ensureClusterSecret } from "../../cli/secrets.ts";
import type { AdminMember, AdminMembers, AdminStatus } from "../../common/api/admin.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { FaultNode } from "../support/real/fault-node.ts";
import { eventually, until } from "../support/until.ts";

/** Gossip and failure detection between real processes. */
const MIN_STOPPED_MS = 1_500;

describe("cluster: membership", function () {
  this.timeout(240_000);
  const directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-membership-"));
  const secretFile = path.join(directory, "cluster-secret");
  const started: FaultNode[] = [];

  before(() => ensureClusterSecret(secretFile));

  afterEach(async () => {
    await Promise.all(started.splice(0).map((node) => node.terminate("SIGKILL")));
  });

  after(() => rmSync(directory, { recursive: true, force: true }));

  /** Creates a node at 127.0.2.`index` with its data in the directory `name` and a single seed. */
  function createNode(index: number, name: string, seed: string): FaultNode {
    const data = path.join(directory, name);
    mkdirSync(data, { recursive: true });
    const host = `127.0.2.${index}`;
    const node = new FaultNode({
      mayBeNonMember: false,
      index,
      host,
      directory: data,
      peers: [seed],
      secretFile,
    });
    started.push(node);
    return node;
  }

  async function bootstrap(nodes: readonly FaultNode[]): Promise<void> {
    for (const node of nodes) node.spawn();
    const token = await adminTokenFrom(secretFile);
    const { length } = nodes;
    await awaitServing({
      nodes,
      cluster: { clusterId: "membership", nodes: length, members: length, replicas: Math.min(3, length) },
      token,
      progress: () => undefined,
    });
  }

  it("connects two nodes that know each other only by gossip, after the only seed is gone permanently", async () => {
    const seed = "127.0.2.1:7080";
    const first = createNode(1, "seed", seed);
    const early = createNode(2, "early", seed);
    const late = createNode(3, "late", seed);
    first.spawn();
    early.spawn();
    const earlyId = await waitForNodeId(early);
    const firstId = await waitForNodeId(first);
    await waitForMember(first, earlyId, ({ reachable, incarnation }) => reachable && incarnation > 0);
    await early.terminate("SIGKILL");
    late.spawn();
    const lateId = await waitForNodeId(late);
    const gossiped = await waitForMember(late, earlyId, ({ incarnation }) => incarnation > 0);
    expect(gossiped).to.include({ reachable: false, status: "down", reason: "never_connected" });
    expect(gossiped.address).to.equal(early.peer);
    await first.terminate("SIGKILL");
    early.spawn();
    await waitForNodeId(early);
    await waitForMember(late, earlyId, ({ status }) => status === "up");
    await waitForMember(early, lateId, ({ status }) => status === "up");
    expect(await fetchMember(early, firstId), "it has not reached the seed in this incarnation").to.satisfy(
      (member: AdminMember | undefined) => member === undefined || !member.reachable,
    );
  });

  it("recognizes a node that restarts at a different address", async () => {
    const seed = "127.0.2.11:7080";
    const nodes = [11, 12, 13].map((index) => createNode(index, `moving-${index}`, seed));
    await bootstrap(nodes);
    const [first, second, third] = nodes as [FaultNode, FaultNode, FaultNode];
    const id = await waitForNodeId(third);
    const before = await waitForMember(second, id, ({ incarnation }) => incarnation > 0);
    await third.terminate("SIGKILL");
    const downMember = await waitForMember(second, id, ({ status }) => status === "down");
    expect(downMember.reason).to.equal("disconnected");
    expect(Date.parse(downMember.downSince ?? "")).to.be.closeTo(Date.now(), 60_000);
    await waitForMember(first, id, ({ suspectedBy }) => suspectedBy.length === 1);

    const moved = createNode(14, "moving-13", seed);
    await moved.start();
    // A node is marked up as soon as it connects, but its gossip entry arrives slightly later.
    const after = await waitForMember(
      second,
      id,
      ({ status, incarnation }) => status === "up" && incarnation > before.incarnation,
    );
    expect(after).to.include({
      address: moved.peer,
      clientAddress: moved.client,
      state: "active",
      downSince: null,
    });
    await waitForMember(first, id, ({ suspectedBy }) => suspectedBy.length === 0);
    const { ring, peers } = await fetchAdmin<AdminStatus>(second, "status");
    expect(ring.epoch).to.equal(1);
    expect(peers).to.deep.equal({ up: 2, slow: 0, down: 0 });
    const put = await fetch(`http://${second.client}/v1/kv/b/k?w=3`, { method: "PUT", body: "everywhere" });
    expect(put.status).to.equal(204);
  });

  it("marks a paused node down and then up when it resumes, while that node marks no peer down", async () => {
    const seed = "127.0.2.21:7080";
    const nodes = [21, 22, 23].map((index) => createNode(index, `frozen-${index}`, seed));
    await bootstrap(nodes);
    const [first, second, third] = nodes as [FaultNode, FaultNode, FaultNode];
    const id = await waitForNodeId(third);
    for (const node of nodes) await waitForMember(node, id, ({ status }) => status === "up");
    const stoppedMs = performance.now();
    third.signal("SIGSTOP");
    for (const node of [first, second]) {
      const member = await waitForMember(node, id, ({ status }) => status === "down");
      expect(member).to.include({ reason: "timeout", reachable: true });
    }
    await waitForMember(first, id, ({ suspectedBy }) => suspectedBy.length === 1);
    // If the peers detected the pause within 0.6 s, it would be too short for the paused node to count it as
    // a stall.
    await pause(Math.max(0, MIN_STOPPED_MS - (performance.now() - stoppedMs)));
    third.signal("SIGCONT");
    for (const node of [first, second]) await waitForMember(node, id, ({ status }) => status === "up");
    // The node may handle queued messages before the timer that measures the pause fires.
    let metrics = "";
    while (!/^dynamokv_node_stalls_total [1-9]/m.test(metrics)) {
      await pause(1_000);
      metrics = await (await fetch(`http://${third.admin}/metrics`)).text();
    }
    expect(metrics).to.not.match(/dynamokv_peer_state_changes_total\{.*reason="timeout"/);
  });
});

async function waitForNodeId(node: FaultNode): Promise<string> {
  const attempt = async (): Promise<string> => (await fetchAdmin<AdminStatus>(node, "status")).node.id;
  return eventually(`node ${node.index} responds`, attempt, { isFatal: () => !node.isRunning });
}

async function fetchMember(node: FaultNode, id: string): Promise<AdminMember | undefined> {
  return (await fetchAdmin<AdminMembers>(node, "members")).members.find((member) => member.id === id);
}

/** Polls `node` until its view of the member satisfies the condition, and returns that view. */
function waitForMember(
  node: FaultNode,
  id: string,
  condition: (member: AdminMember) => boolean,
): Promise<AdminMember> {
  return until(
    `${String(condition)} on node ${node.index}`,
    async () => {
      const member = await fetchMember(node, id);
      return member !== undefined && condition(member) && member;
    },
    { pollMs: 50 },
  );
}

function pause(durationMs = 50): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, durationMs));
}
