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
/** Twice as many as a node needs if it forwards nothing. */
const MAX_ROUNDS = (2 * ACTOR_EPOCHS) / EPOCHS_PER_WRITE;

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

  /** Creates a document, and returns the two parts of the actor that has written it. */
  async function write(
    { node, client }: Target,
    round: number,
  ): Promise<{ processId: string; epoch: number }> {
    const key = `${node.name}-${round}`;
    await client.put(SCRATCH, key, {}, { w: 3, ttlSeconds: 30 });
    const { dots } = await cluster.admin<AdminReplica>(node, `replica/${SCRATCH}/${key}`);
    const [processId, epoch] = dots[0]!.actor.split("#");
    return { processId: processId!, epoch: Number(epoch) };
  }

  async function fill(target: Target, processId: string): Promise<void> {
    const { node, client } = target;
    const document = client.document(SCRATCH, "text");
    const sendRejectedUpdates = async (): Promise<void> => {
      for (let i = 0; i < EPOCHS_PER_WRITE / CONCURRENT_UPDATES; i++)
        await document.increment("field", 1, { r: 1 }).catch((error: unknown) => {
          if (!(error instanceof DynamoError && error.code === "wrong_type")) throw error;
        });
    };
    // A node that finds itself slow forwards requests, and those begin an epoch of another process.
    for (let round = 1, epoch = 0; epoch < ACTOR_EPOCHS; round++) {
      expect(round, `the rounds in which ${node.name} has begun ${epoch} epochs`).to.be.below(MAX_ROUNDS);
      await Promise.all(Array.from({ length: CONCURRENT_UPDATES }, sendRejectedUpdates));
      const written = await write(target, round);
      if (written.processId === processId) epoch = written.epoch;
    }
  }

  // The nodes are still idle, so each executes its first write itself.
  const firstWrites = await Promise.all(targets.map((target) => write(target, 0)));
  const processIds = firstWrites.map(({ processId }) => processId);
  expect(new Set(processIds).size, "the processes that have executed a first write").to.equal(targets.length);
  await Promise.all(targets.map((target, index) => fill(target, processIds[index]!)));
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
