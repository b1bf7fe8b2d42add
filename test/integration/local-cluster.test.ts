import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, statSync, writeFileSync } from "node:fs";
import http from "node:http";
import net from "node:net";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import { expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";
import { ask, hasEnded, pidOf } from "./local-nodes.ts";

describe("local cluster of three nodes", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => {
    const up = expectCode(await harness.up("--nodes", "3"), 0);
    for (const node of nodes) expect(up.out).to.include(`http://${node.client}`).and.include(node.peer);
    expect(up.out).to.match(/Try:\n {2}curl .*\n {2}curl .*\n {2}\.\/dynamokv get /);
  });
  after(() => harness.remove());

  it("keeps everything of node i under node-i, and secret and data for their owner only", () => {
    const secret = path.join(harness.directory, "cluster-secret");
    expect(statSync(secret).mode & 0o777).to.equal(0o600);
    expect(readFileSync(secret, "utf8")).to.match(/^\d{1,3} [A-Za-z0-9+/]{43}=\n$/);
    for (const node of nodes) {
      expect(statSync(path.join(harness.directory, `node-${node.index}`, "data")).mode & 0o777).to.equal(0o700);
      expect(pidOf(node)).to.be.greaterThan(1);
      expect(existsSync(node.logFile)).to.equal(true);
    }
  });

  it("a value put at any node is got at every node", async () => {
    for (const node of nodes) {
      const put = await ask(node, `key-${node.index}`, { method: "PUT", body: `value-${node.index}` });
      expect([put.status, put.context !== null]).to.deep.equal([204, true]);
      for (const other of nodes) {
        const got = await ask(other, `key-${node.index}`);
        expect([got.status, got.body]).to.deep.equal([200, `value-${node.index}`]);
      }
    }
  });

  it("two puts without a context are siblings with one context, which a third put resolves", async () => {
    await ask(first, "conflict", { method: "PUT", body: "red" });
    await ask(second, "conflict", { method: "PUT", body: "blue" });
    const several = await ask(third, "conflict");
    expect(several.status).to.equal(300);
    const { siblings } = JSON.parse(several.body) as { siblings: { value: string; contentType: string }[] };
    const values = siblings.map(({ value }) => Buffer.from(value, "base64").toString()).sort();
    expect(values).to.deep.equal(["blue", "red"]);
    const resolve = { method: "PUT", body: "purple", context: several.context! };
    expect((await ask(first, "conflict", resolve)).status).to.equal(204);
    for (const node of nodes) {
      const settled = await ask(node, "conflict");
      expect([settled.status, settled.body]).to.deep.equal([200, "purple"]);
    }
  });

  it("a deleted key answers 404 with a context, at every node", async () => {
    await ask(first, "doomed", { method: "PUT", body: "x" });
    expect((await ask(second, "doomed", { method: "DELETE" })).status).to.equal(204);
    for (const node of nodes) {
      const got = await ask(node, "doomed");
      expect([got.status, got.context !== null]).to.deep.equal([404, true]);
    }
  });

  it("the routing table leads a client to the owners' client ports", async () => {
    const client = new DynamoClient({ endpoints: [`http://${first.client}`], routing: true });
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

  it("a batch answers each of its operations, also from other nodes", async () => {
    const client = new DynamoClient({ endpoints: [second.client] });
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

  it("starting again changes nothing while all run", async () => {
    const before = nodes.map(pidOf);
    const again = expectCode(await harness.up(), 0);
    expect(again.err).to.match(/running already/);
    expect(nodes.map(pidOf)).to.deep.equal(before);
  });

  it("with one node killed, the client goes on without an error; starting again restarts only that one", async () => {
    const client = new DynamoClient({ endpoints: nodes.map((node) => `http://${node.client}`) });
    try {
      const keys = Array.from({ length: 60 }, (_, i) => `k-${i}`);
      const work = keys.map(async (key, i) => {
        await new Promise((resolve) => setTimeout(resolve, i * 20));
        await client.putBlind("demo", key, { i });
        const entry = await client.update("demo", key, ([written]) => ({
          ...(written!.json() as object),
          seen: true,
        }));
        expect(entry.json()).to.deep.equal({ i, seen: true });
      });
      await new Promise((resolve) => setTimeout(resolve, 200));
      process.kill(pidOf(third), "SIGKILL");
      await Promise.all(work);
      for (const key of keys) expect((await client.get("demo", key)).json()).to.have.property("seen", true);
    } finally {
      client.close();
    }
    const alive = [first, second].map(pidOf);
    const again = expectCode(await harness.up(), 0);
    expect(again.err)
      .to.match(/starting node-3/)
      .and.not.match(/starting node-[12]/);
    expect([first, second].map(pidOf)).to.deep.equal(alive);
    expect((await ask(third, "k-0")).status).to.equal(200);
  });

  it("serves while a node is stopped by its name, which then gets what it missed", async () => {
    expectCode(await harness.local("stop", "node-2"), 0);
    expect((await ask(first, "missed", { method: "PUT", body: "x" })).status).to.equal(204);
    expect((await ask(third, "missed")).body).to.equal("x");
    expectCode(await harness.local("start", "node-2"), 0);
    expect((await ask(second, "missed")).body).to.equal("x");
    expect(expectCode(await harness.local("stop", "node-7"), 1).err).to.include(
      "no node is called node-7: there are node-1, node-2, node-3",
    );
  });

  it("down stops all, a stale pid file misleads nobody, and a later up finds the data", async () => {
    const pids = nodes.map(pidOf);
    expectCode(await harness.local("down"), 0);
    for (const pid of pids) expect(hasEnded(pid)).to.equal(true);
    expectCode(await harness.local("status"), 1);
    writeFileSync(first.pidFile, `${process.pid}\n`);
    expectCode(await harness.local("down"), 0);
    expectCode(await harness.up(), 0);
    expectCode(await harness.local("status"), 0);
    for (const node of nodes) expect((await ask(node, "key-1")).body).to.equal("value-1");
    expect((await ask(first, "doomed")).status).to.equal(404);
  });

  it("a size that the copies do not allow is refused, and not remembered", async () => {
    expect(expectCode(await harness.up("--nodes", "2"), 1).err).to.include("3 copies of each key need 3 nodes");
    expectCode(await harness.up(), 0);
  });

  it("wipe deletes all of it", async () => {
    expectCode(await harness.local("wipe"), 0);
    expect(existsSync(harness.directory)).to.equal(false);
    expectCode(await harness.local("down"), 0);
  });
});

describe("dynamokv dev, as in a container", () => {
  const harness = new LocalClusterHarness();
  after(() => harness.remove());

  it("serves three nodes until Ctrl-C, and only names of this machine", async () => {
    const args = ["dev", "--dir", harness.directory, "--port-offset", String(harness.portOffset)];
    const env = { ...process.env, DYNAMOKV_LOCAL_LISTEN: "0.0.0.0" };
    const dev = spawn("./dynamokv", args, { env, stdio: ["ignore", "pipe", "ignore"] });
    const ended = once(dev, "exit");
    let said = "";
    for await (const text of dev.stdout) if ((said += String(text)).includes("Ctrl-C")) break;
    const nodes = harness.nodes(3);
    for (const node of nodes) expect(said).to.include(`http://${node.client}`);
    expect((await ask(nodes[0]!, "k", { method: "PUT", body: "x" })).status).to.equal(204);
    expect((await ask(nodes[2]!, "k")).body).to.equal("x");
    // Uses http.get because fetch overrides the Host header.
    const asked = http.get(`http://${nodes[0]!.client}/v1/ring`, { headers: { Host: "evil.example" } });
    const [answer] = (await once(asked, "response")) as [http.IncomingMessage];
    answer.resume();
    expect(answer.statusCode).to.equal(421);
    const pids = nodes.map(pidOf);
    dev.kill("SIGINT");
    expect(await ended).to.deep.equal([0, null]);
    for (const pid of pids) expect(hasEnded(pid)).to.equal(true);
  });
});

describe("local cluster of other sizes", () => {
  it("grows from 3 to 5 while it says how far it is, which only rises", async () => {
    const harness = new LocalClusterHarness();
    try {
      expectCode(await harness.up("--nodes", "3"), 0);
      for (let i = 0; i < 30; i++)
        await ask(harness.nodes(1)[0]!, `grown-${i}`, { method: "PUT", body: "x".repeat(10_000) });
      const { err } = expectCode(await harness.up("--nodes", "5"), 0);
      const parts = [...err.matchAll(/copies moved: (\d+) %/g)].map(([, part]) => Number(part));
      expect(parts, err).to.not.be.empty;
      expect(parts).to.deep.equal([...new Set(parts)].toSorted((a, b) => a - b));
      expect(err)
        .to.include("2 nodes join the ring")
        .and.not.match(/delete|check/i);
      expect((await ask(harness.nodes(5)[4]!, "grown-7")).body).to.have.length(10_000);
    } finally {
      await harness.remove();
    }
  });

  it("a port that somebody else has is named, and nothing is started", async () => {
    const harness = new LocalClusterHarness();
    const [, second] = harness.nodes(3);
    const [host, port] = second!.admin.split(":");
    const squatter = net.createServer();
    await new Promise<void>((resolve) => squatter.listen({ host, port: Number(port) }, resolve));
    try {
      const run = expectCode(await harness.up("--nodes", "3"), 1);
      expect(run.err).to.include(`${second!.admin} (node-2, admin)`);
      expect(existsSync(path.join(harness.directory, "node-1"))).to.equal(false);
    } finally {
      squatter.close();
      await harness.remove();
    }
  });
});
