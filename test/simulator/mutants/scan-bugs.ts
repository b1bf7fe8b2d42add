import type { Mutant } from "./planted-bug.ts";

/** Mutants of scans. */
export const SCAN_BUGS: readonly Mutant[] = [
  {
    name: "page_ends_at_the_greatest_end",
    breaks: "a page goes as far as the owner that listed most, though another one has not come so far",
    edits: [
      {
        file: "node/core/coordinator/scan.ts",
        search: "(through !== undefined && compareBytes(through, end) < 0 ? through : end)",
        replace: "(through !== undefined && lists.length === 1 ? through : end)",
      },
    ],
  },
  {
    name: "any_list_is_believed",
    breaks: "a page shows what one owner lists, though others list something else or nothing",
    edits: [
      {
        file: "node/core/coordinator/scan.ts",
        search: "const isAgreed = same.length === r && same.every(",
        replace: "const isAgreed = same.length > r || same.some(",
      },
    ],
  },
  {
    name: "scan_asks_joining_owners",
    breaks: "a scan counts the lists of owners that do not have their copies yet",
    edits: [
      {
        file: "node/core/coordinator/scan.ts",
        search: "parts.ring.routes(partition).read;",
        replace: "{ owners: parts.ring.routes(partition).writeOwners };",
      },
    ],
  },
];
