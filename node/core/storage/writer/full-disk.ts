import { tryDecode } from "../../codec/bytes.ts";
import { coreError } from "../../errors.ts";
import type { Reserve, StoreError } from "../../ports/replica-store.ts";
import type { Cell } from "../../version/cells.ts";
import { decodeRecord } from "../../version/codec.ts";
import { storedLength } from "../../version/document.ts";
import { visibleLifetimes } from "../../version/kind.ts";
import type { KeyRecord } from "../../version/record.ts";
import type { CheckedRow } from "../rows.ts";
import type { CoordinateResult, IncomingResult } from "./apply.ts";

/**
 * Decides which writes a node with a full disk accepts, so that a cluster whose nodes have all filled up can still be
 * emptied. The rule compares the row before and after the write, so it covers deletes of every kind, however they
 * arrive.
 *
 * A write must not add client data. It may still enlarge its row, because a tombstone can be larger than the value that
 * it replaces, and there may be no value to replace. Such growth uses the _reserve_, a part of the free space below the
 * disk watermark. Once the reserve is exhausted, deletes that would enlarge a row are refused too, until tombstone GC
 * or the sweep has made room.
 *
 * The repair of a corrupt row uses the reserve too. Otherwise the join that would free space could wait for that row
 * forever.
 */
export function checkReserve(
  reserve: Reserve,
  before: CheckedRow,
  applied: CoordinateResult | IncomingResult,
): StoreError | undefined {
  if (applied.kind === "failed" || applied.row === undefined) return undefined;
  const [oldData, oldBytes] =
    before.state === "valid" ? [dataLength(before.record), before.row.record.length] : [0, 0];
  const addsData = dataLength(applied.after) > oldData && !isDeleted(applied.after);
  if (addsData && before.state !== "corrupt") return diskFull;
  // A proposal is stored in addition to the current record, so count the size that the row will have after the commit.
  const { proposal, log } = applied.after.consensus ?? {};
  const newBytes =
    proposal === undefined ? applied.row.record.length : proposal.length + log!.length + DECISION_BYTES;
  return reserve === "exhausted" && newBytes > oldBytes ? reserveExhausted : undefined;
}

/**
 * Whether the record reads as deleted. Such a record does not count as adding data, even if it still has a value that
 * loses against its tombstone. Example: a put reaches only the last node that had space. A delete that has not read the
 * put is merged with it there, and the other owners must accept the resulting record.
 */
function isDeleted(record: KeyRecord): boolean {
  const hasTombstone = record.document === undefined && record.siblings.some(({ tombstone }) => tombstone);
  return hasTombstone && record.consensus?.proposal === undefined && visibleLifetimes(record, 0).length === 0;
}

/** An upper bound on the size of the fixed fields of a `Consensus`. */
const DECISION_BYTES = 48;

/** The approximate size of what clients have stored, or will have if the proposal wins. Even an empty value counts. */
function dataLength({ siblings, document, consensus }: KeyRecord): number {
  const values = siblings.reduce((sum, each) => sum + (each.tombstone ? 0 : 1 + each.value.length), 0);
  const proposed = consensus?.proposal && tryDecode(() => decodeRecord(consensus.proposal!));
  return Math.max(values + cellsLength(document?.cells ?? []), proposed ? dataLength(proposed) : 0);
}

/**
 * A set is counted like an array of its members. Otherwise removing a member, which turns an array into a set, could
 * count as adding data.
 */
function cellsLength(cells: readonly Cell[]): number {
  const members = cells.filter((cell) => cell.kind === "member");
  const sets = new Map(members.map((member) => [member.path, { ...member, value: "" }]));
  const others = cells.filter((cell) => cell.kind !== "member");
  return members.reduce(
    (sum, { value }) => sum + value.length + 1,
    storedLength([...others, ...sets.values()]),
  );
}

const diskFull = coreError(
  "read_only",
  "the disk is full: delete data or expand the volume to resume writes",
);

const reserveExhausted = coreError(
  "read_only",
  "the disk is too full even for a delete that frees no space at once: retry when tombstones have been collected, " +
    "delete larger values first, or expand the volume",
);
