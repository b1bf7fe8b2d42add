import type { Mutant } from "./mutant.ts";

const script = "test/unit/node/core/coordinator/delete-old.test.ts";
const deleteOld = "node/core/coordinator/delete-old.ts";

/** Mutants of the delete of old keys. */
export const AGE_MUTANTS: readonly Mutant[] = [
  {
    name: "old_value_deleted_without_context",
    breaks: "the delete of an old value also removes one that was written after its age was checked",
    script,
    edits: [{ file: deleteOld, search: "options, context }", replace: "options }" }],
  },
  {
    name: "old_value_deleted_without_condition",
    breaks: "the same happens in a last-write-wins bucket",
    script,
    edits: [{ file: deleteOld, search: "options, precondition }", replace: "options, context }" }],
  },
  {
    name: "old_document_ends_history",
    breaks: "the delete of an old document also defeats a concurrent update",
    script,
    edits: [
      {
        file: deleteOld,
        search: "{ ...update, writtenBeforeMs }",
        replace: '{ ...update, writtenBeforeMs, mode: "delete" }',
      },
    ],
  },
  {
    name: "import_counts_as_old",
    breaks: "an imported value is as old as the timestamp that it has kept",
    script,
    edits: [
      {
        file: "node/core/coordinator/prepare-write.ts",
        search: "request.timestampMs && nowMs",
        replace: "undefined",
      },
    ],
  },
];
