import type { Violation } from "../checker.ts";
import type { ClientSession, SessionRead } from "../client-session.ts";
import type { WorkloadValue } from "../fault-value.ts";
import { History } from "../history.ts";
import { HotKeys, ReadChecker, type Workload } from "./workload.ts";

/**
 * Grow-only counters (G-Counters). Each value maps clients to their own counts; siblings merge by taking each
 * client's maximum, and the total is the sum. A client increments its count from memory, never from what it
 * read. After an indeterminate increment it continues under a new name, so the count for each name shows
 * exactly which increments are present.
 */
export class CounterWorkload implements Workload {
  readonly name = "counter";
  readonly history = new History();
  readonly readChecker = new ReadChecker(this.history);
  readonly #hotKeys = new HotKeys(this.history, { prefix: "counter", keys: 4, maxWrites: 60 });
  readonly #counters = new Map<string, Counter>();
  readonly #indeterminate = new Map<string, number>();

  async step(session: ClientSession): Promise<void> {
    const key = this.#hotKeys.pick(Math.random());
    const read = await this.readChecker.read(session, key);
    if (read === undefined) return;
    const counter = this.#getCounter(key, session);
    const attempted = counter.acknowledged + 1;
    const counts = { ...mergeCounts(read.values), [counter.name]: attempted };
    counter.attempted = attempted;
    const { status } = await session.put(key, read, { counts });
    if (status === "ok") counter.acknowledged = attempted;
    if (status === "fail") counter.attempted = counter.acknowledged;
    if (status === "info") {
      const retired = `${key} ${session.name}`;
      this.#indeterminate.set(retired, (this.#indeterminate.get(retired) ?? 0) + 1);
    }
  }

  checkFinal(finalReads: ReadonlyMap<string, SessionRead>): Violation[] {
    const counters = [...this.#counters.values()];
    return this.history.keys().flatMap((key) =>
      checkCounter(
        { key, counts: mergeCounts(finalReads.get(key)?.values ?? []) },
        counters.filter((counter) => counter.key === key),
      ),
    );
  }

  #getCounter(key: string, session: ClientSession): Counter {
    const name = `${session.name}~${this.#indeterminate.get(`${key} ${session.name}`) ?? 0}`;
    const id = `${key} ${name}`;
    const counter = this.#counters.get(id) ?? { key, name, acknowledged: 0, attempted: 0 };
    this.#counters.set(id, counter);
    return counter;
  }
}

export interface Counter {
  readonly key: string;
  readonly name: string;
  /** The number of acknowledged increments. */
  acknowledged: number;
  /** `acknowledged`, plus one if the last increment is indeterminate. */
  attempted: number;
}

/** Checks that no acknowledged increment is missing and that every counted increment was attempted. */
export function checkCounter(
  { key, counts }: { key: string; counts: Readonly<Record<string, number>> },
  counters: readonly Counter[],
): Violation[] {
  const known = new Set(counters.map(({ name }) => name));
  const unknownNames = Object.keys(counts).filter((name) => !known.has(name));
  return [
    ...unknownNames.map((name) => ({
      kind: "unknown" as const,
      key,
      detail: `${name} never incremented this key`,
    })),
    ...counters.flatMap(({ name, acknowledged, attempted }): Violation[] => {
      const count = counts[name] ?? 0;
      const detail = `${name} has the count ${count}, with ${acknowledged} increments acknowledged and ${attempted} attempted`;
      if (count < acknowledged) return [{ kind: "lost", key, detail }];
      return count > attempted ? [{ kind: "rejected", key, detail }] : [];
    }),
  ];
}

function mergeCounts(values: readonly WorkloadValue[]): Record<string, number> {
  const merged: Record<string, number> = {};
  for (const { counts } of values) {
    for (const [name, count] of Object.entries(counts ?? {}))
      merged[name] = Math.max(merged[name] ?? 0, count);
  }
  return merged;
}
