import type { Mutant } from "./mutant.ts";

/** Mutants of conditional writes. */
export const CONDITIONAL_WRITE_MUTANTS: readonly Mutant[] = [
  {
    name: "increment_on_any_node",
    breaks: "every receiving node applies an increment itself instead of forwarding it to the first owner",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "const owner = routes.read.owners.find(this.#deps.isHealthy);",
        replace: "const owner = routes.read.owners.length > 0 ? this.#deps.self : undefined;",
      },
    ],
  },
  {
    name: "create_skips_recheck",
    breaks: "a create does not check whether another node created the key concurrently",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: 'change.kind === "create" ? await this.#confirmOrWithdraw(request, own, deadlineMs) : true',
        replace: "deadlineMs === 0 ? await this.#confirmOrWithdraw(request, own, deadlineMs) : true",
      },
    ],
  },
  {
    name: "create_overwrites_concurrent_create",
    breaks: "a create discards the value that another node has just created",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "      keepsUnseen: true,\n",
        replace: "",
      },
    ],
  },
];
