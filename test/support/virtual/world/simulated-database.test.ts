import { expect } from "chai";
import { DatabaseError, type StoredRow } from "../../../../node/core/ports/database.ts";
import { parseNodeId } from "../../../../node/core/node-id.ts";
import { EventLoop } from "./event-loop.ts";
import { Incarnation } from "./incarnation.ts";
import { SeededRandom } from "../../seeded-random.ts";
import { SimulatedDatabase, SimulatedReaderDatabase } from "./simulated-database.ts";
import { SimulatedDisk } from "./simulated-disk.ts";
import { SimulatedThread } from "./simulated-thread.ts";

const position = new Uint8Array(16).fill(7);

function row(text: string): StoredRow {
  const record = new TextEncoder().encode(text);
  return { position, record, digest: new Uint8Array(16), localActor: new Uint8Array(0), hintFor: [] };
}

function setUp(seed = 1) {
  const random = SeededRandom.fromSeed(seed);
  const loop = new EventLoop(random);
  const owner = new Incarnation(parseNodeId("00000000-0000-4000-8000-000000000001"), 1);
  const thread = new SimulatedThread(loop, owner);
  const disk = new SimulatedDisk();
  const hooks = { onWrite: () => undefined, onCommitStart: () => undefined, onCommitFailed: () => undefined };
  const database = new SimulatedDatabase({ file: disk.data, disk, thread, random, hooks });
  const reader = new SimulatedReaderDatabase(disk.data, new SimulatedThread(loop, owner));
  return { random, loop, owner, thread, disk, database, reader };
}

describe("simulator: database", () => {
  it("runs effects from before a commit before it is durable, and later effects afterwards", async () => {
    const { loop, thread, disk, database, reader } = setUp();
    const observations: string[] = [];
    const observe = (when: string) => () =>
      observations.push(`${when}: ${reader.count()} rows, syncing ${disk.data.isSyncing}`);
    thread.run(() => {
      database.begin();
      database.write(row("a"));
      thread.effect(observe("before"));
      database.commit();
      expect(database.count()).to.equal(1);
      thread.effect(observe("after"));
    });
    await loop.runUntil(100);
    expect(observations).to.deep.equal(["before: 0 rows, syncing false", "after: 1 rows, syncing false"]);
  });

  it("loses an open transaction, and sometimes a commit in progress, on power loss", async () => {
    const results = new Set<number>();
    for (let seed = 1; seed <= 60; seed++) {
      const { random, loop, owner, thread, disk, database } = setUp(seed);
      thread.run(() => {
        database.begin();
        database.write(row("a"));
        database.commit();
        thread.effect(() => results.add(-1));
      });
      await loop.runUntil(0.1);
      expect(disk.data.isSyncing, `seed ${seed}`).to.equal(true);
      owner.alive = false;
      disk.crash(random, { survivalRate: 0.5 });
      await loop.runUntil(100);
      results.add(disk.data.rows.size);
    }
    expect([...results]).to.have.members([0, 1]);
  });

  it("throws if a commit fails, although its rows may still appear after a crash", async () => {
    const rowCounts = new Set<number>();
    for (let seed = 1; seed <= 40; seed++) {
      const { random, loop, owner, thread, disk, database } = setUp(seed);
      disk.failingCommits = 1;
      thread.run(() => {
        database.begin();
        database.write(row("a"));
        expect(() => database.commit()).to.throw(DatabaseError);
        database.rollback();
        expect(database.count()).to.equal(0);
      });
      await loop.runUntil(100);
      expect(disk.data.rows.size).to.equal(0);
      owner.alive = false;
      disk.crash(random, { survivalRate: 0.5 });
      rowCounts.add(disk.data.rows.size);
    }
    expect([...rowCounts]).to.have.members([0, 1]);
  });

  it("keeps or loses a commit's rows and Merkle tree changes atomically", async () => {
    const results = new Set<string>();
    for (let seed = 1; seed <= 60; seed++) {
      const { random, loop, owner, thread, disk, database, reader } = setUp(seed);
      if (seed % 3 === 0) disk.failingCommits = 1;
      thread.run(() => {
        database.begin();
        database.write(row("a"));
        database.tree.writeChanges({ seq: 1, changes: new Uint8Array(24) });
        try {
          database.commit();
        } catch {
          database.rollback();
          expect(database.tree.changes(0)).to.have.length(0);
        }
      });
      await loop.runUntil(seed % 2 === 0 ? 0.1 : 100);
      owner.alive = false;
      disk.crash(random, { survivalRate: 0.5 });
      results.add(`${disk.data.rows.size} rows, ${reader.tree.changes(0).length} lists`);
    }
    expect([...results]).to.have.members(["0 rows, 0 lists", "1 rows, 1 lists"]);
  });

  it("copies the bytes of a written row", async () => {
    const { loop, thread, database } = setUp();
    thread.run(() => {
      database.begin();
      const input = row("a");
      database.write(input);
      input.record.fill(0);
      expect(new TextDecoder().decode(database.read(position)!.record)).to.equal("a");
      database.commit();
    });
    await loop.runUntil(100);
  });
});
