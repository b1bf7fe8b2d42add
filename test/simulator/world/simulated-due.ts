import { compareBytes } from "../../../node/core/version/record.ts";
import type { DueEntry, DueTable } from "../../../node/core/ports/database.ts";
import { placeOf } from "./simulated-disk.ts";
import type { OverlaidTree } from "./simulated-tree.ts";

/**
 * The expiry index as seen by one connection to a simulated database. It is stored alongside the Merkle tree.
 */
export class SimulatedDue implements DueTable {
  readonly #tree: OverlaidTree;

  constructor(tree: OverlaidTree) {
    this.#tree = tree;
  }

  add(entry: DueEntry): void {
    const { minute, position } = entry;
    this.#tree.write(nameOf(entry), { kind: "due", entry: { minute, position: position.slice() } });
  }

  remove(entry: DueEntry): void {
    if (this.has(entry)) this.#tree.write(nameOf(entry), undefined);
  }

  has(entry: DueEntry): boolean {
    return this.#tree.part(nameOf(entry)) !== undefined;
  }

  through(minute: number, limit: number): DueEntry[] {
    return this.#entries()
      .filter((entry) => entry.minute > 0 && entry.minute <= minute)
      .slice(0, limit);
  }

  forSeals(after: Uint8Array, before: Uint8Array, limit: number): Uint8Array[] {
    return this.#entries()
      .filter(({ minute }) => minute === 0)
      .map(({ position }) => position)
      .filter((position) => compareBytes(position, after) > 0 && compareBytes(position, before) < 0)
      .slice(0, limit);
  }

  #entries(): DueEntry[] {
    return [...this.#tree.merged().values()]
      .flatMap((part) => (part.kind === "due" ? [part.entry] : []))
      .sort((a, b) => a.minute - b.minute || compareBytes(a.position, b.position));
  }
}

function nameOf({ minute, position }: DueEntry): string {
  return `due ${minute} ${placeOf(position)}`;
}
