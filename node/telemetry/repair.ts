import type { Registry } from "prom-client";
import { counted } from "../../common/log.ts";
import { countersIn, histogram } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type {
  AntiEntropyEvent,
  HandoffEvent,
  SealEvent,
  SealResult,
  TransferEvent,
} from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for anti-entropy, hinted handoff, tombstone GC and partition transfers. */


/** Events of the scrub and of anti-entropy exchanges, on both the initiating and the serving side. */
export const antiEntropyEvents: EventTable<AntiEntropyEvent, ReturnType<typeof antiEntropyMetrics>> = {
  anti_entropy_exchange_finished: {
    count: ({ exchanges, durations, records, bytes }, event) => {
      exchanges.inc({ outcome: event.outcome });
      durations.observe(event.durationMs / 1_000);
      records.inc({ direction: "pulled" }, event.recordsPulled);
      records.inc({ direction: "pushed" }, event.recordsPushed);
      bytes.inc({ direction: "sent" }, event.bytesSent);
      bytes.inc({ direction: "received" }, event.bytesReceived);
    },
    log: ({ outcome, peerId, reason, recordsPulled, recordsPushed }) => {
      if (outcome === "repaired")
        return {
          event: "replicas_repaired",
          level: "info",
          message: `copied ${counted(recordsPulled, "record")} from ${nodeName(peerId)} and ${recordsPushed} to it`,
          throttleBy: peerId,
        };
      if (outcome !== "failed") return undefined;
      return {
        event: "replica_repair_failed",
        level: "warn",
        message: `could not compare all copies with ${nodeName(peerId)}: ${reason}; will retry`,
        throttleBy: `${peerId} ${reason}`,
      };
    },
  },
  anti_entropy_request_served: {
    count: ({ questions, served }, { question, answer, bytes: length }) => {
      questions.inc({ question, answer });
      served.inc(length);
    },
  },
  scrub_batch_finished: {
    count: ({ rows, corruptRows, leaves }, { rows: read, corrupt, leavesRebuilt }) => {
      rows.inc(read);
      corruptRows.inc({ result: "found" }, corrupt);
      leaves.inc(leavesRebuilt);
    },
    log: ({ corrupt, leavesRebuilt }) =>
      corrupt + leavesRebuilt === 0
        ? undefined
        : {
            event: "scrub_found_corruption",
            level: "error",
            message: `the scrub found ${counted(corrupt, "corrupt row")} and ${counted(leavesRebuilt, "wrong hash", "wrong hashes")}`,
            advice: "check the disk; the node repairs the rows from other owners",
            throttleBy: "",
          },
  },
  tree_roots_rebuilt: {
    count: ({ leaves }, { blocks }) => leaves.inc(blocks),
    log: ({ blocks }) => ({
      level: "error",
      message: `the disk changed ${counted(blocks, "root")} of the Merkle tree; they were computed again`,
      advice: "check the disk",
      throttleBy: "",
    }),
  },
  scrub_failed: {
    count: ({ failures }) => failures.inc(),
    log: ({ message }) => ({
      level: "error",
      message: `the scrub could not read rows: ${message}; will retry`,
      advice: "check the disk",
      throttleBy: message,
    }),
  },
  corrupt_rows_repaired: {
    count: ({ corruptRows }, { rows: repaired }) => corruptRows.inc({ result: "repaired" }, repaired),
    log: ({ peerId, rows }) => ({
      level: "warn",
      message: `replaced ${counted(rows, "corrupt row")} by the copies of ${nodeName(peerId)}`,
      throttleBy: peerId,
    }),
  },
  corrupt_rows_repair_failed: {
    count: ({ corruptRows }) => corruptRows.inc({ result: "no_response" }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `could not get good copies of corrupt rows from ${nodeName(peerId)}: ${reason}; will retry`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  corrupt_row_lost: {
    count: ({ corruptRows }) => corruptRows.inc({ result: "lost" }),
    log: ({ partition, isOwner }) =>
      isOwner
        ? {
            level: "error",
            message: `no owner has a good copy of a corrupt row in partition ${partition}`,
            advice: "restore a backup of one of the owners, or delete the key",
            throttleBy: String(partition),
          }
        : {
            level: "warn",
            message: `a misplaced copy in partition ${partition} is corrupt; the owners have their own copies`,
            throttleBy: String(partition),
          },
  },
};

export function antiEntropyMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    exchanges: counter("dynamokv_anti_entropy_exchanges_total", "exchanges that this node began", "outcome"),
    durations: histogram(registry, {
      name: "dynamokv_anti_entropy_exchange_duration_seconds",
      help: "from the first question of an exchange to its end, with a pause of one second",
    }),
    records: counter(
      "dynamokv_anti_entropy_records_total",
      "records pulled and pushed by exchanges that this node began",
      "direction",
    ),
    bytes: counter(
      "dynamokv_anti_entropy_bytes_total",
      "bytes sent and received by exchanges that this node began",
      "direction",
    ),
    questions: counter(
      "dynamokv_anti_entropy_served_total",
      "questions in exchanges that peers began",
      "question",
      "answer",
    ),
    served: counter("dynamokv_anti_entropy_served_bytes_total", "bytes of the answers to questions of peers"),
    rows: counter(
      "dynamokv_anti_entropy_scrub_rows_total",
      "rows that the scrub has read; it reads all in DYNAMOKV_SCRUB_INTERVAL_MS",
    ),
    failures: counter(
      "dynamokv_anti_entropy_scrub_failures_total",
      "steps of the scrub that failed because of the disk",
    ),
    corruptRows: counter(
      "dynamokv_anti_entropy_corrupt_rows_total",
      "corrupt rows; above 0, suspect the disk",
      "result",
    ),
    leaves: counter(
      "dynamokv_anti_entropy_leaves_rebuilt_total",
      "wrong hashes in the tree that were computed again; above 0, suspect the disk",
    ),
  };
}

const WHY_LOST = {
  missing: "hints.db was missing or had a corrupt identity row",
  replaced: "hints.db is not the file that data.db knows",
  rolled_back: "hints.db lacks commits that it had: an old copy, or a disk that lost synced data",
} as const;

/** Hinted handoff events, on both the node that stores and sends hints and the owner that receives them. */
export const handoffEvents: EventTable<HandoffEvent, ReturnType<typeof handoffMetrics>> = {
  hints_sent: {
    count: ({ hints, batches }, { fates, durationMs }) => {
      for (const fate of fates) hints.inc({ outcome: fate });
      batches.observe(durationMs / 1_000);
    },
  },
  orphaned_hints_sent: {
    count: ({ orphans, batches }, { fates, durationMs }) => {
      for (const fate of fates) orphans.inc({ outcome: fate });
      batches.observe(durationMs / 1_000);
    },
  },
  orphaned_hints_delivered: {
    count: ({ rounds }) => rounds.inc({ outcome: "completed" }),
    log: ({ peerId, delivered }) => ({
      level: "info",
      message: `${nodeName(peerId)} is not in the ring; the current owners now have its ${counted(delivered, "hint")}`,
      throttleBy: peerId,
    }),
  },
  orphaned_hints_pending: {
    count: ({ rounds }) => rounds.inc({ outcome: "interrupted" }),
    log: ({ peerId, waitingFor }) => ({
      level: "warn",
      message: `hints for ${nodeName(peerId)} wait for ${waitingFor.map(nodeName).join(", ")}`,
      advice:
        "all current owners must have these hints, and all that a ring change adds: start those nodes, or check their disks",
      throttleBy: peerId,
    }),
  },
  handoff_completed: {
    count: ({ rounds }) => rounds.inc({ outcome: "completed" }),
    log: ({ peerId, delivered }) => ({
      level: "info",
      message: `delivered ${counted(delivered, "missed write")} to ${nodeName(peerId)}`,
      throttleBy: peerId,
    }),
  },
  handoff_interrupted: {
    count: ({ rounds }) => rounds.inc({ outcome: "interrupted" }),
    log: ({ peerId, delivered }) => ({
      level: "warn",
      message: `delivered ${counted(delivered, "missed write")} to ${nodeName(peerId)}, then it or a disk failed; will retry`,
      throttleBy: peerId,
    }),
  },
  hints_rejected: {
    count: ({ refused }, { count }) => refused.inc(count),
    log: ({ count, hintBytes }) => ({
      level: "error",
      message: `refused ${counted(count, "hint")}: hints.db has reached its limit with ${hintBytes} bytes`,
      advice:
        "start the absent nodes again; replace a node whose disk is lost (docs/how-to/operate-in-kubernetes.md, Hosts); or raise max-hint-bytes",
      throttleBy: "",
    }),
  },
  hint_received: { count: ({ received }, { peerId }) => received.inc({ peer: peerId }) },
  // Already counted as a hint with the result "record_lost".
  hint_marker_dropped: {
    log: ({ peerId }) => ({
      level: "error",
      message: `lost a write that ${nodeName(peerId)} missed; anti-entropy will copy it from another owner`,
      advice: "check the disk",
      throttleBy: peerId,
    }),
  },
  hint_lost: {
    count: ({ lost }) => lost.inc(),
    log: ({ peerId, partition }) => ({
      level: "error",
      message: `removed a corrupt hint for ${peerId === "unknown" ? "an unknown node" : nodeName(peerId)}; the owners of partition ${partition} compare their copies now`,
      advice: "check the disk; a write is lost only if no other node has it",
      throttleBy: peerId,
    }),
  },
  hints_database_lost: {
    count: ({ databasesLost }, { reason }) => databasesLost.inc({ reason }),
    log: ({ reason }) => ({
      level: "error",
      message: `lost all hints for other nodes: ${WHY_LOST[reason]}; all members compare their copies now`,
      advice: "check the disk; if you have the right hints.db, stop the node and put the file back",
    }),
  },
};

export function handoffMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    hints: counter("dynamokv_handoff_hints_total", "hints sent to their owner", "outcome"),
    orphans: counter(
      "dynamokv_handoff_orphans_total",
      "hints for former members, sent to the current owners",
      "outcome",
    ),
    batches: histogram(registry, {
      name: "dynamokv_handoff_batch_duration_seconds",
      help: "time to read, send and remove a batch of at most 128 hints",
    }),
    rounds: counter(
      "dynamokv_handoff_rounds_total",
      "deliveries to one owner: completed, or interrupted by the owner's silence or a disk",
      "outcome",
    ),
    refused: counter("dynamokv_handoff_hints_rejected_total", "hints refused because hints.db was full"),
    received: counter("dynamokv_handoff_received_total", "hints that this node received and stored", "peer"),
    lost: counter(
      "dynamokv_handoff_hints_lost_total",
      "corrupt hints that were removed, counted once for each owner",
    ),
    databasesLost: counter(
      "dynamokv_handoff_databases_lost_total",
      "starts that found hints.db lost",
      "reason",
    ),
  };
}

/** Tombstone GC rounds initiated by this node, and the local rows that any round purged or pruned. */
export const sealEvents: EventTable<SealEvent, ReturnType<typeof sealMetrics>> = {
  tombstone_gc_round_finished: {
    count: ({ rounds }, { outcome }) => rounds.inc({ outcome }),
    log: ({ outcome, peerId, sealed }) => {
      if (outcome !== "sealed")
        return {
          event: "tombstone_gc_skipped",
          level: "info",
          message: `tombstones are kept for now: ${WHY_NOT[outcome](peerId === "" ? "a node" : nodeName(peerId))}`,
          throttleBy: `${outcome} ${peerId}`,
        };
      if (sealed === 0) return undefined;
      return {
        event: "tombstone_gc_completed",
        level: "info",
        message: `all nodes agreed to remove tombstones and idle vector entries of ${counted(sealed, "key")}`,
      };
    },
  },
  tombstones_purged: {
    count: ({ rows }, { dropped, pruned }) => {
      rows.inc({ result: "dropped" }, dropped);
      rows.inc({ result: "pruned" }, pruned);
    },
  },
};

export function sealMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    rounds: counter("dynamokv_tombstone_gc_rounds_total", "seal rounds that this node began", "outcome"),
    rows: counter("dynamokv_tombstone_gc_rows_total", "rows of this node that seal rounds changed", "result"),
  };
}

const WHY_NOT: Readonly<Record<Exclude<SealResult, "sealed">, (node: string) => string>> = {
  changing: () => "the ring is changing",
  silent: (node) => `${node} does not answer`,
  declined: (node) => `${node} cannot take part`,
  ring_mismatch: (node) => `${node} has another ring`,
  recovering: (node) => `${node} is recovering lost data`,
  malformed: (node) => `the answer of ${node} cannot be read`,
  unsteady: (node) => `${node} was blocked or restarted`,
};

/** Data movement caused by ring changes: incoming transfers, and the handoff of misplaced rows afterwards. */
export const transferEvents: EventTable<TransferEvent, ReturnType<typeof transferMetrics>> = {
  partitions_transferred: {
    count: ({ exchanges, partitions, records, bytes }, event) => {
      exchanges.inc({ outcome: event.outcome });
      partitions.inc(event.equal);
      records.inc({ direction: "pulled" }, event.recordsPulled);
      records.inc({ direction: "pushed" }, event.recordsPushed);
      bytes.inc({ direction: "sent" }, event.bytesSent);
      bytes.inc({ direction: "received" }, event.bytesReceived);
    },
    log: ({ peerId, outcome, reason, partitions, equal, recordsPulled }) =>
      outcome === "failed" || outcome === "postponed"
        ? {
            event: "transfer_incomplete",
            level: outcome === "failed" ? "warn" : "info",
            message: `could not get all copies from ${nodeName(peerId)}: ${reason}; will retry, also with others`,
            throttleBy: `${peerId} ${reason}`,
          }
        : {
            level: "info",
            message: `got ${counted(recordsPulled, "record")} from ${nodeName(peerId)}; ${equal} of ${partitions} partitions are complete`,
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
          message: `this node keeps copies of ${counted(partitions, "partition")} for ${waitingFor.map(nodeName).join(", ")}`,
          advice: "start these nodes: the copies stay here until all owners have them",
          throttleBy: waitingFor.join(),
        };
      if (rowsDropped === 0) return undefined;
      return {
        level: "info",
        message: `gave ${counted(rowsDropped, "misplaced row")} to the owners and removed them here`,
        throttleBy: "",
      };
    },
  },
  misplaced_handoff_failed: {
    count: ({ notTaken }) => notTaken.inc(),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `${nodeName(peerId)} did not take misplaced rows: ${reason}; will retry`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  // The size of the quarantined data appears in a gauge after the node restarts.
  data_abandoned: {
    log: ({ keys }) => ({
      level: "error",
      message: `this node left the ring and was away for too long; it moves its copies of ${counted(keys, "key")} aside`,
      advice: "nothing to do: the copies may contain deleted keys; the node starts again empty and can join",
    }),
  },
};

export function transferMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    exchanges: counter(
      "dynamokv_transfer_exchanges_total",
      "exchanges that this node began to get its copies in a ring change",
      "outcome",
    ),
    partitions: counter(
      "dynamokv_transfer_partitions_total",
      "partitions found equal with a previous owner in a ring change; each owner counts",
    ),
    records: counter(
      "dynamokv_transfer_records_total",
      "records pulled and pushed to move copies in a ring change",
      "direction",
    ),
    bytes: counter(
      "dynamokv_transfer_bytes_total",
      "bytes sent and received to move copies in a ring change",
      "direction",
    ),
    dropped: counter(
      "dynamokv_misplaced_rows_dropped_total",
      "misplaced rows that were removed, because all owners have them",
    ),
    notTaken: counter(
      "dynamokv_misplaced_handoff_failures_total",
      "times that an owner did not take misplaced rows; the log says why",
    ),
  };
}
