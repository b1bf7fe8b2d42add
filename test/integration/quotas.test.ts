import { writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { Redis } from "ioredis";
import { DynamoClient, type DynamoError } from "../../client/client.ts";
import type { AdminQuotas } from "../../common/api/admin.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { type CommandRun, expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";
import { eventually } from "../support/until.ts";

/** What the writer counts is tested in usage-meter.test.ts. */
describe("cluster: bucket quotas", () => {
  const harness = useSharedCluster();
  const nodes = harness.nodes(4);
  const first = nodes[0]!;
  const client = new DynamoClient({ endpoints: nodes.map((node) => node.client), timeoutMs: 20_000 });
  const run = (...args: string[]): Promise<CommandRun> => harness.cli(4, args);
  const errorOf = (call: Promise<unknown>): Promise<unknown> => call.catch((error: DynamoError) => error);
  const EXCEEDED = { status: 403, code: "quota_exceeded", retriable: false, maybeApplied: false };

  /** Waits until each of the nodes reports this usage. */
  async function awaitUsage(bucket: string, expected: object, on = nodes): Promise<void> {
    for (const node of on)
      await eventually(async () => {
        const { buckets } = await fetchAdmin<AdminQuotas>(node, "quotas");
        expect(buckets.find(({ name }) => name === bucket)).to.include({ complete: true, ...expected });
      });
  }

  // Usage is refreshed periodically, so all quotas are set here and the tests share that wait.
  before(async () => {
    await client.document("full.doc", "cart").put({ milk: 3, tea: 1 });
    await client.putBlind("small", "older than the quota", "value");
    expectCode(await run("bucket", "set", "small", "--quota-keys", "4"), 0);
    expectCode(await run("bucket", "set", "redis.10", "--quota-bytes", "8KiB"), 0);
    expectCode(await run("bucket", "set", "full.doc", "--quota-keys", "1"), 0);
  });
  after(() => client.close());

  it("rejects every write that adds to a full bucket, but none in other buckets", async () => {
    await client.putBlind("small", "key", "value");
    await client.items("small", "inbox").putBlind("1", "value");
    await client.put("small", "cart", "milk");
    await awaitUsage("small", { keys: 4, usedRatio: 1 });
    const error = await errorOf(client.putBlind("small", "more", "value"));
    expect(error).to.include(EXCEEDED);
    expect(String(error)).to.include('bucket "small" has reached its quota of 4 keys');
    expect(await errorOf(client.items("small", "inbox").putBlind("2", "value"))).to.include(EXCEEDED);
    expect(await errorOf(client.put("small", "cart", "tea"))).to.include(EXCEEDED);
    const [rejected, stored] = await client.batch(
      ["small", "roomy"].map((bucket) => ({ op: "put", bucket, key: "batch", value: "v" })),
    );
    expect(rejected!.error).to.include(EXCEEDED);
    expect(stored!.error).to.equal(undefined);
    expect((await client.get("small", "more")).exists).to.equal(false);
  });

  it("lets a full bucket of documents shrink, but not grow", async () => {
    const cart = client.document("full.doc", "cart");
    await awaitUsage("full.doc", { keys: 1 });
    expect(await errorOf(cart.increment("milk"))).to.include(EXCEEDED);
    expect(await errorOf(cart.put({ jam: 1 }))).to.include(EXCEEDED);
    expect(await cart.take("milk")).to.deep.equal({ milk: 2, tea: 1 });
    expect(await cart.unset("tea")).to.deep.equal({ milk: 2 });
    await cart.delete();
  });

  it("shows the usage in the CLI and in the metrics", async () => {
    expect(expectCode(await run("bucket", "list"), 0).out).to.match(
      /^small .* 4 keys +100% \(\d+ B, 4 keys\)$/m,
    );
    const pages = nodes.map(async ({ admin }) => (await fetch(`http://${admin}/metrics`)).text());
    expect((await Promise.all(pages)).join(""))
      .to.include('dynamokv_quota_used_ratio{bucket="small"} 1\n')
      .and.match(/^dynamokv_quota_rejected_writes_total\{bucket="small"\} [1-9]/m);
  });

  it("fails an import into a full bucket, and imports the other keys", async () => {
    const file = path.join(harness.directory, "import.jsonl");
    const lines = ["small", "roomy"].map((bucket) => JSON.stringify({ bucket, key: "imported", value: "v" }));
    writeFileSync(file, `${lines.join("\n")}\n`);
    const { out, err } = expectCode(await run("import", file), 1);
    expect(out).to.equal("imported 1 keys\n1 rejected\n");
    expect(err).to.include("(quota_exceeded)");
  });

  it("lets a user who may only read and write a full bucket clear it", async () => {
    const { out } = expectCode(await run("user", "add", "tenant", "--read", "small", "--write", "small"), 0);
    const env = { DYNAMOKV_USER: "tenant", DYNAMOKV_PASSWORD: /DYNAMOKV_PASSWORD=(.*)/.exec(out)![1]! };
    const clear = (bucket: string) => harness.command(4, ["bucket", "clear", bucket, "--yes"], { env });
    expectCode(await clear("roomy"), 1);
    expectCode(await clear("small"), 0);
    await awaitUsage("small", { keys: 0 });
  });

  it("replies OOM to Redis commands that add data, and runs the others", async () => {
    const redis = new Redis(Number(first.redis.split(":")[1]), { db: 10, maxRetriesPerRequest: 0 });
    const replies = async (commands: ReturnType<Redis["pipeline"]>): Promise<unknown[]> =>
      (await commands.exec())!.map(([error, reply]) => error?.message.split(" ")[0] ?? reply);
    try {
      await redis.hset("hash", "a", "1", "b", "2");
      await redis.sadd("set", "a");
      await redis.set("large", "x".repeat(10_000));
      await awaitUsage("redis.10", { keys: 3 }, [first]);
      const adding = redis.pipeline().set("new", "v").incr("n").sadd("set", "b").rename("set", "renamed");
      expect(await replies(adding)).to.deep.equal(["OOM", "OOM", "OOM", "OOM"]);
      const moving = redis.multi().hset("moved", "a", "1").del("hash").exec();
      expect(String(await errorOf(moving))).to.match(/EXECABORT .* OOM bucket "redis.10" has reached/);
      const removing = redis.multi().hget("hash", "a").getex("large", "PERSIST").getdel("absent");
      expect(await replies(removing.unlink("absent"))).to.deep.equal(["1", "x".repeat(10_000), null, 0]);
      const script = "return redis.call(ARGV[1], KEYS[1], 600)";
      const scripts = redis.pipeline().eval(script, 1, "set", "SADD").eval(script, 1, "set", "EXPIRE");
      expect(await replies(scripts)).to.deep.equal(["OOM", 1]);
      expect(String(await errorOf(redis.multi().del("set").eval(script, 1, "new", "SET").exec()))).to.include(
        "EXECABORT",
      );
      const mixed = redis.pipeline().hset("hash", "c", "3").hdel("hash", "a").expire("hash", 600);
      expect(await replies(mixed.srem("set", "a").del("large"))).to.deep.equal(["OOM", 1, 1, 1, 1]);
      await awaitUsage("redis.10", { keys: 1 }, [first]);
      expect(await redis.set("new", "v")).to.equal("OK");
    } finally {
      redis.disconnect();
    }
  });
});
