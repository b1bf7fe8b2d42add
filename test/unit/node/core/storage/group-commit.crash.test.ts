import { expect } from "chai";
import * as fc from "fast-check";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { DatabaseError } from "../../../../../node/core/ports/database.ts";
import { StoreClient } from "../../../../../node/core/storage/client.ts";
import { GroupCommit } from "../../../../../node/core/storage/writer/group-commit.ts";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { covers, type Dot, emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import { emptyFile } from "../../../../support/virtual/world/simulated-disk.ts";
import { scaled } from "../../../../support/property-defaults.ts";
import { MemoryDatabase } from "./memory-database.ts";
import { PipePair } from "./pipe-pair.ts";
import { countingRandom, keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";

const random = countingRandom(1_000_000);
const limits = { maxSiblings: 1_000, maxRecordBytes: 1 << 20, maxHintBytes: 1 << 30 };
const clock = { monotonicMs: () => 0, wallMs: () => 0 };
const nextIteration = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/** One process. Its database outlives it. */
class Process {
  readonly store: StoreClient;
  readonly engine: GroupCommit;
  readonly #pipe = new PipePair();

  constructor(data: MemoryDatabase) {
    const hints = new MemoryDatabase();
    const timers = { after: () => () => undefined, soon: (run: () => void) => queueMicrotask(run) };
    const readers = [new PipePair().main];
    const observer = { event: () => undefined };
    this.engine = new GroupCommit({
      data,
      hints,
      pipe: this.#pipe.worker,
      hash: md5Digester,
      random,
      clock,
      limits,
    });
    const { opened } = this.engine;
    this.store = new StoreClient({
      writer: this.#pipe.main,
      readers,
      clock,
      timers,
      observer,
      opened,
      hash: md5Digester,
      random,
      writeLimits: limits,
    });
  }

  /**
   * Delivers messages until the stage `until`, where the power fails. With "completed" it runs to the end.
   */
  async run(until: "applied" | "committed" | "completed"): Promise<void> {
    for (;;) {
      await nextIteration();
      const delivered = this.#pipe.worker.deliver();
      const applied = this.engine.apply();
      this.#pipe.main.deliver();
      await nextIteration();
      if (until === "applied") return;
      this.engine.commit();
      if (until === "committed") return;
      this.#pipe.main.deliver();
      await nextIteration();
      if (delivered === 0 && !applied) return;
    }
  }
}

type Step =
  | { kind: "put"; key: number; withContext: boolean }
  | { kind: "run"; until: "applied" | "committed" | "completed" }
  | { kind: "crash" | "lose_database" | "restore" | "take_snapshot" | "fail_commit" }
  | { kind: "lose_row"; key: number };

const keyIndex = fc.nat(1);
const step: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({ kind: fc.constant("put" as const), key: keyIndex, withContext: fc.boolean() }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant("run" as const), until: fc.constant("completed" as const) }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      kind: fc.constant("run" as const),
      until: fc.constantFrom("applied" as const, "committed" as const),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constantFrom(
        "crash" as const,
        "lose_database" as const,
        "restore" as const,
        "take_snapshot" as const,
      ),
    }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant("fail_commit" as const) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("lose_row" as const), key: keyIndex }) },
);

interface WriteEntry {
  readonly key: number;
  readonly value: string;
  dot: Dot | undefined;
  acknowledged: boolean;
}

/** A node that goes through many restarts and disk faults, and records every dot and acknowledgment. */
class Scenario {
  readonly data = new MemoryDatabase();
  readonly writes: WriteEntry[] = [];
  /**
   * The number of writes at the time of the last data loss. Writes acknowledged after that must still exist.
   */
  writesBeforeLoss = 0;
  #process = new Process(this.data);
  #snapshot = emptyFile;

  async execute(action: Step): Promise<void> {
    switch (action.kind) {
      case "put":
        return this.#put(action);
      case "run":
        await this.#process.run(action.until);
        if (action.until !== "completed") this.#crash();
        return;
      case "crash":
        return this.#crash();
      case "take_snapshot":
        this.#snapshot = this.data.file.snapshot();
        return;
      case "fail_commit":
        this.data.failNext = { at: "commit", error: new DatabaseError("disk_full", "no space") };
        return;
      case "lose_row":
        this.data.loseRow(keyNamed(`key-${action.key}`).position);
        this.writesBeforeLoss = this.writes.length;
        return;
      case "lose_database":
      case "restore":
        this.#crash();
        this.data.file.restore(action.kind === "restore" ? this.#snapshot : emptyFile);
        this.writesBeforeLoss = this.writes.length;
    }
  }

  async finish(): Promise<void> {
    this.data.failNext = undefined;
    await this.#process.run("completed");
  }

  #crash(): void {
    this.data.rollback();
    this.#process = new Process(this.data);
  }

  #put({ key, withContext }: { key: number; withContext: boolean }): void {
    const name = `key-${key}`;
    const row = this.data.read(keyNamed(name).position);
    const vectorClock =
      withContext && row !== undefined ? decodeRecord(row.record).vectorClock : emptyVectorClock;
    const entry: WriteEntry = {
      key,
      value: `value-${this.writes.length}`,
      dot: undefined,
      acknowledged: false,
    };
    this.writes.push(entry);
    const { merged, durable } = this.#process.store.coordinate(
      writeOf(name, entry.value, { seen: vectorClock }),
    );
    void merged.then((result) => {
      if (result.kind === "ok") entry.dot = result.dot;
    });
    void durable.then((result) => {
      entry.acknowledged = result.kind === "ok";
    });
  }
}

describe("GroupCommit with crashes, failed commits, lost rows and rolled-back disks", () => {
  it("never allocates one dot to two writes of a key, and retains every acknowledged write unless it is superseded", async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 25, maxLength: 60, size: "max" }), async (steps) => {
        const scenario = new Scenario();
        for (const action of steps) await scenario.execute(action);
        await scenario.finish();
        const dots = scenario.writes.flatMap(({ key, dot }) =>
          dot === undefined ? [] : [`${key} ${dot.actor} ${dot.n}`],
        );
        expect(new Set(dots).size, "dots are distinct").to.equal(dots.length);
        for (const { key, dot, acknowledged } of scenario.writes.slice(scenario.writesBeforeLoss)) {
          if (!acknowledged) continue;
          const row = scenario.data.read(keyNamed(`key-${key}`).position);
          expect(
            row !== undefined && covers(decodeRecord(row.record).vectorClock, dot!),
            "an acknowledged write is still covered",
          ).to.equal(true);
        }
      }),
      { numRuns: scaled(75) },
    );
  });
});
