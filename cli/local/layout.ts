import { randomBytes, randomUUID } from "node:crypto";
import { existsSync, mkdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { isObject, parseJson } from "../../client/http.ts";
import { CLI_ENV } from "../../common/api/deployment.ts";
import { formatNodeIdentity, NODE_IDENTITY_FILE, parseNodeIdentity } from "../../common/node-identity.ts";
import { writeAtomic } from "../atomic-file.ts";
import { localCommand } from "../installation.ts";

/**
 * The ports and files of a local cluster; no other module computes them. Node i (starting at 1) listens on
 * 808i for clients, 908i for admin requests, 708i for peers and 638i for Redis clients. Its files are under
 * `node-i/`.
 */

export interface LocalNode {
  /** Starts at 1. */
  readonly index: number;
  readonly name: string;
  readonly directory: string;
  readonly dataDir: string;
  readonly logFile: string;
  readonly pidFile: string;
  /** Each address is host:port. */
  readonly client: string;
  readonly admin: string;
  readonly peer: string;
  readonly redis: string;
}

export const MAX_LOCAL_NODES = 9;
export const LOCAL_DIRECTORY = process.env[CLI_ENV.localDirectory] || ".local";

const HOST = "127.0.0.1";

/** @param portOffset added to every port, so that several clusters can run on one machine */
export function localNode(directory: string, index: number, portOffset: number): LocalNode {
  const name = `node-${index}`;
  const nodeDirectory = path.resolve(directory, name);
  const address = (base: number): string => `${HOST}:${base + index + portOffset}`;
  return {
    index,
    name,
    directory: nodeDirectory,
    dataDir: path.join(nodeDirectory, "data"),
    logFile: path.join(nodeDirectory, "log"),
    pidFile: path.join(nodeDirectory, "pid"),
    client: address(8_080),
    admin: address(9_080),
    peer: address(7_080),
    redis: address(6_380),
  };
}

export function localNodes(directory: string, { nodes, portOffset }: LocalSize): LocalNode[] {
  return Array.from({ length: nodes }, (_, i) => localNode(directory, i + 1, portOffset));
}

export interface LocalSize {
  readonly nodes: number;
  readonly portOffset: number;
}

export function localSecretFile(directory: string): string {
  return path.resolve(directory, "cluster-secret");
}

/** The variables that point the CLI and the clients to this cluster. */
export function localEnvironment(directory: string, nodes: readonly LocalNode[]): Record<string, string> {
  const urls = (port: "client" | "admin"): string => nodes.map((node) => `http://${node[port]}`).join();
  return {
    [CLI_ENV.endpoints]: urls("client"),
    [CLI_ENV.adminEndpoints]: urls("admin"),
    DYNAMOKV_CLUSTER_SECRET_FILE: localSecretFile(directory),
  };
}

/** The path of the StoredCluster file, which is written before the first node starts. */
export function localClusterFile(directory: string): string {
  return path.resolve(directory, "cluster.json");
}

/**
 * The description of a local cluster, stored next to its data. A later start needs it even if every node is
 * down or some nodes have lost their files.
 */
export interface StoredCluster extends LocalSize {
  readonly clusterId: string;
  /** Replicas per key, fixed at bootstrap. */
  readonly replicas: number;
  /** The ring's member count, starting from node 1, at bootstrap or after the last completed resize. */
  readonly members: number;
  /**
   * The IDs of all nodes that may hold data, in order. Longer than `nodes` until the surplus nodes have left.
   */
  readonly ids: readonly string[];
}

const MAX_REPLICAS = 3;

export function newCluster(size: LocalSize, isForTests = false): StoredCluster {
  // Nodes recognize a test cluster by this (`fitOverrides`). Unlike the IDs of the operator, it has no hyphen.
  const clusterId = (isForTests ? "testonly" : "local-") + randomBytes(4).toString("hex");
  return { ...size, clusterId, replicas: Math.min(MAX_REPLICAS, size.nodes), members: size.nodes, ids: [] };
}

/** Returns undefined if there is no cluster. Throws if the file is invalid. */
export function readStoredCluster(directory: string): StoredCluster | undefined {
  const file = localClusterFile(directory);
  let text: string;
  try {
    text = readFileSync(file, "utf8");
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return undefined;
    throw error;
  }
  const stored = parse(text);
  if (stored === undefined) {
    throw new Error(
      `${file} does not describe a local cluster; remove it and run \`${localCommand("up")}\` to recreate ` +
        `it, or delete all data with \`${localCommand("wipe")}\``,
    );
  }
  return stored;
}

export function writeStoredCluster(directory: string, cluster: StoredCluster): void {
  writeAtomic(localClusterFile(directory), `${JSON.stringify(cluster)}\n`);
}

function parse(text: string): StoredCluster | undefined {
  let body: unknown;
  try {
    body = JSON.parse(text);
  } catch {
    return undefined;
  }
  if (!isObject(body)) return undefined;
  const { clusterId, nodes, portOffset, replicas, members, ids } = body;
  if (typeof clusterId !== "string" || !Number.isInteger(portOffset)) return undefined;
  if (!isSize(nodes) || !isSize(replicas) || !isSize(members)) return undefined;
  if (!Array.isArray(ids) || !ids.every((id) => typeof id === "string")) return undefined;
  return { clusterId, nodes, portOffset: portOffset as number, replicas, members, ids };
}

function isSize(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 1 && value <= MAX_LOCAL_NODES;
}

/**
 * Determines the nodes' IDs. They are also stored outside the node directories, so that a node that has lost
 * its files keeps its position in the ring and is refilled by its peers.
 */
export function resolveNodeIds(nodes: readonly LocalNode[], storedIds: readonly string[]): string[] {
  return nodes.map((node, i) => {
    const file = identityFile(node);
    const id = existsSync(file) ? readNodeId(file) : undefined;
    if (id === undefined && storedIds[i] === undefined && existsSync(file)) {
      throw new Error(
        `${file} is corrupt and the ID of ${node.name} is not recorded elsewhere; move ` +
          `${node.directory} away, and the other nodes will fill a new one`,
      );
    }
    return id ?? storedIds[i] ?? randomUUID();
  });
}

/** Writes the node's identity file if needed. Must be called before the node starts. */
export function ensureIdentity(node: LocalNode, id: string): void {
  const file = identityFile(node);
  if (existsSync(file) && readNodeId(file) === id) return;
  // Keep the data private from other users of this machine.
  mkdirSync(node.dataDir, { recursive: true, mode: 0o700 });
  writeAtomic(file, formatNodeIdentity(id));
}

/** Reads the ring's size from the node's ring store. Returns undefined if the node has no ring. */
export function readRingSize({ dataDir }: LocalNode): { members: number; replicas: number } | undefined {
  const file = path.join(dataDir, "ring.json");
  if (!existsSync(file)) return undefined;
  const bytes = readFileSync(file);
  // The first line is the checksum.
  const document = parseJson(bytes.subarray(bytes.indexOf("\n") + 1));
  const ring = isObject(document) ? document["ring"] : undefined;
  if (!isObject(ring) || !Array.isArray(ring["members"]) || !isObject(ring["parameters"])) return undefined;
  const { replicas } = ring["parameters"];
  return typeof replicas === "number" ? { members: ring["members"].length, replicas } : undefined;
}

function identityFile(node: LocalNode): string {
  return path.join(node.dataDir, NODE_IDENTITY_FILE);
}

function readNodeId(file: string): string | undefined {
  return parseNodeIdentity(readFileSync(file, "utf8"));
}
