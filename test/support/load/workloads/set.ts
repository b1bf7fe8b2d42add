import type { Violation } from "../checker.ts";
import { type ClientSession, EMPTY_CONTEXT, type SessionRead } from "../client-session.ts";
import { checkElements, type Element } from "../elements.ts";
import type { WorkloadValue } from "../fault-value.ts";
import { History, type Write } from "../history.ts";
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
  readonly #elements: (Element & { readonly add: Write })[] = [];

  async step(session: ClientSession): Promise<void> {
    const key = this.#hotKeys.pick(Math.random());
    this.#added += 1;
    const element = `e${this.#added}`;
    if (Math.random() < 0.15) {
      const add = await session.put(key, EMPTY_CONTEXT, { elements: [element] });
      this.#elements.push({ name: element, add, removes: [] });
      return;
    }
    const read = await this.readChecker.read(session, key);
    if (read === undefined) return;
    const elements = [...mergeElements(read.values), element];
    const add = await session.put(key, read, { elements });
    this.#elements.push({ name: element, add, removes: [] });
  }

  checkFinal(finalReads: ReadonlyMap<string, SessionRead>): Violation[] {
    const nowMs = performance.now();
    return this.history.keys().flatMap((key) => {
      const names = mergeElements(finalReads.get(key)?.values ?? []);
      const elements = this.#elements.filter(({ add }) => add.key === key);
      return checkElements({ key, names, startedMs: nowMs, endedMs: nowMs }, elements);
    });
  }
}

function mergeElements(values: readonly WorkloadValue[]): string[] {
  return [...new Set(values.flatMap(({ elements }) => elements ?? []))];
}
