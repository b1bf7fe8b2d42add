import { execFile } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { OWN_DIST, startCluster } from "../cluster.ts";
import { type SystemUnderTest, BENCH_DIRECTORY, usageOf } from "../system.ts";
import { type Generator, runLoad } from "../load.ts";
import { type ServerCommand, startServers } from "../servers.ts";

/** A system to compare DynamoKV with, in one configuration. */
export interface ComparedSystem {
  /** Its name in `install.sh`. */
  readonly system: "cassandra" | "etcd" | "garage" | "mongodb" | "redis" | "valkey";
  /** Its name in the load generator, if different. */
  readonly client?: string;
  readonly settings: string;
  /** Whether writes are on disk before they are acknowledged. */
  readonly syncsBeforeAck: boolean;
  /** One per load generator. */
  readonly endpoints: readonly string[];
  /** A multiplier for the warm-up time. Default: 1. */
  readonly warmupFactor?: number;
  /** The commands that start its servers. */
  servers(installDir: string, directory: string): readonly ServerCommand[];
  /** Joins the servers into a cluster, if they do not do so on their own. */
  join?(installDir: string, directory: string): Promise<void>;
}

const PEERS = join(BENCH_DIRECTORY, "peers");
const GENERATOR = join(PEERS, "generator");
const INSTALL = fileURLToPath(new URL("install.sh", import.meta.url));
/** Three JVMs starting on two cores need most of this time. */
const READY_SECONDS = 180;

/** Installs the system if needed and starts it. It is ready once every node accepts a put. */
export async function startComparedSystem(
  name: string,
  peer: ComparedSystem,
  { directory, interrupted }: { directory: string; interrupted: AbortSignal },
): Promise<SystemUnderTest> {
  const { system, client = system, endpoints, settings, syncsBeforeAck } = peer;
  const run = (file: string, ...args: string[]): Promise<{ stdout: string }> =>
    promisify(execFile)(file, args, { signal: interrupted });
  const version = (await run(INSTALL, system)).stdout.trim();
  const installDir = join(PEERS, `${system}-${version}`);
  const { processes, stop } = await startServers(peer.servers(installDir, directory), async () => {
    await peer.join?.(installDir, directory);
    for (const endpoint of endpoints) await run(GENERATOR, client, endpoint, "ready", String(READY_SECONDS));
  });
  return {
    name,
    conditions: { version, settings, syncsBeforeAck },
    warmupFactor: peer.warmupFactor ?? 1,
    ...usageOf(processes),
    load: createLoadRunner(client, endpoints),
    stop,
  };
}

/** Uses the same load generator as for the other systems, so that none has a cheaper client. */
export async function startDynamoKV(directory: string): Promise<SystemUnderTest> {
  const cluster = await startCluster(join(directory, "dynamokv"), { name: "DynamoKV", dist: OWN_DIST });
  const endpoints = cluster.baseUrls.map((url) => new URL(url).host);
  return { ...cluster, load: createLoadRunner("dynamokv", endpoints) };
}

function createLoadRunner(client: string, endpoints: readonly string[]): SystemUnderTest["load"] {
  const generator: Generator = (endpoint, { mode, prefix, keys, valueBytes, connections, seconds }) => {
    const numbers = [keys, valueBytes, connections, seconds].map(String);
    return [GENERATOR, client, endpoint, mode, prefix, ...numbers];
  };
  return (phase, interrupted) => runLoad(generator, endpoints, phase, interrupted);
}
