import { expect } from "chai";
import * as fc from "fast-check";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import type { Database, StoredRow } from "../../../../../../node/core/ports/database.ts";
import { LEAF_COUNT } from "../../../../../../node/core/ports/replica-store.ts";
import {
  leafLowerBound,
  leafOf,
  LEAVES_PER_BLOCK,
} from "../../../../../../node/core/storage/merkle/leaves.ts";
import { TreeWriter } from "../../../../../../node/core/storage/merkle/tree.ts";
import { verifyRows } from "../../../../../../node/core/storage/reader/verify.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { placingHash, recordAt } from "../placed-records.ts";

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");

/** The n-th row of a leaf. */
function rowOf(leaf: number, n: number, bytes = 8): StoredRow {
  const position = new Uint8Array(16);
  position.set(leafLowerBound(leaf));
  position[15] = n;
  const record = recordAt(position, bytes);
  return { position, record, digest: md5Digester.md5(record), localActor: new Uint8Array(0), hintFor: [] };
}

function databaseOf(rows: readonly StoredRow[]): MemoryDatabase {
  const database = new MemoryDatabase();
  const tree = new TreeWriter(database, 2);
  for (const row of rows) {
    database.begin();
    tree.begin();
    database.write(row);
    tree.recordRowChange(row.position, undefined, row.digest);
    tree.flush();
    database.commit();
  }
  return database;
}

const readDeps = (data: Database) => ({ data, hash: placingHash, clock: { monotonicMs: () => 0 } });

/** Runs a complete scrub, step by step. */
function scrub(database: Database, maxRows: number) {
  const result = { rowsChecked: 0, corrupt: [] as string[], invalidLeaves: [] as number[], steps: 0 };
  for (let after: Uint8Array | undefined; ;) {
    const read = verifyRows({ after, maxRows }, readDeps(database));
    if (read.kind === "failed") throw new Error(read.message);
    result.steps += 1;
    result.rowsChecked += read.rowsChecked;
    result.corrupt.push(...read.corrupt.map(hex));
    result.invalidLeaves.push(...read.invalidLeaves);
    if (read.next === undefined) return result;
    after = read.next;
  }
}

const LEAVES = [0, 1, 5, LEAVES_PER_BLOCK, LEAVES_PER_BLOCK + 1, LEAF_COUNT - 1];
const rows = LEAVES.flatMap((leaf) => [0, 1, 2].map((n) => rowOf(leaf, n)));

describe("verifyRows", () => {
  it("checks every row once and reports nothing if all are valid", () => {
    for (const maxRows of [1, 2, 3, 7, 100]) {
      const result = scrub(databaseOf(rows), maxRows);
      expect(result).to.deep.include({ rowsChecked: rows.length, corrupt: [], invalidLeaves: [] });
      expect(result.steps).to.equal(Math.ceil(rows.length / maxRows));
    }
  });

  it("reports each corrupt record, lost row and unknown row once, for any step size", async () => {
    const fault = fc.constantFrom("none" as const, "record" as const, "digest" as const, "lost" as const);
    const faults = fc.array(fault, { minLength: rows.length, maxLength: rows.length });
    await fc.assert(
      fc.property(faults, fc.integer({ min: 1, max: 20 }), (list, maxRows) => {
        const database = databaseOf(rows);
        list.forEach((each, i) => injectFault(database, rows[i]!, each));
        const result = scrub(database, maxRows);
        const corruptRows = rows.filter((_, i) => list[i] === "record" || list[i] === "digest");
        const isInvalid = (leaf: number): boolean =>
          rows.some(
            (row, i) => leafOf(row.position) === leaf && (list[i] === "digest" || list[i] === "lost"),
          );
        expect(result.corrupt).to.deep.equal(corruptRows.map(({ position }) => hex(position)));
        expect(result.invalidLeaves).to.deep.equal(LEAVES.filter(isInvalid));
      }),
    );
  });

  it("finds rows that are in no leaf, and leaves whose rows are all lost", () => {
    const database = databaseOf(rows.filter(({ position }) => leafOf(position) !== 5));
    database.injectRow(rowOf(5, 9));
    for (const row of rows) if (leafOf(row.position) === LEAF_COUNT - 1) database.loseRow(row.position);
    expect(scrub(database, 4).invalidLeaves).to.deep.equal([5, LEAF_COUNT - 1]);
    const empty = databaseOf(rows);
    for (const row of rows) empty.loseRow(row.position);
    expect(scrub(empty, 10).invalidLeaves).to.deep.equal(LEAVES);
  });

  it("finds a block whose root or row count does not match its leaves", () => {
    for (const change of [{ root: new Uint8Array(16) }, { keys: 77 }]) {
      const database = databaseOf([
        ...rows,
        ...rows.map(({ position }, i) => rowOf(leafOf(position), 10 + i)),
      ]);
      // Enough changes to make the writer fold the block.
      const tree = new TreeWriter(database, 1);
      for (let i = 0; i < 300; i++) {
        database.begin();
        tree.begin();
        tree.recordRowChange(rows[0]!.position, rows[0]!.digest, rows[0]!.digest);
        tree.flush();
        database.commit();
      }
      const block = database.tree.block(1)!;
      database.begin();
      database.tree.writeBlock({ ...block, ...change });
      database.commit();
      expect(scrub(database, 5).invalidLeaves).to.deep.equal([2 * LEAVES_PER_BLOCK - 1]);
    }
  });

  it("ends a step early if records are large", () => {
    const large = [0, 1, 2, 3, 4].map((n) => rowOf(7, n, 3 * 1024 * 1024));
    const read = verifyRows({ after: undefined, maxRows: 100 }, readDeps(databaseOf(large)));
    expect(read).to.deep.include({ rowsChecked: 2, invalidLeaves: [] });
    expect(scrub(databaseOf(large), 100)).to.deep.include({ rowsChecked: 5, invalidLeaves: [] });
  });
});

function injectFault(
  database: MemoryDatabase,
  row: StoredRow,
  fault: "none" | "record" | "digest" | "lost",
): void {
  if (fault === "none") return;
  if (fault === "lost") return database.loseRow(row.position);
  const bytes = new Uint8Array(row[fault]);
  // Flip a different bit in each row of a leaf, because two equal flips would cancel out in the XOR.
  bytes[7]! ^= 1 << row.position[15]!;
  database.injectRow({ ...row, [fault]: bytes });
}
