import type { NodeId } from "../../../../node/core/node-id.ts";
import { EventLoop } from "./event-loop.ts";
import { Incarnation } from "./incarnation.ts";
import { SeededRandom } from "../../seeded-random.ts";
import { SimulatedDatabase } from "./simulated-database.ts";
import { type DatabaseFile, SimulatedDisk } from "./simulated-disk.ts";
import { SimulatedThread } from "./simulated-thread.ts";

class ImmediateThread extends SimulatedThread {
  override effect(run: () => void): void {
    run();
  }
}

const ignore = (): void => undefined;

/** The simulator's database without its clock: a commit is durable when it returns. */
export class ImmediateDatabase extends SimulatedDatabase {
  /** The committed state, which tests may change behind the storage engine's back. */
  readonly file: DatabaseFile;

  constructor() {
    const disk = new SimulatedDisk();
    const random = SeededRandom.fromSeed(1);
    const thread = new ImmediateThread(new EventLoop(random), new Incarnation("immediate" as NodeId, 1));
    const hooks = { onWrite: ignore, onCommitStart: ignore, onCommitFailed: ignore };
    super({ file: disk.data, disk, thread, random, hooks });
    this.file = disk.data;
  }
}
