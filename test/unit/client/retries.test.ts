import { expect } from "chai";
import { DynamoClient, type DynamoClientOptions } from "../../../client/client.ts";
import { DynamoError } from "../../../client/errors.ts";
import { FakeClock } from "../fake-clock.ts";
import { until } from "../../support/until.ts";
import {
  errorResponse,
  oneValue,
  type RecordedRequest,
  type Script,
  ScriptedServer,
  written,
} from "../../support/clients/scripted-server.ts";

/**
 * Failures from the application's point of view: which are masked, how long that takes, and the final error.
 */
describe("DynamoClient: retries", () => {
  const clock = new FakeClock();
  const servers: ScriptedServer[] = [];
  const clients: DynamoClient[] = [];

  afterEach(async () => {
    for (const client of clients.splice(0)) client.close();
    await Promise.all(servers.splice(0).map((server) => server.stop()));
  });

  async function serve(script: Script): Promise<ScriptedServer> {
    const server = await ScriptedServer.start(script);
    servers.push(server);
    return server;
  }

  function connect(options: Omit<DynamoClientOptions, "endpoints">, ...endpoints: string[]): DynamoClient {
    const client = new DynamoClient({ endpoints, timeoutMs: 50_000, ...options });
    clients.push(client);
    return client;
  }

  /** Returns a port that was just freed, so that connections to it are refused. */
  async function refusedEndpoint(): Promise<string> {
    const server = await ScriptedServer.start(() => written);
    const { endpoint } = server;
    await server.stop();
    return endpoint;
  }

  async function expectError(promise: Promise<unknown>): Promise<DynamoError> {
    try {
      await promise;
    } catch (error) {
      if (error instanceof DynamoError) return error;
      throw error;
    }
    throw new Error("expected the promise to reject");
  }

  it("uses the previous password only while the nodes reject a changed one", async () => {
    let [password, accepted] = ["old", "old"];
    const passwordOf = ({ headers }: RecordedRequest): string =>
      atob(headers.authorization!.slice(6)).slice(4);
    const server = await serve((request) =>
      passwordOf(request) === accepted ? written : errorResponse(401, { code: "unauthenticated" }),
    );
    const client = connect({ user: "app", password: () => password }, server.endpoint);
    const put = () => client.putBlind("carts", "eve", "apples");
    await put();
    password = "new";
    await put();
    accepted = "new";
    await put();
    expect(server.requests.map(passwordOf)).to.deep.equal(["old", "new", "old", "new"]);
    accepted = "neither";
    expect(await expectError(put())).to.include({ code: "unauthenticated" });
  });

  it("continues the attempt count when the application retries a put itself", async () => {
    const script: Script = (_, count) =>
      count === 1 ? errorResponse(503, { code: "quorum_unreachable", maybeApplied: true }) : written;
    const server = await serve(script);
    await connect({}, server.endpoint).putBlind("b", "k", "v", { requestId: "mine", attempt: 3 });
    const sent = server.requests.map(({ headers }) => [
      headers["x-dynamo-request-id"],
      headers["x-dynamo-attempt"],
    ]);
    expect(sent).to.deep.equal([
      ["mine", "3"],
      ["mine", "4"],
    ]);
  });

  it("enforces the deadline regardless of the number of retries", async () => {
    const server = await serve(() => "no_response");
    clock.freeze();
    const failure = expectError(
      connect({ timeoutMs: 300, retries: 50 }, server.endpoint).putBlind("b", "k", "v"),
    );
    await until(() => server.requests.length === 1);
    await clock.advance(305);
    const error = await failure;
    expect([error.code, error.maybeApplied, error.retriable]).to.deep.equal(["timeout", true, true]);
    expect(error.message).to.match(/after \d+ attempts/);
  });

  it("stops after the last retry and reports that an earlier attempt may have been applied", async () => {
    const script: Script = (_, count) =>
      count === 1
        ? errorResponse(
            503,
            { code: "quorum_unreachable", maybeApplied: true },
            { "X-Dynamo-Context": "of-the-dot" },
          )
        : errorResponse(503, { code: "overloaded", maybeApplied: false });
    const server = await serve(script);
    const error = await expectError(connect({ retries: 2 }, server.endpoint).putBlind("b", "k", "v"));
    expect(server.requests).to.have.length(3);
    expect(error).to.include({
      code: "overloaded",
      maybeApplied: true,
      context: "of-the-dot",
      retriable: true,
    });
    expect(error.message).to.match(/after 3 attempts/);
  });

  it("reports that a write which the application repeats may have been applied, even if this call was not", async () => {
    const client = connect({ retries: 0 }, await refusedEndpoint());
    const retry = { requestId: "mine", firstSentMs: 5 };
    const error = await expectError(
      client.document("b.doc", "k").increment("n", 1, { ...retry, attempt: 2 }),
    );
    expect(error).to.include({ code: "unreachable", maybeApplied: true, ...retry });
  });

  it("says how to repeat a write that timed out in the queue", async () => {
    const server = await serve(() => new Promise(() => undefined));
    const client = connect({ maxConcurrency: 1, queueTimeoutMs: 1 }, server.endpoint);
    client.get("b", "k").catch(() => undefined);
    const first = await expectError(client.putBlind("b", "k", "v"));
    expect(first).to.include({ code: "client_busy", maybeApplied: false });
    const retry = { requestId: first.requestId, firstSentMs: 5 };
    const second = await expectError(client.putBlind("b", "k", "v", { ...retry, attempt: 2 }));
    expect(second).to.include({ code: "client_busy", maybeApplied: true, ...retry });
  });

  it("honors Retry-After if there is only one node", async () => {
    const script: Script = (_, count) =>
      count === 1 ? errorResponse(503, { code: "overloaded" }, { "Retry-After": "1" }) : written;
    const server = await serve(script);
    clock.freeze();
    const put = connect({}, server.endpoint).putBlind("b", "k", "v");
    await until(() => server.requests.length === 1);
    await clock.advance(990);
    expect(server.requests).to.have.length(1);
    while (server.requests.length === 1) await clock.advance(1);
    await put;
  });

  it("one signal can abort many calls without a listener leak warning", async () => {
    const warnings: Error[] = [];
    const onWarning = (warning: Error): number => warnings.push(warning);
    process.on("warning", onWarning);
    const server = await serve(() => "no_response");
    const client = connect({ maxConcurrency: 20 }, server.endpoint);
    const signal = AbortSignal.timeout(50);
    const calls = Array.from({ length: 40 }, () => expectError(client.get("b", "k", { signal })));
    expect(new Set((await Promise.all(calls)).map(({ code }) => code))).to.deep.equal(new Set(["aborted"]));
    process.off("warning", onWarning);
    expect(warnings).to.deep.equal([]);
  });

  it("after a timeout, opens a new connection instead of reusing one that may be dead", async () => {
    const server = await serve(({ target }) => (target.includes("/dead?") ? "no_response" : oneValue("1")));
    const client = connect({ retries: 0, stream: false }, server.endpoint);
    await Promise.all([client.get("b", "k"), client.get("b", "k")]);
    expect(server.connections).to.equal(2);
    await expectError(client.get("b", "dead", { timeoutMs: 400 }));
    await client.get("b", "k");
    expect(server.connections).to.equal(3);
  });

  it("with routing, prefers none of the zones that its endpoints are in", async () => {
    const serveAs = (name: string): Promise<ScriptedServer> =>
      serve(({ target }) =>
        target.startsWith("/v1/ring") ? { status: 200, body: JSON.stringify(table) } : oneValue(name),
      );
    const first = await serveAs("first");
    const second = await serveAs("second");
    const members = [first, second].map(({ endpoint }, i) => ({
      address: new URL(endpoint).host,
      zone: `zone-${i}`,
      reachable: true,
    }));
    const table = { clusterId: "c", replicas: 1, zone: "zone-1", members, owners: [[0, 1]] };
    const client = connect({ routing: true }, first.endpoint, second.endpoint);
    for (let i = 0; !first.requests.some(({ headers }) => "x-dynamo-cluster" in headers); i++)
      await client.get("b", `k${i}`);
    for (let i = 0; i < 2; i++) expect((await client.get("b", "k")).text()).to.equal("first");
  });
});
