import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { type Context, context, type ContextManager, propagation, ROOT_CONTEXT } from "@opentelemetry/api";
import { expect } from "chai";
import { DynamoClient, type DynamoClientOptions } from "../../../client/client.ts";
import { BINARY_SIBLINGS_TYPE } from "../../../common/api/http.ts";
import { binarySiblings, oneValue, ScriptedServer, written } from "../../support/clients/scripted-server.ts";
import { until } from "../../support/until.ts";

/** What test/contract/streams.ts cannot show through a driver. */
describe("DynamoClient: streams", () => {
  let server: ScriptedServer;
  let client: DynamoClient | undefined;
  const connect = (options: Partial<DynamoClientOptions> = {}): DynamoClient =>
    (client = new DynamoClient({ endpoints: [server.endpoint], timeoutMs: 60_000, ...options }));

  beforeEach(async () => {
    server = await ScriptedServer.start(({ method, target }) => {
      if (target.includes("/stuck?")) return "no_response";
      if (method !== "GET") return written;
      const stored = oneValue("bytes");
      return target.includes("/disguised?")
        ? { ...stored, headers: { ...stored.headers, "Content-Type": BINARY_SIBLINGS_TYPE } }
        : binarySiblings(["1"]);
    });
  });
  afterEach(() => {
    client?.close();
    return server.stop();
  });

  it("puts simultaneous calls into one message, and returns values that hold no memory but their own", async () => {
    const db = connect();
    await db.get("b", "first");
    let messages = 0;
    server.streams.accepted[0]!.webSocket.on("message", () => (messages += 1));
    const entries = await Promise.all(Array.from({ length: 20 }, (_, i) => db.get("b", `k${i}`)));
    expect(messages).to.equal(1);
    for (const { bytes } of entries)
      expect(bytes!.buffer.byteLength).to.equal(binarySiblings(["1"]).body.length);
  });

  it("does not mistake a stored value with the type of the binary siblings for them", async () => {
    expect((await connect().get("b", "disguised")).text()).to.equal("bytes");
  });

  it("sends the application's headers with the upgrade and each call, and lets no line break into a frame", async () => {
    let tenant = "a";
    const db = connect({ headers: () => ({ "X-Tenant": tenant }) });
    await db.get("b", "k");
    tenant = "b";
    await db.get("b", "k");
    expect(server.streams.upgrades.map(({ headers }) => headers["x-tenant"])).to.deep.equal(["a"]);
    expect(server.requests[1]!.headers).to.include({ "x-tenant": "b" });
    const error = await db
      .put("b", "k", "v", { ifMatch: '"1"\nx-dynamo-attempt:2' })
      .catch((thrown: unknown) => thrown);
    expect(error).to.include({ code: "invalid_argument", maybeApplied: false });
    expect(server.requests).to.have.length(2);
  });

  for (const stream of [true, false])
    it(`replaces the application's headers with its own, however they are spelled (stream: ${stream})`, async () => {
      const headers = {
        accept: "*/*",
        "CONTENT-TYPE": "a/b",
        "x-dynamo-request-id": "mine",
        "x-a": "1",
        "X-A": "2",
      };
      const db = connect({ stream, headers });
      await db.get("b", "k", { requestId: "read" });
      await db.put("b", "k", "v");
      const [get, put] = [server.requests[0], server.requests.at(-1)];
      expect(get!.call !== undefined, "on a stream").to.equal(stream);
      expect(get!.headers).to.include({ "x-dynamo-request-id": "read", "x-a": "2" });
      expect(get!.headers.accept).to.not.include("*/*");
      expect(put!.headers["content-type"]).to.match(/^text\/plain/);
    });

  for (const name of ["Authorization", "authorization", "Host", "Connection"])
    it(`sends plain requests without a window if the application sets ${name}`, async () => {
      let count = 0;
      const value = () => (name === "Connection" ? "keep-alive" : `v${++count}`);
      const db = connect({ user: "shop", password: "secret", headers: () => ({ [name]: value() }) });
      await db.get("b", "k");
      expect(server.requests[0]!.headers[name.toLowerCase()]).to.be.oneOf(["v1", "keep-alive"]);
      for (let i = 0; i < 10; i++) db.get("b", "stuck").catch(() => undefined);
      await until(() => server.requests.length === 11);
      expect(server.streams.upgrades).to.have.length(0);
    });

  it("counts an attempt's wait for the window from the endpoint's last answer", async () => {
    server.streams.grant(1);
    const db = connect({ retries: 0 });
    await db.get("b", "k");
    db.get("b", "stuck").catch(() => undefined);
    const waiting = db.get("b", "k", { timeoutMs: 1_500 }).catch((thrown: unknown) => thrown);
    await sleep(100);
    server.streams.grant(1);
    const heardMs = performance.now();
    expect(await waiting).to.include({ code: "timeout" });
    expect(performance.now() - heardMs).to.be.within(1_450, 2_400);
  });

  it("fails a call that waits too long for the window, and resets the stream of a write when it is closed", async () => {
    server.streams.grant(1);
    const db = connect({ queueTimeoutMs: 50 });
    await db.put("b", "k", "v");
    const stuck = db.put("b", "stuck", "v").catch((thrown: unknown) => thrown);
    await until(() => server.requests.length === 2);
    const busy = await db.put("b", "k", "v").catch((thrown: unknown) => thrown);
    expect(busy).to.include({ code: "client_busy", maybeApplied: false });
    db.close();
    expect(await stuck).to.include({ code: "aborted", maybeApplied: true });
    await until(() => server.streams.accepted[0]!.isReset);
    expect(server.requests).to.have.length(2);
  });

  it("leaves a dead stream although the application cancels every read before its timeout", async () => {
    const db = connect();
    await db.get("b", "k");
    server.streams.accepted[0]!.webSocket.pause();
    const get = () => db.get("b", "k", { signal: AbortSignal.timeout(300) }).catch(() => false as const);
    await until("a read succeeds", get, { timeoutMs: 10_000 });
    expect(server.streams.accepted).to.have.length(2);
  });

  it("sends the trace that was active when a call was made, also if it has waited", async () => {
    const storage = new AsyncLocalStorage<Context>();
    const TRACE = Symbol("trace");
    const manager = { active: () => storage.getStore() ?? ROOT_CONTEXT, disable: () => manager };
    context.setGlobalContextManager(manager as ContextManager);
    propagation.setGlobalPropagator({
      inject: (active, carrier, setter) => setter.set(carrier, "traceparent", String(active.getValue(TRACE))),
      extract: (active) => active,
      fields: () => ["traceparent"],
    });
    try {
      server.streams.grant(1);
      const db = connect({ maxConcurrency: 2 });
      const keys = ["a", "b", "c", "d"];
      await Promise.all(
        keys.map((key) => storage.run(ROOT_CONTEXT.setValue(TRACE, key), () => db.get("b", key))),
      );
      expect(server.requests.map(({ headers }) => headers["traceparent"])).to.deep.equal(keys);
    } finally {
      propagation.disable();
      context.disable();
    }
  });

  it("lets a script end while its stream is open", async () => {
    const script = `
      import { DynamoClient } from ${JSON.stringify(new URL("../../../client/client.ts", import.meta.url).href)};
      await new DynamoClient({ endpoints: [process.argv[1]], timeoutMs: 60_000 }).put("b", "k", "v");
      const doneMs = performance.now();
      process.on("exit", () => console.log(performance.now() - doneMs));`;
    const args = ["--input-type=module", "--eval", script, server.endpoint];
    const { stdout } = await promisify(execFile)(process.execPath, args);
    expect(server.requests[0]!.call).to.not.equal(undefined);
    expect(Number.parseFloat(stdout)).to.be.below(500);
  });
});
