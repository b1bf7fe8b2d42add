import { compareBytes } from "../../codec/bytes.ts";
import type { Database } from "../../ports/database.ts";
import type { IncomingRecord } from "../../ports/replica-store.ts";
import type { ChangeLogWriter } from "../change-log.ts";
import type { WriteCommand } from "../messages.ts";
import { decodeRecordKey } from "../rows.ts";
import { applyIncoming, type CoordinationDeps, isValidSwap } from "./apply.ts";
import type { CommitLog, LogEntry } from "./commit-log.ts";

/** Decides which batches go to the commit log (commit-log.ts). */

export interface LogEntryDeps extends CoordinationDeps {
  readonly data: Database;
  readonly log: CommitLog;
  readonly changeLog: ChangeLogWriter;
}

/**
 * Returns an entry for each command, if each stores a valid record that will become its row as it is: a swap whose base
 * is the present row, or the first record of a key. Undefined if any needs a transaction. Throws DatabaseError.
 */
export function toLogEntries(commands: readonly WriteCommand[], deps: LogEntryDeps): LogEntry[] | undefined {
  if (!commands.every(isPlainStore)) return undefined;
  const entries: LogEntry[] = [];
  for (const { incoming } of commands) {
    const digest = followsRow(incoming, entries, deps) ? digestAsRow(incoming, deps) : undefined;
    if (digest === undefined) return undefined;
    // Range reads of items and change feeds see only data.db, and should not have to wait for the log.
    const name = decodeRecordKey(incoming.record);
    if (name.bucket.length === 0 || deps.changeLog.includes(name)) return undefined;
    entries.push({ incoming, digest });
  }
  return entries;
}

/** Only a transaction can store a hint, rewrite a row, or tell whether a full disk has room for a record. */
function isPlainStore(command: WriteCommand): command is Extract<WriteCommand, { kind: "store" }> {
  if (command.kind !== "store") return false;
  const { hintFor, rewrite, reserve } = command.incoming;
  return hintFor.length === 0 && rewrite === undefined && reserve === undefined;
}

/** Whether the key's row, counting the log and the `earlier` writes of the batch, is the swap's base, or absent without one. */
function followsRow(
  { position, swap }: IncomingRecord,
  earlier: readonly LogEntry[],
  { data, log }: LogEntryDeps,
): boolean {
  const isAt = ({ incoming }: LogEntry): boolean => compareBytes(incoming.position, position) === 0;
  const row = earlier.findLast(isAt) ?? log.entries.findLast(isAt) ?? data.locate(position);
  if (swap === undefined) return row === undefined;
  return row !== undefined && compareBytes(row.digest, swap.baseDigest) === 0;
}

/** Undefined if the record is invalid, or would not be stored as it is. */
function digestAsRow(incoming: IncomingRecord, deps: LogEntryDeps): Uint8Array | undefined {
  if (incoming.swap !== undefined) return isValidSwap(incoming, deps.hash) ? incoming.swap.digest : undefined;
  const result = applyIncoming({ state: "absent" }, incoming, deps);
  // An entry may have to become a hint, which cannot hold a proposal.
  if (result.kind === "failed" || result.after.consensus?.proposal !== undefined) return undefined;
  return result.row?.record === incoming.record ? result.row.digest : undefined;
}
