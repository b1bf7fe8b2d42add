import type { Mutant } from "./mutant.ts";

const cache = "node/core/storage/cache.ts";
const client = "node/core/storage/client.ts";

/** Mutants of the digests that a replica keeps in memory. */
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
];
