import { randomUUID } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { logTail } from "../../cli/local/process.ts";
import { awaitServing } from "../../cli/local/ring.ts";
import { adminTokenFrom, ensureClusterSecret } from "../../cli/secrets.ts";
import { FaultNode, PORTS } from "../../test/support/real/fault-node.ts";
import { MemoryCgroup } from "../cgroup.ts";
import { showProgress } from "../comparison.ts";
import { countOutcomes, type Load, percentileMs, runLoad, runProgram } from "../generator.ts";
import { preload } from "../preload.ts";
import { anonymousMibOf, cpuSecondsOf, findCompilerThreads, type SystemUnderTest } from "../system.ts";
import type { ClusterCosts, JoinResult } from "./report.ts";

/**
 * A cluster of real nodes with default settings, and what it costs apart from its requests. `dynamokv local` starts at
 * most nine nodes and sets no memory limit, so these are the nodes of the fault tests.
 */

export interface ClusterOptions {
  readonly name: string;
  readonly version: string;
  readonly nodes: number;
  /** See `preload`. Requires three nodes. */
  readonly preloadedKeys?: number;
  readonly valueBytes: number;
  /** Of each node. */
  readonly memoryLimitMib?: number;
}

/** Each cluster has addresses of its own, 127.0.SUBNET.x, which neither `make up` nor the tests use. */
let nextSubnet = 100;

export class MeasuredCluster implements SystemUnderTest {
  readonly name: string;
  readonly version: string;
  readonly settings: string;
  readonly client = "http";
  readonly preloadedKeys: number | undefined;
  readonly memoryLimitMib: number | undefined;
  pids: readonly number[] = [];
  compilerThreads: readonly string[] = [];
  readonly #secretFile: string;
  /** The last one runs only after `join`. */
  readonly #nodes: readonly FaultNode[];
  readonly #members: readonly FaultNode[];

  /** Cleans up after itself if it fails. */
  static async start(
    directory: string,
    options: ClusterOptions,
    interrupted: AbortSignal,
  ): Promise<MeasuredCluster> {
    showProgress(`starting ${options.name}`);
    const cluster = new MeasuredCluster(join(directory, randomUUID()), options);
    try {
      await cluster.#start(options, interrupted);
      return cluster;
    } catch (error) {
      await cluster.stop();
      throw error;
    }
  }

  private constructor(directory: string, options: ClusterOptions) {
    this.name = options.name;
    this.version = options.version;
    this.settings = `defaults; ${options.nodes} nodes, N=3, W=2, R=2`;
    this.preloadedKeys = options.preloadedKeys;
    this.memoryLimitMib = options.memoryLimitMib;
    this.#secretFile = join(directory, "cluster-secret");
    const subnet = nextSubnet++;
    const hosts = Array.from({ length: options.nodes + 1 }, (_, i) => `127.0.${subnet}.${i + 1}`);
    this.#nodes = hosts.map(
      (host, i) =>
        new FaultNode({
          index: i + 1,
          host,
          directory: join(directory, `node-${i + 1}`),
          peers: hosts.slice(0, -1).map((each) => `${each}:${PORTS.peer}`),
          secretFile: this.#secretFile,
          mayBeNonMember: false,
        }),
    );
    this.#members = this.#nodes.slice(0, -1);
  }

  get endpoints(): string[] {
    return this.#members.map(({ client }) => client);
  }

  async #start(
    { preloadedKeys, valueBytes, memoryLimitMib }: ClusterOptions,
    interrupted: AbortSignal,
  ): Promise<void> {
    if (memoryLimitMib !== undefined)
      for (const node of this.#members) node.cgroup = new MemoryCgroup(node.host, memoryLimitMib);
    await ensureClusterSecret(this.#secretFile);
    await this.#serve(this.#members);
    if (preloadedKeys !== undefined) {
      await Promise.all(this.#members.map((node) => node.terminate("SIGTERM")));
      const dataDirs = this.#members.map(({ dataDir }) => dataDir);
      await preload(dataDirs, { keys: preloadedKeys, valueBytes }, interrupted);
      if (memoryLimitMib !== undefined) for (const dataDir of dataDirs) await dropFromPageCache(dataDir);
      await this.#serve(this.#members);
    }
    this.pids = this.#members.map(({ pidFile }) => Number(readFileSync(pidFile, "utf8")));
    this.compilerThreads = this.pids.flatMap(findCompilerThreads);
  }

  /** Starts these nodes, and waits until they are the ring's members and all serve. */
  async #serve(nodes: readonly FaultNode[]): Promise<void> {
    for (const node of nodes) if (!node.isRunning) node.spawn();
    await awaitServing({
      nodes,
      cluster: { clusterId: "scale", nodes: nodes.length, members: this.#members.length, replicas: 3 },
      token: await adminTokenFrom(this.#secretFile),
      progress: showProgress,
    });
  }

  /** Measures the idle cluster, and then restarts a node, after which `pids` is outdated. */
  async measureCosts(idleSeconds: number, interrupted: AbortSignal): Promise<ClusterCosts> {
    const exited = this.#members.find(({ isRunning }) => !isRunning);
    if (exited !== undefined) throw new Error(`${exited.name} has exited: ${logTail(exited, 3)}`);
    const memoryMib = Math.max(...this.pids.map(anonymousMibOf));
    const last = this.#members.at(-1)!;
    const diskMib = Number.parseInt(await runProgram("du", ["-sk", last.dataDir]), 10) / 1_024;

    showProgress(`${this.name}: idle for ${idleSeconds} s`);
    const [bytesBefore, cpuBefore] = [await this.#sentBytes(), cpuSecondsOf(this)];
    await sleep(1_000 * idleSeconds, undefined, { signal: interrupted });
    const [cpuAfter, bytesAfter] = [cpuSecondsOf(this), await this.#sentBytes()];
    const nodeSeconds = this.#members.length * idleSeconds;

    const restart = async (signal: "SIGTERM" | "SIGKILL"): Promise<number> => {
      showProgress(`${this.name}: restart after ${signal}`);
      await last.terminate(signal);
      const startMs = performance.now();
      await last.start();
      return (performance.now() - startMs) / 1_000;
    };
    return {
      memoryMib,
      diskMib,
      idleCpuMs: (1_000 * (cpuAfter - cpuBefore)) / nodeSeconds,
      idleBytes: (bytesAfter - bytesBefore) / nodeSeconds,
      restartSeconds: await restart("SIGTERM"),
      crashRestartSeconds: await restart("SIGKILL"),
    };
  }

  async #sentBytes(): Promise<number> {
    let bytes = 0;
    for (const { admin } of this.#members) {
      const response = await fetch(`http://${admin}/metrics`, { headers: { connection: "close" } });
      for (const [, count] of (await response.text()).matchAll(/^dynamokv_peer_sent_bytes_total\S* (\S+)$/gm))
        bytes += Number(count);
    }
    return bytes;
  }

  /** Starts one more node and joins it, while clients send `load` to the others without retries. */
  async join(load: Load, interrupted: AbortSignal): Promise<JoinResult> {
    await this.#serve(this.#members);
    showProgress(`${this.name}: join`);
    const startMs = performance.now();
    const joined = this.#serve(this.#nodes).then(() => (performance.now() - startMs) / 1_000);
    const [seconds, requests] = await Promise.all([joined, runLoad(this, load, interrupted, joined)]);
    const failures = [...new Set(requests.flatMap(({ failure }) => failure ?? []))];
    return { seconds, ...countOutcomes(requests), failures, p99Ms: percentileMs(requests, 99) };
  }

  async stop(): Promise<void> {
    await Promise.all(this.#nodes.map((node) => node.terminate("SIGKILL")));
    for (const { cgroup } of this.#nodes) cgroup?.remove();
  }
}

/** A cached page counts against the cgroup that has first used it, so the nodes could read the preloaded pages for free. */
async function dropFromPageCache(directory: string): Promise<void> {
  for (const entry of readdirSync(directory, { withFileTypes: true }).filter((each) => each.isFile())) {
    const file = join(directory, entry.name);
    await runProgram("sync", [file]);
    await runProgram("dd", [`if=${file}`, "iflag=nocache", "count=0", "status=none"]);
  }
}
