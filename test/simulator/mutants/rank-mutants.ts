import type { Mutant } from "./mutant.ts";

const RECORD = "node/core/version/record.ts";
const RANK = "node/core/version/rank.ts";
const PREPARE = "node/core/coordinator/prepare-write.ts";
const CONDITIONAL = "node/core/coordinator/conditional/conditional-request.ts";

/** Bugs in the order of plain writes (docs/contributing/decisions/0037-plain-writes.md). */
export const RANK_MUTANTS: readonly Mutant[] = [
  {
    name: "plain_siblings",
    breaks: "concurrent puts without a context stay as siblings",
    edits: [{ file: PREPARE, search: "rank: order.rank", replace: "rank: undefined" }],
  },
  {
    name: "context_put_ranked",
    breaks: "a put with a context loses against a later one",
    edits: [
      {
        file: PREPARE,
        search: "seenUntilMs: given.untilMs,",
        replace: "seenUntilMs: given.untilMs, rank: byRank(draft, nowMs, deps).rank,",
      },
    ],
  },
  {
    name: "rank_ignores_stamp",
    breaks: "each attempt of a put is dated by its own arrival",
    scenario: "plain-writes.txt",
    edits: [{ file: PREPARE, search: "byRank(draft, sentMs,", replace: "byRank(draft, nowMs," }],
  },
  {
    name: "rank_ignores_read",
    breaks: "a put ranks below what it has replaced, and so reveals what that had outranked",
    scenario: "ranks.txt",
    edits: [{ file: PREPARE, search: "maxRank(context.rank, rankFloor())", replace: "rankFloor()" }],
  },
  {
    name: "context_forgets_rank",
    breaks: "replacing the winner with its context reveals the loser",
    scenario: "plain-writes.txt",
    edits: [{ file: PREPARE, search: "replacedRank: given?.rank", replace: "replacedRank: undefined" }],
  },
  {
    name: "highest_rank_dropped",
    breaks: "a write drops the tombstone that hides a loser",
    scenario: "plain-writes.txt",
    edits: [{ file: RECORD, search: "each === highest || ", replace: "" }],
  },
  {
    name: "conditional_write_dated",
    breaks: "a conditional put undoes a delete that it has missed",
    scenario: "plain-writes.txt",
    edits: [
      {
        file: CONDITIONAL,
        search: "read && nextStep(read)",
        replace: "read && nextStep(notBefore(read, nowMs))",
      },
    ],
  },
  {
    name: "creation_beats_plain_put",
    breaks: "a conditional put that finds no value replaces a put that it has missed",
    scenario: "plain-writes.txt",
    edits: [{ file: CONDITIONAL, search: "nowMs - MAX_STAMP_AGE_MS", replace: "nowMs" }],
  },
  {
    name: "expiry_dated",
    breaks: "a consistent read of an expired value removes a put that it has missed",
    scenario: "ranks.txt",
    edits: [{ file: CONDITIONAL, search: "tombstone || content === LONG_EXPIRED", replace: "tombstone" }],
  },
  {
    name: "plain_delete_swept",
    breaks: "a tombstone is swept before it has met a value that it deletes",
    scenario: "ranks.txt",
    edits: [{ file: PREPARE, search: "request.tombstone ? deletedUntilMs(draft) : ", replace: "" }],
  },
  {
    name: "swept_winner_hides",
    breaks: "an expired winner hides what was written after it could be swept",
    scenario: "ranks.txt",
    edits: [
      {
        file: RECORD,
        search: "modifiedMs >= siblingVisibleUntil(winner) + SWEEP_DELAY_MS",
        replace: "false",
      },
    ],
  },
  {
    name: "rank_floor_not_stored",
    breaks: "a node forgets at a restart which ranks it has removed",
    scenario: "ranks.txt",
    edits: [
      { file: "node/core/storage/client.ts", search: "opened.rankFloor ?? NO_RANK", replace: "NO_RANK" },
    ],
  },
  {
    name: "rank_floor_not_reported",
    breaks: "a write does not learn which ranks the owners have removed",
    scenario: "ranks.txt",
    edits: [
      {
        file: "node/core/rpc/rpc.ts",
        search: "raiseRankFloor(envelope.rankFloor)",
        replace: "raiseRankFloor(undefined)",
      },
    ],
  },
  {
    name: "condition_ignores_rank_floor",
    breaks: "a tombstone that only some owners have swept hides a new lease",
    scenario: "ranks.txt",
    edits: [{ file: CONDITIONAL, search: "maxRank(read, this.#deps.rankFloor())", replace: "maxRank(read)" }],
  },
  {
    name: "sweep_ignores_rank_floor",
    breaks: "a sweep removes a record that ranks above the floor",
    scenario: "ranks.txt",
    edits: [
      {
        file: "node/core/storage/writer/gc.ts",
        search: "compareRanks(rank, rankFloor) > 0",
        replace: "false",
      },
    ],
  },
  {
    name: "purge_ignores_rank_floor",
    breaks: "tombstone GC purges a record that ranks above the floor",
    scenario: "ranks.txt",
    edits: [
      { file: "node/core/storage/client.ts", search: "this.raiseRankFloor(row.rank)", replace: "void row" },
    ],
  },
  {
    name: "no_new_era",
    breaks: "after a clock was far ahead, the side with more puts wins",
    scenario: "ranks.txt",
    edits: [{ file: RANK, search: "toBeat.ms > sentMs + MAX_LEAD_MS", replace: "false" }],
  },
  {
    name: "era_not_kept",
    breaks: "once cluster time has caught up with the floor, a later put loses against an earlier one",
    scenario: "ranks.txt",
    edits: [{ file: RANK, search: "ms > nowMs + MAX_CLOCK_SKEW_MS", replace: "false" }],
  },
];
