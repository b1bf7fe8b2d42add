import path from "node:path";
import { expect } from "chai";
import { expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

interface Body {
  readonly items: readonly {
    sort: string;
    context: string;
    siblings: { value?: string; expires?: string }[];
  }[];
  readonly next?: string;
  readonly error?: { readonly code: string };
}

/** Four nodes, so that each collection has a node that is not an owner. */
describe("cluster: items on four real nodes", () => {
  const harness = useSharedCluster();
  const nodes = harness.nodes(4);
  const run = async (...args: string[]): Promise<string> => expectCode(await harness.cli(4, args), 0).out;
  let requests = 0;

  /** Each request goes to the next node. */
  async function send(
    method: string,
    target: string,
    init: { body?: string; headers?: Record<string, string> } = {},
  ) {
    const response = await fetch(`http://${nodes[requests++ % 4]!.client}/v1/${target}`, { method, ...init });
    const text = await response.text();
    const body = (text.startsWith("{") ? JSON.parse(text) : {}) as Body;
    return { status: response.status, headers: response.headers, text, body };
  }

  async function fill(collection: string, sorts: readonly string[]): Promise<void> {
    for (const sort of sorts)
      expect((await send("PUT", `items/${collection}/${sort}`, { body: sort })).status).to.equal(204);
  }

  async function sortsOf(target: string): Promise<string[]> {
    return (await send("GET", `items/${target}`)).body.items.map(({ sort }) => sort);
  }

  it("are read in order and in pages from any node, with contexts that replace them", async () => {
    await fill("mail/ada", ["b", "%FF", "a%2Fb", "c"]);
    for (const _ of nodes) expect(await sortsOf("mail/ada")).to.deep.equal(["a%2Fb", "b", "c", "%FF"]);
    expect(await sortsOf("mail/ada?from=b&to=d&reverse=true")).to.deep.equal(["c", "b"]);
    const { body, headers } = await send("GET", "items/mail/ada?limit=1&values=false");
    expect(body.items[0]!.siblings[0]).to.not.have.property("value");
    expect(await sortsOf(`mail/ada?limit=2&after=${body.next}`)).to.deep.equal(["b", "c"]);

    const poll = () =>
      send("GET", "items/mail/ada?limit=1", { headers: { "If-None-Match": headers.get("etag")! } });
    expect((await poll()).status).to.equal(304);
    const context = { "X-Dynamo-Context": body.items[0]!.context };
    expect((await send("PUT", "items/mail/ada/b", { body: "x", headers: context })).status).to.equal(400);
    await send("PUT", "items/mail/ada/a%2Fb", { body: "new", headers: context });
    expect((await poll()).body.items[0]!.siblings.map(({ value }) => value)).to.deep.equal([btoa("new")]);
  });

  it("are independent of their key, and appear in scans but not in key listings", async () => {
    await fill("apart/k", ["1"]);
    await send("PUT", "kv/apart/k", { body: "plain" });
    const { records } = JSON.parse((await send("GET", "scan?bucket=apart")).text) as {
      records: { key: string; sort?: string }[];
    };
    expect(records.map(({ key, sort }) => [key, sort])).to.have.deep.members([
      ["k", undefined],
      ["k", "1"],
    ]);
    await send("DELETE", "kv/apart/k");
    expect(JSON.parse((await send("GET", "kv/apart")).text)).to.deep.include({ keys: [] });
    expect((await send("GET", "items/apart/k/1")).text).to.equal("1");
  });

  it("are written by a batch, and deleted by range one page at a time", async () => {
    const put = (sort: string) => ({ op: "put", bucket: "queue", key: "k", sort, value: "" });
    const batch = (operations: object[]) => send("POST", "batch", { body: JSON.stringify({ operations }) });
    expect((await batch([put("1"), put("1")])).body.error?.code).to.equal("duplicate_key");
    await batch(Array.from({ length: 50 }, (_, i) => put(String(10 + i))));
    const { body: first } = await send("DELETE", "items/queue/k?to=58&limit=3");
    expect(first).to.include({ deleted: 3 });
    const rest = await send("DELETE", `items/queue/k?to=58&after=${first.next}&timeout_ms=30000`);
    expect(rest.body).to.deep.equal({ deleted: 45 });
    expect(await sortsOf("queue/k")).to.deep.equal(["58", "59"]);
    expect((await send("DELETE", "items/queue/k?all=true")).body).to.deep.equal({ deleted: 2 });
    expect((await send("GET", "items/queue/k")).body).to.deep.equal({ items: [] });
  });

  it("are not deleted by a malformed request", async () => {
    await fill("safe/k", ["a"]);
    const codes = {
      "k/": "invalid_key",
      [`k/${"s".repeat(1_025)}`]: "invalid_key",
      "k/a/b": "not_found",
      "?all=true": "invalid_key",
      k: "invalid_query",
      "k?all=false": "invalid_query",
      "k?prefix=": "invalid_query",
      "k?from=&to=z": "invalid_query",
      "k?from=a&to=": "invalid_query",
      "k?from=a&to=a": "invalid_query",
      "k?all=true&prefix=a": "invalid_query",
      "k?all=true&reverse=true": "invalid_query",
      "k?all=true&limit=101": "invalid_query",
      "k?all=true&w=4": "invalid_quorum",
    };
    for (const [target, code] of Object.entries(codes))
      expect((await send("DELETE", `items/safe/${target}`)).body.error?.code, target).to.equal(code);
    const withContext = await send("DELETE", "items/safe/k?all=true", {
      headers: { "X-Dynamo-Context": "none" },
    });
    expect(withContext.body.error?.code).to.equal("invalid_context");
    expect((await send("PUT", "items/safe/k", { body: "v" })).status).to.equal(405);
    expect(await sortsOf("safe/k?prefix=")).to.deep.equal(["a"]);
  });

  it("are written, listed and deleted with the CLI, and survive export, import, backup and restore", async () => {
    const item = (sort: string): string[] => ["cli", "k", "--sort", sort];
    await run("put", "cli", "k", "plain");
    await run("put", ...item("a"), "one", "--ttl", "1h", "--max-age", "2h");
    await fill("cli/k", ["b%20c", "d"]);
    await send("PUT", "items/cli/k/d", { body: "sibling", headers: { "X-Dynamo-Context": "none" } });
    await run("renew", ...item("a"), "--ttl", "90m");
    expect(await run("get", ...item("a"))).to.equal("one");
    expect(await run("items", "cli", "k", "--reverse", "--limit", "2")).to.equal("d\nb c\n");
    expect(await run("bucket", "stats", "cli")).to.match(/^cli +values +1 +3 /m);
    const contents = async (): Promise<unknown[]> =>
      (await send("GET", "items/cli/k")).body.items.map(({ sort, siblings }) => [
        sort,
        // Siblings have no order.
        siblings.map(({ value, expires }) => `${value} ${expires}`).sort(),
      ]);
    const original = await contents();
    const [file, backups] = [
      path.join(harness.directory, "items.jsonl"),
      path.join(harness.directory, "items-backups"),
    ];
    await run("export", file, "--bucket", "cli");
    await run("backup", "create", "--to", backups);

    await run("delete", ...item("a"));
    expectCode(await harness.cli(4, ["items", "cli", "k", "--delete"]), 2);
    expect(await run("items", "cli", "k", "--delete", "--prefix", "b")).to.equal("deleted 1 items\n");
    expect(JSON.parse(await run("import", file, "-o", "json"))).to.include({
      stored: 0,
      same: 2,
      deleted: 2,
    });
    await run("import", file, "--replace");
    expect(await contents()).to.deep.equal(original);
    expect(JSON.parse(await run("items", "cli", "k", "--limit", "1", "-o", "json"))).to.nested.include({
      sort: "a",
      "siblings[0].text": "one",
    });

    await run("items", "cli", "k", "--delete", "--all");
    await run("restore", "--from", backups, "--bucket", "cli", "--replace");
    expect(await contents()).to.deep.equal(original);
    expect(await run("get", "cli", "k")).to.equal("plain");
  });

  it("follow the kind and the settings of their bucket", async () => {
    await run("bucket", "set", "newest.lww", "--ttl", "1h");
    const write = () =>
      send("PUT", "items/newest.lww/k/a", { body: "v", headers: { "X-Dynamo-Context": "none" } });
    for (let confirmed = 0; confirmed < nodes.length;)
      confirmed = (await write()).headers.has("x-dynamo-expires") ? confirmed + 1 : 0;
    const { siblings } = (await send("GET", "items/newest.lww/k")).body.items[0]!;
    expect(siblings.map(({ expires }) => typeof expires)).to.deep.equal(["string"]);
  });

  it("need the permissions of their bucket, and a range delete needs both", async () => {
    const out = await run("user", "add", "shop", "--write", "wishes", "--read", "prices");
    const headers = { Authorization: `Basic ${btoa(`shop:${/PASSWORD=(\S+)/.exec(out)![1]}`)}` };
    const status = async (method: string, target: string): Promise<number> => {
      for (;;) {
        const response = await send(method, `items/${target}`, { headers });
        // The user has not reached this node yet.
        if (response.status !== 401) return response.status;
      }
    };
    const statuses = async (bucket: string): Promise<number[]> => [
      await status("PUT", `${bucket}/k/a`),
      await status("GET", `${bucket}/k/b`),
      await status("GET", `${bucket}/k`),
      await status("DELETE", `${bucket}/k?all=true`),
    ];
    expect(await statuses("wishes")).to.deep.equal([204, 404, 200, 200]);
    expect(await statuses("prices")).to.deep.equal([403, 404, 200, 403]);
    expect(await statuses("other")).to.deep.equal([403, 403, 403, 403]);
  });
});
