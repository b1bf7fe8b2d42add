import { spawn } from "node:child_process";
import { once } from "node:events";
import http from "node:http";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { sendRequest, hasExited, pidOf } from "../support/real/local-nodes.ts";

describe("local cluster that is resized", () => {
  it("grows from 3 to 5 nodes and reports monotonically increasing progress", async () => {
    const harness = new LocalClusterHarness();
    try {
      expectCode(await harness.up("--nodes", "3"), 0);
      for (let i = 0; i < 30; i++)
        await sendRequest(harness.nodes(1)[0]!, `grown-${i}`, { method: "PUT", body: "x".repeat(10_000) });
      const { err } = expectCode(await harness.up("--nodes", "5"), 0);
      const percentages = [...err.matchAll(/replicas transferred: (\d+) %/g)].map(([, percent]) =>
        Number(percent),
      );
      expect(percentages, err).to.not.be.empty;
      expect(percentages).to.deep.equal([...new Set(percentages)].toSorted((a, b) => a - b));
      expect(err)
        .to.include("2 nodes joining the ring")
        .and.not.match(/delete|check/i);
      expect((await sendRequest(harness.nodes(5)[4]!, "grown-7")).body).to.have.length(10_000);
    } finally {
      await harness.remove();
    }
  });
});

describe("local cluster whose nodes fail", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];

  before(async () => void expectCode(await harness.up("--nodes", "3"), 0));
  after(() => harness.remove());

  it("the client sees no error when a node is killed, and up restarts only that node", async () => {
    const client = new DynamoClient({
      endpoints: nodes.map((node) => `http://${node.client}`),
      timeoutMs: 30_000,
    });
    try {
      const keys = Array.from({ length: 60 }, (_, i) => `k-${i}`);
      const work = keys.map(async (key, i) => {
        await new Promise((resolve) => setTimeout(resolve, i * 20));
        await client.putBlind("demo", key, { i });
        const entry = await client.update("demo", key, (value: object | undefined) => ({
          ...value,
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
    expect((await sendRequest(third, "k-0")).status).to.equal(200);
  });

  it("puts and deletes with --w 1 while two nodes are stopped", async () => {
    for (const name of ["node-2", "node-3"]) expectCode(await harness.local("stop", name), 0);
    try {
      expectCode(await harness.cli(1, ["put", "carts", "alone", "x", "--w", "1"]), 0);
      expectCode(await harness.cli(1, ["delete", "carts", "alone", "--w", "1"]), 0);
      expectCode(await harness.cli(1, ["get", "carts", "alone", "--r", "1"]), 3);
    } finally {
      expectCode(await harness.up(), 0);
    }
  });
});

describe("dynamokv dev, configured as in a container", () => {
  const harness = new LocalClusterHarness();
  after(() => harness.remove());

  it("serves three nodes until Ctrl-C and accepts only local host names", async () => {
    const args = ["dev", "--dir", harness.directory, "--port-offset", String(harness.portOffset)];
    const env = { ...process.env, DYNAMOKV_LOCAL_LISTEN: "0.0.0.0" };
    const dev = spawn("./dynamokv", args, { env, stdio: ["ignore", "pipe", "ignore"] });
    const exit = once(dev, "exit");
    let output = "";
    for await (const text of dev.stdout) if ((output += String(text)).includes("Ctrl-C")) break;
    const nodes = harness.nodes(3);
    for (const node of nodes) expect(output).to.include(`http://${node.client}`);
    expect((await sendRequest(nodes[0]!, "k", { method: "PUT", body: "x" })).status).to.equal(204);
    expect((await sendRequest(nodes[2]!, "k")).body).to.equal("x");
    // Uses http.get because fetch overrides the Host header.
    const request = http.get(`http://${nodes[0]!.client}/v1/ring`, { headers: { Host: "evil.example" } });
    const [response] = (await once(request, "response")) as [http.IncomingMessage];
    response.resume();
    expect(response.statusCode).to.equal(421);
    const pids = nodes.map(pidOf);
    dev.kill("SIGINT");
    expect(await exit).to.deep.equal([0, null]);
    for (const pid of pids) expect(hasExited(pid)).to.equal(true);
  });
});
