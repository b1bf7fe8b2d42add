import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient, type DynamoError } from "../../client/client.ts";
import type { AdminReplica } from "../../common/api/replicas.ts";
import { fetchAdmin } from "./fetch-admin.ts";
import { type CommandRun, expectCode, LocalClusterHarness } from "./local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

/** Where documents meet the other features. The merge rules are tested in version/document.test.ts. */
describe("cluster: documents on four nodes", () => {
  const harness = useSharedCluster();
  const restored = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const connect = (endpoints: string[]): DynamoClient => new DynamoClient({ endpoints, timeoutMs: 20_000 });
  const client = connect(nodes.map((node) => node.client));
  const run = (...args: string[]): Promise<CommandRun> => harness.cli(4, args);

  function post(target: string, operations: object[], headers = {}, node = nodes[0]!): Promise<Response> {
    const url = `http://${node.client}/v1/kv/${target}`;
    return fetch(url, { method: "POST", headers, body: JSON.stringify({ operations }) });
  }

  before(async () => {
    expectCode(await run("bucket", "set", "latest", "--conflicts", "last-write-wins"), 0);
  });
  after(async () => {
    client.close();
    await restored.remove();
  });

  it("responds to an update as to a get, and with 204 if nothing is left", async () => {
    const updated = await post("carts/http?ttl_s=600", [{ op: "increment", path: ["milk"], by: 2 }]);
    const read = await fetch(`http://${nodes[1]!.client}/v1/kv/carts/http`);
    expect([await updated.text(), await read.text()]).to.deep.equal(['{"milk":2}', '{"milk":2}']);
    expect(read.headers.get("Content-Type")).to.equal("application/vnd.dynamokv.document+json");
    for (const name of ["Content-Type", "ETag", "X-Dynamo-Context", "X-Dynamo-Expires"])
      expect(updated.headers.get(name), name).to.equal(read.headers.get(name)!);
    expect((await post("carts/http", [{ op: "unset", path: ["milk"] }])).status).to.equal(204);
    expect((await client.get("carts", "http")).exists).to.equal(false);
  });

  it("applies a request once if it is sent to all nodes at the same time", async () => {
    const send = (node: (typeof nodes)[number], i: number): Promise<Response> =>
      post(
        "carts/once?w=3",
        [{ op: "increment", path: [] }],
        { "X-Dynamo-Request-Id": "same", "X-Dynamo-Attempt": String(i + 1) },
        node,
      );
    for (const response of await Promise.all(nodes.map(send))) expect(await response.text()).to.equal("1");
    expect(await client.document("carts", "once").increment([])).to.equal(2);
  });

  for (const bucket of ["counts", "latest"])
    it(`counts 300 concurrent increments of a converted value in the bucket ${bucket}`, async () => {
      await client.putBlind(bucket, "hot", { n: 1_000, name: "hot" });
      const counter = client.document(bucket, "hot");
      await Promise.all(Array.from({ length: 300 }, () => counter.increment("n")));
      expect(await counter.get()).to.deep.equal({ n: 1_300, name: "hot" });
      await client.delete(bucket, "hot");
      expect(await counter.increment("n")).to.deep.equal({ n: 1 });
    });

  it("changes nothing if one operation is rejected", async () => {
    const cart = client.document("carts", "rejected");
    await cart.set("name", "Ada");
    const operations = ["milk", "name"].map((name) => ({ op: "increment", path: name }) as const);
    expect(await cart.apply(operations).catch((error: DynamoError) => error)).to.include({
      status: 409,
      code: "wrong_type",
      maybeApplied: false,
    });
    expect(await cart.get()).to.deep.equal({ name: "Ada" });
  });

  it("keeps, renews and removes the expiry, and starts from nothing after it", async () => {
    const expires = async (key: string) => (await client.get("carts", key)).current!.expires?.getTime();
    const cart = client.document("carts", "renewed");
    await cart.increment("a", 1, { ttlSeconds: 600, maxAgeSeconds: 6_000 });
    const renewed = await client.renew("carts", "renewed", { ttlSeconds: 1_200 });
    await cart.increment("a");
    expect(await expires("renewed")).to.equal(renewed!.getTime());
    await cart.increment("a", 1, { ttlSeconds: 0 });
    expect(await expires("renewed")).to.equal(undefined);
    const short = client.document("carts", "short");
    await short.increment("old", 1, { ttlSeconds: 1 });
    while ((await short.get()) !== undefined) await sleep(100);
    expect(await short.increment("new")).to.deep.equal({ new: 1 });
  });

  it("lists, reads and deletes items that are documents, but not emptied ones", async () => {
    const items = client.items("orders", "ada");
    for (const sort of ["1", "2", "3"]) await items.document(sort).increment("n", Number(sort));
    await items.document("2").unset("n");
    const found: unknown[] = [];
    for await (const entry of items.range()) found.push(entry.json());
    for await (const sort of items.keys()) found.push(sort);
    expect(found).to.deep.equal([{ n: 1 }, { n: 3 }, "1", "3"]);
    expect(await items.deleteRange({ from: "1" })).to.equal(2);
    expect(await items.document("3").increment("n")).to.deep.equal({ n: 1 });
  });

  it("shows a range watch the item behind hundreds of emptied documents", async () => {
    const queue = client.items("approvals", "queue");
    const sorts = Array.from({ length: 400 }, (_, i) => String(i).padStart(4, "0"));
    await Promise.all(sorts.map((sort) => queue.document(sort).add("waitingFor", ["ada"])));
    await Promise.all(sorts.map((sort) => queue.document(sort).remove("waitingFor", ["ada"])));
    const watch = queue.watchRange({ limit: 20 });
    expect((await watch.next()).value).to.deep.equal({ items: [], truncated: false });
    await queue.putBlind("9999", "new");
    expect((await watch.next()).value?.items.map(({ sort }) => sort)).to.deep.equal(["9999"]);
  });

  it("wakes a watch when the document changes or is emptied", async () => {
    const cart = client.document("carts", "watched");
    const changes = [() => cart.increment("n"), () => cart.increment("n"), () => cart.unset("n")];
    const seen: unknown[] = [];
    for await (const entry of client.watch("carts", "watched")) {
      if (seen.push(entry.json()) > changes.length) break;
      await changes[seen.length - 1]!();
    }
    expect(seen).to.deep.equal([undefined, { n: 1 }, { n: 2 }, undefined]);
  });

  it("is changed by `dynamokv doc`, and shows its cells in the admin API", async () => {
    const doc = async (op: string, ...args: string[]) =>
      expectCode(await run("doc", op, "carts", "cli", ...args, "--w", "3"), 0).out;
    await doc("increment", "items/a%2Fb", "-2");
    await doc("add", "tags", "x", "y");
    await doc("remove", "tags", "x");
    expect(await doc("set", "city", '"Rome"')).to.equal('{"city":"Rome","items":{"a/b":-2},"tags":["y"]}\n');
    const { owners } = await fetchAdmin<{ owners: { id: string }[] }>(nodes[0]!, "preference-list/carts/cli");
    const { cells } = await fetchAdmin<AdminReplica>(nodes[0]!, `replica/carts/cli?node=${owners[0]!.id}`);
    // An update that has failed over to a second coordinator leaves a cell for each execution.
    expect(cells).to.be.at.least(3);
    expectCode(await run("doc", "unset", "carts", "cli", ""), 2);
    expectCode(await run("doc", "remove", "carts", "cli", "tags"), 2);
    expect(await doc("unset", "/")).to.equal("");
  });

  it("survives a backup and a restore, also over its later self", async () => {
    const cart = client.document("saved", "cart", { ttlSeconds: 3_600 });
    await cart.add("tags", ["a", "b"]);
    for (let i = 0; i < 20; i++) await cart.increment(["items", "milk"]);
    await client.document("saved", "emptied").set("a", 1);
    await client.document("saved", "emptied").unset("a");
    const { expires } = (await client.get("saved", "cart")).current!;
    const location = path.join(restored.directory, "backups");
    const { signedBy } = JSON.parse(
      expectCode(await run("backup", "--to", location, "-o", "json"), 0).out,
    ) as { signedBy: string };
    const restore = ["restore", "--from", location, "--signed-by", signedBy, "--bucket", "saved"];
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
        expect(await each.document("saved", "cart").apply(operations)).to.deep.equal({
          items: { milk: 21 },
          tags: ["b"],
        });
        expect((await each.get("saved", "cart")).current!.expires).to.deep.equal(expires);
        expect((await each.get("saved", "emptied")).exists).to.equal(false);
      }
    } finally {
      fresh.close();
    }
  });
});
