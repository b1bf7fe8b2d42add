import type { NodeId } from "../../node/core/node-id.ts";
import type { CoreEvent } from "../../node/core/ports/events.ts";
import { KIND } from "../../node/core/rpc/messages.ts";
import { isHintMarker } from "../../node/core/storage/rows.ts";
import { isLive } from "../../node/core/version/cells.ts";
import { vectorClockForRead } from "../../node/core/version/context.ts";
import { recordLimits } from "../../node/core/version/limits.ts";
import type { KeyRecord } from "../../node/core/version/record.ts";
import type { CoverageMarks, Mark } from "./coverage-marks.ts";
import type { Scenario } from "./scenario.ts";
import type { Changes } from "../support/virtual/world/simulated-disk.ts";
import type { SimulatedHost } from "../support/virtual/world/simulated-host.ts";

/** Derives coverage marks from node events, hint commits and crashes. */

/** Hits the marks that correspond to a node event. */
export function markEvent(event: CoreEvent, marks: CoverageMarks, scenario: Scenario): void {
  // TypeScript cannot infer that the handler for a kind accepts events of that kind.
  const handler = MARK_HANDLERS[event.kind] as
    ((event: CoreEvent, scenario: Scenario) => MarkHits) | undefined;
  const hits = handler?.(event, scenario);
  if (typeof hits === "string") marks.hit(hits);
  else if (Array.isArray(hits)) for (const mark of hits) if (mark !== false) marks.hit(mark);
}

type MarkHits = Mark | false | readonly (Mark | false)[];
type MarkHandlers = {
  readonly [Kind in CoreEvent["kind"]]?: (
    event: Extract<CoreEvent, { kind: Kind }>,
    scenario: Scenario,
  ) => MarkHits;
};

const MARK_HANDLERS: MarkHandlers = {
  fallback_used: () => "fallback node used",
  hedge_sent: ({ operation }) => (operation === "put" ? "hedged put" : "hedged get"),
  conditional_round_finished: ({ result }) => `conditional round ${result}`,
  request_forwarded: () => "request forwarded",
  request_failed_over: () => "forwarded request failed over",
  write_missed: ({ result }) =>
    result === "hinted" ? "missed write hinted" : result === "failed" && "missed write not hinted",
  scan_record_reread: () => "scanned record reread",
  read_repaired: ({ ok }) => ok && "read repaired",
  hints_sent: ({ results }) => [
    results.includes("delivered") && "hint delivered",
    results.includes("failed") && "hint not acknowledged",
  ],
  hints_rejected: () => "hint rejected by limit",
  handoff_interrupted: () => "handoff interrupted",
  handoff_completed: ({ delivered }, { settings }) =>
    delivered > settings.handoffBatchRows && "handoff in several batches",
  hint_marker_dropped: () => "hint marker without a record dropped",
  peer_down: ({ reason }) => {
    if (reason === "disconnected") return "peer disconnected";
    return reason === "timeout" ? "peer marked down after a timeout" : "peer marked down for a one-way link";
  },
  peer_up: ({ previousReason }) => [
    (previousReason === "timeout" || previousReason === "one_way_link") && "peer marked up after a timeout",
    previousReason === "high_latency" && "slow peer recovered",
  ],
  peer_slow: () => "peer marked slow",
  node_stalled: () => "node detected its own stall",
  gossip_finished: ({ result }) => result === "ok" && "gossip exchanged",
  stale_data_detected: () => "stale data detected",
  gc_clock_conflict: () => "GC epoch conflict",
  recovery_finished: () => "data loss recovery finished",
  rows_prefilled: ({ rows }) => rows > 0 && "rows prefilled",
  row_corrupt: () => "corrupt row detected",
  row_undecodable: () => "undecodable row reported",
  rows_expired: () => "expired rows purged",
  batch_committed: ({ writes }) => writes > 1 && "two writes in one commit",
  anti_entropy_exchange_finished: ({ result, recordsPulled, recordsPushed }) => [
    recordsPulled > 0 && "anti-entropy pulled a record",
    recordsPushed > 0 && "anti-entropy pushed a record",
    result === "in_sync" && "anti-entropy found replicas in sync",
    result === "failed" && "anti-entropy failed",
    result === "deferred" && "anti-entropy deferred",
  ],
  scrub_batch_finished: ({ corrupt, leavesRebuilt }) => [
    corrupt > 0 && "scrub found a corrupt row",
    leavesRebuilt > 0 && "scrub rebuilt a leaf",
  ],
  hints_database_lost: () => "hint loss detected",
  tree_roots_rebuilt: () => "corrupt Merkle root detected by anti-entropy",
  corrupt_rows_repaired: () => "corrupt row repaired from a peer replica",
  corrupt_rows_repair_failed: () => "corrupt row repair failed",
  corrupt_row_lost: () => "corrupt row permanently lost",
  scrub_failed: () => "scrub read failed",
  hint_lost: () => "corrupt hint dropped",
  tombstone_gc_round_finished: ({ result, collected }) => [
    result === "completed" && collected > 0 && "tombstones purged",
    result !== "completed" && "GC round aborted",
  ],
  tombstones_purged: ({ pruned }) => pruned > 0 && "vector clock pruned",
  stale_epoch_rejected: () => "stale epoch rejected by the fence",
  stale_ring_retried: () => "request retried with a newer ring",
  misplaced_handoff_completed: ({ rowsDropped }) =>
    rowsDropped > 0 && "misplaced data handed off and deleted",
  peer_call_timed_out: () => "peer call timed out",
};

/**
 * Hits the marks for hint markers that a hints.db commit stores or deletes. Must be called before the changes
 * are applied to the file.
 */
export function markHintMarkers({ disk }: SimulatedHost, changes: Changes, marks: CoverageMarks): void {
  for (const [rowKey, row] of changes) {
    const before = disk.hints.rows.get(rowKey);
    if (row !== undefined && isHintMarker(row)) marks.hit("hint marker stored");
    if (row === undefined && before !== undefined && isHintMarker(before)) marks.hit("hint marker deleted");
  }
}

/**
 * Tracks each node's role in a membership change, so that the marks show whether every role has been killed
 * in every phase.
 */
export class ChangeRoleTracker {
  /** When each proposer last requested votes. */
  readonly #proposedMs = new Map<NodeId, number>();

  onSend({ id }: SimulatedHost, message: Uint8Array, nowMs: number): void {
    if (message[0] === KIND["ring.vote"]) this.#proposedMs.set(id, nowMs);
  }

  /** Returns the marks to hit if this running node is killed now. */
  crashMarks({ id, node }: SimulatedHost, nowMs: number): readonly Mark[] {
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
  settled: "proposer killed while starting a change",
  transfer: "proposer killed during cutover or cancellation",
  cutover: "proposer killed while completing a change",
} as const;
const JOINING_KILLED = {
  transfer: "joining node killed in transfer",
  cutover: "joining node killed after cutover",
} as const;
const SOURCE_KILLED = {
  transfer: "source killed in transfer",
  cutover: "source killed after cutover",
} as const;

/** Marks the limits that a stored record has reached. */
export function markLimits(record: KeyRecord, marks: CoverageMarks): void {
  const { vectorClock, attempts, superseded, document } = record;
  if (vectorClockForRead(record) !== vectorClock) marks.hit("limit of a context's dots exceeded");
  if (attempts?.length === recordLimits.attempts) marks.hit("limit of logged attempts reached");
  if (superseded?.length === recordLimits.carriedAttempts) marks.hit("limit of a hint's attempts reached");
  if (document === undefined) return;
  if (document.trimmedMs > 0) marks.hit("limit of a document's log exceeded");
  if (document.cells.filter((cell) => !isLive(cell)).length >= recordLimits.markers)
    marks.hit("limit of a document's markers reached");
}
