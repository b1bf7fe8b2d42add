import { expect } from "chai";
import { DynamoClient } from "../../../client/client.ts";
import { type Script, ScriptedServer } from "../../support/clients/scripted-server.ts";
import { TestStore } from "../../support/clients/test-store.ts";

describe("DynamoClient.batch", () => {
  const cleanups: (() => unknown)[] = [];
  afterEach(() => Promise.all(cleanups.splice(0).map((cleanup) => cleanup())));

  async function connect(script: Script): Promise<[ScriptedServer, DynamoClient]> {
    const server = await ScriptedServer.start(script);
    const client = new DynamoClient({ endpoints: [server.endpoint], timeoutMs: 50_000 });
    cleanups.push(
      () => client.close(),
      () => server.stop(),
    );
    return [server, client];
  }

  const json = (body: object): { status: number; body: string } => ({
    status: 200,
    body: JSON.stringify(body),
  });

  it("names an item as the single calls and a bucket's view do", async () => {
    const store = await TestStore.start();
    const client = new DynamoClient({ endpoints: [store.server.endpoint] });
    cleanups.push(
      () => client.close(),
      () => store.stop(),
    );
    const [mail, key] = [client.bucket("mail"), { key: "ada", sort: "m1" }];
    await mail.put(key, "x");
    const ambiguous = client.batch([{ op: "delete", bucket: "mail", key, sort: "m2" }]);
    expect(await ambiguous.catch(String)).to.include("omit sort");
    const [read] = await client.batch([{ op: "get", bucket: "mail", key }]);
    expect(read!.entry).to.include({ ...key, value: "x" });
    await mail.delete(key);
    expect((await client.get("mail", key)).exists).to.equal(false);
  });

  it("sends percent-encoded names and base64 values, and returns entries", async () => {
    const expires = "2026-01-02T04:00:00.000Z";
    const sibling = { value: "WzFd", contentType: "application/json", modified: expires };
    const [server, client] = await connect(() =>
      json({
        results: [
          { status: 200, siblings: [sibling], context: "seen" },
          { status: 204, context: "written", expires },
          { status: 204 },
          { status: 503, error: { code: "quorum_unreachable", message: "1 of 2", maybeApplied: true } },
        ],
      }),
    );
    const at = (key: string) => ({ bucket: "b", key });
    const results = await client.batch([
      { op: "get", ...at("a/b") },
      { op: "put", ...at("p"), value: { x: 1 }, context: "before", ttlSeconds: 5 },
      { op: "delete", ...at("d"), context: "none" },
      { op: "renew", ...at("r"), ttlSeconds: 5 },
    ]);
    const [request] = server.requests;
    expect([request!.method, request!.target.split("?")[0]]).to.deep.equal(["POST", "/v1/batch"]);
    const put = { op: "put", ...at("p"), value: "eyJ4IjoxfQ==", contentType: "application/json" };
    expect(JSON.parse(request!.body.toString())).to.deep.equal({
      operations: [
        { op: "get", ...at("a%2Fb") },
        { ...put, context: "before", ttlSeconds: 5 },
        { op: "delete", ...at("d"), context: "none" },
        { op: "renew", ...at("r"), ttlSeconds: 5 },
      ],
    });
    const [read, written, deleted, renewed] = results;
    expect([read!.entry!.json(), read!.entry!.context]).to.deep.equal([[1], "seen"]);
    expect([written!.entry!.json(), written!.entry!.context]).to.deep.equal([{ x: 1 }, "written"]);
    expect(written!.expires).to.deep.equal(new Date(expires));
    expect([deleted!.entry!.exists, deleted!.error]).to.deep.equal([false, undefined]);
    expect(renewed!.error).to.include({ code: "quorum_unreachable", maybeApplied: true, retriable: true });
  });

  it("does not resend a rejected write that an earlier attempt may have applied, and says so", async () => {
    const results = [{ status: 503, error: { code: "overloaded", message: "busy" } }];
    const [server, client] = await connect((_, count) => (count === 1 ? "hang_up" : json({ results })));
    const [result] = await client.batch([{ op: "put", bucket: "b", key: "k", value: 1 }]);
    expect(result!.error).to.include({ code: "overloaded", maybeApplied: true, retriable: true });
    expect(server.requests).to.have.length(2);
  });

  it("resends a write that was shed, and reports its own request ID if that batch fails", async () => {
    const results = [{ status: 503, error: { code: "overloaded", message: "busy" } }];
    const [server, client] = await connect((_, count) => (count === 1 ? json({ results }) : "hang_up"));
    const [result] = await client.batch([{ op: "put", bucket: "b", key: "k", value: 1 }]);
    const requestId = `${String(server.requests[0]!.headers["x-dynamo-request-id"])}.0`;
    expect(result!.error).to.include({ code: "connection_lost", maybeApplied: true, requestId });
  });

  it("gives the error of an operation the request ID and time with which it can be repeated", async () => {
    const failed = { status: 503, error: { code: "quorum_unreachable", message: "", maybeApplied: true } };
    const [server, client] = await connect(() => json({ results: [failed, failed] }));
    const put = { op: "put", bucket: "b", key: "k", value: 1 } as const;
    const results = await client.batch([put, { ...put, key: "other", requestId: "own" }], {
      requestId: "all",
    });
    const sentMs = Number(server.requests[0]!.headers["x-dynamo-first-sent-ms"]);
    expect(results.map(({ error }) => [error!.requestId, error!.firstSentMs])).to.deep.equal([
      ["all.0", sentMs],
      ["own", sentMs],
    ]);
  });

  it("retries with the same request ID after a lost response, and rejects a malformed response", async () => {
    const [server, client] = await connect((_, count) => (count === 1 ? "hang_up" : json({ results: [] })));
    const thrown = await client
      .batch([{ op: "delete", bucket: "b", key: "k" }])
      .catch((error: unknown) => error);
    expect(thrown).to.include({ code: "invalid_response" });
    const sent = server.requests.map(({ headers }) => [
      headers["x-dynamo-request-id"],
      headers["x-dynamo-attempt"],
    ]);
    expect(sent).to.deep.equal([
      [sent[0]![0], undefined],
      [sent[0]![0], "2"],
    ]);
  });
});
