import { execFile } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { type SystemUnderTest, usageOf } from "./system.ts";
import { runLoad, wrk } from "./load.ts";
import { startServers, retryUntilSuccess } from "./servers.ts";

/**
 * Starts the two main systems: a local DynamoKV cluster, and the minimal prototype that is the baseline.
 */

/** Avoids the ports of `make up`, so that a running local cluster is not disturbed. */
export const BENCH_PORT_OFFSET = 650;

/** The build output of this checkout. */
export const OWN_DIST = fileURLToPath(new URL("../dist/", import.meta.url));

export interface Build {
  readonly name: string;
  /** The build's dist directory. */
  readonly dist: string;
}

export interface Cluster extends SystemUnderTest {
  readonly baseUrls: readonly string[];
  readonly adminUrls: readonly string[];
}

/**
 * Starts a three-node local cluster the way a user would, because the defaults are what is being measured. It
 * uses the build's own CLI, so that one harness can measure older and newer builds.
 */
export async function startCluster(
  directory: string,
  { name, dist }: Build,
  portOffset = BENCH_PORT_OFFSET,
): Promise<Cluster> {
  const local = (...args: string[]): Promise<string> =>
    dynamokv(dist, ["local", ...args, "--dir", directory]);
  const stop = async (): Promise<void> => {
    await local("wipe");
  };
  try {
    await local("up", "--nodes", "3", "--port-offset", String(portOffset));
    const { nodes } = JSON.parse(await local("status")) as { nodes: readonly RunningNode[] };
    const baseUrls = nodes.map(({ client }) => client);
    return {
      name,
      conditions: {
        version: await describeCommit(dist),
        settings: "defaults; 3 nodes, N=3, W=2, R=2",
        syncsBeforeAck: true,
      },
      warmupFactor: 1,
      ...usageOf(nodes.map(({ pid }, i) => ({ pid, dataDir: join(directory, `node-${i + 1}`, "data") }))),
      baseUrls,
      adminUrls: nodes.map(({ admin }) => admin),
      load: (phase, interrupted) => runLoad(wrk, baseUrls, phase, interrupted),
      stop,
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

/** The commit of the build's checkout, which published results cite. */
async function describeCommit(dist: string): Promise<string> {
  const args = ["-C", dist, "describe", "--always", "--dirty"];
  const { stdout } = await promisify(execFile)("git", args);
  return stdout.trim();
}

interface RunningNode {
  readonly client: string;
  readonly admin: string;
  readonly pid: number;
}

async function dynamokv(dist: string, args: readonly string[]): Promise<string> {
  const command = join(dist, "cli/main.js");
  const { stdout } = await promisify(execFile)(process.execPath, [command, "--output", "json", ...args]);
  return stdout;
}

const PROTOTYPE = fileURLToPath(new URL("baseline/prototype.cjs", import.meta.url));

export const BASELINE_URLS = [9000, 9001, 9002].map((port) => `http://127.0.0.1:${port}`);

/** Starts the minimal prototype, which does quorums and fsync and nothing else. Its ports are fixed. */
export async function startBaseline(directory: string): Promise<SystemUnderTest> {
  const version = await describeCommit(OWN_DIST);
  const commands = [0, 1, 2].map((index) => ({
    dataDir: join(directory, `baseline-${index}`),
    command: [process.execPath, PROTOTYPE, String(index)] as const,
  }));
  const servers = await startServers(commands, async () => {
    for (const url of BASELINE_URLS) await retryUntilSuccess(() => fetch(url));
  });
  return {
    name: "baseline",
    conditions: {
      version,
      settings: "3 processes, N=3, W=2, R=2",
      syncsBeforeAck: true,
    },
    warmupFactor: 1,
    ...usageOf(servers.processes),
    load: (phase, interrupted) => runLoad(wrk, BASELINE_URLS, phase, interrupted),
    stop: servers.stop,
  };
}
