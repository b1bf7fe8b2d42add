import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { DynamoClient, type DynamoClientOptions, NO_CHANGE } from "../../../client/client.ts";
import { DynamoError } from "../../../client/errors.ts";
import type { Untyped } from "../../../client/options.ts";
import {
  errorResponse,
  noValue,
  oneValue,
  type Script,
  ScriptedServer,
  severalValues,
  written,
} from "../../support/clients/scripted-server.ts";

const servers: ScriptedServer[] = [];
const clients: DynamoClient[] = [];

async function serve(script: Script): Promise<ScriptedServer> {
  const server = await ScriptedServer.start(script);
  servers.push(server);
  return server;
}

function connect(options: Omit<DynamoClientOptions, "endpoints">, ...to: ScriptedServer[]): DynamoClient {
  const client = new DynamoClient({
    endpoints: to.map((server) => server.endpoint),
    timeoutMs: 50_000,
    ...options,
  });
  clients.push(client);
  return client;
}

async function expectError(promise: Promise<unknown>): Promise<DynamoError> {
  try {
    await promise;
  } catch (error) {
    expect(error).to.be.instanceOf(DynamoError);
    return error as DynamoError;
  }
  throw new Error("expected the promise to reject");
}

const PLAIN = { atomic: false };

describe("DynamoClient", () => {
  afterEach(async () => {
    for (const client of clients.splice(0)) client.close();
    await Promise.all(servers.splice(0).map((server) => server.stop()));
  });

  it("stores the value of an entry as it was modified, and returns the stored one after NO_CHANGE", async () => {
    const server = await serve(({ method }) => (method === "GET" ? oneValue('{"n":1}') : written));
    const client = connect({}, server);
    const entry = await client.get("b", "k");
    entry.value.n = 2;
    await client.put(entry, entry.value);
    expect(server.requests[1]!.body.toString()).to.equal('{"n":2}');
    const unchanged = await client.update("b", "k", (value) => {
      value.n = 3;
      return NO_CHANGE;
    });
    expect(unchanged.value).to.deep.equal({ n: 1 });
  });

  it("names the remedy for a loop over a scan, a decrement, a Blob, and a proxy that removes ETags", async () => {
    const client: Untyped = connect({}, await serve(() => oneValue("1")));
    expect(() => client.scan("b")[Symbol.asyncIterator]()).to.throw("entries(bucket)");
    expect(() => client.document("b.doc", "k").decrement("n")).to.throw("use increment");
    expect((await expectError(client.put("b", "k", new Blob([])))).message).to.include("blob.bytes()");
    expect((await expectError(client.update("b", "k", () => 2))).message).to.include("proxy");
  });

  it("a view writes only the entries that belong to it", async () => {
    const client = connect({}, await serve(() => written));
    const plain = { bucket: "b", key: "k", context: "c" };
    const item = { ...plain, sort: "1" };
    await client.bucket(Buffer.from("b")).put(plain, "v");
    await client.bucket("b").put(item, "v");
    await client.items("b", "k").delete(item);
    for (const [view, target] of [
      [client.bucket("archive"), plain],
      [client.items("b", "archive"), item],
      [client.items("b", "k"), plain],
    ] as const)
      for (const call of [view.put(target, "v"), view.delete(target)].map(expectError))
        expect((await call).message).to.include("belongs to another");
  });

  it("names the right form of a lease with a function", async () => {
    const client: Untyped = connect({}, await serve(() => written));
    for (const call of [
      client.lease("b", "k", {}, () => {}),
      client.bucket("b").lease("k", {}, () => {}),
    ].map(expectError))
      expect((await call).message).to.include("release()");
  });

  it("a lease is kept if its TTL is longer than a timer can be", async () => {
    const grant = { status: 204, headers: { ETag: '"1"', "X-Dynamo-Fencing-Token": "1" } };
    const server = await serve((_, count) => (count === 1 ? grant : "no_response"));
    const lease = await connect({}, server).lease("b", "k", { ttlSeconds: 365 * 86_400 });
    await sleep(50);
    expect([lease.held, server.requests.length]).to.deep.equal([true, 1]);
  });

  it("a lease is lost after a suspend of the machine, during which only the wall clock advances", async () => {
    const server = await serve(() => ({
      status: 204,
      headers: { ETag: '"1"', "X-Dynamo-Fencing-Token": "1" },
    }));
    const lease = await connect({}, server).lease("b", "k", { ttlSeconds: 600 });
    expect(lease.held).to.equal(true);
    const { now } = Date;
    Date.now = () => now() + 600_000;
    const { lost } = lease;
    Date.now = now;
    expect(lost).to.equal(true);
  });

  describe("values with a TTL", () => {
    const expires = "2026-01-02T04:00:00.000Z";

    it("put sends the TTL and returns the expiry time", async () => {
      const server = await serve(() => ({
        ...written,
        headers: { ...written.headers, "X-Dynamo-Expires": expires },
      }));
      const client = connect({}, server);
      const options = { ttlSeconds: 1_800, maxAgeSeconds: 43_200 };
      const entry = await client.putBlind("sessions", "s1", "v", options);
      expect(server.requests[0]!.target).to.include("?ttl_s=1800&max_age_s=43200&");
      expect(entry.current?.expires?.toISOString()).to.equal(expires);
    });

    it("renew needs no context, and rejects if the key does not exist", async () => {
      const responses = [{ status: 204, headers: { "X-Dynamo-Expires": expires } }, noValue()];
      const server = await serve(() => responses.shift()!);
      const client = connect({}, server);
      const expiry = await client.renew("sessions", "s1", { ttlSeconds: 1_800 });
      expect(expiry?.toISOString()).to.equal(expires);
      expect(server.requests[0]!).to.include({ method: "PATCH" });
      const error = await expectError(client.renew("sessions", "s1", { ttlSeconds: 1_800 }));
      expect(error.code).to.equal("key_not_found");
    });
  });

  describe("reads", () => {
    it("returns the value with its content type, timestamp and context", async () => {
      const client = connect({}, await serve(() => oneValue('{"a":1}')));
      const entry = await client.get("carts", "alice");
      expect(entry.exists).to.equal(true);
      expect(entry.json()).to.deep.equal({ a: 1 });
      expect(entry.text()).to.equal('{"a":1}');
      expect(entry.context).to.equal("after-read");
      expect(entry.owners).to.deep.equal({ responded: 2, total: 3 });
      expect(entry.siblings[0]).to.include({ contentType: "application/json" });
      expect(entry.siblings[0]?.modified?.toISOString()).to.equal("2026-01-02T03:04:05.678Z");
    });

    it("rejects calls that would fail type checking, and shows the correct usage", async () => {
      const server = await serve(() => written);
      const client = connect({}, server) as unknown as Record<
        string,
        (...args: unknown[]) => Promise<unknown>
      >;
      for (const [method, args, expected] of [
        ["put", ["sessions", "v"], "a bucket, a key and a value"],
        ["put", ["sessions", "s1", undefined], "undefined cannot be stored"],
        ["putBlind", ["sessions", "s1", "v", { ttl: 60 }], "ttlSeconds"],
        ["renew", ["sessions", "s1", { ttl: 60 }], "ttlSeconds"],
        ["putBlind", ["sessions", "s1", "v", 60], "as an object"],
        ["renew", ["sessions", "s1", { maxAgeSeconds: 60 }], 'renew has no option "maxAgeSeconds"'],
        ["get", ["sessions", "s1", { ttlSeconds: 60 }], 'get has no option "ttlSeconds"'],
        ["delete", ["sessions", "s1", { context: "seen" }], 'delete has no option "context"'],
        ["delete", [{ bucket: "sessions", key: "s1" }], "context is missing"],
        ["put", [{ bucket: "sessions", key: "s1" }, "v"], "context is missing"],
        ["update", ["sessions", "s1", () => 1, { requestId: "a" }], 'update has no option "requestId"'],
        ["update", ["sessions", "s1", { name: "ada" }], "to overwrite, use put"],
        ["update", ["sessions", "s1", () => 1, { w: 3 }], "atomic: false"],
        ["update", ["sessions.lww", "s1", () => 1, { atomic: false, pr: 0 }], "omit pr"],
        ["lease", ["locks", "job", { ttlSeconds: 0 }], "at least 1"],
        ["lease", ["locks", "job", { ttl: 5 }], "ttlSeconds"],
        ["set", ["sessions", "s1", "v"], "use put"],
        ["lock", ["locks", "job"], "use lease"],
        ["batch", [[], { ttlSeconds: 60 }], 'batch has no option "ttlSeconds"'],
        ["scan", [{ key: "a" }], 'scan has no option "key"'],
        ["get", ["sessions"], "the key must be a string"],
        ["get", ["sessions", 7], "the key must be a string"],
      ] as const) {
        const { code, message } = await expectError((async () => client[method]!(...args))());
        expect([code, message.includes(expected)], message).to.deep.equal(["invalid_argument", true]);
      }
      expect(server.requests).to.deep.equal([]);
      const address = server.endpoint as unknown as string[];
      expect(() => new DynamoClient({ endpoints: address })).to.throw(DynamoError, "must be a list");
      const misspelled = { endpoints: [server.endpoint], username: "shop" };
      expect(() => new DynamoClient(misspelled)).to.throw(DynamoError, 'no option "username"');
    });

    it("refuses to let an entry pass for its value", async () => {
      const client = connect({}, await serve(() => noValue()));
      const entry: Untyped = await client.get("b", "k");
      for (const slip of [() => entry + 1, () => `${entry}`])
        expect(slip).to.throw(DynamoError, "use its value");
      for (const slip of [entry, { ...entry, name: "ada" }, [entry]])
        expect((await expectError(client.put("b", "k", slip))).message).to.include("Use its value");
    });

    it("reads JSON that begins with a byte order mark", async () => {
      const client = connect({}, await serve(() => oneValue("\uFEFF[1]")));
      expect((await client.get("carts", "alice")).json()).to.deep.equal([1]);
    });

    it("suggests text() if a value is not JSON", async () => {
      const client = connect({}, await serve(() => oneValue("two apples")));
      const entry = await client.get("carts", "alice");
      expect(() => entry.json())
        .to.throw(DynamoError, "text()")
        .with.property("code", "unreadable_value");
    });

    it("returns the context of a deleted key, without a value", async () => {
      const client = connect({}, await serve(() => noValue("of-tombstone")));
      const entry = await client.get("carts", "alice");
      expect([entry.exists, entry.current, entry.context]).to.deep.equal([false, undefined, "of-tombstone"]);
    });

    it("returns all siblings, and throws on value access", async () => {
      const client = connect({}, await serve(() => severalValues('["a"]', '["b"]')));
      const entry = await client.get("carts", "alice");
      expect(entry.conflicted).to.equal(true);
      expect(entry.siblings.map((sibling) => sibling.json())).to.deep.equal([["a"], ["b"]]);
      expect(() => entry.json()).to.throw(DynamoError, /2 concurrent values/);
    });

    it("sends the quorums and a server timeout shorter than its own", async () => {
      const server = await serve(() => oneValue("1"));
      await connect({ timeoutMs: 50_000 }, server).get("b", "k", { r: 3, pr: 2 });
      const query = new URLSearchParams(server.requests[0]?.target.split("?")[1]);
      expect([query.get("r"), query.get("pr"), query.has("w")]).to.deep.equal(["3", "2", false]);
      expect(Number(query.get("timeout_ms"))).to.be.within(1, 49_999);
    });

    it("encodes the keys '.' and '..' and bytes that are not UTF-8", async () => {
      const server = await serve(() => oneValue("1"));
      const client = connect({}, server);
      await client.get(".", "..");
      await client.get("a/b", Uint8Array.of(0xff, 0x00));
      const paths = server.requests.map((request) => request.target.split("?")[0]);
      expect(paths).to.deep.equal(["/v1/kv/%2E/%2E%2E", "/v1/kv/a%2Fb/%FF%00"]);
    });
  });

  describe("writes", () => {
    it("sends an entry's context and returns an entry that can be put again", async () => {
      const server = await serve((request) => (request.method === "GET" ? oneValue("[]") : written));
      const client = connect({}, server);
      const read = await client.get("carts", "alice");
      const first = await client.put(read, ["book"]);
      await client.put(first, ["book", "pen"]);
      const contexts = server.requests.map((request) => request.headers["x-dynamo-context"]);
      expect(contexts).to.deep.equal([undefined, "after-read", "after-write"]);
      expect(first.json()).to.deep.equal(["book"]);
    });

    it("sends no context with a put by name, and that of a missing key with a blind put or an update", async () => {
      const server = await serve((request) => (request.method === "GET" ? noValue() : written));
      const carts = connect({}, server).bucket("carts");
      await carts.put("alice", "x");
      await carts.putBlind("alice", "x");
      await carts.update("alice", () => "x", PLAIN);
      const puts = server.requests.filter(({ method }) => method === "PUT");
      expect(puts.map(({ headers }) => headers["x-dynamo-context"])).to.deep.equal([
        undefined,
        "none",
        "none",
      ]);
    });

    it("refuses a condition or a context on a document, instead of ignoring it", async () => {
      const server = await serve(() => written);
      const cart = connect({}, server).document("carts.doc", "alice");
      for (const options of [{ ifMatch: "*" }, { ifAbsent: true }, { context: "seen" }] as object[])
        for (const call of [
          () => cart.put({}, options),
          () => cart.unset("a", options),
          () => cart.delete(options),
        ])
          expect((await expectError(call())).code).to.equal("wrong_bucket_kind");
      expect(server.requests).to.deep.equal([]);
    });

    it("stores bytes, text and JSON with the matching content types", async () => {
      const server = await serve(() => written);
      const client = connect({}, server);
      await client.putBlind("b", "k", Uint8Array.of(1, 2));
      await client.putBlind("b", "k", "grüß");
      await client.putBlind("b", "k", { a: [1, null] });
      await client.putBlind("b", "k", "<p>", { contentType: "text/html" });
      expect(server.requests.map((request) => request.headers["content-type"])).to.deep.equal([
        "application/octet-stream",
        "text/plain; charset=utf-8",
        "application/json",
        "text/html",
      ]);
      expect(server.requests.slice(1, 3).map((request) => request.body.toString())).to.deep.equal([
        "grüß",
        '{"a":[1,null]}',
      ]);
    });

    it("deletes by entry with its context, and by key without one", async () => {
      const server = await serve((request) => (request.method === "GET" ? oneValue("1") : written));
      const client = connect({}, server);
      await client.delete(await client.get("b", "k"), { w: 3 });
      const removed = await client.delete("b", "k");
      const [, byEntry, byName] = server.requests;
      expect(byEntry?.headers["x-dynamo-context"]).to.equal("after-read");
      expect(byEntry?.target).to.match(/w=3/);
      expect(byName?.headers).not.to.have.property("x-dynamo-context");
      expect([removed.exists, removed.context]).to.deep.equal([false, "after-write"]);
    });

    it("a plain update merges all siblings and writes with their context", async () => {
      const server = await serve((request) =>
        request.method === "GET" ? severalValues('["a"]', '["b"]') : written,
      );
      await connect({}, server).update("carts", "alice", (items) => [...items, "c"], {
        ...PLAIN,
        merge: (lists) => lists.flat(),
      });
      expect(server.requests[1]?.body.toString()).to.equal('["a","b","c"]');
      expect(server.requests[1]?.headers["x-dynamo-context"]).to.equal("of-all");
    });

    it("update passes undefined for a missing key, and writes nothing if the function returns NO_CHANGE", async () => {
      const server = await serve(() => noValue());
      const entry = await connect({}, server).update("carts", "alice", (value) => {
        expect(value).to.equal(undefined);
        return NO_CHANGE;
      });
      expect([entry.exists, server.requests.length]).to.deep.equal([false, 1]);
    });

    it("update rejects a function that adds to the undefined of a missing key", async () => {
      const client = connect({}, await serve(() => noValue()));
      for (const operand of [1, "x"])
        expect((await expectError(client.update("b", "k", (value) => value + operand))).message).to.include(
          "default",
        );
    });

    it("update rejects a function that returns nothing", async () => {
      const client = connect({}, await serve(() => noValue()));
      // @ts-expect-error: the return is missing
      expect((await expectError(client.update("b", "k", () => {}))).message).to.include("NO_CHANGE");
    });

    it("update reads and merges again on too_many_siblings, up to ten times", async () => {
      const tooManySiblings = errorResponse(409, { code: "too_many_siblings" });
      const script =
        (rejections: number): Script =>
        ({ method }, count) =>
          method === "GET" ? oneValue(`[${count}]`) : count <= 2 * rejections ? tooManySiblings : written;
      const server = await serve(script(2));
      await connect({}, server).update("b", "k", (value) => value, PLAIN);
      const puts = server.requests.filter(({ method }) => method === "PUT");
      expect(puts.map(({ body }) => body.toString())).to.deep.equal(["[1]", "[3]", "[5]"]);
      expect(new Set(puts.map(({ headers }) => headers["x-dynamo-request-id"])).size).to.equal(3);

      const full = await serve(script(Infinity));
      const error = await expectError(connect({}, full).update("b", "k", (value) => value, PLAIN));
      expect([error.code, full.requests.length]).to.deep.equal(["too_many_siblings", 20]);
    });

    it("a bucket view applies its name and default options", async () => {
      const server = await serve((request) => (request.method === "GET" ? oneValue("1") : written));
      const carts = connect({}, server).bucket("carts", { ...PLAIN, w: 3, ttlSeconds: 60 });
      await carts.update("alice", () => 2, { ttlSeconds: undefined as unknown as number });
      await carts.delete("alice", { w: 1 });
      const requests = server.requests.map(
        ({ method, target }) => `${method} ${target.split("&timeout_ms")[0]}`,
      );
      expect(requests[0]).to.match(/^GET .v1.kv.carts.alice\?timeout_ms=/);
      expect(requests.slice(1)).to.deep.equal([
        "PUT /v1/kv/carts/alice?w=3&ttl_s=60",
        "DELETE /v1/kv/carts/alice?w=1",
      ]);
    });

    it("rejects invalid names and values before sending anything", async () => {
      const server = await serve(() => written);
      const client = connect({}, server);
      const cycle: Record<string, unknown> = {};
      cycle["self"] = cycle;
      const failures = [
        await expectError(client.putBlind("", "k", "v")),
        await expectError(client.putBlind("b", "", "v")),
        await expectError(client.putBlind("b", "\ud800", "v")),
        await expectError(client.putBlind("b", "k", cycle)),
      ];
      expect(failures.map((failure) => failure.code)).to.deep.equal(Array(4).fill("invalid_argument"));
      expect(server.requests).to.have.length(0);
    });
  });

  describe("behind a proxy", () => {
    it("prefixes the endpoint's path and disables routing", async () => {
      const server = await serve(() => oneValue("1"));
      const client = new DynamoClient({ endpoints: [`${server.endpoint}/shop/kv/`], routing: true });
      clients.push(client);
      await client.get("b", "..");
      expect(server.requests.map(({ target }) => target.split("?")[0])).to.deep.equal([
        "/shop/kv/v1/kv/b/%2E%2E",
      ]);
    });

    it("authenticates each attempt with the current password", async () => {
      const server = await serve((_, count) =>
        count === 1 ? errorResponse(503, { code: "overloaded" }) : noValue(),
      );
      const passwords = ["at creation", "one", "two"];
      await connect({ user: "shop", password: () => passwords.shift()! }, server).get("b", "k");
      const credentials = server.requests.map(({ headers }) =>
        Buffer.from(headers.authorization!.slice(6), "base64"),
      );
      expect(credentials.map(String)).to.deep.equal(["shop:one", "shop:two"]);
    });

    it("sends the application's headers, evaluated before each attempt", async () => {
      const server = await serve((_, count) => (count === 1 ? { status: 502 } : written));
      let trace = 0;
      await connect({ headers: () => ({ traceparent: `t-${++trace}` }) }, server).putBlind("b", "k", "v");
      await connect({ headers: { Authorization: "Bearer x" } }, server).putBlind("b", "k", "v");
      const sent = server.requests.map(({ headers }) => headers["traceparent"] ?? headers.authorization);
      // The requests for cluster time come first.
      expect(sent).to.deep.equal([`t-${trace - 1}`, `t-${trace}`, "Bearer x"]);
    });
  });

  it("reports the error of a node instead of starting an attempt that has no time left", async () => {
    // After this delay, at most 45 ms of the timeout would be left.
    const server = await serve(() => errorResponse(503, { code: "overloaded" }, { "Retry-After": "9.955" }));
    const error = await expectError(connect({ timeoutMs: 10_000 }, server).get("b", "k"));
    expect([error.code, server.requests.length]).to.deep.equal(["overloaded", 1]);
  });

  it("reports the duration of the whole call in a timeout, rather than that of its last attempt", async () => {
    const { message } = await expectError(
      connect({ timeoutMs: 400 }, await serve(() => "no_response")).get("b", "k"),
    );
    expect(Number(/gave up after (\d+) ms/.exec(message)?.[1]), message).to.be.above(300);
  });

  it("after close, calls fail immediately and nothing more is sent", async () => {
    const server = await serve(() => "no_response");
    const client = connect({ maxConcurrency: 1 }, server);
    const calls = [client.get("b", "in flight"), client.get("b", "waiting")].map(expectError);
    while (server.requests.length === 0) await new Promise((resolve) => setTimeout(resolve, 5));
    client.close();
    const failures = [...(await Promise.all(calls)), await expectError(client.get("b", "later"))];
    expect(failures.map(({ code }) => code)).to.deep.equal(["aborted", "aborted", "aborted"]);
    expect(server.requests).to.have.length(1);
  });
});

describe("DynamoClient: an argument that is undefined or empty by mistake", () => {
  const missing = undefined as never;
  let server: ScriptedServer;
  let client: DynamoClient;

  beforeEach(async () => {
    server = await ScriptedServer.start(() => written);
    client = new DynamoClient({ endpoints: [server.endpoint] });
  });
  afterEach(async () => {
    client.close();
    await server.stop();
  });

  const calls: Record<string, () => Promise<unknown>> = {
    "the sort key of a delete": () => client.delete("b", { key: "k", sort: missing }),
    "the sort key of a put": () => client.put("b", { key: "k", sort: missing }, "v"),
    "the sort key in a view": () => client.items("b", "k").delete(missing),
    "the sort key in a batch": () => client.batch([{ op: "delete", bucket: "b", key: "k", sort: missing }]),
    "the context in a batch": () => client.batch([{ op: "delete", bucket: "b", key: "k", context: missing }]),
    "the context of an entry in a view": () =>
      client.bucket("b").delete({ bucket: "b", key: "k", context: missing }),
    "the context of a put": () => client.put({ bucket: "b", key: "k", context: "" }, "v"),
    "the context of a delete": () => client.delete({ bucket: "b", key: "k", context: "" }),
    "the context of a put in a batch": () =>
      client.batch([{ op: "put", bucket: "b", key: "k", value: "v", context: missing }]),
    "any text in the context in a batch": () =>
      client.batch([{ op: "put", bucket: "b", key: "k", value: "v", context: "" }]),
    "a bound of a range delete": () => client.items("b", "k").deleteRange({ from: missing, to: "z" }),
    "the request ID of a retry": () =>
      client.document("b.doc", "k").increment("n", 1, { requestId: missing, attempt: 2 }),
  };
  for (const [argument, call] of Object.entries(calls))
    it(`sends nothing without ${argument}`, async () => {
      expect(await call().catch(({ code }: DynamoError) => code)).to.equal("invalid_argument");
      expect(server.requests).to.deep.equal([]);
    });
});
