import Sqlite from "better-sqlite3";

/** Counts the rows directly in a data.db or hints.db file, bypassing the node. */
export function countStoredRows(file: string): number {
  const database = new Sqlite(file, { readonly: true });
  try {
    return database.prepare<[], { rows: number }>("SELECT count(*) AS rows FROM record").get()!.rows;
  } finally {
    database.close();
  }
}
