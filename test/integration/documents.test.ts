import { expect } from "chai";
import { DynamoClient, type DynamoError } from "../../client/client.ts";
import type { AdminReplica } from "../../common/api/replicas.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { attempt, type RequestParts, sendJson } from "../support/api/json-requests.ts";
import { type CommandRun, expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

/** Where documents meet the other features. The merge rules are tested in version/document.test.ts. */
describe("cluster: documents on four nodes", () => {
  const harness = useSharedCluster();
  const nodes = harness.nodes(4);
  const connect = (endpoints: string[]): DynamoClient => new DynamoClient({ endpoints, timeoutMs: 20_000 });
  const client = connect(nodes.map((node) => node.client));
  const run = (...args: string[]): Promise<CommandRun> => harness.cli(4, args);

  type Options = RequestParts & { readonly node?: number };

  function send(method: string, target: string, { node = 0, ...parts }: Options = {}) {
    return sendJson(nodes[node % nodes.length]!, method, target, parts);
  }

  async function update(target: string, operations: object[], options: Options = {}) {
    const response = await send("POST", target, { ...options, body: { operations } });
    expect(response.status, JSON.stringify(response.json)).to.equal(200);
    return response;
  }

  before(async () => {
    expectCode(await run("bucket", "set", "logins.doc", "--ttl", "30m", "--max-age", "12h"), 0);
  });
  after(() => client.close());

  it("responds to an update as to a get, and with 204 if nothing is left", async () => {
    const updated = await update("kv/carts.doc/http?ttl_s=600", [{ op: "increment", path: ["milk"], by: 2 }]);
    const read = await send("GET", "kv/carts.doc/http", { node: 1 });
    expect([updated.json, read.json]).to.deep.equal([{ milk: 2 }, { milk: 2 }]);
    expect(read.headers.get("Content-Type")).to.equal("application/vnd.dynamokv.document+json");
    for (const name of ["Content-Type", "ETag", "X-Dynamo-Expires"])
      expect(updated.headers.get(name), name).to.equal(read.headers.get(name)!);
    expect(
      (await send("POST", "kv/carts.doc/http", { body: { operations: [{ op: "unset", path: ["milk"] }] } }))
        .status,
    ).to.equal(204);
    expect((await client.get("carts.doc", "http")).exists).to.equal(false);
  });

  it("applies a request once if it is sent to all nodes at the same time", async () => {
    const sent = nodes.map((_, node) =>
      update("kv/carts.doc/once?w=3", [{ op: "increment", path: [] }], {
        headers: attempt("same", node + 1),
        node,
      }),
    );
    for (const { json } of await Promise.all(sent)) expect(json).to.equal(1);
    expect(await client.document("carts.doc", "once").increment([])).to.equal(2);
  });

  it("counts 300 concurrent increments of a document that was put", async () => {
    const counter = client.document("counts.doc", "hot");
    await counter.put({ n: 1_000, name: "hot" });
    await Promise.all(Array.from({ length: 300 }, () => counter.increment("n")));
    expect(await counter.get()).to.deep.equal({ n: 1_300, name: "hot" });
    await counter.delete();
    expect(await counter.increment("n")).to.deep.equal({ n: 1 });
  });

  it("changes nothing if one operation is rejected", async () => {
    const cart = client.document("carts.doc", "rejected");
    await cart.set("name", "Ada");
    const operations = ["milk", "name"].map((name) => ({ op: "increment", path: name }) as const);
    expect(await cart.apply(operations).catch((error: DynamoError) => error)).to.include({
      status: 409,
      code: "wrong_type",
      maybeApplied: false,
    });
    expect(await cart.get()).to.deep.equal({ name: "Ada" });
  });

  it("keeps and renews the expiry, and removes it only by a put", async () => {
    const expires = async (key: string) => (await client.get("carts.doc", key)).current!.expires?.getTime();
    const cart = client.document("carts.doc", "renewed");
    await cart.increment("a", 1, { ttlSeconds: 600, maxAgeSeconds: 6_000 });
    const renewed = await client.renew("carts.doc", "renewed", { ttlSeconds: 1_200 });
    await cart.increment("a");
    expect(await expires("renewed")).to.equal(renewed!.getTime());
    await cart.increment("a", 1, { ttlSeconds: 0 });
    expect(await expires("renewed")).to.equal(
      (await client.get("carts.doc", "renewed")).current!.renewableUntil!.getTime(),
    );
    await cart.put({ a: 1 });
    expect(await expires("renewed")).to.equal(undefined);
  });

  const places = {
    "a key": (name: string) => `kv/carts.doc/${name}`,
    "an item": (name: string) => `items/carts.doc/ada/${name}`,
  };
  for (const [place, at] of Object.entries(places))
    describe(`puts, retries and expiry of ${place}`, () => {
      const RACES = 10;
      const count = (name = "views", by = 1) => ({ op: "increment", path: [name], by });

      it("replaces a whole document with one of two concurrent puts", async () => {
        const bodies = [
          { user: 7, lang: "fr" },
          { user: 8, theme: "dark" },
        ];
        for (let i = 0; i < RACES; i++) {
          const key = at(`race-${i}`);
          await update(key, [count()]);
          await Promise.all(bodies.map((body, node) => send("PUT", key, { body, node })));
          expect(bodies).to.deep.include((await send("GET", key)).json);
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

      it("does not repeat a put that another put has replaced", async () => {
        const key = at("replaced");
        await send("PUT", key, { body: { status: "open" }, headers: attempt("a", 1) });
        await send("PUT", key, { body: { status: "paid" } });
        await update(key, [count()]);
        const retry = await send("PUT", key, { body: { status: "open" }, headers: attempt("a", 2) });
        expect(retry.status).to.equal(204);
        expect((await send("GET", key)).json).to.deep.equal({ status: "paid", views: 1 });
      });

      it("does not undo an update with the retry of a delete that found nothing", async () => {
        const key = at("missed");
        await send("DELETE", key, { headers: attempt("a", 1) });
        await update(key, [count()]);
        await send("DELETE", key, { headers: attempt("a", 2) });
        expect((await send("GET", key)).json).to.deep.equal({ views: 1 });
      });

      it("executes the retry of a put whose first attempt has not arrived", async () => {
        const key = at("lost");
        await update(key, [count()]);
        await send("PUT", key, { body: { b: 1 }, headers: attempt("b", 3) });
        expect((await send("GET", key)).json).to.deep.equal({ b: 1 });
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

      it("keeps a renewal that races with an update", async () => {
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

      it("keeps the increments that follow the read of a checkout", async () => {
        const key = at("checkout");
        await update(key, [count("milk", 2), count("tea")]);
        expect((await send("GET", key)).json).to.deep.equal({ milk: 2, tea: 1 });
        const checkout = [count("milk", 2), count("tea")].map((each) => ({ ...each, op: "take" }));
        const increments = Array.from({ length: 100 }, (_, node) => update(key, [count("milk")], { node }));
        await Promise.all([...increments, send("POST", key, { body: { operations: checkout }, node: 1 })]);
        expect((await send("GET", key)).json).to.deep.equal({ milk: 100 });
      });
    });

  describe("in a bucket of sessions", () => {
    const views = [{ op: "increment", path: ["views"] }];

    it("lets an update extend the expiry up to the maximum age, and change nothing else", async () => {
      const key = "kv/logins.doc/limited";
      await send("PUT", `${key}?ttl_s=600&max_age_s=3600`, { body: { user: 7 } });
      const { limits } = await send("GET", key);
      for (const query of ["", "?ttl_s=1", "?ttl_s=1&max_age_s=86400"])
        expect((await update(key + query, views)).limits).to.deep.equal(limits);
      const extended = (await update(`${key}?ttl_s=1200`, views)).limits;
      expect(extended[0]).to.be.above(limits[0]).and.below(limits[1]);
      expect((await update(`${key}?ttl_s=86400`, views)).limits).to.deep.equal([limits[1], limits[1]]);
    });

    it("gives a new document the request's TTL and the bucket's maximum age", async () => {
      const [expiresMs, renewableUntilMs] = (await update("kv/logins.doc/new?ttl_s=60", views)).limits;
      expect(renewableUntilMs - expiresMs).to.equal((12 * 3_600 - 60) * 1_000);
    });

    it("does not revive a session after a logout", async () => {
      const key = "kv/logins.doc/ended";
      const visit = (node: number) =>
        send("POST", `${key}?if_exists=true`, { body: { operations: views }, node });
      for (let i = 0; i < 10; i++) {
        await send("PUT", key, { body: { user: 7 } });
        expect((await visit(i)).json).to.deep.equal({ user: 7, views: 1 });
        await Promise.all([...nodes.map((_, node) => visit(node)), send("DELETE", key, { node: i })]);
        expect([(await visit(i)).status, (await send("GET", key)).status]).to.deep.equal([404, 404]);
      }
      expect((await update(key, views)).json).to.deep.equal({ views: 1 });
    });
  });

  it("refuses a stamp that is far from cluster time, and tells the time", async () => {
    const body = { operations: [{ op: "increment", path: [] }] };
    for (const offsetMs of [-3_600_000, 3_600_000]) {
      const headers = { "X-Dynamo-First-Sent-Ms": String(Date.now() + offsetMs) };
      const refused = await send("POST", "kv/carts.doc/stamped", { body, headers });
      expect(refused.json).to.nested.include({ "error.code": "stamp_refused", "error.maybeApplied": false });
      const corrected = { "X-Dynamo-First-Sent-Ms": refused.headers.get("X-Dynamo-Time-Ms")! };
      await update("kv/carts.doc/stamped", body.operations, { headers: corrected });
    }
    expect((await send("GET", "kv/carts.doc/stamped")).json).to.equal(2);
  });

  it("lists, reads and deletes items that are documents, but not emptied ones", async () => {
    const items = client.items("orders.doc", "ada");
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
    const queue = client.items("approvals.doc", "queue");
    const sorts = Array.from({ length: 400 }, (_, i) => String(i).padStart(4, "0"));
    await Promise.all(sorts.map((sort) => queue.document(sort).add("waitingFor", ["ada"])));
    await Promise.all(sorts.map((sort) => queue.document(sort).remove("waitingFor", ["ada"])));
    const watch = queue.watchRange({ limit: 20 });
    expect((await watch.next()).value).to.deep.equal({ items: [], truncated: false });
    await queue.document("9999").add("waitingFor", ["bob"]);
    expect((await watch.next()).value?.items.map(({ sort }) => sort)).to.deep.equal(["9999"]);
  });

  it("wakes a watch when the document changes or is emptied", async () => {
    const cart = client.document("carts.doc", "watched");
    const changes = [() => cart.increment("n"), () => cart.increment("n"), () => cart.unset("n")];
    const seen: unknown[] = [];
    for await (const entry of client.watch("carts.doc", "watched")) {
      if (seen.push(entry.json()) > changes.length) break;
      await changes[seen.length - 1]!();
    }
    expect(seen).to.deep.equal([undefined, { n: 1 }, { n: 2 }, undefined]);
  });

  it("is changed by `dynamokv doc`, and shows its cells in the admin API", async () => {
    const doc = async (op: string, ...args: string[]) =>
      expectCode(await run("doc", op, "carts.doc", "cli", ...args, "--w", "3"), 0).out;
    await doc("increment", "items/a%2Fb", "-2");
    await doc("add", "tags", "x", "y");
    await doc("remove", "tags", "x");
    expect(await doc("set", "city", '"Rome"')).to.equal('{"city":"Rome","items":{"a/b":-2},"tags":["y"]}\n');
    const { owners } = await fetchAdmin<{ owners: { id: string }[] }>(
      nodes[0]!,
      "preference-list/carts.doc/cli",
    );
    const { cells } = await fetchAdmin<AdminReplica>(
      nodes[0]!,
      `replica/carts.doc/cli?node=${owners[0]!.id}`,
    );
    // An update that has failed over to a second coordinator leaves a cell for each execution.
    expect(cells).to.be.at.least(3);
    const exact = '{"id":9007199254740993,"price":1.0}';
    expect(await doc("set", "order", exact)).to.include(exact);
    expectCode(await run("doc", "unset", "carts.doc", "cli", ""), 2);
    expectCode(await run("doc", "remove", "carts.doc", "cli", "tags"), 2);
    expect(await doc("unset", "/")).to.equal("");
    expectCode(await run("doc", "increment", "carts.doc", "cli", "n", "--if-exists"), 3);
  });
});
