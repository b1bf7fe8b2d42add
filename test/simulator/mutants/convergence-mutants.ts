import type { Mutant } from "./mutant.ts";

/**
 * Mutants of the mechanisms that make replicas converge: Merkle trees, anti-entropy, hint markers, hint
 * limits and gossip.
 */
export const CONVERGENCE_MUTANTS: readonly Mutant[] = [
  {
    name: "value_not_in_merkle_leaf",
    breaks: "a Merkle leaf depends on the keys of its rows, but not on their values",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "this.#tree?.recordRowChange(position, before?.digest, after?.digest);",
        replace: "this.#tree?.recordRowChange(position, before?.position, after?.position);",
      },
    ],
  },
  {
    name: "leaf_not_updated_on_overwrite",
    breaks: "a Merkle leaf is updated by the first write of a key, but not by later ones",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "this.#tree?.recordRowChange(position, before?.digest, after?.digest);",
        replace: "if (before === undefined) this.#tree?.recordRowChange(position, undefined, after?.digest);",
      },
    ],
  },
  {
    name: "leaf_changes_dropped_before_fold",
    breaks: "a list of leaf changes is deleted before it has been folded into all blocks",
    edits: [
      {
        file: "node/core/storage/merkle/tree.ts",
        search: "const obsoleteSeq = appliedSeq + 1 - BLOCK_COUNT;",
        replace: "const obsoleteSeq = appliedSeq;",
      },
    ],
  },
  {
    name: "incoming_record_overwrites",
    breaks: "a record from another node overwrites the stored one instead of being merged",
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "merge(before.record, received)",
        replace: "received.siblings.length > 0 ? received : merge(before.record, received)",
      },
    ],
  },
  {
    name: "half_of_the_leaves_compared",
    breaks: "anti-entropy skips every second leaf that differs",
    edits: [
      {
        file: "node/core/repair/anti-entropy/exchange.ts",
        search: "    this.#counters.leavesDiffering = leaves.length;\n",
        replace:
          "    leaves = leaves.filter((leaf) => leaf % 2 === 0);\n" +
          "    this.#counters.leavesDiffering = leaves.length;\n",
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
    name: "concurrent_versions_skipped",
    breaks: "anti-entropy skips a row if the two versions are concurrent",
    edits: [
      {
        file: "node/core/repair/anti-entropy/sync.ts",
        search: "chooseDirection(localVersions, remoteVersions)",
        replace: 'chooseDirection(localVersions, remoteVersions).replace("both", "neither")',
      },
    ],
  },
  {
    name: "corrupt_row_not_repaired",
    breaks: "the scrub finds a corrupt row but does not fetch a valid one from a peer replica",
    needs: ["registers", "corrupt_row"],
    edits: [
      {
        file: "node/core/repair/scrub.ts",
        search: "    for (const position of corrupt) this.#deps.onCorrupt(position);\n",
        replace: "",
      },
    ],
  },
  {
    name: "corrupt_row_replaced_as_valid",
    breaks: "the first write or copy that reaches a corrupt row makes it valid",
    needs: ["registers", "corrupt_row"],
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "wasLost && table.holdsReplicas",
        replace: "false",
      },
    ],
  },
  {
    name: "partial_row_completed_early",
    breaks: "a partial row becomes valid without the copy of an owner that is down",
    needs: ["registers", "corrupt_row", "three_replicas"],
    edits: [
      {
        file: "node/core/repair/corrupt-rows.ts",
        search: "!reachable.includes(id) && !isLeaving(id)",
        replace: "false",
      },
    ],
  },
  {
    name: "partial_row_counted",
    breaks: "a partial row counts toward R and toward a majority",
    needs: ["spare_owner", "owner_races"],
    edits: [
      {
        file: "node/core/storage/reader/reader.ts",
        search: "{ ...read, digest, recovering: true }",
        replace: "{ ...read, digest }",
      },
    ],
  },
  {
    name: "corrupt_leaf_not_rebuilt",
    breaks: "the scrub finds a corrupt Merkle leaf but does not rebuild it",
    edits: [
      {
        file: "node/core/repair/scrub.ts",
        search: "for (let at = 0; at < invalidLeaves.length; at += MAX_LEAVES_PER_READ) {",
        replace:
          "for (let at = invalidLeaves.length; at < invalidLeaves.length; at += MAX_LEAVES_PER_READ) {",
      },
    ],
  },
  {
    name: "full_fallback_acks_dropped_hint",
    breaks: "a fallback node at its hint limit acknowledges a hint that it does not store",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "    batch.hintsRejected += 1;\n    return error;\n",
        replace: "    batch.hintsRejected += 1;\n    return { ...applied, row: undefined };\n",
      },
    ],
  },
  {
    name: "tombstone_dropped_early",
    breaks: "a node purges a tombstone as soon as it is written",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search:
          "    table.replace(row, after, rewrite);\n" +
          '    const before = checked.state === "valid" ? checked.record : undefined;\n' +
          "    table.recordChanged(position, before, applied.after);\n",
        replace:
          "    const isDead = applied.after.siblings.every(({ tombstone }) => tombstone);\n" +
          "    table.replace(row, isDead ? undefined : after, rewrite);\n" +
          '    const before = checked.state === "valid" ? checked.record : undefined;\n' +
          "    if (before || !isDead) table.recordChanged(position, before, isDead ? undefined : applied.after);\n",
      },
    ],
  },
  {
    name: "changed_hint_marker_deleted",
    breaks: "a node deletes a hint marker although its key was written during handoff",
    edits: [
      {
        file: "node/core/storage/writer/hints.ts",
        search: "  const pending = own === undefined ? row.digest : pendingDigest(row, own, hash);\n",
        replace:
          "  const pending = row.record.length === 0 ? digest : own === undefined ? row.digest : pendingDigest(row, own, hash);\n",
      },
    ],
  },
  {
    name: "gossip_accepts_older_entries",
    breaks: "an older gossip entry replaces a newer one for the same node",
    edits: [
      {
        file: "node/core/membership/member-table.ts",
        search:
          "known === undefined\n" +
          "          ? !this.#hasCapacityFor(entryVersion)\n" +
          "          : compareEntryVersions(entryVersion, entryVersionOf(known)) <= 0",
        replace: "known === undefined ? !this.#hasCapacityFor(entryVersion) : entryVersion[1] === 0",
      },
      {
        file: "node/core/membership/member-table.ts",
        search:
          "return entryVersion === undefined || compareEntryVersions(entryVersionOf(entry), entryVersion) > 0;",
        replace:
          "return entryVersion === undefined || compareEntryVersions(entryVersionOf(entry), entryVersion) !== 0;",
      },
    ],
  },
  {
    name: "recovering_replica_counts_for_r",
    breaks: 'a "not found" from a node that lost its data counts toward R',
    needs: ["registers", "three_replicas", "lost_database", "read_quorum_1"],
    edits: [
      {
        file: "node/core/replica.ts",
        search: "hasFailed || (counted && this.#deps.countsForQuorum(partitions))",
        replace: "hasFailed || counted || partitions.length > 0",
      },
      {
        file: "node/core/coordinator/quorum/read-round.ts",
        search:
          'const countsForQuorum = !("recovering" in read && read.recovering) && this.#countsForQuorum(node);',
        replace: "const countsForQuorum = node.length > 0;",
      },
    ],
  },
  {
    name: "recovered_after_one_exchange",
    breaks: "a node that lost its data finishes recovery after syncing with only one peer replica",
    needs: ["registers", "lost_database"],
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "return owners.every((owner) => owner === this.#self || peers?.has(owner) === true);",
        replace: "return owners.length === 1 || owners.some((owner) => peers?.has(owner) === true);",
      },
    ],
  },
  {
    name: "one_partition_recovers_all",
    breaks: "a recovering node counts toward R in all partitions once it has compared one",
    needs: ["registers", "lost_database"],
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "owners.includes(this.#self) && this.#isRecovered(partition, owners);",
        replace: "owners.includes(this.#self) && this.#compared.size > 0;",
      },
    ],
  },
  {
    name: "prefill_counts_as_synced",
    breaks: "a prefill misses a row, and the leaves are not compared after it",
    needs: ["registers", "owner_races", "file_order", "default_quorums"],
    edits: [
      {
        file: "node/core/repair/anti-entropy/exchange.ts",
        search: "client);\n      leaves = await this.#recheckLeaves(leaves, partitions, client);",
        replace: "client);\n      leaves = [];",
      },
      // A prefill may miss rows, but rarely does with the few keys of a seed. This alone is harmless.
      {
        file: "node/core/repair/anti-entropy/exchange.ts",
        search: "return this.#repairRows(rows, partitions, client);",
        replace: "return this.#repairRows(rows.slice(1), partitions, client);",
      },
      {
        file: "node/core/repair/anti-entropy/stream.ts",
        search: "splitIntoBatches(page.rows,",
        replace: "splitIntoBatches(page.rows.slice(1),",
      },
    ],
  },
  {
    name: "streamed_page_never_expires",
    breaks: "a streamed record is stored after the tombstone that deleted it has been purged",
    script: "test/unit/node/core/repair/anti-entropy/stream.test.ts",
    edits: [
      {
        file: "node/core/repair/anti-entropy/stream.ts",
        search: "if (clock.monotonicMs() > expiresMs) return;",
        replace: "",
      },
    ],
  },
  {
    name: "stream_sends_damaged_rows",
    breaks: "a corrupt row on the source ends every stream",
    script: "test/unit/node/core/repair/anti-entropy/stream.test.ts",
    edits: [
      {
        file: "node/core/storage/reader/merkle.ts",
        search: "if (isIntact({ position, digest, record, localActor: NO_ACTOR, hintFor: [] }, hash)) ",
        replace: "",
      },
    ],
  },
  {
    name: "stream_does_not_yield",
    breaks: "a client's write that has waited for one batch of a stream is committed with the next",
    script: "test/unit/node/core/repair/anti-entropy/stream.test.ts",
    edits: [
      {
        file: "node/core/repair/anti-entropy/stream.ts",
        search: "await this.#yieldToEarlierWrites();",
        replace: "",
      },
    ],
  },
  {
    name: "streams_write_at_once",
    breaks: "a client's write waits for a batch of every stream",
    script: "test/unit/node/core/repair/anti-entropy/stream.test.ts",
    edits: [
      {
        file: "node/core/repair/anti-entropy/stream.ts",
        search: "this.#lastBatch = Promise.allSettled([stored]);",
        replace: "",
      },
    ],
  },
  {
    name: "restart_ends_recovery",
    breaks: "a restart ends the recovery of a node that lost its data",
    needs: ["registers", "lost_database"],
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "this.#identity = { storeId, lostStores, recovering, hasLocalEvidence, lostRows };",
        replace:
          'this.#identity = { storeId, lostStores, recovering: recovering && storeId === "", hasLocalEvidence, lostRows };',
      },
    ],
  },
  {
    name: "corrupt_root_not_rebuilt",
    breaks: "a node finds a corrupt Merkle root but does not rebuild it",
    edits: [
      {
        file: "node/core/storage/merkle/tree.ts",
        search: "    if (isInvalid) leaves.recomputeRoot();\n",
        replace: "",
      },
    ],
  },
  {
    name: "local_parts_dropped",
    breaks:
      "a replica stores a newer record as it came, without the attempts or Paxos state that only its own had",
    needs: ["registers", "conditional_writes", "spare_owner"],
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "Object.keys(merged).every(isSame) &&",
        replace: "",
      },
    ],
  },
];
