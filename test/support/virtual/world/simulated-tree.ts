import { invariant } from "../../../../node/core/errors.ts";
import {
  DatabaseError,
  type ExpiryEntry,
  type SupersededPage,
  type StoreIdentity,
  type TreeBlock,
  type TreeBlockHead,
  type TreeChanges,
  type TreeTables,
} from "../../../../node/core/ports/database.ts";

/** The Merkle tree tables of a simulated database, which also store its other metadata. */

/** A block or a list of changes of a Merkle tree. */
export type TreePart =
  | { readonly kind: "block"; readonly block: TreeBlock }
  | { readonly kind: "changes"; readonly changes: TreeChanges }
  /** Not part of the tree, but stored the same way: the database's identity row. */
  | { readonly kind: "identity"; readonly identity: StoreIdentity }
  /** Likewise, an entry of the expiry index. */
  | { readonly kind: "expiry"; readonly entry: ExpiryEntry }
  /** Likewise, the log of superseded writes. */
  | { readonly kind: "superseded"; readonly tail: Uint8Array; readonly pages: readonly SupersededPage[] }
  /** Likewise, the change logs: the rows of each bucket, by offset. */
  | { readonly kind: "change_log"; readonly logs: ReadonlyMap<string, ReadonlyMap<number, Uint8Array>> }
  /** Likewise, the blocks of the bucket index, by their keys in Latin-1. */
  | { readonly kind: "bucket_index"; readonly blocks: ReadonlyMap<string, Uint8Array> };

export type TreeByName = ReadonlyMap<string, TreePart>;
/** Undefined marks a deleted part. */
export type TreeChangesByName = ReadonlyMap<string, TreePart | undefined>;

export interface TreeLayers {
  /**
   * The contents of the disk, followed by all later changes from oldest to newest, ending with the open
   * transaction.
   */
  layers(): readonly [TreeByName, ...TreeChangesByName[]];
  /** The open transaction, or undefined if there is none. */
  open(): Map<string, TreePart | undefined> | undefined;
}

/** The Merkle tree tables as seen by one connection to a simulated database. */
export class OverlaidTree implements TreeTables {
  readonly #layers: TreeLayers;

  constructor(layers: TreeLayers) {
    this.#layers = layers;
  }

  block(block: number): TreeBlock | undefined {
    const part = this.part(blockName(block));
    return part?.kind === "block" ? copyBlock(part.block) : undefined;
  }

  heads(): TreeBlockHead[] {
    const heads: TreeBlockHead[] = [];
    for (const part of this.merged().values()) if (part.kind === "block") heads.push(copyHead(part.block));
    return heads.sort((a, b) => a.block - b.block);
  }

  writeBlock(block: TreeBlock): void {
    this.#writable().set(blockName(block.block), { kind: "block", block: copyBlock(block) });
  }

  changes(after: number): TreeChanges[] {
    const lists: TreeChanges[] = [];
    for (const part of this.merged().values()) {
      if (part.kind === "changes" && part.changes.seq > after) lists.push(copyChanges(part.changes));
    }
    return lists.sort((a, b) => a.seq - b.seq);
  }

  writeChanges(changes: TreeChanges): void {
    this.#writable().set(changesName(changes.seq), { kind: "changes", changes: copyChanges(changes) });
  }

  checkPages(): void {
    // The simulated disk has no pages.
  }

  dropChanges(through: number): void {
    for (const { seq } of this.changes(0))
      if (seq <= through) this.#writable().set(changesName(seq), undefined);
  }

  identity(): StoreIdentity | undefined {
    const part = this.part(IDENTITY);
    return part?.kind === "identity" ? part.identity : undefined;
  }

  writeIdentity(identity: StoreIdentity): void {
    this.write(IDENTITY, { kind: "identity", identity });
  }

  part(name: string): TreePart | undefined {
    return this.#layers
      .layers()
      .findLast((each) => each.has(name))
      ?.get(name);
  }

  write(name: string, part: TreePart | undefined): void {
    this.#writable().set(name, part);
  }

  /** Merges all layers into one map, which may be the file's own map. */
  merged(): TreeByName {
    const [lowest, ...later] = this.#layers.layers();
    if (later.every(({ size }) => size === 0)) return lowest;
    const merged = new Map(lowest);
    for (const layer of later) {
      for (const [name, part] of layer) {
        if (part === undefined) merged.delete(name);
        else merged.set(name, part);
      }
    }
    return merged;
  }

  #writable(): Map<string, TreePart | undefined> {
    const open = this.#layers.open();
    if (open === undefined)
      throw new DatabaseError("not_writable", "cannot write the tree outside a transaction");
    return open;
  }
}

export const IDENTITY = "identity";

/** Returns a read-only view of a file's durable tree. */
export function treeOnDisk(file: { readonly tree: TreeByName }): OverlaidTree {
  return new OverlaidTree({ layers: () => [file.tree], open: () => undefined });
}

function blockName(block: number): string {
  invariant(Number.isInteger(block) && block >= 0 && block < 256, `invalid block number ${block}`);
  return `block ${block}`;
}

function changesName(seq: number): string {
  return `changes ${seq}`;
}

/** Copies everything except the leaves, which are 20 KiB. */
function copyHead({ block, appliedSeq: through, keys, root }: TreeBlockHead): TreeBlockHead {
  return { block, appliedSeq: through, keys, root: root.slice() };
}

function copyBlock(block: TreeBlock): TreeBlock {
  return { ...block, root: block.root.slice(), leaves: block.leaves.slice() };
}

function copyChanges({ seq, changes }: TreeChanges): TreeChanges {
  return { seq, changes: changes.slice() };
}
