import { closeSync, existsSync, openSync, readSync } from "node:fs";
import Sqlite from "better-sqlite3";
import { DatabaseError } from "../../core/ports/database.ts";
import { walPath } from "./data-dir.ts";
import { FAILING_DISK_ADVICE, isCorruptionError } from "./schema.ts";

/**
 * Distinguishes corruption from a failed read. SQLite reports EIO as SQLITE_CORRUPT, so a brief outage of a
 * network volume would otherwise condemn an intact file, possibly on several replicas at once.
 *
 * Invariant: nothing is discarded as corrupt unless the error recurs after the entire file was read
 * successfully, or a running node still cannot read the same place at its next check.
 */
export class FileCheck {
  readonly #path: string;
  /** Stays open until `close`, because closing any descriptor drops the process's locks on the file. */
  #descriptor: number | undefined;
  #lastReadError: string | undefined;
  #pausedUntilMs = -Infinity;

  constructor(path: string) {
    this.#path = path;
  }

  /**
   * Whether a recent check found no corruption. Further checks and repairs wait meanwhile, because each reads the
   * entire file.
   */
  get isPaused(): boolean {
    return performance.now() < this.#pausedUntilMs;
  }

  /**
   * Whether the file is corrupt. Call this after SQLite has said so. Always false while `isPaused`.
   * @param table also compares this table with its indexes
   */
  confirmsCorruption(table?: string): boolean {
    if (this.isPaused) return false;
    const readError = this.findReadError();
    const isCorrupt =
      readError === undefined ? !this.#isConsistent(table) : readError === this.#lastReadError;
    this.#lastReadError = readError;
    if (!isCorrupt) this.#pausedUntilMs = performance.now() + PAUSE_MS;
    return isCorrupt;
  }

  /** Reads the database and its WAL. Returns the place and cause of the first error, if there is one. */
  findReadError(): string | undefined {
    const buffer = Buffer.allocUnsafe(READ_BYTES);
    let place = this.#path;
    const readAll = (path: string, descriptor: number): void => {
      for (let position = 0, bytes = -1; bytes !== 0; position += bytes) {
        place = `${path} at offset ${position}`;
        bytes = readSync(descriptor, buffer, { position });
      }
    };
    let wal: number | undefined;
    try {
      readAll(this.#path, (this.#descriptor ??= openSync(this.#path, "r")));
      if (existsSync(walPath(this.#path)))
        readAll(walPath(this.#path), (wal = openSync(walPath(this.#path), "r")));
      return undefined;
    } catch (error) {
      return `${place}: ${(error as Error).message}`;
    } finally {
      if (wal !== undefined) closeSync(wal);
    }
  }

  /** Call this after closing the connections to the file. */
  close(): void {
    if (this.#descriptor !== undefined) closeSync(this.#descriptor);
    this.#descriptor = undefined;
  }

  /** Uses a new connection, which has no cached pages. Errors other than corruption prove nothing. */
  #isConsistent(table: string | undefined): boolean {
    let connection: Sqlite.Database | undefined;
    try {
      connection = new Sqlite(this.#path, { readonly: true });
      const checks = ["quick_check(1)", ...(table === undefined ? [] : [`integrity_check(${table})`])];
      return checks.every((check) => connection!.pragma(check, { simple: true }) === "ok");
    } catch (error) {
      return !isCorruptionError(error);
    } finally {
      connection?.close();
    }
  }
}

const PAUSE_MS = 600_000;
const READ_BYTES = 1024 * 1024;

/** The error for reads that failed although the file is not known to be corrupt. */
export function readFailure(place: string): DatabaseError {
  return new DatabaseError(
    "io_error",
    `cannot read ${place}. Check the kernel log for disk errors. If they persist, ${FAILING_DISK_ADVICE}`,
  );
}
