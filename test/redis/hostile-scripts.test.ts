import { readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import type { Redis } from "ioredis";
import { median } from "../../bench/median.ts";
import { MIN_MEMORY_BYTES } from "../../node/config/memory.ts";
import { BalancedCluster } from "./harness/balanced-cluster.ts";
import { report, sized } from "./harness/run-size.ts";

const SECONDS = sized(30, 600);
/** Three nodes that have just started spend most of a core compiling, so on slow cores a first SET can time out. */
const COLD_MS = 3_000;
const ATTACKERS_PER_NODE = 8;

const HOSTILE_SCRIPTS = [
  `while true do end`,
  `while true do pcall(function() while true do end end) end`,
  `while true do redis.pcall("GET", KEYS[1]) end`,
  `return string.find(string.rep("a", 5000), string.rep("a*", 20) .. "b")`,
  `local function f() return string.gsub("a", "a", f) end return f()`,
  `local t = {} t[1] = t return t`,
  `local s = "x" while true do s = s .. s end`,
  `local s, t = string.rep("x", 1e5), {} while true do t[#t + 1] = s .. #t end`,
  // These are small inside the interpreter, and take gigabytes once they are copied out of it.
  `local s, t = string.rep("x", 5e5), {} for i = 1, 5000 do t[i] = s end return t`,
  `local t = {} for i = 1, 40 do t = {t, t} end return t`,
  `local s = string.rep("x", 5e5) for i = 1, 5000 do redis.call("SET", KEYS[1], s) end`,
];

const COUNT = `local count = (redis.call("GET", KEYS[1]) or 0) + 1 redis.call("SET", KEYS[1], count) return count`;

describe("redis: a user who sends endless loops and memory bombs to nodes with the least memory", () => {
  const cluster = new BalancedCluster(3);

  before(() => {
    // A cgroup would need root. This sizes the heap and the buffers in the same way, but enforces nothing.
    process.constrainedMemory = () => MIN_MEMORY_BYTES;
    const preload = `process.constrainedMemory=()=>${MIN_MEMORY_BYTES}`;
    return cluster.start({ NODE_OPTIONS: `--import=data:text/javascript,${preload}` });
  });
  after(() => cluster.remove());

  async function addUser(name: string, database: number, clientsPerNode: number): Promise<Redis[]> {
    const user = await cluster.faults.command([
      "user",
      "add",
      name,
      "--write",
      `redis.${database}`,
      "--output",
      "json",
    ]);
    const { password } = JSON.parse(user) as { password: string };
    const addresses = cluster.nodes.flatMap(({ redis }) => Array<string>(clientsPerNode).fill(redis));
    return Promise.all(
      addresses.map((address) => cluster.connect(`${name}:${password}@${address}`, database)),
    );
  }

  it(`fails no request of another user in ${SECONDS} s, and no node exceeds its memory`, async () => {
    const attackers = await addUser("mallory", 1, ATTACKERS_PER_NODE);
    const bystanders = await addUser("shop", 2, 1);
    const [warmMs, endMs] = [performance.now() + COLD_MS, performance.now() + SECONDS * 1_000];
    const replies: Record<string, number> = {};
    const stopped = new Set<string>();
    const failures: string[] = [];
    const latenciesMs: Record<string, number[]> = {};

    async function attack(client: Redis, index: number): Promise<void> {
      for (let i = index; performance.now() < endMs; i++) {
        const script = HOSTILE_SCRIPTS[i % HOSTILE_SCRIPTS.length]!;
        // The comment makes each script a new, large entry in the cache.
        const source = `${script} -- ${index} ${i} ${"x".repeat(30_000)}`;
        const code = await client.eval(source, 1, `bomb-${i % 16}`).then(
          () => "OK",
          ({ message }: Error) => message.split(" ")[0]!,
        );
        replies[code] = (replies[code] ?? 0) + 1;
        if (code === "ERR" || code === "TOOLARGE") stopped.add(script);
        await pause(20);
      }
    }

    async function work(client: Redis, index: number): Promise<void> {
      const url = `http://${cluster.nodes[index]!.client}/v1/kv/carts`;
      for (let i = 0; performance.now() < endMs; i++) {
        const key = `${client.options.username}-${index}-${i}`;
        for (const [name, send, expected] of [
          ["SET", () => client.set(key, 1), "OK"],
          ["INCR", () => client.incr(key), 2],
          ["EVAL", () => client.eval(COUNT, 1, key), 3],
          ["GET", () => client.get(key), "3"],
          ["HTTP", async () => (await fetch(`${url}/${key}`, { method: "PUT", body: "tea" })).status, 204],
        ] as const) {
          const startMs = performance.now();
          const reply: unknown = await send().catch(String);
          (latenciesMs[name] ??= []).push(Math.round(performance.now() - startMs));
          if (performance.now() < warmMs && String(reply).startsWith("ReplyError: LOADING")) break;
          if (reply !== expected) failures.push(`${name} ${key}: ${String(reply)}`);
        }
        await pause(50);
      }
    }

    async function joinLate(): Promise<void> {
      await pause(SECONDS * 500);
      await Promise.all((await addUser("newcomer", 3, 1)).map(work));
    }

    await Promise.all([...attackers.map(attack), ...bystanders.map(work), joinLate()]);
    const peaksMib = cluster.nodes.map(({ pidFile }) => {
      const status = readFileSync(`/proc/${Number(readFileSync(pidFile, "utf8"))}/status`, "utf8");
      return Math.ceil(Number(/^VmHWM:\s+(\d+) kB$/m.exec(status)![1]) / 1_024);
    });
    report("replies to hostile scripts", replies);
    report("peak resident MiB", peaksMib);
    for (const [name, times] of Object.entries(latenciesMs))
      report(name, { requests: times.length, medianMs: median(times), slowestMs: Math.max(...times) });
    expect(failures).to.deep.equal([]);
    expect(Math.max(...peaksMib)).to.be.below(MIN_MEMORY_BYTES / 2 ** 20);
    expect([...stopped], "the scripts that ran and were stopped").to.have.members(HOSTILE_SCRIPTS);
  });
});
