import { existsSync, readdirSync, rmdirSync, rmSync } from "node:fs";
import path from "node:path";
import { AdminClient } from "../../client/admin.ts";
import { CLI_ENV, ENV } from "../../common/api/deployment.ts";
import { adminTokenFrom, ensureClusterSecret } from "../secrets.ts";
import {
  identitiesOf,
  keepIdentity,
  keptRing,
  MAX_LOCAL_NODES,
  localClusterFile,
  type LocalNode,
  localNodes,
  localSecretFile,
  newCluster,
  readStoredCluster,
  type StoredCluster,
  writeStoredCluster,
} from "./layout.ts";
import { withDirectoryLock } from "./lock.ts";
import { isPortFree, portHolder } from "./ports.ts";
import { clearStale, runningPid, startNode, stopNode } from "./process.ts";
import { awaitServing, BoundedWait, NotYet, quorumOf } from "./ring.ts";

/**
 * Runs a cluster on one machine, without Kubernetes. Every command is safe to repeat:
 *
 * - `up` starts only the nodes that are not running.
 * - `down` stops only processes that are verified to be this cluster's nodes.
 * - `wipe` removes only files that this program created.
 *
 * The first `up` bootstraps the ring. An `up` with a different node count makes nodes join or leave.
 */


export interface LocalClusterOptions {
  readonly directory: string;
  /** Default: the stored size, or 3. */
  readonly nodes: number | undefined;
  readonly portOffset: number | undefined;
  /** Receives a progress message for each step. */
  readonly progress: (line: string) => void;
}

const LOCAL_NODES_DEFAULT = 3;

/** Resolves once every node is serving. Rejects with an Error that suggests a fix. */
export function localUp(options: LocalClusterOptions): Promise<readonly LocalNode[]> {
  return withDirectoryLock(options.directory, options.progress, () => start(options));
}

async function start(options: LocalClusterOptions): Promise<readonly LocalNode[]> {
  const { directory, progress } = options;
  const known = readStoredCluster(directory) ?? clusterOfDirectories(options);
  const size = options.nodes ?? known.nodes;
  refuseOtherPorts(options, known);
  if (size < known.replicas)
    throw new Error(
      `${known.replicas} copies of each key need ${known.replicas} nodes: nothing was changed; ask for more (make up NODES=${known.replicas})`,
    );
  // Nodes that are about to leave must be running to hand off their data.
  const nodes = localNodes(directory, { ...known, nodes: Math.max(size, known.ids.length) });
  const cluster = { ...known, nodes: size, ids: identitiesOf(nodes, known.ids) };
  const secretFile = localSecretFile(directory);
  await stopBereft(nodes, { secretFile, progress });
  const dead = await clearStale(nodes);
  await refuseTakenPorts(dead);
  await ensureClusterSecret(secretFile);
  // Persist before starting the nodes, so that the next `up` can complete an interrupted one.
  writeStoredCluster(directory, cluster);
  for (const node of dead) {
    progress(`starting ${node.name} (log: ${shownPath(node.logFile)})`);
    startMember(directory, node, cluster);
  }
  if (dead.length === 0) progress(`all ${nodes.length} nodes are running already`);
  await awaitServing({ nodes, cluster, token: await adminTokenFrom(secretFile), progress });
  await removeSurplus(options, nodes.slice(size));
  writeStoredCluster(directory, { ...cluster, members: size, ids: cluster.ids.slice(0, size) });
  return nodes.slice(0, size);
}

/**
 * Describes a new cluster or, if only cluster.json was lost, reconstructs the old one from its directories.
 * The last nodes' directories may be missing too, so the stored ring supplies the node and replica counts.
 */
function clusterOfDirectories({ directory, nodes, portOffset = 0 }: LocalClusterOptions): StoredCluster {
  const possible = localNodes(directory, { nodes: MAX_LOCAL_NODES, portOffset });
  const last = possible.findLast((node) => existsSync(node.dataDir));
  if (last === undefined) return newCluster({ nodes: nodes ?? LOCAL_NODES_DEFAULT, portOffset });
  const ring = possible.map(keptRing).find((kept) => kept !== undefined);
  // Directories without a ring are not authoritative: a single leftover one must not result in N=1.
  const size = Math.max(last.index, ring?.members ?? nodes ?? LOCAL_NODES_DEFAULT);
  const cluster = newCluster({ nodes: size, portOffset });
  const ids = identitiesOf(possible.slice(0, size), []);
  return { ...cluster, replicas: ring?.replicas ?? cluster.replicas, ids };
}

/** Stops nodes that are running although their data directory or the cluster secret has been deleted. */
async function stopBereft(
  nodes: readonly LocalNode[],
  { secretFile, progress }: { secretFile: string; progress: (line: string) => void },
): Promise<void> {
  const isSecretLost = !existsSync(secretFile);
  const bereft = nodes.filter((node) => isSecretLost || !existsSync(node.dataDir));
  await Promise.all(
    bereft.map(async (node) => {
      if ((await stopNode(node)) !== "not_running")
        progress(`${node.name} ran without its files: stopped it, and it starts again`);
    }),
  );
}

/** Stops and deletes nodes that have left the ring and handed off all their data. */
async function removeSurplus(
  { progress }: LocalClusterOptions,
  surplus: readonly LocalNode[],
): Promise<void> {
  // Start with the last node, so that an interruption leaves no gap in the numbering.
  for (const node of surplus.toReversed()) {
    await stopNode(node);
    rmSync(node.directory, { recursive: true, force: true });
    progress(`${node.name} has left: stopped, and its files are deleted`);
  }
}

type DownOptions = Pick<LocalClusterOptions, "directory" | "progress">;

/** Also stops nodes whose directories have been deleted. */
export async function localDown(options: DownOptions): Promise<void> {
  const { directory, progress } = options;
  if (existsSync(directory)) await withDirectoryLock(directory, progress, () => stop(options));
  else await stop(options);
}

/** Stops the nodes, then deletes their data, logs and the cluster secret. */
export async function localWipe(options: DownOptions): Promise<void> {
  const { directory, progress } = options;
  if (!existsSync(directory)) {
    await stop(options);
    progress("there is no local cluster to delete");
    return;
  }
  await withDirectoryLock(directory, progress, async () => {
    await stop(options);
    for (const node of possibleNodes(directory)) rmSync(node.directory, { recursive: true, force: true });
    rmSync(localClusterFile(directory), { force: true });
    rmSync(localSecretFile(directory), { force: true });
  });
  if (readdirSync(directory).length === 0) rmdirSync(directory);
  progress("the local cluster's data is deleted");
}

async function stop({ directory, progress }: DownOptions): Promise<void> {
  const outcomes = await Promise.all(
    possibleNodes(directory).map(async (node) => {
      const outcome = await stopNode(node);
      if (outcome === "stopped") progress(`${node.name} stopped`);
      if (outcome === "killed") progress(`${node.name} did not stop in time: killed (see ${node.logFile})`);
      return outcome;
    }),
  );
  if (outcomes.every((outcome) => outcome === "not_running"))
    progress("no node of the local cluster is running");
}

/** Returns each node of the stored cluster, with its PID if it is running. Empty if there is no cluster. */
export async function localNodesWithPids(
  directory: string,
): Promise<{ node: LocalNode; pid: number | undefined }[]> {
  const stored = readStoredCluster(directory);
  if (stored === undefined) return [];
  const nodes = Math.max(stored.nodes, stored.ids.length);
  return Promise.all(
    localNodes(directory, { ...stored, nodes }).map(async (node) => ({ node, pid: await runningPid(node) })),
  );
}

function refuseOtherPorts({ directory, portOffset }: LocalClusterOptions, known: StoredCluster): void {
  if (portOffset === undefined || portOffset === known.portOffset) return;
  throw new Error(
    `${directory} was made with --port-offset ${known.portOffset}; use the same, or wipe it first`,
  );
}

async function refuseTakenPorts(nodes: readonly LocalNode[]): Promise<void> {
  const taken: string[] = [];
  for (const node of nodes) {
    for (const [what, address] of [
      ["clients", node.client],
      ["admin", node.admin],
      ["peers", node.peer],
    ] as const) {
      if (!(await isPortFree(address)))
        taken.push(`  ${address} (${node.name}, ${what}): ${portHolder(address)}`);
    }
  }
  if (taken.length === 0) return;
  throw new Error(
    `nothing was started, because ports are taken:\n${taken.join("\n")}\n` +
      `Stop what listens there (a local cluster of another directory: \`make down\` there), or choose other ports:\n` +
      `  ./dynamokv local up --port-offset 100`,
  );
}

/** Makes a path relative if it is under the current directory. */
function shownPath(file: string): string {
  const relative = path.relative("", file);
  return relative.startsWith("..") ? file : relative;
}

/** All possible nodes regardless of the stored size, so that leftovers from a failed start are found too. */
function possibleNodes(directory: string): LocalNode[] {
  return localNodes(directory, { nodes: MAX_LOCAL_NODES, portOffset: 0 });
}

/** Options for stopping or starting a single node, to demonstrate that the others keep serving. */
export interface OneNodeOptions {
  readonly directory: string;
  /** For example node-2. */
  readonly name: string;
  readonly progress: (line: string) => void;
}

export function localStop(options: OneNodeOptions): Promise<void> {
  const { directory, progress } = options;
  return withDirectoryLock(directory, progress, async () => {
    const { node } = find(options);
    const outcome = await stopNode(node);
    progress(outcome === "not_running" ? `${node.name} does not run` : `${node.name} stopped`);
  });
}

/** Resolves once the node is ready. */
export function localStart(options: OneNodeOptions): Promise<void> {
  const { directory, progress } = options;
  return withDirectoryLock(directory, progress, async () => {
    const { node, cluster } = find(options);
    const [dead] = await clearStale([node]);
    if (dead !== undefined) startMember(directory, node, cluster);
    const admin = new AdminClient({ endpoint: `http://${node.admin}`, timeoutMs: 1_000 });
    try {
      await new BoundedWait([node], progress).until(`for ${node.name} to serve`, async () => {
        const { ready, reason } = await admin.readiness();
        if (!ready) throw new NotYet(reason);
      });
    } finally {
      admin.close();
    }
    progress(dead === undefined ? `${node.name} runs already` : `${node.name} serves again`);
  });
}

function find({ directory, name }: OneNodeOptions): { node: LocalNode; cluster: StoredCluster } {
  const cluster = readStoredCluster(directory);
  const nodes = cluster === undefined ? [] : localNodes(directory, cluster);
  const node = nodes.find((each) => each.name === name);
  if (cluster !== undefined && node !== undefined) return { node, cluster };
  const known = nodes.length === 0 ? "there is no local cluster here" : `there are ${names(nodes)}`;
  throw new Error(`no node is called ${name}: ${known}`);
}

function names(nodes: readonly LocalNode[]): string {
  return nodes.map((node) => node.name).join(", ");
}

/** Starts a node under its stored ID, even if its files have been deleted. */
function startMember(directory: string, node: LocalNode, cluster: StoredCluster): void {
  keepIdentity(node, cluster.ids[node.index - 1]!);
  startNode(node, nodeFlags(directory, node, cluster));
}

function nodeFlags(directory: string, node: LocalNode, cluster: StoredCluster): string[] {
  const nodes = localNodes(directory, { ...cluster, nodes: Math.max(cluster.nodes, cluster.ids.length) });
  const quorum = quorumOf(cluster.replicas);
  const flags: Readonly<Record<string, string>> = {
    name: node.name,
    "data-dir": node.dataDir,
    "peer-listen": node.peer,
    ...portFlags(node),
    seeds: nodes.map(({ peer }) => peer).join(","),
    "cluster-secret-file": localSecretFile(directory),
    "read-quorum": String(quorum),
    "write-quorum": String(quorum),
    "shutdown-delay-ms": "0",
  };
  return Object.entries(flags).flatMap(([name, value]) => [`--${name}`, value]);
}

/**
 * In a container, the ports must listen on the container's network to be published. They are published only
 * on the host's loopback, so the node checks host names and admits clients as if it listened there.
 */
function portFlags({ client, admin, redis }: LocalNode): Readonly<Record<string, string>> {
  const host = process.env[CLI_ENV.localListen];
  if (!host) return { "client-listen": client, "admin-listen": admin, "redis-listen": redis };
  const listen = (address: string): string => address.replace(/^.*:/, `${host}:`);
  return {
    "client-listen": listen(client),
    "admin-listen": listen(admin),
    "redis-listen": listen(redis),
    "advertise-client-address": client,
    "allowed-hosts": process.env[ENV.allowedHosts] || "localhost",
    anonymous: process.env[ENV.anonymous] || "write",
  };
}
