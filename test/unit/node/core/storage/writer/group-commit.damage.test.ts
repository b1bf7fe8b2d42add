import { expect } from "chai";
import { DatabaseFailure } from "../../../../../../node/core/ports/database.ts";
import { compareBytes } from "../../../../../../node/core/version/record.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, writeOf } from "../sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const NAMES = Array.from({ length: 20 }, (_, i) => `key-${i}`);

/** Fails the way SQLite does when its pages are inconsistent. */
class DamagedDatabase extends MemoryDatabase {
  damagedAt: Uint8Array | undefined;
  /** If true, the corruption is in an index, which is repaired by the next transaction. */
  isIndex = false;

  override begin(): void {
    super.begin();
    if (this.isIndex && this.hasMetDamage) this.damagedAt = undefined;
  }

  hasMetDamage = false;

  override read(position: Uint8Array) {
    if (this.damagedAt === undefined || compareBytes(position, this.damagedAt) !== 0)
      return super.read(position);
    this.hasMetDamage = true;
    throw new DatabaseFailure("damaged", "malformed");
  }
}

describe("GroupCommit: a write that meets a damaged page", () => {
  async function putAll(data: DamagedDatabase, names: readonly string[]) {
    const harness = new StoreHarness({ data });
    const written = names.map((name, i) =>
      harness.store.coordinate(writeOf(name, "a", { hintFor: i % 4 === 3 ? [OWNER_A] : [] })),
    );
    const stored = await harness.until(Promise.all(written.map(({ durable }) => durable)));
    const merged = await Promise.all(written.map((each) => each.merged));
    const failed = harness.events.flatMap((event) => (event.kind === "commit_failed" ? [event.code] : []));
    return { fates: stored.map((each) => (each.ok ? "ok" : each.code)), merged, failed, harness };
  }

  for (const bad of [0, 5, 16]) {
    it(`fails, and none of its neighbours: number ${bad} of 20`, async () => {
      const data = new DamagedDatabase();
      data.damagedAt = keyNamed(NAMES[bad]!).position;
      const { fates, merged, failed, harness } = await putAll(data, NAMES);
      expect(fates).to.deep.equal(NAMES.map((_, i) => (i === bad ? "storage_failed" : "ok")));
      expect(merged.map(({ ok }) => ok)).to.deep.equal(NAMES.map((_, i) => i !== bad));
      expect(failed).to.deep.equal(["damaged"]);
      expect(harness.store.rows()).to.include({ data: 14, hints: 5 });
    });
  }

  for (const names of [NAMES, NAMES.slice(0, 1)]) {
    it(`is done where it was an index, which its database mends: one of ${names.length}`, async () => {
      const data = new DamagedDatabase();
      data.damagedAt = keyNamed(NAMES[0]!).position;
      data.isIndex = true;
      const { fates, failed } = await putAll(data, names);
      expect([new Set(fates), failed]).to.deep.equal([new Set(["ok"]), []]);
    });
  }
});
