import { defaultSettings } from "../core/settings.ts";

/**
 * Default sizes of buffers, caches and connection limits, scaled to the available memory. Code, stacks, the
 * heap and peer messages need a roughly fixed amount, and the remainder is divided proportionally. Memory
 * beyond `FULL_MEMORY_BYTES` would not make the node faster.
 */
export interface MemoryShares {
  readonly maxInflightBytes: number;
  readonly readCacheBytes: number;
  /** Writes queued for the disk. Peers send entire records regardless of how little memory this node has. */
  readonly maxWriteQueueBytes: number;
  /** Page cache size of the writer and of each reader, per database file. */
  readonly writerCacheBytes: number;
  readonly readerCacheBytes: number;
  /** Each connection can buffer up to 24 KiB of incomplete headers. */
  readonly maxConnections: number;
  /** The connection limit with TLS, where an incomplete handshake can hold 240 KiB. */
  readonly maxTlsConnections: number;
}

const MEBIBYTE = 1024 * 1024;

/** A node does not start with less. With concurrent 1 MB values, it exceeded a limit of 256 MiB. */
export const MIN_MEMORY_BYTES = 384 * MEBIBYTE;
/** Code, heaps, peer send queues, and buffers that the threads have not garbage-collected yet. */
const FIXED_BYTES = 256 * MEBIBYTE;
const MEMORY_BYTES_FULL = 1024 * MEBIBYTE;

const FULL: MemoryShares = {
  maxInflightBytes: defaultSettings.maxInflightBytes,
  readCacheBytes: defaultSettings.readCacheBytes,
  maxWriteQueueBytes: 64 * MEBIBYTE,
  writerCacheBytes: 4 * MEBIBYTE,
  // SQLite clears this cache after each of the writer's commits, and the kernel caches the pages anyway.
  readerCacheBytes: MEBIBYTE,
  maxConnections: 8_192,
  maxTlsConnections: 2_048,
};

/** `memoryBytes` is undefined if there is no limit. */
export function memoryShares(memoryBytes = MEMORY_BYTES_FULL): MemoryShares {
  const sharedBytes = Math.max(memoryBytes, MIN_MEMORY_BYTES) - FIXED_BYTES;
  const share = Math.min(1, sharedBytes / (MEMORY_BYTES_FULL - FIXED_BYTES));
  const of = (most: number): number => Math.floor(most * share);
  return {
    maxInflightBytes: of(FULL.maxInflightBytes),
    readCacheBytes: of(FULL.readCacheBytes),
    maxWriteQueueBytes: of(FULL.maxWriteQueueBytes),
    writerCacheBytes: of(FULL.writerCacheBytes),
    readerCacheBytes: of(FULL.readerCacheBytes),
    maxConnections: of(FULL.maxConnections),
    maxTlsConnections: of(FULL.maxTlsConnections),
  };
}
