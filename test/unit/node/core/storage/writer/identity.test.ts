import { expect } from "chai";
import { DatabaseFailure } from "../../../../../../node/core/ports/database.ts";
import { StoreLife } from "../../../../../../node/core/storage/writer/identity.ts";
import { emptyImage, MemoryDatabase } from "../memory-database.ts";
import { countingRandom } from "../sample-writes.ts";

const random = countingRandom();

function commitOnce(database: MemoryDatabase, life: StoreLife): void {
  database.begin();
  life.advance();
  database.commit();
  life.committed();
}

describe("StoreLife", () => {
  let database: MemoryDatabase;
  let hints: MemoryDatabase;

  beforeEach(() => {
    database = new MemoryDatabase();
    hints = new MemoryDatabase();
  });

  it("gives a new file an identity at once, and finds it again", () => {
    const { opened } = new StoreLife(database, random, hints);
    expect(opened).to.deep.include({
      isNew: true,
      sequence: 0,
      lostStores: [],
      recovering: false,
      hasLocalEvidence: false,
    });
    const again = new StoreLife(database, random, hints).opened;
    expect(again).to.deep.equal({ ...opened, hintsLost: "missing", runId: again.runId });
    expect(again.runId).not.to.equal(opened.runId);
    database.restore(emptyImage);
    expect(new StoreLife(database, random, hints).opened.storeId).not.to.equal(opened.storeId);
  });

  it("says that a file is new until an identity was kept in it, whatever else was", () => {
    const life = new StoreLife(database, random, hints);
    commitOnce(database, life);
    expect(new StoreLife(database, random, hints).opened.isNew).to.equal(true);
    const { storeId, lostStores, recovering, hasLocalEvidence } = life.opened;
    life.change({ storeId, lostStores, recovering, hasLocalEvidence });
    commitOnce(database, life);
    commitOnce(database, life);
    expect(new StoreLife(database, random, hints).opened.isNew).to.equal(false);
  });

  it("sets the seal clock of both files forward, never back, and with nothing but their commits", () => {
    const life = new StoreLife(database, random, hints);
    const seals = () => new StoreLife(database, random, hints).opened.seals;
    life.reach({ reached: 7, passed: 5 });
    life.reach({ reached: 6, passed: 6 });
    expect(seals().data).to.deep.equal({ reached: 0, passed: 0 });
    commitOnce(database, life);
    hints.begin();
    life.hints.advance();
    hints.commit();
    life.hints.committed();
    commitOnce(database, life);
    expect(seals()).to.deep.equal({ data: { reached: 7, passed: 6 }, hints: { reached: 7, passed: 6 } });
    hints.restore(emptyImage);
    expect(seals().hints, "a new one has nothing older").to.deep.equal({ reached: 7, passed: 6 });
  });

  it("counts commits, in the transaction that it counts", () => {
    const life = new StoreLife(database, random, hints);
    for (let n = 1; n <= 3; n++) {
      commitOnce(database, life);
      expect(life.point.sequence).to.equal(n);
      expect(new StoreLife(database, random, hints).opened.sequence).to.equal(n);
    }
  });

  it("does not count a commit that failed or was never made", () => {
    const life = new StoreLife(database, random, hints);
    commitOnce(database, life);
    const { point } = life;
    database.begin();
    life.advance();
    database.rollback();
    life.failed();
    expect(life.point).to.equal(point);
    commitOnce(database, life);
    expect(life.point.sequence).to.equal(2);
  });

  it("keeps another identity with the transaction that is open, or not at all", () => {
    const life = new StoreLife(database, random, hints);
    const identity = {
      storeId: "00000000000000ff",
      lostStores: ["a", "b"],
      recovering: true,
      hasLocalEvidence: false,
    };
    life.change(identity);
    life.failed();
    commitOnce(database, life);
    expect(database.identity()).to.deep.include({ recovering: false, sequence: 1 });
    life.change(identity);
    commitOnce(database, life);
    expect(database.identity()).to.deep.include({ ...identity, sequence: 2 });
    expect(life.point).to.deep.include({ storeId: "00000000000000ff", sequence: 2 });
    commitOnce(database, life);
    expect(database.identity()).to.deep.include({ ...identity, sequence: 3 });
  });

  it("begins on a disk that is full, and is written with the first commit", () => {
    database.failNext = { at: "commit", failure: new DatabaseFailure("disk_full", "no space") };
    const life = new StoreLife(database, random, hints);
    expect(database.identity()).to.equal(undefined);
    commitOnce(database, life);
    expect(database.identity()).to.include({ storeId: life.opened.storeId, sequence: 1 });
  });
});

describe("HintsDbLife", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;

  const open = (): StoreLife => new StoreLife(data, random, hints);

  function commitData(life: StoreLife): void {
    data.begin();
    life.advance();
    data.commit();
    life.committed();
  }

  function commitHints(life: StoreLife): void {
    hints.begin();
    life.hints.advance();
    hints.commit();
    life.hints.committed();
  }

  /** A node that has accepted its initial hints.db and committed some hints. */
  function started(): StoreLife {
    const life = open();
    life.hints.accept();
    commitHints(life);
    commitHints(life);
    commitData(life);
    return life;
  }

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
  });

  it("finds nothing lost where hints.db is what it was, or further", () => {
    commitHints(started());
    expect(open().opened.hintsLost).to.equal(undefined);
    expect(open().opened.hintsLost).to.equal(undefined);
  });

  it("recognises a file that is gone, one of another node, and an older copy", () => {
    const life = started();
    const older = hints.snapshot();
    commitHints(life);
    commitData(life);
    hints.restore(emptyImage);
    expect(open().opened.hintsLost).to.equal("missing");
    hints.restore(older);
    expect(open().opened.hintsLost).to.equal("rolled_back");
    const other = new MemoryDatabase();
    new StoreLife(new MemoryDatabase(), random, other);
    hints = other;
    expect(open().opened.hintsLost).to.equal("replaced");
  });

  it("finds the loss again in every later process, however much is written, until it is accepted", () => {
    started();
    hints.restore(emptyImage);
    for (let n = 1; n <= 3; n++) {
      const life = open();
      expect(life.opened.hintsLost).not.to.equal(undefined);
      commitHints(life);
      commitHints(life);
      commitHints(life);
      commitData(life);
    }
    const life = open();
    life.hints.accept();
    commitData(life);
    expect(open().opened.hintsLost).to.equal(undefined);
  });

  it("takes no commit that failed for one that was there", () => {
    const life = started();
    hints.begin();
    life.hints.advance();
    hints.rollback();
    life.hints.failed();
    commitData(life);
    expect(open().opened.hintsLost).to.equal(undefined);
  });

  it("cannot tell a first start from a lost disk, and lets those say who know", () => {
    expect(open().opened.hintsLost).to.equal("missing");
    expect(open().opened.hintsLost, "also after a crash").to.equal("missing");
  });
});
