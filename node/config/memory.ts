import { defaultSettings } from "../core/settings.ts";

/**
 * Default sizes of buffers, caches and connection limits, scaled to the available memory. Code, stacks, the
 * heap and peer messages need a roughly fixed amount, and the remainder is divided proportionally. Beyond
 * `FULL_MEMORY_BYTES`, only the read cache grows, and most memory is left to the page cache.
 */
export interface MemoryLimits {
  readonly maxInflightBytes: number;
  readonly readCacheBytes: number;
  /** Writes queued for the disk. Peers send entire records regardless of how little memory this node has. */
  readonly maxWriteQueueBytes: number;
  /** Page cache size of the writer and of each reader, per database file. */
  readonly writerCacheBytes: number;
  readonly readerCacheBytes: number;
  /** Each connection can buffer up to 24 KiB of incomplete headers. */
  readonly maxConnections: number;
  /** The limit per listener with TLS. All listeners together may have half as many unfinished handshakes. */
  readonly maxTlsConnections: number;
  /** Unauthenticated connections to the peer listener, each of which can hold about 240 KiB. */
  readonly maxPeerHandshakes: number;
}

const MEBIBYTE = 1024 * 1024;

/** A node does not start with less. With concurrent 1 MB values, it exceeded a limit of 256 MiB. */
export const MIN_MEMORY_BYTES = 384 * MEBIBYTE;
/** Code, heaps, peer send queues, and buffers that the threads have not garbage-collected yet. */
const FIXED_BYTES = 256 * MEBIBYTE;
export const FULL_MEMORY_BYTES = 1024 * MEBIBYTE;
/** Limits the read cache to 512 MiB, because small records are mostly on the heap, which has 2 GiB (common/heap.ts). */
const MAX_CACHE_GROWTH = 16;

const FULL_LIMITS: MemoryLimits = {
  maxInflightBytes: defaultSettings.maxInflightBytes,
  readCacheBytes: defaultSettings.readCacheBytes,
  maxWriteQueueBytes: 64 * MEBIBYTE,
  writerCacheBytes: 4 * MEBIBYTE,
  // SQLite clears this cache after each of the writer's commits, and the kernel caches the pages anyway.
  readerCacheBytes: MEBIBYTE,
  maxConnections: 8_192,
  maxTlsConnections: 2_048,
  maxPeerHandshakes: 1_024,
};

/**
 * `memoryBytes` is undefined if there is no limit. The caches follow `requestBytes` if it is set, because they stay
 * full, and a host that is short of memory first evicts the pods that exceed their request. The other limits only
 * bound a burst, and lowering them would refuse work for which there is room.
 */
export function computeMemoryLimits(
  memoryBytes = FULL_MEMORY_BYTES,
  requestBytes = memoryBytes,
): MemoryLimits {
  const { readCacheBytes, writerCacheBytes, readerCacheBytes } = scaleLimits(requestBytes);
  return { ...scaleLimits(memoryBytes), readCacheBytes, writerCacheBytes, readerCacheBytes };
}

function scaleLimits(memoryBytes: number): MemoryLimits {
  const variableBytes = Math.max(memoryBytes, MIN_MEMORY_BYTES) - FIXED_BYTES;
  const ratio = Math.min(1, variableBytes / (FULL_MEMORY_BYTES - FIXED_BYTES));
  const scale = (max: number): number => Math.floor(max * ratio);
  const cacheGrowth = Math.min(MAX_CACHE_GROWTH, Math.max(1, memoryBytes / FULL_MEMORY_BYTES));
  return {
    maxInflightBytes: scale(FULL_LIMITS.maxInflightBytes),
    readCacheBytes: scale(FULL_LIMITS.readCacheBytes * cacheGrowth),
    maxWriteQueueBytes: scale(FULL_LIMITS.maxWriteQueueBytes),
    writerCacheBytes: scale(FULL_LIMITS.writerCacheBytes),
    readerCacheBytes: scale(FULL_LIMITS.readerCacheBytes),
    maxConnections: scale(FULL_LIMITS.maxConnections),
    maxTlsConnections: scale(FULL_LIMITS.maxTlsConnections),
    maxPeerHandshakes: scale(FULL_LIMITS.maxPeerHandshakes),
  };
}
