import { randomInt } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { DynamoClient } from "../../../client/client.ts";
import { mapConcurrently } from "../../../node/redis/commands/command.ts";
import type { Violation } from "./checker.ts";
import { type ClientSession, EMPTY_CONTEXT } from "./client-session.ts";
import { FaultLoad, type FaultLoadOptions, urlsOf } from "./fault-load.ts";
import { History } from "./history.ts";
import { ReadChecker, type Workload } from "./workloads/workload.ts";

interface StrictLoadOptions extends Omit<
  FaultLoadOptions,
  "bucket" | "sides" | "quorums" | "mayBeNonMember"
> {
  /** The prefix of every key, which separates loads on the same cluster. */
  readonly name: string;
  readonly nodes: readonly LocalNode[];
}

/**
 * A load for faults that clients must not notice: every read must reflect all writes acknowledged before it started.
 * More than half of the writes go to keys of their own. The rest are puts and deletes of shared keys.
 */
export class StrictLoad extends FaultLoad {
  readonly history = new History();
  readonly #readChecker = new ReadChecker(this.history, { mayBeStale: false, mayResurrect: false });
  /** Those that reads have revealed so far. */
  readonly violations = this.#readChecker.violations;
  override readonly workloads: readonly [Workload];
  readonly #options: StrictLoadOptions;
  #preloaded: string[] = [];
  #ownKeys = 0;

  constructor(options: StrictLoadOptions) {
    super({
      bucket: "faults",
      sides: [options],
      quorums: { r: 2, w: 2 },
      mayBeNonMember: false,
      maxPadding: 2_000,
      ...options,
    });
    this.#options = options;
    const step = (session: ClientSession): Promise<void> => this.#step(session);
    this.workloads = [
      { name: "strict", history: this.history, readChecker: this.#readChecker, step, checkFinal: () => [] },
    ];
  }

  /** Writes keys that then get most calls to shared keys. It retries, because new nodes may shed part of such a burst. */
  async preload(keys: number): Promise<void> {
    const { name, nodes } = this.#options;
    const client = new DynamoClient({ endpoints: urlsOf(nodes), timeoutMs: 60_000 });
    const session = this.createSession(this.workloads[0], { side: `${name} preload`, client, n: 0 });
    this.#preloaded = Array.from({ length: keys }, (_, i) => `${name}-old-${i}`);
    await mapConcurrently(this.#preloaded, (key) => session.put(key, EMPTY_CONTEXT), 64);
    client.close();
    if (this.history.errors.length > 0) throw new Error(`preload failed: ${this.history.errors[0]}`);
  }

  /** Resolves at a random moment after this many more acks, because no write may be in flight right after a commit. */
  async runFor(writes: number): Promise<void> {
    await this.history.waitForAcks(writes);
    await pause(randomInt(60));
  }

  /** Unlike `readBack`, it reads with the default quorum and throws if that fails. The load must have stopped. */
  verify(nodes: readonly LocalNode[]): Promise<Violation[]> {
    return this.checkRestored(nodes, { startedMs: Infinity, endedMs: Infinity });
  }

  async #step(session: ClientSession): Promise<void> {
    const [{ name }, old, roll] = [this.#options, this.#preloaded, randomInt(100)];
    if (roll < 40) return void (await session.put(`${name}-own-${this.#ownKeys++}`, EMPTY_CONTEXT));
    const key =
      old.length > 0 && randomInt(10) > 0 ? old[randomInt(old.length)]! : `${name}-hot-${randomInt(8)}`;
    if (roll < 70 || session.cachedContext(key) === EMPTY_CONTEXT) await this.#readChecker.read(session, key);
    if (roll < 70) return;
    const cached = session.cachedContext(key);
    if (roll < 75 && cached.seenIds.length > 0) await session.delete(key, cached);
    else await session.put(key, roll < 93 ? cached : EMPTY_CONTEXT);
  }
}
