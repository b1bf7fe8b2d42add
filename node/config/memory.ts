import { defaultSettings } from "../core/settings.ts";

/**
 * What a node may keep in memory, depending on how much memory it has. Code, stacks, the heap and messages of
 * peers always need about the same. The rest is shared out. Above `MEMORY_BYTES_FULL`, more memory would not
 * make the node faster.
 */
export interface MemoryShares {
  readonly maxInflightBytes: number;
  readonly readCacheBytes: number;
  /** Writes that wait for the disk. Peers send whole records, however little memory is here. */
  readonly maxWriteQueueBytes: number;
  /** Page cache for each database file: the writer's, and each reader's. */
  readonly writerCacheBytes: number;
  readonly readerCacheBytes: number;
  /** Each connection may bring an unfinished head of 24 KiB. */
  readonly maxConnections: number;
  /** The same with TLS. An unfinished handshake may hold 240 KiB. */
  readonly maxTlsConnections: number;
}

const MEBIBYTE = 1024 * 1024;

/** A node does not start with less. Under concurrent 1 MB values, it exceeded a limit of 256 MiB. */
export const MIN_MEMORY_BYTES = 384 * MEBIBYTE;
/** Code, heaps, the send queues to peers, and buffers that the threads' collectors have not freed yet. */
const FIXED_BYTES = 256 * MEBIBYTE;
const MEMORY_BYTES_FULL = 1024 * MEBIBYTE;

const FULL: MemoryShares = {
  maxInflightBytes: defaultSettings.maxInflightBytes,
  readCacheBytes: defaultSettings.readCacheBytes,
  maxWriteQueueBytes: 64 * MEBIBYTE,
  writerCacheBytes: 4 * MEBIBYTE,
  // SQLite empties it after each commit of the writer. The kernel keeps the pages anyway.
  readerCacheBytes: MEBIBYTE,
  maxConnections: 8_192,
  maxTlsConnections: 2_048,
};

/** `memoryBytes` is undefined if nothing limits it. */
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
