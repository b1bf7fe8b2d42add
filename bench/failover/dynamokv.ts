import { join } from "node:path";
import { localNode, localSecretFile } from "../../cli/local/layout.ts";
import { awaitServing } from "../../cli/local/ring.ts";
import { adminTokenFrom, ensureClusterSecret } from "../../cli/secrets.ts";
import { AdminClient } from "../../client/admin.ts";
import { heapFlags } from "../../common/heap.ts";
import { prepareCheckout } from "../cluster.ts";
import { startServers } from "../servers.ts";
import { ROOT, type SystemUnderTest } from "../system.ts";
import { HOSTS, onHosts } from "./network.ts";

/** Starts the working tree with one node on each host. */
export async function startDynamoKV(directory: string): Promise<SystemUnderTest> {
  const { version } = await prepareCheckout();
  const secretFile = localSecretFile(directory);
  await ensureClusterSecret(secretFile);
  const nodes = HOSTS.map((host, i) => ({
    ...localNode(directory, i + 1, 0),
    client: `${host}:8080`,
    admin: `${host}:9080`,
    peer: `${host}:7080`,
  }));
  const servers = nodes.map(({ name, dataDir, client, admin, peer }) => {
    const flags = Object.entries({
      name,
      "data-dir": dataDir,
      "client-listen": client,
      "admin-listen": admin,
      "peer-listen": peer,
      seeds: nodes.map((node) => node.peer).join(),
      "cluster-secret-file": secretFile,
      anonymous: "write",
    }).flatMap(([flag, value]) => [`--${flag}`, value]);
    const program = [...heapFlags(), join(ROOT, "dist/node/main.js")];
    return { dataDir, command: [process.execPath, ...program, ...flags] as const };
  });
  const cluster = { clusterId: "bench", nodes: nodes.length, members: nodes.length, replicas: 3 };
  const token = await adminTokenFrom(secretFile);
  return {
    name: "DynamoKV",
    version,
    settings: `defaults; ${nodes.length} nodes, N=3, W=2, R=2`,
    client: "http",
    endpoints: nodes.map(({ client }) => client),
    ...(await startServers(onHosts(servers), () =>
      awaitServing({ nodes, cluster, token, progress: console.error }),
    )),
  };
}

/**
 * Returns the hosts, starting with the two that do not own a certain key. That is the worst pair to cut off, because
 * a fifth of the keys have the same owners. Other pairs have a replica of nearly every key.
 */
export async function nonOwnersFirst(): Promise<string[]> {
  const admin = new AdminClient({ endpoint: `http://${HOSTS[0]}:9080`, timeoutMs: 5_000 });
  const { owners, fallbacks } = await admin.preferenceList("bench", "key").finally(() => admin.close());
  return [...fallbacks, ...owners].map(({ address }) => address.split(":")[0]!);
}
