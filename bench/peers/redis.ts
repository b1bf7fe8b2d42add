import { join } from "node:path";
import type { ServerCommand } from "../servers.ts";
import type { ComparedSystem } from "./peer.ts";

const [PRIMARY, ...REPLICAS] = [26379, 26380, 26381] as const;
const ENDPOINT = `127.0.0.1:${PRIMARY}`;

/** Valkey is a fork of Redis and accepts the same options and commands. */
const replicated = (system: "redis" | "valkey"): ComparedSystem => ({
  system,
  client: "redis-synced",
  settings: "appendfsync always, WAITAOF 1 1 after each put; 1 primary, 2 replicas, gets from the primary",
  syncsBeforeAck: true,
  endpoints: [ENDPOINT, ENDPOINT, ENDPOINT],
  servers: (installDir, directory) => {
    const server = (port: number, ...options: string[]): ServerCommand =>
      // The AOF has all the data, so snapshots would only add noise.
      serverCommand(system, { installDir, directory, port }, [...APPEND_ALWAYS, "--save", "", ...options]);
    const follow = ["--replicaof", "127.0.0.1", String(PRIMARY)];
    return [server(PRIMARY), ...REPLICAS.map((port) => server(port, ...follow))];
  },
});

const APPEND_ALWAYS = ["--appendonly", "yes", "--appendfsync", "always"];

function serverCommand(
  system: string,
  { installDir, directory, port }: { installDir: string; directory: string; port: number },
  options: readonly string[],
): ServerCommand {
  const program = join(installDir, `bin/${system}-server`);
  const address = ["--bind", "127.0.0.1", "--port", String(port)];
  return { dataDir: join(directory, `${system}-${port}`), command: [program, ...address, ...options] };
}

export const redis = replicated("redis");
export const valkey = replicated("valkey");

export const redisDefault: ComparedSystem = {
  system: "redis",
  settings: "defaults; 1 node, no replica",
  syncsBeforeAck: false,
  endpoints: [ENDPOINT, ENDPOINT, ENDPOINT],
  servers: (installDir, directory) => [serverCommand("redis", { installDir, directory, port: PRIMARY }, [])],
};
