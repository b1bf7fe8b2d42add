import { expect } from "chai";
import { md5Digester } from "../../../../../../node/adapters/runtime.ts";
import { encodeUtf8 } from "../../../../../../node/core/codec/bytes.ts";
import { DatabaseError } from "../../../../../../node/core/ports/database.ts";
import type { CoordinatedWrite } from "../../../../../../node/core/ports/replica-store.ts";
import type { Usage } from "../../../../../../node/core/ports/usage.ts";
import { partitionOf, positionOf } from "../../../../../../node/core/ring/ring.ts";
import { decodeRecord, encodeRecord } from "../../../../../../node/core/version/codec.ts";
import { toStoredName } from "../../../../../../node/core/version/item-name.ts";
import { policyOf } from "../../../../../../node/core/version/kind.ts";
import {
  emptyRecord,
  isTombstone,
  type KeyRecord,
  merge,
  type NewValue,
  put,
} from "../../../../../../node/core/version/record.ts";
import { emptyVectorClock, parseActorId } from "../../../../../../node/core/version/vector-clock.ts";
import { EMPTY_DOCUMENT, remove, set, update } from "../../version/document-writes.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { keyNamed, OWNER_A, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const PARTITIONS = [0, 1, 2, 3, 4, 5, 6, 7];
const NOW_MS = 1_700_000_000_000;

const expiringAt = (expiresAtMs: number) => ({ expiresAtMs, renewableUntilMs: expiresAtMs });

describe("bucket usage in the writer", () => {
  let data: MemoryDatabase;
  let harness: StoreHarness;
  let bucket: string;

  beforeEach(() => {
    data = new MemoryDatabase();
    harness = new StoreHarness({ data });
    bucket = "carts";
  });

  /** Replaces the key's value, or deletes it if `text` is empty. */
  function write(name: string, text: string, overrides: Partial<CoordinatedWrite> = {}): void {
    const before = data.read(keyNamed(name).position);
    const seen = before ? decodeRecord(before.record).vectorClock : emptyVectorClock;
    harness.store.coordinate(writeOf(name, text, { seen, tombstone: text === "", ...overrides }));
  }

  async function count(nowMs = NOW_MS, betweenSteps = async (): Promise<void> => {}): Promise<void> {
    const start = { buckets: [bucket], partitions: PARTITIONS.length, nowMs };
    let step = await harness.until(harness.store.countUsage(start));
    while (step.kind === "failed" || !step.isDone) {
      await betweenSteps();
      step = await harness.until(harness.store.countUsage(undefined));
    }
  }

  async function measured(partitions = PARTITIONS, nowMs = NOW_MS): Promise<Usage | undefined> {
    return (await harness.until(harness.store.readUsage({ buckets: [bucket], partitions, nowMs })))[0];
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

  it("finishes although keys are added faster than it reads them", async () => {
    for (let i = 0; i < 300; i++) write(`k${i}`, "value");
    await harness.run();
    let step = 0;
    await count(NOW_MS, async () => {
      expect(++step, "steps").to.be.below(10);
      for (let i = 0; i < 300; i++) write(`new${step}.${i}`, "value");
      await harness.run();
    });
    expect(await measured()).to.deep.equal(stored());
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

  it("stops counting a value when it expires, even if it stays on disk", async () => {
    write("a", "value");
    await count();
    write("a", "value", { expiry: expiringAt(NOW_MS + 5_000), seenUntilMs: Infinity });
    write("b", "value", { expiry: expiringAt(NOW_MS + 80_000) });
    for (const [afterMs, keys] of [
      [4_999, 2],
      [5_000, 1],
      [79_999, 1],
      [90_000, 0],
    ] as const)
      expect(await measured(PARTITIONS, NOW_MS + afterMs)).to.include({ keys });
    write("a", "renewed");
    write("b", "");
    for (const afterMs of [0, 90_000])
      expect(await measured(PARTITIONS, NOW_MS + afterMs)).to.deep.equal(stored());
  });

  describe("of concurrent versions", () => {
    const LARGE = "x".repeat(10_000);
    let actors = 0;
    const newDot = () => ({ actor: parseActorId(`00000000000000aa#${++actors}`), n: 1 });

    function version(text: string, afterMs: number, fields: Partial<NewValue> = {}): KeyRecord {
      const value = writeOf("k", text, { tombstone: text === "", modifiedMs: NOW_MS + afterMs, ...fields });
      const name = { bucket: encodeUtf8(bucket), key: encodeUtf8("k") };
      return put(emptyRecord(name), { seen: emptyVectorClock, dot: newDot(), value, policy: policyOf(name) });
    }

    const expired = { expiry: expiringAt(NOW_MS) };
    const document = update(EMPTY_DOCUMENT, [set([], LARGE)]);
    const cases: [name: string, bucket: string, keys: number, versions: () => KeyRecord[]][] = [
      [
        "a value that was saved after its delete",
        "carts.lww",
        0,
        () => [version("", -2), version(LARGE, -1, { originMs: NOW_MS - 3 })],
      ],
      [
        "a value that lost against an expired one",
        "carts.lww",
        0,
        () => [version(LARGE, -2), version("v", -1, expired)],
      ],
      ["a value that lost against a newer one", "carts.lww", 1, () => [version(LARGE, -2), version("v", -1)]],
      [
        "a document that lost against a delete",
        "carts.doc",
        0,
        () => [document, update(EMPTY_DOCUMENT, [], { node: 2, nowMs: 2, startsOver: true })],
      ],
      ["an emptied document", "carts.doc", 0, () => [update(document, [remove([])])]],
      ["an expired sibling", "carts", 1, () => [version(LARGE, -2, expired), version("v", -1)]],
    ];
    for (const [name, bucketName, keys, versions] of cases)
      it(`does not count ${name}`, async () => {
        bucket = bucketName;
        await count();
        const record = versions().reduce(merge);
        const position = positionOf(record, md5Digester);
        const incoming = { position, record: encodeRecord(record), hintFor: [] };
        expect(await harness.until(harness.store.store(incoming))).to.include({ kind: "ok" });
        const usage = (await measured())!;
        expect(usage.keys).to.equal(keys);
        expect(usage.bytes).to.be.within(keys, keys * 500);
      });
  });

  it("skips a row that it cannot read", async () => {
    for (const name of ["a", "b"]) write(name, "value");
    await harness.run();
    data.failNext = { at: "read", error: new DatabaseError("corrupt", "injected") };
    await count();
    expect(await measured()).to.include({ keys: 1 });
  });
});
