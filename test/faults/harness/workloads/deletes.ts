import type { Violation } from "../checker.ts";
import { type ClientSession, NOTHING_KNOWN } from "../client-session.ts";
import { History } from "../history.ts";
import { HotKeys, ReadWatch, type Workload } from "./workload.ts";

/**
 * Deletes and rewrites keys, with both fresh and stale contexts. A value that the deleting client had seen
 * must stay deleted, and a value written concurrently with the delete must survive.
 */
export class DeletesWorkload implements Workload {
  readonly name = "deletes";
  readonly history = new History();
  readonly watch = new ReadWatch(this.history);
  readonly #hot = new HotKeys(this.history, { prefix: "deletes", keys: 10, maxWrites: 40 });

  async step(session: ClientSession): Promise<void> {
    const key = this.#hot.pick(Math.random());
    const old = session.known(key);
    const luck = Math.random();
    if (luck < 0.15 && old.context !== "") {
      await session.delete(key, old);
      return;
    }
    const shown = await this.watch.read(session, key);
    if (shown === undefined) return;
    if (shown.saw.length > 0 && luck < 0.65) await session.delete(key, shown);
    else await session.put(key, luck < 0.75 ? NOTHING_KNOWN : shown);
  }

  checkFinal(): Violation[] {
    return [];
  }
}
