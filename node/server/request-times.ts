import type { NodeId } from "../core/node-id.ts";
import type { RequestOutcome } from "../core/requests/admission.ts";
import type { TracedCall } from "../core/rpc/rpc.ts";
import type { Delays } from "./delays.ts";

/**
 * Where a finished request has spent its time, in milliseconds. The disk and the peers work in parallel, so the parts
 * do not add up. A stall of this node counts only as such, because the others may have been done long before its end.
 */
export interface RequestTimes {
  readonly queuedMs: number;
  /** It includes the stall before the request was read. */
  readonly stalledMs: number;
  readonly diskMs: number;
  /** For how long a call to each peer was pending. */
  readonly peerMs: ReadonlyMap<NodeId, number>;
  /** The peers that have not answered, although they had much of the request's time to do so. */
  readonly unresponsive: readonly NodeId[];
  /** Undefined if no part is large enough to explain the duration. */
  readonly largest: Part | undefined;
}

export interface Part {
  /** The time of a "coordinator", to which the request was forwarded, includes that of its own replicas. */
  readonly cause: "queue" | "stall" | "disk" | "replica" | "coordinator";
  readonly node: NodeId;
  readonly ms: number;
}

/** A smaller share of the duration is no reason to blame a node. */
const MIN_SHARE = 1 / 3;

interface Circumstances {
  readonly self: NodeId;
  readonly isWrite: boolean;
  /** See `Delays.stalledBeforeMs`. */
  readonly stalledBeforeMs: number;
  readonly delays: Delays;
}

export function explainTime(
  { arrivedMs, queuedMs: waitedMs, durationMs, trace }: RequestOutcome,
  { self, isWrite, stalledBeforeMs, delays }: Circumstances,
): RequestTimes {
  const [startedMs, endedMs] = [arrivedMs + waitedMs, arrivedMs + durationMs];
  const execution = { fromMs: startedMs, toMs: endedMs };
  const queuedMs = delays.runningMs({ fromMs: arrivedMs, toMs: startedMs });
  const stalledMs = stalledBeforeMs + durationMs - queuedMs - delays.runningMs(execution);
  const diskMs = Math.max(delays.diskMs("read", execution), isWrite ? delays.diskMs("write", execution) : 0);
  const callsByPeer = Map.groupBy(trace?.calls ?? [], ({ peer }) => peer);
  const peerMs = new Map([...callsByPeer].map(([peer, calls]) => [peer, pendingMs(calls, endedMs, delays)]));
  const parts: Part[] = [
    { cause: "stall", node: self, ms: stalledMs },
    { cause: "queue", node: self, ms: queuedMs },
    { cause: "disk", node: self, ms: diskMs },
    ...[...peerMs].map(([node, ms]): Part => ({
      cause: node === trace?.coordinator ? "coordinator" : "replica",
      node,
      ms,
    })),
  ];
  const largest = parts.reduce((found, part) => (part.ms > found.ms ? part : found));
  const minMs = MIN_SHARE * (stalledBeforeMs + durationMs);
  const unresponsive = [...callsByPeer]
    .filter(
      ([peer, calls]) => peerMs.get(peer)! > minMs && calls.some((call) => call.answeredMs === undefined),
    )
    .map(([peer]) => peer);
  return {
    queuedMs,
    stalledMs,
    diskMs,
    peerMs,
    unresponsive,
    largest: largest.ms > minMs ? largest : undefined,
  };
}

/** The calls are in the order in which they were sent, and can overlap. */
function pendingMs(calls: readonly TracedCall[], endedMs: number, delays: Delays): number {
  let [totalMs, untilMs] = [0, -Infinity];
  for (const { sentMs, answeredMs = endedMs } of calls) {
    totalMs += delays.runningMs({ fromMs: Math.max(sentMs, untilMs), toMs: answeredMs });
    untilMs = Math.max(untilMs, answeredMs);
  }
  return totalMs;
}
