import type { Mutant } from "./mutant.ts";

const ERASURE_TESTS = "test/unit/node/core/version/erasure.test.ts";

/** Mutants of TTL expiry and the expiry sweep. */
export const EXPIRY_MUTANTS: readonly Mutant[] = [
  {
    name: "time_from_one_clock",
    breaks: "a node expires values by its own wall clock instead of the median of all clocks",
    needs: ["three_replicas", "wall_jump"],
    edits: [
      {
        file: "node/core/membership/cluster-clock.ts",
        search: "[own, ...others].sort(",
        replace: "[own, ...others].slice(0, 1).sort(",
      },
    ],
  },
  {
    name: "sweep_trusts_median_of_some_clocks",
    breaks: "a node sweeps once it has heard from a majority, even if most of those clocks are ahead",
    needs: ["wrong_clocks", "five_members"],
    edits: [
      {
        file: "node/core/membership/cluster-clock.ts",
        search: "return reached.length >= Math.min(",
        replace: "return 1 + recent.length >= Math.min(",
      },
    ],
  },
  {
    name: "cutoff_stays_ahead_of_cluster_time",
    breaks: "after the clocks were set back, a node treats new values as expired until its next sweep",
    needs: ["clocks_set_back"],
    edits: [{ file: "node/core/node.ts", search: "this.sweeps.checkCutoff(nowMs)", replace: "void nowMs" }],
  },
  {
    name: "merge_keeps_one_expiry",
    breaks: "merging two replicas of a value keeps the left one's expiry time although the other was renewed",
    edits: [
      {
        file: "node/core/version/lifetime.ts",
        search: "  if (isWithin(right, left)) return left;\n",
        replace: "  if (left.expiresAtMs > 0) return left;\n",
      },
    ],
  },
  {
    name: "purged_at_own_expiry",
    breaks: "a value is purged when it expires although stale replicas may still return what it superseded",
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "({ lifetime }) => lifetime.retainUntilMs),",
        replace: "({ lifetime }) => lifetime.expiresAtMs || lifetime.retainUntilMs),",
      },
    ],
  },
  {
    name: "context_without_expiry_bound",
    breaks: "a context does not record how long other replicas may return the values that it covers",
    edits: [
      {
        file: "node/core/coordinator/prepare-write.ts",
        search: "seenUntilMs: order.seenUntilMs,",
        replace:
          "seenUntilMs: order.seenUntilMs > context.untilMs && order.seenUntilMs === Infinity ? Infinity : 0,",
      },
    ],
  },
  {
    name: "expiry_bound_ignores_renewals",
    breaks:
      "a write is retained only until the value it superseded expires, although that value can be " +
      "renewed elsewhere",
    needs: ["sweep", "three_replicas"],
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "return Math.max(lifetime.renewableUntilMs, lifetime.retainUntilMs);",
        replace: "return lifetime.retainUntilMs;",
      },
    ],
  },
  {
    name: "ttl_moves_maximum_age",
    breaks:
      "a put with a new TTL extends the maximum age that it was to keep, so a session in use never ends",
    script: "test/unit/node/core/coordinator/quorum/plan.test.ts",
    edits: [
      {
        file: "node/core/coordinator/quorum/plan.ts",
        search: "endingAt(renewableUntilMs)",
        replace: "endingAt(Math.max(expiresAtMs, renewableUntilMs))",
      },
    ],
  },
  {
    name: "no_sweep_while_read_only",
    breaks: "a node with a full disk purges no expired rows, so the disk stays full",
    needs: ["sweep"],
    edits: [{ file: "node/core/storage/queues.ts", search: '  "sweep",\n', replace: "" }],
  },
  {
    name: "renewed_row_not_reindexed",
    breaks: "a sweep that finds a renewed row removes it from the expiry index and never revisits it",
    needs: ["sweep"],
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "    table.reindexExpiry(position, after);\n",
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
    name: "renewal_allocates_dot",
    breaks: "a renewal allocates a new dot, so a delete that observed the value does not cover it",
    needs: ["sweep"],
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "    return { ...sibling, lifetime };\n  });\n  return built({ ...record, siblings });",
        replace:
          "    return { ...sibling, lifetime, dot: { ...sibling.dot, n: sibling.dot.n + 1_000 } };\n" +
          "  });\n" +
          "  siblings.sort((a, b) => compareDots(a.dot, b.dot));\n" +
          "  const vectorClock = siblings.reduce((covered, { dot }) => withDot(covered, dot), record.vectorClock);\n" +
          "  return { ...record, siblings, vectorClock };",
      },
    ],
  },
  {
    name: "erasure_wins_merge",
    breaks: "a merge keeps a value erased although the other replica has renewed it",
    needs: ["expiry"],
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "left.erased && !right.erased",
        replace: "right.erased && !left.erased",
      },
    ],
  },
  {
    name: "erased_before_expiry",
    breaks: "a sweep erases a value that was renewed",
    needs: ["sweep"],
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "eraseExpired(before, this.#expiredBeforeMs)",
        replace: "eraseExpired(before, this.#expiredBeforeMs + 86_400_000)",
      },
    ],
  },
  {
    name: "erased_value_returned",
    breaks: "an erased value is returned as empty after the clocks were set back",
    script: ERASURE_TESTS,
    edits: [{ file: "node/core/version/record.ts", search: "erased === true || ", replace: "" }],
  },
  {
    name: "erased_value_copied_back",
    breaks: "a node stores an expired value again that it has erased",
    script: ERASURE_TESTS,
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "received), expiry.expiredBeforeMs)",
        replace: "received), 0)",
      },
    ],
  },
  {
    name: "erased_value_collected_early",
    breaks: "tombstone GC takes an erased value for one that no replica can have renewed",
    script: ERASURE_TESTS,
    edits: [{ file: "node/core/version/kind.ts", search: "beforeErasure(record), 0", replace: "record, 0" }],
  },
  {
    name: "erased_expiry_not_decided",
    breaks: "a conditional request reports an erased value as missing without making that a decision",
    script: ERASURE_TESTS,
    edits: [
      {
        file: "node/core/coordinator/conditional/conditional-request.ts",
        search: "beforeErasure(record), LONG",
        replace: "record, LONG",
      },
    ],
  },
  {
    name: "swap_brings_erasure_forward",
    breaks: "a replica swaps in a shorter TTL, and keeps its later entry in the expiry index",
    script: ERASURE_TESTS,
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "sweepableAt(after) >= sweepableAt(before) &&",
        replace: "",
      },
    ],
  },
  {
    name: "early_erasure_decided",
    breaks: "a conditional request replaces a live value that only some owners have erased, by wrong clocks",
    script: ERASURE_TESTS,
    edits: [
      {
        file: "node/core/coordinator/conditional/conditional-request.ts",
        search: "if (key.mayBeAliveElsewhere()) return erasedTooEarly;",
        replace: "",
      },
    ],
  },
  {
    name: "latest_clock_while_sample_is_old",
    breaks: "while a member is silent, cluster time is the latest clock instead of the median",
    needs: ["registers", "expiry", "wall_jump", "network_partition", "default_quorums"],
    edits: [
      {
        file: "node/core/membership/cluster-clock.ts",
        search: "differences[(differences.length - 1) >> 1]!",
        replace:
          "[...this.#samples.values()].some(({ receivedAtMs }) => monotonicMs - receivedAtMs > 3_000) " +
          "? differences.at(-1)! : differences[(differences.length - 1) >> 1]!",
      },
    ],
  },
  {
    name: "cluster_time_stops_in_suspension",
    breaks: "after a suspension, cluster time is behind until the peers have sent new samples",
    script: "test/unit/node/core/membership/cluster-clock.test.ts",
    edits: [
      { file: "node/core/membership/cluster-clock.ts", search: "(clock.suspendedMs?.() ?? 0)", replace: "0" },
    ],
  },
  {
    name: "cluster_time_never_reliable",
    breaks: "a node never trusts cluster time, and so sweeps nothing",
    needs: ["registers", "expiry", "sweep"],
    edits: [
      {
        file: "node/core/membership/cluster-clock.ts",
        search: "return this.#hasEnoughSamples(monotonicMs) && !hasJumped;",
        replace: "return false;",
      },
    ],
  },
];
