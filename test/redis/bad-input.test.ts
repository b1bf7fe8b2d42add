import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { expect } from "chai";
import { chromium } from "playwright-core";
import { anonymousMibOf } from "../../bench/system.ts";
import { median } from "../../bench/median.ts";
import { REDIS_CASES } from "../support/api/redis-cases.ts";
import { PORTS } from "../support/real/fault-node.ts";
import { encodeCommand } from "../support/api/redis-harness.ts";
import { BalancedCluster } from "./harness/balanced-cluster.ts";
import { report, sized } from "./harness/run-size.ts";
import { PROPERTY_SEED } from "../support/property-defaults.ts";
import { SeededRandom } from "../support/seeded-random.ts";

const SECONDS = sized(30, 600);
const COMMANDS = REDIS_CASES.flatMap(({ commands }) => commands);
const EDGE_CASE_ARGUMENTS = [
  "",
  "-1",
  "0",
  "9".repeat(19),
  "-9223372036854775808",
  "NX",
  "\r\n",
  "*a".repeat(600),
];
const random = SeededRandom.fromSeed(PROPERTY_SEED);

function fuzzCommands(): Buffer {
  const mutate = (word: string): string => (random.below(5) === 0 ? random.pick(EDGE_CASE_ARGUMENTS) : word);
  return Buffer.concat(Array.from({ length: 5 }, () => encodeCommand(random.pick(COMMANDS).map(mutate))));
}

const MALFORMED: readonly (() => Uint8Array | string)[] = [
  fuzzCommands,
  () => fuzzCommands().map((byte) => (random.below(40) === 0 ? random.below(256) : byte)),
  () => fuzzCommands().subarray(0, random.below(100)),
  () => Uint8Array.from({ length: 1 + random.below(2_000) }, () => random.below(256)),
  () => `*${random.pick(EDGE_CASE_ARGUMENTS)}\r\n$${random.pick(EDGE_CASE_ARGUMENTS)}\r\n`,
];

/** Never-ending inputs, each as a prefix and a chunk that is repeated. */
const ENDLESS: readonly (readonly [Buffer | string, Buffer | string])[] = [
  ["*", "1".repeat(60_000)],
  ["*2\r\n$4\r\nECHO\r\n$16000000\r\n", Buffer.alloc(200_000)],
  ["*100000\r\n", "$0\r\n\r\n".repeat(1_000)],
  [encodeCommand(["MULTI"]), encodeCommand(["SET", "a", Buffer.alloc(200_000)])],
  ["", encodeCommand(["ECHO", Buffer.alloc(200_000)])],
];

describe("redis: bad input", () => {
  const cluster = new BalancedCluster(3);
  const node = cluster.nodes[0]!;
  before(() => cluster.start());
  after(() => cluster.remove());

  it("ignores a FLUSHALL that a web page posts from a browser", async () => {
    const client = await cluster.connect();
    await client.set("kept", "tea");
    const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] });
    try {
      const page = await browser.newPage({ bypassCSP: true });
      await page.goto(`http://${node.admin}/readyz`);
      for (const body of ["FLUSHALL\r\n", encodeCommand(["FLUSHALL"]).toString()]) {
        const post = JSON.stringify({ method: "POST", mode: "no-cors", body });
        await page.evaluate(`fetch("http://${node.redis}/", ${post}).catch(() => 0)`);
      }
    } finally {
      await browser.close();
    }
    const metrics = await (await fetch(`http://${node.admin}/metrics`)).text();
    expect(metrics).to.match(/redis_connections_rejected_total\{code="not_redis"\} [2-9]/);
    expect(await client.get("kept")).to.equal("tea");
  });

  it(`memory stays flat and another client is served during ${SECONDS} s of malformed and endless input`, async () => {
    const client = await cluster.connect(node.redis, 12);
    const pid = Number(readFileSync(node.pidFile, "utf8"));
    const endMs = performance.now() + SECONDS * 1_000;
    const sent = { connections: 0, bytes: 0 };
    const [mib, latenciesMs]: [number[], number[]] = [[], []];
    const failures: string[] = [];
    /** Sends input without ever reading a reply. */
    const send = async (
      prefix: Uint8Array | string,
      chunk: Buffer | string,
      times: number,
    ): Promise<void> => {
      const socket = connect(PORTS.redis, node.host).on("error", () => undefined);
      socket.write(prefix);
      for (let i = 0; i < times && socket.writable; i++) {
        if (socket.writableLength === 0) socket.write(chunk);
        await pause(100);
      }
      sent.connections += 1;
      sent.bytes += socket.bytesWritten;
      socket.destroy();
    };
    const runValidClient = async (): Promise<void> => {
      const startMs = performance.now();
      try {
        await client.set("good", startMs, "EX", 60);
        expect(await client.get("good")).to.equal(String(startMs));
      } catch (error) {
        failures.push(`${new Date().toISOString()} ${String(error)}`);
      }
      latenciesMs.push(performance.now() - startMs);
      mib.push(anonymousMibOf(pid));
      await pause(500);
    };
    let next = 0;
    const loops = [
      runValidClient,
      () => send(random.pick(MALFORMED)(), "", 1),
      () => send(...ENDLESS[next++ % ENDLESS.length]!, 110),
    ];
    await Promise.all(
      loops.map(async (step) => {
        while (performance.now() < endMs) await step();
      }),
    );
    const thirds = [0, 1, 2].map((i) =>
      Math.round(median(mib.slice((i * mib.length) / 3, ((i + 1) * mib.length) / 3))),
    );
    const slowestMs = Math.round(Math.max(...latenciesMs));
    report("fuzzer", {
      ...sent,
      mibInThirds: thirds,
      goodPairs: latenciesMs.length,
      medianMs: Math.round(median(latenciesMs)),
      slowestMs,
    });
    // A large command is in memory twice while it is being assembled.
    expect(thirds[2]).to.be.below(thirds[1]! + 48);
    expect(readFileSync(node.logFile, "utf8")).to.not.include('"level":"error"');
    expect(failures).to.deep.equal([]);
  });
});
