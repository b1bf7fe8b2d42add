import path from "node:path";
import { expect } from "chai";
import { Redis } from "ioredis";
import { DynamoClient } from "../../client/client.ts";
import type { DynamoError } from "../../client/errors.ts";
import { EMPTY_CONTEXT_TOKEN } from "../../common/api/http.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { eventually, until } from "../support/until.ts";
import { corruptValues } from "../support/real/corrupt-values.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";

/** The values with these texts are corrupted on all three nodes, and on one. Two would be a loss of W copies. */
const [DOOMED, SPARED] = ["a doomed value", "a spared value"];
const BUCKETS = ["carts", "carts.lww", "carts.doc"];
/** One key in each bucket, an item and a Redis key. */
const LOST = BUCKETS.length + 2;

describe("cluster: listings, backups and restores while keys have no intact copy", () => {
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [backups, cursorFile] = ["backups", "cursor"].map((name) => path.join(harness.directory, name)) as [
    string,
    string,
  ];
  const client = new DynamoClient({
    endpoints: nodes.map((node) => `http://${node.client}`),
    timeoutMs: 30_000,
  });
  const items = client.items("mail", "ada");
  let redis: Redis;
  let goodBackup: string;

  const run = async (code: number, ...args: string[]) => expectCode(await harness.cli(3, args), code);
  const json = async (code: number, ...args: string[]) =>
    JSON.parse((await run(code, ...args, "--output", "json")).out);
  const codeOf = (call: Promise<unknown>) =>
    call.then(
      () => "ok",
      ({ code }: DynamoError) => code,
    );

  before(async () => {
    expectCode(await harness.up(), 0);
    redis = new Redis(`redis://${nodes[0]!.redis}`).on("error", () => undefined);
    await redis.set("lost", DOOMED);
    await redis.set("kept", "1");
    await run(0, "bucket", "set", "carts", "--changes", "1h");
    await eventually(() => run(0, "changes", "carts", "--cursor-file", cursorFile));
    for (const [key, text] of Object.entries({ lost: DOOMED, kept: SPARED })) {
      for (const bucket of BUCKETS) await client.put(bucket, key, { text }, { w: 3 });
      await items.put(key, { text }, { w: 3 });
    }
    await client.put({ bucket: "carts", key: "lost", context: EMPTY_CONTEXT_TOKEN }, "a sibling", { w: 3 });
    await items.put("deleted", "1");
    goodBackup = (await json(0, "backup", "create", "--to", backups)).id;
    await items.delete("deleted", { w: 3 });

    expectCode(await harness.local("down"), 0);
    for (const [i, { dataDir }] of nodes.entries())
      corruptValues(dataDir, i === 0 ? [DOOMED, SPARED] : [DOOMED]);
    expectCode(await harness.up(), 0);
  });

  after(async () => {
    client.close();
    redis?.disconnect();
    await harness.remove();
  });

  it("backs up the other keys, names the gap, and keeps the last backup without one", async () => {
    const gap = { unreadable: LOST, partitions: 0 };
    const create = () => json(7, "backup", "create", "--to", backups, "--keep", "1");
    expect(await create()).to.deep.include({ complete: false, gap, keys: 5 });
    for (const bucket of BUCKETS)
      await until(async () => (await codeOf(client.get(bucket, "lost"))) === "key_lost");
    await until(async () => (await codeOf(items.get("lost"))) === "key_lost");
    const { id, available } = await create();
    expect(available).to.deep.equal([id, goodBackup]);
    expect(await json(7, "backup", "verify", "--from", backups)).to.deep.include({
      gap,
      errors: [],
    });
  });

  it("archives the other keys, and restores them with exit code 7", async () => {
    const { buckets } = await json(7, "backup", "archive", "--to", backups, "--once");
    // The bucket of a lost key is unknown, so the first pass counts them all.
    expect(buckets[0]).to.include({ bucket: "carts", unreadable: LOST, problem: null });
    const point = ["--bucket", "carts", "--at", buckets[0].newestPoint];
    const restored = await json(7, "restore", "--from", backups, ...point, "--into", "copy", "--dry-run");
    expect(restored).to.include({ complete: false, stored: 1 });
  });

  it("lists, exports, counts and clears the other keys, and exits with 7", async () => {
    expect(await json(7, "list", "carts")).to.deep.equal({ keys: ["kept"] });
    expect(await json(7, "export", path.join(harness.directory, "export"))).to.include({
      keys: 5,
      unreadable: LOST,
    });
    expect(await json(7, "bucket", "stats", "--exact")).to.include({ unreadable: LOST });
    expect(await json(7, "bucket", "stats", "carts")).to.include({ keys: 1 });
    await client.put("scratch", "key", "1");
    expect(await json(7, "bucket", "clear", "scratch", "--yes")).to.include({ deleted: 1, complete: false });
    const entries = client.entries("carts");
    expect((await entries.next()).value).to.include({ key: "kept" });
    expect(await codeOf(entries.next())).to.equal("key_lost");
  });

  it("reports a lost item in its collection, and not in another", async () => {
    expect((await run(7, "items", "mail", "ada")).out).to.equal("kept\n");
    for await (const range of items.watchRange()) {
      expect(range.unreadable).to.equal(1);
      break;
    }
    await run(7, "items", "mail", "ada", "--delete", "--all");
    expect((await items.get("kept")).exists).to.equal(false);
    await run(0, "items", "mail", "bob");
  });

  it("continues a change feed, and does not report the key as deleted", async () => {
    for (const from of [[], ["--cursor-file", cursorFile]])
      expect((await run(7, "changes", "carts", ...from)).out)
        .to.include('"kept"')
        .and.not.include('"lost"');
    await run(0, "changes", "carts", "--cursor-file", cursorFile);
  });

  it("fails the Redis commands that cover a database, after they have done what they can", async () => {
    const found: string[] = [];
    const scan = async (): Promise<void> => {
      for await (const keys of redis.scanStream()) found.push(...keys);
    };
    for (const command of [scan, () => redis.keys("*"), () => redis.dbsize(), () => redis.flushdb()])
      expect(await command().catch(String)).to.include("LOST");
    expect([found, await redis.get("kept")]).to.deep.equal([["kept"], null]);
    await until(async () => (await redis.info("keyspace")).includes("keyspace_incomplete:1"));
  });

  it("restores the lost keys from the backup that has them, and no deleted ones", async () => {
    expect(
      await json(0, "restore", "--from", backups, "--backup", goodBackup, "--bucket", "carts.doc"),
    ).to.include({ stored: 1 });
    // With --missing, no tombstone protects the deleted items, which are in the partition of the lost one.
    expect(await json(0, "restore", "--from", backups, "--only-lost", "--missing")).to.include({
      backup: goodBackup,
      stored: LOST - 1,
    });
    for (const bucket of BUCKETS.slice(1))
      expect((await client.get(bucket, "lost")).json()).to.deep.equal({ text: DOOMED });
    expect((await client.get("carts", "lost")).siblings).to.have.length(2);
    expect(await redis.get("lost")).to.equal(DOOMED);
    expect((await run(0, "items", "mail", "ada")).out).to.equal("lost\n");
    expect((await run(0, "changes", "carts", "--cursor-file", cursorFile)).out).to.include('"lost"');
    goodBackup = (await json(0, "backup", "create", "--to", backups)).id;
  });

  it("does not pass over a backup that has a key which was lost later, and exits with 7 while keys remain lost", async () => {
    const lose = async (key: string): Promise<void> => {
      expectCode(await harness.local("down"), 0);
      for (const { dataDir } of nodes) corruptValues(dataDir, [`value of ${key}`]);
      expectCode(await harness.up(), 0);
      await until(async () => (await codeOf(client.get("carts", key))) === "key_lost");
    };
    for (const key of ["first", "second"]) await client.put("carts", key, `value of ${key}`, { w: 3 });
    await lose("first");
    const { id } = await json(7, "backup", "create", "--to", backups);
    const restore = ["restore", "--from", backups, "--only-lost"];
    expect(await json(7, ...restore)).to.include({ backup: goodBackup, stored: 0 });
    await lose("second");
    expect((await run(2, ...restore)).err).to.include(id);
    expect(await json(7, ...restore, "--backup", id)).to.include({ stored: 1 });
    await run(0, "delete", "carts", "first");
    await run(0, ...restore);
  });

  it("keeps the last backup from before a loss of nodes", async () => {
    await terminateNodes(nodes.slice(1), "SIGKILL");
    const names = nodes.slice(1).map(({ name }) => name);
    for (const command of ["forget", "leave"])
      await eventually(async () => expectCode(await harness.cli(1, ["ring", command, ...names, "--yes"]), 0));
    const { gap, available } = await json(7, "backup", "create", "--to", backups, "--keep", "1");
    expect(gap).to.deep.equal({ unreadable: 0, partitions: 256 });
    expect(available).to.include(goodBackup);
  });
});
