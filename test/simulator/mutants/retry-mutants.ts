import type { Mutant } from "./mutant.ts";

const RECORD = "node/core/version/record.ts";
const PREPARE = "node/core/coordinator/prepare-write.ts";
const LWW = "node/core/version/last-write-wins.ts";
const RETRIED_WRITES = "test/unit/node/core/version/retried-writes.test.ts";

/** Mutants of the rules by which a put or delete of values takes effect once. */
export const RETRY_MUTANTS: readonly Mutant[] = [
  {
    name: "duplicate_not_hidden",
    breaks: "one execution of a request stays visible after another has been replaced",
    scenario: "retries.txt",
    edits: [
      {
        file: RECORD,
        search: "if (attempts === undefined || siblings.length < 2)",
        replace: "if (attempts === undefined || siblings.length > 0)",
      },
    ],
  },
  {
    name: "duplicate_hidden_by_earlier_write",
    breaks: "an execution is hidden although it has replaced something later than the other siblings have",
    scenario: "retries.txt",
    edits: [{ file: RECORD, search: "replacedMsOf(each) === latestMs || ", replace: "" }],
  },
  {
    name: "first_attempt_outlives_retry",
    breaks: "a first attempt that has replaced another hides the writes that have followed both retries",
    scenario: "reordered-retries.txt",
    edits: [{ file: RECORD, search: "return isRetry ? replacedMs :", replace: "return true ? replacedMs :" }],
  },
  {
    name: "retry_taken_for_first_attempt",
    breaks:
      "a retry is hidden like a first attempt, so the write that it has replaced loses to an earlier one",
    script: RETRIED_WRITES,
    edits: [
      { file: RECORD, search: "return isRetry ? replacedMs :", replace: "return false ? replacedMs :" },
    ],
  },
  {
    name: "retry_logged_in_the_future",
    breaks: "a stamp that is ahead lets a delayed first attempt hide the write that has replaced its retry",
    scenario: "reordered-retries.txt",
    edits: [{ file: PREPARE, search: "Math.min(firstSentMs, nowMs)", replace: "firstSentMs" }],
  },
  {
    name: "replaced_retry_logged_again",
    breaks: "a hint raises the time of a logged retry, so that its first attempt counts again",
    scenario: "reordered-retries.txt",
    edits: [
      {
        file: "node/core/version/superseded.ts",
        search: "joinAttempts(record.attempts, added)",
        replace: "joinAttempts(record.attempts, attempts)",
      },
      {
        file: "node/core/version/superseded.ts",
        search: "added.length === 0",
        replace: "attempts.length === 0",
      },
    ],
  },
  {
    name: "seen_duplicate_passes_on_delete",
    breaks:
      "a node that has returned hides a put behind the delete of a first attempt that the put's read has ignored",
    script: RETRIED_WRITES,
    edits: [{ file: LWW, search: "originOf(each) > originOf(write)", replace: "false" }],
  },
  {
    name: "unseen_duplicate_passes_on_delete",
    breaks: "a node that has returned hides a put behind the delete of a first attempt that stays beside it",
    script: RETRIED_WRITES,
    edits: [
      { file: LWW, search: "concurrent.includes(each) ? 0 : each.deletedMs", replace: "each.deletedMs" },
    ],
  },
  {
    name: "outranked_by_own_retry",
    breaks: "a plain write drops one execution of a put, and thereby hides the other, which outranks both",
    script: RETRIED_WRITES,
    edits: [
      { file: RECORD, search: "other === each || isSameRequest(other, each)", replace: "other === each" },
    ],
  },
  {
    name: "first_attempt_undoes_renewal",
    breaks: "a value expires with its first attempt, although its retry was renewed",
    scenario: "reordered-retries.txt",
    edits: [{ file: RECORD, search: "(outlives(each, longest) ? each : longest)", replace: "longest" }],
  },
  {
    name: "retry_does_not_read",
    breaks: "a retry with a context is executed without looking for its first attempt",
    scenario: "retries.txt",
    edits: [
      {
        file: PREPARE,
        search: " || retry !== undefined",
        replace: "",
      },
    ],
  },
  {
    name: "retry_read_ignores_table",
    breaks: "a replica answers the read of a retry without searching its table of replaced writes",
    scenario: "retries.txt",
    edits: [
      {
        file: "node/core/storage/reader/reader.ts",
        search: "new SupersededLog(this.#deps.data.superseded).find(position, retry, merged.vectorClock)",
        replace: "undefined",
      },
    ],
  },
  {
    name: "arriving_retry_not_looked_up",
    breaks: "an owner stores a retry from another node without searching its table of replaced writes",
    scenario: "retries.txt",
    edits: [
      {
        file: "node/core/storage/writer/apply.ts",
        search: "if (first !== undefined) found.push(first);",
        replace: "",
      },
    ],
  },
  {
    name: "superseded_writes_not_persisted",
    breaks: "an owner keeps its latest replaced writes only in the writer's memory",
    scenario: "retries.txt",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "    this.#supersededLog?.flush();\n",
        replace: "",
      },
    ],
  },
  {
    name: "superseded_tail_not_rolled_back",
    breaks: "an owner forgets replaced writes that a failed commit had moved from the tail to a page",
    script: "test/unit/node/core/storage/superseded-log.test.ts",
    edits: [
      {
        file: "node/core/storage/writer/batch.ts",
        search: "    this.#supersededLog?.rollback();\n",
        replace: "",
      },
    ],
  },
  {
    name: "retry_not_logged",
    breaks: "a record does not log a retry, so its delayed first attempt brings back the value",
    scenario: "retries.txt",
    edits: [{ file: RECORD, search: "joinAttempts(attempts, retry)", replace: "joinAttempts(attempts)" }],
  },
  {
    name: "empty_delete_not_stored",
    breaks: "a delete that finds nothing stores nothing, so its retry removes a later value",
    scenario: "retries.txt",
    edits: [
      {
        file: PREPARE,
        search: " : read?.found?.decode();\n",
        replace:
          " : read?.found?.decode();\n" +
          '  if (tombstone && given === undefined && found === undefined) return { kind: "written", context: new Uint8Array(0) };\n',
      },
    ],
  },
  {
    name: "old_stamp_ignored",
    breaks: "a write whose stamp is too old runs as a new one",
    needs: ["registers", "last_write_wins", "wrong_clocks"],
    edits: [{ file: PREPARE, search: "firstSentMs < nowMs - MAX_STAMP_AGE_MS", replace: "false" }],
  },
  {
    name: "found_retry_not_replicated",
    breaks: "a retry that finds its first attempt is acknowledged although fewer than W nodes have that",
    needs: ["registers", "three_replicas"],
    edits: [
      {
        file: PREPARE,
        search: "await deps.largeWrites.run(bytes.length, plan, () => storeAndReplicate(bytes, plan, deps))",
        replace: "{ reached: true }",
      },
    ],
  },
  {
    name: "counter_continued_across_attempts",
    breaks: "an increment that follows one attempt of a delete goes into a cell that another attempt drops",
    scenario: "retries.txt",
    edits: [
      { file: "node/core/coordinator/update.ts", search: "endedMs < found.ended.ms", replace: "false" },
    ],
  },
  {
    name: "merge_keeps_one_log",
    breaks: "a merge keeps only one record's log of retries",
    needs: ["registers"],
    edits: [
      {
        file: RECORD,
        search: "joinAttempts(left.attempts, right.attempts)",
        replace: "left.attempts ?? right.attempts ?? []",
      },
    ],
  },
  {
    name: "client_counts_every_attempt",
    breaks:
      "the attempt after a rejected one is sent as a retry, and crowds true retries out of the key's log",
    needs: ["registers", "shipped_clients"],
    edits: [
      {
        file: "client/attempts.ts",
        search: "failure.maybeApplied ? attempt + 1 : attempt",
        replace: "attempt + 1",
      },
    ],
  },
];
