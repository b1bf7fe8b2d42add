import { hash } from "node:crypto";
import { expect } from "chai";
import { until } from "../../../../support/until.ts";
import { failed } from "../../../../support/api/cluster-service.ts";
import { RedisHarness } from "../../../../support/api/redis-harness.ts";

const INCR = "return redis.call('INCR', KEYS[1])";
const onKey = (source: string, ...args: string[]): string[] => ["EVAL", source, "1", "k", ...args];

describe("Redis scripts", () => {
  let harness: RedisHarness;

  beforeEach(() => (harness = new RedisHarness({ keyTimeoutMs: 20_000 })).start());
  afterEach(() => harness.stop());

  /** Pipelines the commands, and returns the replies with spaces for line ends. */
  async function send(...commands: string[][]): Promise<string> {
    const client = await harness.connect();
    client.send(...commands, ["PING"]);
    await until("all replies have arrived", () => client.text.endsWith("+PONG\r\n"));
    return client.text.replaceAll("\r\n", " ").replace(/ \+PONG $/, "");
  }

  it("change nothing if they do something unsupported or exceed a limit, even under pcall", async () => {
    await send(["HSET", "k", "a", "1"]);
    for (const [code, statement] of [
      ["UNSUPPORTED", "redis.pcall('GET', 'other')"],
      ["UNSUPPORTED", "redis.pcall('DEL', 'k', 'other')"],
      ["UNSUPPORTED", "redis.pcall('SELECT', 1)"],
      ["UNSUPPORTED", "redis.pcall('ZADD', 'k', 1, 1)"],
      ["UNSUPPORTED", "redis.pcall('JSON.GET', 'k')"],
      ["UNSUPPORTED", "redis.pcall('FLUSHALL')"],
      ["UNSUPPORTED", "redis.pcall('HSCAN', 'k', 0)"],
      ["UNSUPPORTED", "redis.pcall('EVAL', 'return 1', 1, 'k')"],
      ["TOOLARGE", "for i = 1, 1000 do redis.pcall('TIME') end"],
      ["TOOLARGE", "redis.pcall('SET', 'k', ('x'):rep(1025):rep(1024))"],
      ["TOOLARGE", "redis.pcall('HSET', 'k', 'b', ('x'):rep(1000):rep(600))"],
      ["TOOLARGE", "local s = ('x'):rep(1e5) for i = 1, 99 do redis.pcall('SET', 'k', s) end"],
      ["TOOLARGE", "while true do end"],
    ]) {
      const script = onKey(`redis.call('HSET', 'k', 'a', 9) pcall(function() ${statement} end)`);
      expect(await send(script, ["HINCRBY", "k", "a", "0"]), statement).to.match(
        new RegExp(`^-${code} .*nothing was changed :1$`),
      );
    }
  });

  it("keep their earlier writes after an ordinary error", async () => {
    expect(await send(onKey("redis.call('INCR', 'k') redis.call('HGET', 'k', 'a')"))).to.match(
      /^-WRONGTYPE Op/,
    );
    expect(await send(onKey("redis.call('INCR', 'k') error({err = 'MINE x'})"), onKey(INCR))).to.equal(
      "-MINE x :3",
    );
    expect(harness.observed).to.not.include("eval mine");
  });

  it("cannot write if they are read-only or have no key", async () => {
    expect(await send(["EVAL_RO", INCR, "1", "k"])).to.match(/^-ERR Write commands are not allowed/);
    expect(await send(["EVAL", "redis.call('INCR', '')", "0"])).to.match(/^-UNSUPPORTED/);
    expect(await send(["EXISTS", "k"])).to.equal(":0");
  });

  it("keep their place in a pipeline, also beside a script that is unknown", async () => {
    const bySha = (source: string): string[] => ["EVALSHA", hash("sha1", source).toUpperCase(), "1", "k"];
    const replies = await send(
      ["SCRIPT", "LOAD", INCR],
      bySha("?"),
      ...Array.from({ length: 100 }, (_, i) => (i % 3 ? bySha(INCR) : ["INCR", "k"])),
    );
    const counts = Array.from({ length: 100 }, (_, i) => `:${i + 1}`).join(" ");
    expect(replies).to.equal(
      `$40 ${hash("sha1", INCR)} -NOSCRIPT No matching script. Please use EVAL. ${counts}`,
    );
  });

  it("are one step of a transaction, unless it would have to be atomic across keys", async () => {
    for (const refused of [
      ["EVAL", INCR, "1", "b"],
      ["EVAL", INCR, "2", "k", "b"],
      ["MSETNX", "k", "1", "b", "1"],
    ])
      expect(await send(["MULTI"], onKey(INCR), refused, ["EXEC"])).to.match(/-UNSUPPORTED .* -EXECABORT/);
    expect(await send(["MULTI"], ["SET", "k", "4"], onKey(INCR), ["GET", "k"], ["EXEC"])).to.match(
      /\*3 \+OK :5 \$1 5$/,
    );
    expect(harness.conditionalWrites).to.deep.equal(["put script read"]);
  });

  it("can compare and replace the largest value, but not return it without limit", async () => {
    const [a, b] = ["a".repeat(1024 * 1024), "b".repeat(1024 * 1024)];
    const swap = "if redis.call('GET', 'k') == ARGV[1] then return redis.call('SET', 'k', ARGV[2]) end";
    expect(await send(["SET", "k", a], onKey(swap, a, b))).to.equal("+OK +OK");
    const reads = Array.from({ length: 17 }, () => ["GET", "k"]);
    expect(await send(["MULTI"], ...reads, onKey("redis.call('DEL', 'k')"), ["EXEC"])).to.include(
      "*18 -TOOLARGE",
    );
    expect((await send(onKey("return redis.call('GET', 'k')"))) === `$${b.length} ${b}`).to.equal(true);
    await until("all memory is released", () => harness.inflightBytes === 0);
  });

  it("get UNCERTAIN if they have run, but their transaction has no room for the reply", async () => {
    await harness.stop();
    await (harness = new RedisHarness({ keyTimeoutMs: 20_000, maxInflightBytes: 2 ** 30 })).start();
    await send(["SET", "large", "x".repeat(1024 * 1024)]);
    const reads = Array.from({ length: 64 }, () => ["GET", "large"]);
    const script = onKey("return {redis.call('INCR', 'k')}");
    // DBSIZE makes the script wait for the reads.
    const replies = await send(["MULTI"], ...reads, ["DBSIZE"], script, ["EXEC"], ["GET", "k"]);
    expect(replies.slice(-200)).to.match(/-UNCERTAIN .* \$1 1$/);
  });

  it("are charged for an unsent reply that has no bulk strings", async () => {
    harness.http.service.get = () => new Promise(() => undefined);
    const client = await harness.connect();
    client.send(["GET", "slow"], onKey("local t = {} for i = 1, 1e4 do t[i] = 2^62 end return t"));
    await until("the script has run", () => harness.observed.includes("eval ok"));
    expect(harness.inflightBytes).to.be.above(10_000 * String(2 ** 62).length);
  });

  it("can release a lock while the disks are full, but add nothing", async () => {
    await send(["SET", "k", "1"]);
    const cluster = await harness.http.service.cluster();
    for (const { store } of cluster.nodes)
      store.rejectWrites({ kind: "failed", code: "read_only", message: "the disk is full" });
    expect(await send(onKey(`redis.call('DEL', 'k') ${INCR}`))).to.match(/^-OOM .*nothing was changed/);
    expect(await send(["MULTI"], ["DEL", "k"], onKey(INCR), ["EXEC"])).to.match(/\*2 -OOM .* -OOM/);
    const release = onKey("return redis.call('DEL', 'k')");
    expect(await send(["MULTI"], onKey(INCR), ["EXEC"], ["INCR", "k"], release)).to.match(
      /\*1 -OOM .* -OOM .* :1$/,
    );
  });

  it("get UNCERTAIN and are not repeated if they may have written", async () => {
    harness.http.service.failure = failed("read_only", "lost", true);
    expect(await send(onKey(INCR))).to.match(/^-UNCERTAIN/);
    expect(harness.conditionalWrites).to.have.length(1);
  });

  it("can be turned off", async () => {
    await harness.stop();
    await (harness = new RedisHarness({ hasScripts: false })).start();
    for (const command of [onKey(INCR), ["SCRIPT", "LOAD", INCR]])
      expect(await send(command)).to.match(/^-UNSUPPORTED .*DYNAMOKV_REDIS_SCRIPTS/);
  });
});
