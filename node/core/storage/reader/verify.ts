import { unlessMalformed } from "../../codec/bytes.ts";
import type { Database, StoredRow } from "../../ports/database.ts";
import { LEAF_COUNT, type RowDigest, type VerifyQuery, type VerifyRead } from "../../ports/replica-store.ts";
import type { Digester } from "../../ports/runtime.ts";
import { decodeRecord } from "../../version/codec.ts";
import { isSealable } from "../../version/gc.ts";
import { compareBytes } from "../../version/record.ts";
import { blockOf, boundOf, HASH_BYTES, leafOf, LEAVES_PER_BLOCK, xorHash } from "../merkle/leaves.ts";
import { TreeReader } from "../merkle/tree.ts";
import { hasSoundDigest } from "../rows.ts";
import { isAstray, placeOf } from "../writer/batch.ts";
import { minutesOf } from "../writer/gc.ts";

/**
 * Performs one step of the scrub. It verifies rows against their digests, leaves against their rows, blocks
 * against their leaves, and the expiry index against the rows. That finds corrupt rows that no request reads,
 * and also lost rows, because their leaf still includes them.
 *
 * A leaf is verified by the step that passes its end, so each pass verifies every leaf once regardless of
 * step size.
 */
export function verifyRows({ after, maxRows }: VerifyQuery, data: Database, hash: Digester): VerifyRead {
  const from = after ?? boundOf(0);
  const wanted = data.digests(from, boundOf(LEAF_COUNT), maxRows + 1);
  const due = new DueCheck(data);
  const { rowsChecked, corrupt, misplaced } = checkRecords(wanted.slice(0, maxRows), { data, due }, hash);
  const rows = wanted.slice(0, rowsChecked);
  const next = rowsChecked < wanted.length ? rows.at(-1)!.position : undefined;
  const first = after === undefined ? 0 : leafOf(after);
  const passed = {
    first,
    end: next === undefined ? LEAF_COUNT : leafOf(next),
    tree: new TreeReader(data.tree),
  };
  const earlier = after === undefined ? [] : rowsUpTo(after, first, data);
  const wrong = new Set([...wrongLeaves([...earlier, ...rows], passed), ...misplaced]);
  const leavesWrong = [...wrong].sort((a, b) => a - b);
  const mislisted = due.mislisted(from, next ?? boundOf(LEAF_COUNT), maxRows);
  return { status: "read", rowsChecked, corrupt, leavesWrong, mislisted, next };
}

/** A step ends with the row that exceeds this size. */
const BYTES_PER_STEP = 4 * 1024 * 1024;
const ROWS_PER_READ = 1_024;

function checkRecords(
  rows: readonly RowDigest[],
  { data, due }: { readonly data: Database; readonly due: DueCheck },
  hash: Digester,
): { rowsChecked: number; corrupt: Uint8Array[]; misplaced: number[] } {
  const corrupt: Uint8Array[] = [];
  const misplaced: number[] = [];
  let rowsChecked = 0;
  let bytes = 0;
  for (const { position } of rows) {
    if (bytes > BYTES_PER_STEP) break;
    rowsChecked += 1;
    const row = data.read(position);
    if (row === undefined) {
      misplaced.push(leafOf(position));
      continue;
    }
    bytes += row.record.length;
    const isSound = hasSoundDigest(row, hash);
    if (isAstray(row, data, hash)) {
      misplaced.push(leafOf(position));
      // Peer replicas have this key at its correct position. If there is a local row too, it has been
      // rewritten.
      const place = placeOf(row, hash);
      if (!isSound && data.read(place) === undefined) corrupt.push(place);
    } else if (isSound) due.sound(row);
    else corrupt.push(position);
  }
  return { rowsChecked, corrupt, misplaced };
}

/** The rows of the leaf that earlier steps have already verified. */
function rowsUpTo(last: Uint8Array, leaf: number, data: Database): RowDigest[] {
  const passed: RowDigest[] = [];
  for (let after = boundOf(leaf); ;) {
    const rows = data.digests(after, boundOf(leaf + 1), ROWS_PER_READ);
    for (const row of rows) {
      if (compareBytes(row.position, last) > 0) return passed;
      passed.push(row);
    }
    if (rows.length < ROWS_PER_READ) return passed;
    after = rows.at(-1)!.position;
  }
}

/** The leaves that a step has passed, from `first` up to but excluding `end`. */
interface Passed {
  readonly first: number;
  readonly end: number;
  readonly tree: TreeReader;
}

/**
 * Returns the passed leaves whose hash or key count does not match their rows. The last leaf of a block is
 * also reported if the block's root does not match its leaves.
 */
function wrongLeaves(rows: readonly RowDigest[], { first, end, tree }: Passed): number[] {
  const sums = sumsByBlock(rows);
  const wrong: number[] = [];
  for (const number of new Set([...tree.occupiedBlocks(), ...sums.keys()])) {
    if (number < blockOf(first) || number * LEAVES_PER_BLOCK >= end) continue;
    const block = tree.block(number);
    const ofRows = sums.get(number) ?? new Map<number, LeafSum>();
    wrong.push(...block.occupiedLeaves().filter((leaf) => !ofRows.has(leaf)));
    for (const [leaf, { hash, keys }] of ofRows)
      if (block.keysOf(leaf) !== keys || compareBytes(block.hashOf(leaf), hash) !== 0) wrong.push(leaf);
    if (!block.sumAgain()) wrong.push((number + 1) * LEAVES_PER_BLOCK - 1);
  }
  return wrong.filter((leaf) => leaf >= first && leaf < end);
}

interface LeafSum {
  readonly hash: Uint8Array;
  keys: number;
}

/** Computes the leaves from the rows, grouped by block. */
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
 * Verifies the expiry index (storage/writer/gc.ts) against the rows of one scrub step. False positives, such
 * as renewed rows, are harmless because the writer rechecks each one.
 */
class DueCheck {
  readonly #data: Database;
  readonly #mislisted: Uint8Array[] = [];
  readonly #sealable = new Set<string>();

  constructor(data: Database) {
    this.#data = data;
  }

  /** Checks a row that has passed verification. */
  sound({ position, record: bytes }: StoredRow): void {
    const record = unlessMalformed(() => decodeRecord(bytes));
    if (record === undefined) return;
    if (isSealable(record, Infinity)) this.#sealable.add(position.join());
    const minutes = minutesOf(record);
    if (minutes.length > 0 && !minutes.some((minute) => this.#data.due.has({ minute, position })))
      this.#mislisted.push(position);
  }

  /**
   * Returns the misindexed rows, plus the GC candidate entries in this range that have no collectable row.
   */
  mislisted(after: Uint8Array, before: Uint8Array, maxRows: number): Uint8Array[] {
    const listed = this.#data.due.forSeals(after, before, maxRows);
    return [...this.#mislisted, ...listed.filter((position) => !this.#sealable.has(position.join()))];
  }
}
