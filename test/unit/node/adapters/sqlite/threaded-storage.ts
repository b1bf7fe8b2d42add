import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { nodeTimers, wallClock } from "../../../../../node/adapters/runtime.ts";
import {
  startStorage,
  type Storage,
  type StorageOptions,
} from "../../../../../node/adapters/sqlite/threads.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";

export const MEBIBYTE = 1024 * 1024;

/** Gives each test in the suite a fresh directory, and closes any storage that the test started. */
export function threadedStorage() {
  let dataDir: string;
  let events: CoreEvent[];
  let open: Storage[];

  beforeEach(() => {
    dataDir = mkdtempSync(join(tmpdir(), "dynamokv-storage-"));
    events = [];
    open = [];
  });

  afterEach(async () => {
    for (const storage of open) await storage.close();
    rmSync(dataDir, { recursive: true });
  });

  const options: Omit<StorageOptions, "dataDir"> = {
    // Each thread takes about 100 ms of CPU time to start.
    readers: 1,
    limits: { maxSiblings: 100, maxRecordBytes: 16 * MEBIBYTE, maxHintBytes: 64 * MEBIBYTE },
    clock: wallClock,
    timers: nodeTimers,
    observer: { event: (event) => void events.push(event) },
    onFatal: (error) => {
      throw error;
    },
    ballastBytes: MEBIBYTE,
    minFreeBytes: 0,
  };

  async function start(overrides: Partial<StorageOptions> = {}): Promise<Storage> {
    const storage = await startStorage({
      dataDir,
      ...options,
      ...overrides,
    });
    open.push(storage);
    return storage;
  }

  async function stop(storage: Storage): Promise<void> {
    open.splice(open.indexOf(storage), 1);
    await storage.close();
  }

  return { start, stop, options, dataDir: () => dataDir, events: () => events };
}

export async function put(storage: Storage, name: string, text: string, overrides = {}) {
  const { merged, durable } = storage.store.coordinate(writeOf(name, text, overrides));
  const [record, stored] = [await merged, await durable];
  if (record.kind !== "ok") throw new Error(JSON.stringify(record));
  if (stored.kind !== "ok") throw new Error(JSON.stringify(stored));
  return record;
}

export async function readValues(storage: Storage, name: string): Promise<string[] | string> {
  const read = await storage.store.read({ ...keyNamed(name), want: "record" });
  if (read.kind !== "found") return read.kind;
  return decodeRecord(read.record!).siblings.map(({ value }) => new TextDecoder().decode(value));
}
