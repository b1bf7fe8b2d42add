import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { LocalNode } from "../../cli/local/layout.ts";
import { AdminClient } from "../../client/admin.ts";
import { DynamoClient } from "../../client/client.ts";
import type { DynamoError } from "../../client/errors.ts";
import type { AdminMembers } from "../../common/api/admin.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { untilStatus, statusAt } from "../support/real/local-nodes.ts";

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
  const user = (...args: string[]): Promise<CommandRun> => harness.cli(1, ["user", ...args]);

  it("a user has the same permissions on every node, and disabling anonymous access applies everywhere", async () => {
    const as = `shop:${password}`;
    await untilStatus(nodes, 404, as);
    expect(await statusAt(second, { method: "PUT", as })).to.equal(204);
    expect(await statusAt(third, { as })).to.equal(200);
    expect(await statusAt(third, { method: "PUT", bucket: "prices", as })).to.equal(403);
    expect(await statusAt(third, { bucket: "other", as })).to.equal(403);
    expect(await statusAt(third)).to.equal(200);
    expectCode(await user("anonymous", "none"), 0);
    await untilStatus(nodes, 401);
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
    await client.put("carts-1", "bound", "node");
    expect((await client.get("carts-1", "bound")).text()).to.equal("node");
    client.close();
  });
});
