import { expect } from "chai";
import { compareBytes } from "../../../../../../node/core/codec/bytes.ts";
import { DatabaseError } from "../../../../../../node/core/ports/database.ts";
import {
  LEAF_COUNT,
  type LeafRowsRead,
  readError,
  type RowDigest,
} from "../../../../../../node/core/ports/replica-store.ts";
import { leafOf } from "../../../../../../node/core/storage/merkle/leaves.ts";
import { MemoryDatabase } from "../memory-database.ts";
import { computeTree } from "../merkle/tree-model.ts";
import { keyNamed, writeOf } from "../../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../store-harness.ts";

const NAMES = Array.from({ length: 60 }, (_, n) => `key-${n}`);
const positions = NAMES.map((name) => keyNamed(name).position).sort(compareBytes);
const leaves = positions.map(leafOf);
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex");

describe("Merkle tree reads", () => {
  let data: MemoryDatabase;
  let harness: StoreHarness;

  beforeEach(async () => {
    data = new MemoryDatabase();
    harness = new StoreHarness({ data });
    for (const name of NAMES) {
      harness.store.coordinate(writeOf(name, name));
      await harness.run();
    }
  });

  function unwrap<R extends { kind: string }>(read: R): Exclude<R, { kind: "failed" }> {
    if (read.kind === "failed") throw new Error("the read failed");
    return read as Exclude<R, { kind: "failed" }>;
  }

  for (const partitions of [1, 64, 256, 1_024]) {
    it(`returns the root and key count of each of ${partitions} partitions`, async () => {
      const read = unwrap(await harness.until(harness.store.partitionRoots(partitions)));
      const roots = read.partitions.map(({ root, keys }) => ({ root: hex(root), keys }));
      expect(roots).to.deep.equal(computeTree(data, partitions).roots);
    });
  }

  it("returns the hashes of the non-empty leaves in a range, in ascending order", async () => {
    const all = [...computeTree(data, 1).leaves];
    const first = leaves[10]!;
    const read = unwrap(await harness.until(harness.store.leafHashes({ first, count: leaves[12]! - first })));
    expect(read.leaves.map(({ leaf, hash }) => [leaf, hex(hash)])).to.deep.equal(
      all.filter(([leaf]) => leaf >= first && leaf < leaves[12]!),
    );
    const end = unwrap(
      await harness.until(harness.store.leafHashes({ first: LEAF_COUNT - 1_024, count: 1_024 })),
    );
    expect(end.leaves.length).to.equal(all.filter(([leaf]) => leaf >= LEAF_COUNT - 1_024).length);
  });

  it("lists exactly the rows of the requested leaves, once each, page by page", async () => {
    const requestedLeaves = [leaves[3]!, leaves[4]!, leaves[20]!, leaves[20]! + 1, leaves[59]!];
    const found: RowDigest[] = [];
    let after: Uint8Array | undefined;
    let pages = 0;
    do {
      const query = { leaves: requestedLeaves, after, maxRows: 2 };
      const page: LeafRowsRead = await harness.until(harness.store.leafRows(query));
      const read = unwrap(page);
      expect(read.rows.length).to.be.within(1, 2);
      found.push(...read.rows);
      after = read.next;
      pages += 1;
    } while (after !== undefined);
    expect(pages).to.equal(2);
    expect(found.map(({ position }) => hex(position))).to.deep.equal(
      [3, 4, 20, 59].map((i) => hex(positions[i]!)),
    );
    for (const { position, digest } of found) expect(hex(digest)).to.equal(hex(data.read(position)!.digest));
  });

  it("returns records in the requested order, up to the byte limit but at least one", async () => {
    const requested = [7, 2, 30].map((i) => positions[i]!);
    const all = unwrap(
      await harness.until(harness.store.recordsAt({ positions: requested, maxBytes: 1 << 20 })),
    );
    expect(all.positionsRead).to.equal(3);
    expect(all.rows.map(({ position }) => hex(position))).to.deep.equal(requested.map(hex));
    expect(hex(all.rows[1]!.record)).to.equal(hex(data.read(requested[1]!)!.record));
    const one = unwrap(await harness.until(harness.store.recordsAt({ positions: requested, maxBytes: 1 })));
    expect([one.positionsRead, one.rows.length]).to.deep.equal([1, 1]);
  });

  it("omits absent and corrupt rows from the records, and lists and reports the corrupt ones", async () => {
    const absent = new Uint8Array(16);
    const row = data.read(positions[5]!)!;
    data.injectRow({ ...row, record: row.record.map((byte, i) => (i === 9 ? byte ^ 1 : byte)) });
    const requested = [absent, positions[5]!, positions[6]!];
    const read = unwrap(await harness.until(harness.store.recordsAt({ positions: requested, maxBytes: 1 })));
    expect(read.positionsRead).to.equal(3);
    expect(read.rows.map(({ position }) => hex(position))).to.deep.equal([hex(positions[6]!)]);
    expect(read.corrupt.map(hex)).to.deep.equal([hex(positions[5]!)]);
    expect(harness.events.filter(({ kind }) => kind === "row_corrupt")).to.deep.equal([
      { kind: "row_corrupt", database: "data" },
    ]);
  });

  it("returns the error message if the disk fails", async () => {
    data.failNext = { at: "read", error: new DatabaseError("io_error", "bad sector") };
    const read = await harness.until(harness.store.recordsAt({ positions: [positions[0]!], maxBytes: 1 }));
    expect(read).to.deep.equal(readError("bad sector"));
    const next = await harness.until(harness.store.recordsAt({ positions: [positions[0]!], maxBytes: 1 }));
    expect(next.kind).to.equal("read");
  });

  it("fails all requests after the storage threads have exited", async () => {
    const requests = [
      harness.store.partitionRoots(256),
      harness.store.verifyRows({ after: undefined, maxRows: 1 }),
    ];
    harness.store.fail("the writer died");
    for (const read of await Promise.all(requests)) {
      expect(read).to.deep.equal(readError("the writer died"));
    }
  });
});
