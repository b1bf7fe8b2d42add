/** `make fixtures`: records the fixtures of this version (recorded-cluster.ts), unless it has some. */
import { cpSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { ensureClusterSecret } from "../cli/secrets.ts";
import type { DynamoClient, Entry } from "../client/client.ts";
import { keyOf } from "../client/options.ts";
import type { BucketSettings } from "../common/api/admin.ts";
import { simulate } from "../test/simulator/simulation.ts";
import { recordCalls } from "../test/support/virtual/peer-messages.ts";
import {
  type Contents,
  describeEntry,
  RecordedCluster,
  type RecordedEntry,
  RELEASES,
  retryPut,
  YEAR_SECONDS,
} from "../test/support/real/recorded-cluster.ts";
import { eventually } from "../test/support/until.ts";

const BUCKETS: BucketSettings[] = [
  { name: "limited", quotaBytes: 1_000_000, quotaKeys: 1 },
  { name: "sessions.lww", ttlSeconds: 2 * YEAR_SECONDS, changesSeconds: 86_400 },
];
/** Neither holds data, and a node creates both. */
const OMITTED_FILES = new Set(["ballast", "lock.db"]);

const manifest = readFileSync(new URL("../package.json", import.meta.url), "utf8");
const target = path.join(RELEASES, (JSON.parse(manifest) as { version: string }).version);
if (existsSync(target)) {
  console.error(
    `${target} exists. If that version is not released yet, delete the directory to record it again.`,
  );
  process.exit(1);
}
const staging = mkdtempSync(path.join(os.tmpdir(), "dynamokv-fixtures-"));
try {
  console.log("recording a cluster and its backup");
  writeJson("contents.json", await recordCluster());
  writeJson("messages.json", await recordCalls(simulate, console.log));
  cpSync(staging, target, { recursive: true });
  console.log(`wrote ${target}`);
} finally {
  rmSync(staging, { recursive: true });
}

async function recordCluster(): Promise<Contents> {
  const secretFile = path.join(staging, "cluster-secret");
  await ensureClusterSecret(secretFile);
  const recordedAt = new Date();
  const cluster = new RecordedCluster({ nodes: 2, secretFile, nowMs: recordedAt.getTime() });
  try {
    await cluster.spawn();
    const [first, second] = [await cluster.admin(0), await cluster.admin(1)];
    await eventually(async () => {
      const members = [(await first.status()).node.id, (await second.status()).node.id];
      await first.bootstrapRing({ clusterId: "fixtures", members, replicas: 1, partitions: 8 });
    });
    await cluster.waitUntilSettled();
    await first.setBuckets({ epoch: (await first.ring()).epoch, buckets: BUCKETS });
    const client = cluster.connect();
    const entries = await writeEntries(client);

    await cluster.waitUntilSettled();
    await cluster.nodes[1]!.terminate();
    for (let i = 1; !Object.values((await first.status()).hints.pending).some((count) => count > 0); i++) {
      await client.put("hinted", `key-${i}`, "written while node-2 was down");
      entries.push(describeEntry(await client.get("hinted", `key-${i}`)));
    }
    const user = await cluster.run("user", "add", "shop", "--write", "plain", "--output", "json");
    const credentials = { user: "shop", password: (JSON.parse(user) as { password: string }).password };
    await cluster.run("user", "anonymous", "none");
    await cluster.nodes[0]!.terminate();
    for (const [i, { dataDir }] of cluster.nodes.entries())
      cpSync(dataDir, path.join(staging, `node-${i + 1}`), {
        recursive: true,
        filter: (file) => !OMITTED_FILES.has(path.basename(file)),
      });

    await cluster.spawn();
    await cluster.waitUntilSettled();
    await cluster.run("backup", "--to", path.join(staging, "backup"));
    return { recordedAt: recordedAt.toISOString(), credentials, buckets: BUCKETS, entries };
  } finally {
    await cluster.remove();
  }
}

/** Writes one of each kind of record. Add to this when a release gains another. */
async function writeEntries(client: DynamoClient): Promise<RecordedEntry[]> {
  const written: Pick<Entry, "bucket" | "key" | "sort">[] = [
    await client.put("plain", "text", "a value"),
    await client.put("plain", "binary", Uint8Array.of(0, 1, 128, 255)),
    await client.put(await client.put("plain", "overwritten", "old"), { json: "new" }),
    await client.delete(await client.put("plain", "deleted", "old")),
    await client.put("plain", "expires", "in two years", { ttlSeconds: 2 * YEAR_SECONDS }),
    await client.put("limited", "only", "fills the quota"),
  ];
  for (const bucket of ["plain", "sessions.lww"]) {
    const missing = await client.get(bucket, "concurrent");
    await client.put(missing, "first");
    written.push(await client.put(missing, "second"));
  }
  await retryPut(client);
  written.push(await client.put("plain", "retried", "replaces the retry"));
  written.push(await client.put("plain", "conditional", "decided by Paxos", { ifAbsent: true }));

  await client.put("carts.doc", "deleted", { json: { owner: "bob" } });
  written.push(await client.delete("carts.doc", "deleted"));
  await client.put("carts.doc", "cart", { json: { owner: "ada" } }, { ttlSeconds: 2 * YEAR_SECONDS });
  const cart = client.document("carts.doc", "cart");
  await cart.increment("total", 5);
  await cart.increment("total", -2);
  await cart.add("tags", ["gift", "removed", "urgent"]);
  await cart.remove("tags", ["removed"]);
  written.push({ bucket: "carts.doc", key: "cart", sort: undefined });

  const inbox = client.items("mail", "inbox");
  for (const sort of ["1", "3"]) written.push(await inbox.put(sort, `message ${sort}`));
  written.push(await client.delete(await inbox.put("2", "deleted")));

  const entries: RecordedEntry[] = [];
  for (const entry of written) entries.push(describeEntry(await client.get(entry.bucket, keyOf(entry))));
  await client.put("plain", "expired", "after a day", { ttlSeconds: 86_400 });
  return [...entries, { bucket: "plain", key: "expired", values: [] }];
}

function writeJson(name: string, value: unknown): void {
  writeFileSync(path.join(staging, name), `${JSON.stringify(value, undefined, 2)}\n`);
}
