import { formatBytes } from "../../common/format.ts";
import { SourceError } from "./connection.ts";
import type { Info } from "./info.ts";
import { MAX_VALUE_BYTES } from "./values.ts";

/**
 * The memory that a server has left for an import. Connections and unsent replies count against `maxmemory`, and
 * before any client's next command, Redis evicts keys until it is below that again. All sizes are in bytes.
 */

const MIB = 2 ** 20;

/**
 * What an import needs besides its replies. Before it starts, that includes the histogram of about 25 kB that Redis
 * allocates for each command that it runs for the first time.
 */
export const RESERVE = { toStart: MIB, toContinue: MIB / 4 } as const;

/** The import has stopped, because Redis has evicted keys or would do so. */
export class EvictionError extends SourceError {
  /** 0 if the import has stopped in time. */
  readonly evictedKeys: number;

  constructor(message: string, evictedKeys = 0) {
    super(message, { isTransient: false });
    this.evictedKeys = evictedKeys;
  }
}

/** The memory that a reply takes, because the allocator rounds its buffers up by at most a quarter. */
export function bufferBytes(replyBytes: number): number {
  return 1.25 * replyBytes;
}

/** Infinity without a `maxmemory`, and negative above it. */
export function freeBytes(info: Info): number {
  return (info.number("maxmemory") || Infinity) - usedBytes(info);
}

/** Redis does not count what it has buffered for replicas and for its append-only file. */
export function usedBytes(info: Info): number {
  return info.number("used_memory") - info.number("mem_not_counted_for_evict");
}

/** A bound for the values that an import reads. It refuses larger ones by their size. */
export function maxValueBytes(info: Info): number {
  return Math.min(usedBytes(info), MAX_VALUE_BYTES);
}

export interface Need {
  readonly reserve: number;
  /** `purpose` completes "the import needs 2 MiB". */
  readonly reply?: { readonly bytes: number; readonly purpose: string };
}

/** Whether the server can spare that memory without an eviction. */
export function hasRoom(info: Info, reserve: number, replyBytes: number): boolean {
  return !canEvict(info) || reserve + bufferBytes(replyBytes) <= freeBytes(info);
}

function canEvict(info: Info): boolean {
  const policy = info.text("maxmemory_policy") ?? "";
  if (policy.startsWith("volatile-")) return info.databases.some(({ expiringKeys }) => expiringKeys > 0);
  return policy !== "noeviction";
}

/** Throws an EvictionError that says how to make room, unless the server has it. */
export function assertRoom(info: Info, { reserve, reply }: Need): void {
  const { bytes = 0, purpose = "for its connection and commands" } = reply ?? {};
  if (hasRoom(info, reserve, bytes)) return;
  // A full server evicts keys for any new connection, before the import can first read its counter.
  const repeat =
    info.number("evicted_keys") > 0
      ? "Then import again with --extra keep: Redis has evicted keys, perhaps also to accept this connection, and the " +
        "store may have their only copies"
      : "Then import again";
  throw new EvictionError(
    `Redis at ${info.server} would evict keys, because it has ${formatBytes(Math.max(0, freeBytes(info)))} left ` +
      `below its maxmemory, and the import needs ${formatBytes(Math.ceil(reserve + bufferBytes(bytes)))} ` +
      `${purpose}. ${adviseRoom(info, bytes)}. ${repeat}`,
  );
}

/** The limit that it suggests suffices for that reply and for every value, including those that are not yet measured. */
export function adviseRoom(info: Info, replyBytes = 0): string {
  const limit =
    usedBytes(info) + 4 * RESERVE.toStart + bufferBytes(Math.max(replyBytes, maxValueBytes(info)));
  const mebibytes = Math.ceil(Math.max(limit, info.number("maxmemory")) / MIB);
  return (
    `Stop its writers, and run \`CONFIG SET maxmemory ${mebibytes}mb\` if its host has that memory, or else ` +
    "`CONFIG SET maxmemory-policy noeviction`, with which it refuses writes while it is full. On a managed server, " +
    `change these in the provider's settings${info.isCluster ? ". Check the other primaries too" : ""}`
  );
}
