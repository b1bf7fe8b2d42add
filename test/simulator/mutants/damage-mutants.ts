import type { Mutant } from "./mutant.ts";

const CORRUPT_ROWS = "node/core/repair/corrupt-rows.ts";
const SCRIPT = "test/unit/node/core/repair/lost-keys.test.ts";

/** Bugs in the handling of keys that have no intact copy. */
export const DAMAGE_MUTANTS: readonly Mutant[] = [
  {
    name: "refill_skips_corrupt_row",
    breaks: "a refill finishes without a key that is corrupt on its source",
    edits: [
      {
        file: "node/core/repair/anti-entropy/exchange.ts",
        search: "pulled.corrupt.includes(each)",
        replace: "false",
      },
    ],
  },
  {
    name: "emptied_owner_proves_absence",
    breaks: "a corrupt row is deleted because owners that have lost their data lack the key",
    edits: [{ file: CORRUPT_ROWS, search: "areRefilled[i] && ", replace: "" }],
  },
  {
    name: "loss_marker_read_as_absent",
    breaks: "a get of a lost key finds no value",
    edits: [
      {
        file: "node/core/coordinator/quorum/read.ts",
        search: "isLost && !request.acceptsLost",
        replace: "false",
      },
    ],
  },
  {
    name: "loss_marker_votes_as_absent",
    breaks: "a conditional request finds a lost key absent",
    edits: [
      {
        file: "node/core/coordinator/conditional/proposer.ts",
        search: 'source === "lost"',
        replace: "false",
      },
    ],
  },
  {
    name: "loss_marker_outlives_report",
    breaks: "a lost key stays unreadable after its loss was acknowledged",
    edits: [{ file: CORRUPT_ROWS, search: "if (this.#mayHaveMarkers) void", replace: "if (false) void" }],
  },
  {
    name: "key_lost_without_asking_all",
    breaks: "a key is declared lost while a leaving owner, which has it, is down",
    script: SCRIPT,
    edits: [{ file: CORRUPT_ROWS, search: "reachable.length === peers.length", replace: "true" }],
  },
  {
    name: "mutual_refill_not_reported",
    breaks: "owners that have all lost their data refill each other, and report no loss",
    script: SCRIPT,
    edits: [
      {
        file: "node/core/repair/recovery/data-loss.ts",
        search: "if (lacked === undefined) this",
        replace: "this",
      },
    ],
  },
];
