import type { SupersededPage, SupersededTable } from "../../../../node/core/ports/database.ts";
import type { OverlaidTree } from "./simulated-tree.ts";

/**
 * The log of superseded writes as seen by one connection to a simulated database. It is stored alongside the
 * Merkle tree.
 */
export class SimulatedSupersededLog implements SupersededTable {
  readonly #tree: OverlaidTree;

  constructor(tree: OverlaidTree) {
    this.#tree = tree;
  }

  tail(): Uint8Array {
    return this.#log().tail;
  }

  writeTail(entries: Uint8Array): void {
    this.#tree.write(NAME, { kind: "superseded", pages: this.#log().pages, tail: entries.slice() });
  }

  addPage({ latestMs, entries }: SupersededPage, maxPages: number): void {
    const { tail, pages } = this.#log();
    const all = [...pages, { latestMs, entries: entries.slice() }];
    this.#tree.write(NAME, { kind: "superseded", tail, pages: all.slice(-maxPages) });
  }

  pagesWith(name: Uint8Array, afterMs: number): Uint8Array[] {
    return this.#log()
      .pages.filter(
        ({ latestMs, entries }) => latestMs > afterMs && Buffer.from(entries).includes(Buffer.from(name)),
      )
      .map(({ entries }) => entries);
  }

  #log(): { readonly tail: Uint8Array; readonly pages: readonly SupersededPage[] } {
    const part = this.#tree.part(NAME);
    return part?.kind === "superseded" ? part : { tail: new Uint8Array(0), pages: [] };
  }
}

const NAME = "superseded";
