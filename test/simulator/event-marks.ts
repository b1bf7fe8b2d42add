import type { NodeId } from "../../node/core/node-id.ts";
import type { CoreEvent } from "../../node/core/ports/events.ts";
import { KIND } from "../../node/core/rpc/messages.ts";
import { isMarker } from "../../node/core/storage/rows.ts";
import type { CoverageMarks, Mark } from "./coverage-marks.ts";
import type { Scenario } from "./scenario.ts";
import type { Changes } from "./world/simulated-disk.ts";
import type { SimulatedHost } from "./world/simulated-host.ts";

/** Derives coverage marks from node events, hint commits and crashes. */


/** Hits the marks that correspond to a node event. */
export function markEvent(event: CoreEvent, marks: CoverageMarks, scenario: Scenario): void {
  // TypeScript cannot infer that the handler for a kind accepts events of that kind.
  const situations = SITUATIONS[event.kind] as ((event: CoreEvent, scenario: Scenario) => Told) | undefined;
  const told = situations?.(event, scenario);
  if (typeof told === "string") marks.hit(told);
  else if (Array.isArray(told)) for (const mark of told) if (mark !== false) marks.hit(mark);
}

type Told = Mark | false | readonly (Mark | false)[];
type Situations = {
  readonly [Kind in CoreEvent["kind"]]?: (
    event: Extract<CoreEvent, { kind: Kind }>,
    scenario: Scenario,
  ) => Told;
};

const SITUATIONS: Situations = {
  fallback_used: () => "stand-in used",
  hedge_sent: ({ operation }) => (operation === "put" ? "hedged put" : "hedged get"),
  request_forwarded: () => "request forwarded",
  request_failed_over: () => "silent node's request handed on",
  write_missed: ({ outcome }) =>
    outcome === "marked"
      ? "owner remembered that missed a put"
      : outcome === "failed" && "owner missed a put and was not remembered",
  scan_record_reread: () => "listed record read again",
  read_repaired: ({ ok }) => ok && "read repaired",
  hints_sent: ({ fates }) => [
    fates.includes("delivered") && "hint delivered",
    fates.includes("failed") && "hint not acknowledged",
  ],
  hints_rejected: () => "hint refused by limit",
  handoff_interrupted: () => "handoff interrupted",
  handoff_completed: ({ delivered }, { settings }) =>
    delivered > settings.handoffBatchRows && "handoff in several batches",
  hint_marker_dropped: () => "marker without its record dropped",
  peer_down: ({ reason }) => {
    if (reason === "disconnected") return "peer disconnected";
    return reason === "silent"
      ? "peer believed down for its silence"
      : "peer believed down for leaving all unanswered";
  },
  peer_up: ({ before }) => [
    (before === "silent" || before === "deaf") && "convicted peer acquitted",
    before === "late" && "slow peer is prompt again",
  ],
  peer_slow: () => "peer believed slow",
  node_stalled: () => "node noticed its own stall",
  gossip_finished: ({ outcome }) => outcome === "exchanged" && "gossip exchanged",
  stale_data_detected: () => "obsolete copies found",
  gc_clock_conflict: () => "GC clocks in conflict",
  recovery_finished: () => "loss recovered from",
  row_corrupt: () => "rotten row found",
  rows_expired: () => "expired rows removed",
  batch_committed: ({ writes }) => writes > 1 && "two writes in one commit",
  anti_entropy_exchange_finished: ({ outcome, recordsPulled, recordsPushed }) => [
    recordsPulled > 0 && "anti-entropy pulled a record",
    recordsPushed > 0 && "anti-entropy pushed a record",
    outcome === "equal" && "anti-entropy found all equal",
    outcome === "failed" && "anti-entropy failed",
    outcome === "postponed" && "anti-entropy postponed",
  ],
  scrub_batch_finished: ({ corrupt, leavesRebuilt }) => [
    corrupt > 0 && "scrub found a rotten row",
    leavesRebuilt > 0 && "scrub rebuilt a leaf",
  ],
  hints_database_lost: () => "loss of hints found",
  tree_roots_rebuilt: () => "wrong root found by an exchange",
  corrupt_rows_repaired: () => "rotten row fetched from a co-owner",
  corrupt_rows_repair_failed: () => "rotten row that a co-owner could not give",
  corrupt_row_lost: () => "rotten row lost for good",
  scrub_failed: () => "scrub read failed",
  hint_lost: () => "rotten hint struck off",
  tombstone_gc_round_finished: ({ outcome, sealed }) => [
    outcome === "sealed" && sealed > 0 && "tombstones sealed",
    outcome !== "sealed" && "seal round given up",
  ],
  stale_epoch_rejected: () => "plan refused by the fence",
  stale_ring_retried: () => "request planned anew",
  misplaced_handoff_completed: ({ rowsDropped }) => rowsDropped > 0 && "misplaced copies handed over and removed",
  peer_call_timed_out: () => "peer call timed out",
};

/**
 * Hits the marks for hint markers that a hints.db commit stores or deletes. Must be called before the changes
 * are applied to the file.
 */
export function markMarkers({ disk }: SimulatedHost, changes: Changes, marks: CoverageMarks): void {
  for (const [place, row] of changes) {
    const before = disk.hints.rows.get(place);
    if (row !== undefined && isMarker(row)) marks.hit("marker stored");
    if (row === undefined && before !== undefined && isMarker(before)) marks.hit("marker removed");
  }
}

/**
 * Tracks each node's role in a membership change, so that the marks show whether every role has been killed
 * in every phase.
 */
export class ChangeDeps {
  /** When each proposer last requested votes. */
  readonly #proposedMs = new Map<NodeId, number>();

  sent({ id }: SimulatedHost, message: Uint8Array, nowMs: number): void {
    if (message[0] === KIND["ring.vote"]) this.#proposedMs.set(id, nowMs);
  }

  /** Returns the marks to hit if this running node is killed now. */
  of({ id, node }: SimulatedHost, nowMs: number): readonly Mark[] {
    const ring = node?.ring.current();
    if (ring === undefined) return [];
    const phase = ring.change?.phase ?? "settled";
    const state = ring.members.find((member) => member.id === id)?.state;
    const marks: Mark[] = [];
    if (nowMs - (this.#proposedMs.get(id) ?? -Infinity) < BALLOT_MS) marks.push(PROPOSER_KILLED[phase]);
    if (phase === "settled" || state === undefined) return marks;
    return [...marks, (state === "joining" ? JOINING_KILLED : SOURCE_KILLED)[phase]];
  }
}

/** The time from a vote request to the decision. */
const BALLOT_MS = 200;

const PROPOSER_KILLED = {
  settled: "proposer of a begin killed",
  transfer: "proposer of a flip or cancel killed",
  flipped: "proposer of an end killed",
} as const;
const JOINING_KILLED = {
  transfer: "joining node killed in transfer",
  flipped: "joining node killed after the flip",
} as const;
const SOURCE_KILLED = {
  transfer: "source killed in transfer",
  flipped: "source killed after the flip",
} as const;
