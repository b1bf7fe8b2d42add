import type Sqlite from "better-sqlite3";
import type { StoreIdentity } from "../../core/ports/database.ts";
import { decodeIdentity, encodeIdentity } from "../../core/storage/identity-codec.ts";
import { md5Digester } from "../md5.ts";
import { toDatabaseFailure } from "./sqlite-failure.ts";

/**
 * What a database says about itself (writer/store-life.ts), as one row. Every commit writes it, so its place
 * matters. In a table of its own, it would cost each commit one more page of 4 KiB: a quarter of what a
 * single put writes. So it is the last row of the list of changes, on a page that every commit writes anyway.
 */
export const IDENTITY_SEQ = Number.MAX_SAFE_INTEGER;

export class SqliteIdentity {
  readonly #file: string;
  readonly #read: Sqlite.Statement;
  readonly #write: Sqlite.Statement;

  constructor(connection: Sqlite.Database, file: string) {
    this.#file = file;
    this.#read = connection.prepare(`SELECT changes FROM merkle_changes WHERE seq = ${IDENTITY_SEQ}`).pluck();
    this.#write = connection.prepare(
      `INSERT INTO merkle_changes (seq, changes) VALUES (${IDENTITY_SEQ}, ?)
       ON CONFLICT (seq) DO UPDATE SET changes = excluded.changes`,
    );
  }

  /** Undefined if it was never written or is damaged: then the file counts as new. Throws DatabaseFailure. */
  read(): StoreIdentity | undefined {
    try {
      const stored = this.#read.get();
      return Buffer.isBuffer(stored) ? decodeIdentity(stored, md5Digester) : undefined;
    } catch (error) {
      throw toDatabaseFailure(error, this.#file);
    }
  }

  /** Throws DatabaseFailure. */
  write(identity: StoreIdentity): void {
    try {
      this.#write.run(encodeIdentity(identity, md5Digester));
    } catch (error) {
      throw toDatabaseFailure(error, this.#file);
    }
  }
}
