import type { Mutant } from "./mutant.ts";

const cache = "node/core/storage/cache.ts";
const client = "node/core/storage/client.ts";
const PUT_MERGER_TESTS = "test/unit/node/core/storage/put-merger.test.ts";

/** Mutants of the digests and rows that a replica keeps in memory, or compares in place of records. */
export const DIGEST_MUTANTS: readonly Mutant[] = [
  {
    name: "digest_of_failed_commit",
    breaks: "a replica vouches for a write whose commit has failed",
    needs: ["registers", "disk_full"],
    edits: [{ file: client, search: "batch.error !== undefined || ", replace: "" }],
  },
  {
    name: "digest_outlives_write",
    breaks: "a replica keeps the digest of a row that it overwrites",
    edits: [{ file: cache, search: "    this.#digests.delete(position);\n", replace: "" }],
  },
  {
    name: "digest_of_overlapped_write",
    breaks: "a replica caches the digest of a write although a later one is in flight",
    edits: [{ file: cache, search: "mayFill: count === 1", replace: "mayFill: true" }],
  },
  {
    name: "digest_of_corrupt_row",
    breaks: "a replica vouches for a row that it has found corrupt",
    needs: ["registers", "corrupt_row"],
    edits: [{ file: client, search: "found.dataRowsCorrupt > 0", replace: "false" }],
  },
  {
    name: "digest_of_lost_row",
    breaks: "a replica vouches for a row that its Merkle tree shows to be lost",
    needs: ["registers", "lost_row"],
    edits: [{ file: client, search: "read.invalidLeaves.length > 0", replace: "false" }],
  },
  {
    name: "gets_skip_hints",
    breaks: "a node answers gets without the hints that it has acknowledged",
    script: "test/unit/node/core/storage/hint-reads.test.ts",
    edits: [{ file: client, search: "this.#rows.hints !== 0", replace: "rows.hints !== 0" }],
  },
  {
    name: "swap_of_any_record",
    breaks: "a replica swaps a record that is not the one on which the put was built",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "const { baseDigest, digest } = swap;",
        replace: "const [{ digest }, baseDigest] = [swap, this.read(position)?.digest ?? swap.baseDigest];",
      },
    ],
  },
  {
    name: "swap_of_tombstone",
    breaks: "a replica swaps a value and a tombstone, and leaves its indexes as they were",
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "visibleLifetimes(record, 0).length > 0 && isRemovedByExpiry(record)",
        replace: "true",
      },
      {
        file: "node/core/storage/writer/apply.ts",
        search: "isCollectable(after, 0) === isCollectable(before, 0)",
        replace: "true",
      },
    ],
  },
  {
    name: "put_row_outlives_write",
    breaks: "the main thread applies a put to a row that another write has changed since it was read",
    edits: [{ file: cache, search: "    this.#putRows.delete(cacheKey);\n", replace: "" }],
  },
  {
    name: "put_row_outlives_purge",
    breaks: "the main thread applies a put to a row that tombstone GC has purged",
    script: PUT_MERGER_TESTS,
    edits: [
      {
        file: cache,
        search: "this.#beginWrite(position));\n    const result = await this.#store.purge(rows);",
        replace: "toCacheKey(position)).slice(0, 0);\n    const result = await this.#store.purge(rows);",
      },
    ],
  },
  {
    name: "put_row_outlives_sweep",
    breaks: "the main thread applies a put to a row that a sweep has removed",
    script: PUT_MERGER_TESTS,
    edits: [{ file: cache, search: "this.#endWrite(this.#beginWrite(position));", replace: ";" }],
  },
  {
    name: "cached_row_keeps_old_actor",
    breaks: "a cached row keeps its actor although a put has given the stored row another",
    script: PUT_MERGER_TESTS,
    edits: [
      { file: cache, search: "undefined ? merged.dot.actor :", replace: "undefined ? entry!.localActor :" },
    ],
  },
  {
    name: "threads_share_epochs",
    breaks: "the main thread and the writer begin actors with the same epochs",
    script: PUT_MERGER_TESTS,
    edits: [
      {
        file: "node/core/version/vector-clock.ts",
        search: "MAIN_THREAD_EPOCHS = 2",
        replace: "MAIN_THREAD_EPOCHS = 1",
      },
    ],
  },
  {
    name: "main_thread_keeps_prefix",
    breaks: "the main thread continues an actor whose last dot was sent to the peers but not committed",
    script: PUT_MERGER_TESTS,
    edits: [
      {
        file: "node/core/storage/put-merger.ts",
        search: "this.#coordinationDeps?.actors.rotate(prefix);",
        replace: "",
      },
    ],
  },
  {
    name: "refused_dot_continued",
    breaks:
      "the writer keeps its actor prefix after refusing a record whose dot the main thread has allocated",
    script: PUT_MERGER_TESTS,
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: "else this.#actors.rotate();",
        replace: "",
      },
    ],
  },
  {
    name: "batch_answered_in_order",
    breaks: "a response in a part of a batch goes to the first unanswered read instead of its own",
    script: "test/unit/node/core/coordinator/quorum/shared-reads.test.ts",
    edits: [
      {
        file: "node/core/rpc/batches.ts",
        search: "for (const { index, response } of part) {",
        replace: "for (const { response } of part) { const index = callers.findIndex(Boolean);",
      },
    ],
  },
  {
    name: "metadata_taken_for_record",
    breaks: "a read repair stores a record whose values were omitted",
    edits: [
      {
        file: "node/core/coordinator/quorum/read-round.ts",
        search: "const { digest, record, cached, hintFor, metadata } = read;",
        replace: "const { digest, metadata, record = metadata?.bytes, cached, hintFor } = read;",
      },
    ],
  },
];
