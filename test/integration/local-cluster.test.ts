import { existsSync, readFileSync, statSync, utimesSync, writeFileSync } from "node:fs";
import type net from "node:net";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { tryListen } from "../../cli/local/ports.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminMembers } from "../../common/api/admin.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { sendRequest, hasExited, pidOf } from "../support/real/local-nodes.ts";

describe("local cluster of three nodes", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => {
    const up = expectCode(await harness.up("--nodes", "3"), 0);
    for (const node of nodes) expect(up.out).to.include(`http://${node.client}`).and.include(node.redis);
    expect(up.out).to.match(/Try:\n {2}\.\/dynamokv put .*\n {2}\.\/dynamokv get .*\n {2}curl /);
  });
  after(() => harness.remove());

  it("`up` returns only when every node knows that every other one is serving", async () => {
    for (const node of nodes) {
      const { members } = await fetchAdmin<AdminMembers>(node, "members");
      expect(members.map(({ reportedState }) => reportedState)).to.deep.equal(nodes.map(() => "serving"));
    }
  });

  it("stores each node's files under node-i, with the secret and the data readable only by their owner", () => {
    const secret = path.join(harness.directory, "cluster-secret");
    expect(statSync(secret).mode & 0o777).to.equal(0o600);
    expect(readFileSync(secret, "utf8")).to.match(/^\d{1,3} [A-Za-z0-9+/]{43}=\n$/);
    for (const node of nodes) {
      expect(statSync(path.join(harness.directory, `node-${node.index}`, "data")).mode & 0o777).to.equal(
        0o700,
      );
      expect(pidOf(node)).to.be.greaterThan(1);
      expect(existsSync(node.logFile)).to.equal(true);
    }
  });

  it("a value written through any node can be read through every node", async () => {
    for (const node of nodes) {
      const put = await sendRequest(node, `key-${node.index}`, {
        method: "PUT",
        body: `value-${node.index}`,
      });
      expect([put.status, put.context !== null]).to.deep.equal([204, true]);
      for (const other of nodes) {
        const response = await sendRequest(other, `key-${node.index}`);
        expect([response.status, response.body]).to.deep.equal([200, `value-${node.index}`]);
      }
    }
  });

  it("a deleted key returns 404 with a context on every node", async () => {
    await sendRequest(first, "doomed", { method: "PUT", body: "x" });
    expect((await sendRequest(second, "doomed", { method: "DELETE" })).status).to.equal(204);
    for (const node of nodes) {
      const response = await sendRequest(node, "doomed");
      expect([response.status, response.context !== null]).to.deep.equal([404, true]);
    }
  });

  it("the routing table directs a client to the owners' client ports", async () => {
    const client = new DynamoClient({
      endpoints: [`http://${first.client}`],
      routing: true,
      timeoutMs: 30_000,
    });
    try {
      const table = await client.ring();
      expect(table.members.map(({ address }) => address).sort()).to.deep.equal(
        nodes.map((node) => node.client).sort(),
      );
      for (let i = 0; i < 20; i++) {
        await client.putBlind("demo", `routed-${i}`, "x");
        expect((await client.get("demo", `routed-${i}`)).text()).to.equal("x");
      }
    } finally {
      client.close();
    }
  });

  it("a batch returns a result for each operation, including those that other nodes coordinate", async () => {
    const client = new DynamoClient({ endpoints: [second.client], timeoutMs: 30_000 });
    try {
      const at = (i: number) => ({ bucket: "demo", key: `batch/${i}` });
      const numbers = Array.from({ length: 99 }, (_, i) => i);
      const puts = await client.batch(numbers.map((i) => ({ op: "put", ...at(i), value: { i } })));
      expect(puts.filter(({ error }) => error !== undefined)).to.deep.equal([]);
      const gets = numbers.map((i) => ({ op: "get", ...at(i) }) as const);
      const read = await client.batch([...gets, { op: "renew", ...at(99), ttlSeconds: 60 }]);
      expect(read.pop()!.error!.code).to.equal("key_not_found");
      expect(read.map(({ entry }) => entry?.json())).to.deep.equal(numbers.map((i) => ({ i })));
    } finally {
      client.close();
    }
  });

  it("up is a no-op while all nodes are running", async () => {
    const before = nodes.map(pidOf);
    const again = expectCode(await harness.up(), 0);
    expect(again.err).to.match(/all 3 nodes are already running/);
    expect(nodes.map(pidOf)).to.deep.equal(before);
  });

  it("up restarts the nodes that run an earlier build", async () => {
    const before = nodes.map(pidOf);
    utimesSync(second.pidFile, 1, 1);
    expect(expectCode(await harness.up(), 0).err).to.include("node-2 was running an earlier build");
    expect(nodes.map((node, i) => pidOf(node) === before[i])).to.deep.equal([true, false, true]);
  });

  it("keeps serving while a node is stopped by name, and the node catches up after it starts", async () => {
    expectCode(await harness.local("stop", "node-2"), 0);
    expect((await sendRequest(first, "missed", { method: "PUT", body: "x" })).status).to.equal(204);
    expect((await sendRequest(third, "missed")).body).to.equal("x");
    expectCode(await harness.local("start", "node-2"), 0);
    expect((await sendRequest(second, "missed")).body).to.equal("x");
    expect(expectCode(await harness.local("stop", "node-7"), 1).err).to.include(
      "unknown node node-7: the nodes are node-1, node-2, node-3",
    );
  });

  it("down stops all nodes, a stale PID file is ignored, and the data survives the next up", async () => {
    const pids = nodes.map(pidOf);
    expectCode(await harness.local("down"), 0);
    for (const pid of pids) expect(hasExited(pid)).to.equal(true);
    expectCode(await harness.local("status"), 1);
    writeFileSync(first.pidFile, `${process.pid}\n`);
    expectCode(await harness.local("down"), 0);
    expectCode(await harness.up(), 0);
    expectCode(await harness.local("status"), 0);
    for (const node of nodes) expect((await sendRequest(node, "key-1")).body).to.equal("value-1");
    expect((await sendRequest(first, "doomed")).status).to.equal(404);
  });

  it("rejects a size below the replication factor without persisting it", async () => {
    expect(expectCode(await harness.up("--nodes", "2"), 1).err).to.include(
      "3 replicas per key require at least 3 nodes",
    );
    expectCode(await harness.up(), 0);
  });

  it("wipe deletes the entire cluster", async () => {
    expectCode(await harness.local("wipe"), 0);
    expect(existsSync(harness.directory)).to.equal(false);
    expectCode(await harness.local("down"), 0);
  });
});

describe("local cluster beside another server", () => {
  let harness: LocalClusterHarness;
  const otherServers: net.Server[] = [];

  async function occupy(address: string): Promise<void> {
    otherServers.push((await tryListen(address))!);
  }

  beforeEach(() => void (harness = new LocalClusterHarness()));

  afterEach(async () => {
    for (const server of otherServers.splice(0)) server.close();
    await harness.remove();
  });

  it("up reports every port that is already in use and starts nothing", async () => {
    const { client, admin, peer, redis } = harness.nodes(3)[1]!;
    const ports = Object.entries({ clients: client, admin, peers: peer, Redis: redis });
    for (const [, address] of ports) await occupy(address);
    const run = expectCode(await harness.up("--nodes", "3"), 1);
    for (const [role, address] of ports) expect(run.err).to.include(`${address} (node-2, ${role})`);
    expect(existsSync(path.join(harness.directory, "node-1"))).to.equal(false);
  });

  it("start reports a port that was taken while its node was stopped", async () => {
    const { redis } = harness.nodes(1)[0]!;
    expectCode(await harness.up("--nodes", "1"), 0);
    expectCode(await harness.local("stop", "node-1"), 0);
    await occupy(redis);
    expect(expectCode(await harness.local("start", "node-1"), 1).err).to.include(`${redis} (node-1, Redis)`);
  });
});
