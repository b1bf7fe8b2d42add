import { randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { copyFile, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import { md5Digester, nodeTimers, wallClock } from "../node/adapters/runtime.ts";
import { storageFiles } from "../node/adapters/sqlite/data-dir.ts";
import { SqliteDatabase } from "../node/adapters/sqlite/database.ts";
import { SCHEMA_VERSION } from "../node/adapters/sqlite/schema.ts";
import { startStorage } from "../node/adapters/sqlite/threads.ts";
import type { CoordinatedWrite } from "../node/core/ports/replica-store.ts";
import { positionOf } from "../node/core/ring/ring.ts";
import { defaultSettings } from "../node/core/settings.ts";
import { emptyVectorClock } from "../node/core/version/vector-clock.ts";
import { STORED_KEYS } from "./generator.ts";
import { BENCH_DIRECTORY } from "./system.ts";

/**
 * Gives a cluster many keys at a fraction of the cost of quorum writes. A storage engine writes them, and every node
 * gets a copy of its database. That database stays in .local/preloaded, because millions of keys take minutes to write.
 */

const KEYS_PER_STEP = 10_000;
const KEYS_PER_PROGRESS_LINE = 200_000;

interface Contents {
  readonly keys: number;
  readonly bucket?: string;
  readonly valueBytes?: number;
}

/**
 * Stores the keys that the generator's fill mode would write. The nodes must be stopped, have no keys, and
 * all be owners of every key.
 */
export async function preload(
  dataDirs: readonly string[],
  { keys, bucket = STORED_KEYS.bucket, valueBytes = STORED_KEYS["value-bytes"] }: Contents,
  interrupted?: AbortSignal,
): Promise<void> {
  const source = join(BENCH_DIRECTORY, "preloaded", `${bucket}-${keys}x${valueBytes}-v${SCHEMA_VERSION}`);
  if (!existsSync(source)) {
    const unfinished = `${source}.new`;
    await rm(unfinished, { recursive: true, force: true });
    await writeKeys(unfinished, { keys, bucket, valueBytes }, interrupted);
    await rename(unfinished, source);
  }
  for (const dataDir of dataDirs) await copyDatabase(storageFiles(source).data, storageFiles(dataDir).data);
}

async function writeKeys(
  dataDir: string,
  { keys, bucket, valueBytes }: Required<Contents>,
  interrupted?: AbortSignal,
): Promise<void> {
  const storage = await startStorage({
    dataDir,
    limits: defaultSettings,
    clock: wallClock,
    timers: nodeTimers,
    observer: { event: () => {} },
    onFatal: (error) => console.error(error.message),
  });
  try {
    for (let written = 0; written < keys; written += KEYS_PER_STEP) {
      interrupted?.throwIfAborted();
      if (written % KEYS_PER_PROGRESS_LINE === 0) console.error(`  preloaded ${written} of ${keys} keys`);
      const writes = Array.from(
        { length: Math.min(KEYS_PER_STEP, keys - written) },
        (_, i) =>
          storage.store.coordinate(buildWrite(Buffer.from(bucket), written + i + 1, valueBytes)).durable,
      );
      for (const result of await Promise.all(writes))
        if (result.kind === "failed") throw new Error(`cannot preload ${dataDir}: ${result.message}`);
    }
  } finally {
    await storage.close();
  }
}

function buildWrite(bucket: Uint8Array, n: number, valueBytes: number): CoordinatedWrite {
  const key = Buffer.from(`${STORED_KEYS.prefix}-${n}`);
  return {
    position: positionOf({ bucket, key }, md5Digester),
    bucket,
    key,
    seen: emptyVectorClock,
    tombstone: false,
    // A backup would compress equal values to almost nothing.
    value: randomBytes(valueBytes),
    contentType: "application/octet-stream",
    modifiedMs: Date.now(),
    requestHash: randomBytes(8).toString("hex"),
    hintFor: [],
  };
}

/** The copy keeps the identity of the file that it replaces, or its node would start to recover lost data. */
async function copyDatabase(from: string, to: string): Promise<void> {
  const options = { path: to, role: "write", cacheBytes: 1024 * 1024 } as const;
  const replaced = new SqliteDatabase(options);
  const identity = replaced.identity()!;
  replaced.close();
  await copyFile(from, to);
  const copy = new SqliteDatabase(options);
  copy.writeIdentity(identity);
  copy.close();
}
