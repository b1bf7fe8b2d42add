import type { Mutant } from "./planted-bug.ts";

/** Mutants of bootstrap and membership changes. */
export const RING_BUGS: readonly Mutant[] = [
  {
    name: "accepted_first_ring_passed_over",
    breaks: "a repeated request for a first ring does not go on with the ring that a member has accepted",
    edits: [
      {
        file: "node/core/reconfig/bootstrap.ts",
        search: "const proposal = this.#begun ?? this.#firstRing();",
        replace: "const proposal = this.#firstRing();",
      },
    ],
  },
  {
    name: "no_fence",
    breaks: "a replica accepts requests that were planned before the ring change began",
    edits: [
      {
        file: "node/core/ring/ring.ts",
        search: "planned.generation < ring.generation || planned.epoch < ring.minAcceptedEpoch",
        replace: "planned.generation < ring.generation",
      },
    ],
  },
  {
    name: "flip_before_verified",
    breaks: "a ring change flips before the new owners have all copies",
    edits: [
      {
        file: "node/core/repair/rebalance/driver.ts",
        search: "return flipBlockers(moves, {",
        replace: "return flipBlockers(moves.slice(moves.length), {",
      },
    ],
  },
  {
    name: "delete_before_flip",
    breaks: "the previous owners remove their copies before the flip, while reads still need them",
    edits: [
      {
        file: "node/core/repair/rebalance/cleanup.ts",
        search: "const owners = keepersOf(this.#parts.ring, partitions[0]!);",
        replace: "const owners = this.#parts.ring.routes(partitions[0]!).writeSets.at(-1)!.owners;",
      },
      {
        file: "node/core/repair/rebalance/cleanup.ts",
        search: "return keepersOf(this.#parts.ring, partition).includes(this.#parts.self);",
        replace:
          "return this.#parts.ring.routes(partition).writeSets.at(-1)!.owners.includes(this.#parts.self);",
      },
    ],
  },
  {
    name: "writes_to_the_owners_before_only",
    breaks: "during a ring change, writes go only to the previous owners",
    edits: [
      {
        file: "node/core/ring/preference-list.ts",
        search: "[replicaSet(old), replicaSet(next)]",
        replace: "[replicaSet(old), replicaSet(isFlipped ? next : old)]",
      },
    ],
  },
  {
    name: "no_fallback_from_other_set",
    breaks: "during a ring change, an owner of one replica set is not a fallback node for the other",
    edits: [
      {
        file: "node/core/ring/preference-list.ts",
        search: "return [...outside, ...writeOwners.filter((id) => !owners.includes(id))];",
        replace: "return outside;",
      },
    ],
  },
  {
    name: "no_fallback_while_joining_or_leaving",
    breaks: "a node that joins or leaves is not a fallback node for partitions that it does not own",
    edits: [
      {
        file: "node/core/ring/preference-list.ts",
        search: "new Set([...active.fallbacks, ...members])",
        replace: "new Set([...active.fallbacks, ...members.slice(0, 0)])",
      },
    ],
  },
  {
    name: "node_counted_twice_for_w",
    breaks: "a node that stores both its own replica and a hint counts twice for W",
    edits: [
      {
        file: "node/core/coordinator/quorum.ts",
        search: " && matchCopies(set, this.#stored).length >= needed;",
        replace: ";",
      },
    ],
  },
  {
    name: "majority_one_too_few",
    breaks: "one voter less than a majority can decide on an epoch",
    edits: [
      {
        file: "node/core/reconfig/paxos.ts",
        search: "return Math.floor(this.#voters.length / 2) + 1;",
        replace: "return Math.max(1, Math.floor(this.#voters.length / 2));",
      },
    ],
  },
  {
    name: "promise_forgotten",
    breaks: "a voter accepts a ballot that is lower than the one that it promised",
    edits: [
      {
        file: "node/core/reconfig/paxos.ts",
        search: "if (promised !== undefined && compareBallots(ballot, promised) < 0)",
        replace:
          'if (promised !== undefined && message.kind === "prepare" && compareBallots(ballot, promised) < 0)',
      },
    ],
  },
  {
    name: "hint_not_to_whoever_gains",
    breaks: "during a ring change, a hint goes only to the previous owner of its key",
    edits: [
      {
        file: "node/core/repair/hinted-handoff.ts",
        search: "return before.includes(owner) ? after",
        replace: "return before.length === 0 ? after",
      },
    ],
  },
  {
    name: "hint_to_the_old_owner_only",
    breaks: "a hint for a previous owner goes only there, and not to the current owners",
    edits: [
      {
        file: "node/core/repair/hinted-handoff.ts",
        search: "return owners.includes(owner) ? [owner,",
        replace: "return owners.length > 0 ? [owner,",
      },
    ],
  },
];
