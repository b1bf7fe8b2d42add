import type { Mutant } from "./mutant.ts";

const FORGET = "node/core/reconfig/forget.ts";
const TRANSITIONS = "node/core/reconfig/transitions.ts";
const RING = "node/core/ring/ring.ts";
const FORGET_TESTS = "test/unit/node/core/reconfig/forget.test.ts";
const MEMBER_TESTS = "test/unit/node/core/reconfig/forgotten-members.test.ts";

/** Mutants of the way back from a disaster: forgetting nodes, reporting the loss, and moving what has survived. */
export const DISASTER_MUTANTS: readonly Mutant[] = [
  {
    name: "new_owner_answers_without_data",
    breaks: "a change that removes forgotten members sends reads to the new owners before they have the data",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/ring/preference-list.ts",
        search: 'const isCutover = ring.change.phase === "cutover";',
        replace:
          'const isCutover = ring.change.phase === "cutover" || ring.members.some(({ forgotten }) => forgotten);',
      },
    ],
  },
  {
    name: "transfer_skips_a_survivor",
    breaks:
      "a forgotten owner counts toward the barrier of a transfer, so a new owner misses what only one survivor has",
    edits: [
      {
        file: TRANSITIONS,
        search: "return Math.min(sources.length, barrierSize({ owners: before.length, quorum }));",
        replace: "return Math.min(sources.length, barrierSize({ owners: sources.length || 1, quorum }));",
      },
    ],
    script: MEMBER_TESTS,
  },
  {
    name: "transfer_waits_for_forgotten",
    breaks: "a transfer needs N − W + 1 previous owners, even if fewer survive",
    edits: [
      {
        file: TRANSITIONS,
        search: "const required = barrierOf(move, w);",
        replace: "const required = barrierSize({ owners: move.before.length, quorum: w });",
      },
    ],
  },
  {
    name: "end_waits_for_forgotten",
    breaks: "the end of a change needs N − R + 1 previous owners, even if fewer survive",
    edits: [
      {
        file: TRANSITIONS,
        search: "const required = barrierOf(move, r);",
        replace: "const required = barrierSize({ owners: move.before.length, quorum: r });",
      },
    ],
  },
  {
    name: "forgotten_members_vote",
    breaks: "forgotten members still count among the voters",
    edits: [
      {
        file: RING,
        search: "const survivors = survivorsOf(ring);",
        replace: "const survivors = ring.members;",
      },
    ],
  },
  {
    name: "new_generation_despite_majority",
    breaks: "forgetting a minority starts a new generation",
    edits: [
      {
        file: FORGET,
        search: "const hasMajority = hasVotingMajority(ring, survivors);",
        replace: "const hasMajority = false;",
      },
      {
        file: "node/core/reconfig/ring-state.ts",
        search: "ring.epoch === ringState.ring.epoch + 1 && hasVotingMajority(",
        replace: "false && hasVotingMajority(",
      },
    ],
  },
  {
    name: "new_generation_without_all_survivors",
    breaks: "a new generation is activated although a survivor has not accepted it",
    script: MEMBER_TESTS,
    edits: [
      { file: FORGET, search: "if (failure === undefined) return undefined;", replace: "return undefined;" },
    ],
  },
  {
    name: "lost_ring_stores_never_readmitted",
    breaks: "if half of the voters have lost their ring stores, nothing admits the new ones",
    script: MEMBER_TESTS,
    edits: [
      { file: "node/core/reconfig/changes.ts", search: "await readmitAll();", replace: "void readmitAll;" },
    ],
  },
  {
    name: "running_node_forgotten",
    breaks: "a node that a member still reaches can be forgotten",
    script: FORGET_TESTS,
    edits: [{ file: FORGET, search: " ?? this.#checkDown(ring, nodes);", replace: ";" }],
  },
  {
    name: "lost_partition_not_reported",
    breaks: "a partition without a surviving owner is reported only as incomplete",
    edits: [{ file: FORGET, search: "if (gone === owners.length)", replace: "if (gone > owners.length)" }],
  },
  {
    name: "incomplete_partition_not_reported",
    breaks: "a partition that has lost exactly W owners is not reported",
    needs: ["registers", "last_write_wins", "conditional_writes", "disaster", "default_quorums"],
    edits: [{ file: FORGET, search: "gone >= writeQuorum", replace: "gone > writeQuorum" }],
  },
  {
    name: "refilling_owner_counts_as_survivor",
    breaks: "the report of a loss counts on an owner that has yet to be refilled",
    script: FORGET_TESTS,
    edits: [{ file: FORGET, search: " || !hasPartition(id, partition)", replace: "" }],
  },
  {
    name: "unseen_loss_acknowledged",
    breaks: "an acknowledgment removes a loss that was recorded after the ring on which it is based",
    script: FORGET_TESTS,
    edits: [
      {
        file: "node/core/reconfig/changes.ts",
        search: "has not seen.\n    if (ring.epoch !== epoch)",
        replace: "has not seen.\n    if (ring.epoch < epoch)",
      },
    ],
  },
  {
    name: "loss_acknowledged_before_replacement",
    breaks: "a loss can be acknowledged while forgotten members keep its keys from being restored",
    script: FORGET_TESTS,
    edits: [
      {
        file: TRANSITIONS,
        search: "if (ring.members.some(({ forgotten }) => forgotten))",
        replace: "if (false)",
      },
    ],
  },
  {
    name: "forgotten_member_becomes_departed",
    breaks: "a forgotten member that has left is listed as departed, so tombstone GC waits for it",
    script: FORGET_TESTS,
    edits: [
      { file: TRANSITIONS, search: "  return survivorsOf(ring)\n", replace: "  return ring.members\n" },
    ],
  },
  {
    name: "replicas_move_to_forgotten",
    breaks: "a new change may move replicas to forgotten members",
    script: FORGET_TESTS,
    edits: [
      {
        file: TRANSITIONS,
        search: "if (!movesToForgotten(ring)) return undefined;",
        replace: "return undefined;",
      },
    ],
  },
  {
    name: "transfer_to_forgotten_goes_on",
    breaks: "a change goes on although it has yet to move replicas to a member that is now forgotten",
    script: FORGET_TESTS,
    edits: [
      {
        file: TRANSITIONS,
        search: 'return ring.change.phase === "transfer" && movesToForgotten(ring);',
        replace: "return false;",
      },
    ],
  },
  {
    name: "last_survivors_leave",
    breaks: "a change goes on although only leaving members have survived",
    script: FORGET_TESTS,
    edits: [
      {
        file: TRANSITIONS,
        search: 'if (states.every((state) => state === "leaving")) return true;',
        replace: "",
      },
    ],
  },
  {
    name: "cutover_before_misplaced_rows",
    breaks:
      "a partition without enough surviving owners cuts over before former owners have offered their rows",
    script: FORGET_TESTS,
    edits: [
      { file: "node/core/repair/rebalance/driver.ts", search: "moves.some(lacksSources)", replace: "false" },
    ],
  },
  {
    name: "forget_does_not_fence",
    breaks: "requests that were planned before a node was forgotten are still accepted",
    script: FORGET_TESTS,
    edits: [
      {
        file: TRANSITIONS,
        search: "{ ...rest, epoch, minAcceptedEpoch: epoch, members,",
        replace: "{ ...rest, epoch, members,",
      },
    ],
  },
  {
    name: "forgotten_member_serves",
    breaks: "a forgotten member that returns takes itself for a member",
    script: FORGET_TESTS,
    edits: [{ file: RING, search: "return survivorsOf(ring).find(", replace: "return ring.members.find(" }],
  },
  {
    name: "forgotten_member_exchanges_data",
    breaks: "the survivors exchange data with a forgotten member that returns",
    script: MEMBER_TESTS,
    edits: [{ file: "node/core/node.ts", search: "!isForgotten(this.ring.current(), peer) &&", replace: "" }],
  },
  {
    name: "evicted_node_forwards",
    breaks: "a forgotten node that returns after it was removed serves requests by forwarding them",
    script: MEMBER_TESTS,
    edits: [
      { file: "node/core/coordinator/forward.ts", search: "isEvicted(plan.ring, from)", replace: "false" },
    ],
  },
  {
    name: "refill_waits_for_forgotten",
    breaks: "a refill waits for a forgotten owner",
    script: FORGET_TESTS,
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "survivingOwnersOf(ring, partition);\n      const isOwner",
        replace: "ring.preferenceList(partition).owners;\n      const isOwner",
      },
    ],
  },
  {
    name: "gc_waits_for_forgotten",
    breaks: "tombstone GC waits for a forgotten member",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/repair/tombstone-gc.ts",
        search: "[...survivorsOf(this.#ring)",
        replace: "[...this.#ring.members",
      },
    ],
  },
  {
    name: "quarantine_waits_for_forgotten",
    breaks: "a stale database is kept until a forgotten owner confirms that it can refill it",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/repair/recovery/stale-data.ts",
        search: " && !isForgotten(ring.current(), owner)",
        replace: "",
      },
    ],
  },
  {
    name: "row_repair_waits_for_forgotten",
    breaks: "the repair of a corrupt row waits for a forgotten owner",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/repair/corrupt-rows.ts",
        search: "= survivingOwnersOf(ring, partition);",
        replace: "= ring.preferenceList(partition).owners;",
      },
    ],
  },
  {
    name: "hint_waits_for_forgotten",
    breaks: "a hint for a forgotten member reaches no survivor until that member is removed",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/repair/hinted-handoff.ts",
        search: " && !isForgotten(current, owner);",
        replace: ";",
      },
    ],
  },
  {
    name: "open_rounds_wait_for_forgotten",
    breaks: "open rounds are not closed while an owner is forgotten",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/coordinator/conditional/open-rounds.ts",
        search: "= survivingOwnersOf(ring, partition);",
        replace: "= ring.preferenceList(partition).owners;",
      },
    ],
  },
  {
    name: "feed_waits_for_forgotten",
    breaks: "a change feed never catches up while a member is forgotten",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/coordinator/changes/page.ts",
        search: "!hasMore && survivorsOf(ring)",
        replace: "!hasMore && ring.members",
      },
    ],
  },
  {
    name: "clock_waits_for_forgotten",
    breaks: "cluster time needs the clocks of forgotten members, so nothing that has expired is removed",
    script: MEMBER_TESTS,
    edits: [
      {
        file: "node/core/membership/cluster-clock.ts",
        search: "survivorsOf(this.#deps.ring.current())",
        replace: "(this.#deps.ring.current()?.members ?? [])",
      },
    ],
  },
];
