import { type ClientSession, EMPTY_CONTEXT, type Quorums } from "../client-session.ts";
import type { Violation } from "../checker.ts";
import { History } from "../history.ts";
import { HotKeys, ReadChecker, type Workload } from "./workload.ts";

/**
 * Registers with strict quorums (PR = R, PW = W). Because R + W > N, a read must reflect every write
 * acknowledged before it started, even if the owners have changed. W is at least 2, since the quorums would
 * not overlap otherwise.
 */
const MIN_W = 2;

export class OwnersWorkload implements Workload {
  readonly name = "owners";
  readonly history = new History();
  readonly readChecker = new ReadChecker(this.history, { mayBeStale: false });
  readonly #hotKeys = new HotKeys(this.history, { prefix: "owners", keys: 12, maxWrites: 40 });

  quorums({ r, w }: Quorums): Quorums {
    const strict = Math.max(w, MIN_W);
    return { r, pr: r, w: strict, pw: strict };
  }

  async step(session: ClientSession): Promise<void> {
    const roll = Math.random();
    const key = this.#hotKeys.pick(Math.random());
    if (roll < 0.6) await this.readChecker.read(session, key);
    else await session.put(key, roll < 0.63 ? EMPTY_CONTEXT : session.cachedContext(key));
  }

  checkFinal(): Violation[] {
    return [];
  }
}
