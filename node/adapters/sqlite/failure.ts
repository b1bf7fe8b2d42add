import Sqlite from "better-sqlite3";
import { abortAfterFailedSync } from "../sync.ts";
import { toDatabaseFailure } from "./schema.ts";

/**
 * Translates the error of a statement on an open database like `toDatabaseFailure`, but ends the process if a sync has
 * failed. Any statement that writes can sync, because a full page cache spills into the WAL.
 */
export function statementFailure(error: unknown, file: string): unknown {
  if (error instanceof Sqlite.SqliteError && /^SQLITE_IOERR_(?:DIR_)?FSYNC$/.test(error.code))
    abortAfterFailedSync(`${file} or its WAL`, error);
  return toDatabaseFailure(error, file);
}
