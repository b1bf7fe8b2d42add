import { expect } from "chai";
import * as fc from "fast-check";
import { generateId } from "../../../../../../node/core/ports/runtime.ts";
import { AckLog } from "../../../../../../node/core/repair/recovery/ack-log.ts";
import {
  afterLoss,
  detectLoss,
  RecoveryProgress,
} from "../../../../../../node/core/repair/recovery/data-loss.ts";
import { computeRoutes, type RoutingRing } from "../../../../../../node/core/ring/preference-list.ts";
import type { Ring } from "../../../../../../node/core/ring/ring.ts";
import { DataDbIdentity } from "../../../../../../node/core/storage/writer/identity.ts";
import { scaled } from "../../../../../support/property-defaults.ts";
import { makeMembers, makeRing, member, nodeId } from "../../../../../support/virtual/ring-fixtures.ts";
import { countingRandom } from "../../../../../support/virtual/sample-writes.ts";
import { emptyFile, type FileImage } from "../../../../../support/virtual/world/simulated-disk.ts";
import { join } from "../../reconfig/change-fixtures.ts";
import { applyChange } from "../../reconfig/step-fixtures.ts";
import { MemoryDatabase } from "../../storage/memory-database.ts";
import { initialGcEpochs, storePoint } from "./store-points.ts";

const SELF = nodeId(0);

function ringViewWith(members: number): RoutingRing {
  return toRingView(makeRing({ members: makeMembers(members), partitions: 16 }));
}

function toRingView(ring: Ring): RoutingRing {
  const routes = computeRoutes(ring);
  return {
    current: () => ring,
    hash: () => "",
    preferenceList: (partition) => routes[partition]!.read,
    routes: (partition) => routes[partition]!,
  };
}

describe("RecoveryProgress", () => {
  it("counts each owned partition until it is synced with every peer replica", () => {
    const ring = ringViewWith(3);
    const progress = new RecoveryProgress(SELF, 2);
    const all = Array.from({ length: 16 }, (_, partition) => partition);
    expect(progress.count(ring)).to.equal(16);
    progress.compared(nodeId(1), all);
    expect([progress.count(ring), progress.peersRemaining(ring)]).to.deep.equal([16, [nodeId(2)]]);
    progress.compared(nodeId(2), all.slice(0, 15));
    expect([progress.count(ring), progress.peersRemaining(ring)]).to.deep.equal([1, [nodeId(2)]]);
    progress.compared(nodeId(2), all.slice(15));
    expect([progress.count(ring), progress.peersRemaining(ring)]).to.deep.equal([0, []]);
  });

  it("ignores partitions that this node does not own, and counts those that a new ring assigns to it", () => {
    const progress = new RecoveryProgress(SELF, 2);
    const five = ringViewWith(5);
    const owned = progress.count(five)!;
    expect(owned).to.be.within(1, 15);
    for (let n = 1; n < 5; n++) {
      const shared = Array.from({ length: 16 }, (_, p) => p).filter((p) =>
        [SELF, nodeId(n)].every((node) => five.preferenceList(p).owners.includes(node)),
      );
      progress.compared(nodeId(n), shared);
    }
    expect(progress.count(five)).to.equal(0);
    expect(progress.count(ringViewWith(3))).to.be.greaterThan(0);
  });

  it("counts incoming partitions until they are owned and synced, or the change is canceled", () => {
    const stable = makeRing({ members: makeMembers(3), partitions: 16 });
    const rings = applyChange(stable, join(member(3)));
    const progress = new RecoveryProgress(nodeId(3), 2);
    const gained = progress.count(toRingView(rings.transfer))!;
    expect(gained).to.be.within(1, 15);
    expect(progress.peersRemaining(toRingView(rings.transfer))).to.deep.equal([]);
    expect(progress.count(toRingView(rings.canceled))).to.equal(0);
    expect(progress.count(toRingView(rings.cutover))).to.equal(gained);
    const all = Array.from({ length: 16 }, (_, partition) => partition);
    for (const n of [0, 1, 2]) progress.compared(nodeId(n), all);
    expect(
      progress.count(toRingView(rings.transfer)),
      "a sync is not sufficient before the cutover",
    ).to.equal(gained);
    expect(progress.count(toRingView(rings.cutover))).to.equal(0);
  });

  it("has nothing remaining on a single node, and is unknown without a ring", () => {
    const progress = new RecoveryProgress(SELF, 2);
    expect(progress.count(ringViewWith(1))).to.equal(0);
    const none = { ...ringViewWith(1), current: () => undefined };
    expect(progress.count(none)).to.equal(undefined);
    expect(progress.peersRemaining(none)).to.deep.equal([]);
  });
});

const opened = {
  ...storePoint(1, 10, 100),
  lostStores: [],
  recovering: false,
  hasLocalEvidence: false,
  isNew: false,
  hintsLost: undefined,
  gcEpoch: initialGcEpochs,
};
const known = { lostStores: [] };

describe("detectLoss", () => {
  it("finds no loss if the store has everything that earlier incarnations acknowledged", () => {
    expect(detectLoss([], opened, known)).to.equal(undefined);
    expect(detectLoss([storePoint(1, 8, 100), storePoint(1, 9, 90)], opened, known)).to.equal(undefined);
  });

  it("ignores acks from the current incarnation", () => {
    expect(detectLoss([storePoint(1, 10, 5_000)], opened, known)).to.equal(undefined);
  });

  it("detects a rollback if an earlier incarnation acknowledged more than the store has", () => {
    expect(detectLoss([storePoint(1, 9, 101)], opened, known)).to.deep.equal({
      stores: [storePoint(1, 9, 101).storeId],
      isRolledBack: true,
    });
  });

  it("detects a replaced store if a different store acknowledged anything", () => {
    expect(detectLoss([storePoint(2, 9, 1), storePoint(2, 8, 3)], opened, known)).to.deep.equal({
      stores: [storePoint(2, 0, 0).storeId],
      isRolledBack: false,
    });
  });

  it("ignores losses that are already known", () => {
    const alreadyKnown = { lostStores: [storePoint(2, 0, 0).storeId, storePoint(1, 0, 0).storeId] };
    expect(detectLoss([storePoint(2, 9, 1), storePoint(1, 9, 999)], opened, alreadyKnown)).to.equal(
      undefined,
    );
  });
});

describe("afterLoss", () => {
  const identity = { storeId: opened.storeId, lostStores: ["a"], recovering: false, hasLocalEvidence: false };
  const newId = (): string => "new";

  it("keeps the store ID of a database that replaced another one", () => {
    const loss = { stores: ["b", "a"], isRolledBack: false };
    expect(afterLoss(identity, loss, newId)).to.deep.equal({
      storeId: opened.storeId,
      lostStores: ["a", "b"],
      recovering: true,
      hasLocalEvidence: false,
    });
  });

  it("assigns a new store ID after a rollback, because the next sequence numbers were already acknowledged", () => {
    const loss = { stores: [opened.storeId], isRolledBack: true };
    expect(afterLoss(identity, loss, newId)).to.deep.equal({
      storeId: "new",
      lostStores: ["a", opened.storeId],
      recovering: true,
      hasLocalEvidence: false,
    });
  });

  it("keeps only the most recent predecessors", () => {
    let current = identity;
    for (let i = 0; i < 200; i++)
      current = afterLoss(current, { stores: [`${i}`], isRolledBack: false }, newId) as typeof current;
    expect(current.lostStores.length).to.equal(64);
    expect(current.lostStores.at(-1)).to.equal("199");
  });
});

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
    const current = this.#identity.opened;
    const points = this.#ackLog.pointsOf(NODE);
    const loss = detectLoss(points, current, current);
    if (disk === "lost acked commits") expect(loss, disk).not.to.equal(undefined);
    if (disk === "same disk") expect(loss, disk).to.equal(undefined);
    if (loss !== undefined) {
      this.#identity.update({
        ...afterLoss(current, loss, () => generateId(this.#random)),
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
  it("is detected whenever an acked commit is missing, and never after a mere crash", async () => {
    await fc.assert(
      fc.property(fc.array(fc.constantFrom(...actions), { maxLength: 60 }), (schedule) => {
        const node = new Schedule();
        for (const action of schedule) node.run(action);
      }),
      { numRuns: scaled(500) },
    );
  });
});
