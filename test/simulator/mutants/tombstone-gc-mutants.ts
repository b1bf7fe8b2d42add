import type { Mutant } from "./mutant.ts";

const RESTORED_FILES = "test/unit/node/core/repair/recovery/restored-files.test.ts";

const ROUND = "node/core/repair/tombstone-gc.ts";
const RACES = ["gc_races", "fallback_nodes"] as const;

/** Mutants of tombstone GC. */
export const TOMBSTONE_GC_MUTANTS: readonly Mutant[] = [
  {
    name: "gc_ignores_pending_hints",
    breaks: "a fallback node does not report the hints that it already had when a GC round began",
    needs: RACES,
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "[data, hints].flatMap((table) => table.positions(",
        replace: "[data, hints].slice(0, 1).flatMap((table) => table.positions(",
      },
    ],
  },
  {
    name: "gc_ignores_late_hints",
    breaks: "a fallback node reports only the hints that it had when a GC round began",
    needs: RACES,
    edits: [
      {
        file: "node/core/storage/writer/row-tracker.ts",
        search: "    this.#collect(partitionOf(position, this.#partitionCount), position);\n",
        replace: "",
      },
      {
        file: "node/core/storage/writer/row-tracker.ts",
        search: "const rows = listRows(limit);",
        replace: "const rows = since === undefined ? listRows(limit) : [];",
      },
    ],
  },
  {
    name: "gc_trusts_lost_tracking",
    breaks: "a GC round assumes that a node that has restarted has held no hints",
    needs: RACES,
    edits: [
      {
        file: ROUND,
        search: 'if (mark.writerId !== before.mark.writerId) throw new RoundAborted("interrupted", node);',
        replace: "",
      },
      { file: ROUND, search: "if (keys[i] === undefined) unknown.add(partition);", replace: "" },
    ],
  },
  {
    name: "gc_ignores_stalls",
    breaks: "a GC round does not extend its grace period when a member has stalled",
    needs: RACES,
    edits: [
      {
        file: ROUND,
        search: "const requiredMs = graceMs + this",
        replace: "const requiredMs = graceMs + 0 * this",
      },
    ],
  },
  {
    name: "suspension_not_a_stall",
    breaks: "a node measures its stalls only with its monotonic clock, which stops while it is suspended",
    needs: RACES,
    edits: [
      {
        file: "node/core/membership/failure-detector.ts",
        search: "wallMs() - this.#lastTickWallMs)",
        replace: "0)",
      },
    ],
  },
  {
    name: "gc_trusts_stopped_clocks",
    breaks:
      "a GC round counts only the stalls that members report, although all their clocks may have stopped",
    needs: RACES,
    edits: [{ file: ROUND, search: "before.stalledMs, downMs)", replace: "before.stalledMs, 0 * downMs)" }],
  },
  {
    name: "gc_ignores_down_member",
    breaks: "a GC round proceeds without the members that are down",
    edits: [
      {
        file: ROUND,
        search: 'if (response === undefined) throw new RoundAborted("timeout", id);',
        replace: "if (response === undefined) continue;",
      },
      { file: ROUND, search: "id !== self && !isReachable(id)", replace: "id !== self && id === undefined" },
      {
        file: ROUND,
        search: "const before = first.get(node)!;",
        replace: "const before = first.get(node) ?? second.get(node)!;",
      },
    ],
  },
  {
    name: "gc_ignores_deleted_value",
    breaks: "a member treats a deleted value as part of its tombstone",
    edits: [
      {
        file: "node/core/version/gc.ts",
        search:
          "return local.siblings.every(({ dot }) => candidate.dots.some((each) => sameDot(each, dot)));",
        replace:
          "return local.siblings.every(({ dot }) => dot.n > 0 || candidate.dots.some((each) => sameDot(each, dot)));",
      },
      // A member also checks whether its own values have expired, which alone would retain the tombstone.
      {
        file: "node/core/version/gc.ts",
        search:
          " ||\n    (isDead(candidate) && finalExpiry(local) > expiredBeforeMs)\n  )\n    return false;",
        replace: ") return false;",
      },
    ],
  },
  {
    name: "gc_purges_later_write",
    breaks: "a member purges a collected key although it was written again",
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "  if (!subsumesLocalCopies(candidate, deps)) return { dropped: 0, pruned: 0 };\n",
        replace: "",
      },
    ],
  },
  {
    name: "stale_data_not_detected",
    breaks: "a node serves data from a restored disk that predates the last GC round",
    needs: ["registers", "pre_gc_restore"],
    edits: [
      {
        file: "node/core/repair/recovery/stale-data.ts",
        search: "rows[name] > 0 && this.#gcEpochs[name].reached < round",
        replace: "rows[name] > 0 && this.#gcEpochs[name].reached < Math.min(0, round)",
      },
    ],
  },
  {
    name: "stale_hint_stored_locally",
    breaks: "a hint of a restored hints.db escapes the quarantine in its holder's data.db",
    script: RESTORED_FILES,
    edits: [{ file: "node/core/repair/hinted-handoff.ts", search: "this.#deps.isStale()", replace: "false" }],
  },
  {
    name: "actors_of_cells_pruned",
    breaks: "pruning removes actors that still have cells from a document's vector clock",
    needs: ["documents", "three_replicas"],
    edits: [
      {
        file: "node/core/version/gc.ts",
        search: "...record.siblings, ...cells, ",
        replace: "...record.siblings, ",
      },
    ],
  },
];
