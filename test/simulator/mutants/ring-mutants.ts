import type { Mutant } from "./mutant.ts";

/** Mutants of bootstrap and membership changes. */
export const RING_MUTANTS: readonly Mutant[] = [
  {
    name: "accepted_bootstrap_ring_ignored",
    breaks: "a retried bootstrap request ignores the ring that a member has already accepted",
    needs: [],
    edits: [
      {
        file: "node/core/reconfig/bootstrap.ts",
        search: "const proposal = this.#existingProposal ?? this.#firstRing();",
        replace: "const proposal = this.#firstRing();",
      },
    ],
  },
  {
    name: "no_fence",
    breaks: "a replica accepts requests that were planned before the ring change started",
    edits: [
      {
        file: "node/core/ring/ring.ts",
        search: "requestVersion.generation < ring.generation || requestVersion.epoch < ring.minAcceptedEpoch",
        replace: "requestVersion.generation < ring.generation",
      },
    ],
  },
  {
    name: "cutover_before_verified",
    breaks: "a ring change cuts over before the new owners have all the data",
    edits: [
      {
        file: "node/core/repair/rebalance/driver.ts",
        search: "return cutoverBlockers(moves, {",
        replace: "return cutoverBlockers(moves.slice(moves.length), {",
      },
    ],
  },
  {
    name: "delete_before_cutover",
    breaks: "the previous owners delete their data before cutover, while reads still need it",
    edits: [
      {
        file: "node/core/repair/rebalance/cleanup.ts",
        search: "const owners = writeOwnersOf(this.#deps.ring, partitions[0]!);",
        replace: "const owners = this.#deps.ring.routes(partitions[0]!).writeSets.at(-1)!.owners;",
      },
      {
        file: "node/core/repair/rebalance/cleanup.ts",
        search: "return writeOwnersOf(ring, partition).includes(self) &&",
        replace: "return ring.routes(partition).writeSets.at(-1)!.owners.includes(self) &&",
      },
    ],
  },
  {
    name: "writes_to_old_owners_only",
    breaks: "during a ring change, writes go only to the previous owners",
    edits: [
      {
        file: "node/core/ring/preference-list.ts",
        search: "[replicaSet(old), replicaSet(next)]",
        replace: "[replicaSet(old), replicaSet(isCutover ? next : old)]",
      },
    ],
  },
  {
    name: "no_fallback_from_other_set",
    breaks: "during a ring change, an owner of one replica set is not a fallback node for the other",
    needs: ["ring_change", "availability"],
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
    needs: ["ring_change", "availability"],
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
    breaks: "a node that stores both its own replica and a hint counts twice toward W",
    edits: [
      {
        file: "node/core/coordinator/quorum/quorum.ts",
        search: " && matchCopies(set, this.#stored).length >= needed;",
        replace: ";",
      },
    ],
  },
  {
    name: "majority_one_too_few",
    breaks: "one voter fewer than a majority can decide an epoch",
    edits: [
      {
        file: "node/core/reconfig/paxos.ts",
        search: "return Math.floor(this.#voters.length / 2) + 1;",
        replace: "return Math.max(1, Math.floor(this.#voters.length / 2));",
      },
    ],
  },
  {
    name: "paxos_promise_ignored",
    breaks: "a voter accepts a ballot that is lower than the one that it promised",
    edits: [
      {
        file: "node/core/reconfig/paxos.ts",
        search: "if (promised !== undefined && compareEpochBallots(ballot, promised) < 0)",
        replace:
          'if (promised !== undefined && message.kind === "prepare" && compareEpochBallots(ballot, promised) < 0)',
      },
    ],
  },
  {
    name: "hint_skips_new_owners",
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
    name: "hint_to_old_owner_only",
    breaks: "a hint for a previous owner goes only to that node and not to the current owners",
    edits: [
      {
        file: "node/core/repair/hinted-handoff.ts",
        search: "return isOwner ? [owner,",
        replace: "return owners.length > 0 ? [owner,",
      },
    ],
  },
  {
    name: "restored_ring_store_votes",
    breaks: "a node that knows of its rollback still votes with a ring store that lacks its later promises",
    script: "test/unit/node/core/repair/recovery/restored-files.test.ts",
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "this.#isOlderCopy(points, loss)",
        replace: "false",
      },
    ],
  },
];
