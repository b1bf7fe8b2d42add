import type { Mutant } from "./mutant.ts";

const [EXECUTOR, ADMISSION] = ["node/core/requests/executor.ts", "node/core/requests/admission.ts"];

/** Mutants of the way into a node. */
export const ADMISSION_MUTANTS: readonly Mutant[] = [
  {
    name: "failed_request_keeps_slot",
    breaks: "a request that fails does not release its slot",
    edits: [
      {
        file: EXECUTOR,
        search: "slot.release(result);",
        replace: 'if (result?.kind !== "failed") slot.release(result);',
      },
    ],
  },
  {
    name: "rejected_request_keeps_key_slot",
    breaks: "a request that times out in its user's queue does not release the slot of its key",
    needs: ["registers", "items", "last_write_wins", "documents", "few_slots"],
    edits: [
      {
        file: ADMISSION,
        search: "releasePermits();\n        return this.reject(",
        replace: "return this.reject(",
      },
    ],
  },
  {
    name: "queued_request_keeps_memory",
    breaks: "a request that has left a queue still counts against the memory budget",
    edits: [{ file: ADMISSION, search: "queued.release();", replace: "" }],
  },
  {
    name: "wait_for_slot_not_deducted",
    breaks: "a request gets its entire timeout after its wait for a slot",
    edits: [{ file: ADMISSION, search: "totalMs - queuedMs", replace: "totalMs" }],
  },
  {
    name: "rejected_request_runs",
    breaks: "a request that admission control has rejected is executed anyway",
    edits: [
      {
        file: EXECUTOR,
        search: 'if ("code" in slot) return slot;',
        replace:
          'if ("code" in slot) return void this.#coordinate(request, caller, request.options as never), slot;',
      },
    ],
  },
  {
    name: "abandoned_write_continues",
    breaks: "a write whose client has left during its read replaces what that has found",
    edits: [{ file: EXECUTOR, search: "? caller.isGone :", replace: "? undefined :" }],
  },
];
