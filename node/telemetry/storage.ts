import type { Registry } from "prom-client";
import { counted } from "../../common/log.ts";
import { countersIn, histogram } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type { LossReason, StorageEvent } from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for storage and data recovery. */


const LOSSES: Readonly<Record<LossReason, string>> = {
  new_database: "data.db is new or has lost its identity, but this node was a member before",
  replaced_database: "data.db is not the file that acknowledged earlier writes",
  rolled_back: "data.db lost acknowledged writes",
  ring_state_lost: "ring.json is missing, but this node is a member",
  restarted: "this process continues the recovery of an earlier one",
};

/** Events of this node's databases: commits, corruption and recovery from data loss. */
export const storageEvents: EventTable<StorageEvent, ReturnType<typeof storageMetrics>> = {
  batch_committed: {
    count: ({ commits, batchWrites }, { writes, durationMs }) => {
      commits.observe(durationMs / 1_000);
      batchWrites.observe(writes);
    },
  },
  commit_failed: {
    count: ({ failedCommits }, { code }) => failedCommits.inc({ code }),
    log: ({ code, message }) => ({
      level: "error",
      message: `a transaction failed, and its writes were not acknowledged: ${message}`,
      throttleBy: code,
    }),
  },
  row_corrupt: {
    count: ({ corruptRows }, { database }) => corruptRows.inc({ database }),
    log: ({ database }) => ({
      level: "error",
      message:
        database === "data"
          ? "a row of data.db has a wrong checksum; the node does not serve it and copies it from another owner"
          : "a row of hints.db has a wrong checksum; the node repairs it or removes it (hint_lost)",
      advice: "check the disk",
      throttleBy: database,
    }),
  },
  retries_dropped: { count: ({ droppedRetries }, { count }) => droppedRetries.inc(count) },
  rows_expired: { count: ({ expiredRows }, { rows }) => expiredRows.inc(rows) },
  indexes_rebuilt: {
    count: ({ indexRebuilds }, { database }) => indexRebuilds.inc({ database }),
    log: ({ database, rowsDisplaced }) => ({
      level: "error",
      message: `rebuilt a corrupt index of ${database}.db from its rows, and found ${counted(rowsDisplaced, "hidden row")} again`,
      advice: "check the disk",
    }),
  },
  recovery_started: {
    count: ({ recoveries }, { reason }) => recoveries.inc({ reason }),
    log: ({ reason }) => ({
      level: "error",
      message: `${LOSSES[reason]}; copying everything from the other owners`,
      advice:
        "check the disk; until recovery_finished, writes go on and reads do not count this node's answers",
    }),
  },
  recovery_finished: {
    log: () => ({ level: "info", message: "this node has all its data again" }),
  },
  stale_data_detected: {
    count: ({ recoveries }) => recoveries.inc({ reason: "obsolete" }),
    log: ({ databases, reached, passed }) => ({
      level: "error",
      message: `${filesOf(databases)} reached seal round ${timeOf(reached)} and missed ${timeOf(passed)}; this node stops serving`,
      advice:
        "stale data could bring deleted keys back, so the node quarantines it once the other replicas confirm that they can refill it; if this takes long, run dynamokv doctor",
    }),
  },
  gc_clock_conflict: {
    log: ({ peerId, reached, passed }) => ({
      level: "warn",
      message: `${nodeName(peerId)} has passed GC round ${timeOf(passed)}, but this node has only reached ${timeOf(reached)}; they exchange no data`,
      advice:
        "either this node was restored or that node's metadata is wrong; if this lasts, run dynamokv doctor",
      throttleBy: peerId,
    }),
  },
  identity_corrupt: {
    count: ({ corruptRows }) => corruptRows.inc({ database: "data" }),
    log: () => ({
      level: "error",
      message: "the identity row of data.db is corrupt, so the age of its data is unknown",
      advice:
        "check the disk; the node recovers from the other replicas, and dynamokv doctor reports if it cannot",
    }),
  },
  stale_data_accepted: {
    log: ({ databases }) => ({
      level: "warn",
      message: `${filesOf(databases)} count again, as asked; keys that were deleted since may be back`,
    }),
  },
  ack_log_unreadable: {
    log: () => ({
      level: "warn",
      message: "ack-log.json is corrupt and is ignored",
      advice: "check the disk; the file is rebuilt as the other nodes respond",
    }),
  },
  ack_log_save_failed: {
    count: ({ notSaved }) => notSaved.inc(),
    log: ({ message }) => ({
      level: "warn",
      message: `could not write ack-log.json: ${message}; will retry every second`,
      throttleBy: "",
    }),
  },
};

export function storageMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    commits: histogram(registry, {
      name: "dynamokv_storage_commit_duration_seconds",
      help: "one transaction with its fsync; no put is faster",
    }),
    batchWrites: histogram(registry, {
      name: "dynamokv_storage_batch_writes",
      help: "writes in one transaction",
      buckets: [1, 2, 4, 8, 16, 32, 64, 128, 256],
    }),
    failedCommits: counter(
      "dynamokv_storage_commit_failures_total",
      "transactions that failed; their writes were not acknowledged",
      "code",
    ),
    droppedRetries: counter(
      "dynamokv_storage_dropped_retries_total",
      "retries that came after their first attempt was replaced",
    ),
    expiredRows: counter("dynamokv_storage_expired_rows_total", "rows of data.db that the clock has removed"),
    corruptRows: counter(
      "dynamokv_storage_corrupt_rows_total",
      "rows with a wrong checksum; above 0, suspect the disk",
      "database",
    ),
    indexRebuilds: counter(
      "dynamokv_storage_index_rebuilds_total",
      "times that a corrupt index was rebuilt; above 0, suspect the disk",
      "database",
    ),
    recoveries: counter("dynamokv_recoveries_total", "losses of data that were found", "reason"),
    notSaved: counter(
      "dynamokv_recovery_save_failures_total",
      "failed writes of ack-log.json; see the log",
    ),
  };
}

function filesOf(databases: readonly string[]): string {
  return databases.map((name) => `${name}.db`).join(" and ");
}

/**
 * Formats a GC epoch, which is a timestamp, though it can be slightly later than the actual time of its
 * round.
 */
function timeOf(round: number): string {
  // A wrong clock can produce a value outside the range of Date.
  return round === 0 ? "none" : (new Date(round).toJSON() ?? String(round));
}
