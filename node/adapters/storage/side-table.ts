import type Sqlite from "better-sqlite3";
import { isDamage, toDatabaseFailure } from "./sqlite-failure.ts";
import { renewTable, type SideTableName } from "./sqlite-schema.ts";

/**
 * A table beside the rows, whose damage must not stop the writes. If it is damaged, a reader finds nothing in
 * it. The writer begins a new one in its next transaction.
 */
export class SideTable {
  readonly #connection: Sqlite.Database;
  readonly #name: SideTableName;
  readonly #file: string;
  readonly #isWriter: boolean;
  /** What happens to the damaged table in the next transaction; undefined if it is sound. */
  #renewal: "drop" | "set_aside" | undefined;

  constructor(connection: Sqlite.Database, name: SideTableName, of: { file: string; isWriter: boolean }) {
    this.#connection = connection;
    this.#name = name;
    this.#file = of.file;
    this.#isWriter = of.isWriter;
  }

  /** True if the next transaction must begin with `renew`. */
  get isDamaged(): boolean {
    return this.#renewal !== undefined;
  }

  /** Throws DatabaseFailure. Then roll back, and call it once more. */
  renew(): void {
    const how = this.#renewal!;
    this.#renewal = how === "drop" ? "set_aside" : undefined;
    this.run(() => renewTable(this.#connection, this.#name, how), undefined);
    this.#renewal = undefined;
  }

  /**
   * Runs statements on the table. Throws DatabaseFailure.
   * @param ifDamaged what a reader answers then
   */
  run<T>(statements: () => T, ifDamaged: T): T {
    try {
      return statements();
    } catch (error) {
      if (isDamage(error)) {
        if (!this.#isWriter) return ifDamaged;
        this.#renewal ??= "drop";
      }
      throw toDatabaseFailure(error, this.#file);
    }
  }
}
