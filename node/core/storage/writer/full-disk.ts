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
 * Which writes a node with a full disk accepts, so that a cluster whose nodes have filled up together can be emptied.
 * The rule looks only at the row, and so covers deletes of every kind, however they arrive.
 *
 * A write must not add data. It may still enlarge its row, because a tombstone can be larger than a value, or have none
 * to replace. That uses the free space below the watermark, the *reserve*. When that is exhausted, a write must not
 * enlarge its row either, and the other deletes wait until tombstone GC or the sweep has made room.
 */
export function checkReserve(
  reserve: Reserve,
  before: CheckedRow,
  applied: CoordinateResult | IncomingResult,
): StoreError | undefined {
  if (applied.kind === "failed" || applied.row === undefined) return undefined;
  const [oldData, oldBytes] =
    before.state === "valid" ? [dataLength(before.record), before.row.record.length] : [0, 0];
  if (dataLength(applied.after) > oldData && !isDeleted(applied.after)) return diskFull;
  // A proposal is stored beside the record that it is about to replace.
  const { proposal, log } = applied.after.consensus ?? {};
  const newBytes =
    proposal === undefined ? applied.row.record.length : proposal.length + log!.length + DECISION_BYTES;
  return reserve === "exhausted" && newBytes > oldBytes ? reserveExhausted : undefined;
}

/**
 * A deleted record adds no data, even if it still has a value that its tombstone defeats. Example: a put reaches only
 * the last node that had space. A delete whose read has missed it is merged there, and carries it to the other owners.
 */
function isDeleted(record: KeyRecord): boolean {
  const hasTombstone = record.document === undefined && record.siblings.some(({ tombstone }) => tombstone);
  return hasTombstone && record.consensus?.proposal === undefined && visibleLifetimes(record, 0).length === 0;
}

/** More than the fixed fields of a `Consensus` take. */
const DECISION_BYTES = 48;

/** The approximate size of what clients have stored, or will have if the proposal wins. Even an empty value counts. */
function dataLength({ siblings, document, consensus }: KeyRecord): number {
  const values = siblings.reduce((sum, each) => sum + (each.tombstone ? 0 : 1 + each.value.length), 0);
  const proposed = consensus?.proposal && tryDecode(() => decodeRecord(consensus.proposal!));
  return Math.max(values + cellsLength(document?.cells ?? []), proposed ? dataLength(proposed) : 0);
}

/** A set counts as much as the array of its members, because removing a member turns an array into a set. */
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
