import type { Mutant } from "./mutant.ts";

const file = "node/core/coordinator/watches.ts";

/** Mutants of watches. */
export const WATCH_MUTANTS: readonly Mutant[] = [
  {
    name: "watch_reads_before_subscribing",
    breaks: "a watch subscribes after its read, so it misses a write between the two",
    edits: [
      { file, search: "    await this.#subscribe(group.position);\n", replace: "" },
      {
        file,
        search: "    group.isReading = false;\n",
        replace: "    await this.#subscribe(group.position);\n    group.isReading = false;\n",
      },
    ],
  },
  {
    name: "only_coordinator_notifies",
    breaks: "a replica does not notify watches of a record that it receives from another node",
    edits: [
      {
        file: "node/core/storage/cache.ts",
        search: "this.#onWritten(incoming);",
        replace: "",
      },
    ],
  },
  {
    name: "item_write_misses_range_watch",
    breaks: "a write to an item notifies the watches of that item, but not those of its collection",
    edits: [{ file, search: "if (sort !== undefined) this.#notify(", replace: "if (false) this.#notify(" }],
  },
  {
    name: "watch_never_rechecks",
    breaks: "a watch relies on notifications, which can be lost",
    edits: [{ file, search: "= [10_000, 15_000];", replace: "= [600_000, 615_000];" }],
  },
  {
    name: "watch_ignores_expiry",
    breaks: "a watch does not read again when a value expires",
    edits: [{ file, search: "sleepMs = Math.min(sleepMs, this.#msUntilExpiry(snapshot));", replace: "" }],
  },
  {
    name: "watch_served_by_earlier_read",
    breaks: "a watch request gets the result of a read that began before it arrived",
    edits: [
      {
        file,
        search: "for (const waiter of served) this.#deliver(",
        replace: "for (const waiter of group.waiters) this.#deliver(",
      },
    ],
  },
];
