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

  interface Options {
    readonly body?: unknown;
    readonly headers?: Record<string, string>;
    readonly node?: number;
  }

  /** `limits` are the expiry and the end of the maximum age, and `context` is a request header. */
  async function send(method: string, target: string, { body, headers, node = 0 }: Options = {}) {
    const response = await fetch(`http://${nodes[node % nodes.length]!.client}/v1/${target}`, {
      method,
      headers: { "Content-Type": "application/json", ...headers },
      ...(body !== undefined && { body: JSON.stringify(body) }),
    });
    const text = await response.text();
    const timeOf = (name: string): number => Date.parse(response.headers.get(name) ?? "");
    const context = response.headers.get("X-Dynamo-Context");
    return {
      status: response.status,
      headers: response.headers,
      json: text === "" ? undefined : (JSON.parse(text) as unknown),
      context: context === null ? {} : { "X-Dynamo-Context": context },
      limits: [timeOf("X-Dynamo-Expires"), timeOf("X-Dynamo-Renewable-Until")] as const,
    };
  }

  async function update(target: string, operations: object[], options: Options = {}) {
    const response = await send("POST", target, { ...options, body: { operations } });
    expect(response.status, JSON.stringify(response.json)).to.equal(200);
    return response;
  }

  const attempt = (id: string, n: number) => ({ "X-Dynamo-Request-Id": id, "X-Dynamo-Attempt": String(n) });

  before(async () => {
    expectCode(
      await run(
        "bucket",
        "set",
        "logins",
        "--ttl",
        "30m",
        "--max-age",
        "12h",
        "--conflicts",
        "last-write-wins",
      ),
      0,
    );
    expectCode(await run("bucket", "set", "latest", "--conflicts", "last-write-wins"), 0);
  });
  after(async () => {
    client.close();
    await restored.remove();
  });

  it("responds to an update as to a get, and with 204 if nothing is left", async () => {
    const updated = await update("kv/carts/http?ttl_s=600", [{ op: "increment", path: ["milk"], by: 2 }]);
    const read = await send("GET", "kv/carts/http", { node: 1 });
    expect([updated.json, read.json]).to.deep.equal([{ milk: 2 }, { milk: 2 }]);
    expect(read.headers.get("Content-Type")).to.equal("application/vnd.dynamokv.document+json");
    for (const name of ["Content-Type", "ETag", "X-Dynamo-Context", "X-Dynamo-Expires"])
      expect(updated.headers.get(name), name).to.equal(read.headers.get(name)!);
    expect(
      (await send("POST", "kv/carts/http", { body: { operations: [{ op: "unset", path: ["milk"] }] } }))
        .status,
    ).to.equal(204);
    expect((await client.get("carts", "http")).exists).to.equal(false);
  });

  it("applies a request once if it is sent to all nodes at the same time", async () => {
    const sent = nodes.map((_, node) =>
      update("kv/carts/once?w=3", [{ op: "increment", path: [] }], {
        headers: attempt("same", node + 1),
        node,
      }),
    );
    for (const { json } of await Promise.all(sent)) expect(json).to.equal(1);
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

  const places = {
    "a key": (name: string) => `kv/carts/${name}`,
    "a key in a last-write-wins bucket": (name: string) => `kv/latest/${name}`,
    "an item": (name: string) => `items/carts/ada/${name}`,
    "an item in a last-write-wins bucket": (name: string) => `items/latest/ada/${name}`,
  };
  for (const [place, at] of Object.entries(places))
    describe(`puts, retries and expiry of ${place}`, () => {
      const RACES = 10;
      const count = (name = "views", by = 1) => ({ op: "increment", path: [name], by });

      it("keeps both a put and a concurrent update", async () => {
        for (let i = 0; i < RACES; i++) {
          const key = at(`race-${i}`);
          await update(key, [{ op: "set", path: [], value: { user: 7, lang: "en" } }]);
          const { context } = await send("GET", key);
          await Promise.all([
            send("PUT", key, { body: { user: 7, lang: "fr" }, headers: context, node: 1 }),
            update(key, [count()], { node: 2 }),
          ]);
          expect((await send("GET", key)).json).to.deep.equal({ user: 7, lang: "fr", views: 1 });
        }
      });

      it("does not undo an update with the retry of a put or a delete", async () => {
        const key = at("order");
        const paid = [{ op: "set", path: ["status"], value: "paid" }];
        for (const method of ["PUT", "DELETE"]) {
          const body = method === "PUT" ? { status: "open" } : undefined;
          await send(method, key, { body, headers: attempt(method, 1) });
          await update(key, paid);
          for (const n of [2, 3])
            expect((await send(method, key, { body, headers: attempt(method, n), node: n })).status).to.equal(
              204,
            );
          expect((await send("GET", key)).json).to.deep.equal({ status: "paid" });
        }
      });

      it("refuses the retry of a put that another put may have replaced", async () => {
        const key = at("replaced");
        const { context } = await send("PUT", key, { body: { status: "open" }, headers: attempt("a", 1) });
        await send("PUT", key, { body: { status: "paid" }, headers: context });
        await update(key, [count()]);
        const retry = await send("PUT", key, { body: { status: "open" }, headers: attempt("a", 2) });
        expect(retry.json).to.nested.include({ "error.code": "outcome_unknown" });
        expect((await send("GET", key)).json).to.deep.equal({ status: "paid", views: 1 });
      });

      it("does not undo an update with the retry of a delete that found nothing", async () => {
        const key = at("missed");
        await send("DELETE", key, { headers: attempt("a", 1) });
        await update(key, [count()]);
        await send("DELETE", key, { headers: attempt("a", 2) });
        expect((await send("GET", key)).json).to.deep.equal({ views: 1 });
      });

      it("executes the retry of a put whose first attempt cannot have arrived", async () => {
        const key = at("lost");
        const { context } = await update(key, [count()]);
        await send("PUT", key, { body: { a: 1 }, headers: context });
        const retry = await send("PUT", key, { body: { b: 1 }, headers: { ...context, ...attempt("b", 3) } });
        expect(retry.status).to.equal(204);
      });

      for (const [width, others] of [
        [20, 30],
        [1, 200],
      ] as const)
        it(`refuses a retry after ${others} other updates of ${width} counters, but not a later one`, async () => {
          const key = at(`window-${width}`);
          const operations = Array.from({ length: width }, (_, i) => count(`n${i}`));
          const stamp = { "X-Dynamo-First-Sent-Ms": String(Date.now()) };
          await update(key, operations, { headers: { ...attempt("a", 1), ...stamp } });
          await Promise.all(Array.from({ length: others }, () => update(key, operations)));
          for (const headers of [attempt("a", 2), { ...attempt("a", 2), ...stamp }]) {
            const retry = await send("POST", key, { body: { operations }, headers });
            expect(retry.status).to.equal(409);
            expect(retry.json).to.nested.include({
              "error.code": "outcome_unknown",
              "error.maybeApplied": true,
            });
          }
          const later = { ...attempt("b", 2), "X-Dynamo-First-Sent-Ms": String(Date.now() + 100) };
          expect((await update(key, operations, { headers: later })).json).to.include({ n0: others + 2 });
        });

      it("keeps a renewal that races with an update, also with the one that converts the value", async () => {
        for (let i = 0; i < 2 * RACES; i++) {
          const key = at(`renewed-${i}`);
          const created = `${key}?ttl_s=60&max_age_s=86400`;
          await (i % 2 === 0 ? update(created, [count()]) : send("PUT", created, { body: { user: 7 } }));
          const [renewal] = await Promise.all([
            send("PATCH", `${key}?ttl_s=3600`, { node: 1 }),
            update(key, [count()], { node: 2 }),
          ]);
          expect(renewal.status).to.equal(204);
          expect((await send("GET", key)).limits[0]).to.be.at.least(renewal.limits[0]);
        }
      });

      it("returns arrays and empty objects as they were written", async () => {
        const address = { lines: ["Via Roma 1", "Apt 4", "00100 Rome"], notes: [] };
        expect(
          (await update(at("address"), [{ op: "set", path: ["address"], value: address }])).json,
        ).to.deep.equal({ address });
        const recipe = { steps: ["mix", "bake", "cool"], comments: [], options: {} };
        await send("PUT", at("recipe"), { body: recipe });
        expect((await update(at("recipe"), [count()])).json).to.deep.equal({ ...recipe, views: 1 });
      });

      it("keeps the increments that follow the read of a delete, or refuses the delete", async () => {
        const key = at("checkout");
        for (let i = 0; i < 16; i++) await update(key, [count("milk", i < 9 ? 1 : -1)]);
        const read = await send("GET", key);
        expect(read.json).to.deep.equal({ milk: 2 });
        await update(key, [count("milk", 5)]);
        expect((await send("DELETE", key, { headers: read.context, node: 1 })).status).to.equal(204);
        expect((await send("GET", key)).json).to.deep.equal({ milk: 5 });
        for (let i = 0; i < 20; i++) await update(key, [count("milk")]);
        const { context } = await send("GET", key);
        await Promise.all(Array.from({ length: 300 }, () => update(key, [count("milk")])));
        expect((await send("DELETE", key, { headers: context })).json).to.nested.include({
          "error.code": "context_outdated",
        });
        expect((await send("GET", key)).json).to.deep.equal({ milk: 325 });
      });
    });

  describe("in a bucket of sessions", () => {
    const views = [{ op: "increment", path: ["views"] }];

    it("changes only the limits that an update names", async () => {
      const key = "kv/logins/limited";
      await send("PUT", `${key}?ttl_s=60&max_age_s=120`, { body: { user: 7 } });
      const { limits } = await send("GET", key);
      for (const query of ["", "?ttl_s=600&keep_ttl=true"])
        expect((await update(key + query, views)).limits).to.deep.equal(limits);
      const restarted = (await update(`${key}?ttl_s=90`, views)).limits;
      expect(restarted[0]).to.be.above(limits[0]);
      expect(restarted[1]).to.equal(Math.max(limits[1], restarted[0]));
      const extended = (await update(`${key}?max_age_s=3600`, views)).limits;
      expect(extended[0]).to.equal(restarted[0]);
      expect(extended[1]).to.be.above(restarted[1]);
    });

    it("gives a new document the request's TTL and the bucket's maximum age", async () => {
      const [expiresMs, renewableUntilMs] = (await update("kv/logins/new?ttl_s=60&keep_ttl=true", views))
        .limits;
      expect(renewableUntilMs - expiresMs).to.equal((12 * 3_600 - 60) * 1_000);
    });

    it("does not revive a session after a logout", async () => {
      const key = "kv/logins/ended";
      const { context } = await send("PUT", key, { body: { user: 7 } });
      await update(`${key}?if_exists=true`, views, { headers: context });
      await send("DELETE", key);
      for (const [query, headers] of [
        ["", context],
        ["?if_exists=true", {}],
      ] as const)
        expect((await send("POST", key + query, { body: { operations: views }, headers })).status).to.equal(
          404,
        );
      const miss = await send("GET", key);
      expect(miss.status).to.equal(404);
      expect((await update(key, views, { headers: miss.context })).json).to.deep.equal({ views: 1 });
    });
  });

  it("refuses a stamp that is far from cluster time, and tells the time", async () => {
    const body = { operations: [{ op: "increment", path: [] }] };
    for (const offsetMs of [-3_600_000, 3_600_000]) {
      const headers = { "X-Dynamo-First-Sent-Ms": String(Date.now() + offsetMs) };
      const refused = await send("POST", "kv/carts/stamped", { body, headers });
      expect(refused.json).to.nested.include({ "error.code": "stamp_refused", "error.maybeApplied": false });
      const corrected = { "X-Dynamo-First-Sent-Ms": refused.headers.get("X-Dynamo-Time-Ms")! };
      await update("kv/carts/stamped", body.operations, { headers: corrected });
    }
    expect((await send("GET", "kv/carts/stamped")).json).to.equal(2);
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
    await doc("set", "price", "1.0");
    expect((await client.get("carts", "cli")).text()).to.include('"price":1.0');
    expectCode(await run("doc", "unset", "carts", "cli", ""), 2);
    expectCode(await run("doc", "remove", "carts", "cli", "tags"), 2);
    expect(await doc("unset", "/")).to.equal("");
    expectCode(await run("doc", "increment", "carts", "cli", "n", "--if-exists"), 3);
  });

  it("survives a backup and a restore, also over its later self", async () => {
    const cart = client.document("saved", "cart", { ttlSeconds: 3_600 });
    await cart.add("tags", ["a", "b"]);
    await cart.set("steps", ["mix", "bake"]);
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
          steps: ["mix", "bake"],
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
