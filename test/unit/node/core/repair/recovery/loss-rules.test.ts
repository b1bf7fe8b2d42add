import { expect } from "chai";
import { afterLoss, detectLoss } from "../../../../../../node/core/repair/recovery/data-loss.ts";
import { storePoint, initialGcEpochs } from "./store-points.ts";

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
