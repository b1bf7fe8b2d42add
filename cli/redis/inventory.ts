import Database from "better-sqlite3";
import type { Fingerprint } from "./values.ts";

/** What each scan of a copy has found. It is a temporary database, which moves to a file when it outgrows its cache. */

/** The store before the copy, Redis as it was copied, and Redis afterwards. */
export type Scan = "store" | "copy" | "check";

export interface KeyName {
  readonly bucket: string;
  readonly key: Buffer;
}

export class Inventory {
  readonly #database = new Database("").exec(`
    CREATE TABLE found (
      scan TEXT, bucket TEXT, key BLOB, digest TEXT, expiresMs REAL, PRIMARY KEY (scan, bucket, key)
    ) WITHOUT ROWID;
    BEGIN`);
  readonly #insert = this.#database.prepare("INSERT OR IGNORE INTO found VALUES (?, ?, ?, ?, ?)");
  readonly #select = this.#database.prepare<[Scan, string, Buffer], Fingerprint>(
    "SELECT digest, expiresMs FROM found WHERE scan = ? AND bucket = ? AND key = ?",
  );

  /** Returns false, and changes nothing, if the scan has found the key before. */
  add(scan: Scan, { bucket, key }: KeyName, { digest, expiresMs }: Fingerprint): boolean {
    return this.#insert.run(scan, bucket, key, digest, expiresMs).changes === 1;
  }

  get(scan: Scan, { bucket, key }: KeyName): Fingerprint | undefined {
    return this.#select.get(scan, bucket, key);
  }

  /** The keys of that scan which the check has not found, and which expire after that time. Add none meanwhile. */
  missingFromCheck(scan: Scan, afterMs: number): IterableIterator<KeyName> {
    const query = `
      SELECT bucket, key FROM found AS earlier WHERE scan = ? AND expiresMs > ? AND NOT EXISTS (
        SELECT 1 FROM found WHERE scan = 'check' AND bucket = earlier.bucket AND key = earlier.key
      )`;
    return this.#database.prepare<[Scan, number], KeyName>(query).iterate(scan, afterMs);
  }

  close(): void {
    this.#database.close();
  }
}

/** Names the remedy if the inventory's file has failed, and returns any other error as it is. */
export function explainInventoryError(error: unknown): unknown {
  if (!(error instanceof Database.SqliteError) || !/^SQLITE_(?:CANTOPEN|FULL|IOERR)/.test(error.code))
    return error;
  return new Error(
    `cannot keep the names of the keys in a temporary file (${error.message}); set TMPDIR to a writable ` +
      "directory with free space, and import again",
    { cause: error },
  );
}
