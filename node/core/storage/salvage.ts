import { counterOrigin } from "../counters.ts";
import {
  type Database,
  type DatabaseName,
  INITIAL_GC_EPOCH,
  type StoredRow,
  type StoreIdentity,
} from "../ports/database.ts";
import { type Digester, generateId, type Random } from "../ports/runtime.ts";
import { TreeWriter } from "./merkle/tree.ts";
import { checkRow, placeholder } from "./rows.ts";
import { expectedPosition, placeDisplaced } from "./writer/batch.ts";
import { ExpiryIndex } from "./writer/gc.ts";

interface SalvageDeps {
  readonly name: DatabaseName;
  /** An empty database. */
  readonly target: Database;
  readonly hash: Digester;
  readonly random: Random;
  /** Called between two transactions. */
  readonly onCommitted?: () => void;
}

export interface SalvageResult {
  readonly rowsCopied: number;
  readonly rowsUnreadable: number;
  /** The positions of the first 4,096 corrupt rows in the new data.db. Anti-entropy and the scrub find the others. */
  readonly corrupt: readonly Uint8Array[];
}

const MAX_CORRUPT_POSITIONS = 4_096;
/** A transaction ends at about this size. Each row also dirties a page of the index. */
const [TRANSACTION_BYTES, BYTES_PER_ROW] = [16 * 1024 * 1024, 4_096];
const NO_ACTOR = new Uint8Array(0);

/**
 * Fills a new database with what can be read of a corrupt one (adapters/sqlite/salvage.ts). Add all rows, then all
 * positions, and then call `finish`. The change logs are not copied, so their cursors expire. Methods throw
 * DatabaseError.
 *
 * Invariants:
 *
 * - No intact row is discarded, not even an undecodable one, so a salvage needs no other replica.
 * - An unreadable row of data.db never counts as absent. It is stored as a corrupt row if its position is known, and
 *   otherwise the node goes into recovery.
 * - The new database inherits the GC epoch, so stale data remains stale (repair/recovery/stale-data.ts).
 */
export class Salvage {
  readonly #deps: SalvageDeps;
  /** Undefined for hints.db. */
  readonly #tree: TreeWriter | undefined;
  readonly #expiry = new ExpiryIndex();
  readonly #result = { rowsCopied: 0, rowsUnreadable: 0, corrupt: [] as Uint8Array[] };
  #uncommittedBytes = 0;

  constructor(deps: SalvageDeps) {
    this.#deps = deps;
    this.#tree = deps.name === "data" ? new TreeWriter(deps.target) : undefined;
    this.#begin();
  }

  /** Copies the row unless it is corrupt. */
  addRow(found: StoredRow): void {
    const { name, target, hash } = this.#deps;
    const checked = checkRow(found, hash);
    if (checked.state === "corrupt") return;
    // The digest covers the key, but not the position.
    const position = "record" in checked ? expectedPosition(found, hash) : found.position;
    const row = { ...found, position, localActor: NO_ACTOR };
    // A key has two rows if it was written while a corrupt index hid the first.
    const before = target.read(position);
    const written = before === undefined ? [row] : placeDisplaced(before, row, hash);
    for (const after of written) {
      const stored = after === row ? checked : checkRow(after, hash);
      if ("record" in stored)
        this.#expiry.changed(target, position, { before: undefined, after: stored.record }, name === "data");
      this.#write(before && target.read(after.position), after);
    }
    if (written.length > 0) this.#result.rowsCopied += 1;
  }

  /** Records that the old database had a row at this position. */
  addPosition(position: Uint8Array): void {
    if (this.#deps.target.locate(position) !== undefined) return;
    this.#result.rowsUnreadable += 1;
    // An unreadable hint gets no placeholder row, because no replica could repair it.
    if (this.#deps.name === "hints") return;
    if (this.#result.corrupt.length < MAX_CORRUPT_POSITIONS)
      this.#result.corrupt.push(Uint8Array.from(position));
    this.#write(undefined, placeholder(position));
  }

  /**
   * @param found the identity of the old database, or undefined if it is unreadable
   * @param isComplete whether the position of each of its rows has been added
   */
  finish(found: StoreIdentity | undefined, isComplete: boolean): SalvageResult {
    const { name, target, random } = this.#deps;
    const recovery = { recovering: true, hasLocalEvidence: true };
    const storeId = generateId(random);
    let identity: StoreIdentity = found ?? {
      storeId,
      sequence: counterOrigin.value,
      gcEpoch: INITIAL_GC_EPOCH,
      lostStores: [],
      ...recovery,
    };
    if (name === "data" && !isComplete)
      identity = { ...identity, ...recovery, lostRows: identity.lostRows ?? "some" };
    // A new store ID makes the node announce that it has lost hints (repair/hint-loss.ts).
    if (name === "hints" && (!isComplete || this.#result.rowsUnreadable > 0))
      identity = { ...identity, storeId };
    target.writeIdentity(identity);
    this.#commit();
    return this.#result;
  }

  #write(before: StoredRow | undefined, row: StoredRow): void {
    this.#deps.target.write(row);
    this.#tree?.recordRowChange(row.position, before?.digest, row.digest);
    this.#uncommittedBytes += BYTES_PER_ROW + row.record.length;
    if (this.#uncommittedBytes < TRANSACTION_BYTES) return;
    this.#commit();
    this.#begin();
  }

  #begin(): void {
    this.#deps.target.begin();
    this.#tree?.begin();
    this.#uncommittedBytes = 0;
  }

  #commit(): void {
    this.#tree?.flush();
    this.#deps.target.commit();
    this.#deps.onCommitted?.();
  }
}
