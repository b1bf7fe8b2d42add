import type { Mutant } from "./mutant.ts";

const log = "node/core/storage/writer/commit-log.ts";
const entries = "node/core/storage/writer/log-entries.ts";
const groupCommit = "node/core/storage/writer/group-commit.ts";
const client = "node/core/storage/client.ts";
const rows = "node/core/storage/logged-rows.ts";
const script = "test/unit/node/core/storage/commit-log.test.ts";

export const COMMIT_LOG_MUTANTS: readonly Mutant[] = [
  {
    name: "logged_write_not_synced",
    breaks: "the writer acknowledges a write that it has not appended to the commit log",
    edits: [{ file: log, search: "this.#file.writeAndSync(this.#end, bytes);", replace: "" }],
  },
  {
    name: "log_not_replayed",
    breaks: "a new process ignores the commit log",
    needs: ["registers", "kill"],
    edits: [{ file: log, search: "(isReplayed ? groups : [])", replace: "groups.slice(0, 0)" }],
  },
  {
    name: "log_dropped_after_failure",
    breaks: "a failed transaction takes the entries of the commit log with it",
    script,
    edits: [{ file: log, search: "  failed(): void {", replace: "  failed(): void { this.#entries = [];" }],
  },
  {
    name: "logged_commits_not_counted",
    breaks: "a new process leaves the commit log out of its commit number, and takes that for a loss",
    needs: ["registers", "kill"],
    edits: [{ file: groupCommit, search: "this.#identity.logged(this.#log.commitsFound);", replace: "" }],
  },
  {
    name: "acknowledgment_omits_log",
    breaks: "an acknowledgment carries the commit before its own, so a lost group goes unnoticed",
    script,
    edits: [
      {
        file: "node/core/storage/queues.ts",
        search: '{ kind: "ok", at };',
        replace: '{ kind: "ok", at: { ...at, sequence: at.sequence - 1 } };',
      },
    ],
  },
  {
    name: "log_hides_rollback",
    breaks: "a commit log that does not continue data.db still raises its commit number",
    script,
    edits: [
      {
        file: log,
        search: "first.sequence === last.sequence + 1",
        replace: "first.sequence > last.sequence",
      },
      {
        file: log,
        search: "isNext ? groups.length",
        replace: "isNext ? groups.at(-1)!.at.sequence - last.sequence",
      },
    ],
  },
  {
    name: "log_follows_failed_commit",
    breaks: "the commit log takes the number of a failed commit, which the next process may find in data.db",
    script,
    edits: [{ file: groupCommit, search: "    this.#log.failed();\n", replace: "" }],
  },
  {
    name: "log_needs_commit_number",
    breaks: "a corrupt identity row costs the node its commit log",
    script,
    edits: [{ file: log, search: 'isNext || last === "unknown"', replace: "isNext" }],
  },
  {
    name: "log_never_erased",
    breaks: "deleted values stay in the file of the commit log",
    script,
    edits: [{ file: groupCommit, search: "!FOREGROUND.has(command.kind)", replace: "false" }],
  },
  {
    name: "existing_row_logged_as_new",
    breaks: "a record that must be merged goes to the commit log, and is served as if it were the row",
    edits: [{ file: entries, search: "return row === undefined;", replace: "return true;" }],
  },
  {
    name: "swap_logged_without_base",
    breaks: "a swap goes to the commit log although the row is not its base",
    edits: [{ file: entries, search: " && compareBytes(row.digest, swap.baseDigest) === 0", replace: "" }],
  },
  {
    name: "base_ignores_log",
    breaks: "a write goes to the commit log although an entry there has already replaced its base",
    edits: [{ file: entries, search: "log.entries.findLast(isAt) ?? ", replace: "" }],
  },
  {
    name: "read_ignores_log",
    breaks: "a get misses the writes that only the commit log has",
    edits: [{ file: client, search: "if (logged === undefined) return", replace: "if (true) return" }],
  },
  {
    name: "repair_ignores_log",
    breaks: "a repair misses the writes that only the commit log has",
    script,
    edits: [{ file: client, search: "!READS_OF_REPAIR.has(kind)", replace: "true" }],
  },
  {
    name: "listing_ignores_log",
    breaks: "a listing misses the writes that only the commit log has",
    script,
    edits: [{ file: rows, search: "if (added.length === 0) return page;", replace: "return page;" }],
  },
  {
    name: "item_logged",
    breaks: "an item goes to the commit log, where a range read misses it",
    script,
    edits: [{ file: entries, search: "name.bucket.length === 0 || ", replace: "" }],
  },
  {
    name: "feed_bucket_logged",
    breaks: "a write to a bucket with a change feed goes to the commit log, where the feed misses it",
    script,
    edits: [{ file: entries, search: " || deps.changeLog.includes(name)", replace: "" }],
  },
  {
    name: "stuck_log_dropped",
    breaks: "the entries of a commit log that cannot be applied are dropped instead of becoming hints",
    script,
    edits: [
      { file: groupCommit, search: "writeResult(hints, { position, ...before }, merged);", replace: "" },
    ],
  },
  {
    name: "logged_row_hides_later_one",
    breaks: "a get returns the logged row although data.db already has a later one",
    script,
    edits: [
      {
        file: rows,
        search: "if (!isExpected) return undefined;",
        replace: 'if (!isPlain && stored.kind !== "not_found") return undefined;',
      },
    ],
  },
  {
    name: "retry_ignores_log",
    breaks: "a retry misses that a write in the commit log has replaced its first attempt",
    script,
    edits: [{ file: rows, search: "[...inDatabase, ...replaced]", replace: "inDatabase" }],
  },
  {
    name: "retry_sees_only_log",
    breaks: "a retry of a logged key misses that an earlier write has replaced its first attempt",
    script,
    edits: [{ file: rows, search: "[...inDatabase, ...replaced]", replace: "replaced" }],
  },
  {
    name: "logged_row_loses_actor",
    breaks: "a node begins a new actor whenever its row is in the commit log",
    script,
    edits: [{ file: rows, search: "(isPlain ? stored.localActor : undefined)", replace: "undefined" }],
  },
  {
    name: "merged_entry_stays_cached",
    breaks: "a node keeps the digest of a logged write that did not become its row",
    script,
    edits: [{ file: groupCommit, search: "data.areRowsRestored = true;", replace: ";" }],
  },
];
