import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { encodeUtf8 } from "../../../../../node/core/codec/bytes.ts";
import type { Database, StoredRow } from "../../../../../node/core/ports/database.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { lossMarker, placeholder } from "../../../../../node/core/storage/rows.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { keyNamed, OWNER_A, OWNER_B, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { ImmediateDatabase } from "../../../../support/virtual/world/immediate-database.ts";
import { recordAt } from "../../core/storage/placed-records.ts";
import { StoreHarness } from "../../core/storage/store-harness.ts";

/** The simulator's findings hold for real nodes only if both implementations of a port behave alike. */

const IMPLEMENTATIONS: Readonly<Record<string, (cleanup: DisposableStack) => Database>> = {
  SQLite: (cleanup) => {
    const directory = cleanup.adopt(mkdtempSync(join(tmpdir(), "dynamokv-ports-")), (path) =>
      rmSync(path, { recursive: true }),
    );
    const database = new SqliteDatabase({
      path: join(directory, "data.db"),
      role: "write",
      cacheBytes: 1 << 20,
    });
    cleanup.defer(() => database.close());
    return database;
  },
  "the simulator": () => new ImmediateDatabase(),
};

const bytes = (...values: number[]): Uint8Array => Uint8Array.from(values);
const at = (first: number): Uint8Array => new Uint8Array(16).fill(first);
const firstBytes = (positions: readonly Uint8Array[]): number[] => positions.map((position) => position[0]!);
const positionsOf = (rows: readonly { position: Uint8Array }[]): number[] =>
  firstBytes(rows.map(({ position }) => position));
const EVERYWHERE = [bytes(), at(255), 9] as const;

function rowAt(first: number, hintFor: readonly string[] = [], record = bytes(1, 2, first)): StoredRow {
  return { position: at(first), record, digest: md5Digester.md5(record), localActor: bytes(65), hintFor };
}

for (const [implementation, open] of Object.entries(IMPLEMENTATIONS))
  describe(`the storage ports on ${implementation}`, () => {
    let cleanup: DisposableStack;
    let database: Database;

    beforeEach(() => {
      cleanup = new DisposableStack();
      database = open(cleanup);
    });

    afterEach(() => cleanup.dispose());

    function commit(change: () => void): void {
      database.begin();
      change();
      database.commit();
    }

    function write(...rows: readonly StoredRow[]): void {
      commit(() => rows.forEach((row) => database.write(row)));
    }

    describe("Database", () => {
      it("reads, replaces and removes rows", () => {
        const replaced = rowAt(2, [], bytes(9, 9));
        write(rowAt(1), rowAt(2), rowAt(3), replaced);
        commit(() => database.remove(at(1)));
        expect([1, 2, 3].map((first) => database.read(at(first)))).to.deep.equal([
          undefined,
          replaced,
          rowAt(3),
        ]);
        expect([1, 2, 3].map((first) => database.recordBytes(at(first)))).to.deep.equal([0, 2, 3]);
        expect([database.positionInRow(at(1)), database.positionInRow(at(2))]).to.deep.equal([
          undefined,
          at(2),
        ]);
        expect(database.count()).to.equal(2);
      });

      it("swaps only a row with the base digest, which keeps its actor unless it gets another", async () => {
        const harness = new StoreHarness({ data: database });
        const put = async (text: string): Promise<StoredRow> => {
          await harness.until(harness.store.coordinate(writeOf("k", text)).durable);
          return database.read(keyNamed("k").position)!;
        };
        const [after, before] = [await put("first"), await put("second")];
        commit(() => {
          expect(database.swap(after.digest, after)).to.equal(false);
          expect(database.swap(before.digest, { ...after, position: at(2) })).to.equal(false);
          expect(database.swap(before.digest, after)).to.equal(true);
        });
        expect(database.read(after.position)).to.deep.equal({ ...after, localActor: before.localActor });
        commit(() => database.swap(after.digest, before, bytes(66)));
        expect(database.read(after.position)).to.deep.equal({ ...before, localActor: bytes(66) });
      });

      it("lists rows by position, between exclusive bounds of any length", () => {
        write(rowAt(3), rowAt(1), rowAt(4), rowAt(2));
        expect(database.scan(undefined, 2)).to.deep.equal([rowAt(1), rowAt(2)]);
        expect(database.scan(at(2), 9)).to.deep.equal([rowAt(3), rowAt(4)]);
        expect(firstBytes(database.positions(at(1), at(4), 9))).to.deep.equal([2, 3]);
        expect(firstBytes(database.positions(bytes(1), bytes(4), 2))).to.deep.equal([1, 2]);
        expect(database.digests(at(1), at(4), 9)).to.deep.equal(
          [2, 3].map((first) => ({ position: at(first), digest: rowAt(first).digest })),
        );
      });

      it("lists rows in file order, in which a replaced row keeps its place", () => {
        write(rowAt(3), rowAt(1), rowAt(2));
        const rows = database.inFileOrder(0, 9);
        write(rowAt(3, [], bytes(9, 9)));
        expect(positionsOf(database.inFileOrder(0, 9))).to.deep.equal([3, 1, 2]);
        expect(database.inFileOrder(rows[0]!.id, 1)).to.deep.equal([rows[1]]);
        expect([database.locate(at(1)), database.lastRowId()]).to.deep.equal([rows[1], rows[2]!.id]);
        const records = Array.from(database.recordsInFileOrder(0, bytes(1, 2)), ([id, row]) => [
          id,
          row?.record,
        ]);
        expect(records).to.deep.equal(
          [undefined, rowAt(1).record, rowAt(2).record].map((record, i) => [rows[i]!.id, record]),
        );
      });

      it("lists and counts hints by owner, with and without hint markers", () => {
        const marker = rowAt(2, [OWNER_A], bytes());
        write(rowAt(1, [OWNER_A, OWNER_B]), marker, rowAt(3, [OWNER_B]), rowAt(4, [OWNER_A]));
        expect(firstBytes(database.hintPositions(OWNER_A, undefined, 9))).to.deep.equal([1, 2, 4]);
        expect(firstBytes(database.hintPositions(OWNER_A, at(1), 1))).to.deep.equal([2]);
        expect(firstBytes(database.hintsWithRecords(...EVERYWHERE))).to.deep.equal([1, 3, 4]);
        expect(firstBytes(database.hintsWithRecords(at(1), at(9), 1))).to.deep.equal([3]);
        const { hintMarkers, hintsByOwner } = database.countHints();
        expect([hintMarkers, Object.fromEntries(hintsByOwner)]).to.deep.equal([
          1,
          { [OWNER_A]: 3, [OWNER_B]: 2 },
        ]);
      });

      it("lists loss markers and placeholders", () => {
        const lost = [1, 2].map((first) => lossMarker(at(first), md5Digester));
        write(...lost, rowAt(3, [], recordAt(at(3), 0)), placeholder(at(4)), placeholder(at(5)));
        expect(firstBytes(database.lossMarkers(...EVERYWHERE))).to.deep.equal([1, 2]);
        expect(firstBytes(database.placeholders(...EVERYWHERE))).to.deep.equal([4, 5]);
      });

      it("lists the items that are not deleted, in both directions, and counts tombstones", async () => {
        const harness = new StoreHarness({ data: database });
        const names = [1, 2, 3, 4].map((sort) =>
          toStoredName({ bucket: encodeUtf8("mail"), key: encodeUtf8("inbox"), sort: bytes(sort) }),
        );
        for (const [i, item] of names.entries()) {
          const fields = { ...item, position: positionOf(item, md5Digester), tombstone: i === 1 };
          await harness.until(harness.store.coordinate(writeOf("", "", fields)).durable);
        }
        const [first, , third, last] = names.map(({ key }) => key);
        const range = { from: first!, to: last! };
        expect(database.itemKeys({ ...range, isReverse: false }, 9)).to.deep.equal([first, third]);
        expect(database.itemKeys({ ...range, isReverse: true }, 1)).to.deep.equal([third]);
        expect(database.countTombstones()).to.equal(1);
      });

      it("commits or rolls back the rows, the identity and every table together", () => {
        const identity = {
          storeId: "00000000000000aa",
          sequence: 7,
          gcEpoch: { reached: 2, passed: 1 },
          lostStores: [],
          recovering: false,
          hasLocalEvidence: false,
        };
        const change = (): void => {
          database.write(rowAt(1));
          database.writeIdentity(identity);
          database.tree.writeChanges({ seq: 1, changes: bytes(1) });
          database.expiry.add({ minute: 1, position: at(1) });
          database.superseded.writeTail(bytes(1));
          database.changeLog.write("carts", 1, bytes(1));
          database.bucketIndex.write(bytes(1), bytes(1));
        };
        const found = (): boolean[] => [
          database.read(at(1)) !== undefined,
          database.identity() !== undefined,
          database.tree.changes(0).length > 0,
          database.expiry.dueBy(1, 9).length > 0,
          database.superseded.tail().length > 0,
          database.changeLog.buckets().length > 0,
          database.bucketIndex.atOrAfter(bytes()) !== undefined,
        ];
        database.begin();
        change();
        expect(found()).to.not.include(false);
        database.rollback();
        expect(found()).to.not.include(true);
        commit(change);
        expect(found()).to.not.include(false);
        expect(database.identity()).to.deep.include(identity);
      });
    });

    describe("TreeTables", () => {
      it("replaces blocks, and lists their heads in order", () => {
        const headOf = (block: number, keys: number) => ({ block, keys, appliedSeq: 3, root: at(keys) });
        const blocks = [headOf(7, 1), headOf(2, 2), headOf(7, 3)].map((head) => ({
          ...head,
          leaves: bytes(5),
        }));
        commit(() => blocks.forEach((block) => database.tree.writeBlock(block)));
        expect(database.tree.heads()).to.deep.equal([headOf(2, 2), headOf(7, 3)]);
        expect([database.tree.block(7), database.tree.block(3)]).to.deep.equal([blocks[2], undefined]);
      });

      it("replaces, lists and drops the change lists by their numbers", () => {
        const listOf = (seq: number, byte = seq) => ({ seq, changes: bytes(byte) });
        const lists = [listOf(10), listOf(1), listOf(2), listOf(2, 9)];
        commit(() => lists.forEach((list) => database.tree.writeChanges(list)));
        expect(database.tree.changes(1)).to.deep.equal([listOf(2, 9), listOf(10)]);
        commit(() => database.tree.dropChanges(2));
        expect(database.tree.changes(0)).to.deep.equal([listOf(10)]);
      });
    });

    describe("ExpiryTable", () => {
      const entry = (minute: number, first: number) => ({ minute, position: at(first) });

      it("returns entries earliest first without duplicates, and lists GC candidates separately", () => {
        const entries = [entry(7, 1), entry(5, 2), entry(5, 1), entry(5, 2), entry(0, 3), entry(0, 4)];
        commit(() => entries.forEach((each) => database.expiry.add(each)));
        expect(database.expiry.dueBy(4, 9)).to.deep.equal([]);
        expect(database.expiry.dueBy(6, 9)).to.deep.equal([entry(5, 1), entry(5, 2)]);
        expect(database.expiry.dueBy(9, 2)).to.deep.equal([entry(5, 1), entry(5, 2)]);
        expect(database.expiry.gcCandidates(at(0), at(9), 9)).to.deep.equal([at(3), at(4)]);
        expect(database.expiry.gcCandidates(at(3), at(9), 9)).to.deep.equal([at(4)]);
        expect(database.expiry.gcCandidates(at(0), at(9), 1)).to.deep.equal([at(3)]);
      });

      it("removes only the given entry, and tolerates a missing one", () => {
        const entries = [entry(5, 1), entry(6, 1), entry(5, 2)];
        commit(() => {
          for (const each of entries) database.expiry.add(each);
          for (const each of [entry(5, 1), entry(9, 9)]) database.expiry.remove(each);
        });
        expect(entries.map((each) => database.expiry.has(each))).to.deep.equal([false, true, true]);
      });
    });

    describe("SupersededTable", () => {
      const addPages = (maxPages: number): void =>
        commit(() => {
          for (const latestMs of [1, 2, 3, 4])
            database.superseded.addPage({ latestMs, entries: bytes(7, 8, latestMs) }, maxPages);
        });

      it("returns every later page that contains the name", () => {
        addPages(9);
        const pages = [2, 3, 4].map((latestMs) => bytes(7, 8, latestMs));
        expect(database.superseded.pagesWith(bytes(7, 8), 1)).to.have.deep.members(pages);
        expect(database.superseded.pagesWith(bytes(8, 3), 0)).to.deep.equal([pages[1]]);
      });

      it("drops the oldest pages, but not the tail", () => {
        commit(() => database.superseded.writeTail(bytes(7, 9)));
        addPages(2);
        expect(database.superseded.pagesWith(bytes(7), 0)).to.have.deep.members([
          bytes(7, 8, 3),
          bytes(7, 8, 4),
        ]);
        expect(database.superseded.tail()).to.deep.equal(bytes(7, 9));
      });
    });

    describe("ChangeLogTable", () => {
      const all = { after: 0, through: 99, limit: 9 };

      beforeEach(() =>
        commit(() => {
          for (const offset of [10, 2, 7, 5]) database.changeLog.write("carts", offset, bytes(offset));
          database.changeLog.write("badges", 3, bytes(3));
        }),
      );

      it("returns every row of a range, in the order of the offsets", () => {
        const { changeLog } = database;
        commit(() => changeLog.write("carts", 7, bytes(70)));
        expect(changeLog.read("carts", all)).to.deep.equal([bytes(2), bytes(5), bytes(70), bytes(10)]);
        expect(firstBytes(changeLog.read("carts", { ...all, after: 2, through: 7 }))).to.deep.equal([5, 70]);
        expect(firstBytes(changeLog.read("carts", { ...all, limit: 2 }))).to.deep.equal([2, 5]);
        expect([2, 7, 99].map((before) => changeLog.lastOffset("carts", before))).to.deep.equal([0, 5, 10]);
      });

      it("removes the first rows of a range, and forgets a bucket with its last row", () => {
        const { changeLog } = database;
        expect(changeLog.buckets()).to.deep.equal(["badges", "carts"]);
        commit(() => {
          expect(changeLog.remove("carts", { ...all, after: 2, limit: 2 })).to.equal(2);
          expect(changeLog.remove("badges", all)).to.equal(1);
        });
        expect([changeLog.buckets(), firstBytes(changeLog.read("carts", all))]).to.deep.equal([
          ["carts"],
          [2, 10],
        ]);
      });
    });

    describe("BlockTable", () => {
      it("finds the first row at or after a key, with a value of any length", () => {
        const { bucketIndex } = database;
        const rows = [
          { key: bytes(), value: bytes() },
          { key: bytes(1, 200), value: new Uint8Array(5_000).fill(1) },
          { key: bytes(2), value: bytes(2, 0) },
        ];
        commit(() => {
          bucketIndex.write(bytes(2), bytes(9, 9, 9));
          for (const { key, value } of rows) bucketIndex.write(key, value);
        });
        const found = [bytes(), bytes(1), bytes(2), bytes(2, 0)].map((key) => bucketIndex.atOrAfter(key));
        expect(found).to.deep.equal([...rows, undefined]);
        commit(() => bucketIndex.remove(bytes(1, 200)));
        expect(bucketIndex.atOrAfter(bytes(1))).to.deep.equal(rows[2]);
        commit(() => bucketIndex.clear());
        expect(bucketIndex.atOrAfter(bytes())).to.equal(undefined);
      });
    });
  });
