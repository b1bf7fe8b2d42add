import path from "node:path";
import Sqlite from "better-sqlite3";

/**
 * Counts the tombstones in these nodes' data.db files. Unlike the count in their status, this is never stale.
 */
export function countTombstones(nodes: readonly { readonly dataDir: string }[]): number {
  return nodes.reduce((sum, { dataDir }) => {
    const file = new Sqlite(path.join(dataDir, "data.db"), { readonly: true });
    try {
      return sum + Number(file.prepare("SELECT count(*) FROM record WHERE tombstone = 1").pluck().get());
    } finally {
      file.close();
    }
  }, 0);
}
