import { compareBytes } from "../../codec/bytes.ts";
import { bool, encode } from "../../codec/codec.ts";
import { logSizesCodec } from "../../ports/change-log.ts";
import type { DroppedRow } from "../../ports/node-store.ts";
import type { LeafRange, RowDigest, RowState, StoreResult } from "../../ports/replica-store.ts";
import type { Digester } from "../../ports/runtime.ts";
import { usageReportCodec } from "../../ports/usage.ts";
import { stepTimer } from "../../scheduling.ts";
import type { BucketIndexWriter } from "../bucket-index.ts";
import type { ChangeLogWriter } from "../change-log.ts";
import { leafLowerBound } from "../merkle/leaves.ts";
import { rowStateCodec, type WriteCommand } from "../messages.ts";
import { checkRow, isHintMarker, isLossMarker, isUndecodable, lossMarker, placeholder } from "../rows.ts";
import { type Batch, type BatchTable, STORED } from "./batch.ts";
import { checkCandidates, type GcDeps, purgeRows, surveyPartitions } from "./gc.ts";
import type { HintChanges } from "./hints.ts";
import type { DataDbIdentity } from "./identity.ts";
import type { UsageMeter } from "./usage-meter.ts";

/** The writer's commands for repair and maintenance. They run in the batches of group-commit.ts. */

export interface CommandDeps extends Omit<GcDeps, "data" | "hints"> {
  readonly identity: DataDbIdentity;
  readonly hintChanges: HintChanges;
  readonly usage: UsageMeter;
  readonly bucketIndex: BucketIndexWriter;
  readonly changeLog: ChangeLogWriter;
}

/** A command that does not carry a client's write or a replica's record. */
interface QueuedCommand {
  readonly call: number;
  readonly command: Exclude<WriteCommand, { kind: "coordinate" | "store" }>;
}

export function applyCommand({ call, command }: QueuedCommand, batch: Batch, deps: CommandDeps): StoreResult {
  const { data, hints, returnValues } = batch;
  const { identity, hintChanges, hash } = deps;
  switch (command.kind) {
    case "rebuild":
      data.rebuildLeaves(command.leaves, hash);
      return STORED;
    case "reread":
      data.reread(command.leaf, command.afterId);
      return STORED;
    case "look_up":
      // Throws if it hits corruption, which the database then repairs in its next transaction.
      data.read(command.position);
      return STORED;
    case "complete_row":
      returnValues.push({
        call,
        bytes: encode(rowStateCodec, completeRow(command, { ...deps, data, hints })),
      });
      return STORED;
    case "remove_undecodable":
      removeUndecodable(command, batch[command.database], hash);
      return STORED;
    case "drop_loss_markers":
      returnValues.push({ call, bytes: encode(bool, dropLossMarkers(command, data)) });
      return STORED;
    case "identity":
      identity.update(command.identity);
      data.markChanged();
      if (command.identity.storeId !== identity.commitPoint.storeId) deps.changeLog.restart();
      return STORED;
    case "advance_gc_epoch":
      identity.advanceGcEpoch(
        command.isUnconfirmed ? { ...command.gcEpoch, isUnconfirmed: true } : command.gcEpoch,
      );
      data.markChanged();
      hints.markChanged();
      return STORED;
    case "raise_ballot_bound":
      // `GroupCommit` has raised the bound on receipt.
      data.markChanged();
      return STORED;
    case "accept_hints_loss":
      identity.hints.acceptLoss();
      data.markChanged();
      return STORED;
    case "drop":
      dropRows(batch, command.rows, hash);
      return STORED;
    case "repair_hint":
      return hintChanges.repair(batch, command.hint);
    case "delete_hint":
    case "add_hint_marker":
      return hintChanges.changeOwners(batch, command);
    case "check_candidates":
      returnValues.push({ call, bytes: checkCandidates(command.request, { ...deps, data, hints }) });
      return STORED;
    case "survey":
      returnValues.push({ call, bytes: surveyPartitions(command.request, { ...deps, data, hints }) });
      return STORED;
    case "purge":
      identity.raiseRankFloor(command.rankFloor);
      returnValues.push({ call, bytes: purgeRows(command.rows, { ...deps, data, hints }) });
      return STORED;
    case "reindex":
      deps.expiry.reindex(command.positions, { ...deps, data, hints });
      return STORED;
    case "sweep":
      identity.raiseRankFloor(command.rankFloor);
      returnValues.push({
        call,
        bytes: deps.expiry.sweep(command.sweep, command.rankFloor, { ...deps, data, hints }),
      });
      return STORED;
    case "build_bucket_index":
      data.begin();
      returnValues.push({ call, bytes: encode(bool, deps.bucketIndex.build(hash, stepTimer(deps.clock))) });
      return STORED;
    case "count_usage":
      returnValues.push({ call, bytes: encode(bool, deps.usage.count(command.start)) });
      return STORED;
    case "read_usage":
      returnValues.push({ call, bytes: encode(usageReportCodec, deps.usage.read(command.query)) });
      return STORED;
    case "maintain_change_logs":
      deps.changeLog.configure(command.plan);
      data.begin();
      returnValues.push({ call, bytes: encode(logSizesCodec, deps.changeLog.trim(command.plan)) });
      return STORED;
  }
}

/** See `MerkleStore.completeRow`. Even a valid row is rewritten, because it may be valid only in the page cache. */
function completeRow(
  { position, ifCorrupt }: Extract<WriteCommand, { kind: "complete_row" }>,
  { data, check, hash }: GcDeps,
): RowState {
  const row = data.readVerified(position, hash);
  const checked = check(data, row);
  if (checked.state !== "valid" && checked.state !== "partial") {
    if (checked.state === "corrupt" && ifCorrupt !== "keep")
      data.replace(row, ifCorrupt === "mark" ? lossMarker(position, hash) : undefined, true);
    return checked.state;
  }
  data.replace(row, { ...checked.row, digest: hash.md5(checked.row.record) }, true);
  // A sweep may have dropped the row's entry in the expiry index while the row was partial.
  data.reindexExpiry(position, checked.record);
  return checked.state;
}

/**
 * See `StoreClient.quarantineUndecodable`. A replica becomes a placeholder, because it may have held writes that this
 * node has acknowledged.
 */
function removeUndecodable({ position, digest }: RowDigest, table: BatchTable, hash: Digester): void {
  const row = table.read(position);
  if (row === undefined || compareBytes(row.digest, digest) !== 0 || !isUndecodable(row, hash)) return;
  table.replace(row, table.holdsReplicas ? placeholder(position) : undefined, true);
}

const LOSS_MARKERS_PER_DROP = 256;

/** See `MerkleStore.dropLossMarkers`. Each row is checked before it is deleted, because the index has no checksum. */
function dropLossMarkers({ first, count }: LeafRange, data: BatchTable): boolean {
  data.begin();
  const markers = data.database
    .lossMarkers(leafLowerBound(first), leafLowerBound(first + count), LOSS_MARKERS_PER_DROP)
    .flatMap((position) => data.read(position) ?? [])
    .filter(isLossMarker);
  for (const marker of markers) data.replace(marker, undefined);
  return markers.length > 0;
}

/**
 * Deletes rows of data.db that all their owners have (ports/node-store.ts). The digest identifies the version
 * that the owners confirmed, so a row whose digest has changed since is kept.
 */
function dropRows(
  { data, hints }: { readonly data: BatchTable; readonly hints: BatchTable },
  rows: readonly DroppedRow[],
  hash: Digester,
): void {
  for (const { position, digest, isUnreadable = false } of rows) {
    const row = data.read(position);
    if (row === undefined || compareBytes(row.digest, digest) !== 0) continue;
    const checked = checkRow(row, hash);
    if (checked.state === "undecodable") {
      data.foundUndecodable(row);
      continue;
    }
    if (checked.state === "corrupt") data.foundCorrupt(row);
    else if (isUnreadable && checked.state !== "lost") {
      data.replace(row, row, true);
      continue;
    }
    data.replace(row, undefined);
    if (checked.state === "valid") data.recordChanged(position, checked.record, undefined);
    // A hint marker refers to this row, which every owner now has, so it is deleted too.
    const marker = hints.read(position);
    if (marker !== undefined && isHintMarker(marker)) hints.replace(marker, undefined);
  }
}
