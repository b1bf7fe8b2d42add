import { fromLatin1, toLatin1 } from "../../../../node/core/codec/bytes.ts";
import type { BlockTable } from "../../../../node/core/ports/database.ts";
import type { OverlaidTree } from "./simulated-tree.ts";

/** The bucket index as seen by one connection to a simulated database. It is stored alongside the Merkle tree. */
export class SimulatedBlockTable implements BlockTable {
  readonly #tree: OverlaidTree;

  constructor(tree: OverlaidTree) {
    this.#tree = tree;
  }

  atOrAfter(key: Uint8Array): ReturnType<BlockTable["atOrAfter"]> {
    const [from, blocks] = [toLatin1(key), this.#blocks()];
    let first: string | undefined;
    for (const each of blocks.keys()) if (each >= from && (first === undefined || each < first)) first = each;
    return first === undefined ? undefined : { key: fromLatin1(first), value: blocks.get(first)! };
  }

  write(key: Uint8Array, value: Uint8Array): void {
    this.#replace(new Map(this.#blocks()).set(toLatin1(key), Uint8Array.from(value)));
  }

  remove(key: Uint8Array): void {
    const blocks = new Map(this.#blocks());
    if (blocks.delete(toLatin1(key))) this.#replace(blocks);
  }

  clear(): void {
    this.#replace(new Map());
  }

  #replace(blocks: ReadonlyMap<string, Uint8Array>): void {
    this.#tree.write(BUCKET_INDEX, { kind: "bucket_index", blocks });
  }

  #blocks(): ReadonlyMap<string, Uint8Array> {
    const part = this.#tree.part(BUCKET_INDEX);
    return part?.kind === "bucket_index" ? part.blocks : new Map();
  }
}

export const BUCKET_INDEX = "bucket index";
