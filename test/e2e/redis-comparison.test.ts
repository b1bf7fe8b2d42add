import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import { expect } from "chai";
import { Redis } from "ioredis";
import { reservePorts } from "../support/real/free-ports.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { PROPERTY_SEED, scaled } from "../support/property-defaults.ts";
import { SeededRandom } from "../support/seeded-random.ts";
import { REDIS_CASES } from "../support/api/redis-cases.ts";
import {
  ABSOLUTE_FROM_MS,
  type Call,
  commandGenerator,
  isLinearizable,
  randomAtomicCommands,
  randomFloat,
  type Words,
  WORKLOADS,
} from "./redis-histories.ts";

describe("the Redis listener replies as a real Redis server does", () => {
  const harness = new LocalClusterHarness();
  let server: ChildProcess;
  let real: Redis;
  let ours: Redis;
  /** Four connections to each server. Those to the cluster are spread over its nodes. */
  const pools = { Redis: [] as Redis[], DynamoKV: [] as Redis[] };

  before(async () => {
    const port = reservePorts([0]);
    server = spawn("redis-server", ["--port", String(port), "--save", "", "--bind", "127.0.0.1"], {
      stdio: "ignore",
    });
    expectCode(await harness.up(), 0);
    real = new Redis(port);
    ours = new Redis(`redis://${harness.nodes(1)[0]!.redis}`, { maxRetriesPerRequest: 0 });
    for (let i = 0; i < 4; i++) {
      const options = { maxRetriesPerRequest: 0, stringNumbers: true };
      pools.Redis.push(new Redis(port, options));
      pools.DynamoKV.push(new Redis(`redis://${harness.nodes(3)[i % 3]!.redis}`, options));
    }
  });

  // A WATCH that a case leaves behind would abort the next transaction on that connection.
  afterEach(() => real.unwatch());

  after(async () => {
    for (const client of [real, ours, ...pools.Redis, ...pools.DynamoKV]) client?.disconnect();
    if (server.kill()) await once(server, "exit");
    await harness.remove();
  });

  for (const { name, commands, differences = {} } of REDIS_CASES)
    it(name, async () => {
      for (const client of [real, ours]) await client.call("FLUSHDB");
      const startMs = performance.now();
      for (const [index, [command, ...args]] of commands.entries()) {
        const [expected, actual] = [
          await sendCommand(real, command!, args),
          await sendCommand(ours, command!, args),
        ];
        const label = `${index}: ${[command, ...args].join(" ")}`;
        const difference = differences[index];
        // TTL rounds to seconds, so the replies may differ once the case has run for half a second.
        const elapsedSeconds = Math.round((performance.now() - startMs) / 1_000);
        if (difference === undefined && command === "TTL" && Number(expected) > 0)
          expect(actual, label).to.be.closeTo(Number(expected), elapsedSeconds);
        else if (difference === undefined) expect(actual, label).to.deep.equal(expected);
        else expect(actual, label).to.not.deep.equal(expected);
        if (difference === "UNSUPPORTED") expect(actual, label).to.match(/^UNSUPPORTED /);
      }
    });

  for (const [workload, templates] of Object.entries(WORKLOADS))
    it(`random commands on ${workload}, sent singly, pipelined or in a transaction to any node`, async () => {
      const random = SeededRandom.fromSeed(PROPERTY_SEED);
      const nextCommand = commandGenerator(random, templates);
      for (const client of [real, ours]) await client.call("FLUSHDB");
      const log: string[] = [];
      for (let round = 0; round < scaled(1_000); round++) {
        const mode = ["single", "pipeline", "MULTI"][random.below(3)]!;
        const commands = Array.from({ length: mode === "single" ? 1 : 4 }, nextCommand);
        const send = mode === "MULTI" ? sendTransaction : sendPipeline;
        const expected = await send(pools.Redis[0]!, commands);
        const actual = await send(pools.DynamoKV[round % 3]!, commands);
        for (const [i, words] of commands.entries()) {
          log.push(`${round} ${mode} ${JSON.stringify(words)}`);
          const toleranceMs = clockToleranceMs(words[0]!, Number(expected[i]));
          const label = `${log.slice(-12).join("\n")}\n`;
          if (toleranceMs === 0)
            expect(ignoreOrder(words, actual[i]), label).to.deep.equal(ignoreOrder(words, expected[i]));
          else
            expect(Number(actual[i]), label).to.be.closeTo(
              Number(expected[i]),
              toleranceMs / unitMs(words[0]!),
            );
        }
      }
    });

  it("sums of random floating-point numbers", async function () {
    // Redis has another precision on other processors.
    if (process.arch !== "x64") this.skip();
    const random = SeededRandom.fromSeed(PROPERTY_SEED);
    for (const client of [real, ours]) await client.call("FLUSHDB");
    for (let round = 0; round < scaled(100); round++) {
      const commands = Array.from({ length: 200 }, (_, i) => {
        const names = i % 4 === 0 ? ["SET", "HSET"] : ["INCRBYFLOAT", "HINCRBYFLOAT"];
        return [...(round % 2 === 0 ? [names[0]!, "n"] : [names[1]!, "h", "f"]), randomFloat(random)];
      });
      const expected = await sendTransaction(pools.Redis[0]!, commands);
      const actual = await sendTransaction(pools.DynamoKV[round % 3]!, commands);
      for (const i of commands.keys())
        expect(actual[i], JSON.stringify(commands.slice(i - (i % 4), i + 1))).to.equal(expected[i]);
    }
  });

  it("WATCH, when another node gets commands for the key", async () => {
    const run = async (
      [watcher, other]: readonly Redis[],
      start: string,
      change: string,
    ): Promise<unknown> => {
      const send = async (client: Redis, text: string): Promise<unknown[]> =>
        sendPipeline(
          client,
          text.split(", ").map((line) => line.split(" ")),
        );
      await send(other!, `DEL k, ${start}`);
      await send(watcher!, "WATCH k");
      await send(other!, change);
      return send(watcher!, "MULTI, GET k, SET k mine, EXEC, GET k");
    };
    for (const start of ["PING", "SET k 1", "SET k 1 EX 100"])
      for (const change of [
        ..."GET k|SET other 1|SET k 1|SET k 2, SET k 1|SET k 1, DEL k|INCRBY k 0|INCRBYFLOAT k 0".split("|"),
        ..."EXPIRE k 50|EXPIRE k 50 NX|PERSIST k|GETDEL k|SETNX k 1|SET k 1 XX|HDEL k f|FLUSHDB".split("|"),
        "MULTI, SET k 1, DEL k, EXEC",
        "SET other 1, RENAME other k",
        "EVAL return(redis.call('GET',KEYS[1])) 1 k",
        "EVAL return(redis.call('INCR',KEYS[1])) 1 k",
      ])
        expect(await run(pools.DynamoKV, start, change), `${start}, then ${change}`).to.deep.equal(
          await run(pools.Redis, start, change),
        );
  });

  it("the commands that begin and end a WATCH", async () => {
    const random = SeededRandom.fromSeed(PROPERTY_SEED);
    const lines =
      "WATCH k|WATCH k|WATCH|UNWATCH|MULTI|MULTI|EXEC|EXEC|EXEC x|DISCARD|INCR k|INCR k|GET k|PING";
    for (let round = 0; round < scaled(200); round++) {
      const commands = Array.from({ length: 10 }, () => random.pick(lines.split("|")));
      const words = ["SET k 0", ...commands, "DISCARD", "UNWATCH"].map((line) => line.split(" "));
      expect(await sendPipeline(pools.DynamoKV[round % 3]!, words), commands.join(", ")).to.deep.equal(
        await sendPipeline(pools.Redis[0]!, words),
      );
    }
  });

  // Redis is the control, which shows that the model is right.
  for (const [name, pool] of Object.entries(pools))
    it(`concurrent commands and transactions on one key are linearizable in ${name}`, async () => {
      const random = SeededRandom.fromSeed(PROPERTY_SEED);
      for (let round = 0; round < scaled(60); round++) {
        const scripts = pool.map(() =>
          Array.from({ length: 4 }, () => randomAtomicCommands(random, `key-${round}`)),
        );
        const calls: Call[] = [];
        await Promise.all(
          pool.map(async (client, i) => {
            for (const commands of scripts[i]!) {
              const send = commands.length > 1 ? sendTransaction : sendPipeline;
              const startMs = performance.now();
              const replies = await send(
                client,
                commands.map(({ words }) => words),
              );
              calls.push({ commands, replies, startMs, endMs: performance.now() });
            }
          }),
        );
        expect(isLinearizable(calls), calls.map((call) => JSON.stringify(call)).join("\n")).to.equal(true);
      }
    });

  it("redis-cli and redis-benchmark work", async () => {
    const [host, port] = harness.nodes(1)[0]!.redis.split(":");
    const run = async (program: string, args: string, input = ""): Promise<string> => {
      const running = promisify(execFile)(program, ["-h", host!, "-p", port!, ...args.split(" ")]);
      running.child.stdin!.end(input);
      const { stdout, stderr } = await running;
      expect(stderr, `${program} ${args}`).to.equal("");
      return stdout;
    };
    expect(await run("redis-cli", "-n 9 --pipe", 'SET piped "a b"\r\n')).to.include("errors: 0, replies: 1");
    expect(await run("redis-cli", "-n 9 --scan")).to.equal("piped\n");
    expect(await run("redis-cli", "-n 9 --bigkeys")).to.match(/Biggest string found.*piped.* has 3 bytes/);
    expect(await run("redis-benchmark", "-t ping,set,get,incr,mset,hset,sadd -n 20 -c 2 --csv")).to.include(
      "PING_INLINE",
    );
    expect(await run("redis-cli", "-n 9 --memkeys")).to.match(/Biggest string found.*piped.* has 8 bytes/);
    expect(await run("redis-cli", "-n 9 --hotkeys").catch(String)).to.include("UNSUPPORTED");
    expect(await run("redis-cli", "--latency -i 0.1")).to.match(/^\d+ \d+ [\d.]+ \d+\n$/);
  });

  it("redis-cli --stat shows the keys, memory, clients, commands and connections", async () => {
    await ours.flushall();
    await ours.mset("a", 1, "b", 2, "c", 3);
    // No earlier test has made this node count the keys.
    const [host, port] = harness.nodes(2)[1]!.redis.split(":");
    const stat = spawn("stdbuf", ["-oL", "redis-cli", "-h", host!, "-p", port!, "--stat", "-i", "0.05"]);
    const rows: string[] = [];
    for await (const line of createInterface(stat.stdout))
      if (/^\d/.test(line) && rows.push(line) === 2) break;
    stat.kill();
    expect(rows[1]).to.match(/^3 +\d+\.\d+M +2 +0 +[1-9]\d* \(\+1\) +2 *$/);
  });
});

/** Returns each reply or error message. */
async function sendPipeline(client: Redis, commands: readonly Words[]): Promise<unknown[]> {
  return Promise.all(commands.map(([name, ...args]) => client.call(name!, ...args).catch(toMessage)));
}

async function sendTransaction(client: Redis, commands: readonly Words[]): Promise<unknown[]> {
  const replies = await sendPipeline(client, [["MULTI"], ...commands, ["EXEC"]]);
  return (replies.at(-1) as unknown[]).map(toMessage);
}

function toMessage(reply: unknown): unknown {
  return reply instanceof Error ? reply.message : reply;
}

/** Sorts the elements of a hash or set, which have no defined order. */
function ignoreOrder(words: Words, reply: unknown): unknown {
  const command = words[0]!;
  if (!Array.isArray(reply) || !/^(?:HGETALL|HKEYS|HVALS|SMEMBERS|[HS]SCAN)$/.test(command)) return reply;
  const [cursor, items] = (command.endsWith("SCAN") ? reply : ["", reply]) as [string, string[]];
  const hasPairs = command === "HGETALL" || (command === "HSCAN" && !words.includes("NOVALUES"));
  const elements = hasPairs
    ? items.flatMap((name, i) => (i % 2 === 0 ? `${name}=${items[i + 1]}` : []))
    : items;
  return [cursor, elements.toSorted()];
}

function unitMs(command: string): number {
  return command.startsWith("P") ? 1 : 1_000;
}

/** The servers run a command at different moments, so only absolute deadlines are exactly equal. */
function clockToleranceMs(command: string, reply: number): number {
  const isTtl = command.endsWith("TTL");
  const isRelativeDeadline = command.endsWith("EXPIRETIME") && reply * unitMs(command) < ABSOLUTE_FROM_MS;
  return reply > 0 && (isTtl || isRelativeDeadline) ? 10_000 : 0;
}

/**
 * Returns the reply or the error message. A SCAN is followed to its end, because intermediate pages may be
 * empty.
 */
async function sendCommand(client: Redis, command: string, args: readonly string[]): Promise<unknown> {
  try {
    const reply = await client.call(command, ...args);
    if (command !== "SCAN") return reply;
    const [cursor, keys] = reply as [string, string[]];
    if (cursor === "0") return keys.sort();
    const more = (await sendCommand(client, command, [cursor, ...args.slice(1)])) as string[];
    return [...keys, ...more].sort();
  } catch (error) {
    return (error as Error).message.toLowerCase().startsWith("unsupported")
      ? (error as Error).message
      : (error as Error).message.split("'")[0];
  }
}
