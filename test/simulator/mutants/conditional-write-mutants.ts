import type { Mutant } from "./mutant.ts";

/** Mutants of conditional writes. */
export const CONDITIONAL_WRITE_MUTANTS: readonly Mutant[] = [
  {
    name: "increment_on_any_node",
    breaks: "every receiving node applies an increment itself instead of forwarding it to the first owner",
    needs: ["create_races"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "for (const owner of owners) {",
        replace: "for (const owner of owners.map(() => self)) {",
      },
    ],
  },
  {
    name: "create_skips_recheck",
    breaks: "a create does not check whether another node created the key concurrently",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "if (creators.size === 0 || current === undefined) return executions;",
        replace: "if (creators.size === 0 || nowMs !== 0) return executions;",
      },
    ],
  },
  {
    name: "create_overwrites_concurrent_create",
    breaks: "a create discards the value that another node has just created",
    needs: ["create_races", "three_replicas"],
    workloads: ["locks"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "version.tombstone ? lastWriteWins : keepSiblings",
        replace: "lastWriteWins",
      },
    ],
  },
  {
    name: "delete_on_any_node",
    breaks: "every receiving node applies a delete itself",
    needs: ["delete_failover"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "for (const owner of owners) {",
        replace: "for (const owner of canRepeat ? [self, ...owners] : owners) {",
      },
    ],
  },
  {
    name: "delete_never_fails_over",
    breaks: "a delete fails if the first owner does not respond",
    needs: ["delete_failover"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "const canRepeat = isRepeatable(operations);",
        replace: 'const canRepeat = isRepeatable(operations) && operations[0]!.kind !== "delete";',
      },
    ],
  },
  {
    name: "late_delete_applied",
    breaks: "an owner that was paused applies a delete that has since failed over",
    needs: ["delete_failover"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "monotonicMs() - ageMs + body.timeoutMs",
        replace: "monotonicMs() + 0 * ageMs + body.timeoutMs",
      },
    ],
  },
  {
    name: "touch_never_fails_over",
    breaks: "a new TTL fails if the first owner does not respond",
    needs: ["delete_failover"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "each.conditions.length === 0",
        replace: "each.conditions.length < 0",
      },
    ],
  },
  {
    name: "batched_writes_share_result",
    breaks: "every write of a batch gets the result of the first",
    needs: ["create_races"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "found: state.stored }",
        replace: "found }",
      },
    ],
  },
  {
    name: "increment_writes_plain_value",
    breaks: "an increment stores its result as a plain value, which overwrites those of another owner",
    edits: [
      {
        file: "node/core/coordinator/key-operations.ts",
        search: "if (this.#isReplaced) return undefined;",
        replace: "if (this.#isReplaced || this.#increment !== undefined) return undefined;",
      },
    ],
  },
  {
    name: "new_expiry_rewrites_counter",
    breaks: "a new expiry stores a counter as a plain value, which undoes the increments of another owner",
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "isDocumentOrInteger(record!, found!, nowMs)",
        replace: "(isDocumentOrInteger(record!, found!, nowMs) && nowMs < 0)",
      },
    ],
  },
  {
    name: "created_counter_is_plain_value",
    breaks: "a create stores an integer as a plain value, which hides the increments of another owner",
    edits: [
      {
        file: "node/core/coordinator/key-operations.ts",
        search: "if (count !== undefined) {",
        replace: "if (count !== undefined && value.length === 0) {",
      },
    ],
  },
  {
    name: "incremented_create_repeated",
    breaks: "a create that met a rival starts over, although its increments have been applied",
    needs: ["contested_counters", "three_replicas"],
    workloads: ["counters"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "if (applied.some(isIncrement))",
        replace: "if (applied.some(isIncrement) && nowMs < 0)",
      },
    ],
  },
  {
    name: "field_increment_folded_into_value",
    breaks:
      "an increment of a field that the same write has set is stored as its value, which another owner's hides",
    edits: [
      {
        file: "node/core/coordinator/key-operations.ts",
        search: "this.#added.set(name, (this.#added.get(name) ?? 0n) + BigInt(amount));",
        replace:
          "if (this.#written.has(name)) this.#written.set(name, String(sum)); " +
          "else this.#added.set(name, (this.#added.get(name) ?? 0n) + BigInt(amount));",
      },
    ],
  },
  {
    name: "superseded_create_not_withdrawn",
    breaks: "a create that lost leaves its integer in place if the winner has changed the expiry since",
    needs: ["contested_counters", "three_replicas"],
    workloads: ["counters"],
    edits: [
      {
        file: "node/core/coordinator/conditional-write.ts",
        search: "return created !== undefined && registers",
        replace: "return created !== undefined && registers.length === 0 && registers",
      },
    ],
  },
];
