import type { Mutant } from "./mutant.ts";

const ROWS = "node/core/storage/rows.ts";
const SCRIPT = "test/unit/node/core/repair/undecodable-rows.test.ts";

/** Bugs in the handling of records that match their checksum, but cannot be decoded. */
export const UNDECODABLE_MUTANTS: readonly Mutant[] = [
  {
    name: "undecodable_row_taken_for_corrupt",
    breaks: "a row that matches its digest is repaired or marked as lost because it cannot be decoded",
    needs: ["registers", "corrupt_row"],
    edits: [
      {
        file: ROWS,
        search: 'return { state: "undecodable" };',
        replace: 'return { state: "corrupt", owners: row.hintFor };',
      },
    ],
  },
  {
    name: "undecodable_record_swapped_in",
    breaks: "a replica acknowledges a swap to a record that it cannot decode",
    script: SCRIPT,
    edits: [
      { file: "node/core/storage/writer/apply.ts", search: " && isDecodable(incoming.record)", replace: "" },
    ],
  },
];
