import type { Registry } from "prom-client";
import { nodeName } from "../core/node-id.ts";
import type { HandoffEvent } from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";
import { HotHistogram } from "./histogram.ts";
import { counted } from "./log.ts";
import { talliesIn } from "./tally.ts";

const WHY_LOST = {
  missing: "hints.db was missing or had a corrupt identity row",
  replaced: "hints.db is not the file that data.db knows",
  rolled_back: "hints.db lacks commits that it had: an old copy, or a disk that lost synced data",
} as const;

/** Hints on both sides: the node that keeps and sends them, and the owner that gets them. */
export const handoffEvents: EventTable<HandoffEvent, ReturnType<typeof handoffMetrics>> = {
  hints_sent: {
    count: ({ hints, batches }, { fates, durationMs }) => {
      for (const fate of fates) hints.add(fate);
      batches.observe(durationMs / 1_000);
    },
  },
  orphans_sent: {
    count: ({ orphans, batches }, { fates, durationMs }) => {
      for (const fate of fates) orphans.add(fate);
      batches.observe(durationMs / 1_000);
    },
  },
  orphans_handed_over: {
    count: ({ rounds }) => rounds.add("completed"),
    log: ({ peerId, delivered }) => ({
      level: "info",
      message: `${nodeName(peerId)} is not in the ring; the current owners now have its ${counted(delivered, "hint")}`,
      throttleBy: peerId,
    }),
  },
  orphans_waiting: {
    count: ({ rounds }) => rounds.add("interrupted"),
    log: ({ peerId, waitsFor }) => ({
      level: "warn",
      message: `hints for ${nodeName(peerId)} wait for ${waitsFor.map(nodeName).join(", ")}`,
      advice:
        "all current owners must have these hints, and all that a ring change adds: start those nodes, or check their disks",
      throttleBy: peerId,
    }),
  },
  handoff_completed: {
    count: ({ rounds }) => rounds.add("completed"),
    log: ({ peerId, delivered }) => ({
      level: "info",
      message: `delivered ${counted(delivered, "missed write")} to ${nodeName(peerId)}`,
      throttleBy: peerId,
    }),
  },
  handoff_interrupted: {
    count: ({ rounds }) => rounds.add("interrupted"),
    log: ({ peerId, delivered }) => ({
      level: "warn",
      message: `delivered ${counted(delivered, "missed write")} to ${nodeName(peerId)}, then it or a disk failed; will retry`,
      throttleBy: peerId,
    }),
  },
  hints_refused: {
    count: ({ refused }, { count }) => refused.increase(count),
    log: ({ count, hintBytes }) => ({
      level: "error",
      message: `refused ${counted(count, "hint")}: hints.db has reached its limit with ${hintBytes} bytes`,
      advice:
        "start the absent nodes again; replace a node whose disk is lost (docs/how-to/operate-in-kubernetes.md, Hosts); or raise hint-bytes-max",
      throttleBy: "",
    }),
  },
  hint_received: { count: ({ received }, { peerId }) => received.add(peerId) },
  // Metrics have it as a hint whose outcome is "record_lost".
  marker_dropped: {
    log: ({ peerId }) => ({
      level: "error",
      message: `lost a write that ${nodeName(peerId)} missed; anti-entropy will copy it from another owner`,
      advice: "check the disk",
      throttleBy: peerId,
    }),
  },
  hint_lost: {
    count: ({ lost }) => lost.add(),
    log: ({ peerId, partition }) => ({
      level: "error",
      message: `removed a corrupt hint for ${peerId === "unknown" ? "an unknown node" : nodeName(peerId)}; the owners of partition ${partition} compare their copies now`,
      advice: "check the disk; a write is lost only if no other node has it",
      throttleBy: peerId,
    }),
  },
  hints_database_lost: {
    count: ({ databasesLost }, { reason }) => databasesLost.add(reason),
    log: ({ reason }) => ({
      level: "error",
      message: `lost all hints for other nodes: ${WHY_LOST[reason]}; all members compare their copies now`,
      advice: "check the disk; if you have the right hints.db, stop the node and put the file back",
    }),
  },
};

export function handoffMetrics(registry: Registry) {
  const tally = talliesIn(registry);
  return {
    hints: tally("dynamokv_handoff_hints_total", "hints sent to their owner", "outcome"),
    orphans: tally(
      "dynamokv_handoff_orphans_total",
      "hints for former members, sent to the current owners",
      "outcome",
    ),
    batches: new HotHistogram(registry, {
      name: "dynamokv_handoff_batch_duration_seconds",
      help: "time to read, send and remove a batch of at most 128 hints",
    }),
    rounds: tally(
      "dynamokv_handoff_rounds_total",
      "deliveries to one owner: completed, or interrupted by the owner's silence or a disk",
      "outcome",
    ),
    refused: tally("dynamokv_handoff_hints_refused_total", "hints refused because hints.db was full"),
    received: tally("dynamokv_handoff_received_total", "hints that this node received and stored", "peer"),
    lost: tally(
      "dynamokv_handoff_hints_lost_total",
      "corrupt hints that were removed, counted once for each owner",
    ),
    databasesLost: tally(
      "dynamokv_handoff_databases_lost_total",
      "starts that found hints.db lost",
      "reason",
    ),
  };
}
