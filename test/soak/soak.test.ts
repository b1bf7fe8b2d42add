import { mkdirSync, readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { ROOT } from "../../bench/system.ts";
import { DynamoClient } from "../../client/client.ts";
import { certificate } from "../certificates.ts";
import { FaultCluster } from "../faults/harness/fault-cluster.ts";
import type { FaultNode } from "../faults/harness/fault-node.ts";
import { eventually } from "../unit/until.ts";
import { Churn, DEVICE_COUNT, DEVICES } from "./churn.ts";
import { drawSamples, earlyAndLate, type Measure, type Sample, takeSample } from "./samples.ts";

const MINUTES = Number(process.env["MINUTES"] ?? 20);
if (!(MINUTES >= 6)) throw new Error("MINUTES must be at least 6, because the first four are a warm-up");
const MINUTE_MS = 60_000;
const SAMPLE_MS = 10_000;

const SETTINGS = {
  // A larger scale would lengthen the grace period, so the timeouts are raised one by one.
  DYNAMOKV_TIMEOUT_SCALE: "1",
  DYNAMOKV_REQUEST_TIMEOUT_MS: "10000",
  DYNAMOKV_REDIS_TIMEOUT_MS: "5000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "15000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "30000",
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "5000",
};

/** The most that a measure may be late in the run, given what it was early. */
const LIMITS: Partial<Record<Measure, (early: number) => number>> = {
  heapMib: (early) => early + 4,
  descriptors: (early) => early + 12,
  rows: (early) => 1.3 * early,
  ...(MINUTES >= 120 && { residentMib: (early) => early + 24 }),
};

const { ca, certFile, keyFile } = certificate("first");
/** The certificate is for this address. */
const tlsAddress = ({ index }: FaultNode, basePort: number): string => `127.0.0.1:${basePort + index}`;
const TLS_PORTS = { client: 8_440, admin: 9_440, redis: 6_440 };

describe(`three nodes under a steady load for ${MINUTES} minutes`, function () {
  this.timeout((MINUTES + 10) * MINUTE_MS);
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  // Forced collections change the resident memory and the CPU time, so those are measured on another node.
  const [probed, measured, restarted] = cluster.nodes as [FaultNode, FaultNode, FaultNode];
  const heaps = path.join(cluster.directory, "heaps");
  const backups = path.join(cluster.directory, "backups");
  const results = path.join(ROOT, ".local/soak", new Date().toISOString().replaceAll(":", ""));
  const samples: Sample[] = [];
  const backupErrors: string[] = [];
  const running = new AbortController();
  let churn: Churn;

  async function startCluster(): Promise<void> {
    // The harness keeps its plaintext addresses.
    for (const node of cluster.nodes)
      node.flags = {
        ...node.flags,
        "tls-certificate-file": certFile,
        "tls-key-file": keyFile,
        "client-listen": tlsAddress(node, TLS_PORTS.client),
        "admin-listen": tlsAddress(node, TLS_PORTS.admin),
        "redis-listen": tlsAddress(node, TLS_PORTS.redis),
        "plaintext-client-listen": node.client,
        "console-listen": node.admin,
      };
    const probe = JSON.stringify(path.join(import.meta.dirname, "heap-probe.cjs"));
    probed.env = { NODE_OPTIONS: `--expose-gc --require ${probe}`, HEAP_DIRECTORY: heaps };
    await cluster.bootstrap(SETTINGS);
    await eventually(() => cluster.command(["bucket", "set", DEVICES, "--changes", "2m"]));
  }

  async function connect(): Promise<[DynamoClient, Redis]> {
    const added = await cluster.command(["user", "add", "soak", "--write", "*", "--output", "json"]);
    const { password } = JSON.parse(added) as { password: string };
    const options = { ca: ca.toString(), user: "soak", password, timeoutMs: 30_000 };
    const endpoints = cluster.nodes.map((node) => `https://${tlsAddress(node, TLS_PORTS.client)}`);
    // Every node must have heard of the user and the feed.
    for (const endpoint of endpoints) {
      const client = new DynamoClient({ ...options, endpoints: [endpoint] });
      await eventually(() => client.changes(DEVICES).next());
      client.close();
    }
    const redisOptions = {
      tls: { ca },
      username: "soak",
      password,
      autoResendUnfulfilledCommands: false,
      commandTimeout: 30_000,
    };
    return [
      new DynamoClient({ ...options, endpoints }),
      new Redis(`rediss://${tlsAddress(probed, TLS_PORTS.redis)}`, redisOptions),
    ];
  }

  async function backUpAndRestart(startMs: number): Promise<void> {
    for (let minute = 1; minute < MINUTES; minute++) {
      await sleep(Math.max(0, startMs + minute * MINUTE_MS - performance.now()));
      if (running.signal.aborted) return;
      await cluster
        .command(["backup", "create", "--to", backups, "--keep", "2", "--timeout-ms", "30000"])
        .catch((error: unknown) => backupErrors.push(String(error)));
      if (minute % 2 === 0) continue;
      expect(restarted.isRunning, `${restarted.name} is running`).to.equal(true);
      await restarted.terminate(minute % 4 === 1 ? "SIGTERM" : "SIGKILL");
      await restarted.start();
    }
  }

  async function sampleUntilEnd(startMs: number): Promise<void> {
    for (let minute = 0; minute < MINUTES;) {
      await sleep(SAMPLE_MS);
      for (const node of [probed, measured]) expect(node.isRunning, `${node.name} is running`).to.equal(true);
      minute = (performance.now() - startMs) / MINUTE_MS;
      const sample = await takeSample(measured, heaps, { minute, calls: churn.calls }, samples.at(-1));
      samples.push(sample);
      writeFileSync(path.join(results, "samples.json"), JSON.stringify(samples));
      writeFileSync(path.join(results, "chart.svg"), drawSamples(samples));
      if (samples.length % (MINUTE_MS / SAMPLE_MS) === 1)
        console.log(
          Object.entries(sample)
            .map(([name, value]) => `${name}=${Number(value.toFixed(1))}`)
            .join(" "),
        );
    }
    running.abort();
  }

  before(async () => {
    for (const directory of [heaps, results]) mkdirSync(directory, { recursive: true });
    console.log(`The samples and their chart are in ${results}`);
    await startCluster();
    const [client, redis] = await connect();
    churn = new Churn(client, redis);
    const startMs = performance.now();
    try {
      await Promise.all([churn.run(running.signal), backUpAndRestart(startMs), sampleUntilEnd(startMs)]);
    } finally {
      running.abort();
      client.close();
      redis.disconnect();
    }
  });

  after(async () => {
    const keepFiles = this.tests.some(({ state }) => state !== "passed");
    if (keepFiles) console.log(`The nodes' logs and data are in ${cluster.directory}`);
    else if (MINUTES >= 120) writeFileSync(path.join(ROOT, "docs/pictures/soak.svg"), drawSamples(samples));
    await cluster.remove({ keepFiles });
  });

  it("give no wrong result, and serve 98 % of each client's rounds", () => {
    expect(churn.violations).to.deep.equal([]);
    for (const [name, { rounds, errors }] of churn.outcomes) {
      console.log(`${name}: ${errors.length} of ${rounds} rounds failed`);
      expect(errors.length, errors.slice(0, 5).join("\n")).to.be.below(0.02 * rounds);
    }
  });

  it("complete every backup", async () => {
    expect(backupErrors).to.deep.equal([]);
    const verified = await cluster.command(["backup", "verify", "--from", backups, "--output", "json"]);
    expect((JSON.parse(verified) as { keys: number }).keys).to.be.above(DEVICE_COUNT / 2);
  });

  it("report the heaps of their storage threads too", () => {
    expect(readdirSync(heaps).length).to.be.above(3);
  });

  for (const [measure, limit] of Object.entries(LIMITS))
    it(`level off in ${measure}`, () => {
      const [early, late] = earlyAndLate(samples, measure as Measure);
      console.log(`${measure}: ${early.toFixed(1)} early, ${late.toFixed(1)} late`);
      expect(late).to.be.at.most(limit(early));
    });
});
