import { join } from "node:path";
import type { Peer } from "./peer.ts";

const PORTS = [26379, 26380, 26381] as const;
const [PRIMARY] = PORTS;

/** Valkey is a fork of Redis and accepts the same options and commands. */
const replicated = (name: "Redis" | "Valkey"): Peer => ({
  name,
  client: "redis",
  settings: "appendfsync always, WAITAOF 1 1 after each put; 1 primary, 2 replicas, gets from the primary",
  endpoints: [`127.0.0.1:${PRIMARY}`],
  servers: (installDir, directory) =>
    PORTS.map((port) => {
      const program = join(installDir, `bin/${name.toLowerCase()}-server`);
      const address = ["--bind", "127.0.0.1", "--port", String(port)];
      // The AOF has all the data, so snapshots would only add noise.
      const persistence = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""];
      const role = port === PRIMARY ? [] : ["--replicaof", "127.0.0.1", String(PRIMARY)];
      return {
        dataDir: join(directory, `redis-${port}`),
        command: [program, ...address, ...persistence, ...role],
      };
    }),
});

export const redis = replicated("Redis");
export const valkey = replicated("Valkey");
