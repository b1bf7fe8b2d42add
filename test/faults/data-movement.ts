import path from "node:path";
import Sqlite from "better-sqlite3";
import type { LocalNode } from "../../cli/local/layout.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminPartitions } from "../../common/api/replicas.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { eventually } from "../support/until.ts";

/** Measures how many partition replicas and bytes a ring change moves between real nodes. */

/** The partitions that each node owns, by node index. */
export type Ownership = ReadonlyMap<number, ReadonlySet<number>>;

export async function fetchOwnership(nodes: readonly LocalNode[]): Promise<Ownership> {
  const entries = await Promise.all(
    nodes.map(async (node) => {
      const { partitions } = await fetchAdmin<AdminPartitions>(node, "partitions");
      const owned = partitions.filter(({ role }) => role === "owner").map(({ partition }) => partition);
      return [node.index, new Set(owned)] as const;
    }),
  );
  return new Map(entries);
}

const MAX_CLEANUP_MS = 300_000;

/** Resolves when no node holds keys that it does not own. */
export async function untilNoMisplacedKeys(nodes: readonly LocalNode[]): Promise<void> {
  const attempt = async (): Promise<void> => {
    const statuses = await Promise.all(nodes.map((node) => fetchAdmin<AdminStatus>(node, "status")));
    const keys = statuses.map(({ misplaced }) => misplaced.keys);
    if (keys.some((count) => count !== 0)) throw new Error(`misplaced keys remain: ${keys.join()}`);
  };
  await eventually("no key is misplaced", attempt, { timeoutMs: MAX_CLEANUP_MS });
}

/** Returns the partitions that nodes have gained, once per gaining node. */
export function gainedPartitions(before: Ownership, after: Ownership): number[] {
  return [...after].flatMap(([index, owned]) => [...owned].filter((each) => !before.get(index)?.has(each)));
}

/** Returns the lower bound on moves: each node's net gain in replicas must have been transferred to it. */
export function minMoves(before: Ownership, after: Ownership): number {
  return [...after].reduce(
    (sum, [index, owned]) => sum + Math.max(0, owned.size - (before.get(index)?.size ?? 0)),
    0,
  );
}

const PARTITION_SQL = `
  SELECT substr(position, 1, 1) AS first, sum(length(record)) AS bytes FROM record GROUP BY substr(position, 1, 1)`;

/** Returns the record bytes of one replica of each of the 256 partitions. */
export function recordBytes(nodes: readonly LocalNode[]): Map<number, number> {
  const bytesByPartition = new Map<number, number>();
  for (const { dataDir } of nodes) {
    const database = new Sqlite(path.join(dataDir, "data.db"), { readonly: true });
    try {
      for (const { first, bytes } of database
        .prepare<[], { first: Buffer; bytes: number }>(PARTITION_SQL)
        .all())
        bytesByPartition.set(first[0]!, Math.max(bytes, bytesByPartition.get(first[0]!) ?? 0));
    } finally {
      database.close();
    }
  }
  return bytesByPartition;
}

/** Returns the bytes of all transfer messages of these nodes, in both directions. */
export async function bytesTransferred(nodes: readonly LocalNode[]): Promise<number> {
  const pages = await Promise.all(
    nodes.map(async (node) => (await fetch(`http://${node.admin}/metrics`)).text()),
  );
  const lines = pages.flatMap((page) => page.match(/^dynamokv_transfer_bytes_total\{.*\} \d+$/gm) ?? []);
  return lines.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
}
