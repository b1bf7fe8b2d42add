import path from "node:path";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

describe("cluster: a document", () => {
  const harness = useSharedCluster();
  const restored = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const connect = (endpoints: string[]): DynamoClient => new DynamoClient({ endpoints, timeoutMs: 20_000 });
  const client = connect(nodes.map((node) => node.client));
  const run = (...args: string[]): Promise<CommandRun> => harness.cli(4, args);

  after(async () => {
    client.close();
    await restored.remove();
  });

  it("survives a backup and a restore, also over its later self", async () => {
    const cart = client.document("saved.doc", "cart", { ttlSeconds: 3_600 });
    await cart.add("tags", ["a", "b"]);
    await cart.set("steps", ["mix", "bake"]);
    for (let i = 0; i < 20; i++) await cart.increment(["items", "milk"]);
    await client.document("saved.doc", "emptied").set("a", 1);
    await client.document("saved.doc", "emptied").unset("a");
    const { expires } = (await client.get("saved.doc", "cart")).current!;
    const location = path.join(restored.directory, "backups");
    const { signedBy } = JSON.parse(
      expectCode(await run("backup", "--to", location, "-o", "json"), 0).out,
    ) as { signedBy: string };
    const restore = ["restore", "--from", location, "--signed-by", signedBy, "--bucket", "saved.doc"];
    await cart.increment(["items", "milk"], 100);
    expectCode(await run(...restore, "--replace"), 0);
    expectCode(await restored.up("--nodes", "1"), 0);
    expectCode(await restored.cli(1, restore), 0);
    const fresh = connect([restored.nodes(1)[0]!.client]);
    try {
      for (const each of [client, fresh]) {
        const operations = [
          { op: "increment", path: ["items", "milk"] },
          { op: "remove", path: "tags", members: ["a"] },
        ] as const;
        expect(await each.document("saved.doc", "cart").apply(operations)).to.deep.equal({
          items: { milk: 21 },
          steps: ["mix", "bake"],
          tags: ["b"],
        });
        expect((await each.get("saved.doc", "cart")).current!.expires).to.deep.equal(expires);
        expect((await each.get("saved.doc", "emptied")).exists).to.equal(false);
      }
    } finally {
      fresh.close();
    }
  });
});
