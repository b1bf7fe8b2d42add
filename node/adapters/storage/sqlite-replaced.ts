import type Sqlite from "better-sqlite3";
import type { ReplacedPage, ReplacedTable } from "../../core/ports/database.ts";
import type { SideTable } from "./side-table.ts";

/** The log of replaced attempts behind the core's port. Row 0 is the tail, and the pages count up from 1. */
export class SqliteReplaced implements ReplacedTable {
  readonly #table: SideTable;
  readonly #tail: Sqlite.Statement;
  readonly #writeTail: Sqlite.Statement;
  readonly #addPage: Sqlite.Statement;
  readonly #dropPages: Sqlite.Statement;
  readonly #pagesWith: Sqlite.Statement;

  constructor(connection: Sqlite.Database, table: SideTable) {
    this.#table = table;
    this.#tail = connection.prepare("SELECT entries FROM replaced WHERE id = 0").pluck();
    // It leaves the index alone, so a commit writes one page for it.
    this.#writeTail = connection.prepare(
      `INSERT INTO replaced (id, latest_ms, entries) VALUES (0, 0, ?)
       ON CONFLICT (id) DO UPDATE SET entries = excluded.entries`,
    );
    this.#addPage = connection.prepare("INSERT INTO replaced (latest_ms, entries) VALUES (?, ?)");
    this.#dropPages = connection.prepare("DELETE FROM replaced WHERE id BETWEEN 1 AND ?");
    this.#pagesWith = connection
      .prepare("SELECT entries FROM replaced WHERE latest_ms > ? AND instr(entries, ?) > 0")
      .pluck();
  }

  tail(): Uint8Array {
    const found = this.#table.run(() => this.#tail.get(), undefined);
    return found instanceof Uint8Array ? found : new Uint8Array(0);
  }

  writeTail(entries: Uint8Array): void {
    this.#table.run(() => this.#writeTail.run(entries), undefined);
  }

  addPage({ latestMs, entries }: ReplacedPage, pagesMax: number): void {
    this.#table.run(() => {
      const { lastInsertRowid } = this.#addPage.run(latestMs, entries);
      this.#dropPages.run(Number(lastInsertRowid) - pagesMax);
    }, undefined);
  }

  pagesWith(name: Uint8Array, afterMs: number): Uint8Array[] {
    const pages = this.#table.run(() => this.#pagesWith.all(afterMs, name), []);
    return pages.filter((entries) => entries instanceof Uint8Array);
  }
}
