import type { Mutant } from "./mutant.ts";

/** Mutants of how the usage of a bucket is measured. */
export const QUOTA_MUTANTS: readonly Mutant[] = [
  {
    name: "overwritten_row_still_counted",
    breaks: "a write adds its row to the usage without subtracting the old one, until the next count",
    needs: ["registers", "quotas", "lossless"],
    edits: [
      {
        file: "node/core/storage/writer/usage-meter.ts",
        search: "    this.#change(row, -1);\n",
        replace: "    void row;\n",
      },
    ],
  },
  {
    name: "usage_of_every_owner_added",
    breaks: "a node adds up the usage of all owners of a partition instead of one",
    edits: [
      {
        file: "node/core/coordinator/quotas.ts",
        search: "          for (const list of lists) unreported.delete(list);\n",
        replace: "",
      },
    ],
  },
];
