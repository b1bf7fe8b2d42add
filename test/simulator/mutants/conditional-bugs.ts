import type { Mutant } from "./planted-bug.ts";

/** Mutants of conditional writes. */
export const CONDITIONAL_BUGS: readonly Mutant[] = [
  {
    name: "any_node_counts",
    breaks: "each node that a client asks adds by itself, and not the first owner for all",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "const first = routes.read.owners.find(this.#parts.isHealthy);",
        replace: "const first = routes.read.owners.length > 0 ? this.#parts.self : undefined;",
      },
    ],
  },
  {
    name: "created_without_second_look",
    breaks: "who creates a key does not look whether another node has created it too",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: 'change.kind === "create" ? await this.#keep(request, own, untilMs) : true',
        replace: "untilMs === 0 ? await this.#keep(request, own, untilMs) : true",
      },
    ],
  },
  {
    name: "created_over_another",
    breaks: "who creates a key drops the value that another node has just created",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "      keepsUnseen: true,\n",
        replace: "",
      },
    ],
  },
];
