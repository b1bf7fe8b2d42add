import type { Violation } from "../checker.ts";
import { type ClientSession, EMPTY_CONTEXT } from "../client-session.ts";
import { History } from "../history.ts";
import { HotKeys, ReadChecker, type Workload } from "./workload.ts";

/**
 * Registers. Half of the writes go to unique keys that are never overwritten. The rest go to a few hot keys,
 * either blind or with the context of the client's last read or write. Only causality is checked.
 */
export class RegisterWorkload implements Workload {
  readonly name = "register";
  readonly history = new History();
  readonly readChecker = new ReadChecker(this.history);
  readonly #hotKeys = new HotKeys(this.history, { prefix: "register", keys: 6, maxWrites: 60 });
  #uniqueKeys = 0;

  async step(session: ClientSession): Promise<void> {
    const roll = Math.random();
    if (roll < 0.35) {
      this.#uniqueKeys += 1;
      await session.put(`register-own-${this.#uniqueKeys}`, EMPTY_CONTEXT);
      return;
    }
    const key = this.#hotKeys.pick(Math.random());
    if (roll < 0.7) await this.readChecker.read(session, key);
    else await session.put(key, roll < 0.77 ? EMPTY_CONTEXT : session.cachedContext(key));
  }

  checkFinal(): Violation[] {
    return [];
  }
}
