import { compareBytes } from "../../codec/bytes.ts";
import { type Database, DatabaseError, type StoredRow } from "../../ports/database.ts";
import {
  type FileQuery,
  LEAF_COUNT,
  type RowDigest,
  type VerifyFileRead,
  type VerifyQuery,
  type VerifyRead,
} from "../../ports/replica-store.ts";
import { stepTimer } from "../../scheduling.ts";
import { isCollectable } from "../../version/gc.ts";
import { successorOf } from "../../version/item-name.ts";
import type { KeyRecord } from "../../version/record.ts";
import { BucketIndexReader } from "../bucket-index.ts";
import { blockOf, leafLowerBound, HASH_BYTES, leafOf, LEAVES_PER_BLOCK, xorHash } from "../merkle/leaves.ts";
import { TreeReader } from "../merkle/tree.ts";
import { checkRow, itemIndexKey } from "../rows.ts";
import { isAtWrongPosition, expectedPosition } from "../writer/batch.ts";
import { expiryMinutes } from "../writer/gc.ts";
import { listByPosition, listInFileOrder, type ListingDeps } from "./listing.ts";

/**
 * Performs one step of the scrub. It verifies rows against their digests, leaves against their rows, blocks
 * against their leaves, and the expiry, item and bucket indexes against the rows. That finds corrupt rows that no request reads,
 * and also lost rows, because their leaf still includes them.
 *
 * A leaf is verified by the step that passes its end, so each pass verifies every leaf once regardless of
 * step size.
 */
export function verifyRows({ after, maxRows }: VerifyQuery, deps: ListingDeps): VerifyRead {
  const { data } = deps;
  const [from, end] = [after ?? leafLowerBound(0), leafLowerBound(LEAF_COUNT)];
  const listed = listByPosition([{ after: from, before: end }], maxRows, deps);
  const indexCheck = new IndexCheck(data);
  const { rowsChecked, corrupt, misplaced } = checkRecords(listed.rows, indexCheck, deps);
  const rows = listed.rows.slice(0, rowsChecked);
  const next = rowsChecked < listed.rows.length ? rows.at(-1)!.position : listed.next;
  const first = after === undefined ? 0 : leafOf(after);
  const passed = {
    first,
    end: next === undefined ? LEAF_COUNT : leafOf(next),
    tree: new TreeReader(data.tree),
  };
  // In a large collection, one leaf spans many steps. Only the step that passes its end rereads its earlier rows.
  const earlier = after === undefined || passed.end === first ? [] : rowsUpTo(after, first, data);
  const invalid = new Set([...findInvalidLeaves([...earlier, ...rows], passed), ...misplaced]);
  const invalidLeaves = [...invalid].sort((a, b) => a - b);
  const spurious = indexCheck.spuriousCandidates(from, next ?? end, maxRows);
  const misindexed = [...indexCheck.misindexed, ...spurious];
  const { needsBucketIndex } = indexCheck;
  return { kind: "read", rowsChecked, corrupt, invalidLeaves, misindexed, needsBucketIndex, next };
}

/** Verifies rows in file order: against their digests, and that the indexes list them. */
export function verifyFileRows(query: FileQuery, deps: ListingDeps): VerifyFileRead {
  const { rows, nextId, lastId } = listInFileOrder(query, () => true, deps);
  const indexCheck = new IndexCheck(deps.data);
  const { rowsChecked, corrupt, misplaced } = checkRecords(rows, indexCheck, deps);
  return {
    kind: "read",
    rowsChecked,
    corrupt,
    invalidLeaves: [...new Set(misplaced)].sort((a, b) => a - b),
    misindexed: indexCheck.misindexed,
    needsBucketIndex: indexCheck.needsBucketIndex,
    nextId: rowsChecked < rows.length ? rows[rowsChecked - 1]!.id : nextId,
    lastId,
  };
}

/** A step ends with the row that exceeds this size. */
const BYTES_PER_STEP = 4 * 1024 * 1024;
const ROWS_PER_READ = 1_024;

function checkRecords(
  rows: readonly RowDigest[],
  indexCheck: IndexCheck,
  { data, hash, clock }: ListingDeps,
): { rowsChecked: number; corrupt: Uint8Array[]; misplaced: number[] } {
  const isOver = stepTimer(clock);
  const corrupt: Uint8Array[] = [];
  const misplaced: number[] = [];
  let rowsChecked = 0;
  let bytes = 0;
  for (const { position } of rows) {
    if (bytes > BYTES_PER_STEP || (rowsChecked > 0 && isOver())) break;
    rowsChecked += 1;
    const row = data.read(position);
    if (row === undefined) {
      misplaced.push(leafOf(position));
      continue;
    }
    bytes += row.record.length;
    const checked = checkRow(row, hash);
    const isValid = checked.state === "valid";
    if (isAtWrongPosition(row, data, hash)) {
      misplaced.push(leafOf(position));
      // Report the correct position, where the other owners have the key, so that it is fetched from them. That is
      // unnecessary if the key has since been written there again.
      const correctPosition = expectedPosition(row, hash);
      if (!isValid && data.read(correctPosition) === undefined) corrupt.push(correctPosition);
    } else if (isValid) indexCheck.checkRow(row, checked.record);
    else if (checked.state !== "lost") corrupt.push(position);
  }
  return { rowsChecked, corrupt, misplaced };
}

/** The rows of the leaf that earlier steps have already verified. */
function rowsUpTo(last: Uint8Array, leaf: number, data: Database): RowDigest[] {
  const verified: RowDigest[] = [];
  for (let after = leafLowerBound(leaf); ;) {
    const rows = data.digests(after, leafLowerBound(leaf + 1), ROWS_PER_READ);
    for (const row of rows) {
      if (compareBytes(row.position, last) > 0) return verified;
      verified.push(row);
    }
    if (rows.length < ROWS_PER_READ) return verified;
    after = rows.at(-1)!.position;
  }
}

/** The leaves that a step has passed, from `first` up to but excluding `end`. */
interface PassedLeaves {
  readonly first: number;
  readonly end: number;
  readonly tree: TreeReader;
}

/**
 * Returns the passed leaves whose hash or key count does not match their rows. The last leaf of a block is
 * also reported if the block's root does not match its leaves.
 */
function findInvalidLeaves(rows: readonly RowDigest[], { first, end, tree }: PassedLeaves): number[] {
  const sums = sumsByBlock(rows);
  const invalid: number[] = [];
  for (const blockIndex of new Set([...tree.occupiedBlocks(), ...sums.keys()])) {
    if (blockIndex < blockOf(first) || blockIndex * LEAVES_PER_BLOCK >= end) continue;
    const block = tree.block(blockIndex);
    const expected = sums.get(blockIndex) ?? new Map<number, LeafSum>();
    invalid.push(...block.occupiedLeaves().filter((leaf) => !expected.has(leaf)));
    for (const [leaf, { hash, keys }] of expected)
      if (block.keyCount(leaf) !== keys || compareBytes(block.hashOf(leaf), hash) !== 0) invalid.push(leaf);
    if (!block.recomputeRoot()) invalid.push((blockIndex + 1) * LEAVES_PER_BLOCK - 1);
  }
  return invalid.filter((leaf) => leaf >= first && leaf < end);
}

interface LeafSum {
  readonly hash: Uint8Array;
  keys: number;
}

function sumsByBlock(rows: readonly RowDigest[]): Map<number, Map<number, LeafSum>> {
  const blocks = new Map<number, Map<number, LeafSum>>();
  for (const { position, digest } of rows) {
    const leaf = leafOf(position);
    const leaves = blocks.get(blockOf(leaf)) ?? new Map<number, LeafSum>();
    const sum = leaves.get(leaf) ?? { hash: new Uint8Array(HASH_BYTES), keys: 0 };
    xorHash(sum.hash, 0, digest);
    sum.keys += 1;
    blocks.set(blockOf(leaf), leaves.set(leaf, sum));
  }
  return blocks;
}

/**
 * Verifies the expiry index (storage/writer/gc.ts), the item index and the bucket index against the rows of one scrub
 * step. False positives in `misindexed`, such as renewed rows, are harmless because the writer rechecks each one.
 */
class IndexCheck {
  /** The rows that an index does not list. */
  readonly misindexed: Uint8Array[] = [];
  needsBucketIndex = false;
  readonly #data: Database;
  readonly #bucketIndex: BucketIndexReader;
  readonly #collectable = new Set<string>();

  constructor(data: Database) {
    this.#data = data;
    this.#bucketIndex = new BucketIndexReader(data.bucketIndex);
  }

  /** Checks a row that has passed verification. */
  checkRow(row: StoredRow, record: KeyRecord): void {
    const { position } = row;
    if (isCollectable(record, Infinity)) this.#collectable.add(position.join());
    const minutes = expiryMinutes(record);
    const lacksExpiry =
      minutes.length > 0 && !minutes.some((minute) => this.#data.expiry.has({ minute, position }));
    if (lacksExpiry || this.#lacksItem(itemIndexKey(row))) this.misindexed.push(position);
    this.needsBucketIndex ||= !this.#bucketIndex.has(row);
  }

  #lacksItem(key: Uint8Array | undefined): boolean {
    if (key === undefined) return false;
    try {
      const [listed] = this.#data.itemKeys({ from: key, to: successorOf(key), isReverse: false }, 1);
      return listed === undefined || compareBytes(listed, key) !== 0;
    } catch (error) {
      if (error instanceof DatabaseError && error.code === "corrupt") return true;
      throw error;
    }
  }

  /** Returns the GC candidate entries in this range that have no collectable row. */
  spuriousCandidates(after: Uint8Array, before: Uint8Array, maxRows: number): Uint8Array[] {
    const indexed = this.#data.expiry.gcCandidates(after, before, maxRows);
    return indexed.filter((position) => !this.#collectable.has(position.join()));
  }
}
