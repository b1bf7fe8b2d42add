import { expect } from "chai";
import * as fc from "fast-check";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import { compareBytes } from "../../../../../../node/core/codec/bytes.ts";
import { DatabaseError } from "../../../../../../node/core/ports/database.ts";
import { leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { scaled } from "../../../../../support/property-defaults.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { readStoredTree, computeTree } from "../merkle/tree-model.ts";
import { keyNamed, OWNER_A, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

type Step =
  | { readonly kind: "put" | "put_hint"; readonly key: number }
  | { readonly kind: "store"; readonly key: number; readonly from: number }
  | { readonly kind: "run"; readonly until: "applied" | "committed" | "completed" }
  | { readonly kind: "fail"; readonly at: "begin" | "read" | "write" | "commit" }
  | { readonly kind: "corrupt"; readonly key: number; readonly of: "record" | "digest" };

const key = fc.nat(5);
const run = (...until: ("applied" | "committed" | "completed")[]): fc.Arbitrary<Step> =>
  fc.constantFrom(...until).map((stage) => ({ kind: "run", until: stage }));
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 8, arbitrary: key.map((n): Step => ({ kind: "put", key: n })) },
  { weight: 1, arbitrary: key.map((n): Step => ({ kind: "put_hint", key: n })) },
  { weight: 3, arbitrary: fc.tuple(key, key).map(([n, from]): Step => ({ kind: "store", key: n, from })) },
  { weight: 5, arbitrary: run("completed") },
  { weight: 1, arbitrary: run("applied", "committed") },
  {
    weight: 1,
    arbitrary: fc
      .constantFrom("begin" as const, "read" as const, "write" as const, "commit" as const)
      .map((at): Step => ({ kind: "fail", at })),
  },
);
const corrupt: fc.Arbitrary<Step> = fc
  .tuple(key, fc.constantFrom("record" as const, "digest" as const))
  .map(([n, of]): Step => ({ kind: "corrupt", key: n, of }));

/** One node's data.db across many restarts. A second node replicates records to it. */
class Scenario {
  readonly data = new MemoryDatabase();
  readonly #other = new MemoryDatabase();
  readonly #otherHarness = new StoreHarness({ data: this.#other });
  readonly #changesPerFold: number;
  harness: StoreHarness;
  #puts = 0;

  constructor(changesPerFold: number) {
    this.#changesPerFold = changesPerFold;
    this.harness = this.#start();
  }

  async execute(action: Step): Promise<void> {
    switch (action.kind) {
      case "put":
        this.harness.store.coordinate(writeOf(`key-${action.key}`, `value-${this.#puts++}`));
        return;
      case "put_hint":
        this.harness.store.coordinate(writeOf(`key-${action.key}`, "kept", { hintFor: [OWNER_A] }));
        return;
      case "store":
        return this.#store(`key-${action.key}`);
      case "fail":
        this.data.failNext = { at: action.at, error: new DatabaseError("disk_full", "no space") };
        return;
      case "corrupt":
        return this.#corrupt(`key-${action.key}`, action.of);
      case "run":
        await this.harness.run(action.until);
        if (action.until !== "completed") this.#crash();
    }
  }

  /** Rewrites all rows, so that none is corrupt. */
  async heal(): Promise<void> {
    this.data.failNext = undefined;
    for (let n = 0; n <= 5; n++) this.harness.store.coordinate(writeOf(`key-${n}`, "healed"));
    await this.harness.run();
  }

  async #store(name: string): Promise<void> {
    this.#otherHarness.store.coordinate(writeOf(name, `theirs-${this.#puts++}`));
    await this.#otherHarness.run();
    const { position, record } = this.#other.read(keyNamed(name).position)!;
    void this.harness.store.store({ position, record, hintFor: [] });
  }

  #corrupt(name: string, of: "record" | "digest"): void {
    const { position } = keyNamed(name);
    const row = this.data.scan(undefined, 10).find((each) => compareBytes(each.position, position) === 0);
    if (row === undefined) return;
    const corrupted = new Uint8Array(row[of]);
    corrupted[corrupted.length >> 1]! ^= 4;
    this.data.injectRow({ ...row, [of]: corrupted });
  }

  #crash(): void {
    this.data.rollback();
    this.harness = this.#start();
  }

  #start(): StoreHarness {
    return new StoreHarness({ data: this.data, changesPerFold: this.#changesPerFold });
  }
}

describe("BatchTable and the Merkle tree", () => {
  it("are consistent after any puts, replicated records, failures and crashes", async () => {
    const steps = fc.array(step, { minLength: 10, maxLength: 40, size: "max" });
    await fc.assert(
      fc.property(steps, fc.constantFrom(1, 3, 128), async (list, changesPerFold) => {
        const scenario = new Scenario(changesPerFold);
        for (const each of list) {
          await scenario.execute(each);
          if (each.kind === "run")
            expect(readStoredTree(scenario.data, 256)).to.deep.equal(computeTree(scenario.data, 256));
        }
      }),
      { numRuns: scaled(20) },
    );
  });

  it("are consistent again after corrupt rows are replaced, whether the record or the digest was corrupt", async () => {
    const steps = fc.array(fc.oneof(step, corrupt), { minLength: 10, maxLength: 40, size: "max" });
    await fc.assert(
      fc.property(steps, async (list) => {
        const scenario = new Scenario(3);
        for (const each of list) await scenario.execute(each);
        await scenario.heal();
        expect(readStoredTree(scenario.data, 256)).to.deep.equal(computeTree(scenario.data, 256));
      }),
      { numRuns: scaled(40) },
    );
  });

  it("are consistent after a leaf rebuild, even if rows were lost", async () => {
    const data = new MemoryDatabase();
    const harness = new StoreHarness({ data });
    for (let n = 0; n < 40; n++) harness.store.coordinate(writeOf(`key-${n}`, "value"));
    await harness.run();
    const lost = [3, 5, 8].map((n) => keyNamed(`key-${n}`).position);
    for (const position of lost) data.loseRow(position);
    expect(readStoredTree(data, 256)).to.not.deep.equal(computeTree(data, 256));
    const result = await harness.until(harness.store.rebuildLeaves(lost.map(leafOf)));
    expect(result.kind).to.equal("ok");
    expect(readStoredTree(data, 256)).to.deep.equal(computeTree(data, 256));
    expect(readStoredTree(data, 1)).to.deep.equal(computeTree(data, 1));
  });

  it("rebuild many leaves in several transactions, so that puts are not blocked", async () => {
    const data = new MemoryDatabase();
    const harness = new StoreHarness({ data });
    harness.store.coordinate(writeOf("cart", "a"));
    await harness.run();
    const { commits } = data;
    const leaves = Array.from({ length: 100 }, (_, leaf) => leaf);
    const result = await harness.until(harness.store.rebuildLeaves(leaves));
    expect(result.kind).to.equal("ok");
    expect(data.commits - commits).to.equal([1, 2, 4, 8, 16, 16, 16, 16, 16, 5].length);
  });

  it("report a failed rebuild and leave the tree unchanged", async () => {
    const data = new MemoryDatabase();
    const harness = new StoreHarness({ data });
    harness.store.coordinate(writeOf("cart", "a"));
    await harness.run();
    const before = readStoredTree(data, 256);
    data.failNext = { at: "commit", error: new DatabaseError("io_error", "bad sector") };
    const result = await harness.until(harness.store.rebuildLeaves([1, 2]));
    expect(result).to.deep.include({ kind: "failed", message: "bad sector" });
    expect(readStoredTree(data, 256)).to.deep.equal(before);
  });

  it("exclude the rows of hints.db from the leaves", async () => {
    const data = new MemoryDatabase();
    const harness = new StoreHarness({ data });
    harness.store.coordinate(writeOf("theirs", "a", { hintFor: [OWNER_A] }));
    await harness.run();
    expect(readStoredTree(data, 1).roots).to.deep.equal([{ root: "00".repeat(16), keys: 0 }]);
  });

  it("use the digest of the entire record in the leaf, so that records differing only in value are detected", async () => {
    const roots = new Set<string>();
    for (const value of ["one", "two"]) {
      const data = new MemoryDatabase();
      const harness = new StoreHarness({ data });
      harness.store.coordinate(writeOf("cart", value, { requestHash: "" }));
      await harness.run();
      const row = data.read(keyNamed("cart").position)!;
      expect(Buffer.from(row.digest).toString("hex")).to.equal(readStoredTree(data, 1).roots[0]!.root);
      expect(row.digest).to.deep.equal(md5Digester.md5(row.record));
      roots.add(readStoredTree(data, 1).roots[0]!.root);
    }
    expect(roots.size).to.equal(2);
  });
});
