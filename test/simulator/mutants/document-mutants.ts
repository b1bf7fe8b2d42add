import type { Mutant } from "./mutant.ts";

const CELLS = "node/core/version/cells.ts";
const LOG = "node/core/version/request-log.ts";
const LWW = "node/core/version/last-write-wins.ts";
const OPERATIONS = "node/core/version/document-update.ts";
const RECORD = "node/core/version/record.ts";
const UPDATE = "node/core/coordinator/update.ts";

/** Mutants of documents. */
export const DOCUMENT_MUTANTS: readonly Mutant[] = [
  {
    name: "counter_continued_by_any_node",
    breaks: "a node adds to the counter cell of another actor",
    edits: [
      {
        file: OPERATIONS,
        search: "counters.findLast((cell) => cell.dot.actor === dot.actor)",
        replace: "counters.at(-1)",
      },
    ],
  },
  {
    name: "counter_always_busy",
    breaks: "increments share a cell from the start, so a remove discards concurrent ones",
    edits: [{ file: OPERATIONS, search: ">= settings.busyCounterIncrements", replace: ">= 0" }],
  },
  {
    name: "plain_value_removes_its_cells",
    breaks: "a replica that still has a plain value removes the cells that were converted from it",
    edits: [
      {
        file: CELLS,
        search: "head === undefined && sameDot(dot, cell.dot)",
        replace: "head === null && sameDot(dot, cell.dot)",
      },
    ],
  },
  {
    name: "compaction_during_partition",
    breaks: "counters are compacted while members are down and replicas differ",
    needs: ["document_aging"],
    edits: [{ file: UPDATE, search: "canCompact: false", replace: "canCompact: true" }],
  },
  {
    name: "idle_cell_continued",
    breaks: "an actor adds to a cell that another node may be compacting",
    needs: ["document_aging"],
    edits: [
      {
        file: OPERATIONS,
        search: "own.modifiedMs > nowMs - settings.documentIdleMs / 2",
        replace: "own.modifiedMs > 0",
      },
    ],
  },
  {
    name: "cells_merge_by_union",
    breaks: "a merge keeps the cells that the other replica has removed",
    edits: [{ file: CELLS, search: "!hasRemoved(other, cell)", replace: "true" }],
  },
  {
    name: "delete_keeps_cells",
    breaks: "a put or delete leaves the cells that it has seen to a concurrent head",
    edits: [
      {
        file: RECORD,
        search: "coveredCells(unseenCells(document, seen), survivors)",
        replace: "coveredCells(document.cells, survivors)",
      },
    ],
  },
  {
    name: "conversion_takes_new_dot",
    breaks: "the cells of a plain value get the dot of the update that converts it",
    edits: [
      {
        file: OPERATIONS,
        search: "const cells = [...before];",
        replace:
          'const cells = before\n    .map((cell) => ("isConverted" in cell ? { ...cell, dot: execution.dot } : cell))\n    .sort(compareCells)\n    .filter((cell, i, all) => i === 0 || compareCells(all[i - 1]!, cell) !== 0);',
      },
      {
        file: "node/core/version/document.ts",
        search: "[...cells, ...converted]",
        replace: "[...cells, ...converted.map((cell) => ({ ...cell, isConverted: true }))]",
      },
    ],
  },
  {
    name: "removed_duplicate_leaves_other",
    breaks: "removing one execution of a request leaves the other in place",
    edits: [
      { file: CELLS, search: "isRemoved ? dots : dots.slice(1)", replace: "dots.slice(1)" },
      { file: CELLS, search: "end - start < dots.length", replace: "end - start < 0" },
    ],
  },
  {
    name: "update_retry_applied_again",
    breaks: "a coordinator executes a request that the document has already logged",
    edits: [{ file: UPDATE, search: "request.id === id", replace: "request.id === -id" }],
  },
  {
    name: "duplicate_increments_counted",
    breaks: "an increment that two nodes executed counts twice",
    edits: [{ file: CELLS, search: "isRemoved ? dots : dots.slice(1)", replace: "isRemoved ? dots : []" }],
  },
  {
    name: "delete_drops_requests",
    breaks: "a put or delete empties the request log",
    edits: [
      {
        file: RECORD,
        search: "{ ...document, cells: coveredCells",
        replace: "{ ...document, requests: [], cells: coveredCells",
      },
    ],
  },
  {
    name: "compaction_takes_new_dot",
    breaks: "a compacted cell gets the dot of the update that compacts it",
    needs: ["document_aging"],
    edits: [
      {
        file: UPDATE,
        search: "applyDocumentOperations(before, ",
        replace:
          "applyDocumentOperations(before.map((cell) => (found.includes(cell) ? cell : { ...cell, dot, last: dot.n })).sort(compareCells), ",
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
    name: "any_head_shows_every_cell",
    breaks: "the cells of an expired document are visible under a concurrent head",
    edits: [
      { file: CELLS, search: "head !== undefined && covers(head, dot)", replace: "head !== undefined" },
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
    name: "empty_document_kept",
    breaks: "tombstone GC takes a document without cells for a live value",
    needs: ["documents", "idle"],
    edits: [{ file: RECORD, search: "return !hasLiveCell(head, cells);", replace: "return false;" }],
  },
  {
    name: "newer_update_hides_put",
    breaks: "in a last-write-wins bucket, an update hides the concurrent put that removed its cells",
    needs: ["mixed_writes"],
    edits: [
      {
        file: LWW,
        search: "if (isLive(value)) return",
        replace: "if (isLive(value) && findNewest([value, ...heads]) === value) return",
      },
    ],
  },
  {
    name: "forgotten_retry_applied_again",
    breaks: "a retry is executed although the log may have dropped its first attempt",
    needs: ["mixed_writes"],
    workloads: ["mixed_writes"],
    edits: [
      {
        file: LOG,
        search: "if (isRetry) return trimmedMs > 0 &&",
        replace: "if (isRetry) return trimmedMs < 0 &&",
      },
    ],
  },
  {
    name: "converted_put_forgotten",
    breaks: "the retry of a put merges into the document that its first attempt became",
    needs: ["mixed_writes"],
    workloads: ["mixed_writes"],
    edits: [{ file: OPERATIONS, search: "absorbed: toAbsorbed(superseded)", replace: "absorbed: []" }],
  },
  {
    name: "update_cancels_renewal",
    breaks: "an update supersedes a renewal that it has not read",
    needs: ["three_replicas"],
    workloads: ["mixed_writes"],
    edits: [{ file: OPERATIONS, search: "life: continuedLife(version)", replace: "life: undefined" }],
  },
  {
    name: "update_restarts_lifetime",
    breaks: "an update gives a document its TTL and maximum age anew, as a put would",
    needs: ["mixed_writes"],
    edits: [
      { file: UPDATE, search: "if (sources.length === 0) return requested;", replace: "return requested;" },
    ],
  },
  {
    name: "update_revives_document",
    breaks: "an update that requires a value creates the document",
    needs: ["mixed_writes"],
    edits: [
      {
        file: UPDATE,
        search: "sources.length === 0 && update.ifExists",
        replace: "sources.length < 0 && update.ifExists",
      },
    ],
  },
  {
    name: "array_read_as_set",
    breaks: "an array of strings is sorted although no operation has addressed it",
    needs: ["mixed_writes"],
    edits: [
      {
        file: CELLS,
        search: "joinArraysToSets(covered) ?? covered",
        replace: "arraysToSets(covered, () => true) ?? covered",
      },
    ],
  },
  {
    name: "context_removes_later_increments",
    breaks: "a put or delete removes a counter cell that has grown since its read",
    needs: ["mixed_writes"],
    edits: [
      {
        file: CELLS,
        search: "(isPartlySeen(cell, seen) && withoutSeenIncrements(cell, seen, requests)) || []",
        replace: "[]",
      },
    ],
  },
  {
    name: "delete_hides_unseen_updates",
    breaks: "in a last-write-wins bucket, a delete with a context hides the updates after its read",
    needs: ["mixed_writes"],
    edits: [{ file: LWW, search: "version.tombstone && !sparesUpdates", replace: "version.tombstone" }],
  },
  {
    name: "removed_increments_keep_counter_busy",
    breaks: "a counter stays busy after a put or delete has removed most of its increments",
    edits: [
      {
        file: "node/core/version/document-update.ts",
        search: "count - (removed?.count ?? 0)",
        replace: "count + 0 * (removed?.count ?? 0)",
      },
    ],
  },
  {
    name: "failed_renewal_extends",
    breaks: "a renewal that fails for one part of a document extends the others",
    needs: ["mixed_writes"],
    edits: [
      {
        file: "node/core/coordinator/renew.ts",
        search: "(isAtLimit || !isExtended)",
        replace: "!isExtended",
      },
      {
        file: "node/core/coordinator/renew.ts",
        search: "isAtLimit ? record : renewedRecord",
        replace: "renewedRecord",
      },
    ],
  },
];
