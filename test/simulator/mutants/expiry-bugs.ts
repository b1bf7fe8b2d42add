import type { Mutant } from "./planted-bug.ts";

/** Mutants of TTL expiry and the expiry sweep. */
export const EXPIRY_BUGS: readonly Mutant[] = [
  {
    name: "time_from_one_clock",
    breaks: "a node hides values by its own wall clock, and not by the median of all clocks",
    edits: [
      {
        file: "node/core/membership/cluster-clock.ts",
        search: "[own, ...others].sort(",
        replace: "[own, ...others].slice(0, 1).sort(",
      },
    ],
  },
  {
    name: "merge_keeps_one_expiry",
    breaks:
      "of two copies of a value, the merge keeps the times of the left one, though the other was renewed",
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "  if (isWithin(right, left)) return left;\n",
        replace: "  if (left.expiresAtMs > 0) return left;\n",
      },
    ],
  },
  {
    name: "forgotten_at_its_own_expiry",
    breaks: "a value is forgotten when it expires, though older copies may still show what it has replaced",
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "(latest, { lifetime }) => Math.max(latest, lifetime.replacedUntilMs), 0)",
        replace:
          "(latest, { lifetime }) => Math.max(latest, lifetime.expiresAtMs || lifetime.replacedUntilMs), 0)",
      },
    ],
  },
  {
    name: "context_without_a_bound",
    breaks: "contexts do not say until when other copies may show what the client has seen",
    edits: [
      {
        file: "node/core/coordinator/put.ts",
        search: "Infinity : superseded.untilMs",
        replace: "Infinity : 0",
      },
    ],
  },
  {
    name: "bound_without_renewals",
    breaks: "a write is kept until what it has replaced expires, though another copy of that can be renewed",
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "return Math.max(lifetime.renewableUntilMs, lifetime.replacedUntilMs);",
        replace: "return lifetime.replacedUntilMs;",
      },
    ],
  },
  {
    name: "no_sweep_while_read_only",
    breaks: "a node with a full disk removes nothing that has expired, so the disk stays full",
    edits: [{ file: "node/core/storage/queues.ts", search: '  "sweep",\n', replace: "" }],
  },
  {
    name: "renewed_row_not_listed_again",
    breaks: "a sweep that meets a renewed row too early takes it from the list, and does not come again",
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "      table.listAgain(position, found.record);\n",
        replace: "",
      },
      // The scrub would reindex the row, which takes a real node up to a day but a simulated one only
      // seconds.
      {
        file: "node/core/repair/scrub.ts",
        search: "if (mislisted.length > 0) {",
        replace: "if (mislisted.length < 0) {",
      },
    ],
  },
  {
    name: "renewal_makes_a_dot",
    breaks: "a renewal is a write of its own, so a delete that has seen the value does not cover it",
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "    return { ...sibling, lifetime };\n  });\n  return { ...record, siblings };",
        replace:
          "    return { ...sibling, lifetime, dot: { ...sibling.dot, n: sibling.dot.n + 1_000 } };\n  });\n" +
          "  siblings.sort((a, b) => compareDots(a.dot, b.dot));\n" +
          "  const coverage = siblings.reduce((covered, { dot }) => withDot(covered, dot), record.coverage);\n" +
          "  return { ...record, siblings, coverage };",
      },
    ],
  },
];
