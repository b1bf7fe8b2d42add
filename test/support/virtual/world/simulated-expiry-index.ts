import { compareBytes } from "../../../../node/core/codec/bytes.ts";
import type { ExpiryEntry, ExpiryTable } from "../../../../node/core/ports/database.ts";
import { toRowKey } from "./simulated-disk.ts";
import type { OverlaidTree } from "./simulated-tree.ts";

/**
 * The expiry index as seen by one connection to a simulated database. It is stored alongside the Merkle tree.
 */
export class SimulatedExpiryIndex implements ExpiryTable {
  readonly #tree: OverlaidTree;

  constructor(tree: OverlaidTree) {
    this.#tree = tree;
  }

  add(entry: ExpiryEntry): void {
    const { minute, position } = entry;
    this.#tree.write(entryName(entry), { kind: "expiry", entry: { minute, position: position.slice() } });
  }

  remove(entry: ExpiryEntry): void {
    if (this.has(entry)) this.#tree.write(entryName(entry), undefined);
  }

  has(entry: ExpiryEntry): boolean {
    return this.#tree.part(entryName(entry)) !== undefined;
  }

  dueBy(minute: number, limit: number): ExpiryEntry[] {
    return this.#entries()
      .filter((entry) => entry.minute > 0 && entry.minute <= minute)
      .slice(0, limit);
  }

  gcCandidates(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return this.#entries()
      .filter(({ minute }) => minute === 0)
      .map(({ position }) => position)
      .filter((position) => compareBytes(position, after) > 0 && compareBytes(position, before) < 0)
      .slice(0, limit);
  }

  #entries(): ExpiryEntry[] {
    return [...this.#tree.merged().values()]
      .flatMap((part) => (part.kind === "expiry" ? [part.entry] : []))
      .sort((a, b) => a.minute - b.minute || compareBytes(a.position, b.position));
  }
}

function entryName({ minute, position }: ExpiryEntry): string {
  return `expiry ${minute} ${toRowKey(position)}`;
}
