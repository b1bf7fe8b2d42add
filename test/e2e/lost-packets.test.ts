import { type ChildProcess, execFile, type PromiseWithChild, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { openClientAt } from "../support/clients/stream-spy.ts";
import { losePackets, sendQueues } from "../support/real/client-packets.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import { until } from "../support/until.ts";
import { PYTHON } from "./python-runner.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
/** Handshakes and requests for the time are smaller, so only the put is lost. */
const LOST_BYTES = 4_000;
const TIMEOUT_S = 5;

/**
 * Each program puts a value, and gives that up in one of its ways, on a line of input if it needs a cue. It then prints a
 * line and stays alive, so that its exit does not do the client's work.
 */
const PROGRAMS = {
  node: {
    ways: ["timeout", "cancel", "close"],
    command: [
      process.execPath,
      "--input-type=module",
      "-e",
      `
import { readFileSync } from "node:fs";
import { DynamoClient } from "./dist/client/client.js";
const { WAY, DYNAMOKV_ENDPOINTS, DYNAMOKV_CA_FILE, DYNAMOKV_TIMEOUT_MS } = process.env;
const [bucket, key, value] = process.argv.slice(1);
const client = new DynamoClient({ endpoints: [DYNAMOKV_ENDPOINTS], ca: DYNAMOKV_CA_FILE && readFileSync(DYNAMOKV_CA_FILE, "utf8") });
const controller = new AbortController();
process.stdin.on("data", () => (WAY === "close" ? client.close() : controller.abort()));
const options = { signal: controller.signal, timeoutMs: Number(DYNAMOKV_TIMEOUT_MS) };
await client.put(bucket, key, JSON.parse(value), options).catch(({ code }) => console.log(code));`,
    ],
  },
  threads: {
    ways: ["timeout", "fork and timeout", "SIGINT", "SIGKILL"],
    command: [
      PYTHON,
      "-Buc",
      `
import json, os, signal, sys
from dynamokv import DynamoClient, DynamoError
signal.signal(signal.SIGINT, signal.default_int_handler)
bucket, key, value = sys.argv[1:]
client = DynamoClient(os.environ["DYNAMOKV_ENDPOINTS"], ca_file=os.environ.get("DYNAMOKV_CA_FILE"))
client.time()
if "fork" not in os.environ["WAY"] or os.fork():
    try:
        client.put(bucket, key, json.loads(value), timeout=int(os.environ["DYNAMOKV_TIMEOUT_MS"]) / 1000)
    except (DynamoError, KeyboardInterrupt):
        print("given up")
sys.stdin.read()`,
    ],
  },
  asyncio: {
    ways: ["timeout", "cancel", "close", "SIGKILL"],
    command: [
      PYTHON,
      "-Buc",
      `
import asyncio, json, os, sys
from dynamokv import AsyncDynamoClient, DynamoError
async def main(bucket, key, value):
    client = AsyncDynamoClient(os.environ["DYNAMOKV_ENDPOINTS"], ca_file=os.environ.get("DYNAMOKV_CA_FILE"))
    task = asyncio.current_task()
    def give_up():
        input()
        asyncio.create_task(client.close()) if os.environ["WAY"] == "close" else task.cancel()
    asyncio.get_running_loop().add_reader(0, give_up)
    try:
        await client.put(bucket, key, json.loads(value), timeout=int(os.environ["DYNAMOKV_TIMEOUT_MS"]) / 1000)
    except (DynamoError, asyncio.CancelledError):
        print("given up")
    sys.stdin.read()  # blocks the event loop
asyncio.run(main(*sys.argv[1:]))`,
    ],
  },
  cli: {
    ways: ["timeout", "SIGINT", "SIGTERM"],
    command: [process.execPath, "dist/cli/main.js", "put", "--content-type", "application/json"],
  },
};

/** Each takes an endpoint and the error of its clock in seconds. After a line of input, it repeats its failed puts. */
const REPEATERS = {
  "Node.js": [
    process.execPath,
    "--input-type=module",
    "-e",
    `
import { once } from "node:events";
import { DynamoClient } from "./dist/client/client.js";
const [endpoint, offset] = process.argv.slice(1);
const { now } = Date;
Date.now = () => now() + 1000 * offset;
const client = new DynamoClient({ endpoints: [endpoint], timeoutMs: 60_000 });
const errors = [];
for (const bucket of ["clock", "clock.lww", "clock.doc"])
  await client.put(bucket, "k", { n: 1 }, { timeoutMs: 50 }).catch((error) => errors.push([bucket, error]));
console.log("failed");
await once(process.stdin, "data");
for (const [bucket, { requestId, firstSentMs }] of errors) {
  await client.put(bucket, "k", { n: 1 }, { requestId, firstSentMs, attempt: 2 });
  await client.delete(bucket, "k");
}
console.log("written");`,
  ],
  Python: [
    PYTHON,
    "-Buc",
    `
import sys, time
from dynamokv import DynamoClient, DynamoError
endpoint, offset = sys.argv[1:]
time.time = lambda now=time.time: now() + int(offset)
client = DynamoClient(endpoint, timeout=60)
errors = {}
for bucket in ["clock", "clock.lww", "clock.doc"]:
    try:
        client.put(bucket, "k", {"n": 1}, timeout=0.05)
    except DynamoError as error:
        errors[bucket] = error
input("failed\\n")
for bucket, error in errors.items():
    client.put(bucket, "k", {"n": 1}, request_id=error.request_id, first_sent_ms=error.first_sent_ms, attempt=2)
    client.delete(bucket, "k")
print("written")`,
  ],
};

describe("writes whose packets are lost until their client has given up", () => {
  const cluster = new FaultCluster({ members: 3, unjoined: 0, partitions: 16, tls: true });
  const lossy = cluster.nodes[2]!;
  const healthy = new DynamoClient({ endpoints: [`http://${cluster.nodes[0]!.client}`], timeoutMs: 60_000 });
  const processes: ChildProcess[] = [];

  before(() => cluster.bootstrap());
  afterEach(() => processes.splice(0).forEach((each) => each.kill("SIGKILL")));
  after(async () => {
    healthy.close();
    await cluster.remove();
  });

  /** Resolves when the program's put is stuck in the kernel. */
  async function startPut([file, ...args]: readonly string[], endpoint: string, way: string) {
    const env = {
      ...process.env,
      WAY: way,
      PYTHONPATH: `${ROOT}client/python`,
      DYNAMOKV_ENDPOINTS: endpoint,
      DYNAMOKV_CA_FILE: endpoint.startsWith("https:") ? cluster.caFile : undefined,
      DYNAMOKV_TIMEOUT_MS: String(1_000 * (way.endsWith("timeout") ? TIMEOUT_S : 600)),
    };
    const value = JSON.stringify({ version: "given up", padding: "x".repeat(LOST_BYTES) });
    const child = spawn(file!, [...args, value], { cwd: ROOT, env, stdio: ["pipe", "pipe", "inherit"] });
    processes.push(child);
    const givenUp = Promise.race([once(child.stdout, "data"), once(child, "exit")]);
    await until(`the put of ${args.at(-1)} is sent`, async () => {
      expect(child.exitCode, "the exit code before the put was sent").to.equal(null);
      return (await sendQueues(lossy)).some(
        ({ bytes, pids }) => bytes > LOST_BYTES && pids.includes(child.pid!),
      );
    });
    if (way.startsWith("SIG")) child.kill(way as NodeJS.Signals);
    else if (!way.endsWith("timeout")) child.stdin.write("\n");
    return { givenUp };
  }

  for (const scheme of ["http", "https"] as const) {
    it(`a put over ${scheme} does not replace a later one`, async () => {
      const buckets = ["values", "values.lww", "values.doc"];
      const puts = Object.entries(PROGRAMS)
        .flatMap(([name, { ways, command }]) =>
          ways.map((way) => ({ way, command, key: `${scheme} ${name} ${way}` })),
        )
        .map((put, i) => ({ ...put, bucket: buckets[i % buckets.length]! }));
      const putTwice = async (): Promise<void> => {
        const started = [];
        for (const { command, bucket, key, way } of puts)
          started.push(await startPut([...command, bucket, key], lossy.url(scheme), way));
        for (const { givenUp } of started) await givenUp;
        for (const { bucket, key } of puts)
          await healthy.put(bucket, key, { version: "later" }, { pr: 2, pw: 2 });
      };
      await losePackets(lossy, putTwice, LOST_BYTES);
      const replaced = [];
      for (const { bucket, key } of puts)
        if ((await healthy.get(bucket, key, { r: 3 })).value.version !== "later") replaced.push(key);
      expect(replaced).to.deep.equal([]);
    });

    for (const stream of [true, false])
      it(`a range delete over ${scheme}${stream ? " on a stream" : ""} does not run again after it has succeeded on another node`, async () => {
        const endpoints = cluster.nodes.map((node) => node.url(scheme));
        const ca = scheme === "https" ? readFileSync(cluster.caFile, "utf8") : undefined;
        const options = { endpoints, ca, stream, timeoutMs: 60_000 };
        const client = stream ? await openClientAt(lossy.url(scheme), options) : new DynamoClient(options);
        const inboxes = Array.from({ length: 6 }, (_, user) =>
          client.items("mail", `${scheme}-${stream}-${user}`),
        );
        try {
          // These open the connections.
          await Promise.all(inboxes.map((inbox) => inbox.put("old", "mail")));
          await losePackets(lossy, async () => {
            await Promise.all(inboxes.map((inbox) => inbox.deleteRange({ all: true })));
            await Promise.all(inboxes.map((inbox) => inbox.put("new", "mail")));
          });
          for (const inbox of inboxes) expect((await inbox.get("new")).value).to.equal("mail");
        } finally {
          client.close();
        }
      });
  }

  for (const [name, [file, ...args]] of Object.entries(REPEATERS))
    it(`${name} repeats a write that reached no node, although its clock is an hour off`, async () => {
      const env = { ...process.env, PYTHONPATH: `${ROOT}client/python` };
      const runs: PromiseWithChild<{ stdout: string }>[] = [];
      await losePackets(lossy, () => {
        for (const offset of ["3600", "-3600"])
          runs.push(promisify(execFile)(file!, [...args, lossy.url("http"), offset], { cwd: ROOT, env }));
        return Promise.all(runs.map((run) => Promise.race([run, once(run.child.stdout!, "data")])));
      });
      for (const run of runs) {
        run.child.stdin!.end("\n");
        expect((await run).stdout).to.equal("failed\nwritten\n");
      }
    });
});
