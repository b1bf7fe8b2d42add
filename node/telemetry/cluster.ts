import type { Registry } from "prom-client";
import { counterFactory } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type { MembershipEvent, RingEvent } from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for membership and ring events. */

/** Events between nodes: RPC timeouts, rejected messages, gossip and peer status changes. */
export const membershipEvents: EventTable<MembershipEvent, ReturnType<typeof membershipMetrics>> = {
  peer_up: {
    count: ({ stateChanges }, { peerId, reason }) => stateChanges.inc({ peer: peerId, reason }),
    log: ({ peerId, reason, previousReason, previousStateMs }) => ({
      level: "info",
      message:
        previousReason === "never_connected"
          ? `${nodeName(peerId)} is up`
          : `${nodeName(peerId)} is up again after ${Math.round(previousStateMs / 1_000)} s`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  peer_slow: {
    count: ({ stateChanges }, { peerId, reason }) => stateChanges.inc({ peer: peerId, reason }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `${nodeName(peerId)} is slow and will be tried last`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  peer_down: {
    count: ({ stateChanges }, { peerId, reason }) => stateChanges.inc({ peer: peerId, reason }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `${nodeName(peerId)} is down: ${DOWN_REASONS[reason] ?? reason}`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  node_stalled: {
    count: ({ stalls }) => stalls.inc(),
    log: ({ durationMs }) => ({
      level: "warn",
      message: `the event loop stalled for ${Math.round(durationMs)} ms`,
      action: "check the CPU limit, and whether the machine is swapping or was suspended",
      throttleBy: "",
    }),
  },
  clock_skew_detected: {
    log: ({ offsetMs }) => ({
      level: "warn",
      message:
        `this node's clock is ${Math.round(Math.abs(offsetMs) / 1_000)} s ` +
        `${offsetMs > 0 ? "ahead of" : "behind"} the cluster median`,
      action: "check its time synchronization (NTP); the cluster uses the median of the members' clocks",
      throttleBy: "",
    }),
  },
  peer_call_timed_out: {
    count: ({ timeouts }, { peerId }) => timeouts.inc({ peer: peerId }),
    log: ({ peerId }) => ({
      level: "warn",
      message: `a request to ${nodeName(peerId)} timed out`,
      throttleBy: peerId,
    }),
  },
  peer_message_rejected: {
    count: ({ rejected }, { peerId }) => rejected.inc({ peer: peerId }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `rejected a message from ${nodeName(peerId)}: ${reason}`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  gossip_finished: { count: ({ gossip }, { result }) => gossip.inc({ result }) },
};

export function membershipMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  return {
    stateChanges: counter(
      "dynamokv_peer_state_changes_total",
      "changes of a member's status in this node's failure detector",
      "peer",
      "reason",
    ),
    stalls: counter("dynamokv_node_stalls_total", "event loop stalls of 500 ms or more"),
    timeouts: counter("dynamokv_peer_call_timeouts_total", "requests to this peer that timed out", "peer"),
    rejected: counter(
      "dynamokv_peer_messages_rejected_total",
      "messages from this peer that were malformed or not allowed",
      "peer",
    ),
    gossip: counter(
      "dynamokv_gossip_rounds_total",
      "gossip rounds initiated by this node, one per second",
      "result",
    ),
  };
}

const DOWN_REASONS: Readonly<Record<string, string>> = {
  disconnected: "its connection closed",
  timeout: "it is unresponsive",
  one_way_link: "it sends messages but does not respond to requests",
};

/** Ring installations and this node's proposals. The progress of a change is exposed by gauges. */
export const ringEvents: EventTable<RingEvent, ReturnType<typeof ringMetrics>> = {
  ring_installed: {
    log: ({ epoch, members }) => ({
      level: "info",
      message: `installed ring epoch ${epoch} with ${members} members`,
    }),
  },
  ring_conflict: {
    count: ({ conflicts }) => conflicts.inc(),
    log: ({ epoch, peerId }) => ({
      level: "error",
      message: `${nodeName(peerId)} has a different ring for epoch ${epoch}`,
      action:
        "do not delete any data; run `dynamokv ring` on both nodes to find out which ring the cluster " +
        "is using",
      throttleBy: peerId,
    }),
  },
  epoch_proposed: {
    log: ({ step, changeId, epoch }) => ({
      level: "debug",
      message: `proposing epoch ${epoch}: ${describeStep(step, changeId)}`,
    }),
  },
  epoch_proposal_finished: {
    count: ({ proposals, ballots }, { step, result, ballots: ballotCount }) => {
      proposals.inc({ step, result });
      ballots.inc(ballotCount);
    },
    log: ({ step, changeId, epoch, result, message }) => {
      const proposal = describeStep(step, changeId);
      if (result === "decided") return { level: "info", message: `epoch ${epoch} decided: ${proposal}` };
      if (result === "concurrent_change")
        return { level: "info", message: `a concurrent proposal won epoch ${epoch} over ${proposal}` };
      return {
        level: "warn",
        message: `${proposal}: ${message}`,
        throttleBy: `${step} ${changeId} ${result}`,
      };
    },
  },
  ring_change_waiting: {
    log: ({ changeId, moved, total, partition, peerId, actual, required }) => ({
      level: "info",
      message:
        peerId === ""
          ? `ring change ${changeId} is waiting: ${actual} of ${required} required owners of partition ` +
            `${partition} have installed this epoch`
          : `ring change ${changeId} is waiting for ${nodeName(peerId)}: ${moved} of ${total} partition ` +
            "replicas transferred",
      action:
        peerId === ""
          ? "check that the partition's previous owners are running and can reach each other"
          : `check that the previous owners of partition ${partition} are running and can reach ` +
            nodeName(peerId),
      throttleBy: changeId,
    }),
  },
};

export function ringMetrics(registry: Registry) {
  const counter = counterFactory(registry);
  return {
    proposals: counter(
      "dynamokv_ring_proposals_total",
      "ring epochs proposed by this node",
      "step",
      "result",
    ),
    ballots: counter("dynamokv_ring_ballots_total", "Paxos ballots started by this node for its proposals"),
    conflicts: counter(
      "dynamokv_ring_conflicts_total",
      "times that a peer had a different ring for the same epoch",
    ),
  };
}

/** Some steps are not part of a ring change and have no change ID. */
function describeStep(step: string, changeId: string): string {
  return changeId === "" ? step : `${step} of ring change ${changeId}`;
}
