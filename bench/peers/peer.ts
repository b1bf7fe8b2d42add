import { execFile } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { OWN_DIST, startCluster } from "../cluster.ts";
import { type Contender, LOCAL, usageOf } from "../contender.ts";
import { type Generator, runLoad } from "../load.ts";
import { type ServerCommand, startServers } from "../servers.ts";

/** A system that DynamoKV is compared with, in one setting. */
export interface Peer {
  /** As `install.sh` knows it. */
  readonly system: "cassandra" | "etcd" | "garage" | "mongodb" | "redis" | "valkey";
  /** As the load generator knows it, if by another name. */
  readonly client?: string;
  readonly settings: string;
  /** Whether an acknowledged write is on disk already. */
  readonly syncsFirst: boolean;
  /** One for each load generator. */
  readonly endpoints: readonly string[];
  /** How many times the usual warm-up it needs. Once by default. */
  readonly warmups?: number;
  /** Its servers. `home` is where the system is installed. */
  servers(home: string, directory: string): readonly ServerCommand[];
  /** Makes one system of the servers, if they do not do that themselves. */
  join?(home: string, directory: string): Promise<void>;
}

const PEERS = join(LOCAL, "peers");
const GENERATOR = join(PEERS, "generator");
const INSTALL = fileURLToPath(new URL("install.sh", import.meta.url));
/** Three JVMs that start on two cores need most of it. */
const READY_SECONDS = 180;

/** Installs the system if it is missing. It is ready when each node takes a put. */
export async function startPeer(
  name: string,
  peer: Peer,
  { directory, interrupted }: { directory: string; interrupted: AbortSignal },
): Promise<Contender> {
  const { system, client = system, endpoints, settings, syncsFirst } = peer;
  const run = (file: string, ...args: string[]): Promise<{ stdout: string }> =>
    promisify(execFile)(file, args, { signal: interrupted });
  const version = (await run(INSTALL, system)).stdout.trim();
  const home = join(PEERS, `${system}-${version}`);
  const { processes, stop } = await startServers(peer.servers(home, directory), async () => {
    await peer.join?.(home, directory);
    for (const endpoint of endpoints) await run(GENERATOR, client, endpoint, "ready", String(READY_SECONDS));
  });
  return {
    name,
    conditions: { version, settings, syncsFirst },
    warmups: peer.warmups ?? 1,
    ...usageOf(processes),
    load: loadThrough(client, endpoints),
    stop,
  };
}

/** The same program puts load on all systems, so that none has a cheaper client than the others. */
export async function startDynamoKV(directory: string): Promise<Contender> {
  const cluster = await startCluster(join(directory, "dynamokv"), { name: "DynamoKV", dist: OWN_DIST });
  const endpoints = cluster.baseUrls.map((url) => new URL(url).host);
  return { ...cluster, load: loadThrough("dynamokv", endpoints) };
}

function loadThrough(client: string, endpoints: readonly string[]): Contender["load"] {
  const generator: Generator = (endpoint, { mode, prefix, keys, valueBytes, connections, seconds }) => {
    const numbers = [keys, valueBytes, connections, seconds].map(String);
    return [GENERATOR, client, endpoint, mode, prefix, ...numbers];
  };
  return (phase, interrupted) => runLoad(generator, endpoints, phase, interrupted);
}
