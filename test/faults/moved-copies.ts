import path from "node:path";
import Sqlite from "better-sqlite3";
import type { LocalNode } from "../../cli/local/layout.ts";
import type { AdminStatus } from "../../common/api/admin.ts";
import type { AdminPartitions } from "../../common/api/replicas.ts";
import { adminAnswer } from "../integration/admin-answer.ts";

/** What a ring change has moved between real nodes: which copies, and how many bytes. */

/** The partitions of which each node has a copy, by the node's index. */
export type Copies = ReadonlyMap<number, ReadonlySet<number>>;

export async function copiesAt(nodes: readonly LocalNode[]): Promise<Copies> {
  const copies = await Promise.all(
    nodes.map(async (node) => {
      const { partitions } = await adminAnswer<AdminPartitions>(node, "partitions");
      const owned = partitions.filter(({ role }) => role === "owner").map(({ partition }) => partition);
      return [node.index, new Set(owned)] as const;
    }),
  );
  return new Map(copies);
}

const MAX_GONE_MS = 300_000;

/** Resolves when no node has keys that only other nodes own. */
export async function misplacedGone(nodes: readonly LocalNode[]): Promise<void> {
  const deadlineMs = performance.now() + MAX_GONE_MS;
  for (;;) {
    const statuses = await Promise.all(nodes.map((node) => adminAnswer<AdminStatus>(node, "status")));
    const keys = statuses.map(({ misplaced }) => misplaced.keys);
    if (keys.every((left) => left === 0)) return;
    if (performance.now() > deadlineMs) throw new Error(`misplaced keys are left: ${keys.join()}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

/** Copies that a node has now and did not have before. */
export function gained(before: Copies, after: Copies): number[] {
  return [...after].flatMap(([index, now]) => [...now].filter((each) => !before.get(index)?.has(each)));
}

/** The fewest moves that are possible: copies that a node has more than before must have moved to it. */
export function movesLeast(before: Copies, after: Copies): number {
  return [...after].reduce(
    (sum, [index, now]) => sum + Math.max(0, now.size - (before.get(index)?.size ?? 0)),
    0,
  );
}

const PARTITION_SQL = `
  SELECT substr(position, 1, 1) AS first, sum(length(record)) AS bytes FROM record GROUP BY substr(position, 1, 1)`;

/** The bytes of the records in one copy, for each of the 256 partitions. */
export function recordBytes(nodes: readonly LocalNode[]): Map<number, number> {
  const bytesOf = new Map<number, number>();
  for (const { dataDir } of nodes) {
    const database = new Sqlite(path.join(dataDir, "data.db"), { readonly: true });
    try {
      for (const { first, bytes } of database
        .prepare<[], { first: Buffer; bytes: number }>(PARTITION_SQL)
        .all())
        bytesOf.set(first[0]!, Math.max(bytes, bytesOf.get(first[0]!) ?? 0));
    } finally {
      database.close();
    }
  }
  return bytesOf;
}

/** The bytes of all messages by which these nodes got copies, in both directions. */
export async function bytesTransferred(nodes: readonly LocalNode[]): Promise<number> {
  const pages = await Promise.all(
    nodes.map(async (node) => (await fetch(`http://${node.admin}/metrics`)).text()),
  );
  const lines = pages.flatMap((page) => page.match(/^dynamokv_transfer_bytes_total\{.*\} \d+$/gm) ?? []);
  return lines.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
}
