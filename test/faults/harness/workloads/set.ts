import type { Violation } from "../checker.ts";
import { type ClientSession, EMPTY_CONTEXT, type SessionRead } from "../client-session.ts";
import type { WorkloadValue } from "../fault-value.ts";
import { History } from "../history.ts";
import { HotKeys, ReadChecker, type Workload } from "./workload.ts";

/**
 * Grow-only sets, as in the shopping cart of Dynamo §4.4. A client reads, takes the union of the siblings,
 * adds a unique element and writes the result. Sometimes it adds an element with a blind put, which creates a
 * sibling.
 */
export class SetWorkload implements Workload {
  readonly name = "set";
  readonly history = new History();
  readonly readChecker = new ReadChecker(this.history);
  readonly #hotKeys = new HotKeys(this.history, { prefix: "set", keys: 4, maxWrites: 60 });
  #added = 0;
  /** For each element, the write that added it and its key. */
  readonly #adds = new Map<string, { key: string; write: string }>();

  async step(session: ClientSession): Promise<void> {
    const key = this.#hotKeys.pick(Math.random());
    this.#added += 1;
    const element = `e${this.#added}`;
    if (Math.random() < 0.15) {
      const blind = await session.put(key, EMPTY_CONTEXT, { elements: [element] });
      this.#adds.set(element, { key, write: blind.id });
      return;
    }
    const read = await this.readChecker.read(session, key);
    if (read === undefined) return;
    const elements = [...mergeElements(read.values), element];
    const { id } = await session.put(key, read, { elements });
    this.#adds.set(element, { key, write: id });
  }

  checkFinal(finalReads: ReadonlyMap<string, SessionRead>): Violation[] {
    const adds = [...this.#adds].map(([element, { key, write }]) => ({
      element,
      key,
      status: this.history.write(write)!.status,
    }));
    return this.history.keys().flatMap((key) => {
      const elements = mergeElements(finalReads.get(key)?.values ?? []);
      return checkSet(
        { key, elements },
        adds.filter((add) => add.key === key),
      );
    });
  }
}

export interface Add {
  readonly element: string;
  readonly status: "pending" | "ok" | "fail" | "info";
}

/**
 * Checks that every acknowledged element is present, and that every present element comes from an add that
 * did not fail.
 */
export function checkSet(
  { key, elements }: { key: string; elements: readonly string[] },
  adds: readonly Add[],
): Violation[] {
  const present = new Set(elements);
  const statuses = new Map(adds.map(({ element, status }) => [element, status]));
  const lost = adds.filter(({ element, status }) => status === "ok" && !present.has(element));
  return [
    ...lost.map(({ element }) => ({
      kind: "lost" as const,
      key,
      detail: `acknowledged element ${element} is missing`,
    })),
    ...elements.flatMap((element): Violation[] => {
      const status = statuses.get(element);
      if (status === undefined)
        return [{ kind: "unknown", key, detail: `element ${element} was never added` }];
      return status === "fail"
        ? [{ kind: "rejected", key, detail: `${element} is present, but its write was reported as failed` }]
        : [];
    }),
  ];
}

function mergeElements(values: readonly WorkloadValue[]): string[] {
  return [...new Set(values.flatMap(({ elements }) => elements ?? []))];
}
