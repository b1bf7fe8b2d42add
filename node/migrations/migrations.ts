import type { StoredRow } from "../core/ports/database.ts";
import type { Digester } from "../core/ports/runtime.ts";
import { isPartial, matchingDigest, toPartialDigest } from "../core/storage/rows.ts";
import { upgradeEarlyRecord } from "./early-records.ts";

/**
 * The earlier schemas of data.db and hints.db, and what each needs to become the current one. Only this directory knows
 * an old format. CONTRIBUTING.md says how to add one.
 */

export interface Migration {
  /** The schema version that it starts from. */
  readonly from: number;
  /** Makes the tables and indexes those of the next version. It must do no harm if it has already run. */
  readonly sql: string;
  /**
   * Returns a record of this version in the current format, so that a node which skips versions rewrites each row once.
   * Undefined if the record is current already, or is in no known format. Equal bytes must give equal results on all
   * nodes, and the results for two copies of a key must merge to the same bytes in either order. Absent if the
   * version has the current records.
   */
  readonly upgradeRecord?: (bytes: Uint8Array) => Uint8Array | undefined;
}

/** One for each version up to the previous one, oldest first. */
export const MIGRATIONS: readonly Migration[] = [
  {
    from: 5,
    sql: "CREATE INDEX IF NOT EXISTS record_lost ON record (position) WHERE tombstone = 2",
    upgradeRecord: (bytes) => upgradeEarlyRecord(bytes, 5),
  },
  {
    from: 6,
    // The first commits of schema 6 lack this table too.
    sql: "CREATE TABLE IF NOT EXISTS identity_copy (id INTEGER PRIMARY KEY, identity BLOB NOT NULL) STRICT",
    upgradeRecord: (bytes) => upgradeEarlyRecord(bytes, 6),
  },
  {
    from: 7,
    // The scrub fills the index while the node serves, so the migration needs neither time nor space for it.
    sql: `CREATE TABLE IF NOT EXISTS bucket_index (
      id INTEGER PRIMARY KEY, key BLOB NOT NULL UNIQUE, block BLOB NOT NULL
    ) STRICT`,
  },
  // Schema 9 may come with a commit log (commit-log.ts), which an earlier version would ignore.
  { from: 8, sql: "" },
  // In schema 10, an imported value has the time of its import as its origin (core/version/age.ts).
  { from: 9, sql: "" },
];

/**
 * Returns the row with its record in the current format, or `row` itself if it needs no change. A row that fails its
 * checksum stays as it is, so that a new digest does not make it look intact.
 * @param schema the version of the row's file. For an unknown one, the latest conversion applies.
 */
export function upgradeRow(row: StoredRow, schema: number, hash: Digester): StoredRow {
  const { upgradeRecord } =
    MIGRATIONS.find(({ from }) => from === schema) ?? MIGRATIONS.findLast((each) => each.upgradeRecord)!;
  const record = upgradeRecord?.(row.record);
  if (record === undefined || matchingDigest(row, hash) === undefined) return row;
  const digest = hash.md5(record);
  return { ...row, record, digest: isPartial(row) ? toPartialDigest(digest) : digest };
}
