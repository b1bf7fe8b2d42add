import { expect } from "chai";
import { DynamoClient, type DynamoError } from "../../../client/client.ts";
import { until } from "../../support/until.ts";
import {
  errorResponse,
  noValue,
  oneValue,
  type Script,
  type ScriptedResponse,
  ScriptedServer,
} from "../../support/clients/scripted-server.ts";

describe("DynamoClient: watch", () => {
  let servers: ScriptedServer[];
  let client: DynamoClient;

  afterEach(async () => {
    client.close();
    await Promise.all(servers.map((server) => server.stop()));
  });

  /** The responses are returned in order, whichever server gets the request. Later requests get none. */
  async function start(responses: ReturnType<Script>[], serverCount = 1): Promise<void> {
    const script = (): ReturnType<Script> => responses.shift() ?? "no_response";
    servers = await Promise.all(Array.from({ length: serverCount }, () => ScriptedServer.start(script)));
    const endpoints = servers.map(({ endpoint }) => endpoint);
    client = new DynamoClient({ endpoints, retries: 0, maxConcurrency: 1, timeoutMs: 50_000 });
  }

  const tagged = (etag: string, response: ScriptedResponse): ScriptedResponse => ({
    ...response,
    headers: { ...response.headers, ETag: `W/"${etag}"` },
  });
  const codeOf = (promise: Promise<unknown>): Promise<unknown> =>
    promise.catch(({ code }: DynamoError) => code);

  it("yields each state, and sends the last ETag to the same node", async () => {
    await start(
      [tagged("none", noValue()), { status: 304 }, tagged("a", oneValue("1")), tagged("b", oneValue("2"))],
      3,
    );
    const watch = client.bucket("config", { r: 3 }).watch("flags");
    for (const value of [undefined, 1, 2]) expect((await watch.next()).value?.json()).to.equal(value);
    const { requests } = servers.find((server) => server.requests.length > 0)!;
    const etags = requests.map(({ headers }) => headers["if-none-match"]);
    expect(etags).to.deep.equal([undefined, 'W/"none"', 'W/"none"', 'W/"a"']);
    expect(requests[1]!.target).to.match(/^\/v1\/kv\/config\/flags\?r=3&wait_ms=\d+&timeout_ms=\d+$/);
  });

  it("reports retriable errors and continues, but throws any other", async () => {
    const [overloaded, forbidden] = [
      errorResponse(503, { code: "overloaded" }),
      errorResponse(403, { code: "forbidden" }),
    ];
    await start([tagged("a", oneValue("1")), "hang_up", overloaded, tagged("b", oneValue("2")), forbidden]);
    const reported: string[] = [];
    const watch = client.watch("config", "flags", { onError: ({ code }) => reported.push(code) });
    for (const value of [1, 2]) expect((await watch.next()).value?.json()).to.equal(value);
    expect(reported).to.deep.equal(["connection_lost", "overloaded"]);
    expect(await codeOf(watch.next())).to.equal("forbidden");
  });

  it("throws if the first read fails, or if a response has no ETag", async () => {
    await start([errorResponse(503, { code: "no_ring" }), oneValue("1")]);
    for (const code of ["no_ring", "invalid_response"])
      expect(await codeOf(client.watch("config", "flags").next())).to.equal(code);
  });

  it("a change feed waits from its second page on, retries with the same cursor, and rejects a page without one", async () => {
    const page = (next?: string): ScriptedResponse => ({
      status: 200,
      body: JSON.stringify({ records: [], next, more: false, caughtUp: true }),
    });
    await start([page("a"), errorResponse(503, { code: "quorum_unreachable" }), page("b"), page()]);
    const feed = client.changes("carts", { start: "now" });
    for (const next of ["a", "b"]) expect((await feed.next()).value?.next).to.equal(next);
    expect(await codeOf(feed.next())).to.equal("invalid_response");
    const queries = servers[0]!.requests.map(({ target }) =>
      target.match(/(start|after)=\w+|wait_ms/g)!.join(),
    );
    expect(queries).to.deep.equal(["start=now", "after=a,wait_ms", "after=a,wait_ms", "after=b,wait_ms"]);
  });

  it("a change feed that starts now sends its first request before its loop begins, which gets any error", async () => {
    await start([errorResponse(409, { code: "changes_not_enabled" }), oneValue("1")]);
    const feed = client.changes("carts", { start: "now" });
    await until(() => servers[0]!.requests.length === 1);
    await client.get("config", "flags");
    expect(await codeOf(feed[Symbol.asyncIterator]().next())).to.equal("changes_not_enabled");
  });

  it("does not block other calls, and ends on an abort, on return, or when the client is closed", async () => {
    const first = tagged("a", oneValue("1"));
    await start([first, first, first, "no_response", "no_response", "no_response", oneValue("2")]);
    const controller = new AbortController();
    const watches = [
      client.watch("config", "a", { signal: controller.signal }),
      client.document("config.doc", "b").watch(),
      client.watch("config", "c"),
    ];
    for (const watch of watches) await watch.next();
    const [aborted, returned, closed] = watches.map((watch) => watch.next());
    await until(() => servers[0]!.requests.length === 6);
    expect((await client.get("config", "c")).json()).to.equal(2);
    controller.abort();
    expect(await aborted).to.include({ done: true });
    await watches[1]!.return();
    expect(await returned).to.include({ done: true });
    client.close();
    expect(await closed).to.include({ done: true });
  });
});
