import type { Mutant } from "./mutant.ts";

const CORRUPT_ROWS = "node/core/repair/corrupt-rows.ts";
const DATA_LOSS = "node/core/repair/recovery/data-loss.ts";
const REPORT_TESTS = "test/unit/node/core/repair/recovery/loss-report.test.ts";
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
    name: "repair_counts_discarded_copies",
    breaks:
      "a row that is corrupted again during its repair becomes valid without the copies that it has lost",
    script: "test/unit/node/core/repair/corrupt-rows.long.test.ts",
    edits: [
      {
        file: CORRUPT_ROWS,
        search: "position, action, discards)",
        replace: "position, action, merkle.discards())",
      },
    ],
  },
  {
    name: "repair_completes_replaced_row",
    breaks: "a row becomes valid although a write in the writer's queue has discarded the copies in it",
    script: "test/unit/node/adapters/sqlite/database.corruption.test.ts",
    edits: [
      {
        file: "node/core/storage/writer/group-commit.ts",
        search: " || batch.data.hasDiscardedRows",
        replace: "",
      },
    ],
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
    edits: [{ file: CORRUPT_ROWS, search: "if (this.#mayHaveLossMarkers) void", replace: "if (false) void" }],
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
    edits: [{ file: DATA_LOSS, search: "if (!this.#mayLackWrites(partition, ring)) this", replace: "this" }],
  },
  {
    name: "refill_from_survivor_not_reported",
    breaks: "W owners that have lost their data report no loss if another owner can refill them",
    script: REPORT_TESTS,
    edits: [{ file: DATA_LOSS, search: "Math.min(this.#writeQuorum, length)", replace: "length" }],
  },
  {
    name: "single_loss_reported",
    breaks: "a refill reports a loss although fewer than W owners have lost data",
    needs: ["registers", "lost_database"],
    edits: [{ file: DATA_LOSS, search: "Math.min(this.#writeQuorum, length)", replace: "1" }],
  },
  {
    name: "peer_claim_not_reported",
    breaks: "a rollback that only a peer knows of does not count toward a loss",
    script: REPORT_TESTS,
    edits: [
      {
        file: DATA_LOSS,
        search: "this.#findLostRows(loss)",
        replace: 'source === "peer" ? this.lostRows : this.#findLostRows(loss)',
      },
    ],
  },
  {
    name: "lost_rows_not_announced",
    breaks: "owners that learn of their losses at the same time finish without counting each other",
    script: REPORT_TESTS,
    edits: [
      { file: "node/core/repair/recovery/recovery.ts", search: "this.#peers.checkAll();", replace: "" },
    ],
  },
  {
    name: "incomplete_repair_not_reported",
    breaks: "a key that was corrupt on W owners is repaired from another, and no loss is reported",
    edits: [{ file: CORRUPT_ROWS, search: "this.#incomplete.add(partition);", replace: "void partition;" }],
  },
  {
    name: "copies_lost_without_cause",
    breaks:
      "the corruption of one row also destroys the other copies of its key, which no fault accounts for",
    needs: ["conditional_writes", "corrupt_row"],
    edits: [
      {
        file: "test/simulator/faults/fault-executor.ts",
        search: "    if (isUndecodable) file.truncateRecord(",
        replace:
          "    for (const { disk } of this.#cluster.hosts)\n" +
          "      if (isCorrupt && disk !== host.disk && disk[database].rows.has(rowKey))\n" +
          "        disk[database].flipBit(rowKey, random);\n" +
          "    if (isUndecodable) file.truncateRecord(",
      },
    ],
  },
];
