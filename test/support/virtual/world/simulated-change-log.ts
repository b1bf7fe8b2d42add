import type { ChangeLogTable, OffsetRange } from "../../../../node/core/ports/database.ts";
import type { OverlaidTree } from "./simulated-tree.ts";

/** The change logs as seen by one connection to a simulated database. They are stored alongside the Merkle tree. */
export class SimulatedChangeLog implements ChangeLogTable {
  readonly #tree: OverlaidTree;

  constructor(tree: OverlaidTree) {
    this.#tree = tree;
  }

  buckets(): string[] {
    return [...this.#logs()].flatMap(([bucket, rows]) => (rows.size > 0 ? bucket : [])).sort();
  }

  read(bucket: string, range: OffsetRange): Uint8Array[] {
    return this.#offsetsIn(bucket, range).map((offset) => this.#logs().get(bucket)!.get(offset)!);
  }

  write(bucket: string, offset: number, bytes: Uint8Array): void {
    this.#replace(bucket, new Map(this.#logs().get(bucket)).set(offset, bytes.slice()));
  }

  remove(bucket: string, range: OffsetRange): number {
    const [offsets, rows] = [this.#offsetsIn(bucket, range), new Map(this.#logs().get(bucket))];
    for (const offset of offsets) rows.delete(offset);
    if (offsets.length > 0) this.#replace(bucket, rows);
    return offsets.length;
  }

  lastOffset(bucket: string, before: number): number {
    return this.#offsetsIn(bucket, { after: 0, through: before - 1, limit: Infinity }).at(-1) ?? 0;
  }

  #offsetsIn(bucket: string, { after, through, limit }: OffsetRange): number[] {
    const offsets = [...(this.#logs().get(bucket)?.keys() ?? [])];
    return offsets
      .filter((offset) => offset > after && offset <= through)
      .sort((a, b) => a - b)
      .slice(0, limit);
  }

  #replace(bucket: string, rows: ReadonlyMap<number, Uint8Array>): void {
    this.#tree.write(CHANGE_LOG, { kind: "change_log", logs: new Map(this.#logs()).set(bucket, rows) });
  }

  #logs(): ReadonlyMap<string, ReadonlyMap<number, Uint8Array>> {
    const part = this.#tree.part(CHANGE_LOG);
    return part?.kind === "change_log" ? part.logs : new Map();
  }
}

export const CHANGE_LOG = "change log";
