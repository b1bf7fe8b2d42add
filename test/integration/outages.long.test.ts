import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { Redis } from "ioredis";
import type { LocalNode } from "../../cli/local/layout.ts";
import { DynamoClient } from "../../client/client.ts";
import type { AdminQuotas } from "../../common/api/admin.ts";
import { signalNodes, terminateNodes } from "../support/real/node-signals.ts";
import { eventually, until } from "../support/until.ts";
import { describeClientFailover } from "../support/clients/client-suite.ts";
import { TypeScriptRunner } from "./clients/typescript-runner.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

/** The tests of features that stop nodes, and so cannot use the shared cluster. */
describe("cluster: features while nodes of three are down", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second, third] = nodes as [LocalNode, LocalNode, LocalNode];
  const client = new DynamoClient({ endpoints: [first.client], timeoutMs: 20_000 });
  const connections: Redis[] = [];
  const redis = connect(first);
  const run = async (...args: string[]): Promise<string> => expectCode(await harness.cli(3, args), 0).out;
  const location = path.join(harness.directory, "backups");
  const startAll = async (): Promise<unknown> => expectCode(await harness.up(), 0);

  before(startAll);
  after(async () => {
    client.close();
    for (const connection of connections) connection.disconnect();
    await harness.remove();
  });

  function connect(node: LocalNode): Redis {
    connections.push(
      new Redis(Number(node.redis.split(":")[1]), { lazyConnect: true, maxRetriesPerRequest: 0 }).on(
        "error",
        () => undefined,
      ),
    );
    return connections.at(-1)!;
  }

  async function awaitUsage(keys: number, on: readonly LocalNode[]): Promise<void> {
    for (const node of on)
      await eventually(async () => {
        const { buckets } = await fetchAdmin<AdminQuotas>(node, "quotas");
        expect(buckets[0]).to.include({ name: "small.doc", complete: true, keys });
      });
  }

  it("a backup includes the writes that a stopped node has missed", async () => {
    expectCode(await harness.local("stop", "node-3"), 0);
    const keys = Array.from({ length: 100 }, (_, i) => `k${i}`);
    await Promise.all(keys.map((key) => client.putBlind("late", key, key)));
    const backup = JSON.parse(await run("backup", "--to", location, "-o", "json")) as object;
    expect(backup).to.include({ keys: 100, complete: true });
    await Promise.all(keys.map((key) => client.delete("late", key)));
    expect(await run("restore", "--from", location, "--replace")).to.equal("restored 100 keys\n");
    await startAll();
  });

  it("a full bucket allows deletes, accepts writes after them, and is counted again after a restart", async () => {
    await client.put("small.doc", "key", { milk: 1 });
    await client.items("small.doc", "inbox").put("1", { milk: 1 });
    await client.document("small.doc", "cart").set("milk", 1);
    await run("bucket", "set", "small.doc", "--quota-keys", "3");
    await awaitUsage(3, nodes);
    expectCode(await harness.local("stop", "node-3"), 0);
    await client.document("small.doc", "cart").unset("milk");
    await client.delete("small.doc", "key");
    await awaitUsage(1, [first, second]);
    await client.put("small.doc", "more", { milk: 1 });
    await startAll();
    await awaitUsage(2, nodes);
  });

  it("conditional requests need two owners, and a plain put can do with one", async () => {
    const url = `http://${first.client}/v1/kv/names/majority`;
    const put = async (query: string, headers = {}): Promise<number> =>
      (await fetch(url + query, { method: "PUT", headers, body: "v" })).status;
    await terminateNodes([third], "SIGKILL");
    const { etag } = await client.putBlind("names", "majority", "first", { ifAbsent: true });
    await terminateNodes([second], "SIGKILL");
    expect(await put("?timeout_ms=1000", { "If-Match": etag })).to.equal(503);
    expect((await fetch(`${url}?consistent=true&timeout_ms=1000`)).status).to.equal(503);
    expect(await put("-plain?w=1")).to.equal(204);
    await startAll();
    await eventually(async () => {
      expect((await client.get("names", "majority", { consistent: true })).etag).to.equal(etag);
    });
  });

  it("a value is not returned by a node that was down when it expired", async () => {
    const url = ({ client: address }: LocalNode): string => `http://${address}/v1/kv/sessions/missed`;
    const put = await fetch(`${url(first)}?ttl_s=3`, { method: "PUT", body: "v" });
    await terminateNodes([third], "SIGKILL");
    await pause(Date.parse(put.headers.get("x-dynamo-expires")!) - Date.now() + 100);
    await startAll();
    for (const node of nodes) expect((await fetch(url(node))).status, node.name).to.equal(404);
  });

  it("Redis clients can touch sessions while a node dies with their commands in flight", async () => {
    const sessions = Array.from({ length: 20 }, (_, i) => `touched-${i}`);
    // Replies on one connection are in order, so they would all wait for a command that waits for node-3.
    const clients = sessions.map(() => connect(first));
    for (const [i, key] of sessions.entries()) await clients[i]!.set(key, "ada", "EX", 100);
    await signalNodes([third], "SIGSTOP");
    const touches = sessions.map((key, i) => clients[i]!.expire(key, 1_000).catch(String));
    // Some sessions have another first owner. Once those are touched, the others have been sent to node-3.
    await Promise.race(touches);
    await terminateNodes([third], "SIGKILL");
    const replies = await Promise.all(touches);
    await startAll();
    expect(replies).to.deep.equal(sessions.map(() => 1));
    for (const key of sessions) expect(await redis.ttl(key), key).to.be.above(100);
  });

  it("Redis clients get an error, never nil, while the quorum is unreachable", async () => {
    await redis.set("session", "user");
    const tokens = Array.from({ length: 20 }, (_, i) => `token-${i}`);
    await redis.mset(tokens.flatMap((token) => [token, "v"]));
    await harness.local("stop", "node-2");
    expect(await redis.get("session")).to.equal("user");
    expect(await redis.del(tokens), "node-2 is the first owner of some").to.equal(tokens.length);
    // A command is retried until its timeout, so the last node gets a short one.
    expectCode(await harness.upWith({ DYNAMOKV_REDIS_TIMEOUT_MS: "1000" }), 0);
    for (const name of ["node-1", "node-3"]) await harness.local("stop", name);
    const alone = connect(second);
    const get = (key: string): Promise<unknown> => alone.get(key).catch((error: Error) => error.message);
    for (const key of ["session", "none"]) expect(await get(key), key).to.match(/^LOADING /);
    await startAll();
    await until(async () => (await get("session")) === "user");
  });

  it("an incomplete backup is stored, exits with code 7, and does not displace the complete one", async () => {
    const { id } = JSON.parse(await run("backup", "--to", location, "-o", "json")) as { id: string };
    for (const name of ["node-2", "node-3"]) expectCode(await harness.local("stop", name), 0);
    // The backup first waits for the missing owners, for 30 s times the scale.
    const scale = process.env[ENV.timeoutScale];
    process.env[ENV.timeoutScale] = "2";
    try {
      expectCode(await harness.cli(3, ["backup", "--to", location, "--keep", "1"]), 7);
    } finally {
      process.env[ENV.timeoutScale] = scale;
    }
    expect(await run("backup", "list", "--from", location))
      .to.match(/ no +trusted$/m)
      .and.to.match(new RegExp(`^${id} .* yes +trusted$`, "m"));
  });

  describeClientFailover(harness, () => new TypeScriptRunner());
});
