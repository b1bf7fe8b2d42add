import type { Mutant } from "./mutant.ts";

const RECORD = "node/core/version/record.ts";
const PREPARE = "node/core/coordinator/prepare-write.ts";
const PUT = "node/core/coordinator/put.ts";
const DOCUMENT_UPDATE = "node/core/version/document-update.ts";
const EXPLORE_VALUES = "test/explorer/values.test.ts";
const EXPLORE_DOCUMENTS = "test/explorer/documents.test.ts";

/** Mutants of the rules by which a put or delete of values takes effect once. */
export const RETRY_MUTANTS: readonly Mutant[] = [
  {
    name: "duplicate_not_hidden",
    breaks: "one run of a put with a context stays visible after the other has been replaced",
    script: EXPLORE_VALUES,
    edits: [
      { file: RECORD, search: "if (attempts === undefined) return siblings;", replace: "return siblings;" },
    ],
  },
  {
    name: "ranked_run_hidden",
    breaks: "a plain put is hidden as a duplicate, although its rank still hides other writes",
    script: EXPLORE_VALUES,
    edits: [
      {
        file: RECORD,
        search: "    rank === undefined &&\n    attempts.some(",
        replace: "    attempts.some(",
      },
    ],
  },
  {
    name: "tombstone_of_equal_rank_dropped",
    breaks: "a write drops the tombstone of one run, and so reveals the other run",
    script: EXPLORE_VALUES,
    edits: [{ file: RECORD, search: "order === 0 && each.replacedRank !== undefined", replace: "false" }],
  },
  {
    name: "later_write_not_stored_first",
    breaks:
      "a node that is cut off dates a first attempt after a write that only it has, and so undoes later writes",
    scenario: "reordered-retries.txt",
    edits: [
      { file: PREPARE, search: "found !== undefined && isAfterStamp(order, request)", replace: "false" },
    ],
  },
  {
    name: "retry_returns_current_origin",
    breaks: "the context that a retry returns undoes a delete that has followed its write",
    script: EXPLORE_VALUES,
    edits: [
      { file: PUT, search: "modifiedMs: attempts[0]!.timeMs,", replace: "modifiedMs: current.originMs," },
    ],
  },
  {
    name: "conditional_retry_returns_no_origin",
    breaks: "a put after the retry of a conditional put undoes a delete that has followed its write",
    script: EXPLORE_VALUES,
    edits: [
      {
        file: "node/core/coordinator/conditional/conditional-request.ts",
        search: "context: originMs === 0 ? EMPTY :",
        replace: "context: true ? EMPTY :",
      },
    ],
  },
  {
    name: "counter_continued_across_creation",
    breaks: "an increment that creates a document goes into a cell that an earlier delete has dropped",
    script: EXPLORE_DOCUMENTS,
    edits: [{ file: DOCUMENT_UPDATE, search: "cell.originMs === originMs &&", replace: "" }],
  },
  {
    name: "first_attempt_undoes_renewal",
    breaks: "a value expires with its first attempt, although its retry was renewed",
    scenario: "reordered-retries.txt",
    edits: [{ file: RECORD, search: "(outlives(each, longest) ? each : longest)", replace: "longest" }],
  },
  {
    name: "deleted_run_extends_other",
    breaks: "a session lives on by the renewal of a run that a logout has deleted",
    scenario: "retries.txt",
    edits: [
      {
        file: "node/core/version/last-write-wins.ts",
        search: "longestLived(newest, values)",
        replace: "longestLived(newest, versions)",
      },
    ],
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
    name: "late_first_attempt_runs",
    breaks: "a first attempt runs although its client has given it up, and restarts a TTL",
    needs: ["registers", "wrong_clocks"],
    edits: [
      {
        file: "node/core/coordinator/quorum/retry.ts",
        search: "deps) ? stampRefused : undefined",
        replace: "deps) ? undefined : undefined",
      },
    ],
  },
  {
    name: "old_retry_restarts_ttl",
    breaks: "the retry of a put with a context restarts its TTL, however late it is",
    scenario: "stamps.txt",
    edits: [{ file: PREPARE, search: "restartsTtl ? checkAttempt", replace: "false ? checkAttempt" }],
  },
  {
    name: "late_range_delete_removes_newer_item",
    breaks: "the delayed retry of a range delete removes an item that was put after its client had moved on",
    script: "test/unit/node/http/late-attempts.test.ts",
    edits: [
      {
        file: "node/core/coordinator/scan/range.ts",
        search: "attempt > 1 && items.some(isNewer)",
        replace: "false",
      },
    ],
  },
  {
    name: "conditional_retry_omits_own_version",
    breaks: "a put after the retry of a conditional put leaves that put behind as a sibling",
    script: EXPLORE_VALUES,
    edits: [
      {
        file: "node/core/coordinator/conditional/conditional-request.ts",
        search: "versionTag(each) === etag",
        replace: "false",
      },
    ],
  },
  {
    name: "empty_context_not_sent",
    breaks:
      "the retry of a conditional put returns no context, so the next put overwrites what its client has not seen",
    script: EXPLORE_VALUES,
    edits: [
      {
        file: "node/http/responses.ts",
        search: 'kindOf(name) === "documents" ?',
        replace: "context.length === 0 ?",
      },
    ],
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
    edits: [{ file: DOCUMENT_UPDATE, search: "cell.endedMs === endedMs &&", replace: "" }],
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
