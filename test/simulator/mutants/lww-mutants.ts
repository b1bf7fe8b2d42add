import type { Mutant } from "./mutant.ts";

/** Mutants of bucket settings and last-write-wins buckets. */
export const LWW_MUTANTS: readonly Mutant[] = [
  {
    name: "buckets_configured_during_ring_change",
    breaks: "bucket settings can be changed during a membership change",
    needs: ["ring_change"],
    edits: [
      {
        file: "node/core/reconfig/transitions.ts",
        search: "  const { buckets: _, ...rest } = ring;\n  if (ring.change !== null)",
        replace: "  const { buckets: _, ...rest } = ring;\n  if (ring.change !== null && ring.epoch < 1)",
      },
    ],
  },
  {
    name: "lww_drops_only_read_siblings",
    breaks: "a last-write-wins put discards only the siblings that it has read",
    needs: ["lww_contention"],
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: "return unseen.filter(isRelevant);",
        replace: "return [...unseen];",
      },
    ],
  },
  {
    name: "lww_drops_only_older_siblings",
    breaks: "a last-write-wins put discards only older siblings, although requests arrive out of order",
    needs: ["lww_contention"],
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: "return unseen.filter(isRelevant);",
        replace: "return unseen.filter((each) => isRelevant(each) || each.modifiedMs > write.modifiedMs);",
      },
    ],
  },
  {
    name: "lww_drops_unseen_tombstones",
    breaks: "a last-write-wins put also discards a tombstone that its client has not observed",
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: "return unseen.filter(isRelevant);",
        replace: "return unseen.filter((each) => isRelevant(each) && !each.tombstone);",
      },
    ],
  },
  {
    name: "tombstone_hides_later_puts",
    breaks: "a tombstone hides every concurrent value, including one that was written later",
    needs: ["long_outage", "fallback_nodes"],
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: "modifiedMs >= originOf(value) &&",
        replace: "",
      },
    ],
  },
  {
    name: "context_has_no_origin",
    breaks: "a put with a context from before a delete competes with it by timestamp",
    edits: [
      {
        file: "node/core/coordinator/prepare-write.ts",
        search: "originMs: given?.originMs",
        replace: "originMs: undefined",
      },
    ],
  },
  {
    name: "lww_retry_dated_by_arrival",
    breaks: "a retry gets a new timestamp, and beats a write that has followed its first attempt",
    scenario: "retries.txt",
    edits: [
      {
        file: "node/core/coordinator/prepare-write.ts",
        search: "isPlausibleStamp(firstSentMs, nowMs) ? firstSentMs : nowMs",
        replace: "nowMs",
      },
    ],
  },
  {
    name: "lww_conditional_write_dated_by_arrival",
    breaks:
      "a conditional write gets a new timestamp, and beats a plain put that has replaced the same value",
    needs: ["conditional_writes"],
    edits: [
      {
        file: "node/core/coordinator/conditional/conditional-request.ts",
        search: "modifiedMs: policy === lastWriteWins ? timestampMs :",
        replace: "modifiedMs: policy === lastWriteWins ? this.#modifiedMs :",
      },
    ],
  },
  {
    name: "miss_has_no_origin",
    breaks: "a put after a read that found nothing loses to deletes from before that read",
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: "Math.max(found.newestMs, nowMs - MAX_CLOCK_SKEW_MS)",
        replace: "found.newestMs",
      },
    ],
  },
  {
    name: "sloppy_tombstone_swept",
    breaks: "a last-write-wins tombstone expires although its delete may have missed an earlier put",
    needs: ["long_outage"],
    edits: [
      {
        file: "node/core/coordinator/prepare-write.ts",
        search: "quorumsOverlap(plan, request) ?",
        replace: "true ?",
      },
    ],
  },
  {
    name: "hidden_value_never_collected",
    breaks: "a value that a tombstone hides keeps its record from tombstone GC",
    needs: ["last_write_wins", "awaits_gc"],
    edits: [
      { file: "node/core/version/kind.ts", search: "policyOf(record) === lastWriteWins", replace: "false" },
    ],
  },
  {
    name: "superseded_tombstone_ignored",
    breaks: "after a new put, a put with a context from before the delete wins again",
    needs: ["lww_contention"],
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: " && originOf(each) > deletedMs",
        replace: "",
      },
    ],
  },
  {
    name: "conditional_delete_forgotten",
    breaks: "after a new put, a put with a context from before a conditional delete wins again",
    scenario: "retries.txt",
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: "originOf(each) > deletedMs",
        replace: "originOf(each) >= deletedMs",
      },
    ],
  },
  {
    name: "write_dated_before_sweep",
    breaks: "a node whose cluster time has gone back dates a write before a tombstone that it has swept",
    script: "test/unit/node/core/coordinator/wrong-clock.test.ts",
    edits: [
      {
        file: "node/core/coordinator/quorum/write.ts",
        search: "return isBehind && !deps.isMajorityBefore(floor.ms) ?",
        replace: "return false ?",
      },
    ],
  },
  {
    name: "context_of_save_begins_history",
    breaks: "the context that a put returns has lost its origin, so a second save undoes a logout",
    edits: [
      {
        file: "node/core/coordinator/put.ts",
        search: "...timestampsAfter(write),",
        replace: "...timestampsAfter({ ...write, originMs: undefined }),",
      },
    ],
  },
];
