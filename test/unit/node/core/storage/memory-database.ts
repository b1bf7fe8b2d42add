import type {
  Database,
  DatabaseError,
  ItemRange,
  StoredRow,
  StoreIdentity,
} from "../../../../../node/core/ports/database.ts";
import type { RowDigest } from "../../../../../node/core/ports/replica-store.ts";
import { countHintsIn, countTombstonesIn, itemKeysIn } from "../../../../simulator/world/row-counts.ts";
import { SimulatedExpiryIndex } from "../../../../simulator/world/simulated-expiry-index.ts";
import { SimulatedSupersededLog } from "../../../../simulator/world/simulated-superseded-log.ts";
import { OverlaidTree, type TreeByName, type TreePart } from "../../../../simulator/world/simulated-tree.ts";

/** An in-memory database with fault injection. Committed rows survive a crash. */
export class MemoryDatabase implements Database {
  #committed = new Map<string, StoredRow>();
  #open: Map<string, StoredRow> | undefined;
  #committedTree: TreeByName = new Map();
  #openTree: Map<string, TreePart | undefined> | undefined;
  readonly tree = new OverlaidTree({
    layers: () => [this.#committedTree, ...(this.#openTree === undefined ? [] : [this.#openTree])],
    open: () => this.#openTree,
  });
  readonly expiry = new SimulatedExpiryIndex(this.tree);
  readonly superseded = new SimulatedSupersededLog(this.tree);
  /** Makes the next call of that method throw. */
  failNext: { at: "begin" | "read" | "write" | "commit"; error: DatabaseError } | undefined;
  commits = 0;

  begin(): void {
    this.#failAt("begin");
    if (this.#open !== undefined) throw new Error("nested transaction");
    this.#open = new Map(this.#committed);
    this.#openTree = new Map();
  }

  commit(): void {
    this.#failAt("commit");
    if (this.#open === undefined) throw new Error("no transaction to commit");
    this.#committedTree = this.tree.merged();
    this.#committed = this.#open;
    this.rollback();
    this.commits += 1;
  }

  rollback(): void {
    this.#open = undefined;
    this.#openTree = undefined;
  }

  /** Simulates a power failure, which discards the open transaction. */
  crash(): void {
    this.rollback();
  }

  read(position: Uint8Array): StoredRow | undefined {
    this.#failAt("read");
    return (this.#open ?? this.#committed).get(toHex(position));
  }

  positionInRow(position: Uint8Array): Uint8Array | undefined {
    return (this.#open ?? this.#committed).get(toHex(position))?.position;
  }

  write(row: StoredRow): void {
    this.#failAt("write");
    if (this.#open === undefined) throw new Error("write outside a transaction");
    this.#open.set(toHex(row.position), row);
  }

  remove(position: Uint8Array): void {
    (this.#open ?? this.#committed).delete(toHex(position));
  }

  scan(after: Uint8Array | undefined, limit: number): StoredRow[] {
    const start = after === undefined ? "" : toHex(after);
    const rows = [...(this.#open ?? this.#committed)].filter(([name]) => name > start);
    return rows
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .slice(0, limit)
      .map(([, row]) => row);
  }

  hintPositions(owner: string, after: Uint8Array | undefined, limit: number): Uint8Array[] {
    const rows = this.scan(after, this.count()).filter(({ hintFor }) =>
      owner === "" ? hintFor.length === 0 : hintFor.includes(owner),
    );
    return rows.slice(0, limit).map(({ position }) => position);
  }

  digests(after: Uint8Array, before: Uint8Array, limit: number): RowDigest[] {
    const start = toHex(after);
    const end = toHex(before);
    const rows: [string, RowDigest][] = [];
    for (const [name, { position, digest }] of this.#open ?? this.#committed) {
      if (name > start && name < end) rows.push([name, { position, digest }]);
    }
    rows.sort(([a], [b]) => (a < b ? -1 : 1));
    return rows.slice(0, limit).map(([, row]) => row);
  }

  positions(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return this.digests(after, before, limit).map(({ position }) => position);
  }

  itemKeys(range: ItemRange, limit: number): Uint8Array[] {
    return itemKeysIn((this.#open ?? this.#committed).values(), range, limit);
  }

  rebuildIndexes(): void {
    // This database has no indexes.
  }

  dropPageCache(): void {
    // This database has no cache.
  }

  takeRebuilt(): undefined {
    return undefined;
  }

  count(): number {
    return (this.#open ?? this.#committed).size;
  }

  countHints(): ReturnType<typeof countHintsIn> {
    return countHintsIn((this.#open ?? this.#committed).values());
  }

  countTombstones(): number {
    return countTombstonesIn((this.#open ?? this.#committed).values());
  }

  identity(): StoreIdentity | undefined {
    return this.tree.identity();
  }

  writeIdentity(identity: StoreIdentity): void {
    this.tree.writeIdentity(identity);
  }

  usedBytes(): number {
    let bytes = 0;
    for (const { record } of (this.#open ?? this.#committed).values()) bytes += 200 + record.length;
    return bytes;
  }

  /** Stores a row directly, bypassing the storage engine. */
  injectRow(row: StoredRow): void {
    this.#committed.set(toHex(row.position), row);
  }

  /** Removes a row directly, bypassing the storage engine. */
  loseRow(position: Uint8Array): void {
    this.#committed.delete(toHex(position));
  }

  /** Takes a snapshot of the entire database, which `restore` rolls back to. */
  snapshot(): MemoryImage {
    return { rows: new Map(this.#committed), tree: this.#committedTree };
  }

  restore({ rows, tree }: MemoryImage): void {
    this.#committed = new Map(rows);
    this.#committedTree = tree;
  }

  #failAt(at: NonNullable<MemoryDatabase["failNext"]>["at"]): void {
    if (this.failNext?.at !== at) return;
    const { error } = this.failNext;
    this.failNext = undefined;
    throw error;
  }
}

export interface MemoryImage {
  readonly rows: ReadonlyMap<string, StoredRow>;
  readonly tree: TreeByName;
}

export const emptyImage: MemoryImage = { rows: new Map(), tree: new Map() };

function toHex(position: Uint8Array): string {
  return Buffer.from(position).toString("hex");
}
