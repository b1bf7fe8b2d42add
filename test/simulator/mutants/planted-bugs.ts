import { CONDITIONAL_BUGS } from "./conditional-bugs.ts";
import { CONVERGENCE_BUGS } from "./convergence-bugs.ts";
import { EXPIRY_BUGS } from "./expiry-bugs.ts";
import type { Mutant } from "./planted-bug.ts";
import { LATEST_BUGS } from "./latest-bugs.ts";
import { RING_BUGS } from "./ring-bugs.ts";
import { SCAN_BUGS } from "./scan-bugs.ts";
import { METADATA_BUGS } from "./metadata-bugs.ts";
import { SEAL_BUGS } from "./seal-bugs.ts";

/** All mutants that the simulator must detect. planted-bug.ts defines the format. */
export const MUTANTS: readonly Mutant[] = [
  {
    name: "ack_before_sync",
    breaks: "the writer acknowledges a write before its commit",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "      batch.data.commit();\n",
        replace: "      this.#release(batch, undefined);\n      batch.data.commit();\n",
      },
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "    this.#maxWrites *= 2;\n    this.#release(batch, undefined);\n",
        replace: "    this.#maxWrites *= 2;\n",
      },
    ],
  },
  {
    name: "dot_reused_after_lost_row",
    breaks: "a dot's counter follows from the row alone, so old dots come again after a lost row",
    edits: [
      {
        file: "node/core/version/vector-clock.ts",
        search: "    for (;;) {\n      this.#lastEpoch += 1;\n",
        replace:
          "    const reused = `${this.#databaseActor}#1` as ActorId;\n" +
          "    if (reused.length > 0) return { actor: reused, n: highestOf(coverage, reused) + 1 };\n" +
          "    for (;;) {\n      this.#lastEpoch += 1;\n",
      },
    ],
  },
  {
    name: "dot_reused_after_failed_commit",
    breaks: "the writer keeps its actor after a failed commit",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "    this.#mint.renew(drawId(this.#parts.random));\n",
        replace: "",
      },
    ],
  },
  {
    name: "dot_reused_after_restart",
    breaks: "a process takes its actor from the database, so old dots come again on a restored disk",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "new ActorMint(drawId(parts.random))",
        replace: "new ActorMint(rememberedActor(parts.data) ?? drawId(parts.random))",
      },
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "function handedOut(",
        replace:
          "function rememberedActor(database: Database): string | undefined {\n" +
          "  const row = database.scan(undefined, 1_000).find(({ mine }) => mine.length > 0);\n" +
          "  return row === undefined ? undefined : String.fromCharCode(...row.mine).slice(0, 16);\n" +
          "}\n\nfunction handedOut(",
      },
    ],
  },
  {
    name: "put_context_covers_more_than_its_dot",
    breaks: "the context of a put covers the whole record, and not only what its client saw",
    edits: [
      {
        file: "node/core/coordinator/put.ts",
        search: "coverage: withDot(write.seen, local.dot),",
        replace: "coverage: decodeRecord(local.record).coverage,",
      },
    ],
  },
  {
    name: "delta_instead_of_whole_record",
    breaks: "a coordinator sends the new value alone, with the coverage of the whole record",
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "    record: bytes,\n",
        replace:
          "    record: encodeRecord({ ...after, siblings: after.siblings.filter((sibling) => sibling.dot === dot) }),\n",
      },
    ],
  },
  {
    name: "stand_in_not_found_counted_at_once",
    breaks: 'the "not found" of a stand-in counts before all healthy owners have answered',
    edits: [
      {
        file: "node/core/coordinator/quorum.ts",
        search: "ignorant > 0 && this.#allOwnersHeard()",
        replace: "ignorant > 0",
      },
    ],
  },
  {
    name: "leftover_copy_counted_at_once",
    breaks: "the copy of a previous owner counts before all healthy owners have answered",
    edits: [
      {
        file: "node/core/coordinator/quorum.ts",
        search: " && vote.hintFor.length > 0",
        replace: "",
      },
    ],
  },
  {
    name: "merge_tests_the_vector_only",
    breaks: "a merge ignores the loose dots of both copies",
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "else if (order < 0 && !covers(right.coverage, mine!.dot)) kept",
        replace:
          "else if (order < 0 && mine!.dot.n > (right.coverage.vector.get(mine!.dot.actor) ?? 0)) kept",
      },
      {
        file: "node/core/version/record.ts",
        search: "else if (order > 0 && !covers(left.coverage, theirs!.dot)) kept",
        replace:
          "else if (order > 0 && theirs!.dot.n > (left.coverage.vector.get(theirs!.dot.actor) ?? 0)) kept",
      },
    ],
  },
  {
    name: "read_repair_by_last_writer",
    breaks: "a read keeps the copy with the latest time, and does not merge",
    edits: [
      {
        file: "node/core/coordinator/quorum-read.ts",
        search: "for (const other of others) record = merge(record, decodeRecord(other.record));",
        replace:
          "const at = (of: KeyRecord): number => Math.max(0, ...of.siblings.map(({ modifiedMs }) => modifiedMs));\n" +
          "    for (const other of others.map((found) => decodeRecord(found.record))) if (at(other) > at(record)) record = other;",
      },
    ],
  },
  {
    name: "digest_mismatch_ignored",
    breaks: "a read takes a copy with another digest for an equal copy",
    edits: [
      {
        file: "node/core/coordinator/quorum-read.ts",
        search: "if (unknown.length === 0) return round.result(true);",
        replace: "if (unknown.length >= 0) return round.result(true);",
      },
    ],
  },
  {
    name: "forwarded_again",
    breaks: "a node hands on a request that was handed to it",
    edits: [
      {
        file: "node/core/coordinator/forward.ts",
        search: "this.#coordinate(forwarded, { ...plan, deadlineMs, mintBeforeMs })",
        replace: "this.forward(forwarded, { ...plan, deadlineMs, mintBeforeMs }, undefined)",
      },
    ],
  },
  {
    name: "handed_dot_forgotten",
    breaks: "a node that gets a write from another node gives it a second dot",
    edits: [
      {
        file: "node/core/coordinator/put.ts",
        search: "...(handed === undefined ? {} : { dot: handed.dot }),",
        replace: "",
      },
    ],
  },
  {
    name: "replaced_attempts_forgotten",
    breaks: "a node does not know a retry whose first attempt it has seen replaced",
    edits: [
      {
        file: "node/core/version/superseded.ts",
        search: "if (siblings.length < 2)",
        replace: "if (siblings.length > 0)",
      },
    ],
  },
  {
    name: "replaced_attempts_not_logged",
    breaks: "an owner knows of a replaced attempt only during the batch that replaces it",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "    this.#replaced.flush();\n",
        replace: "",
      },
    ],
  },
  {
    name: "repeated_delete_taken_for_replaced",
    breaks: "a node drops a delete that has itself replaced its first attempt",
    edits: [
      {
        file: "node/core/version/superseded.ts",
        search: "return !tombstone && ",
        replace: "return (tombstone || !tombstone) && ",
      },
    ],
  },
  {
    name: "checksum_not_verified",
    breaks: "a node serves rows without checking their digests",
    edits: [
      {
        file: "node/core/storage/rows.ts",
        search: "return compareBytes(hash.md5(row.record), row.digest) === 0;",
        replace: "return hash.md5(row.record).length === row.digest.length;",
      },
    ],
  },
  {
    name: "refusal_counted_as_acknowledgement",
    breaks: "a replica that did not store a write counts for W",
    edits: [
      {
        file: "node/core/coordinator/replication.ts",
        search: 'this.#settle(attempt, stored.ok ? "stored" : "failed");',
        replace: 'this.#settle(attempt, "stored");',
      },
    ],
  },
  {
    name: "blind_put_overwrites",
    breaks: "a put without a context replaces values that its client never saw",
    edits: [
      {
        file: "node/core/version/record.ts",
        search: "const unseen = unseenSiblings(record, seen);",
        replace: "const unseen = seen.vector.size > 0 ? unseenSiblings(record, seen) : [];",
      },
    ],
  },
  {
    name: "delete_rests_on_any_tombstone",
    breaks: "a delete is acknowledged although fewer than W owners have the tombstone",
    edits: [
      {
        file: "node/core/coordinator/put.ts",
        search: "restsOnOwners && isKept(holders, plan))",
        replace: "restsOnOwners)",
      },
    ],
  },
  {
    name: "delete_rests_on_stand_ins",
    breaks: "a delete is acknowledged because stand-ins have nothing under the key",
    edits: [
      {
        file: "node/core/coordinator/put.ts",
        search: "const restsOnOwners = ownersAnswered >= plan.quorum.r;",
        replace: "const restsOnOwners = ownersAnswered >= 0;",
      },
    ],
  },
  {
    name: "hint_forgotten_before_ack",
    breaks: "a stand-in removes a hint when it sends it, before the owner has stored it",
    edits: [
      {
        file: "node/core/repair/hinted-handoff.ts",
        search: "    const fates = await Promise.all(asked",
        replace:
          "    void this.#parts.store.forgetHint({ position, digest: hint.digest, owner });\n    const fates = await Promise.all(asked",
      },
    ],
  },
  {
    name: "hint_forgotten_though_changed",
    breaks: "a stand-in removes a hint although a later write changed it during the delivery",
    edits: [
      {
        file: "node/core/storage/writer/hints.ts",
        search: "  if (owed === undefined || compareBytes(owed, digest) !== 0) return row;\n",
        replace: "  if (owed === undefined || digest.length === 0) return row;\n",
      },
    ],
  },
  {
    name: "hint_for_two_forgotten_after_one",
    breaks: "a stand-in removes a hint for two owners when one of them has it",
    edits: [
      {
        file: "node/core/storage/writer/hints.ts",
        search: "return hintFor.length === 0 ? undefined : { ...row, hintFor };",
        replace: "return hintFor.length >= 0 ? undefined : { ...row, hintFor };",
      },
    ],
  },
  {
    name: "missed_put_forgotten",
    breaks: "no node stores a marker for an owner that missed a put",
    edits: [
      {
        file: "node/core/coordinator/replication.ts",
        search: "store.mark({ position, owners })",
        replace: "store.store({ position, record, hintFor: [] })",
      },
    ],
  },
  {
    name: "stalled_node_convicts_others",
    breaks: "a node that was stopped takes that time for the silence of its peers",
    edits: [
      {
        file: "node/core/membership/failure-detector.ts",
        search:
          "    if (lateMs > DETECTOR.stallMs) {\n      this.#stallEndMs = nowMs;\n      return { probe: [], stalledMs: lateMs };\n    }\n    this.#tick += 1;",
        replace: "    this.#tick += 1 + Math.max(0, Math.round(lateMs / DETECTOR.tickMs));",
      },
    ],
  },
  {
    name: "silence_ignored",
    breaks: "a node believes a connected peer up, however long the peer is silent",
    edits: [
      {
        file: "node/core/membership/failure-detector.ts",
        search: "if (this.#ticksSince(peer.silentSince) >= DETECTOR.silentTicks) {",
        replace: "if (this.#ticksSince(peer.silentSince) >= Infinity) {",
      },
    ],
  },
  ...CONVERGENCE_BUGS,
  ...SEAL_BUGS,
  ...METADATA_BUGS,
  ...EXPIRY_BUGS,
  ...SCAN_BUGS,
  ...RING_BUGS,
  ...LATEST_BUGS,
  ...CONDITIONAL_BUGS,
];
