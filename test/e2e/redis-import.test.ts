import { execFileSync } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Cluster, Redis } from "ioredis";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { signalNodes } from "../support/real/node-signals.ts";
import { type RedisServer, RedisServers } from "../support/real/redis-servers.ts";
import { eventually, until } from "../support/until.ts";

/** With the tests' longer timeouts, a pause of three seconds would be no fault. */
const DEFAULT_TIMEOUTS = { DYNAMOKV_TIMEOUT_SCALE: "1" };
const BINARY = Buffer.from([0, 0xff, 0xfe]);
const range = (length: number) => Array.from({ length }, (_, i) => i);

describe("dynamokv import from Redis", () => {
  const harness = new LocalClusterHarness(DEFAULT_TIMEOUTS);
  const servers = new RedisServers();
  const closers: (() => unknown)[] = [];
  let source: RedisServer;
  let ours: Redis;
  /** Each test has a database of its own, because a flush would leave tombstones. */
  let database = 0;

  const run = (...args: string[]) => harness.cli(3, ["import", ...args]);
  const into = () => ["--into", `redis.${database}`];
  const copy = (...flags: string[]) => run(`${source.url}/0`, ...into(), ...flags);
  const counts = async (code: number, ...flags: string[]) =>
    JSON.parse(expectCode(await copy("-o", "json", ...flags), code).out);

  before(async () => {
    expectCode(await harness.up(), 0);
    ours = new Redis(`redis://${harness.nodes(1)[0]!.redis}`);
  });
  const useNewDatabase = () => ours.select(++database);
  beforeEach(async () => {
    source = await servers.start();
  });
  afterEach(async () => {
    for (const close of closers.splice(0)) await close();
    await servers.stopAll();
  });
  after(async () => {
    ours?.disconnect();
    await harness.remove();
  });

  async function expectEqual(...shards: Redis[]) {
    const expected = Object.assign({}, ...(await Promise.all(shards.map(dump))));
    const actual = await eventually(() => dump(ours));
    expect(Object.keys(actual)).to.have.length(Object.keys(expected).length);
    for (const [key, { expires, ...value }] of Object.entries<Dumped>(expected)) {
      expect(actual[key], key).to.deep.include(value);
      expect(actual[key]!.expires, key).to.be.closeTo(expires, expires === -1 ? 0 : 1_000);
    }
  }

  it("copies strings, hashes and sets with any bytes and their TTLs, as the Redis port would store them", async () => {
    await useNewDatabase();
    const { client } = source;
    const odd = [BINARY, "", "\uFEFFbom", "\0AP/+", "__proto__", "10", "9", 'q"\n', "😀", "\uFFFD"];
    for (const key of odd.filter((each) => each !== "")) await client.set(key, key);
    await client.mset("..", "", "json", '{"a":"b"}', "counter", 41, "large", Buffer.alloc(2 ** 20, 0xfe));
    await client.hset("hash", ...odd.flatMap((name) => [name, name]));
    await client.sadd("set", ...odd);
    await client.hset("heavy", "text", "x".repeat(700_000));
    await client.sadd("full", ...range(2_000));
    await client.multi().expire("hash", 7_200).expire("set", 600).expire("json", 60_000).exec();
    expect(expectCode(await copy(), 0).out).to.equal("imported 17 keys\n");
    await expectEqual(client);

    expect([await ours.incr("counter"), await ours.hset("hash", "new", 1)]).to.deep.equal([42, 1]);
    expect([await ours.expire("set", 9_000), await ours.persist("json")]).to.deep.equal([1, 1]);
    expect(await ours.ttl("set")).to.be.closeTo(9_000, 60);
    await ours.multi().decr("counter").set("counter", 41).exec();
    await ours.hdel("hash", "new");
    expect(await counts(1)).to.include({ same: 15, changed: 2 });
  });

  it("names every key that it cannot store, copies the others, and fails", async () => {
    await useNewDatabase();
    const { client } = source;
    await client.mset("fine", 1, "", "no name", "k".repeat(1_025), 1);
    await client.rpush("list", "job");
    await client.zadd("ranking", 1, "ada");
    await client.xadd("stream", "*", "a", 1);
    await client.setrange("photo", 2 ** 20, "x");
    await client.setrange("video", 17 * 2 ** 20, "x");
    await client.setrange("film", 65 * 2 ** 20, "x");
    await client.sadd("crowd", ...range(2_001));
    await client.multi().hset("tokens", "a", 1, "b", 2).hset("plain", "a", 1).exec();
    await client.call("HEXPIRE", "tokens", 600, "FIELDS", 1, "b");
    await client.set("eternal", 1, "PXAT", 2 ** 60);
    const { out, err } = expectCode(await copy(), 1);
    expect(out).to.equal("imported 3 keys\n10 rejected\n");
    for (const line of [
      '/"": a key must have 1 to 1024 bytes',
      "kkk: a key must have",
      "/list: the type list is not supported",
      "/ranking: the type zset",
      "/stream: the type stream",
      "/photo: ",
      "/video: ",
      "/film: a value of 65",
      "/crowd: the set has 2001 elements",
      "/tokens: some of its fields have a TTL",
    ])
      expect(err).to.include(line);
    expect(await ours.keys("*")).to.have.members(["fine", "plain", "eternal"]);
  });

  it("copies every database, or the one that the URL names", async () => {
    const { client, url } = source;
    expect(expectCode(await run(url), 2).err).to.include("Redis has no keys");
    await client.multi().set("k", "zero").select(15).set("k", "fifteen").exec();
    expect(expectCode(await run(`${url}/3`), 2).err).to.include("databases, which have keys: 0, 15");
    expect(expectCode(await run(`${url}/15`, "--dry-run"), 0).out).to.match(/^create +redis\.15\/k\nDry run/);
    expect(expectCode(await run(url, "--extra", "keep"), 0).out).to.equal("imported 2 keys\n");
    const replies = await ours.pipeline().select(0).get("k").select(15).get("k").exec();
    expect(replies!.map(([, reply]) => reply)).to.deep.equal(["OK", "zero", "OK", "fifteen"]);
    await client.del("k");
    expect(expectCode(await run(url), 1).err).to.include("keys that Redis does not have");
    expectCode(await run(url, "--extra", "delete"), 0);
    expect(await ours.get("k")).to.equal(null);
    expect(expectCode(await run(url, "--into", "redis.1"), 2).err).to.include("number of one database");
    expect(expectCode(await run(`${url}/0`, "--into", "carts"), 2).err).to.include("redis.0 to redis.15");
    const wide = await servers.start(() => ["--databases", "32"]);
    await wide.client.multi().select(20).set("k", 1).exec();
    expect(expectCode(await run(wide.url), 2).err).to.include("keys in database 20");
  });

  it("neither overwrites nor brings back what the store has changed, unless it is told to", async () => {
    await useNewDatabase();
    await source.client.multi().mset("a", 1, "b", 2).hset("h", "f", 1).exec();
    await counts(0);
    await ours.del("a");
    await ours.hset("h", "g", 2);
    expect(await counts(1)).to.include({ stored: 0, same: 1, changed: 1, deleted: 1 });
    expect([await ours.get("a"), await ours.hlen("h")]).to.deep.equal([null, 2]);
    await ours.set("own", 1);
    const { err } = expectCode(await copy("--extra", "delete"), 1);
    expect(err).to.include("the store keeps 1 keys").and.not.include("Deleted");
    expect(await counts(1, "--missing")).to.include({ stored: 1, changed: 1 });
    await source.client.rpush("list", "job");
    expect(await counts(1, "--replace", "--extra", "delete")).to.include({
      stored: 1,
      same: 2,
      rejected: 1,
      extraDeleted: 0,
    });
    await source.client.del("list");
    expect(await counts(0, "--extra", "delete")).to.include({ same: 3, extraDeleted: 1 });
    await expectEqual(source.client);
  });

  it("catches up with the TTLs and deletes in Redis since an earlier copy", async () => {
    await useNewDatabase();
    const { client } = source;
    const loggedOut = range(150).map((i) => `session:${i}`);
    for (const key of ["shorter", "longer", "persisted", ...loggedOut]) await client.set(key, 1, "EX", 3_600);
    await client.set("limited", 1);
    await counts(0);
    await client.multi().expire("shorter", 600).expire("longer", 7_200).persist("persisted").exec();
    await client.multi().expire("limited", 600).del(loggedOut).exec();
    expect(await counts(1, "--extra", "keep")).to.include({ changed: 4 });
    expect(expectCode(await copy("--replace"), 1).err).to.include("150 keys that Redis does not have");
    expect(await counts(0, "--extra", "keep")).to.include({ same: 4, extra: 150, extraDeleted: 0 });
    expect(await counts(0, "--extra", "delete", "--dry-run")).to.include({ extra: 150, extraDeleted: 0 });
    expect(await counts(0, "--extra", "delete")).to.include({ extra: 150, extraDeleted: 150 });
    await expectEqual(client);
  });

  it("gives a key without a TTL the database's default, and takes that for no difference", async () => {
    await useNewDatabase();
    const bucket = `redis.${database}`;
    expectCode(await harness.cli(3, ["bucket", "set", bucket, "--ttl", "1h"]), 0);
    for (const { client } of harness.nodes(3))
      await until(async () => {
        const put = await fetch(`http://${client}/v1/kv/${bucket}/probe`, { method: "PUT", body: "1" });
        return put.headers.has("X-Dynamo-Expires");
      });
    await ours.del("probe");
    await source.client.set("k", 1);
    await counts(0);
    expect((await harness.cli(3, ["get", bucket, "k", "-o", "json"])).out).to.include('"expires"');
    expect(await ours.ttl("k")).to.equal(-1);
    expect(await counts(0)).to.include({ same: 1 });
  });

  it("fails if keys change meanwhile, and then deletes nothing", async () => {
    await useNewDatabase();
    await ours.set("own", 1);
    await source.client.mset("still", 1, "changed", 1, "deleted", 1, "limited", 1);
    const port = await servers.intercept(source, "SCAN", 2, () =>
      source.client.multi().mset("changed", 2, "added", 1).del("deleted").expire("limited", 600).exec(),
    );
    const { err } = expectCode(await run(`redis://127.0.0.1:${port}/0`, ...into(), "--extra", "delete"), 1);
    expect(err).to.include("4 keys changed in Redis meanwhile").and.not.include("still");
    expect(await ours.get("own")).to.equal("1");
    await counts(0, "--replace", "--extra", "delete");
    await expectEqual(source.client);
  });

  it("deletes nothing if Redis loses its data before it is scanned", async () => {
    await useNewDatabase();
    const keys = range(10).map((i) => `k${i}`);
    const fill = () => source.client.mset(keys.flatMap((key) => [key, 1]));
    await fill();
    await counts(0);
    const restarted = await servers.start();
    await restarted.client.mset(keys.slice(1).flatMap((key) => [key, 1]));
    const losses: [message: string, lose: (server: { port: number }) => unknown][] = [
      ["from 10 to 0 keys", () => source.client.flushall()],
      ["from 10 to 2 keys", () => source.client.del(keys.slice(2))],
      ["has restarted", (server) => (server.port = restarted.port)],
    ];
    for (const [message, lose] of losses) {
      await fill();
      const server = { port: source.port };
      // The survey asks first, and each scan again. The scan that loses its connection starts over.
      const port = await servers.intercept(server, "DBSIZE", 2, async () => (await lose(server), true));
      const args = [`redis://127.0.0.1:${port}/0`, ...into(), "--replace", "--extra", "delete"];
      expect(expectCode(await run(...args), 1).err).to.include(message);
      expect(await ours.keys("*")).to.have.members(keys);
    }
  });

  it("outlasts a lost connection, and keys that expire meanwhile", async () => {
    await useNewDatabase();
    await source.client.mset(range(1_200).flatMap((i) => [`k${i}`, i]));
    await source.client.mset(range(50).flatMap((i) => [`brief${i}`, i]));
    for (const i of range(50)) await source.client.pexpire(`brief${i}`, 3_000);
    const port = await servers.intercept(source, "SCAN", 2, () => sleep(3_100, true));
    const { err } = expectCode(await run(`redis://127.0.0.1:${port}/0`, ...into()), 0);
    expect(err).to.include("Trying again");
    await expectEqual(source.client);
  });

  it("writes only the rest after it was killed", async () => {
    await useNewDatabase();
    await source.client.mset(range(3_000).flatMap((i) => [`k${i}`, i]));
    let isDue = false;
    const port = await servers.intercept(source, "SCAN", 6, () => ((isDue = true), sleep(1_000)));
    const args = ["import", `redis://127.0.0.1:${port}/0`, ...into()];
    expect((await harness.command(3, args, { killWhen: () => isDue })).code).to.equal(null);
    const { stored, same } = await counts(0);
    expect(stored + same).to.equal(3_000);
    expect(same).to.be.within(1_000, 2_000);
    await expectEqual(source.client);
  });

  it("logs in with a password and certificates, and prints no password", async () => {
    await useNewDatabase();
    // One certificate serves as the CA, the server's and the client's. It lacks the address that the shard announces.
    const [certFile, keyFile] = [`${harness.directory}/redis.crt`, `${harness.directory}/redis.key`];
    const request =
      "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost";
    execFileSync("openssl", [...request.split(" "), "-out", certFile, "-keyout", keyFile], { stdio: "pipe" });
    const { client, port, tlsPort } = await servers.start((ports) => [
      ...`--tls-port ${ports.tlsPort} --cluster-enabled yes --cluster-announce-ip 127.0.0.1`.split(" "),
      "--tls-cert-file",
      certFile,
      "--tls-key-file",
      keyFile,
      "--tls-ca-cert-file",
      certFile,
    ]);
    await client.call("CLUSTER", "ADDSLOTSRANGE", 0, 16_383);
    await eventually(() => client.set("k", 1));
    const rights = ["~*", "+@read", "+info", "+select", "+time", "+cluster|slots", "+cluster|nodes"];
    await client.call("ACL", "SETUSER", "copier", "on", ">s3cret/#", ...rights);
    await client.call("ACL", "SETUSER", "narrow", "on", ">s3cret", ...rights.with(0, "~other:*"));
    await client.config("SET", "requirepass", "s3cret");
    const ca = ["--redis-ca-file", certFile];
    const tls = [...ca, "--redis-cert-file", certFile, "--redis-key-file", keyFile];
    const [plain, secure] = [`127.0.0.1:${port}/0`, `localhost:${tlsPort}/0`];
    const cases: [code: number, message: string, url: string, ...flags: string[]][] = [
      [0, "imported 1 keys", `rediss://copier:s3cret%2F%23@${secure}`, ...tls],
      [0, "1 already present", `redis://:s3cret@${plain}`],
      [0, "1 already present", `redis://s3cret@${plain}`],
      [1, "REDISCLI_AUTH", `redis://${plain}`],
      [1, "WRONGPASS", `redis://:s3cret2@${plain}`],
      [1, "NOPERM", `redis://narrow:s3cret@${plain}`],
      [1, "--redis-ca-file", `rediss://:s3cret@${secure}`],
      [1, "cannot read Redis", `rediss://:s3cret@${secure}`, ...ca],
      [1, "does not match", `rediss://:s3cret@127.0.0.1:${tlsPort}/0`, ...tls],
      [1, "rediss://", `redis://:s3cret@${secure}`],
      [2, "not encrypted", `redis://:s3cret@${plain}`, ...ca],
      [2, "percent-encode", `redis://copier:s3cret/#@${plain}`],
      [2, "percent-encode", `redis://:s3cret%@${plain}`],
      [2, "the URL must be", `redis:/:s3cret@${plain}`],
      [2, "the URL must be", `valkey://:s3cret@${plain}`],
      [2, "the URL must be", `redis://${plain}?password=s3cret`],
      [2, "too many arguments", `redis://:s3cret@${plain}`, `redis://:s3cret@${plain}`],
    ];
    for (const [code, message, ...args] of cases) {
      const { out, err } = expectCode(await run(...args, ...into()), code);
      expect(out + err, args[0])
        .to.include(message)
        .and.not.include("s3cret");
    }
    const env = { REDISCLI_AUTH: "s3cret/#" };
    expectCode(await harness.command(3, ["import", `redis://copier@${plain}`, ...into()], { env }), 0);
    const withoutAuth = await servers.start(() => ["--rename-command", "AUTH", ""]);
    const { err } = expectCode(await run(`redis://:s3cret@127.0.0.1:${withoutAuth.port}`), 1);
    expect(err).to.include("unknown command").and.not.include("s3cret");
  });

  it("refuses the replica of a single server, and names its primary", async () => {
    const replica = await servers.start(() => ["--replicaof", "127.0.0.1", `${source.port}`]);
    expect(expectCode(await run(replica.url), 1).err).to.include(`its primary, 127.0.0.1:${source.port}`);
  });

  describe("a Cluster", () => {
    let nodes: RedisServer[];
    let cluster: Cluster;
    const primaries = () => nodes.slice(0, 3).map(({ client }) => client);

    beforeEach(async () => {
      await useNewDatabase();
      nodes = await servers.startCluster();
      cluster = new Cluster([{ host: "127.0.0.1", port: nodes[0]!.port }]).on("error", () => undefined);
      closers.push(() => cluster.disconnect());
    });

    it("is copied in full from a replica's address, although two nodes pause for 3 s", async () => {
      await Promise.all(range(3_000).map((i) => cluster.hset(`device:${i}`, "id", i, BINARY, BINARY)));
      await Promise.all(range(60).map((i) => cluster.set(`session:${i}`, i, "EX", 3_600)));
      await Promise.all(range(60).map((i) => cluster.sadd(`tags:${i}`, i, "tea")));
      let pause: Promise<void> | undefined;
      await servers.interceptShard(nodes, nodes[1]!, 1, async () => {
        const paused = harness.nodes(3).slice(0, 2);
        await signalNodes(paused, "SIGSTOP");
        pause = sleep(3_000).then(() => signalNodes(paused, "SIGCONT"));
      });
      const args = ["import", `${nodes[3]!.url}/0`, ...into()];
      const { out, err } = expectCode(await harness.command(3, args, { env: DEFAULT_TIMEOUTS }), 0);
      expect(pause).to.not.equal(undefined);
      await pause;
      expect(out).to.equal("imported 3120 keys\n");
      expect(err).to.match(/^importing: \d+ %, \d+ of 3120 keys/m);
      await expectEqual(...primaries());
    });

    it("loses no key of a slot that moves to a shard which has been scanned", async () => {
      await Promise.all(range(60).map((i) => cluster.set(`k${i}`, i)));
      const [to, , from] = nodes as [RedisServer, RedisServer, RedisServer];
      const key = (await from.client.randomkey())!;
      const [slot, id] = [await from.client.cluster("KEYSLOT", key), await to.client.cluster("MYID")];
      await servers.interceptShard(nodes, from, 1, async () => {
        await to.client.call("CLUSTER", "SETSLOT", slot, "IMPORTING", await from.client.cluster("MYID"));
        await from.client.call("CLUSTER", "SETSLOT", slot, "MIGRATING", id);
        await from.client.call("MIGRATE", "127.0.0.1", to.port, key, 0, 60_000);
        for (const client of primaries()) await client.call("CLUSTER", "SETSLOT", slot, "NODE", id);
      });
      const { out, err } = expectCode(await run(`${to.url}/0`, ...into()), 0);
      expect([out, err.includes("slots have moved")], err).to.deep.equal(["imported 60 keys\n", true]);
      await expectEqual(...primaries());
    });

    it("is refused while a slot is moving or has no owner, or a shard is down", async () => {
      await Promise.all(range(60).map((i) => cluster.set(`k${i}`, i)));
      const [first, second, third] = nodes as [RedisServer, RedisServer, RedisServer];
      const refusal = async () => expectCode(await run(`${first.url}/0`, ...into()), 1).err;
      await second.client.call("CLUSTER", "SETSLOT", 6_000, "MIGRATING", await third.client.cluster("MYID"));
      expect(await refusal()).to.include(`slot 6000 is moving to or from 127.0.0.1:${second.port}`);
      await second.client.call("CLUSTER", "SETSLOT", 6_000, "STABLE");
      await second.client.call("CLUSTER", "DELSLOTS", 6_000);
      expect(await refusal()).to.include("16383 slots instead of 16384");
      await third.stop();
      expect(await refusal()).to.include(
        `cannot read Redis at 127.0.0.1:${third.port}: connect ECONNREFUSED`,
      );
      expect(await ours.dbsize()).to.equal(0);
    });
  });
});

interface Dumped {
  type: string;
  value: string[];
  expires: number;
}

/** Everything that a Redis client can read in the selected database. */
async function dump(client: Redis): Promise<Record<string, Dumped>> {
  const keys = await client.keysBuffer("*");
  const dumped: Record<string, Dumped> = {};
  const read = async (key: Buffer) => {
    const type = await client.type(key);
    const reads = { string: ["GET"], hash: ["HKEYS", "HVALS"], set: ["SMEMBERS"] }[type]!;
    const replies = await Promise.all(reads.map((name) => client.callBuffer(name, key)));
    const [names, values] = replies.map((reply) =>
      ([reply].flat() as Buffer[]).map((each) => each.toString("hex")),
    );
    const value = names!.map((name, i) => `${name}=${values?.[i]}`).sort();
    dumped[`key ${key.toString("latin1")}`] = { type, value, expires: await client.pexpiretime(key) };
  };
  while (keys.length > 0) await Promise.all(keys.splice(0, 50).map(read));
  return dumped;
}
