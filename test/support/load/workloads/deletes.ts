import type { Violation } from "../checker.ts";
import { type ClientSession, EMPTY_CONTEXT } from "../client-session.ts";
import { History } from "../history.ts";
import { HotKeys, ReadChecker, type Workload } from "./workload.ts";

/**
 * Deletes and rewrites keys, with both fresh and stale contexts. A value that the deleting client had seen
 * must stay deleted, and a value written concurrently with the delete must survive.
 */
export class DeletesWorkload implements Workload {
  readonly name = "deletes";
  readonly history = new History();
  readonly readChecker = new ReadChecker(this.history);
  readonly #hotKeys = new HotKeys(this.history, { prefix: "deletes", keys: 10, maxWrites: 40 });

  async step(session: ClientSession): Promise<void> {
    const key = this.#hotKeys.pick(Math.random());
    const cached = session.cachedContext(key);
    const roll = Math.random();
    if (roll < 0.15 && cached.context !== EMPTY_CONTEXT.context) {
      await session.delete(key, cached);
      return;
    }
    const read = await this.readChecker.read(session, key);
    if (read === undefined) return;
    if (read.seenIds.length > 0 && roll < 0.65) await session.delete(key, read);
    else await session.put(key, roll < 0.75 ? EMPTY_CONTEXT : read);
  }

  checkFinal(): Violation[] {
    return [];
  }
}
