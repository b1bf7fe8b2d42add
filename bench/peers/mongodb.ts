import { join } from "node:path";
import type { Peer } from "./peer.ts";

const PORTS = [27117, 27118, 27119];
/** Clients are given all members. The load generator initiates the replica set. */
const MEMBERS = PORTS.map((port) => `127.0.0.1:${port}`).join(",");

export const mongodb: Peer = {
  name: "MongoDB",
  client: "mongodb",
  settings: "read and write concern majority; 3 members, 1 GiB caches, gets from the primary",
  endpoints: [MEMBERS],
  servers: (installDir, directory) =>
    PORTS.map((port) => {
      const dataDir = join(directory, `mongodb-${port}`);
      const serverArgs = ["--dbpath", dataDir, "--bind_ip", "127.0.0.1", "--port", String(port)];
      const options = ["--replSet", "bench", "--wiredTigerCacheSizeGB", "1", "--quiet"];
      return { dataDir, command: [join(installDir, "bin/mongod"), ...serverArgs, ...options] };
    }),
};
