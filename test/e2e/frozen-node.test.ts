import { type ChildProcess, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { ENV } from "../../common/api/deployment.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { PYTHON } from "./python-runner.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));

/**
 * Each program takes a key and endpoints, and acquires four leases with a TTL of 3 s, each with its own client. It prints
 * "ready", the code of each loss, and after a line of input the number of leases that it has held until their release.
 */
const HOLDERS = {
  node: [
    process.execPath,
    "--input-type=module",
    "-e",
    `
import { once } from "node:events";
import { DynamoClient } from "./client/client.ts";
const [key, ...endpoints] = process.argv.slice(1);
const options = { ttlSeconds: 3, onLost: ({ code }) => console.log(code) };
const leases = [];
for (const i of [0, 1, 2, 3]) leases.push(await new DynamoClient({ endpoints }).lease("leases", key + i, options));
for (const [i, { token }] of leases.entries()) await new DynamoClient({ endpoints }).put("tokens", key + i, token);
console.log("ready");
await once(process.stdin, "data");
console.log(String((await Promise.all(leases.map((lease) => lease.release()))).filter(Boolean).length));`,
  ],
  threads: [
    PYTHON,
    "-Buc",
    `
import sys
from dynamokv import DynamoClient
key, *endpoints = sys.argv[1:]
report = lambda error: sys.stdout.write(error.code + "\\n")
leases = [DynamoClient(endpoints).lease("leases", f"{key}{i}", ttl=3, on_lost=report) for i in range(4)]
for i, lease in enumerate(leases): DynamoClient(endpoints).put("tokens", f"{key}{i}", lease.token)
print("ready")
input()
print(sum(lease.release() for lease in leases))`,
  ],
  asyncio: [
    PYTHON,
    "-Buc",
    `
import asyncio, sys
from dynamokv import AsyncDynamoClient
async def main(key, *endpoints):
    clients = [AsyncDynamoClient(endpoints) for _ in range(4)]
    report = lambda error: print(error.code)
    leases = [await client.lease("leases", f"{key}{i}", ttl=3, on_lost=report) for i, client in enumerate(clients)]
    for i, lease in enumerate(leases): await clients[i].put("tokens", f"{key}{i}", lease.token)
    print("ready")
    await asyncio.to_thread(input)
    print(sum(await asyncio.gather(*(lease.release() for lease in leases))))
    await asyncio.gather(*(client.close() for client in clients))
asyncio.run(main(*sys.argv[1:]))`,
  ],
};

describe("clients while nodes are frozen", function () {
  this.timeout(120_000);
  // The nodes must pass over a frozen one as quickly as they do in production.
  const harness = new LocalClusterHarness({ [ENV.timeoutScale]: "1" });
  const nodes = harness.nodes(3);
  const endpoints = nodes.slice(0, 2).map(({ client }) => `http://${client}`);
  const processes: ChildProcess[] = [];
  const signal = (name: NodeJS.Signals, ...indexes: number[]): void => {
    for (const index of indexes) process.kill(Number(readFileSync(nodes[index]!.pidFile, "utf8")), name);
  };

  before(async () => void expectCode(await harness.up(), 0));
  afterEach(() => {
    signal("SIGCONT", 0, 1, 2);
    for (const each of processes.splice(0)) each.kill("SIGKILL");
  });
  after(() => harness.remove());

  async function startHolders(name: string) {
    const holders = Object.entries(HOLDERS).map(([kind, [command, ...args]]) => {
      const env = { ...process.env, PYTHONPATH: `${ROOT}client/python` };
      const child = spawn(command!, [...args, `${name}-${kind}-`, ...endpoints], {
        cwd: ROOT,
        env,
        stdio: ["pipe", "pipe", "inherit"],
      });
      processes.push(child);
      return { child, lines: createInterface(child.stdout)[Symbol.asyncIterator]() };
    });
    const expectLine = async (line: string): Promise<void> => {
      const printed = await Promise.all(
        holders.map(async ({ lines }) => (await lines.next()).value as string),
      );
      expect(printed, Object.keys(HOLDERS).join()).to.deep.equal(holders.map(() => line));
    };
    await expectLine("ready");
    return {
      expectLine,
      signal: (each: NodeJS.Signals) => holders.forEach(({ child }) => child.kill(each)),
      release: () => holders.forEach(({ child }) => child.stdin.write("\n")),
    };
  }

  it("keep their leases while one of their two endpoints is frozen for four times the TTL", async () => {
    const holders = await startHolders("kept");
    signal("SIGSTOP", 0);
    await sleep(12_000);
    holders.release();
    await holders.expectLine("4");
  });

  it("are told that their leases are lost while two of three nodes are frozen", async () => {
    const holders = await startHolders("cut-off");
    signal("SIGSTOP", 0, 2);
    for (let i = 0; i < 4; i++) await holders.expectLine("lease_lost");
    holders.release();
    await holders.expectLine("0");
  });

  it("are told after their own stall that another holder, with a higher token, has taken over", async () => {
    const holders = await startHolders("stalled");
    holders.signal("SIGSTOP");
    const client = new DynamoClient({ endpoints, timeoutMs: 30_000 });
    try {
      const keys = Object.keys(HOLDERS).flatMap((kind) => [0, 1, 2, 3].map((i) => `stalled-${kind}-${i}`));
      const earlier = await Promise.all(keys.map((key) => client.get("tokens", key)));
      const leases = await Promise.all(keys.map((key) => client.lease("leases", key, { waitMs: Infinity })));
      for (const [i, { token }] of leases.entries()) expect(token).to.be.above(earlier[i]!.value);
      holders.signal("SIGCONT");
      for (let i = 0; i < 4; i++) await holders.expectLine("lease_lost");
      holders.release();
      await holders.expectLine("0");
      expect(await Promise.all(leases.map((lease) => lease.release()))).to.not.include(false);
    } finally {
      client.close();
    }
  });

  it("move their watches to another node", async () => {
    // The test would time out before a request does.
    const client = new DynamoClient({ endpoints, timeoutMs: 3_600_000 });
    try {
      const watches = endpoints.map(() => client.watch("config", "flags"));
      for (const watch of watches) await watch.next();
      const changes = Promise.all(watches.map(async (watch) => (await watch.next()).value!.text()));
      signal("SIGSTOP", 0);
      await client.put("config", "flags", "on");
      expect(await changes).to.deep.equal(["on", "on"]);
    } finally {
      client.close();
    }
  });
});
