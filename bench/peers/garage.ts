import { execFile } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { retryUntilSuccess } from "../servers.ts";
import type { Peer } from "./peer.ts";

const NODES = [1, 2, 3] as const;
const configFile = (directory: string, node: number): string => join(directory, `garage-${node}.toml`);

/** The load generator signs its requests with this key. */
const KEY_ID = `GK${"0".repeat(24)}`;
const SECRET_KEY = "0".repeat(64);

export const garage: Peer = {
  name: "Garage",
  client: "garage",
  settings: "metadata_fsync; K2V on LMDB, 3 nodes, 3 replicas",
  // It is compiled ahead of time, and a full warm-up would take minutes.
  warmupFactor: 0.05,
  endpoints: NODES.map((node) => `127.0.0.1:39${node}4`),
  servers: (installDir, directory) =>
    NODES.map((node) => {
      const dataDir = join(directory, `garage-${node}`);
      mkdirSync(dataDir);
      writeFileSync(configFile(directory, node), buildConfigToml(node, dataDir));
      const program = [join(installDir, "bin/garage"), "-c", configFile(directory, node), "server"];
      // Otherwise it logs every request.
      return { dataDir, command: ["env", "RUST_LOG=garage=warn", ...program] };
    }),
  join: async (installDir, directory) => {
    const admin = async (node: number, ...args: string[]): Promise<string> => {
      const fullArgs = ["-c", configFile(directory, node), ...args];
      return (await promisify(execFile)(join(installDir, "bin/garage"), fullArgs)).stdout.trim();
    };
    for (const node of NODES) await retryUntilSuccess(() => admin(node, "status"));
    // Each node generates its own key at startup and is addressed as "KEY@ADDRESS".
    const ids = await Promise.all(NODES.map((node) => admin(node, "node", "id", "--quiet")));
    for (const id of ids.slice(1)) await admin(1, "node", "connect", id);
    for (const id of ids)
      await admin(1, "layout", "assign", "--zone", "here", "--capacity", "10G", id.split("@")[0]!);
    await admin(1, "layout", "apply", "--version", "1");
    await admin(1, "key", "import", "--yes", "-n", "bench", KEY_ID, SECRET_KEY);
    await admin(1, "bucket", "create", "bench");
    await admin(1, "bucket", "allow", "--read", "--write", "--key", KEY_ID, "bench");
  },
};

const buildConfigToml = (node: number, dataDir: string): string => `
metadata_dir = "${dataDir}/meta"
data_dir = "${dataDir}/data"
db_engine = "lmdb"
metadata_fsync = true
replication_factor = 3
rpc_bind_addr = "127.0.0.1:39${node}1"
rpc_public_addr = "127.0.0.1:39${node}1"
rpc_secret = "${"0".repeat(64)}"
[s3_api]
s3_region = "garage"
api_bind_addr = "127.0.0.1:39${node}0"
[k2v_api]
api_bind_addr = "127.0.0.1:39${node}4"
`;
