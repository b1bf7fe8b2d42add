import { fdatasyncSync } from "node:fs";
import Sqlite from "better-sqlite3";
import { openConnection } from "./schema.ts";

/**
 * Moves pages from one write-ahead log into its database, beside the writer. A passive checkpoint blocks no
 * other connection. But while the writer keeps appending, the log never starts again from its beginning. So
 * when little is left to copy, the writer is asked to finish between two commits (SqliteDatabase.restartLog).
 * That bounds the log under any steady load.
 *
 * If nothing is left to copy, a file that shrinks (schema.ts) returns unused pages to the volume.
 * Each look makes one small step. Hints may fill a volume, and after their delivery other writes need that
 * space. A batch that writes to the same file waits for a step, as it would for another commit.
 */
interface CheckpointerOptions {
  readonly path: string;
  /** Of the same file. It must stay open as long as any connection: closing it drops the process's locks. */
  readonly descriptor: number;
  /** A copy is worth it when this many pages wait in the log. */
  readonly minPages: number;
  /** Called when the log should start again from its beginning. */
  askForRestart(): void;
}

interface LogState {
  /** Pages in the log, and how many of them are in the database already. */
  readonly log: number;
  readonly checkpointed: number;
}

const CACHE_BYTES = 1024 * 1024;
/** The value of auto_vacuum in a file that shrinks. */
const INCREMENTAL = 2;
/** 1 MiB. A look returns at most this many pages, all through the log. Fewer are not worth a step. */
const SHRINK_PAGES = 256;

export class Checkpointer {
  readonly #options: CheckpointerOptions;
  readonly #connection: Sqlite.Database;
  readonly #shrinks: boolean;
  readonly #freePages: Sqlite.Statement;
  #lastLog = -1;

  /** Throws DatabaseFailure. */
  constructor(options: CheckpointerOptions) {
    this.#options = options;
    this.#connection = openConnection({ path: options.path, role: "checkpoint", cacheBytes: CACHE_BYTES });
    this.#shrinks = this.#connection.pragma("auto_vacuum", { simple: true }) === INCREMENTAL;
    this.#freePages = this.#connection.prepare("PRAGMA freelist_count").pluck();
  }

  /**
   * Looks once. Copies if it is worth it, or if the writer has paused since the last look. True while there
   * is work. A full disk or a busy database is not an error: the next look tries again.
   */
  look(): boolean {
    const { log, checkpointed } = this.#run("NOOP");
    const paused = log === this.#lastLog;
    this.#lastLog = log;
    const waiting = log - checkpointed;
    if (waiting === 0) return this.#shrink();
    if (waiting < this.#options.minPages && !paused) return true;
    const after = this.#run("PASSIVE");
    if (after.log >= this.#options.minPages) this.#prepareRestart();
    return true;
  }

  /**
   * SQLite syncs the database only in the checkpoint that reaches the end of the log. That would be the
   * writer's, and all puts would wait for these pages. The second round takes what came during the first.
   */
  #prepareRestart(): void {
    this.#sync();
    this.#run("PASSIVE");
    this.#sync();
    this.#options.askForRestart();
  }

  #sync(): void {
    try {
      fdatasyncSync(this.#options.descriptor);
    } catch {
      // Nothing relies on this sync. Linux reports the failure to SQLite's own one too.
    }
  }

  /** Pages of the file that later writes use again; 0 if the file cannot be read. */
  freePages(): number {
    try {
      return Number(this.#freePages.get());
    } catch (error) {
      if (error instanceof Sqlite.SqliteError) return 0;
      throw error;
    }
  }

  /** True if it returned pages: there may be more. */
  #shrink(): boolean {
    if (!this.#shrinks || this.freePages() < SHRINK_PAGES) return false;
    this.#connection.exec(`PRAGMA incremental_vacuum(${SHRINK_PAGES})`);
    this.#run("PASSIVE");
    return true;
  }

  close(): void {
    this.#connection.close();
  }

  #run(mode: "NOOP" | "PASSIVE"): LogState {
    const [state] = this.#connection.pragma(`wal_checkpoint(${mode})`) as [LogState];
    return state;
  }
}
