import { expect } from "chai";
import { compareBytes } from "../../../../../node/core/codec/bytes.ts";
import type { CollectableRead } from "../../../../../node/core/ports/node-store.ts";
import { LEAF_COUNT, type ReadError } from "../../../../../node/core/ports/replica-store.ts";
import { ROWS_PER_CHUNK, STEP_MS } from "../../../../../node/core/scheduling.ts";
import { leafLowerBound, leafOf } from "../../../../../node/core/storage/merkle/leaves.ts";
import { parseActorId } from "../../../../../node/core/version/vector-clock.ts";
import { MemoryDatabase } from "./memory-database.ts";
import { keyNamed, OWNER_A, seenDots, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "./store-harness.ts";

const NAMES = Array.from({ length: 2 * ROWS_PER_CHUNK + 5 }, (_, i) => `key-${i}`);
const POSITIONS = NAMES.map((name) => keyNamed(name).position).sort(compareBytes);

/** Every look at the clock finds the step's time used up. */
describe("background steps on a very slow disk", () => {
  let harness: StoreHarness;

  beforeEach(() => {
    let nowMs = 0;
    const clock = { monotonicMs: () => (nowMs += STEP_MS), wallMs: () => 0 };
    harness = new StoreHarness({ data: new MemoryDatabase(), clock });
  });

  async function write(overrides: Parameters<typeof writeOf>[2] = {}): Promise<void> {
    for (const name of NAMES) harness.store.coordinate(writeOf(name, "value", overrides));
    await harness.run();
  }

  async function succeed<T extends { kind: string }>(pending: Promise<T | ReadError>): Promise<T> {
    const result = await harness.until(pending);
    if (result.kind === "failed") throw new Error((result as ReadError).message);
    return result as T;
  }

  it("list one chunk at a time, by position and in file order, and their cursors cover every row", async () => {
    await write();
    const { store } = harness;
    const leaves = [...new Set(POSITIONS.map(leafOf))];
    const byPosition: Uint8Array[] = [];
    let after: Uint8Array | undefined;
    do {
      const { rows, next } = await succeed(store.leafRows({ leaves, after, maxRows: 1_000 }));
      expect(rows.length).to.be.at.most(ROWS_PER_CHUNK);
      byPosition.push(...rows.map(({ position }) => position));
      after = next;
    } while (after !== undefined);
    expect(byPosition).to.deep.equal(POSITIONS);

    const inFileOrder: Uint8Array[] = [];
    for (let afterId = 0, lastId = Infinity; afterId < lastId;) {
      const read = await succeed(
        store.fileRows({ afterId, maxRows: 1_000, partitions: [0], partitionCount: 1 }),
      );
      expect(read.rows.length).to.be.at.most(ROWS_PER_CHUNK);
      inFileOrder.push(...read.rows.map(({ position }) => position));
      ({ nextId: afterId, lastId } = read);
    }
    expect(inFileOrder.sort(compareBytes)).to.deep.equal(POSITIONS);
  });

  it("look up, verify and hand off one row at a time", async () => {
    await write();
    await write({ hintFor: [OWNER_A] });
    const { store } = harness;
    expect(
      (await succeed(store.recordsAt({ positions: POSITIONS, maxBytes: 1 << 20 }))).positionsRead,
    ).to.equal(1);
    expect((await succeed(store.digestsAt(POSITIONS))).digests).to.have.length(1);
    expect(await succeed(store.verifyRows({ after: undefined, maxRows: 256 }))).to.deep.include({
      rowsChecked: 1,
      next: POSITIONS[0],
    });
    expect(await succeed(store.verifyFileRows({ afterId: 0, maxRows: 256 }))).to.include({
      rowsChecked: 1,
      nextId: 1,
    });
    const batch = await succeed(
      store.hintsFor({ owner: OWNER_A, after: undefined, limits: { rows: 128, bytes: 1 << 20 } }),
    );
    expect([batch.hints.length, batch.next]).to.deep.equal([1, POSITIONS[0]]);
  });

  it("find a corrupt row in file order", async () => {
    const data = new MemoryDatabase();
    harness = new StoreHarness({ data });
    await write();
    const row = data.read(POSITIONS[7]!)!;
    data.injectRow({ ...row, digest: new Uint8Array(16) });
    const read = await succeed(harness.store.verifyFileRows({ afterId: 0, maxRows: 256 }));
    expect(read).to.deep.include({ rowsChecked: NAMES.length, corrupt: [row.position] });
  });

  it("check and purge every tombstone", async () => {
    await write({
      tombstone: true,
      value: new Uint8Array(0),
      seen: seenDots({ actor: parseActorId("00000000000000aa#1"), n: 1 }),
    });
    const { store } = harness;
    const rows = [];
    for (let after: Uint8Array | undefined = leafLowerBound(0); after !== undefined;) {
      const query = { before: leafLowerBound(LEAF_COUNT), maxRows: 512, expiredBeforeMs: 0 };
      const read: Extract<CollectableRead, { kind: "read" }> = await succeed(
        store.collectableRows({ ...query, after }),
      );
      expect(read.rows).to.have.length(1);
      rows.push(...read.rows);
      after = read.next;
    }
    const { mark } = await succeed(store.checkCandidates({ rows, since: undefined }));
    const { covered } = await succeed(store.checkCandidates({ rows, since: mark }));
    expect(covered).to.deep.equal(NAMES.map(() => true));
    expect(await succeed(store.purge(rows))).to.include({ dropped: NAMES.length });
  });

  it("sweep one expired row at a time", async () => {
    await write({ modifiedMs: 1, expiry: { expiresAtMs: 1_000, renewableUntilMs: 1_000 } });
    const sweep = await succeed(harness.store.sweep({ expiredBeforeMs: 10 ** 12, maxRows: 256 }));
    expect([sweep.removed.length, sweep.isDone]).to.deep.equal([1, false]);
  });
});
