import { appendFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import type { DynamoError } from "../../client/errors.ts";
import type { AdminMembers } from "../../common/api/admin.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";

/** How long an ACL change may take to propagate to all reachable nodes. */
const PROPAGATION_MS = 60_000;

describe("cluster: users on three nodes", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];
  let password = "";

  before(async () => {
    expectCode(await harness.up(), 0);
    const { out } = expectCode(await user("add", "shop", "--write", "carts-*", "--read", "prices"), 0);
    password = /PASSWORD=(\S{43})\n$/.exec(out)![1]!;
  });
  after(() => harness.remove());

  /** Runs a `user` command against the first node only. */
  const user = (...args: string[]): Promise<CommandRun> => harness.command(1, ["user", ...args]);

  async function statusAt(
    { client }: LocalNode,
    { method = "GET", bucket = "carts-1", as = "" }: { method?: string; bucket?: string; as?: string } = {},
  ): Promise<number> {
    const headers: Record<string, string> =
      as === "" ? {} : { Authorization: `Basic ${Buffer.from(as).toString("base64")}` };
    const body = method === "PUT" ? "v" : null;
    const response = await fetch(`http://${client}/v1/kv/${bucket}/a`, { method, headers, body });
    await response.arrayBuffer();
    return response.status;
  }

  /** Polls each node until it responds with `expected`, and fails after `PROPAGATION_MS`. */
  async function expectEventually(targets: readonly LocalNode[], expected: number, as = ""): Promise<void> {
    const deadlineMs = performance.now() + PROPAGATION_MS;
    for (const node of targets) {
      let status = await statusAt(node, { as });
      while (status !== expected && performance.now() < deadlineMs) status = await statusAt(node, { as });
      expect(status, node.name).to.equal(expected);
    }
  }

  it("a user has the same permissions on every node, and disabling anonymous access applies everywhere", async () => {
    const as = `shop:${password}`;
    await expectEventually(nodes, 404, as);
    expect(await statusAt(second, { method: "PUT", as })).to.equal(204);
    expect(await statusAt(third, { as })).to.equal(200);
    expect(await statusAt(third, { method: "PUT", bucket: "prices", as })).to.equal(403);
    expect(await statusAt(third, { bucket: "other", as })).to.equal(403);
    expect(await statusAt(third)).to.equal(200);
    expectCode(await user("anonymous", "none"), 0);
    await expectEventually(nodes, 401);
  });

  it("a user can inspect the replicas of its own buckets on the admin port, as `import` does", async () => {
    const { members } = (await (
      await fetch(`http://${first.admin}/admin/v1/members`)
    ).json()) as AdminMembers;
    const inspect = async (bucket: string, credentials: object): Promise<unknown> => {
      const admin = new AdminClient({
        endpoint: `http://${first.admin}`,
        credentials: () => credentials,
        timeoutMs: 30_000,
      });
      return admin
        .replica(members[0]!.id, bucket, "absent")
        .catch((error: unknown) => (error as DynamoError).code)
        .finally(() => admin.close());
    };
    expect(await inspect("carts-1", {})).to.equal("unauthorized");
    expect(await inspect("carts-1", { user: "shop", password })).to.equal("no_replica");
    expect(await inspect("other", { user: "shop", password })).to.equal("forbidden");
  });

  it("the client reads the endpoint and credentials from a service binding", async () => {
    const root = path.join(harness.directory, "bindings");
    const files = {
      type: "dynamokv",
      uri: `http://${first.client}`,
      username: "shop",
      password: `${password}\n`,
    };
    mkdirSync(path.join(root, "demo"), { recursive: true });
    for (const [name, text] of Object.entries(files)) writeFileSync(path.join(root, "demo", name), text);
    process.env["SERVICE_BINDING_ROOT"] = root;
    const client = DynamoClient.fromBinding();
    delete process.env["SERVICE_BINDING_ROOT"];
    await client.update("carts-1", "bound", () => "node");
    expect((await client.get("carts-1", "bound")).text()).to.equal("node");
    client.close();
  });

  it("a node that was down while a user was removed rejects that user after it restarts", async () => {
    expectCode(await harness.local("stop", "node-3"), 0);
    const run = expectCode(await user("remove", "shop"), 0);
    expect(run.err).to.include("Not yet applied on node-3");
    expect(await statusAt(second, { as: `shop:${password}` })).to.equal(401);
    expectCode(await harness.up(), 0);
    await expectEventually(nodes, 401, `shop:${password}`);
    // The removal also survives a restart of all nodes.
    expectCode(await harness.local("down"), 0);
    expectCode(await harness.up(), 0);
    await expectEventually(nodes, 401);
  });

  const damages = { corrupt: (file: string) => appendFileSync(file, " "), missing: rmSync };
  for (const [name, damage] of Object.entries(damages))
    it(`a node whose ACL file is ${name} denies all clients, reports it, and recovers it from a peer`, async () => {
      expectCode(await harness.local("down"), 0);
      damage(path.join(third.dataDir, "access.json"));
      harness.startOne(third, nodes, {});
      const doctor = async (): Promise<string> => (await harness.command(3, ["doctor"])).out;
      let output = await doctor();
      while (!output.includes("node-3 denies all clients")) output = await doctor();
      expect(output).to.include("access.json");
      expect(await statusAt(third)).to.equal(401);
      expect((await fetch(`http://${third.admin}/readyz`)).status).to.equal(503);
      expect(readFileSync(path.join(harness.directory, "node-3", "log"), "utf8")).to.include(
        '"event":"acl_invalid"',
      );
      expectCode(await harness.up(), 0);
      do output = await doctor();
      while (output.includes("denies all clients"));
      expectCode(await harness.command(3, ["put", "carts-1", "b", "v"]), 0);
    });
});
