import { once } from "node:events";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { Redis } from "ioredis";
import { MemoryCgroup } from "../../bench/cgroup.ts";
import { prepareCheckout } from "../../bench/cluster.ts";
import { describeMachine, ROOT } from "../../bench/system.ts";
import { DynamoClient } from "../../client/client.ts";
import { MIN_MEMORY_BYTES } from "../../node/config/memory.ts";
import { certificate } from "../support/certificates.ts";
import { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { compileShim } from "../support/real/preloaded-library.ts";
import { eventually } from "../support/until.ts";
import { Churn, DEVICE_COUNT, DEVICES } from "./churn.ts";
import { CATALOG_SIZE, fillActorEpochs, fillReadCaches } from "./fill.ts";
import { probeEnvironment } from "./memory.ts";
import { beginLog, logSample, writeReport } from "./report.ts";
import {
  findLeaks,
  type Measure,
  MEASURES,
  readMetrics,
  type Sample,
  takeSample,
  toSeries,
} from "./samples.ts";

const MINUTES = Number(process.env["MINUTES"] ?? 20);
if (!(MINUTES >= 20)) throw new Error("MINUTES must be at least 20, because the first half is a warm-up");
/** Only such a run outlasts the warm-up of the resident memory. Its results are the published ones. */
const IS_FULL_RUN = MINUTES >= 60;
const MINUTE_MS = 60_000;
const SAMPLE_MS = 10_000;
/** The restarts come in bursts, because a round of tombstone GC needs all nodes to stay up for the grace period. */
const CYCLE = { restarts: 4, backups: 8, backupIntervalMs: 10_000 };
/** Lets the peers hand off their hints to a restarted node. */
const SETTLE_MS = 5_000;
const MEMORY_MIB = MIN_MEMORY_BYTES / 1024 ** 2;

const SETTINGS = {
  // A larger scale would lengthen the grace period, so the timeouts are raised one by one.
  DYNAMOKV_TIMEOUT_SCALE: "1",
  DYNAMOKV_REQUEST_TIMEOUT_MS: "10000",
  DYNAMOKV_REDIS_TIMEOUT_MS: "5000",
  DYNAMOKV_MAX_REQUEST_TIMEOUT_MS: "15000",
  DYNAMOKV_TOMBSTONE_GC_GRACE_MS: "30000",
  DYNAMOKV_TOMBSTONE_GC_INTERVAL_MS: "5000",
};

const { ca, certFile, keyFile } = certificate("first");
/** The certificate is for this address. */
const tlsAddress = ({ index }: FaultNode, basePort: number): string => `127.0.0.1:${basePort + index}`;
const TLS_PORTS = { client: 8_440, admin: 9_440, redis: 6_440 };

interface Connector {
  readonly connectHttp: (...nodes: readonly FaultNode[]) => DynamoClient;
  readonly connectRedis: (node: FaultNode) => Redis;
}

describe(`three nodes under a steady load for ${MINUTES} minutes`, function () {
  this.timeout((MINUTES + 60) * MINUTE_MS);
  const cluster = new FaultCluster({ members: 3, unjoined: 0 });
  // Forced collections change the resident memory and the CPU time, so those are measured on another node.
  const [collecting, measured, restarted] = cluster.nodes as [FaultNode, FaultNode, FaultNode];
  const backups = path.join(cluster.directory, "backups");
  const results = path.join(ROOT, ".local/soak", new Date().toISOString().replaceAll(":", ""));
  const samples: Sample[] = [];
  const backupErrors: string[] = [];
  const events = { backups: 0, restarts: 0 };
  const running = new AbortController();
  const interruption = new AbortController();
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
    for (const node of cluster.nodes) node.cgroup = new MemoryCgroup(node.name, MEMORY_MIB);
    for (const node of [collecting, measured])
      node.env = probeEnvironment(node, { collects: node === collecting });
    await cluster.bootstrap({ ...SETTINGS, LD_PRELOAD: compileShim("malloc-probe", cluster.directory) });
    await eventually(() => cluster.command(["bucket", "set", DEVICES, "--changes", "2m"]));
  }

  async function addUser(): Promise<Connector> {
    const added = await cluster.command(["user", "add", "soak", "--write", "*", "--output", "json"]);
    const { password } = JSON.parse(added) as { password: string };
    const options = { ca: ca.toString(), user: "soak", password, timeoutMs: 30_000 };
    const connectHttp = (...nodes: readonly FaultNode[]): DynamoClient =>
      new DynamoClient({
        ...options,
        endpoints: nodes.map((node) => `https://${tlsAddress(node, TLS_PORTS.client)}`),
      });
    // Every node must have heard of the user and the feed.
    for (const node of cluster.nodes) {
      const client = connectHttp(node);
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
    const connectRedis = (node: FaultNode): Redis =>
      new Redis(`rediss://${tlsAddress(node, TLS_PORTS.redis)}`, redisOptions);
    return { connectHttp, connectRedis };
  }

  async function fillTables({ connectHttp }: Connector): Promise<void> {
    console.log("Filling the nodes' bounded tables, which takes several minutes");
    const startMs = performance.now();
    const targets = [collecting, measured].map((node) => ({ node, client: connectHttp(node) }));
    const other = connectHttp(restarted);
    await fillActorEpochs(cluster, targets, other);
    await fillReadCaches(targets, other);
    for (const client of [other, ...targets.map((each) => each.client)]) client.close();
    console.log(`Filled them in ${((performance.now() - startMs) / MINUTE_MS).toFixed(1)} minutes`);
  }

  async function backUp(): Promise<void> {
    await cluster.command(["backup", "create", "--to", backups, "--keep", "2", "--timeout-ms", "30000"]).then(
      () => (events.backups += 1),
      (error: unknown) => backupErrors.push(String(error)),
    );
  }

  async function backUpAndRestart(): Promise<void> {
    while (!running.signal.aborted) {
      for (let i = 0; i < CYCLE.backups && !running.signal.aborted; i++)
        await Promise.all([backUp(), sleep(CYCLE.backupIntervalMs)]);
      for (let i = 0; i < CYCLE.restarts && !running.signal.aborted; i++) {
        expect(restarted.isRunning, `${restarted.name} is running`).to.equal(true);
        await restarted.terminate(events.restarts++ % 2 === 0 ? "SIGTERM" : "SIGKILL");
        interruption.signal.throwIfAborted();
        await restarted.start();
        await sleep(SETTLE_MS);
      }
    }
  }

  async function sampleUntilEnd(): Promise<void> {
    const startMs = performance.now();
    const start = {
      minute: 0,
      calls: 0,
      cpuSeconds: (await readMetrics(measured))("process_cpu_seconds_total"),
    };
    for (let minute = 0; minute < MINUTES && !running.signal.aborted;) {
      await sleep(SAMPLE_MS);
      for (const node of [collecting, measured])
        expect(node.isRunning, `${node.name} is running`).to.equal(true);
      minute = (performance.now() - startMs) / MINUTE_MS;
      const now = { minute, calls: churn.calls };
      const sample = await eventually(() =>
        takeSample({ measured, collecting }, now, samples.at(-1) ?? start),
      );
      samples.push(sample);
      logSample(results, { ...sample, totals: totals() });
      if (samples.length % (MINUTE_MS / SAMPLE_MS) !== 0) continue;
      const figures = Object.keys(MEASURES).map((name) => `${name}=${sample[name as Measure].toFixed(1)}`);
      console.log(`minute ${minute.toFixed(0)}: ${figures.join(" ")}`);
    }
    running.abort();
  }

  function totals(): Record<string, number> {
    return {
      calls: churn.calls,
      // Half of the rounds go to the measured node, and each opens two.
      connections: churn.outcomes.get("connections")!.rounds,
      ...events,
      wrongResults: churn.violations.length,
      failedRounds: [...churn.outcomes.values()].reduce((sum, { errors }) => sum + errors.length, 0),
      failedBackups: backupErrors.length,
    };
  }

  async function run(): Promise<void> {
    beginLog(results, {
      date: new Date().toISOString().slice(0, 10),
      version: (await prepareCheckout()).version,
      machine: describeMachine(),
      nodeVersion: process.versions.node,
      memoryLimitMib: MEMORY_MIB,
      plannedMinutes: MINUTES,
    });
    console.log(`For a report at any time, run: node test/soak/report.ts ${path.relative("", results)}`);
    await startCluster();
    const connector = await addUser();
    await fillTables(connector);
    const { connectHttp, connectRedis } = connector;
    const [client, redis] = [connectHttp(...cluster.nodes), connectRedis(collecting)];
    churn = new Churn(client, redis, (index) => {
      const node = cluster.nodes[index % 2]!;
      return [connectHttp(node), connectRedis(node)];
    });
    try {
      await Promise.all([churn.run(running.signal), backUpAndRestart(), sampleUntilEnd()]);
    } finally {
      running.abort();
      client.close();
      redis.disconnect();
    }
  }

  before(async () => {
    // A signal fails this hook instead of ending the process, so that the nodes and their cgroups are removed.
    for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"])
      process.on(signal, () => interruption.abort(new Error(`the run was interrupted by ${signal}`)));
    await Promise.race([run(), once(interruption.signal, "abort")]);
    interruption.signal.throwIfAborted();
  });

  after(async () => {
    running.abort();
    const keepFiles = this.tests.some(({ state }) => state !== "passed");
    if (keepFiles) console.log(`The nodes' logs and data are in ${cluster.directory}`);
    await cluster.remove({ keepFiles });
    for (const { cgroup } of cluster.nodes) cgroup?.remove();
    const last = samples.at(-1);
    if (last === undefined) return;
    // A full run is published whether it passes or not.
    console.log(await writeReport(results, { publish: IS_FULL_RUN && last.minute >= MINUTES }));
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
    expect((JSON.parse(verified) as { keys: number }).keys).to.be.above(CATALOG_SIZE + DEVICE_COUNT / 2);
  });

  it("account for the memory of their storage threads and of SQLite", () => {
    const { ownersMib } = samples.at(-1)!;
    for (const owner of ["V8 heap: writer", "SQLite"]) expect(ownersMib[owner], owner).to.be.above(0);
  });

  it("level off", () => {
    expect(findLeaks(toSeries(samples))).to.deep.equal([]);
  });
});
