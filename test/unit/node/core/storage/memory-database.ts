import type { DatabaseError, StoredRow } from "../../../../../node/core/ports/database.ts";
import { EventLoop } from "../../../../simulator/world/event-loop.ts";
import { Incarnation } from "../../../../simulator/world/incarnation.ts";
import { SeededRandom } from "../../../../simulator/world/seeded-random.ts";
import { SimulatedDatabase } from "../../../../simulator/world/simulated-database.ts";
import { type DatabaseFile, SimulatedDisk, toRowKey } from "../../../../simulator/world/simulated-disk.ts";
import { SimulatedThread } from "../../../../simulator/world/simulated-thread.ts";
import { nodeId } from "../reconfig/ring-fixtures.ts";

class ImmediateThread extends SimulatedThread {
  override effect(run: () => void): void {
    run();
  }
}

const ignore = (): void => undefined;

/** The simulator's database without its clock: a commit is durable when it returns. Calls can be made to fail. */
export class MemoryDatabase extends SimulatedDatabase {
  /** The committed state, which tests may change behind the storage engine's back. */
  readonly file: DatabaseFile;
  /** Makes the next call of that method throw. */
  failNext: { at: "begin" | "read" | "write" | "commit"; error: DatabaseError } | undefined;
  commits = 0;

  constructor() {
    const disk = new SimulatedDisk();
    const random = SeededRandom.fromSeed(1);
    const thread = new ImmediateThread(new EventLoop(random), new Incarnation(nodeId(0), 1));
    const hooks = { onWrite: ignore, onCommitStart: ignore, onCommitFailed: ignore };
    super({ file: disk.data, disk, thread, random, hooks });
    this.file = disk.data;
  }

  override begin(): void {
    this.#failAt("begin");
    super.begin();
  }

  override read(position: Uint8Array): StoredRow | undefined {
    this.#failAt("read");
    return super.read(position);
  }

  override write(row: StoredRow): void {
    this.#failAt("write");
    super.write(row);
  }

  override commit(): void {
    this.#failAt("commit");
    super.commit();
    this.commits += 1;
  }

  injectRow(row: StoredRow): void {
    this.file.putRow(row);
  }

  loseRow(position: Uint8Array): void {
    this.file.loseRow(toRowKey(position));
  }

  #failAt(at: NonNullable<MemoryDatabase["failNext"]>["at"]): void {
    if (this.failNext?.at !== at) return;
    const { error } = this.failNext;
    this.failNext = undefined;
    throw error;
  }
}
