import type { Mutant } from "./planted-bug.ts";

/** Mutants of tombstone GC. */
export const SEAL_BUGS: readonly Mutant[] = [
  {
    name: "tombstone_collected_with_a_hint_outstanding",
    breaks: "a member looks for deleted values in its own data, but not in its hints",
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "return [tables.data, tables.hints].every((table) => {",
        replace: "return [tables.data].every((table) => {",
      },
    ],
  },
  {
    name: "tombstone_collected_without_an_absent_member",
    breaks: "a seal round goes on without the members that are away",
    edits: [
      {
        file: "node/core/repair/gc-protocol.ts",
        search: 'if (answer === undefined) return noRound("silent", id);',
        replace: "if (answer === undefined) continue;",
      },
      {
        file: "node/core/repair/gc-protocol.ts",
        search: "answers.get(id)!.steadyMs < sinceFirstMs",
        replace: "(answers.get(id)?.steadyMs ?? Infinity) < sinceFirstMs",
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
        search: 'if (reply?.status !== "stamped")',
        replace: 'if (reply === undefined) continue;\n    if (reply.status !== "stamped")',
      },
    ],
  },
  {
    name: "deleted_value_taken_for_covered",
    breaks: "a member takes a deleted value for a part of its tombstone",
    edits: [
      {
        file: "node/core/version/gc.ts",
        search: "return held.siblings.every(({ dot }) => sealed.dots.some((each) => sameDot(each, dot)));",
        replace:
          "return held.siblings.every(({ dot }) => dot.n > 0 || sealed.dots.some((each) => sameDot(each, dot)));",
      },
      // A member also checks whether its own values have expired, which alone would retain the tombstone.
      {
        file: "node/core/version/gc.ts",
        search: " || (isOver(sealed) && endsAt(held) > overMs)) return false;",
        replace: ") return false;",
      },
    ],
  },
  {
    name: "later_write_sealed",
    breaks: "a member forgets a sealed key although the key was written again",
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "  if (!isHeldAlone(sealed, tables)) return { dropped: 0, pruned: 0 };\n",
        replace: "",
      },
    ],
  },
  {
    name: "obsolete_copies_count",
    breaks: "a node uses a restored disk that is older than the last seal round",
    edits: [
      {
        file: "node/core/repair/recovery/stale-data.ts",
        search: "rows[name] > 0 && this.#clocks[name].reached < round",
        replace: "rows[name] > 0 && this.#clocks[name].reached < Math.min(0, round)",
      },
    ],
  },
];
