import { cpSync, mkdirSync, readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { adminTokenFrom } from "../../../cli/secrets.ts";
import { AdminClient } from "../../../client/admin.ts";
import { DynamoClient, type Entry } from "../../../client/client.ts";
import type { BucketSettings } from "../../../common/api/admin.ts";
import { dynamokv, expectCode } from "./local-cluster-harness.ts";
import { SingleNode } from "./single-node.ts";
import { eventually } from "../until.ts";

/**
 * The fixtures of each release, in a directory named after its version. `make fixtures` writes them, and they never
 * change afterwards:
 *
 * - `node-1/`, `node-2/`: the data directories of a cluster with one replica per key, so that no node can make
 *   up for what the other fails to read. The first holds hints for the second.
 * - `cluster-secret`: the secret of that cluster, which protects nothing else.
 * - `backup/`: a backup of it.
 * - `contents.json`: what it contains (`Contents`).
 * - `messages.json`: calls between nodes (peer-messages.ts).
 */
export const RELEASES = fileURLToPath(new URL("../../fixtures/releases", import.meta.url));

export function recordedVersions(): string[] {
  return readdirSync(RELEASES).filter((name) => /^\d+\.\d+\.\d+$/.test(name));
}

export function readFixture(version: string, name: string): unknown {
  return JSON.parse(readFileSync(path.join(RELEASES, version, name), "utf8"));
}

export interface Contents {
  /** ISO 8601. */
  readonly recordedAt: string;
  /** May write the bucket "plain", and nothing else. */
  readonly credentials: { readonly user: string; readonly password: string };
  readonly buckets: readonly BucketSettings[];
  /** What `describeEntry` returns a year after `recordedAt`, including keys without a value. */
  readonly entries: readonly RecordedEntry[];
}

export interface RecordedEntry {
  readonly bucket: string;
  readonly key: string;
  readonly sort?: string;
  readonly values: readonly { value: string; contentType: string; expires?: string }[];
}

export const YEAR_SECONDS = 365 * 86_400;

/** Names must be text. Values are decoded as Latin-1, which preserves any bytes. */
export function describeEntry({ bucket, key, sort, siblings }: Entry): RecordedEntry {
  const values = siblings.map(({ bytes, contentType, expires }) => ({
    value: Buffer.from(bytes).toString("latin1"),
    contentType,
    ...(expires && { expires: expires.toISOString() }),
  }));
  return {
    bucket: String(bucket),
    key: String(key),
    ...(sort !== undefined && { sort: String(sort) }),
    values: values.sort((a, b) => (a.value < b.value ? -1 : 1)),
  };
}

/** Sends the retry of a put that the fixtures contain, and whose value has been replaced there. */
export async function retryPut(client: DynamoClient): Promise<void> {
  await client.put("plain", "retried", "a retry", { requestId: "retried", attempt: 2 });
}

const TIMEOUT_MS = 30_000;

/** Real nodes that share a cluster secret, and whose clocks start at a given time. */
export class RecordedCluster {
  readonly nodes: readonly SingleNode[];
  readonly secretFile: string;
  readonly #env: Readonly<Record<string, string>>;
  readonly #clients: { close(): void }[] = [];

  constructor({ nodes, secretFile, nowMs }: { nodes: number; secretFile: string; nowMs: number }) {
    this.nodes = Array.from({ length: nodes }, () => new SingleNode());
    this.secretFile = secretFile;
    for (const { directory } of this.nodes) cpSync(secretFile, path.join(directory, "secret"));
    const clock = `const now = Date.now; Date.now = () => now() + ${nowMs - Date.now()};`;
    this.#env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(clock)}` };
  }

  /** Gives each node a copy of its data directory in `directory`. */
  copyFrom(directory: string): void {
    for (const [i, { dataDir }] of this.nodes.entries()) {
      mkdirSync(dataDir);
      cpSync(path.join(directory, `node-${i + 1}`), dataDir, { recursive: true });
    }
  }

  async spawn(): Promise<void> {
    const seeds = this.nodes.map(({ clientPort }) => `127.0.0.1:${clientPort + 2}`).join(",");
    for (const [i, node] of this.nodes.entries())
      await node.spawn({ env: this.#env, settings: { name: `node-${i + 1}`, seeds } });
  }

  /** A client of the first node. */
  connect(credentials: { user?: string; password?: string } = {}): DynamoClient {
    const endpoints = [`127.0.0.1:${this.nodes[0]!.clientPort}`];
    const client = new DynamoClient({ endpoints, routing: false, timeoutMs: TIMEOUT_MS, ...credentials });
    this.#clients.push(client);
    return client;
  }

  async admin(index = 0): Promise<AdminClient> {
    const token = await adminTokenFrom(this.secretFile);
    const admin = new AdminClient({ endpoint: this.nodes[index]!.admin, token, timeoutMs: TIMEOUT_MS });
    this.#clients.push(admin);
    return admin;
  }

  /** Runs the CLI against the first node, and returns its output. Throws if it fails. */
  async run(...args: string[]): Promise<string> {
    const { clientPort, admin } = this.nodes[0]!;
    const flags = [
      "--endpoint",
      `127.0.0.1:${clientPort}`,
      "--admin",
      admin,
      "--secret-file",
      this.secretFile,
    ];
    const run = await dynamokv([...args, ...flags, "--timeout-ms", String(TIMEOUT_MS)], { env: this.#env });
    return expectCode(run, 0).out;
  }

  /** Resolves when all nodes serve, and have delivered their hints. */
  async waitUntilSettled(): Promise<void> {
    for (const node of this.nodes) await node.waitUntilServing();
    for (const index of this.nodes.keys()) {
      const admin = await this.admin(index);
      await eventually(async () => {
        const { pending } = (await admin.status()).hints;
        if (Object.values(pending).some((count) => count > 0)) throw new Error("hints are still pending");
      });
    }
  }

  async remove(): Promise<void> {
    for (const client of this.#clients) client.close();
    for (const node of this.nodes) await node.remove();
  }
}
