import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import type { Database } from "../../../../../node/core/ports/database.ts";
import type { CoreEvent } from "../../../../../node/core/ports/events.ts";
import type { Clock } from "../../../../../node/core/ports/runtime.ts";
import { StoreClient } from "../../../../../node/core/storage/client.ts";
import { ReplicaReader } from "../../../../../node/core/storage/reader/reader.ts";
import { GroupCommit } from "../../../../../node/core/storage/writer/group-commit.ts";
import { MemoryDatabase } from "./memory-database.ts";
import { PipePair } from "./pipe-pair.ts";
import { countingRandom } from "../../../../support/virtual/sample-writes.ts";

const random = countingRandom(3_000_000);
const stoppedClock = { monotonicMs: () => 0, wallMs: () => 0 };
const nextIteration = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

export interface StoreHarnessDeps {
  /** The writer's database. Set `readerData` if the reader has its own connection. */
  readonly data: Database;
  readonly readerData?: Database;
  /** Likewise for hints. Defaults to an in-memory database. */
  readonly hints?: Database;
  readonly readerHints?: Database;
  readonly changesPerFold?: number;
  readonly clock?: Clock;
  readonly maxSiblings?: number;
}

/**
 * One process's storage stack in a single thread: client, writer and one reader. The databases can outlive
 * it.
 */
export class StoreHarness {
  readonly store: StoreClient;
  readonly engine: GroupCommit;
  readonly events: CoreEvent[] = [];
  readonly #writer = new PipePair();
  readonly #reader = new PipePair();

  constructor(deps: StoreHarnessDeps) {
    const { data, readerData = data, changesPerFold = 3, clock = stoppedClock } = deps;
    const { hints = new MemoryDatabase(), readerHints = hints } = deps;
    const limits = { maxSiblings: deps.maxSiblings ?? 1_000, maxRecordBytes: 1 << 20, maxHintBytes: 1 << 30 };
    const timers = { after: () => () => undefined, soon: (run: () => void) => queueMicrotask(run) };
    const shared = { hash: md5Digester, clock };
    const writerDeps = { data, hints, pipe: this.#writer.worker, random, limits, changesPerFold };
    this.engine = new GroupCommit({ ...shared, ...writerDeps });
    const reader = new ReplicaReader({
      ...shared,
      data: readerData,
      hints: readerHints,
      pipe: this.#reader.worker,
    });
    void reader;
    this.store = new StoreClient({
      ...shared,
      random,
      writeLimits: limits,
      writer: this.#writer.main,
      readers: [this.#reader.main],
      timers,
      observer: { event: (event) => void this.events.push(event) },
      opened: this.engine.opened,
      rows: { data: data.count(), hints: hints.count(), ...hints.countHints() },
    });
  }

  /** Delivers messages and commits batches until idle. An earlier `until` stage simulates a power failure. */
  async run(until: "applied" | "committed" | "completed" = "completed"): Promise<void> {
    for (;;) {
      await nextIteration();
      const requests = this.#writer.worker.deliver() + this.#reader.worker.deliver();
      const applied = this.engine.apply();
      this.#writer.main.deliver();
      if (until === "applied") return;
      this.engine.commit();
      if (until === "committed") return;
      const responses = this.#writer.main.deliver() + this.#reader.main.deliver();
      if (requests + responses === 0 && !applied) return;
    }
  }

  /** Runs until the promise resolves, which may take several round trips. */
  async until<T>(promise: Promise<T>): Promise<T> {
    for (;;) {
      const done = await Promise.race([promise.then(() => true), this.run().then(() => false)]);
      if (done) return promise;
    }
  }
}
