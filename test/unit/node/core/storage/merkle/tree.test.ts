import { expect } from "chai";
import * as fc from "fast-check";
import type { StoredRow } from "../../../../../../node/core/ports/database.ts";
import { leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { TreeWriter } from "../../../../../../node/core/storage/merkle/tree.ts";
import { scaled } from "../../../../../support/property-defaults.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { readStoredTree, computeTree } from "./tree-model.ts";

/**
 * Eight positions in each of four leaves: two leaves in one block, one in the next, and the very last leaf.
 */
function positionOfNumber(n: number): Uint8Array {
  const position = new Uint8Array(16);
  position.set(
    [
      [0, 0, 0],
      [0, 0, 0x40],
      [1, 0, 0],
      [0xff, 0xff, 0xff],
    ][n % 4]!,
  );
  position[15] = n >> 2;
  return position;
}

function rowNumbered(n: number, digestFrom: number): StoredRow {
  const digest = new Uint8Array(16);
  new DataView(digest.buffer).setUint32(n % 12, digestFrom + 1);
  return {
    position: positionOfNumber(n),
    record: new Uint8Array(0),
    digest,
    localActor: new Uint8Array(0),
    hintFor: [],
  };
}

type Change =
  | { readonly kind: "write"; readonly n: number; readonly digest: number }
  | { readonly kind: "remove"; readonly n: number };

interface Transaction {
  readonly changes: readonly Change[];
  readonly result: "commit" | "rollback" | "commit_fails" | "power_fails" | "restart";
}

const change: fc.Arbitrary<Change> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({ kind: fc.constant("write" as const), n: fc.nat(31), digest: fc.nat(1_000) }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("remove" as const), n: fc.nat(31) }) },
);

const transaction: fc.Arbitrary<Transaction> = fc.record({
  changes: fc.array(change, { maxLength: 12 }),
  result: fc.oneof(
    { weight: 6, arbitrary: fc.constant("commit" as const) },
    { weight: 2, arbitrary: fc.constantFrom("rollback" as const, "commit_fails" as const) },
    { weight: 2, arbitrary: fc.constantFrom("power_fails" as const, "restart" as const) },
  ),
});

/** One database, and the tree writers of the successive processes that use it. */
class Scenario {
  readonly database = new MemoryDatabase();
  readonly #changesPerFold: number;
  #writer: TreeWriter;

  constructor(changesPerFold: number) {
    this.#changesPerFold = changesPerFold;
    this.#writer = new TreeWriter(this.database, changesPerFold);
  }

  run({ changes, result }: Transaction): void {
    this.database.begin();
    this.#writer.begin();
    for (const each of changes) this.#apply(each);
    this.#writer.flush();
    if (result === "commit" || result === "restart") this.database.commit();
    else this.database.rollback();
    if (result === "rollback" || result === "commit_fails") this.#writer.rollback();
    else if (result !== "commit") this.#writer = new TreeWriter(this.database, this.#changesPerFold);
  }

  #apply(each: Change): void {
    const before = this.database.read(positionOfNumber(each.n));
    if (each.kind === "remove") this.database.remove(positionOfNumber(each.n));
    else this.database.write(rowNumbered(each.n, each.digest));
    const after = this.database.read(positionOfNumber(each.n));
    if (before === undefined && after === undefined) return;
    this.#writer.recordRowChange(positionOfNumber(each.n), before?.digest, after?.digest);
  }

  /** Replaces a corrupt row the way a storage batch does. */
  replaceCorrupt(n: number, digest: number): void {
    this.database.begin();
    this.#writer.begin();
    this.#writer.invalidate(leafOf(positionOfNumber(n)));
    this.#apply({ kind: "write", n, digest });
    this.#writer.flush();
    this.database.commit();
  }

  rebuild(...ns: number[]): void {
    this.database.begin();
    this.#writer.begin();
    for (const n of ns) this.#writer.rebuild(leafOf(positionOfNumber(n)));
    this.#writer.flush();
    this.database.commit();
  }
}

function expectConsistent({ database }: Scenario, partitions = 256): void {
  expect(readStoredTree(database, partitions)).to.deep.equal(computeTree(database, partitions));
}

describe("TreeWriter", () => {
  it("keeps every leaf and root consistent with the rows across commits, rollbacks and restarts", async () => {
    await fc.assert(
      fc.property(
        fc.array(transaction, { maxLength: 60 }),
        fc.constantFrom(1, 2, 3, 7, 128),
        fc.constantFrom(1, 16, 256, 1_024),
        (transactions, changesPerFold, partitions) => {
          const scenario = new Scenario(changesPerFold);
          for (const each of transactions) {
            scenario.run(each);
            expectConsistent(scenario, partitions);
          }
        },
      ),
      { numRuns: scaled(30) },
    );
  });

  it("deletes change lists once all blocks have been folded, also across restarts with a different list length", () => {
    const scenario = new Scenario(1);
    for (let i = 0; i < 1_200; i++) {
      const n = (i * 7) % 32;
      scenario.run({
        changes: [{ kind: "write", n, digest: i }],
        result: i % 100 === 99 ? "restart" : "commit",
      });
    }
    expect(scenario.database.tree.changes(0).length).to.be.within(1, 257);
    expect(scenario.database.tree.heads().map(({ block }) => block)).to.deep.equal([0, 1, 255]);
    expectConsistent(scenario);
    const nextWriter = new TreeWriter(scenario.database, 5);
    for (let i = 0; i < 40; i++) {
      scenario.database.begin();
      nextWriter.begin();
      const row = rowNumbered(i % 32, 5_000 + i);
      nextWriter.recordRowChange(row.position, scenario.database.read(row.position)?.digest, row.digest);
      scenario.database.write(row);
      nextWriter.flush();
      scenario.database.commit();
    }
    expectConsistent(scenario);
  });

  it("handles a transaction with more changes than a full cycle of folds covers", () => {
    const scenario = new Scenario(2);
    const changes = Array.from(
      { length: 1_500 },
      (_, i) => ({ kind: "write", n: i % 32, digest: i }) as const,
    );
    scenario.run({ changes: changes.slice(0, 3), result: "commit" });
    scenario.run({ changes, result: "commit" });
    expect(scenario.database.tree.changes(0)).to.have.length(0);
    scenario.run({ changes: changes.slice(0, 1), result: "restart" });
    scenario.run({ changes: changes.slice(5, 6), result: "commit" });
    expectConsistent(scenario);
  });

  it("produces the same tree for the same rows, regardless of their history", async () => {
    const row = fc.record({ n: fc.nat(31), digest: fc.nat(1_000) });
    const rows = fc.uniqueArray(row, { selector: ({ n }) => n, maxLength: 32 });
    const detour = fc.array(change, { maxLength: 30 });
    await fc.assert(
      fc.property(rows, detour, fc.nat(1_000), (targetRows, changes, shift) => {
        const [direct, indirect] = [new Scenario(3), new Scenario(128)];
        const rotated = [...targetRows.slice(shift % 7), ...targetRows.slice(0, shift % 7)];
        const removeAll = Array.from({ length: 32 }, (_, n) => ({ kind: "remove", n }) as const);
        direct.run({ changes: targetRows.map((each) => ({ kind: "write", ...each })), result: "commit" });
        indirect.run({ changes, result: "restart" });
        indirect.run({ changes: removeAll, result: "commit" });
        for (const each of rotated) indirect.run({ changes: [{ kind: "write", ...each }], result: "commit" });
        expect(readStoredTree(indirect.database, 256)).to.deep.equal(readStoredTree(direct.database, 256));
      }),
      { numRuns: scaled(50) },
    );
  });

  it("changes exactly one leaf if one row's value differs", () => {
    const [one, other] = [new Scenario(2), new Scenario(2)];
    const changes = Array.from({ length: 32 }, (_, n) => ({ kind: "write", n, digest: n }) as const);
    for (const scenario of [one, other]) scenario.run({ changes, result: "commit" });
    other.run({ changes: [{ kind: "write", n: 2, digest: 999 }], result: "commit" });
    const [left, right] = [readStoredTree(one.database, 256), readStoredTree(other.database, 256)];
    const differing = [...left.leaves].filter(([leaf, hash]) => right.leaves.get(leaf) !== hash);
    expect(differing.map(([leaf]) => leaf)).to.deep.equal([1_024]);
    expect(left.roots.flatMap(({ root }, i) => (root === right.roots[i]!.root ? [] : [i]))).to.deep.equal([
      1,
    ]);
  });

  it("recomputes a leaf if the replaced row's digest was not the one in the leaf", () => {
    for (const changesPerFold of [1, 128]) {
      const scenario = new Scenario(changesPerFold);
      for (let n = 0; n < 32; n++)
        scenario.run({ changes: [{ kind: "write", n, digest: n }], result: "commit" });
      scenario.database.injectRow(rowNumbered(5, 31_337));
      expect(readStoredTree(scenario.database, 256)).to.not.deep.equal(computeTree(scenario.database, 256));
      scenario.replaceCorrupt(5, 5);
      expectConsistent(scenario);
    }
  });

  it("rebuilds leaves from their rows, and repairs blocks whose root does not match their leaves", () => {
    const scenario = new Scenario(1);
    for (let i = 0; i < 600; i++)
      scenario.run({ changes: [{ kind: "write", n: i % 32, digest: i }], result: "commit" });
    scenario.database.injectRow(rowNumbered(40, 1));
    scenario.database.injectRow(rowNumbered(9, 12_345));
    const [head] = scenario.database.tree.heads();
    const block = scenario.database.tree.block(head!.block)!;
    scenario.database.begin();
    scenario.database.tree.writeBlock({ ...block, root: new Uint8Array(16).fill(1), keys: 3 });
    scenario.database.commit();
    scenario.rebuild(40, 9);
    expectConsistent(scenario);
    scenario.run({ changes: [{ kind: "write", n: 0, digest: 1 }], result: "commit" });
    expectConsistent(scenario);
  });

  it("repairs a block that is truncated or has a sequence number from the future", () => {
    const scenario = new Scenario(1);
    for (let i = 0; i < 300; i++)
      scenario.run({ changes: [{ kind: "write", n: i % 32, digest: i }], result: "commit" });
    const { tree } = scenario.database;
    const block = tree.block(0)!;
    scenario.database.begin();
    tree.writeBlock({ ...block, leaves: block.leaves.slice(0, 7), appliedSeq: 1_000_000 });
    scenario.database.commit();
    scenario.rebuild(0, 1);
    expectConsistent(scenario);
    scenario.run({ changes: [], result: "restart" });
    expectConsistent(scenario);
    for (let i = 0; i < 300; i++)
      scenario.run({ changes: [{ kind: "write", n: i % 32, digest: 7 * i }], result: "commit" });
    expectConsistent(scenario);
  });
});
