import type { Registry } from "prom-client";
import { countersIn } from "../../common/metrics.ts";
import { nodeName } from "../core/node-id.ts";
import type { MembershipEvent, RingEvent } from "../core/ports/events.ts";
import type { EventTable } from "./event-table.ts";

/** Metrics and log lines for membership and ring events. */


/** Events between nodes: RPC timeouts, rejected messages, gossip and peer status changes. */
export const membershipEvents: EventTable<MembershipEvent, ReturnType<typeof membershipMetrics>> = {
  peer_up: {
    count: ({ beliefs }, { peerId, reason }) => beliefs.inc({ peer: peerId, reason }),
    log: ({ peerId, reason, before, previousStateMs }) => ({
      level: "info",
      message:
        before === "never_connected"
          ? `${nodeName(peerId)} is up`
          : `${nodeName(peerId)} is up again after ${Math.round(previousStateMs / 1_000)} s`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  peer_slow: {
    count: ({ beliefs }, { peerId, reason }) => beliefs.inc({ peer: peerId, reason }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `${nodeName(peerId)} answers late and is asked last`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  peer_down: {
    count: ({ beliefs }, { peerId, reason }) => beliefs.inc({ peer: peerId, reason }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `${nodeName(peerId)} is down: ${WHY_DOWN[reason] ?? reason}`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  node_stalled: {
    count: ({ stalls }) => stalls.inc(),
    log: ({ durationMs }) => ({
      level: "warn",
      message: `this process was blocked for ${Math.round(durationMs)} ms`,
      advice: "check its CPU limit, and whether the machine swaps or was suspended",
      throttleBy: "",
    }),
  },
  clock_skew_detected: {
    log: ({ offsetMs }) => ({
      level: "warn",
      message:
        `this node's clock is ${Math.round(Math.abs(offsetMs) / 1_000)} s ` +
        `${offsetMs > 0 ? "ahead of" : "behind"} the median of the members`,
      advice: "check its time service (NTP); the cluster goes by the median",
      throttleBy: "",
    }),
  },
  peer_call_timed_out: {
    count: ({ timeouts }, { peerId }) => timeouts.inc({ peer: peerId }),
    log: ({ peerId }) => ({
      level: "warn",
      message: `${nodeName(peerId)} did not answer a call in time`,
      throttleBy: peerId,
    }),
  },
  peer_message_rejected: {
    count: ({ refused }, { peerId }) => refused.inc({ peer: peerId }),
    log: ({ peerId, reason }) => ({
      level: "warn",
      message: `this node refused a message of ${nodeName(peerId)}: ${reason}`,
      throttleBy: `${peerId} ${reason}`,
    }),
  },
  gossip_finished: { count: ({ gossip }, { outcome }) => gossip.inc({ outcome }) },
};

export function membershipMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    beliefs: counter(
      "dynamokv_peer_state_changes_total",
      "changes of what this node believes of a member",
      "peer",
      "reason",
    ),
    stalls: counter(
      "dynamokv_node_stalls_total",
      "times that this node's event loop was blocked for 500 ms or more",
    ),
    timeouts: counter("dynamokv_peer_call_timeouts_total", "calls that were not answered in time", "peer"),
    refused: counter(
      "dynamokv_peer_messages_rejected_total",
      "messages that could not be read or were not allowed",
      "peer",
    ),
    gossip: counter(
      "dynamokv_gossip_rounds_total",
      "gossip rounds that this node began, one each second",
      "outcome",
    ),
  };
}

const WHY_DOWN: Readonly<Record<string, string>> = {
  disconnected: "its connection closed",
  silent: "it was asked and sends nothing",
  deaf: "it sends messages but answers nothing",
};

/** Ring installations and this node's proposals. The progress of a change is exposed by gauges. */
export const ringEvents: EventTable<RingEvent, ReturnType<typeof ringMetrics>> = {
  ring_installed: {
    log: ({ epoch, members }) => ({
      level: "info",
      message: `this node now serves epoch ${epoch} of the ring, with ${members} members`,
    }),
  },
  ring_conflict: {
    count: ({ conflicts }) => conflicts.inc(),
    log: ({ epoch, peerId }) => ({
      level: "error",
      message: `${nodeName(peerId)} has another ring with the same epoch ${epoch}`,
      advice: "do not remove data: find out with `dynamokv ring` on both nodes which ring the cluster serves",
      throttleBy: peerId,
    }),
  },
  epoch_proposed: {
    log: ({ step, changeId, epoch }) => ({
      level: "debug",
      message: `this node proposes epoch ${epoch}: ${changeName(step, changeId)}`,
    }),
  },
  epoch_proposal_finished: {
    count: ({ proposals, ballots }, { step, outcome, ballots: begun }) => {
      proposals.inc({ step, outcome });
      ballots.inc(begun);
    },
    log: ({ step, changeId, epoch, outcome, message }) => {
      const what = changeName(step, changeId);
      if (outcome === "decided") return { level: "info", message: `epoch ${epoch} is decided: ${what}` };
      if (outcome === "overtaken")
        return { level: "info", message: `another ring was decided as epoch ${epoch}, not this: ${what}` };
      return {
        level: "warn",
        message: `${what}: ${message}`,
        throttleBy: `${step} ${changeId} ${outcome}`,
      };
    },
  },
  ring_change_waiting: {
    log: ({ changeId, moved, total, partition, peerId, has, needs }) => ({
      level: "info",
      message:
        peerId === ""
          ? `ring change ${changeId} waits: ${has} of ${needs} owners of partition ${partition} serve this epoch`
          : `ring change ${changeId} waits for ${nodeName(peerId)}: ${moved} of ${total} copies moved`,
      advice:
        peerId === ""
          ? "check that its previous owners run and reach each other"
          : `check that the previous owners of partition ${partition} run and reach ${nodeName(peerId)}`,
      throttleBy: changeId,
    }),
  },
};

export function ringMetrics(registry: Registry) {
  const counter = countersIn(registry);
  return {
    proposals: counter(
      "dynamokv_ring_proposals_total",
      "next epochs that this node proposed",
      "step",
      "outcome",
    ),
    ballots: counter(
      "dynamokv_ring_ballots_total",
      "ballots that this node began for its proposals of an epoch",
    ),
    conflicts: counter("dynamokv_ring_conflicts_total", "peers that have another ring with the same epoch"),
  };
}

/** Some steps are not part of a ring change and have no change ID. */
function changeName(step: string, changeId: string): string {
  return changeId === "" ? step : `${step} of ring change ${changeId}`;
}
