import type Sqlite from "better-sqlite3";
import type { DueEntry, DueTable } from "../../core/ports/database.ts";
import type { SideTable } from "./side-table.ts";
import { isPosition } from "./sqlite-row.ts";

/** The list of due rows behind the core's port. If it was damaged and begins again, the scrub fills it. */
export class SqliteDue implements DueTable {
  readonly #table: SideTable;
  readonly #add: Sqlite.Statement;
  readonly #remove: Sqlite.Statement;
  readonly #has: Sqlite.Statement;
  readonly #through: Sqlite.Statement;
  readonly #forSeals: Sqlite.Statement;

  constructor(connection: Sqlite.Database, table: SideTable) {
    this.#table = table;
    this.#add = connection.prepare("INSERT OR IGNORE INTO due (minute, position) VALUES (?, ?)");
    this.#remove = connection.prepare("DELETE FROM due WHERE minute = ? AND position = ?");
    this.#has = connection.prepare("SELECT 1 FROM due WHERE minute = ? AND position = ?").pluck();
    this.#through = connection
      .prepare(
        "SELECT minute, position FROM due WHERE minute BETWEEN 1 AND ? ORDER BY minute, position LIMIT ?",
      )
      .raw(true);
    this.#forSeals = connection
      .prepare(
        `SELECT position FROM due WHERE minute = 0 AND position > ? AND position < ?
         ORDER BY position LIMIT ?`,
      )
      .pluck();
  }

  add({ minute, position }: DueEntry): void {
    this.#table.run(() => this.#add.run(minute, position), undefined);
  }

  remove({ minute, position }: DueEntry): void {
    this.#table.run(() => this.#remove.run(minute, position), undefined);
  }

  has({ minute, position }: DueEntry): boolean {
    return this.#table.run(() => this.#has.get(minute, position), undefined) !== undefined;
  }

  through(minute: number, limit: number): DueEntry[] {
    const rows = this.#table.run(() => this.#through.all(minute, limit), []) as [number, Uint8Array][];
    return rows.map(([at, position]) => ({ minute: at, position }));
  }

  forSeals(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return this.#table.run(() => this.#forSeals.all(after, before, limit), []).filter(isPosition);
  }
}
