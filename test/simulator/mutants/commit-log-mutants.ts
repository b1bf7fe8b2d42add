import type { Mutant } from "./mutant.ts";

const script = "test/unit/node/migrations/commit-log.test.ts";
const replay = (search: string, replace: string): Mutant["edits"] => [
  { file: "node/migrations/commit-log.ts", search, replace },
];

/** Bugs in the replay of the commit log that an earlier version has left. */
export const COMMIT_LOG_MUTANTS: readonly Mutant[] = [
  {
    name: "old_log_replayed_again",
    breaks: "a commit log that data.db has already applied brings back a purged key",
    script,
    edits: replay("first.sequence === identity.sequence + 1", "first.sequence <= identity.sequence + 1"),
  },
  {
    name: "old_log_hides_rollback",
    breaks: "a commit log that is newer than data.db raises its commit number",
    script,
    edits: replay("first.sequence === identity.sequence + 1", "first.sequence > identity.sequence"),
  },
  {
    name: "old_log_deleted_after_error",
    breaks: "a commit log is deleted although its replay has failed",
    script,
    edits: replay("if (error !== undefined) throw", "if (error?.code === '') throw"),
  },
];
