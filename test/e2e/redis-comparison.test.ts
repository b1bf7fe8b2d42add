import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { expect } from "chai";
import { Redis } from "ioredis";
import { reservePorts } from "../integration/free-ports.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { REDIS_CASES } from "./redis-cases.ts";

describe("the Redis listener replies as a real Redis server does", () => {
  const harness = new LocalClusterHarness();
  let server: ChildProcess;
  let real: Redis;
  let ours: Redis;

  before(async () => {
    const port = reservePorts([0]);
    server = spawn("redis-server", ["--port", String(port), "--save", "", "--bind", "127.0.0.1"], {
      stdio: "ignore",
    });
    expectCode(await harness.up(), 0);
    real = new Redis(port);
    ours = new Redis(`redis://${harness.nodes(1)[0]!.redis}`, { maxRetriesPerRequest: 0 });
  });

  after(async () => {
    for (const client of [real, ours]) client?.disconnect();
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
});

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
