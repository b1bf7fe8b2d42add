import type { Mutant } from "./planted-bug.ts";

/**
 * Mutants of the mechanisms that make replicas converge: Merkle trees, anti-entropy, hint markers, hint
 * limits and gossip.
 */
export const CONVERGENCE_BUGS: readonly Mutant[] = [
  {
    name: "value_not_in_merkle_leaf",
    breaks: "a Merkle leaf depends on the keys of its rows, but not on their values",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "this.#tree?.replaced(position, before?.digest, after?.digest);",
        replace: "this.#tree?.replaced(position, before?.position, after?.position);",
      },
    ],
  },
  {
    name: "leaf_not_updated_on_overwrite",
    breaks: "a Merkle leaf changes with the first write of a key, but not with later ones",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "this.#tree?.replaced(position, before?.digest, after?.digest);",
        replace: "if (before === undefined) this.#tree?.replaced(position, undefined, after?.digest);",
      },
    ],
  },
  {
    name: "fold_forgets_the_open_list",
    breaks: "a list of leaf changes is dropped when one block has it, before the others have it",
    edits: [
      {
        file: "node/core/storage/merkle/tree.ts",
        search: "const old = through + 1 - BLOCK_COUNT;",
        replace: "const old = through;",
      },
    ],
  },
  {
    name: "arriving_record_overwrites",
    breaks: "a record from another node replaces the stored one without a merge",
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "const merged = merge(before.record, arrived);",
        replace: "const merged = arrived.siblings.length > 0 ? arrived : merge(before.record, arrived);",
      },
    ],
  },
  {
    name: "half_of_the_leaves_compared",
    breaks: "anti-entropy skips every second leaf that differs",
    edits: [
      {
        file: "node/core/repair/anti-entropy/exchange.ts",
        search: "    this.#tally.leavesDiffering = leaves.length;\n",
        replace:
          "    leaves = leaves.filter((leaf) => leaf % 2 === 0);\n    this.#tally.leavesDiffering = leaves.length;\n",
      },
    ],
  },
  {
    name: "roots_always_equal",
    breaks: "a peer reports equal Merkle roots unless one of the two trees is empty",
    edits: [
      {
        file: "node/core/repair/anti-entropy/server.ts",
        search: "return ours === undefined || compareBytes(ours.root, theirs[i]!) !== 0;",
        replace: "return ours === undefined || (ours.keys === 0) !== theirs[i]!.every((byte) => byte === 0);",
      },
    ],
  },
  {
    name: "concurrent_copies_passed_over",
    breaks: "anti-entropy skips a row if each side has a write that the other lacks",
    edits: [
      {
        file: "node/core/repair/anti-entropy/sync.ts",
        search: 'else directions.push(their === undefined ? "push" : directionOf(our, their));',
        replace:
          'else if (their === undefined) directions.push("push");\n' +
          '        else directions.push(directionOf(our, their).replace("both", "neither"));',
      },
    ],
  },
  {
    name: "rotten_row_left_to_rot",
    breaks: "the scrub finds a corrupt row, but no co-owner is asked for a sound one",
    edits: [
      {
        file: "node/core/repair/scrub.ts",
        search: "    for (const position of read.corrupt) this.#parts.onCorrupt(position);\n",
        replace: "",
      },
    ],
  },
  {
    name: "wrong_leaf_left_wrong",
    breaks: "the scrub finds a wrong Merkle leaf, but does not compute it again",
    edits: [
      {
        file: "node/core/repair/scrub.ts",
        search: "for (let at = 0; at < leavesWrong.length; at += MAX_LEAVES_PER_READ) {",
        replace: "for (let at = leavesWrong.length; at < leavesWrong.length; at += MAX_LEAVES_PER_READ) {",
      },
    ],
  },
  {
    name: "full_stand_in_drops_and_acknowledges",
    breaks: "a stand-in without space acknowledges a hint that it does not store",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "    batch.hintsRefused += 1;\n    return refusal;\n",
        replace: "    batch.hintsRefused += 1;\n    return { ...applied, row: undefined };\n",
      },
    ],
  },
  {
    name: "tombstone_dropped_early",
    breaks: "a node removes a tombstone as soon as it is written",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search:
          "    table.replace(row, applied.row, rewrite);\n" +
          '    const before = checked.state === "sound" ? checked.record : undefined;\n' +
          "    table.recordChanged(position, before, applied.after);\n",
        replace:
          "    const isDead = applied.after.siblings.every(({ tombstone }) => tombstone);\n" +
          "    table.replace(row, isDead ? undefined : applied.row, rewrite);\n" +
          '    const before = checked.state === "sound" ? checked.record : undefined;\n' +
          "    table.recordChanged(position, before, isDead ? undefined : applied.after);\n",
      },
    ],
  },
  {
    name: "marker_forgotten_though_changed",
    breaks: "a node removes a marker although its key was written during the delivery",
    edits: [
      {
        file: "node/core/storage/writer/hints.ts",
        search: "  const owed = own === undefined ? row.digest : owedDigest(row, own, hash);\n",
        replace:
          "  const owed = row.record.length === 0 ? digest : own === undefined ? row.digest : owedDigest(row, own, hash);\n",
      },
    ],
  },
  {
    name: "gossip_takes_older_entries",
    breaks: "an older gossip entry replaces a later one of the same node",
    edits: [
      {
        file: "node/core/membership/member-table.ts",
        search: "known === undefined ? !this.#hasRoomFor(stamp) : compareStamps(stamp, stampOf(known)) <= 0",
        replace: "known === undefined ? !this.#hasRoomFor(stamp) : stamp[1] === 0",
      },
      {
        file: "node/core/membership/member-table.ts",
        search: "return stamp === undefined || compareStamps(stampOf(entry), stamp) > 0;",
        replace: "return stamp === undefined || compareStamps(stampOf(entry), stamp) !== 0;",
      },
    ],
  },
  {
    name: "recovering_replica_votes",
    breaks: 'the "not found" of a node that lost its data counts for R',
    edits: [
      {
        file: "node/core/replica.ts",
        search: 'read.status === "failed" || this.#parts.isVoter();',
        replace: 'read.status === "failed" || !this.#parts.isVoter() || this.#parts.isVoter();',
      },
      {
        file: "node/core/coordinator/quorum-read.ts",
        search: 'const isVote = !("recovering" in read && read.recovering) && this.#parts.isVoter(node);',
        replace: "const isVote = node.length > 0;",
      },
    ],
  },
  {
    name: "recovered_after_one_comparison",
    breaks: "a node that lost its data ends its recovery after it was compared with one co-owner",
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "return owners.every((owner) => owner === this.#self || peers?.has(owner) === true);",
        replace: "return owners.length === 1 || owners.some((owner) => peers?.has(owner) === true);",
      },
    ],
  },
  {
    name: "recovery_forgotten_at_restart",
    breaks: "a node that restarts during its recovery no longer knows that it lost data",
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "this.#identity = { storeId, lostStores, recovering, hasLocalEvidence };",
        replace:
          'this.#identity = { storeId, lostStores, recovering: recovering && storeId === "", hasLocalEvidence };',
      },
    ],
  },
  {
    name: "rotten_root_not_mended",
    breaks: "a node finds a corrupt Merkle root, but does not compute it again",
    edits: [
      {
        file: "node/core/storage/merkle/tree.ts",
        search: "    if (isDoubtful) leaves.sumAgain();\n",
        replace: "",
      },
    ],
  },
];
