import type { AdminLastExchange, AdminStatus } from "../../common/api/admin.ts";

/** What two nodes with common partitions found when they last compared their copies. */
export interface PairComparison {
  /** Ids. */
  readonly nodes: readonly [string, string];
  readonly last: AdminLastExchange;
  /** Time since they were found equal. Null if they never were since their start. */
  readonly lastSyncAgeMs: number | null;
}

/**
 * Either node can have begun the last comparison, so the later one counts. The pairs that were found equal
 * longest ago come first.
 */
export function pairComparisons(
  statuses: readonly Pick<AdminStatus, "node" | "antiEntropy">[],
): PairComparison[] {
  const pairs = new Map<string, PairComparison>();
  for (const { node, antiEntropy } of statuses)
    for (const [other, last] of Object.entries(antiEntropy.lastExchange)) {
      const nodes: [string, string] = node.id < other ? [node.id, other] : [other, node.id];
      const before = pairs.get(nodes.join());
      pairs.set(nodes.join(), {
        nodes,
        last: before !== undefined && before.last.ageMs < last.ageMs ? before.last : last,
        lastSyncAgeMs: earlier(before?.lastSyncAgeMs ?? null, last.lastSyncAgeMs),
      });
    }
  return [...pairs.values()].toSorted((a, b) => ageOf(b) - ageOf(a));
}

function earlier(a: number | null, b: number | null): number | null {
  return a === null || b === null ? (a ?? b) : Math.min(a, b);
}

function ageOf({ lastSyncAgeMs }: PairComparison): number {
  return lastSyncAgeMs ?? Infinity;
}
