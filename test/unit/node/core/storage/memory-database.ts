import type { DatabaseError, StoredRow } from "../../../../../node/core/ports/database.ts";
import { ImmediateDatabase } from "../../../../support/virtual/world/immediate-database.ts";
import { toRowKey } from "../../../../support/virtual/world/simulated-disk.ts";

/** A database in memory whose calls can be made to fail. */
export class MemoryDatabase extends ImmediateDatabase {
  /** Makes the next call of that method throw. */
  failNext: { at: "begin" | "read" | "write" | "commit"; error: DatabaseError } | undefined;
  commits = 0;

  override begin(): void {
    this.#failAt("begin");
    super.begin();
  }

  override read(position: Uint8Array): StoredRow | undefined {
    this.#failAt("read");
    return super.read(position);
  }

  override write(row: StoredRow): void {
    this.#failAt("write");
    super.write(row);
  }

  override commit(): void {
    this.#failAt("commit");
    super.commit();
    this.commits += 1;
  }

  injectRow(row: StoredRow): void {
    this.file.putRow(row);
  }

  loseRow(position: Uint8Array): void {
    this.file.loseRow(toRowKey(position));
  }

  #failAt(at: NonNullable<MemoryDatabase["failNext"]>["at"]): void {
    if (this.failNext?.at !== at) return;
    const { error } = this.failNext;
    this.failNext = undefined;
    throw error;
  }
}
