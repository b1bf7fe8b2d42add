import { copyFileSync } from "node:fs";
import { md5Digester } from "../../../node/adapters/runtime.ts";
import { storageFiles } from "../../../node/adapters/sqlite/data-dir.ts";
import { SqliteDatabase } from "../../../node/adapters/sqlite/database.ts";
import { encodeUtf8 } from "../../../node/core/codec/bytes.ts";
import { partitionOf, positionOf } from "../../../node/core/ring/ring.ts";
import { BucketIndexWriter } from "../../../node/core/storage/bucket-index.ts";
import { TreeWriter } from "../../../node/core/storage/merkle/tree.ts";
import { encodeRecord } from "../../../node/core/version/codec.ts";
import { emptyRecord, put } from "../../../node/core/version/record.ts";
import { type ActorId, emptyVectorClock } from "../../../node/core/version/vector-clock.ts";
import type { FaultNode } from "../../support/real/fault-node.ts";

/** Builds a large data.db offline, which is many times faster than writing its keys through a cluster. */

export const BULK_BUCKET = "bulk";
const BUCKET = encodeUtf8(BULK_BUCKET);
const CACHE_BYTES = 1024 ** 3;
const ROWS_PER_COMMIT = 500_000;
const MODIFIED_MS = Date.now();
const NO_ACTOR = new Uint8Array(0);

/** The keys of a bucket with `total` keys that fall into these partitions of 256, or all of them. */
export function* bulkKeys(total: number, partitions?: readonly number[]): Generator<string> {
  for (let i = 0; i < total; i++) {
    const key = `key-${i}`;
    if (partitions?.includes(partitionOf(positionOfKey(encodeUtf8(key)), 256)) ?? true) yield key;
  }
}

/**
 * Creates a database with one value for each of these `bulkKeys`, in their order, and its Merkle tree. It has its bucket
 * index too, which a node would otherwise build with a random read per row.
 */
export function buildDatabase(path: string, keys: Iterable<string>, valueBytes: number): void {
  const database = new SqliteDatabase({ path, role: "write", cacheBytes: CACHE_BYTES });
  const tree = new TreeWriter(database);
  const index = new BucketIndexWriter(database);
  const value = {
    tombstone: false,
    value: new Uint8Array(valueBytes).fill(0x78),
    contentType: "text/plain",
    requestHash: "",
    modifiedMs: MODIFIED_MS,
  };
  let rows = 0;
  database.begin();
  tree.begin();
  for (const name of keys) {
    const key = encodeUtf8(name);
    rows += 1;
    // A record depends on the key alone, so that databases with different subsets of the keys agree.
    const dot = { actor: `0123456789abcdef#${Number(name.slice("key-".length)) + 1}` as ActorId, n: 1 };
    const record = encodeRecord(
      put(emptyRecord({ bucket: BUCKET, key }), { seen: emptyVectorClock, dot, value }),
    );
    const [position, digest] = [positionOfKey(key), md5Digester.md5(record)];
    index.change(undefined, { position, record }, false);
    database.write({ position, record, digest, localActor: NO_ACTOR, hintFor: [] });
    tree.recordRowChange(position, undefined, digest);
    if (rows % ROWS_PER_COMMIT > 0) continue;
    tree.flush();
    database.commit();
    database.restartWal(0);
    database.begin();
  }
  tree.flush();
  database.commit();
  database.close();
}

/**
 * Replaces a node's data.db with a copy of `source` that has the old file's identity, so that the node detects
 * no loss. The node must have shut down cleanly.
 */
export function installDatabase(source: string, node: FaultNode): void {
  const open = (): SqliteDatabase =>
    new SqliteDatabase({ path: storageFiles(node.dataDir).data, role: "write", cacheBytes: CACHE_BYTES });
  const old = open();
  const identity = old.identity()!;
  old.close();
  copyFileSync(source, storageFiles(node.dataDir).data);
  const copy = open();
  copy.writeIdentity(identity);
  copy.close();
}

function positionOfKey(key: Uint8Array): Uint8Array {
  return positionOf({ bucket: BUCKET, key }, md5Digester);
}
