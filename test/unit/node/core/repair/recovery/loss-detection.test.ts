import { expect } from "chai";
import fc from "fast-check";
import { generateId } from "../../../../../../node/core/ports/runtime.ts";
import { AckLog } from "../../../../../../node/core/repair/recovery/ack-log.ts";
import { afterLoss, detectLoss } from "../../../../../../node/core/repair/recovery/data-loss.ts";
import { DataDbIdentity } from "../../../../../../node/core/storage/writer/identity.ts";
import { scaled } from "../../../../../support/property-defaults.ts";
import { emptyFile, type FileImage } from "../../../../../support/virtual/world/simulated-disk.ts";
import { nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { MemoryDatabase } from "../../storage/memory-database.ts";
import { countingRandom } from "../../../../../support/virtual/sample-writes.ts";

/**
 * Models a node with a real store identity, and one peer that records the node's acks and reports them at
 * each startup. A schedule mixes commits, only some of which are acked to the peer, with crashes during and
 * between commits and with restores from a snapshot.
 */
const NODE = nodeId(1);

type Action =
  "acked commit" | "unacked commit" | "crash" | "crash during commit" | "snapshot" | "restore" | "lose";

class Schedule {
  readonly #database = new MemoryDatabase();
  readonly #ackLog = new AckLog();
  readonly #random = countingRandom();
  /** The number of commits that were acked to the peer. */
  #acked = 0;
  #snapshot: { image: FileImage; acked: number } = { image: emptyFile, acked: 0 };
  readonly #hints = new MemoryDatabase();
  #identity = new DataDbIdentity(this.#database, this.#random, this.#hints);

  run(action: Action): void {
    switch (action) {
      case "acked commit":
      case "unacked commit":
        this.#commit();
        if (action === "unacked commit") return;
        this.#acked += 1;
        return this.#ackLog.acknowledged(NODE, this.#identity.commitPoint);
      case "crash":
        return this.#restart("same disk");
      case "crash during commit":
        this.#database.begin();
        this.#identity.advance();
        this.#database.rollback();
        return this.#restart("same disk");
      case "snapshot":
        this.#snapshot = { image: this.#database.file.snapshot(), acked: this.#acked };
        return;
      case "restore":
      case "lose": {
        const { image, acked } = action === "lose" ? { image: emptyFile, acked: 0 } : this.#snapshot;
        this.#database.file.restore(image);
        return this.#restart(acked < this.#acked ? "lost acked commits" : "other disk");
      }
    }
  }

  #commit(): void {
    this.#database.begin();
    this.#identity.advance();
    this.#database.commit();
    this.#identity.committed();
  }

  /**
   * Starts the next process, to which the peer reports. If the node has lost data, it recovers completely. If
   * the disk was replaced but has every acked commit, the node may or may not detect a loss.
   */
  #restart(disk: "same disk" | "other disk" | "lost acked commits"): void {
    this.#identity = new DataDbIdentity(this.#database, this.#random, this.#hints);
    const { opened } = this.#identity;
    const points = this.#ackLog.pointsOf(NODE);
    const loss = detectLoss(points, opened, opened);
    if (disk === "lost acked commits") expect(loss, disk).not.to.equal(undefined);
    if (disk === "same disk") expect(loss, disk).to.equal(undefined);
    if (loss !== undefined) {
      this.#identity.update({
        ...afterLoss(opened, loss, () => generateId(this.#random)),
        recovering: false,
      });
      this.#commit();
    }
    this.#ackLog.confirmed(NODE, points, this.#identity.commitPoint);
  }
}

const actions: Action[] = [
  "acked commit",
  "unacked commit",
  "crash",
  "crash during commit",
  "snapshot",
  "restore",
  "lose",
];

describe("data loss", () => {
  it("is detected whenever an acked commit is missing, and never after a mere crash", () => {
    fc.assert(
      fc.property(fc.array(fc.constantFrom(...actions), { maxLength: 60 }), (schedule) => {
        const node = new Schedule();
        for (const action of schedule) node.run(action);
      }),
      { numRuns: scaled(500) },
    );
  });
});
