import { expect } from "chai";
import { DatabaseError } from "../../../../../../node/core/ports/database.ts";
import { DataDbIdentity } from "../../../../../../node/core/storage/writer/identity.ts";
import { emptyFile } from "../../../../../support/virtual/world/simulated-disk.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { countingRandom } from "../../../../../support/virtual/sample-writes.ts";

const random = countingRandom();

function commitOnce(database: MemoryDatabase, dbIdentity: DataDbIdentity): void {
  database.begin();
  dbIdentity.advance();
  database.commit();
  dbIdentity.committed();
}

describe("DataDbIdentity", () => {
  let database: MemoryDatabase;
  let hints: MemoryDatabase;

  beforeEach(() => {
    database = new MemoryDatabase();
    hints = new MemoryDatabase();
  });

  it("assigns a new file an identity immediately, and loads it on the next open", () => {
    const { opened } = new DataDbIdentity(database, random, hints);
    expect(opened).to.deep.include({
      isNew: true,
      sequence: 0,
      lostStores: [],
      recovering: false,
      hasLocalEvidence: false,
    });
    const reopened = new DataDbIdentity(database, random, hints).opened;
    expect(reopened).to.deep.equal({ ...opened, hintsLost: "missing", runId: reopened.runId });
    expect(reopened.runId).not.to.equal(opened.runId);
    database.file.restore(emptyFile);
    expect(new DataDbIdentity(database, random, hints).opened.storeId).not.to.equal(opened.storeId);
  });

  it("reports a file as new until its identity has been updated, regardless of other commits", () => {
    const dbIdentity = new DataDbIdentity(database, random, hints);
    commitOnce(database, dbIdentity);
    expect(new DataDbIdentity(database, random, hints).opened.isNew).to.equal(true);
    const { storeId, lostStores, recovering, hasLocalEvidence } = dbIdentity.opened;
    dbIdentity.update({ storeId, lostStores, recovering, hasLocalEvidence });
    commitOnce(database, dbIdentity);
    commitOnce(database, dbIdentity);
    expect(new DataDbIdentity(database, random, hints).opened.isNew).to.equal(false);
  });

  it("advances the GC epoch of both files monotonically, and only with their commits", () => {
    const dbIdentity = new DataDbIdentity(database, random, hints);
    const gcEpochs = () => new DataDbIdentity(database, random, hints).opened.gcEpoch;
    dbIdentity.advanceGcEpoch({ reached: 7, passed: 5 });
    dbIdentity.advanceGcEpoch({ reached: 6, passed: 6 });
    expect(gcEpochs().data).to.deep.equal({ reached: 0, passed: 0 });
    commitOnce(database, dbIdentity);
    hints.begin();
    dbIdentity.hints.advance();
    hints.commit();
    dbIdentity.hints.committed();
    commitOnce(database, dbIdentity);
    expect(gcEpochs()).to.deep.equal({ data: { reached: 7, passed: 6 }, hints: { reached: 7, passed: 6 } });
    hints.file.restore(emptyFile);
    expect(gcEpochs().hints, "a new file contains no stale data").to.deep.equal({ reached: 7, passed: 6 });
  });

  it("increments the commit sequence within the committing transaction", () => {
    const dbIdentity = new DataDbIdentity(database, random, hints);
    for (let n = 1; n <= 3; n++) {
      commitOnce(database, dbIdentity);
      expect(dbIdentity.commitPoint.sequence).to.equal(n);
      expect(new DataDbIdentity(database, random, hints).opened.sequence).to.equal(n);
    }
  });

  it("does not count a commit that failed or never happened", () => {
    const dbIdentity = new DataDbIdentity(database, random, hints);
    commitOnce(database, dbIdentity);
    const { commitPoint } = dbIdentity;
    database.begin();
    dbIdentity.advance();
    database.rollback();
    dbIdentity.discardPending();
    expect(dbIdentity.commitPoint).to.equal(commitPoint);
    commitOnce(database, dbIdentity);
    expect(dbIdentity.commitPoint.sequence).to.equal(2);
  });

  it("persists a new identity atomically with the open transaction", () => {
    const dbIdentity = new DataDbIdentity(database, random, hints);
    const identity = {
      storeId: "00000000000000ff",
      lostStores: ["a", "b"],
      recovering: true,
      hasLocalEvidence: false,
    };
    dbIdentity.update(identity);
    dbIdentity.discardPending();
    commitOnce(database, dbIdentity);
    expect(database.identity()).to.deep.include({ recovering: false, sequence: 1 });
    dbIdentity.update(identity);
    commitOnce(database, dbIdentity);
    expect(database.identity()).to.deep.include({ ...identity, sequence: 2 });
    expect(dbIdentity.commitPoint).to.deep.include({ storeId: "00000000000000ff", sequence: 2 });
    commitOnce(database, dbIdentity);
    expect(database.identity()).to.deep.include({ ...identity, sequence: 3 });
  });

  it("opens on a full disk, and persists the identity with the first commit", () => {
    database.failNext = { at: "commit", error: new DatabaseError("disk_full", "no space") };
    const dbIdentity = new DataDbIdentity(database, random, hints);
    expect(database.identity()).to.equal(undefined);
    commitOnce(database, dbIdentity);
    expect(database.identity()).to.include({ storeId: dbIdentity.opened.storeId, sequence: 1 });
  });
});

describe("HintsDbIdentity", () => {
  let data: MemoryDatabase;
  let hints: MemoryDatabase;

  const open = (): DataDbIdentity => new DataDbIdentity(data, random, hints);

  function commitData(dbIdentity: DataDbIdentity): void {
    data.begin();
    dbIdentity.advance();
    data.commit();
    dbIdentity.committed();
  }

  function commitHints(dbIdentity: DataDbIdentity): void {
    hints.begin();
    dbIdentity.hints.advance();
    hints.commit();
    dbIdentity.hints.committed();
  }

  /** A node that has accepted its initial hints.db and committed some hints. */
  function startNode(): DataDbIdentity {
    const dbIdentity = open();
    dbIdentity.hints.acceptLoss();
    commitHints(dbIdentity);
    commitHints(dbIdentity);
    commitData(dbIdentity);
    return dbIdentity;
  }

  beforeEach(() => {
    data = new MemoryDatabase();
    hints = new MemoryDatabase();
  });

  it("detects no loss if hints.db is at or past its recorded commit point", () => {
    commitHints(startNode());
    expect(open().opened.hintsLost).to.equal(undefined);
    expect(open().opened.hintsLost).to.equal(undefined);
  });

  it("detects a missing file, another node's file, and an older snapshot", () => {
    const dbIdentity = startNode();
    const older = hints.file.snapshot();
    commitHints(dbIdentity);
    commitData(dbIdentity);
    hints.file.restore(emptyFile);
    expect(open().opened.hintsLost).to.equal("missing");
    hints.file.restore(older);
    expect(open().opened.hintsLost).to.equal("rolled_back");
    const other = new MemoryDatabase();
    new DataDbIdentity(new MemoryDatabase(), random, other);
    hints = other;
    expect(open().opened.hintsLost).to.equal("replaced");
  });

  it("detects the loss again after every restart, regardless of later writes, until it is accepted", () => {
    startNode();
    hints.file.restore(emptyFile);
    for (let n = 1; n <= 3; n++) {
      const dbIdentity = open();
      expect(dbIdentity.opened.hintsLost).not.to.equal(undefined);
      commitHints(dbIdentity);
      commitHints(dbIdentity);
      commitHints(dbIdentity);
      commitData(dbIdentity);
    }
    const dbIdentity = open();
    dbIdentity.hints.acceptLoss();
    commitData(dbIdentity);
    expect(open().opened.hintsLost).to.equal(undefined);
  });

  it("does not record a failed commit", () => {
    const dbIdentity = startNode();
    hints.begin();
    dbIdentity.hints.advance();
    hints.rollback();
    dbIdentity.hints.discardPending();
    commitData(dbIdentity);
    expect(open().opened.hintsLost).to.equal(undefined);
  });

  it("reports a first start as missing hints, because it cannot be distinguished from a lost disk", () => {
    expect(open().opened.hintsLost).to.equal("missing");
    expect(open().opened.hintsLost, "still missing after a crash").to.equal("missing");
  });
});
