import type { Mutant } from "./mutant.ts";

const RENEW = "node/core/coordinator/renew.ts";
const READ = "node/core/coordinator/quorum/read.ts";
const scenario = "outages.txt";

/** Bugs in what a node does when it knows that it reaches too few others. */
export const OUTAGE_MUTANTS: readonly Mutant[] = [
  {
    name: "put_stored_without_quorum",
    breaks: "a node stores a put although it has marked too many nodes down for its quorum",
    needs: ["registers", "default_quorums", "isolation"],
    edits: [
      {
        file: "node/core/coordinator/put.ts",
        search: " ?? checkReachable(plan, deps, targets)",
        replace: "",
      },
    ],
  },
  {
    name: "update_stored_without_quorum",
    breaks: "a node stores an update that it knows will fail",
    scenario,
    edits: [
      { file: "node/core/coordinator/update.ts", search: "checkReachable(plan, deps)", replace: "undefined" },
    ],
  },
  {
    name: "renewal_stored_without_quorum",
    breaks: "a node stores a renewal that it knows will fail",
    scenario,
    edits: [
      {
        file: "node/core/coordinator/quorum/write.ts",
        search: "checkReachable(plan, deps) ?? ",
        replace: "",
      },
    ],
  },
  {
    name: "get_trusts_fallback_misses",
    breaks: "a get reports a key as missing because fallback nodes do not have it",
    needs: ["registers", "fallback_nodes", "read_quorum_1", "isolation"],
    edits: [{ file: "node/core/coordinator/get.ts", search: "isUnconfirmedMiss(read)", replace: "false" }],
  },
  {
    name: "renewal_trusts_fallback_misses",
    breaks: "a renewal reports a key as missing because fallback nodes do not have it",
    scenario,
    edits: [{ file: RENEW, search: "isUnconfirmedMiss(read)", replace: "false" }],
  },
  {
    name: "any_hint_confirms_miss",
    breaks: "a key counts as missing because a fallback node has updates of it that leave nothing",
    scenario,
    edits: [{ file: READ, search: " || !hasOverwriteOrDelete(found.decode())", replace: "" }],
  },
  {
    name: "miss_always_needs_owner",
    breaks: "a get with pr=0 fails without an owner, so that its client gets no context to write with",
    script: "test/unit/node/core/coordinator/outages.test.ts",
    edits: [{ file: READ, search: " && plan.options.pr !== 0", replace: "" }],
  },
];
