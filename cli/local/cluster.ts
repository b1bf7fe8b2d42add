import { existsSync, readdirSync, rmdirSync, rmSync } from "node:fs";
import path from "node:path";
import { AdminClient } from "../../client/admin.ts";
import { CLI_ENV, ENV } from "../../common/api/deployment.ts";
import { CLI_COMMAND, localCommand } from "../installation.ts";
import { adminTokenFrom, ensureClusterSecret } from "../secrets.ts";
import {
  resolveNodeIds,
  ensureIdentity,
  readRingSize,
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
import { clearStale, isOutdated, runningPid, startNode, stopNode } from "./process.ts";
import { awaitServing, BoundedWait, NotReadyError, localQuorum } from "./ring.ts";
import { scaled } from "../timeout-scale.ts";

/**
 * Runs a cluster on one machine, without Kubernetes. Every command is safe to repeat:
 *
 * - `up` starts only the nodes that are not running, or that run an earlier build.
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
  /** Whether a new cluster accepts the quorums of three replicas even if it has fewer. */
  readonly isForTests?: boolean;
  /** Receives a progress message for each step. */
  readonly progress: (line: string) => void;
}

const DEFAULT_LOCAL_NODES = 3;

/** Resolves once every node is serving. Rejects with an Error that suggests a fix. */
export function localUp(options: LocalClusterOptions): Promise<readonly LocalNode[]> {
  return withDirectoryLock(options.directory, options.progress, () => start(options));
}

async function start(options: LocalClusterOptions): Promise<readonly LocalNode[]> {
  const { directory, progress } = options;
  const stored = readStoredCluster(directory) ?? inferCluster(options);
  const size = options.nodes ?? stored.nodes;
  assertSamePortOffset(options, stored);
  if (size < stored.replicas)
    throw new Error(
      `nothing was changed: ${stored.replicas} replicas per key require at least ${stored.replicas} ` +
        `nodes (${CLI_COMMAND} local up --nodes ${stored.replicas})`,
    );
  // Nodes that are about to leave must be running to hand off their data.
  const nodes = localNodes(directory, { ...stored, nodes: Math.max(size, stored.ids.length) });
  const cluster = { ...stored, nodes: size, ids: resolveNodeIds(nodes, stored.ids) };
  const secretFile = localSecretFile(directory);
  await stopOrphanedNodes(nodes, { secretFile, progress });
  await stopOutdatedNodes(nodes, progress);
  const dead = await clearStale(nodes);
  await assertPortsFree(dead);
  await ensureClusterSecret(secretFile);
  // Persist before starting the nodes, so that the next `up` can complete an interrupted one.
  writeStoredCluster(directory, cluster);
  for (const node of dead) {
    progress(`starting ${node.name} (log: ${displayPath(node.logFile)})`);
    startMember(directory, node, cluster);
  }
  if (dead.length === 0) progress(`all ${nodes.length} nodes are already running`);
  await awaitServing({ nodes, cluster, token: await adminTokenFrom(secretFile), progress });
  await removeSurplus(options, nodes.slice(size));
  writeStoredCluster(directory, { ...cluster, members: size, ids: cluster.ids.slice(0, size) });
  return nodes.slice(0, size);
}

/**
 * Describes a new cluster or, if only cluster.json was lost, reconstructs the old one from its directories.
 * The last nodes' directories may be missing too, so the stored ring supplies the node and replica counts.
 */
function inferCluster({ directory, nodes, portOffset = 0, isForTests }: LocalClusterOptions): StoredCluster {
  const possible = localNodes(directory, { nodes: MAX_LOCAL_NODES, portOffset });
  const last = possible.findLast((node) => existsSync(node.dataDir));
  if (last === undefined) return newCluster({ nodes: nodes ?? DEFAULT_LOCAL_NODES, portOffset }, isForTests);
  const ring = possible.map(readRingSize).find((storedRing) => storedRing !== undefined);
  // Directories without a ring are not authoritative: a single leftover one must not result in N=1.
  const size = Math.max(last.index, ring?.members ?? nodes ?? DEFAULT_LOCAL_NODES);
  const cluster = newCluster({ nodes: size, portOffset });
  const ids = resolveNodeIds(possible.slice(0, size), []);
  return { ...cluster, replicas: ring?.replicas ?? cluster.replicas, ids };
}

/** Stops nodes that are running although their data directory or the cluster secret has been deleted. */
async function stopOrphanedNodes(
  nodes: readonly LocalNode[],
  { secretFile, progress }: { secretFile: string; progress: (line: string) => void },
): Promise<void> {
  const isSecretLost = !existsSync(secretFile);
  const orphaned = nodes.filter((node) => isSecretLost || !existsSync(node.dataDir));
  await Promise.all(
    orphaned.map(async (node) => {
      if ((await stopNode(node)) !== "not_running")
        progress(`${node.name} was running without its files; restarting it`);
    }),
  );
}

/** Stops them all before any starts again, because not every two versions work together. Returns those that were running. */
async function stopOutdatedNodes(
  nodes: readonly LocalNode[],
  progress: (line: string) => void,
): Promise<LocalNode[]> {
  const outdated = nodes.filter(isOutdated);
  const results = await Promise.all(outdated.map((node) => stopNode(node)));
  const stopped = outdated.filter((_, i) => results[i] !== "not_running");
  for (const node of stopped) progress(`${node.name} was running an earlier build; restarting it`);
  return stopped;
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
    progress(`${node.name} has left the ring; stopped it and deleted its files`);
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
    progress("no local cluster to delete");
    return;
  }
  await withDirectoryLock(directory, progress, async () => {
    await stop(options);
    for (const node of possibleNodes(directory)) rmSync(node.directory, { recursive: true, force: true });
    rmSync(localClusterFile(directory), { force: true });
    rmSync(localSecretFile(directory), { force: true });
  });
  if (readdirSync(directory).length === 0) rmdirSync(directory);
  progress("deleted the local cluster's data");
}

async function stop({ directory, progress }: DownOptions): Promise<void> {
  const results = await Promise.all(
    possibleNodes(directory).map(async (node) => {
      const result = await stopNode(node);
      if (result === "stopped") progress(`${node.name} stopped`);
      if (result === "killed")
        progress(`${node.name} did not stop in time and was killed (see ${node.logFile})`);
      return result;
    }),
  );
  if (results.every((result) => result === "not_running"))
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

function assertSamePortOffset({ directory, portOffset }: LocalClusterOptions, stored: StoredCluster): void {
  if (portOffset === undefined || portOffset === stored.portOffset) return;
  throw new Error(
    `${directory} was created with --port-offset ${stored.portOffset}; use the same offset, or wipe it first`,
  );
}

async function assertPortsFree(nodes: readonly LocalNode[]): Promise<void> {
  const conflicts: string[] = [];
  for (const node of nodes) {
    for (const [role, address] of [
      ["clients", node.client],
      ["admin", node.admin],
      ["peers", node.peer],
      ["Redis", node.redis],
    ] as const) {
      if (!(await isPortFree(address)))
        conflicts.push(`  ${address} (${node.name}, ${role}): ${portHolder(address)}`);
    }
  }
  if (conflicts.length === 0) return;
  throw new Error(
    `nothing was started because these ports are in use:\n${conflicts.join("\n")}\n` +
      `Stop those processes (for a local cluster in another directory, run \`${localCommand("down")}\` there), ` +
      `or create the cluster on other ports:\n  ${CLI_COMMAND} local up --port-offset 100`,
  );
}

/** Makes a path relative if it is under the current directory. */
function displayPath(file: string): string {
  const relative = path.relative("", file);
  return relative.startsWith("..") ? file : relative;
}

/** All possible nodes regardless of the stored size, so that leftovers from a failed start are found too. */
function possibleNodes(directory: string): LocalNode[] {
  return localNodes(directory, { nodes: MAX_LOCAL_NODES, portOffset: 0 });
}

/** Options for stopping or starting a single node, to demonstrate that the others keep serving. */
export interface SingleNodeOptions {
  readonly directory: string;
  /** For example node-2. */
  readonly name: string;
  readonly progress: (line: string) => void;
}

export function localStop(options: SingleNodeOptions): Promise<void> {
  const { directory, progress } = options;
  return withDirectoryLock(directory, progress, async () => {
    const { node } = findNode(options);
    const result = await stopNode(node);
    progress(result === "not_running" ? `${node.name} is not running` : `${node.name} stopped`);
  });
}

/** Resolves once the node is ready. */
export function localStart(options: SingleNodeOptions): Promise<void> {
  const { directory, progress } = options;
  return withDirectoryLock(directory, progress, async () => {
    const { node, cluster } = findNode(options);
    const outdated = await stopOutdatedNodes(localNodes(directory, cluster), progress);
    const dead = await clearStale([node, ...outdated.filter(({ name }) => name !== node.name)]);
    await assertPortsFree(dead);
    for (const each of dead) startMember(directory, each, cluster);
    const admin = new AdminClient({ endpoint: `http://${node.admin}`, timeoutMs: scaled(1_000) });
    try {
      await new BoundedWait([node], progress).until(`for ${node.name} to become ready`, async () => {
        const { ready, reason } = await admin.readiness();
        if (!ready) throw new NotReadyError(reason);
      });
    } finally {
      admin.close();
    }
    progress(dead.includes(node) ? `${node.name} is ready` : `${node.name} is already running`);
  });
}

function findNode({ directory, name }: SingleNodeOptions): { node: LocalNode; cluster: StoredCluster } {
  const cluster = readStoredCluster(directory);
  const nodes = cluster === undefined ? [] : localNodes(directory, cluster);
  const node = nodes.find((each) => each.name === name);
  if (cluster !== undefined && node !== undefined) return { node, cluster };
  const hint = nodes.length === 0 ? "no local cluster found" : `the nodes are ${joinNames(nodes)}`;
  throw new Error(`unknown node ${name}: ${hint}`);
}

function joinNames(nodes: readonly LocalNode[]): string {
  return nodes.map((node) => node.name).join(", ");
}

/** Starts a node under its stored ID, even if its files have been deleted. */
function startMember(directory: string, node: LocalNode, cluster: StoredCluster): void {
  ensureIdentity(node, cluster.ids[node.index - 1]!);
  startNode(node, nodeFlags(directory, node, cluster));
}

function nodeFlags(directory: string, node: LocalNode, cluster: StoredCluster): string[] {
  const nodes = localNodes(directory, { ...cluster, nodes: Math.max(cluster.nodes, cluster.ids.length) });
  const quorum = localQuorum(cluster.replicas);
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
