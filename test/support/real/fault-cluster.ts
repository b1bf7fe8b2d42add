import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { awaitServing, BoundedWait } from "../../../cli/local/ring.ts";
import { adminTokenFrom, ensureClusterSecret } from "../../../cli/secrets.ts";
import { AdminClient } from "../../../client/admin.ts";
import type { AdminPreferenceList, AdminStatus } from "../../../common/api/admin.ts";
import type { AdminReplica } from "../../../common/api/replicas.ts";
import { cli } from "../clients/run-cli.ts";
import { FaultNode } from "./fault-node.ts";
import { makeDiskSmall, removeSmallDisk, slowDiskEnvironment } from "./node-disks.ts";
import { PacketFilter } from "./packet-filter.ts";
import { VolatileDisks } from "./power-loss.ts";
import { compileShim } from "./preloaded-library.ts";

/**
 * A cluster of real processes for the fault tests. Node i has the address 127.0.1.i, and all nodes use the
 * same ports. It runs in the test's private network namespace, so it cannot collide with other tests on the
 * machine. With unjoined nodes the membership can change: `nodes` lists all processes, and `members` those in
 * the last settled ring.
 */
const MAX_REQUEST_MS = 5_000;
const CLUSTER_ID = "faults";

/**
 * The faults that the disks support:
 * - plain: fsyncs can be slowed down.
 * - small: the file system can be filled.
 * - volatile: unsynced data can be lost.
 */
export type Disks = "plain" | "small" | "volatile";

export interface ClusterSize {
  /** The number of members at bootstrap. */
  readonly members: number;
  /** The number of additional nodes that run and wait to join. If it is 0, the ring never changes. */
  readonly unjoined: number;
  /** The number of partitions (Q), if it differs from the default. */
  readonly partitions?: number;
  /** The third byte of the addresses, for a second cluster in the same namespace. Defaults to 1. */
  readonly subnet?: number;
  /** Whether clients can also use TLS, with `caFile`. */
  readonly tls?: boolean;
}

export class FaultCluster {
  readonly directory = mkdtempSync(path.join(os.tmpdir(), "dynamokv-faults-"));
  readonly size: ClusterSize;
  readonly network: PacketFilter;
  readonly secretFile = path.join(this.directory, "cluster-secret");
  readonly caFile = path.join(this.directory, "ca.crt");
  readonly #issuerFile = path.join(this.directory, "issuer.pem");
  readonly #byId = new Map<string, FaultNode>();
  readonly #disks: Disks;
  readonly #seeds: readonly string[];
  #volatile: VolatileDisks | undefined;
  #nodes: readonly FaultNode[];
  #members: readonly FaultNode[];
  #token = "";

  constructor(size: ClusterSize, disks: Disks = "plain") {
    this.size = size;
    this.#disks = disks;
    const count = size.members + size.unjoined;
    const hosts = Array.from({ length: count }, (_, i) => this.#hostOf(i + 1));
    this.network = new PacketFilter(hosts);
    this.#seeds = hosts.map((host) => `${host}:7080`);
    this.#nodes = hosts.map((_, i) => this.#createNode(i + 1, this.canChange));
    this.#members = this.#nodes.slice(0, size.members);
  }

  #hostOf(index: number): string {
    return `127.0.${this.size.subnet ?? 1}.${index}`;
  }

  #createNode(index: number, mayBeNonMember: boolean): FaultNode {
    const directory = path.join(this.directory, `node-${index}`);
    mkdirSync(directory);
    return new FaultNode({
      index,
      host: this.#hostOf(index),
      directory,
      peers: this.#seeds,
      mayBeNonMember,
      secretFile: this.secretFile,
      issuerFile: this.size.tls ? this.#issuerFile : undefined,
    });
  }

  /** All nodes, in the order in which faults pick their victims. */
  get nodes(): readonly FaultNode[] {
    return this.#nodes;
  }

  /** The ring members, as last passed to `setMembers`. */
  get members(): readonly FaultNode[] {
    return this.#members;
  }

  get canChange(): boolean {
    return this.size.unjoined > 0;
  }

  get token(): string {
    return this.#token;
  }

  /**
   * Shuffles the nodes if the ring can change, so that faults also hit unjoined, joining and leaving nodes.
   * With `membersFirst`, a fault with few victims hits only nodes that hold data.
   */
  shuffle({ membersFirst = false } = {}): void {
    if (!this.canChange) return;
    this.#nodes = this.#nodes
      .map((node) => ({ node, at: Math.random() - Number(membersFirst && this.#members.includes(node)) }))
      .toSorted((a, b) => a.at - b.at)
      .map(({ node }) => node);
  }

  /** Records the members of a ring that has settled. */
  setMembers(memberIds: readonly string[]): void {
    this.#members = memberIds.map((id) => this.byId(id));
  }

  /** Starts all nodes with the additional variables in `env` and bootstraps a ring with N=3. */
  async bootstrap(env: FaultNode["env"] = {}): Promise<void> {
    await this.network.open();
    this.#prepareDisks();
    for (const node of this.nodes) node.env = { ...node.env, ...env };
    if (this.size.tls) await this.#createCa();
    await ensureClusterSecret(this.secretFile);
    this.#token = await adminTokenFrom(this.secretFile);
    for (const node of this.nodes) node.spawn();
    if (this.size.partitions !== undefined) await this.#bootstrapWithPartitions(this.size.partitions);
    const { length } = this.members;
    await awaitServing({
      nodes: this.members,
      cluster: { clusterId: CLUSTER_ID, nodes: length, members: length, replicas: 3 },
      token: this.#token,
      progress: () => undefined,
    });
    for (const node of this.nodes) {
      await node.waitUntilReady();
      await this.identify(node);
    }
  }

  async #createCa(): Promise<void> {
    // Most tests need not load the operator.
    const { generateCa } = await import("../../../operator/controller/ca.ts");
    const { certificate, key } = await generateCa(
      CLUSTER_ID,
      this.nodes.map(({ host }) => host),
    );
    writeFileSync(this.caFile, certificate);
    writeFileSync(this.#issuerFile, `${certificate}\n${key}`);
  }

  async #bootstrapWithPartitions(partitions: number): Promise<void> {
    const admins = this.members.map(
      (node) =>
        new AdminClient({ endpoint: `http://${node.admin}`, token: this.#token, timeoutMs: MAX_REQUEST_MS }),
    );
    const wait = new BoundedWait(this.members, () => undefined);
    try {
      await wait.until("for the ring to bootstrap", async () => {
        const statuses = await Promise.all(admins.map((admin) => admin.status()));
        const members = statuses.map(({ node }) => node.id);
        await admins[0]!.bootstrapRing({ clusterId: CLUSTER_ID, members, partitions });
      });
    } finally {
      for (const admin of admins) admin.close();
    }
  }

  /**
   * Starts all stopped nodes concurrently. Resolves when each is serving or reports that it is not a member.
   */
  async startAll(): Promise<void> {
    await Promise.all(this.nodes.filter((node) => !node.isRunning).map((node) => node.start()));
  }

  /** Starts one more node, with an empty, ordinary disk and the variables in `env`. It waits to be joined. */
  async addNode(env: FaultNode["env"]): Promise<FaultNode> {
    const node = this.#createNode(this.nodes.length + 1, true);
    this.#nodes = [...this.nodes, node];
    node.env = env;
    await node.start();
    await this.identify(node);
    return node;
  }

  /** Records the ID of a running node for `byId`. A node that starts with an empty disk has a new one. */
  async identify(node: FaultNode): Promise<void> {
    this.#byId.set((await this.status(node)).node.id, node);
  }

  byId(id: string): FaultNode {
    const node = this.#byId.get(id);
    if (node === undefined) throw new Error(`no node in this cluster has the ID ${id}`);
    return node;
  }

  idOf(node: FaultNode): string {
    for (const [id, candidate] of this.#byId) if (candidate === node) return id;
    throw new Error(`the ID of node ${node.index} is not known yet`);
  }

  status(node: FaultNode): Promise<AdminStatus> {
    return this.admin<AdminStatus>(node, "status");
  }

  /**
   * Returns the key's owners according to the first running member, starting with the preferred coordinator.
   */
  async ownersOf(bucket: string, key: string): Promise<FaultNode[]> {
    const receiver = this.members.find((node) => node.isRunning);
    if (receiver === undefined) throw new Error("no member is running");
    const { owners } = await this.admin<AdminPreferenceList>(
      receiver,
      `preference-list/${bucket}/${encodeURIComponent(key)}`,
    );
    return owners.map(({ id }) => this.byId(id));
  }

  /**
   * Returns the node's local replica: undefined if it has none, or "corrupt" if the row does not match its
   * digest.
   */
  async replica(node: FaultNode, bucket: string, key: string): Promise<AdminReplica | "corrupt" | undefined> {
    try {
      return await this.adminOrUndefined<AdminReplica>(node, `replica/${bucket}/${key}`);
    } catch (error) {
      if (String(error).includes("the stored row is corrupt")) return "corrupt";
      throw error;
    }
  }

  async admin<T>(node: FaultNode, name: string): Promise<T> {
    const body = await this.adminOrUndefined<T>(node, name);
    if (body === undefined) throw new Error(`node ${node.index}: /admin/v1/${name} returned 404`);
    return body;
  }

  async adminOrUndefined<T>(node: FaultNode, name: string): Promise<T | undefined> {
    const signal = AbortSignal.timeout(MAX_REQUEST_MS);
    const response = await fetch(`http://${node.admin}/admin/v1/${name}`, { signal });
    const text = await response.text();
    if (response.status === 404) return undefined;
    if (!response.ok) throw new Error(`node ${node.index}: /admin/v1/${name}: ${response.status} ${text}`);
    return JSON.parse(text) as T;
  }

  /** The flags that give the CLI all nodes as endpoints, including those that are down or not members. */
  get connectionFlags(): string[] {
    const urls = (port: "client" | "admin"): string =>
      this.nodes.map((node) => `http://${node[port]}`).join();
    return ["--endpoint", urls("client"), "--admin", urls("admin"), "--secret-file", this.secretFile];
  }

  /** Runs the CLI with `connectionFlags`. Returns its output, and throws unless it exits with 0. */
  async command(args: readonly string[]): Promise<string> {
    const { code, out, err } = await cli([...args, ...this.connectionFlags]);
    if (code !== 0)
      throw new Error(
        `dynamokv ${args.slice(0, 2).join(" ")} exited with ${code}: ${err.trim()}\n${out.trim()}`,
      );
    return out;
  }

  /** Counts the pending hints on these nodes, by owner. All of the nodes must be running. */
  async hintsPending(nodes: readonly FaultNode[] = this.nodes): Promise<Record<string, number>> {
    const sums: Record<string, number> = {};
    for (const { hints } of await Promise.all(nodes.map((node) => this.status(node)))) {
      for (const [owner, count] of Object.entries(hints.pending)) sums[owner] = (sums[owner] ?? 0) + count;
    }
    return sums;
  }

  /** Kills these nodes simultaneously and discards their unsynced data. Requires volatile disks. */
  async losePower(nodes: readonly FaultNode[]): Promise<void> {
    if (this.#volatile === undefined) throw new Error("losePower requires a cluster with volatile disks");
    await Promise.all(nodes.map((node) => node.terminate("SIGKILL")));
    this.#volatile.dropUnsynced(nodes);
  }

  /** Kills every node and deletes all files, unless `keepFiles` retains them for debugging. */
  async remove({ keepFiles = false } = {}): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.terminate("SIGKILL")));
    await this.network.close();
    if (this.#disks === "small") for (const node of this.nodes) removeSmallDisk(node, { keepFiles });
    this.#volatile?.remove();
    if (!keepFiles) rmSync(this.directory, { recursive: true, force: true });
  }

  #prepareDisks(): void {
    if (this.#disks === "volatile") {
      this.#volatile = new VolatileDisks(this.directory, this.nodes);
      this.#volatile.prepare();
      for (const node of this.nodes) node.env = this.#volatile.environment();
      return;
    }
    const library = compileShim("slow-disk", this.directory);
    for (const node of this.nodes) {
      if (this.#disks === "small") makeDiskSmall(node);
      node.env = { ...node.env, ...slowDiskEnvironment(node, library) };
    }
  }
}
