import type { Mutant } from "./mutant.ts";

const UNREADABLE = "node/core/coordinator/scan/unreadable.ts";
const UNREADABLE_SCRIPT = "test/unit/node/core/coordinator/scan/unreadable.test.ts";
const INDEX = "node/core/storage/bucket-index.ts";
const INDEX_SCRIPT = "test/unit/node/core/storage/bucket-index.test.ts";

/** Mutants of scans and ranges. */
export const SCAN_MUTANTS: readonly Mutant[] = [
  {
    name: "page_ends_at_furthest_owner",
    breaks:
      "a page extends to the furthest position that any owner returned, although another owner stopped " +
      "earlier",
    edits: [
      {
        file: "node/core/coordinator/scan/page.ts",
        search: "(through !== undefined && compare(through, end) < 0 ? through : end)",
        replace: "(through !== undefined && lists.length === 1 ? through : end)",
      },
    ],
  },
  {
    name: "scan_trusts_one_owner",
    breaks: "a page returns one owner's record although the other owners returned a different one or none",
    edits: [
      {
        file: "node/core/coordinator/scan/page.ts",
        search: "const isAgreed = same.length >= r && same.every(",
        replace: "const isAgreed = same.length > r || same.some(",
      },
    ],
  },
  {
    name: "scan_reads_joining_owners",
    breaks: "a scan counts responses from joining owners that have not received their data yet",
    needs: ["registers", "scans", "ring_change"],
    edits: [
      {
        file: "node/core/coordinator/scan/scan.ts",
        search: "deps.ring.routes(partition).read;",
        replace: "{ owners: deps.ring.routes(partition).writeOwners };",
      },
    ],
  },
  {
    name: "scan_hides_lost_key",
    breaks: "a page leaves out a key that has no intact copy without counting it",
    script: UNREADABLE_SCRIPT,
    edits: [{ file: UNREADABLE, search: "unreadable: [...unnamed.values()]", replace: "unreadable: []" }],
  },
  {
    name: "scan_gives_up_on_silent_owner",
    breaks: "a page counts a key as unreadable although an owner that is down may have it",
    script: UNREADABLE_SCRIPT,
    edits: [{ file: UNREADABLE, search: "unanswered.has(id) && !marked.has(id)", replace: "false" }],
  },
  {
    name: "new_row_not_indexed",
    breaks: "the bucket index gets no entry for a row that is added to a database with other rows",
    edits: [
      {
        file: INDEX,
        search: "after === undefined || this.#add(entryOf(after))",
        replace: "after === undefined",
      },
    ],
  },
  {
    name: "index_gap_ignored",
    breaks: "a listing takes the next block of the bucket index for one that is missing",
    needs: ["damaged_index"],
    edits: [{ file: INDEX, search: " || compareBytes(after, indexKey) >= 0", replace: "" }],
  },
  {
    name: "incomplete_index_trusted",
    breaks: "a listing relies on a bucket index that has missed a write",
    script: INDEX_SCRIPT,
    edits: [{ file: INDEX, search: "if (block === undefined) this.invalidate();", replace: "" }],
  },
  {
    name: "corrupt_name_indexed",
    breaks: "a build lists a corrupt row only under the name that it seems to have",
    script: INDEX_SCRIPT,
    edits: [{ file: INDEX, search: "matchingDigest(row, hash) === undefined", replace: "false" }],
  },
  {
    name: "scrub_trusts_bucket_index",
    breaks: "the scrub does not compare the rows with a bucket index that claims to be complete",
    needs: ["damaged_index"],
    edits: [
      {
        file: "node/core/storage/reader/verify.ts",
        search: "!this.#bucketIndex.has(row)",
        replace: "!this.#bucketIndex.isComplete",
      },
    ],
  },
  {
    name: "buckets_listed_without_quorum",
    breaks: "a listing of the buckets settles for the nodes that have answered from their index",
    script: "test/unit/node/core/coordinator/scan/buckets.test.ts",
    edits: [
      {
        file: "node/core/coordinator/scan/buckets.ts",
        search: "count >= plan.quorum.r",
        replace: "count >= 0",
      },
    ],
  },
  {
    name: "range_ends_at_furthest_owner",
    breaks: "a page of a range extends beyond the point at which one owner's list stopped",
    needs: ["missed_writes", "default_quorums"],
    edits: [
      {
        file: "node/core/coordinator/scan/page.ts",
        search: "const end = findPageEnd(lists, complete, order);",
        replace:
          'const end = order.cursor === "position" || lists.length === 0 ? findPageEnd(lists, complete, order) : ' +
          "lists.map(({ through }) => through ?? complete).sort(order.compare).at(-1)!;",
      },
    ],
  },
  {
    name: "range_trusts_one_list",
    breaks:
      "a range returns an item that only one owner lists without reading it, although the others deleted it",
    needs: ["items", "default_quorums", "isolation"],
    edits: [
      {
        file: "node/core/coordinator/scan/page.ts",
        search: "same.length >= r &&",
        replace: '(same.length >= r || cursor === "key") &&',
      },
    ],
  },
  {
    name: "range_reads_joining_owners",
    breaks: "a range counts the lists of joining owners that have not received their data yet",
    needs: ["items", "ring_change"],
    edits: [
      {
        file: "node/core/coordinator/scan/range.ts",
        search: "nextOwnerFirst(plan.routes.read.owners,",
        replace: "nextOwnerFirst(plan.routes.writeOwners,",
      },
    ],
  },
  {
    name: "range_delete_without_context",
    breaks: "a range delete removes an item's current versions instead of those that it read",
    needs: ["items"],
    edits: [
      {
        file: "node/core/coordinator/scan/range.ts",
        search: "sendsContext ? context : undefined",
        replace: "undefined",
      },
    ],
  },
];
