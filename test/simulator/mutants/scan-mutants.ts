import type { Mutant } from "./mutant.ts";

/** Mutants of scans. */
export const SCAN_MUTANTS: readonly Mutant[] = [
  {
    name: "page_ends_at_furthest_owner",
    breaks:
      "a page extends to the furthest position that any owner returned, although another owner stopped " +
      "earlier",
    edits: [
      {
        file: "node/core/coordinator/scan.ts",
        search: "(through !== undefined && compareBytes(through, end) < 0 ? through : end)",
        replace: "(through !== undefined && lists.length === 1 ? through : end)",
      },
    ],
  },
  {
    name: "scan_trusts_one_owner",
    breaks: "a page returns one owner's record although the other owners returned a different one or none",
    edits: [
      {
        file: "node/core/coordinator/scan.ts",
        search: "const isAgreed = same.length === r && same.every(",
        replace: "const isAgreed = same.length > r || same.some(",
      },
    ],
  },
  {
    name: "scan_reads_joining_owners",
    breaks: "a scan counts responses from joining owners that have not received their data yet",
    edits: [
      {
        file: "node/core/coordinator/scan.ts",
        search: "deps.ring.routes(partition).read;",
        replace: "{ owners: deps.ring.routes(partition).writeOwners };",
      },
    ],
  },
];
