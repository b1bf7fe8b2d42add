import type { Mutant } from "./mutant.ts";

/** Mutants of tombstone GC. */
export const TOMBSTONE_GC_MUTANTS: readonly Mutant[] = [
  {
    name: "gc_ignores_pending_hints",
    breaks: "a member checks its own data for deleted values, but not its hints",
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "return [deps.data, deps.hints].every((table) => {",
        replace: "return [deps.data].every((table) => {",
      },
    ],
  },
  {
    name: "gc_ignores_down_member",
    breaks: "a GC round proceeds without the members that are down",
    edits: [
      {
        file: "node/core/repair/gc-protocol.ts",
        search: 'if (response === undefined) return abortRound("timeout", id);',
        replace: "if (response === undefined) continue;",
      },
      {
        file: "node/core/repair/gc-protocol.ts",
        search: "responses.get(id)!.stallFreeMs < sinceFirstMs",
        replace: "(responses.get(id)?.stallFreeMs ?? Infinity) < sinceFirstMs",
      },
      {
        file: "node/core/repair/tombstone-gc.ts",
        search: "id !== self && !isReachable(id)",
        replace: "id !== self && id === undefined",
      },
      {
        file: "node/core/repair/tombstone-gc.ts",
        search: "find(({ id }) => !marks.has(id))",
        replace: "find(({ id }) => id === undefined)",
      },
      {
        file: "node/core/repair/tombstone-gc.ts",
        search: 'if (response?.status !== "advanced")',
        replace: 'if (response === undefined) continue;\n    if (response.status !== "advanced")',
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
        search: "rows[name] > 0 && this.#epochs[name].reached < round",
        replace: "rows[name] > 0 && this.#epochs[name].reached < Math.min(0, round)",
      },
    ],
  },
];
