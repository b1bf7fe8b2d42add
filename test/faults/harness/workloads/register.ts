import type { Violation } from "../checker.ts";
import { type ClientSession, NOTHING_KNOWN } from "../client-session.ts";
import { History } from "../history.ts";
import { HotKeys, ReadWatch, type Workload } from "./workload.ts";

/**
 * Registers. Half of the writes go to unique keys that are never overwritten. The rest go to a few hot keys,
 * either blind or with the context of the client's last read or write. Only causality is checked.
 */
export class RegisterWorkload implements Workload {
  readonly name = "register";
  readonly history = new History();
  readonly watch = new ReadWatch(this.history);
  readonly #hot = new HotKeys(this.history, { prefix: "register", keys: 6, maxWrites: 60 });
  #own = 0;

  async step(session: ClientSession): Promise<void> {
    const luck = Math.random();
    if (luck < 0.35) {
      this.#own += 1;
      await session.put(`register-own-${this.#own}`, NOTHING_KNOWN);
      return;
    }
    const key = this.#hot.pick(Math.random());
    if (luck < 0.7) await this.watch.read(session, key);
    else await session.put(key, luck < 0.77 ? NOTHING_KNOWN : session.known(key));
  }

  checkFinal(): Violation[] {
    return [];
  }
}
