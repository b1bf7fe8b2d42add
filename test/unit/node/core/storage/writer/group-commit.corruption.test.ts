import { expect } from "chai";
import { compareBytes } from "../../../../../../node/core/codec/bytes.ts";
import { DatabaseError } from "../../../../../../node/core/ports/database.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const NAMES = Array.from({ length: 20 }, (_, i) => `key-${i}`);

/** Fails the way SQLite does when its pages are inconsistent. */
class CorruptDatabase extends MemoryDatabase {
  corruptAt: Uint8Array | undefined;
  /** If true, the corruption is in an index, which is repaired by the next transaction. */
  isIndex = false;

  override begin(): void {
    super.begin();
    if (this.isIndex && this.hasHitCorruption) this.corruptAt = undefined;
  }

  hasHitCorruption = false;

  override read(position: Uint8Array) {
    if (this.corruptAt === undefined || compareBytes(position, this.corruptAt) !== 0)
      return super.read(position);
    this.hasHitCorruption = true;
    throw new DatabaseError("corrupt", "malformed");
  }
}

describe("GroupCommit: a write that hits a corrupt page", () => {
  async function putAll(data: CorruptDatabase, names: readonly string[]) {
    const harness = new StoreHarness({ data });
    const writes = names.map((name, i) =>
      harness.store.coordinate(writeOf(name, "a", { hintFor: i % 4 === 3 ? [OWNER_A] : [] })),
    );
    const stored = await harness.until(Promise.all(writes.map(({ durable }) => durable)));
    const merged = await Promise.all(writes.map((each) => each.merged));
    const commitErrors = harness.events.flatMap((event) =>
      event.kind === "commit_failed" ? [event.code] : [],
    );
    return {
      codes: stored.map((each) => (each.kind === "ok" ? "ok" : each.code)),
      merged,
      commitErrors,
      harness,
    };
  }

  for (const corruptIndex of [0, 5, 16]) {
    it(`fails without affecting the rest of its batch (write ${corruptIndex} of 20)`, async () => {
      const data = new CorruptDatabase();
      data.corruptAt = keyNamed(NAMES[corruptIndex]!).position;
      const { codes, merged, commitErrors, harness } = await putAll(data, NAMES);
      expect(codes).to.deep.equal(NAMES.map((_, i) => (i === corruptIndex ? "storage_failed" : "ok")));
      expect(merged.map(({ kind }) => kind === "ok")).to.deep.equal(NAMES.map((_, i) => i !== corruptIndex));
      expect(commitErrors).to.deep.equal(["corrupt"]);
      expect(harness.store.rows()).to.include({ data: 14, hints: 5 });
    });
  }

  for (const names of [NAMES, NAMES.slice(0, 1)]) {
    it(`succeeds if the page belongs to an index that the database rebuilds (batch of ${names.length})`, async () => {
      const data = new CorruptDatabase();
      data.corruptAt = keyNamed(NAMES[0]!).position;
      data.isIndex = true;
      const { codes, commitErrors } = await putAll(data, names);
      expect([new Set(codes), commitErrors]).to.deep.equal([new Set(["ok"]), []]);
    });
  }
});
