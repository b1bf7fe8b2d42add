import type { Registry } from "prom-client";
import { pluralize } from "../../common/log.ts";
import { counterFactory, Histogram } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type { LossReason, StorageEvent } from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for storage and data recovery. */

const LOSS_REASONS: Readonly<Record<LossReason, string>> = {
  new_database: "data.db is new or has lost its identity, but this node was a member before",
  replaced_database: "data.db is not the database that acknowledged earlier writes",
  rolled_back: "data.db has lost acknowledged writes",
  ring_state_lost: "ring.json was lost or replaced, and the ring does not list the new one yet",
  restarted: "resuming a recovery that was interrupted by a restart",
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
      message: `a transaction failed and its writes were not acknowledged: ${message}`,
      throttleBy: code,
    }),
  },
  disk_error: {
    log: ({ operation, message }) => ({
      level: "error",
      message: `the ${operation} failed: ${message}`,
      throttleBy: operation,
    }),
  },
  row_corrupt: {
    count: ({ corruptRows }, { database }) => corruptRows.inc({ database }),
    log: ({ database }) => ({
      level: "error",
      message:
        database === "data"
          ? "checksum mismatch in a row of data.db; the row is not served and will be repaired from " +
            "another replica"
          : "checksum mismatch in a row of hints.db; the row will be repaired or deleted (see hint_lost)",
      action: "check the disk",
      throttleBy: database,
    }),
  },
  row_undecodable: {
    log: ({ database, position, reason }) => ({
      level: "error",
      message:
        `the row at ${position} in ${database}.db matches its checksum, but this version cannot decode it (${reason}); ` +
        "the row is kept, and this node does not serve it",
      action: 'see "records_undecodable" in the troubleshooting guide',
      throttleBy: database,
    }),
  },
  retries_dropped: { count: ({ droppedRetries }, { count }) => droppedRetries.inc(count) },
  rows_expired: { count: ({ expiredRows }, { rows }) => expiredRows.inc(rows) },
  indexes_rebuilt: {
    count: ({ indexRebuilds }, { database }) => indexRebuilds.inc({ database }),
    log: ({ database, rowsDisplaced }) => ({
      level: "error",
      message: `rebuilt a corrupt index of ${database}.db and recovered ${pluralize(rowsDisplaced, "displaced row")}`,
      action: "check the disk",
    }),
  },
  recovery_started: {
    count: ({ recoveries }, { reason }) => recoveries.inc({ reason }),
    log: ({ reason }) => ({
      level: "error",
      message: `${LOSS_REASONS[reason]}; recovering all data from the other replicas`,
      action:
        "check the disk; until recovery_finished, this node accepts writes but does not count toward " +
        "read quorums",
    }),
  },
  recovery_finished: {
    log: () => ({ level: "info", message: "recovery finished; this node has all of its data" }),
  },
  stale_data_detected: {
    count: ({ recoveries }) => recoveries.inc({ reason: "stale_data" }),
    log: ({ databases, localGcEpoch, peerGcEpoch }) => ({
      level: "error",
      message:
        `stale data in ${formatFileNames(databases)}: the local GC epoch ${formatGcEpoch(localGcEpoch)} is behind ` +
        `${formatGcEpoch(peerGcEpoch)}; this node has stopped serving`,
      action:
        "stale data could resurrect deleted keys, so the node quarantines it once the other replicas " +
        "confirm that they can rebuild it; if this takes long, run dynamokv doctor",
    }),
  },
  gc_clock_conflict: {
    log: ({ peerId, localGcEpoch, peerGcEpoch }) => ({
      level: "warn",
      message:
        `${nodeName(peerId)} has passed GC epoch ${formatGcEpoch(peerGcEpoch)}, but this node has only reached ` +
        `${formatGcEpoch(localGcEpoch)}; no data is exchanged between them`,
      action:
        "either this node was restored or that node's metadata is wrong; if this persists, run " +
        "dynamokv doctor",
      throttleBy: peerId,
    }),
  },
  database_corrupt: {
    count: ({ corruptRows }, { database }) => corruptRows.inc({ database }),
    log: ({ message }) => ({
      level: "error",
      message: `${message}; the file cannot be repaired in place`,
      action:
        "check the disk; the node restarts to salvage the intact rows, and dynamokv doctor reports if it cannot",
    }),
  },
  identity_corrupt: {
    count: ({ corruptRows }) => corruptRows.inc({ database: "data" }),
    log: () => ({
      level: "error",
      message: "the identity row of data.db is corrupt, so the file may lack commits",
      action:
        "check the disk; the node recovers from the other replicas, and dynamokv doctor reports if it cannot",
    }),
  },
  stale_data_accepted: {
    log: ({ databases }) => ({
      level: "warn",
      message:
        `accepted the stale data in ${formatFileNames(databases)} as requested; keys deleted in the meantime may ` +
        "reappear",
    }),
  },
  ack_log_unreadable: {
    log: () => ({
      level: "warn",
      message: "ignoring ack-log.json because it is corrupt",
      action: "check the disk; the file is rebuilt as the other nodes respond",
    }),
  },
  ack_log_save_failed: {
    count: ({ saveFailures }) => saveFailures.inc(),
    log: ({ message }) => ({
      level: "warn",
      message: `could not write ack-log.json: ${message}; will retry every second`,
      throttleBy: "",
    }),
  },
};

export function storageMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  return {
    commits: new Histogram(registry, {
      name: "dynamokv_storage_commit_duration_seconds",
      help: "duration of a transaction including its fsync; a lower bound on put latency",
    }),
    batchWrites: new Histogram(registry, {
      name: "dynamokv_storage_batch_writes",
      help: "writes per transaction",
      buckets: [1, 2, 4, 8, 16, 32, 64, 128, 256],
    }),
    failedCommits: counter(
      "dynamokv_storage_commit_failures_total",
      "failed transactions, whose writes were not acknowledged",
      "code",
    ),
    droppedRetries: counter(
      "dynamokv_storage_dropped_retries_total",
      "values hidden because another attempt of their request had been replaced",
    ),
    expiredRows: counter("dynamokv_storage_expired_rows_total", "expired rows removed from data.db"),
    corruptRows: counter(
      "dynamokv_storage_corrupt_rows_total",
      "rows with a checksum mismatch; any increase suggests a failing disk",
      "database",
    ),
    indexRebuilds: counter(
      "dynamokv_storage_index_rebuilds_total",
      "rebuilds of a corrupt index; any increase suggests a failing disk",
      "database",
    ),
    recoveries: counter(
      "dynamokv_recoveries_total",
      "recoveries started after data loss was detected",
      "reason",
    ),
    saveFailures: counter(
      "dynamokv_recovery_save_failures_total",
      "failed writes of ack-log.json; see the log for the reason",
    ),
  };
}

function formatFileNames(databases: readonly string[]): string {
  return databases.map((name) => `${name}.db`).join(" and ");
}

/**
 * Formats a GC epoch, which is a timestamp, though it can be slightly later than the actual time of its
 * round.
 */
function formatGcEpoch(gcEpoch: number): string {
  // A wrong clock can produce a value outside the range of Date.
  return gcEpoch === 0 ? "none" : (new Date(gcEpoch).toJSON() ?? String(gcEpoch));
}
