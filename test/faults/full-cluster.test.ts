import "./harness/default-timeouts.ts";
import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import type { ChainableCommander, Redis } from "ioredis";
import { ensureClusterSecret } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { eventually, until } from "../support/until.ts";
import { makeDiskSmall, removeSmallDisk } from "../support/real/node-disks.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { openRedis } from "../support/api/redis-client.ts";

const VALUE = randomBytes(256 * 1024);
const TEXT = randomBytes(1024).toString("hex");
const WRITERS = 16;

describe("cluster: three nodes whose volumes fill up together", function () {
  this.timeout(240_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const added = harness.nodes(4)[3]!;
  let client: DynamoClient;
  let redis: Redis;

  before(async () => {
    await ensureClusterSecret(path.join(harness.directory, "cluster-secret"));
    for (const node of nodes) {
      mkdirSync(node.dataDir, { recursive: true });
      makeDiskSmall(node);
      harness.startOne(node, nodes, { DYNAMOKV_REDIS_LISTEN: node.redis });
    }
    await eventually(async () => expectCode(await harness.cli(3, ["ring", "bootstrap"]), 0));
    client = new DynamoClient({ endpoints: nodes.map((node) => `http://${node.client}`), timeoutMs: 30_000 });
    redis = openRedis(`redis://${nodes[0]!.redis}`);
    await eventually(() => redis.set("first", "1"));
  });

  after(async () => {
    client.close();
    redis.disconnect();
    await terminateNodes(existsSync(added.dataDir) ? [...nodes, added] : nodes, "SIGKILL");
    for (const node of nodes) removeSmallDisk(node);
    await harness.remove();
  });

  async function countReadOnly(): Promise<number> {
    const pages = await Promise.all(
      nodes.map(async ({ admin }) => (await fetch(`http://${admin}/metrics`)).text()),
    );
    return pages.filter((page) => /^dynamokv_storage_read_only\S* 1$/m.test(page)).length;
  }

  /** Writes as fast as the nodes allow, so that they overshoot their watermarks. */
  async function fill(round: number): Promise<void> {
    let count = 0;
    const write = async (): Promise<void> => {
      for (;;) {
        const error = await redis.set(`${round}:${count++}`, VALUE).then(() => "", String);
        if (error !== "" && (await countReadOnly()) === nodes.length) return;
      }
    };
    await Promise.all(Array.from({ length: WRITERS }, write));
    expect(await redis.set("more", "1").catch(String)).to.include("OOM");
  }

  it("accept every kind of delete, and then writes, again and again", async () => {
    const items = client.items("values", "collection");
    for (const key of ["plain", "context", "conditional", "batch"]) await client.put("values", key, TEXT);
    for (const sort of ["a", "b", "c"]) await items.put(sort, TEXT);
    await client.put("carts.doc", "cart", { text: TEXT });
    for (const key of ["del", "unlink", "getdel", "expire"]) await redis.set(key, TEXT);
    await redis.hset("hash", { a: TEXT, b: TEXT });
    await redis.sadd("set", "a", TEXT);
    await fill(1);

    await client.delete("values", "plain");
    await client.delete(await client.get("values", "context"));
    await client.delete("values", "conditional", {
      ifMatch: (await client.get("values", "conditional")).etag,
    });
    expect((await client.batch([{ op: "delete", bucket: "values", key: "batch" }]))[0]!.error).to.equal(
      undefined,
    );
    await items.delete("a");
    expect(await items.deleteRange({ all: true })).to.equal(2);
    await client.delete("carts.doc", "cart");
    for (const bucket of ["values", "carts.doc"])
      expect(await client.keys(bucket).next()).to.include({ done: true });
    expect([await redis.del("del"), await redis.unlink("unlink")]).to.deep.equal([1, 1]);
    expect(await redis.getdel("getdel")).to.equal(TEXT);
    const repliesOf = async (commands: ChainableCommander) =>
      (await commands.exec())!.map(([error, reply]) => error?.message.slice(0, 3) ?? reply);
    expect(await repliesOf(redis.multi().hset("hash", "c", TEXT).hdel("hash", "a"))).to.deep.equal([
      "OOM",
      "OOM",
    ]);
    expect(await repliesOf(redis.pipeline().hset("hash", "c", TEXT).hdel("hash", "a"))).to.deep.equal([
      "OOM",
      1,
    ]);
    expect(await redis.srem("set", TEXT)).to.equal(1);
    expect(await redis.pexpire("expire", 1)).to.equal(1);
    expect(await countReadOnly()).to.equal(nodes.length);

    for (const round of [2, 3]) {
      expect(await redis.flushdb()).to.equal("OK");
      await until("all nodes are writable", async () => (await countReadOnly()) === 0);
      expect(await redis.set("again", "1")).to.equal("OK");
      if (round === 2) await fill(round);
    }
  });

  it("accept writes again once a fourth node has joined, although they differ and cannot repair each other", async () => {
    // The nodes fill up one after the other, so two of them lack the last keys.
    for (const [i, { dataDir }] of nodes.entries())
      writeFileSync(path.join(dataDir, "other"), Buffer.alloc(i * 8 * VALUE.length, 1));
    const stored: string[] = [];
    for (let i = 0; (await countReadOnly()) < nodes.length; i++) {
      const url = `http://${nodes[0]!.client}/v1/kv/values/${i}?w=1`;
      if ((await fetch(url, { method: "PUT", body: VALUE })).ok) stored.push(`${i}`);
    }

    mkdirSync(added.dataDir, { recursive: true });
    harness.startOne(added, nodes, {});
    await eventually(async () => expectCode(await harness.cli(3, ["ring", "join", added.name, "--yes"]), 0));
    await until("all nodes are writable", async () => (await countReadOnly()) === 0);
    await client.put("values", "after", VALUE, { w: 3 });
    for (const key of stored) expect((await client.get("values", key, { r: 3 })).exists, key).to.equal(true);
  });
});
