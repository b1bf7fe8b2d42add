import { spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { expect } from "chai";
import { Cluster, Redis } from "ioredis";
import { CLI_MAIN, expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { type RedisServer, RedisServers } from "../support/real/redis-servers.ts";
import { until } from "../support/until.ts";

/** An import leaves its source as it was, and copies every source that is in order. */

const MIB = 2 ** 20;
const range = (length: number) => Array.from({ length }, (_, i) => i);
const text = (bytes: number, start: unknown = "") => String(start).padEnd(bytes, "x");

async function stat({ client }: RedisServer, field: string): Promise<number> {
  return Number(new RegExp(`^${field}:(\\d+)`, "m").exec(await client.info())![1]);
}

/** Sets `maxmemory` so that this many bytes are free. */
async function leaveRoom(server: RedisServer, bytes: number, policy = "allkeys-lru"): Promise<void> {
  // The first run of a command allocates its histogram, and the buffers of the test's own writes linger.
  await server.client.config("SET", "maxmemory-policy", policy);
  await server.client.call("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "no");
  await until(async () => (await server.client.ping().catch(() => "")) === "PONG");
  await server.client.info();
  const used = (await stat(server, "used_memory")) - (await stat(server, "mem_not_counted_for_evict"));
  await server.client.config("SET", "maxmemory", used + bytes);
}

async function valuesRead({ client }: RedisServer): Promise<string[]> {
  return (await client.info("commandstats")).match(/^cmdstat_(?:get|hgetall|smembers|[hs]scan):/gm) ?? [];
}

/** The commands that a message advises, as their words. */
function adviceIn(message: string): [string, ...string[]][] {
  return [...message.matchAll(/`(CONFIG .*?)`/g)].map(([, command]) => command!.split(" ") as [string]);
}

for (const program of ["redis-server", "valkey-server"])
  describe(`the source of an import, on ${program}`, () => {
    const harness = new LocalClusterHarness();
    const servers = new RedisServers(program);
    let source: RedisServer;
    let ours: Redis;
    /** Each test that writes has a database of its own, because a flush would leave tombstones. */
    let database = 0;

    const useNewDatabase = () => ours.select(++database);
    const copy = (url: string, ...flags: string[]) =>
      harness.cli(3, ["import", `${url}/0`, "--into", `redis.${database}`, ...flags]);
    /** A dry run reads Redis as any other does. Nothing is ever written to this database. */
    const rehearse = (url = source.url) =>
      harness.cli(3, ["import", `${url}/0`, "--into", "redis.0", "--dry-run"]);
    const viaProxy = async (word: string, nth: number, action: () => Promise<unknown>) =>
      `redis://127.0.0.1:${await servers.intercept(source, word, nth, action)}`;

    /** The least access that the guide lists, without some commands, as on a managed server. */
    async function restrictedUrl(...denied: string[]): Promise<string> {
      await source.client.call(
        "ACL",
        "SETUSER",
        "copier",
        "on",
        ">pw",
        "~*",
        "+@read",
        "+info",
        "+select",
        "+time",
        ...denied,
      );
      return `redis://copier:pw@127.0.0.1:${source.port}`;
    }

    /** Redis evicts keys before any client's command, so even a single large reply does harm beside an application. */
    async function besideApplication<T>(work: Promise<T>): Promise<T> {
      const state = { isDone: false };
      const result = work.finally(() => (state.isDone = true));
      while (!state.isDone) await source.client.ping();
      return result;
    }

    before(async () => {
      expectCode(await harness.up(), 0);
      ours = new Redis(`redis://${harness.nodes(1)[0]!.redis}`);
    });
    beforeEach(async () => {
      source = await servers.start();
    });
    afterEach(() => servers.stopAll());
    after(async () => {
      ours?.disconnect();
      await harness.remove();
    });

    describe("with a maxmemory", () => {
      it("keeps the sessions of another database while large hashes are read", async () => {
        await useNewDatabase();
        const { client } = source;
        for (const i of range(70)) await client.hset(`page:${i}`, "html", text(300_000));
        await client.select(1);
        for (const i of range(160)) await client.set(`session:${i}`, text(50_000), "EX", 3_600);
        await leaveRoom(source, 16 * MIB, "volatile-lru");
        expectCode(await copy(source.url), 0);
        expect([await ours.dbsize(), await client.dbsize()]).to.deep.equal([70, 160]);
      });

      it("loses no key in a copy and the guide's last run", async () => {
        await useNewDatabase();
        const { client } = source;
        for (const i of range(500)) await client.hset(`cart:${i}`, "items", text(60_000));
        for (const i of range(500)) await client.expire(`cart:${i}`, 3_600);
        await client.config("SET", "maxmemory", "50mb", "maxmemory-policy", "volatile-lru");
        expectCode(await copy(source.url), 0);
        expectCode(await copy(source.url, "--replace", "--extra", "delete"), 0);
        expect([await ours.dbsize(), await client.dbsize()]).to.deep.equal([500, 500]);
      });

      const shapes: Record<string, (client: Redis, i: number) => Promise<unknown>> = {
        "large strings": (client, i) => client.set(`k${i}`, text(400_000)),
        "large members": (client, i) => client.sadd(`k${i}`, text(200_000, 1), text(200_000, 2)),
        "one huge field among small ones": (client, i) =>
          client.hset(`k${i}`, "huge", text(400_000), ...range(600).flatMap((n) => [n, n])),
        "sets of integers": (client, i) =>
          Promise.all(range(20).map((n) => client.sadd(`k${i}:${n}`, ...range(500).map((m) => m - 32_000)))),
      };
      for (const [shape, write] of Object.entries(shapes))
        it(`evicts nothing for ${shape}`, async () => {
          for (const i of range(40)) await write(source.client, i);
          await leaveRoom(source, 2.5 * MIB);
          expectCode(await besideApplication(rehearse()), 0);
          expect(await stat(source, "evicted_keys")).to.equal(0);
        });

      it("evicts nothing for long names, which it rejects", async () => {
        for (const i of range(400)) await source.client.set(text(30_000, i), 1);
        await leaveRoom(source, 2.5 * MIB);
        expect(expectCode(await besideApplication(rehearse()), 1).out).to.include("400 rejected");
        expect(await stat(source, "evicted_keys")).to.equal(0);
      });

      for (const [remedy, name] of ["a higher maxmemory", "noeviction"].entries()) {
        it(`is refused when it is full, and copied with ${name}, as advised`, async () => {
          for (const i of range(100)) await source.client.set(`k${i}`, text(i === 0 ? 5 * MIB : 50_000));
          await leaveRoom(source, 150_000);
          const { err } = expectCode(await rehearse(), 1);
          expect(err).to.include("would evict keys");
          await source.client.call(...adviceIn(err)[remedy]!);
          expect(await valuesRead(source)).to.deep.equal([]);
          expect(expectCode(await besideApplication(rehearse()), 0).out).to.include("100 keys");
          expect(await stat(source, "evicted_keys")).to.equal(0);
        });
      }

      it("advises keeping the store's extra keys if it is so full that it has evicted some", async () => {
        for (const i of range(500)) await source.client.set(`k${i}`, text(1_000));
        await leaveRoom(source, -20_000);
        await until(async () => (await stat(source, "evicted_keys")) > 0);
        expect(expectCode(await rehearse(), 1).err).to.include("import again with --extra keep");
      });

      it("is refused before any value is read if one key does not fit, which is named", async () => {
        for (const i of range(600)) await source.client.set(`k${i}`, i);
        await source.client.hset("report", "pdf", text(6 * MIB), ...range(600).flatMap((n) => [n, n]));
        await leaveRoom(source, 4 * MIB);
        const { err } = expectCode(await rehearse(), 1);
        expect(err).to.include("to read db0/report");
        expect(await valuesRead(source)).to.deep.equal([]);
        await source.client.call(...adviceIn(err)[0]!);
        expectCode(await besideApplication(rehearse()), 0);
        expect(await stat(source, "evicted_keys")).to.equal(0);
      });

      for (const policy of ["noeviction", "volatile-lru"])
        it(`is copied above its limit if ${policy} can evict nothing`, async () => {
          for (const i of range(50)) await source.client.hset(`k${i}`, "f", text(300_000));
          await leaveRoom(source, -MIB, policy);
          expect(expectCode(await rehearse(), 0).out).to.include("50 keys");
        });

      for (const [type, add] of [
        ["set", (client: Redis) => client.sadd("large", text(6 * MIB))],
        ["hash", (client: Redis) => client.hset("large", ...range(750).flatMap((n) => [text(8_000, n), 1]))],
      ] as const)
        it(`evicts nothing without CONFIG and MEMORY, and is refused if a ${type} could be too large`, async () => {
          const url = await restrictedUrl("-memory");
          for (const i of range(40)) await source.client.set(`k${i}`, text(400_000));
          await leaveRoom(source, 3 * MIB);
          expectCode(await besideApplication(rehearse(url)), 0);
          await source.client.config("SET", "maxmemory", 0);
          await add(source.client);
          await leaveRoom(source, 3 * MIB);
          const { err } = expectCode(await besideApplication(rehearse(url)), 1);
          expect(err).to.include("refuses MEMORY USAGE");
          await source.client.call(...adviceIn(err)[0]!);
          expect(expectCode(await besideApplication(rehearse(url)), 0).out).to.include("41 keys");
          expect(await stat(source, "evicted_keys")).to.equal(0);
        });

      it("stops in time if it fills up midway", async () => {
        for (const i of range(100)) await source.client.set(`k${i}`, text(400_000));
        await leaveRoom(source, 200 * MIB);
        const url = await viaProxy("STRLEN", 1, async () =>
          source.client.config("SET", "maxmemory", (await stat(source, "used_memory")) + 200_000),
        );
        expect(expectCode(await rehearse(url), 1).err).to.include("would evict keys");
        expect(await stat(source, "evicted_keys")).to.equal(0);
      });

      it("fails and deletes nothing if another client makes it evict keys", async () => {
        await useNewDatabase();
        const { client } = source;
        for (const i of range(100)) await client.set(`k${i}`, text(50_000));
        expectCode(await copy(source.url), 0);
        const url = await viaProxy("SCAN", 1, async () => {
          const limit = (await stat(source, "used_memory")) - MIB;
          await client.config("SET", "maxmemory-policy", "allkeys-random", "maxmemory", limit);
          await until(async () => (await stat(source, "used_memory")) < limit + 100_000);
          await client.config("SET", "maxmemory", 0);
        });
        const { out, err } = expectCode(await copy(url, "--replace", "--extra", "delete", "-o", "json"), 1);
        const evicted = 100 - (await client.dbsize());
        expect(JSON.parse(out)).to.include({ evictedInRedis: evicted, extraDeleted: 0 });
        expect(err).to.include(`has evicted ${evicted} keys`).and.include("again with --extra keep");
        await client.call(...adviceIn(err)[0]!);
        expectCode(await copy(source.url, "--replace", "--extra", "keep"), 0);
        expect(await ours.dbsize()).to.equal(100);
      });

      it("keeps its record of which keys are in use", async () => {
        await source.client.config("SET", "maxmemory-policy", "allkeys-lfu", "lfu-decay-time", 0);
        await source.client.hset("k", "f", 1);
        const before = await source.client.object("FREQ", "k");
        expectCode(await rehearse(), 0);
        expect(await source.client.object("FREQ", "k")).to.equal(before);
      });
    });

    describe("with limits for clients", () => {
      it("is copied within its client-output-buffer-limit", async () => {
        for (const i of range(100)) await source.client.hset(`k${i}`, "f", text(600_000));
        await source.client.config("SET", "client-output-buffer-limit", "normal 32mb 0 0");
        const { out, err } = expectCode(await rehearse(), 0);
        expect(out).to.include("100 keys");
        expect(err).not.to.include("Trying again");
      });

      it("is copied within a limit that it does not tell, except for a larger key", async () => {
        const url = await restrictedUrl();
        for (const i of range(100)) await source.client.hset(`k${i}`, "f", text(60_000));
        await source.client.hset("large", "f", text(2 * MIB));
        await source.client.config("SET", "client-output-buffer-limit", "normal 256kb 0 0");
        const { out, err } = expectCode(await rehearse(url), 1);
        expect(out).to.include("100 keys").and.include("1 rejected");
        expect(err)
          .to.match(/large: .*client-output-buffer-limit/)
          .and.not.include("TLS");
        await source.client.config("SET", "client-output-buffer-limit", "normal 4mb 0 0");
        expectCode(await rehearse(url), 0);
      });

      it("disconnects no client for its maxmemory-clients", async () => {
        for (const i of range(100)) await source.client.hset(`k${i}`, "f", text(100_000));
        await source.client.hset("large", "f", text(2 * MIB));
        await leaveRoom(source, 100 * MIB);
        await source.client.config("SET", "maxmemory-clients", "1%");
        const { out, err } = expectCode(await besideApplication(rehearse()), 1);
        expect(out).to.include("100 keys");
        expect(err).to.match(/large: .*maxmemory-clients/);
        await source.client.config("SET", "maxmemory-clients", "8mb");
        expectCode(await rehearse(), 0);
        expect(await stat(source, "evicted_clients")).to.equal(0);
      });
    });

    it("does not send a hash that is too large to store, with or without MEMORY", async () => {
      for (const i of range(1_500)) await source.client.hset("huge", i, text(200_000));
      for (const url of [source.url, await restrictedUrl("-memory")])
        expect(expectCode(await rehearse(url), 1).err).to.match(/huge: a value of .* is too large/);
      expect(await valuesRead(source)).to.deep.equal([]);
    });

    it("may lose most of its keys to their TTLs, but not to a flush beside those of another database", async () => {
      await useNewDatabase();
      const { client } = source;
      const expire = async (count: number) => {
        for (const i of range(count)) await client.pexpire(`k${i}`, 1);
        await until(async () => (await client.keys("*")).length === 50 - count);
      };
      const fill = () => Promise.all(range(50).map((i) => client.set(`k${i}`, i, "EX", 3_600)));
      await fill();
      expectCode(await copy(await viaProxy("SCAN", 1, () => expire(30))), 0);
      expect(await ours.dbsize()).to.equal(20);
      await fill();
      await client.select(1);
      await fill();
      const url = await viaProxy("SCAN", 1, async () => {
        await expire(50);
        await client.multi().select(0).flushdb().exec();
      });
      expect(expectCode(await copy(url, "--extra", "delete"), 1).err).to.include("shrunk from 50 to 0");
      expect(await ours.dbsize()).to.equal(20);
    });

    it("names TMPDIR if no temporary directory is writable, and is read once that is set", async () => {
      // Long names fill the inventory's cache with fewer keys.
      await source.client.mset(range(5_000).flatMap((i) => [text(1_000, i), 1]));
      const writable = `${harness.directory}/temporary`;
      mkdirSync(writable);
      const script = `
        mount -t tmpfs tmpfs "$0" && cd /proc &&
        for each in /tmp /var/tmp; do mount --rbind $each $each && mount -o remount,bind,ro $each || exit 9; done &&
        exec "$@" >/dev/null`;
      const args = [
        "import",
        `${source.url}/0`,
        "--dry-run",
        "--endpoint",
        `http://${harness.nodes(1)[0]!.client}`,
      ];
      const run = (TMPDIR?: string) =>
        spawnSync("unshare", ["-rm", "sh", "-c", script, writable, process.execPath, CLI_MAIN, ...args], {
          env: { ...process.env, TMPDIR },
          encoding: "utf8",
        });
      const refused = run();
      expect(`${refused.status} ${refused.stderr}`).to.match(/^1 .*set TMPDIR/s);
      const repeated = run(writable);
      expect(repeated.status, repeated.stderr).to.equal(0);
    });

    describe("as a Cluster", () => {
      let nodes: [RedisServer, RedisServer, RedisServer, replica: RedisServer];

      beforeEach(async () => {
        nodes = (await servers.startCluster()) as typeof nodes;
        const cluster = new Cluster([{ host: "127.0.0.1", port: nodes[0].port }]);
        await Promise.all(range(40).map((i) => cluster.set(`k${i}`, i))).finally(() => cluster.disconnect());
        await until(async () => (await nodes[3].client.dbsize()) === (await nodes[0].client.dbsize()));
      });

      it("is refused before any value is read if one shard is full, which is named", async () => {
        await leaveRoom(nodes[2], 150_000);
        const { err } = expectCode(await rehearse(nodes[3].url), 1);
        expect(err).to.include(`${nodes[2].port} would evict keys`);
        await nodes[2].client.call(...adviceIn(err)[0]!);
        for (const node of nodes) expect(await valuesRead(node)).to.deep.equal([]);
        expect(expectCode(await rehearse(nodes[3].url), 0).out).to.include("40 keys");
        expect(await stat(nodes[2], "evicted_keys")).to.equal(0);
      });

      it("is copied without the keys in a slot that their shard does not own", async () => {
        await useNewDatabase();
        const [owner, holder] = [nodes[0].client, nodes[1].client];
        const slot = await owner.cluster("KEYSLOT", "{b}stray");
        await holder.call("CLUSTER", "SETSLOT", slot, "IMPORTING", await owner.cluster("MYID"));
        for (const i of range(30)) await holder.pipeline().asking().set(`{b}stray${i}`, 1).exec();
        await holder.call("CLUSTER", "SETSLOT", slot, "STABLE");
        const { out, err } = expectCode(await copy(nodes[0].url), 0);
        expect(out).to.equal("imported 40 keys\n");
        expect(err).to.include("Left out 30 keys");
        // Redis hides their names.
        if (program === "valkey-server") expect(err).to.include("{b}stray");
      });

      const awaitTakeover = async (): Promise<void> => {
        for (const { client } of nodes)
          await until(async () =>
            (await client.cluster("SLOTS")).some(([, , primary]) => primary![1] === nodes[3].port),
          );
      };

      it("is copied through a failover to a replica that is in sync", async () => {
        await useNewDatabase();
        await servers.interceptShard(nodes, nodes[0], 1, async () => {
          await nodes[3].client.cluster("FAILOVER");
          await awaitTakeover();
        });
        expect(expectCode(await copy(nodes[1].url), 0).out).to.equal("imported 40 keys\n");
        expect(await stat(nodes[3], "second_repl_offset")).to.be.above(0);
      });

      it("is refused after a failover to a replica that has missed a write", async () => {
        const [primary, , , replica] = nodes;
        await replica.client.config("SET", "masterauth", "wrong");
        await primary.client.call("CLIENT", "KILL", "TYPE", "replica");
        await primary.client.set("{b}missed", 1);
        await servers.interceptShard(nodes, primary, 1, async () => {
          await replica.client.cluster("FAILOVER", "TAKEOVER");
          await awaitTakeover();
        });
        expect(expectCode(await rehearse(nodes[1].url), 1).err).to.include("without the latest writes");
      });
    });
  });
