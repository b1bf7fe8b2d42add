import type { AdminLastExchange, AdminStatus } from "../../common/api/admin.ts";

/** The result of the last anti-entropy exchange between two nodes that share partitions. */
export interface PairComparison {
  /** Node IDs. */
  readonly nodes: readonly [string, string];
  readonly last: AdminLastExchange;
  /** Time since the nodes were last in sync. Null if they have not been since they started. */
  readonly lastSyncAgeMs: number | null;
}

/**
 * Merges the nodes' reports into one entry per pair. Either node may have initiated the last exchange, so the
 * more recent report wins. The pairs that have been out of sync the longest come first.
 */
export function pairComparisons(
  statuses: readonly Pick<AdminStatus, "node" | "antiEntropy">[],
): PairComparison[] {
  const pairs = new Map<string, PairComparison>();
  for (const { node, antiEntropy } of statuses)
    for (const [other, last] of Object.entries(antiEntropy.lastExchange)) {
      const nodes: [string, string] = node.id < other ? [node.id, other] : [other, node.id];
      const existing = pairs.get(nodes.join());
      pairs.set(nodes.join(), {
        nodes,
        last: existing !== undefined && existing.last.ageMs < last.ageMs ? existing.last : last,
        lastSyncAgeMs: minAge(existing?.lastSyncAgeMs ?? null, last.lastSyncAgeMs),
      });
    }
  return [...pairs.values()].toSorted((a, b) => syncAgeMs(b) - syncAgeMs(a));
}

function minAge(a: number | null, b: number | null): number | null {
  return a === null || b === null ? (a ?? b) : Math.min(a, b);
}

function syncAgeMs({ lastSyncAgeMs }: PairComparison): number {
  return lastSyncAgeMs ?? Infinity;
}
