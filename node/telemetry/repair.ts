import type { Registry } from "prom-client";
import { pluralize } from "../../common/log.ts";
import { counterFactory, Histogram } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type {
  AntiEntropyEvent,
  HandoffEvent,
  TombstoneGcEvent,
  GcRoundResult,
  TransferEvent,
} from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for anti-entropy, hinted handoff, tombstone GC and partition transfers. */

/** Events of the scrub and of anti-entropy exchanges, on both the initiating and the serving side. */
export const antiEntropyEvents: EventTable<AntiEntropyEvent, ReturnType<typeof antiEntropyMetrics>> = {
  anti_entropy_exchange_finished: {
    count: ({ exchanges, durations, records, bytes }, event) => {
      exchanges.inc({ result: event.result });
      durations.observe(event.durationMs / 1_000);
      records.inc({ direction: "pulled" }, event.recordsPulled);
      records.inc({ direction: "pushed" }, event.recordsPushed);
      bytes.inc({ direction: "sent" }, event.bytesSent);
      bytes.inc({ direction: "received" }, event.bytesReceived);
    },
    log: ({ result, peerId, reason, recordsPulled, recordsPushed }) => {
      if (result === "repaired")
        return {
          event: "replicas_repaired",
          level: "info",
          message:
            `anti-entropy pulled ${pluralize(recordsPulled, "record")} from ${nodeName(peerId)} and pushed ` +
            `${recordsPushed}`,
          throttleBy: peerId,
        };
      if (result !== "failed") return undefined;
      return {
        event: "replica_repair_failed",
        level: "warn",
        message: `anti-entropy with ${nodeName(peerId)} failed: ${reason}; will retry`,
        throttleBy: `${peerId} ${reason}`,
      };
    },
  },
  anti_entropy_request_served: {
    count: ({ requests, servedBytes }, { request, result, bytes: responseBytes }) => {
      requests.inc({ request, result });
      servedBytes.inc(responseBytes);
    },
  },
  rows_prefilled: { count: ({ prefilled }, { rows }) => prefilled.inc(rows) },
  prefill_failed: {
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `${nodeName(peerId)} could not stream its records: ${reason}; comparing the rest first, which is slower`,
      action: `check the disk of ${nodeName(peerId)}`,
      throttleBy: peerId,
    }),
  },
  scrub_batch_finished: {
    count: ({ rows, corruptRows, leaves }, { rows: rowsRead, corrupt, leavesRebuilt }) => {
      rows.inc(rowsRead);
      corruptRows.inc({ result: "found" }, corrupt);
      leaves.inc(leavesRebuilt);
    },
    log: ({ corrupt, leavesRebuilt }) =>
      corrupt + leavesRebuilt === 0
        ? undefined
        : {
            event: "scrub_found_corruption",
            level: "error",
            message:
              `scrub found ${pluralize(corrupt, "corrupt row")} and ` +
              pluralize(leavesRebuilt, "incorrect hash", "incorrect hashes"),
            action: "check the disk; the node repairs the rows from other replicas",
            throttleBy: "",
          },
  },
  tree_roots_rebuilt: {
    count: ({ leaves }, { blocks }) => leaves.inc(blocks),
    log: ({ blocks }) => ({
      level: "error",
      message: `rebuilt ${pluralize(blocks, "corrupt root")} of the Merkle tree`,
      action: "check the disk",
      throttleBy: "",
    }),
  },
  bucket_index_built: {
    log: ({ durationMs }) => ({
      level: "info",
      message: `built the bucket index in ${Math.round(durationMs)} ms; listings no longer read other buckets`,
    }),
  },
  scrub_failed: {
    count: ({ failures }) => failures.inc(),
    log: ({ message }) => ({
      level: "error",
      message: `scrub could not read rows: ${message}; will retry`,
      action: "check the disk",
      throttleBy: message,
    }),
  },
  corrupt_rows_repaired: {
    count: ({ corruptRows }, { rows: repaired }) => corruptRows.inc({ result: "repaired" }, repaired),
    log: ({ rows }) => ({
      level: "warn",
      message: `repaired ${pluralize(rows, "corrupt row")} from the other owners`,
      throttleBy: "",
    }),
  },
  corrupt_rows_repair_failed: {
    count: ({ corruptRows }) => corruptRows.inc({ result: "no_response" }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `could not repair corrupt rows from ${nodeName(peerId)}: ${reason}; will retry`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  corrupt_row_lost: {
    count: ({ corruptRows }) => corruptRows.inc({ result: "lost" }),
    log: ({ partition, outcome }) => ({
      level: outcome === "misplaced" ? "warn" : "error",
      message: `a corrupt row in partition ${partition} ${
        {
          marked: "has no intact copy on any owner",
          deleted: "was deleted, because the other owners do not have its key",
          incomplete: "may have lost its latest write, because other copies were corrupt too",
          misplaced: "is misplaced; the owners have their own replicas",
        }[outcome]
      }`,
      ...(outcome !== "misplaced" && { action: 'see "data_lost" in the troubleshooting guide' }),
      throttleBy: String(partition),
    }),
  },
};

export function antiEntropyMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  const records = counter(
    "dynamokv_anti_entropy_records_total",
    "records pulled and pushed in exchanges initiated by this node",
    "direction",
  );
  // Without a sample of zero, `rate()` would miss the first exchange, which repairs the most.
  for (const direction of ["pulled", "pushed"]) records.inc({ direction }, 0);
  return {
    exchanges: counter(
      "dynamokv_anti_entropy_exchanges_total",
      "anti-entropy exchanges initiated by this node",
      "result",
    ),
    durations: new Histogram(registry, {
      name: "dynamokv_anti_entropy_exchange_duration_seconds",
      help: "duration of an exchange from its first request, including a one-second pause",
    }),
    records,
    bytes: counter(
      "dynamokv_anti_entropy_bytes_total",
      "bytes sent and received in exchanges initiated by this node",
      "direction",
    ),
    requests: counter(
      "dynamokv_anti_entropy_served_total",
      "requests served in exchanges initiated by peers",
      "request",
      "result",
    ),
    servedBytes: counter(
      "dynamokv_anti_entropy_served_bytes_total",
      "response bytes sent in exchanges initiated by peers",
    ),
    prefilled: counter(
      "dynamokv_anti_entropy_prefill_rows_total",
      "rows of peers copied or compared in file order, during a refill, a ring change or a large repair",
    ),
    rows: counter(
      "dynamokv_anti_entropy_scrub_rows_total",
      "rows read by the scrub, which covers all rows every DYNAMOKV_SCRUB_INTERVAL_MS",
    ),
    failures: counter(
      "dynamokv_anti_entropy_scrub_failures_total",
      "scrub batches that failed with a disk error",
    ),
    corruptRows: counter(
      "dynamokv_anti_entropy_corrupt_rows_total",
      "corrupt rows; any increase suggests a failing disk",
      "result",
    ),
    leaves: counter(
      "dynamokv_anti_entropy_leaves_rebuilt_total",
      "incorrect Merkle tree hashes that were rebuilt; any increase suggests a failing disk",
    ),
  };
}

const HINT_LOSS_REASONS = {
  missing: "hints.db was missing or had a corrupt identity row",
  replaced: "hints.db does not belong to this data.db",
  rolled_back: "hints.db is missing commits, because it is an old copy or the disk lost synced data",
} as const;

/** Hinted handoff events, on both the node that stores and sends hints and the owner that receives them. */
export const handoffEvents: EventTable<HandoffEvent, ReturnType<typeof handoffMetrics>> = {
  hints_sent: {
    count: ({ hints, batches }, { results, durationMs }) => {
      for (const result of results) hints.inc({ result });
      batches.observe(durationMs / 1_000);
    },
  },
  orphaned_hints_sent: {
    count: ({ orphans, batches }, { results, durationMs }) => {
      for (const result of results) orphans.inc({ result });
      batches.observe(durationMs / 1_000);
    },
  },
  orphaned_hints_delivered: {
    count: ({ rounds }) => rounds.inc({ result: "completed" }),
    log: ({ peerId, delivered }) => ({
      level: "info",
      message:
        `delivered ${pluralize(delivered, "hint")} for ${nodeName(peerId)}, which is not in the ring, to ` +
        "the current owners",
      throttleBy: peerId,
    }),
  },
  orphaned_hints_pending: {
    count: ({ rounds }) => rounds.inc({ result: "interrupted" }),
    log: ({ peerId, waitingFor }) => ({
      level: "warn",
      message: `hints for ${nodeName(peerId)} are waiting for ${waitingFor.map(nodeName).join(", ")}`,
      action:
        "these hints must reach all current owners, including any that a ring change adds; start those " +
        "nodes or check their disks",
      throttleBy: peerId,
    }),
  },
  handoff_completed: {
    count: ({ rounds }) => rounds.inc({ result: "completed" }),
    log: ({ peerId, delivered }) => ({
      level: "info",
      message: `delivered ${pluralize(delivered, "hint")} to ${nodeName(peerId)}`,
      throttleBy: peerId,
    }),
  },
  handoff_interrupted: {
    count: ({ rounds }) => rounds.inc({ result: "interrupted" }),
    log: ({ peerId, delivered }) => ({
      level: "warn",
      message:
        `handoff to ${nodeName(peerId)} was interrupted by a peer or disk failure after ` +
        `${pluralize(delivered, "hint")}; will retry`,
      throttleBy: peerId,
    }),
  },
  hints_rejected: {
    count: ({ rejected }, { count }) => rejected.inc(count),
    log: ({ count, hintBytes }) => ({
      level: "error",
      message: `rejected ${pluralize(count, "hint")}: hints.db has reached its size limit at ${hintBytes} bytes`,
      action:
        "restart the nodes that are down, replace any node whose disk is lost " +
        "(docs/recovery.md), or raise max-hint-bytes",
      throttleBy: "",
    }),
  },
  hint_received: { count: ({ received }, { peerId }) => received.inc({ peer: peerId }) },
  // Already counted as a hint with the result "record_lost".
  hint_marker_dropped: {
    log: ({ peerId }) => ({
      level: "error",
      message: `lost a write that ${nodeName(peerId)} missed; anti-entropy will restore it from another replica`,
      action: "check the disk",
      throttleBy: peerId,
    }),
  },
  hint_lost: {
    count: ({ lost }) => lost.inc(),
    log: ({ peerId, partition }) => ({
      level: "error",
      message:
        `deleted a corrupt hint for ${peerId === "unknown" ? "an unknown node" : nodeName(peerId)}; the ` +
        `owners of partition ${partition} will now run anti-entropy`,
      action: "check the disk; a write is lost only if no other node has it",
      throttleBy: peerId,
    }),
  },
  hints_database_lost: {
    count: ({ databasesLost }, { reason }) => databasesLost.inc({ reason }),
    log: ({ reason }) => ({
      level: "error",
      message: `lost all hints for other nodes: ${HINT_LOSS_REASONS[reason]}; all members will now run anti-entropy`,
      action: "check the disk; if you have the correct hints.db, stop the node and restore it",
    }),
  },
};

export function handoffMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  return {
    hints: counter("dynamokv_handoff_hints_total", "hints sent to their owner", "result"),
    orphans: counter(
      "dynamokv_handoff_orphans_total",
      "hints for former members that were sent to the current owners",
      "result",
    ),
    batches: new Histogram(registry, {
      name: "dynamokv_handoff_batch_duration_seconds",
      help: "time to read, send and delete a batch of up to 128 hints",
    }),
    rounds: counter(
      "dynamokv_handoff_rounds_total",
      "handoff rounds to one owner: completed, or interrupted by a timeout or a disk error",
      "result",
    ),
    rejected: counter("dynamokv_handoff_hints_rejected_total", "hints rejected because hints.db was full"),
    received: counter("dynamokv_handoff_received_total", "hints received and stored by this node", "peer"),
    lost: counter(
      "dynamokv_handoff_hints_lost_total",
      "corrupt hints that were deleted, counted once per owner",
    ),
    databasesLost: counter(
      "dynamokv_handoff_databases_lost_total",
      "startups that found hints.db lost",
      "reason",
    ),
  };
}

/** Tombstone GC rounds initiated by this node, and the local rows that any round purged or pruned. */
export const tombstoneGcEvents: EventTable<TombstoneGcEvent, ReturnType<typeof tombstoneGcMetrics>> = {
  tombstone_gc_round_finished: {
    count: ({ rounds }, { result }) => rounds.inc({ result }),
    log: ({ result, peerId, collected }) => {
      if (result !== "completed")
        return {
          event: "tombstone_gc_skipped",
          level: "info",
          message: `skipped tombstone GC: ${GC_SKIP_REASONS[result](peerId === "" ? "a node" : nodeName(peerId))}`,
          throttleBy: `${result} ${peerId}`,
        };
      if (collected === 0) return undefined;
      return {
        event: "tombstone_gc_completed",
        level: "info",
        message:
          "all nodes agreed to purge the tombstones and idle vector clock entries of " +
          pluralize(collected, "key"),
      };
    },
  },
  tombstones_purged: {
    count: ({ rows }, { dropped, pruned }) => {
      rows.inc({ result: "purged" }, dropped);
      rows.inc({ result: "pruned" }, pruned);
    },
  },
};

export function tombstoneGcMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  return {
    rounds: counter(
      "dynamokv_tombstone_gc_rounds_total",
      "tombstone GC rounds initiated by this node",
      "result",
    ),
    rows: counter(
      "dynamokv_tombstone_gc_rows_total",
      "local rows purged or pruned by tombstone GC",
      "result",
    ),
  };
}

const GC_SKIP_REASONS: Readonly<Record<Exclude<GcRoundResult, "completed">, (node: string) => string>> = {
  ring_changing: () => "the ring is changing",
  timeout: (node) => `${node} did not respond`,
  rejected: (node) => `${node} rejected the round`,
  ring_mismatch: (node) => `${node} has a different ring`,
  recovering: (node) => `${node} is recovering lost data`,
  invalid_response: (node) => `${node} sent an invalid response`,
  interrupted: (node) => `${node} restarted, or stalled for too long`,
  too_many_hints: (node) => `${node} has too many hints or misplaced keys in some partitions`,
};

/** Data movement caused by ring changes: incoming transfers, and the handoff of misplaced rows afterwards. */
export const transferEvents: EventTable<TransferEvent, ReturnType<typeof transferMetrics>> = {
  partitions_transferred: {
    count: ({ exchanges, partitions, records, bytes }, event) => {
      exchanges.inc({ result: event.result });
      partitions.inc(event.inSync);
      records.inc({ direction: "pulled" }, event.recordsPulled);
      records.inc({ direction: "pushed" }, event.recordsPushed);
      bytes.inc({ direction: "sent" }, event.bytesSent);
      bytes.inc({ direction: "received" }, event.bytesReceived);
    },
    log: ({ peerId, result, reason, partitions, inSync, recordsPulled }) =>
      result === "failed" || result === "deferred"
        ? {
            event: "transfer_incomplete",
            level: result === "failed" ? "warn" : "info",
            message:
              `transfer from ${nodeName(peerId)} is incomplete: ${reason}; will retry, possibly from ` +
              "another source",
            throttleBy: `${peerId} ${reason}`,
          }
        : {
            level: "info",
            message:
              `received ${pluralize(recordsPulled, "record")} from ${nodeName(peerId)}; ${inSync} of ` +
              `${partitions} partitions are complete`,
            throttleBy: peerId,
          },
  },
  misplaced_handoff_completed: {
    count: ({ dropped }, { rowsDropped }) => dropped.inc(rowsDropped),
    log: ({ partitions, rowsDropped, waitingFor }) => {
      if (waitingFor.length > 0)
        return {
          event: "misplaced_handoff_pending",
          level: "info",
          message:
            `retaining misplaced rows of ${pluralize(partitions, "partition")} for ` +
            waitingFor.map(nodeName).join(", "),
          action: "start these nodes; the rows are retained until all owners have them",
          throttleBy: waitingFor.join(),
        };
      if (rowsDropped === 0) return undefined;
      return {
        level: "info",
        message: `handed off ${pluralize(rowsDropped, "misplaced row")} to the owners and deleted them locally`,
        throttleBy: "",
      };
    },
  },
  misplaced_handoff_failed: {
    count: ({ handoffFailures }) => handoffFailures.inc(),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `could not hand off misplaced rows to ${nodeName(peerId)}: ${reason}; will retry`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  // The size of the quarantined data appears in a gauge after the node restarts.
  data_abandoned: {
    log: ({ keys }) => ({
      level: "error",
      message: `this node was forgotten, or left the ring and was down for too long; quarantining its ${pluralize(keys, "key")}`,
      action:
        "the data may include deleted keys, so the node restarts empty, and can join once it is no longer a member. " +
        "Writes that it accepted while it reached no member are only in the quarantined files",
    }),
  },
};

export function transferMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  return {
    exchanges: counter(
      "dynamokv_transfer_exchanges_total",
      "exchanges initiated by this node to receive partitions in a ring change",
      "result",
    ),
    partitions: counter(
      "dynamokv_transfer_partitions_total",
      "partitions synchronized with a previous owner in a ring change, counted once per owner",
    ),
    records: counter(
      "dynamokv_transfer_records_total",
      "records pulled and pushed by partition transfers",
      "direction",
    ),
    bytes: counter(
      "dynamokv_transfer_bytes_total",
      "bytes sent and received by partition transfers",
      "direction",
    ),
    dropped: counter(
      "dynamokv_misplaced_rows_dropped_total",
      "misplaced rows deleted after all owners received them",
    ),
    handoffFailures: counter(
      "dynamokv_misplaced_handoff_failures_total",
      "failed handoffs of misplaced rows to an owner; see the log for the reason",
    ),
  };
}
