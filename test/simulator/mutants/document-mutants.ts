import type { Mutant } from "./mutant.ts";

const CELLS = "node/core/version/cells.ts";
const DOCUMENT = "node/core/version/document.ts";
const KIND = "node/core/version/kind.ts";
const LOG = "node/core/version/request-log.ts";
const OPERATIONS = "node/core/version/document-update.ts";
const RENEW = "node/core/coordinator/renew.ts";
const UPDATE = "node/core/coordinator/update.ts";

/** Mutants of documents. */
export const DOCUMENT_MUTANTS: readonly Mutant[] = [
  {
    name: "cells_merge_by_union",
    breaks: "a merge keeps the cells that the other replica has removed",
    edits: [{ file: CELLS, search: "!hasRemoved(isLeft ? right : left, cell)", replace: "true" }],
  },
  {
    name: "array_removes_its_members",
    breaks: "a replica that still has an array removes the members that were converted from it",
    edits: [{ file: CELLS, search: 'if (cell.kind !== "member") return true;', replace: "return true;" }],
  },
  {
    name: "counter_continued_by_any_node",
    breaks: "a node adds to the counter cell of another actor",
    edits: [{ file: OPERATIONS, search: " && cell.dot.actor === dot.actor;", replace: ";" }],
  },
  {
    name: "removed_counter_leaves_no_marker",
    breaks: "a remove discards the increments that it has not seen",
    needs: ["document_aging", "three_replicas"],
    edits: [{ file: OPERATIONS, search: ".slice(0, recordLimits.markers)", replace: ".slice(0, 0)" }],
  },
  {
    name: "marker_lost_in_merge",
    breaks: "a concurrent increment brings back those that were removed",
    edits: [{ file: CELLS, search: ": (ours ?? theirs);", replace: ": later.removed;" }],
  },
  {
    name: "markers_never_dropped",
    breaks: "the cells of removed counters accumulate",
    needs: ["document_aging"],
    edits: [{ file: OPERATIONS, search: "nowMs - 0.75 * settings.documentIdleMs", replace: "0" }],
  },
  {
    name: "duplicate_cell_dropped",
    breaks: "a cell that holds only duplicates is dropped like that of a removed counter",
    scenario: "documents.txt",
    edits: [{ file: OPERATIONS, search: "return removed?.last !== last;", replace: "return false;" }],
  },
  {
    name: "take_leaves_negative_total",
    breaks: "a take of more than there is does not unset the field",
    edits: [
      { file: OPERATIONS, search: 'op === "take" && result <= 0n', replace: "old.length === 0 && by < 0n" },
    ],
  },
  {
    name: "take_removes_unseen_increments",
    breaks: "a take that uses a counter up also removes concurrent increments",
    scenario: "documents.txt",
    edits: [{ file: OPERATIONS, search: "if (isUsedUp) markRemoved(draft, cells);", replace: "" }],
  },
  {
    name: "idle_cell_continued",
    breaks: "an actor adds to a cell that another node may be compacting",
    needs: ["document_aging"],
    edits: [{ file: OPERATIONS, search: "nowMs - settings.documentIdleMs / 2", replace: "0" }],
  },
  {
    name: "compaction_during_partition",
    breaks: "counters are compacted while members are down and replicas differ",
    scenario: "documents.txt",
    edits: [{ file: UPDATE, search: "canCompact: false", replace: "canCompact: true" }],
  },
  {
    name: "compaction_takes_new_dot",
    breaks: "a compacted cell gets a new dot, so two nodes that compact concurrently count it twice",
    needs: ["document_aging"],
    edits: [
      {
        file: UPDATE,
        search: "applyDocumentOperations({ deadCounters, cells },",
        replace:
          "applyDocumentOperations({ deadCounters, cells: cells.map((cell) => (found.cells.includes(cell) ? cell : " +
          "{ ...cell, dot: execution.dot, last: execution.dot.n, modifiedMs: nowMs })).sort(compareCells) },",
      },
      { file: UPDATE, search: "import { emptyDocument,", replace: "import { compareCells, emptyDocument," },
    ],
  },
  {
    name: "counters_never_compacted",
    breaks: "idle counter cells accumulate",
    needs: ["document_aging"],
    edits: [{ file: UPDATE, search: "canCompact: true", replace: "canCompact: false" }],
  },
  {
    name: "update_retry_applied_again",
    breaks: "a coordinator executes a request that the document has already logged",
    edits: [{ file: UPDATE, search: "each.requestHash === requestHash", replace: "false" }],
  },
  {
    name: "forgotten_retry_applied_again",
    breaks: "a retry is executed although the log may have dropped its first attempt",
    edits: [
      {
        file: LOG,
        search: "if (isRetry) return trimmedMs > 0 &&",
        replace: "if (isRetry) return trimmedMs < 0 &&",
      },
    ],
  },
  {
    name: "delete_drops_requests",
    breaks: "a put or delete empties the request log",
    edits: [
      {
        file: UPDATE,
        search: "writeDocument(record, { ...version, endedUntilMs }",
        replace: "writeDocument({ ...record, document: emptyDocument }, { ...version, endedUntilMs }",
      },
    ],
  },
  {
    name: "duplicate_increments_counted",
    breaks: "an increment that two nodes executed counts twice",
    edits: [
      { file: CELLS, search: "!removed.has(path) && !counted.has(path)", replace: "!removed.has(path)" },
    ],
  },
  {
    name: "removed_increment_leaves_duplicate",
    breaks: "removing one execution of an increment leaves the other in place",
    edits: [
      {
        file: CELLS,
        search: "!removed.has(path) && !counted.has(path)",
        replace: "index >= 0 && !counted.has(path)",
      },
    ],
  },
  {
    name: "cancellations_not_merged",
    breaks: "of two versions of a counter cell, only one's canceled increments are kept",
    edits: [
      { file: CELLS, search: "new Map([...left.canceled, ...right.canceled])", replace: "later.canceled" },
    ],
  },
  {
    name: "removed_duplicate_leaves_other",
    breaks: "removing the field or member of one execution leaves that of the other in place",
    edits: [{ file: CELLS, search: "other.executedMs > cell.replacedMs &&", replace: "false &&" }],
  },
  {
    name: "duplicate_takes_later_write_along",
    breaks:
      "a duplicate is dropped although it has replaced a later write, so an earlier value or none remains",
    needs: ["document_aging"],
    edits: [{ file: CELLS, search: "other.executedMs > cell.replacedMs &&", replace: "" }],
  },
  {
    name: "retried_put_cancels_itself",
    breaks: "an execution counts as the duplicate of one in a history that it has ended",
    scenario: "retries.txt",
    edits: [{ file: CELLS, search: "isEnded(each, other)", replace: "false" }],
  },
  {
    name: "retry_expires_with_first_attempt",
    breaks: "a retry in a new document counts as the duplicate of an execution in the expired one",
    scenario: "retries.txt",
    edits: [{ file: CELLS, search: "wasDeleted || hadExpired", replace: "wasDeleted" }],
  },
  {
    name: "renewed_history_counts_as_expired",
    breaks: "a retry brings back what was removed from a document that the other side has renewed",
    scenario: "retries.txt",
    edits: [{ file: CELLS, search: " && expiresAtMs <= firstOriginMs", replace: "" }],
  },
  {
    name: "ended_history_shown",
    breaks: "a put or delete removes only what it has read",
    edits: [{ file: DOCUMENT, search: " && !isOver(each.head)", replace: "" }],
  },
  {
    name: "end_forgotten_by_update",
    breaks: "an update does not pass on that a put or delete has ended earlier histories",
    scenario: "documents.txt",
    edits: [
      { file: UPDATE, search: "ended: found.ended,", replace: "ended: startsOver ? found.ended : NEVER," },
    ],
  },
  {
    name: "retry_ends_own_history",
    breaks:
      "a put or delete is dated by its arrival, so its retry removes what was built on its first attempt",
    scenario: "retries.txt",
    edits: [
      {
        file: UPDATE,
        search: "endHistory(record, stampMs,",
        replace: "endHistory(record, update.receivedMs,",
      },
    ],
  },
  {
    name: "retry_dated_after_creation",
    breaks: "an attempt that reads a document which an update created after the stamp gets a later date",
    scenario: "retries.txt",
    edits: [
      { file: UPDATE, search: "head?.ended.ms", replace: "head && Math.max(head.origin.ms, head.ended.ms)" },
    ],
  },
  {
    name: "update_begins_history",
    breaks: "an update of an existing document escapes a concurrent delete",
    edits: [
      {
        file: UPDATE,
        search: "!renews || !leavesCells) return history;",
        replace:
          "!renews || !leavesCells)\n" +
          "    return history && { ...history, origin: laterInstant(history.origin, { ms: nowMs, tieBreak: 0 }) };",
      },
    ],
  },
  {
    name: "delete_head_swept",
    breaks: "the head of a delete is kept only as long as what it has read",
    needs: ["document_aging"],
    edits: [{ file: UPDATE, search: 'mode === "delete" || shortfall ? Infinity :', replace: "" }],
  },
  {
    name: "empty_document_kept",
    breaks: "tombstone GC takes a document without cells for a live value",
    needs: ["documents", "awaits_gc"],
    edits: [
      {
        file: KIND,
        search: "history === undefined || cells.length === 0 ? [] : [history]",
        replace: "history === undefined || (cells.length === 0 && nowMs > 0) ? [] : [history]",
      },
    ],
  },
  {
    name: "expired_history_joins_successor",
    breaks: "heads form one document even if their lifetimes do not overlap",
    needs: ["document_aging"],
    edits: [{ file: DOCUMENT, search: "originOf(head).ms >= expiresAtMs &&", replace: "false &&" }],
  },
  {
    name: "later_creation_hides_earlier",
    breaks: "heads do not form one document even if their lifetimes overlap",
    edits: [{ file: DOCUMENT, search: "originOf(head).ms >= expiresAtMs &&", replace: "" }],
  },
  {
    name: "any_head_shows_every_cell",
    breaks: "the cells of an expired or ended history are visible under a concurrent head",
    edits: [
      { file: CELLS, search: "heads.some((head) => covers(head.cells, dot))", replace: "heads.length > 0" },
    ],
  },
  {
    name: "document_expires_with_last_head",
    breaks: "a document has the expiry of one of its concurrent heads instead of the latest",
    edits: [
      {
        file: DOCUMENT,
        search: "Math.max(expiresAtMs, head.lifetime.expiresAtMs)",
        replace: "head.lifetime.expiresAtMs",
      },
    ],
  },
  {
    name: "update_restarts_maximum_age",
    breaks: "an update with a TTL gives a document its maximum age anew, as a put would",
    edits: [
      {
        file: UPDATE,
        search:
          "expiresAtMs: Math.max(history.expiresAtMs, Math.min(expiresAtMs, history.renewableUntilMs)),",
        replace:
          "expiresAtMs: Math.max(history.expiresAtMs, expiresAtMs),\n" +
          "renewableUntilMs: Math.max(history.renewableUntilMs, renewableUntilMs),",
      },
    ],
  },
  {
    name: "update_shortens_lifetime",
    breaks: "an update with a short TTL makes a document expire earlier",
    edits: [
      { file: UPDATE, search: "Math.max(history.expiresAtMs, Math.min(", replace: "Math.max(0, Math.min(" },
    ],
  },
  {
    name: "update_revives_document",
    breaks: "an update that requires a document creates it",
    edits: [
      {
        file: UPDATE,
        search: '"update_if_exists" && found.cells.length === 0',
        replace: '"update_if_exists" && false',
      },
    ],
  },
  {
    name: "if_missing_replaces_document",
    breaks: "a put with ifMissing replaces the document that it has found",
    edits: [
      {
        file: UPDATE,
        search: '"put_if_missing" && found.cells.length > 0',
        replace: '"put_if_missing" && false',
      },
    ],
  },
  {
    name: "if_new_revives_document",
    breaks: "a put with if_new takes a deleted or expired document for a new one",
    edits: [{ file: UPDATE, search: "record.siblings.length > 0", replace: "found.cells.length > 0" }],
  },
  {
    name: "renewal_begins_history",
    breaks: "a renewal brings back a document that a concurrent put or delete has ended",
    scenario: "documents.txt",
    edits: [
      {
        file: RENEW,
        search: "{ ...view.history!, ...expiry }",
        replace: "{ ...expiry, origin: { ms: Math.max(nowMs, view.history!.origin.ms + 1), tieBreak: 0 } }",
      },
    ],
  },
  {
    name: "document_renewal_ignored",
    breaks: "the head of a renewal keeps the old expiry",
    edits: [{ file: RENEW, search: "{ ...view.history!, ...expiry }", replace: "view.history" }],
  },
];
