import { expect } from "chai";
import { type DynamoClient, DynamoError } from "../../client/client.ts";
import type { AdminReplica } from "../../common/api/replicas.ts";
import { computeMemoryLimits, MIN_MEMORY_BYTES } from "../../node/config/memory.ts";
import type { FaultCluster } from "../support/real/fault-cluster.ts";
import type { FaultNode } from "../support/real/fault-node.ts";
import { readMetrics } from "./samples.ts";

/**
 * Fills the bounded tables of a node that the soak test's load would take hours to fill, so that their growth does not
 * look like a leak. Each function checks that its table is full. The load fills the smaller tables within minutes.
 */

/** A node, and a client that talks only to it. */
export interface Target {
  readonly node: FaultNode;
  readonly client: DynamoClient;
}

const SCRATCH = "scratch.doc";
/** The size of the table in node/core/coordinator/quorum/dot-allocator.ts. */
const ACTOR_EPOCHS = 2 ** 20;
/** The table has 1,024 counters in each page of memory, and a page becomes resident when one of them is written. */
const EPOCHS_PER_WRITE = 512;
const CONCURRENT_UPDATES = 64;

/**
 * Fills the table of actor epochs. A node begins an epoch when it updates a document that it has not written before, even
 * if it then rejects the update. Rejected updates are several times faster than writes, and leave no rows behind.
 *
 * @param other a client of a node that is not a target
 */
export async function fillActorEpochs(
  cluster: FaultCluster,
  targets: readonly Target[],
  other: DynamoClient,
): Promise<void> {
  await other.put(SCRATCH, "text", { field: "not a number" }, { w: 3 });

  async function fill({ node, client }: Target): Promise<void> {
    const document = client.document(SCRATCH, "text");
    const sendRejectedUpdates = async (): Promise<void> => {
      for (let i = 0; i < EPOCHS_PER_WRITE / CONCURRENT_UPDATES; i++)
        await document.increment("field", 1, { r: 1 }).catch((error: unknown) => {
          if (!(error instanceof DynamoError && error.code === "wrong_type")) throw error;
        });
    };
    for (let epoch = 0; epoch < ACTOR_EPOCHS;) {
      await Promise.all(Array.from({ length: CONCURRENT_UPDATES }, sendRejectedUpdates));
      const key = `${node.name}-${epoch}`;
      await client.put(SCRATCH, key, {}, { w: 3, ttlSeconds: 30 });
      const { dots } = await cluster.admin<AdminReplica>(node, `replica/${SCRATCH}/${key}`);
      const reached = Number(dots[0]!.actor.split("#")[1]);
      expect(reached, `the actor epoch of ${node.name}`).to.be.above(epoch + EPOCHS_PER_WRITE);
      epoch = reached;
    }
  }

  await Promise.all(targets.map(fill));
}

const CATALOG = "catalog.lww";
/** These values stay for the whole run. They are a few more than the cache of the smallest node holds. */
export const CATALOG_SIZE = 6_000;
const BATCH_SIZE = 100;

/** Fills the read cache with values that never change, because a write would evict its key. */
export async function fillReadCaches(targets: readonly Target[], other: DynamoClient): Promise<void> {
  for (let first = 0; first < CATALOG_SIZE; first += BATCH_SIZE) {
    const names = Array.from({ length: BATCH_SIZE }, (_, i) => ({ bucket: CATALOG, key: `${first + i}` }));
    const puts = names.map((name) => ({ ...name, op: "put" as const, value: name.key.padEnd(100) }));
    const results = await other.batch(puts, { w: 3 });
    const gets = names.map((name) => ({ ...name, op: "get" as const }));
    for (const { client } of targets) results.push(...(await client.batch(gets)));
    for (const { error } of results) if (error !== undefined) throw error;
  }
  // Records may take three quarters of the cache, and the rest is for digests.
  const fullBytes = 0.74 * computeMemoryLimits(MIN_MEMORY_BYTES).readCacheBytes;
  for (const { node } of targets) {
    const bytes = (await readMetrics(node))("dynamokv_storage_read_cache_bytes");
    expect(bytes, `the read cache of ${node.name}`).to.be.above(fullBytes);
  }
}
