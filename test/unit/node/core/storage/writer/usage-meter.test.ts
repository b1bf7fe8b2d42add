import { expect } from "chai";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import { encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import { DatabaseError } from "../../../../../../node/core/ports/database.ts";
import type { CoordinatedWrite } from "../../../../../../node/core/ports/replica-store.ts";
import type { Usage } from "../../../../../../node/core/ports/usage.ts";
import { partitionOf, positionOf } from "../../../../../../node/core/ring/ring.ts";
import { decodeRecord } from "../../../../../../node/core/version/codec.ts";
import { toStoredName } from "../../../../../../node/core/version/item-name.ts";
import { isTombstone } from "../../../../../../node/core/version/record.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, seenBytes, writeOf } from "../sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const PARTITIONS = [0, 1, 2, 3, 4, 5, 6, 7];
const NOW_MS = 1_700_000_000_000;

describe("bucket usage in the writer", () => {
  let data: MemoryDatabase;
  let harness: StoreHarness;

  beforeEach(() => {
    data = new MemoryDatabase();
    harness = new StoreHarness({ data });
  });

  /** Replaces the key's value, or deletes it if `text` is empty. */
  function write(name: string, text: string, overrides: Partial<CoordinatedWrite> = {}): void {
    const before = data.read(keyNamed(name).position);
    const seen = before ? seenBytes(decodeRecord(before.record).vectorClock) : new Uint8Array(0);
    harness.store.coordinate(writeOf(name, text, { seen, tombstone: text === "", ...overrides }));
  }

  async function count(nowMs = NOW_MS, betweenSteps = async (): Promise<void> => {}): Promise<void> {
    const start = { buckets: ["carts"], partitions: PARTITIONS.length, nowMs };
    let step = await harness.until(harness.store.countUsage(start));
    while (step.status === "failed" || !step.isDone) {
      await betweenSteps();
      step = await harness.until(harness.store.countUsage(undefined));
    }
  }

  async function measured(partitions = PARTITIONS): Promise<Usage | undefined> {
    return (await harness.until(harness.store.readUsage({ buckets: ["carts"], partitions })))[0];
  }

  function stored(partitions = PARTITIONS): Usage {
    const rows = data
      .scan(undefined, 10_000)
      .filter(({ position }) => partitions.includes(partitionOf(position, PARTITIONS.length)))
      .filter(({ record }) => !isTombstone(decodeRecord(record)));
    return { keys: rows.length, bytes: rows.reduce((sum, { record }) => sum + record.length, 0) };
  }

  it("reports nothing until it has counted, and is exact although rows change during the count", async () => {
    for (let i = 0; i < 600; i++) write(`k${i}`, "value");
    await harness.run();
    let step = 0;
    await count(NOW_MS, async () => {
      expect(await measured()).to.equal(undefined);
      step += 1;
      for (let i = 0; i < 20; i++) {
        write(`k${30 * i + step}`, i % 2 === 0 ? "" : "a longer value");
        write(`new${step}.${i}`, "value");
      }
    });
    expect(step).to.be.above(2);
    expect(await measured()).to.deep.equal(stored());
    expect(await measured([2, 5])).to.deep.equal(stored([2, 5]));
  });

  it("follows replicated and dropped rows, and ignores a batch that was rolled back", async () => {
    write("a", "value");
    await count();
    const row = data.read(keyNamed("a").position)!;
    await harness.until(harness.store.dropRows([row]));
    expect(await measured()).to.deep.equal({ keys: 0, bytes: 0 });
    await harness.until(harness.store.store({ ...row, hintFor: [] }));
    data.failNext = { at: "commit", error: new DatabaseError("io_error", "injected") };
    write("a", "");
    write("b", "another value");
    await harness.run();
    expect(await measured()).to.deep.equal({ keys: 1, bytes: row.record.length });
  });

  it("counts items for their bucket, but neither other buckets nor hints", async () => {
    await count();
    const item = toStoredName({ ...keyNamed("a"), sort: encodeUtf8("1") });
    for (const name of [item, { bucket: encodeUtf8("other"), key: encodeUtf8("a") }])
      write("a", "value", { ...name, position: positionOf(name, md5Digester) });
    write("b", "value", { hintFor: [OWNER_A] });
    expect(await measured()).to.include({ keys: 1 });
  });

  it("stops counting an expired value when it is swept, or at the next count if it stays on disk", async () => {
    const expiry = { expiresAtMs: NOW_MS + 1_000, renewableUntilMs: NOW_MS + 1_000 };
    write("swept", "value", { expiry, seenUntilMs: 0 });
    write("retained", "value");
    await count();
    write("retained", "value", { expiry, seenUntilMs: Infinity });
    expect(await measured()).to.include({ keys: 2 });
    await harness.until(harness.store.sweep({ expiredBeforeMs: NOW_MS + 600_000, maxRows: 10 }));
    expect(await measured()).to.include({ keys: 1 });
    await count(NOW_MS + 600_000);
    expect(await measured()).to.include({ keys: 0 });
    await harness.until(harness.store.dropRows([data.read(keyNamed("retained").position)!]));
    write("retained", "value");
    expect(await measured()).to.deep.equal(stored());
  });

  it("skips a row that it cannot read", async () => {
    for (const name of ["a", "b"]) write(name, "value");
    await harness.run();
    data.failNext = { at: "read", error: new DatabaseError("corrupt", "injected") };
    await count();
    expect(await measured()).to.include({ keys: 1 });
  });
});
