import { expect } from "chai";
import { md5Digester, nodeTimers, wallClock } from "../../../../node/adapters/runtime.ts";
import { compareBytes } from "../../../../node/core/codec/bytes.ts";
import type { PageQuery, PageRead, PageRow } from "../../../../node/core/ports/scan.ts";
import { partitionOf, positionOf } from "../../../../node/core/ring/ring.ts";
import { encodeRecord } from "../../../../node/core/version/codec.ts";
import { toStoredName } from "../../../../node/core/version/item-name.ts";
import { emptyRecord, put } from "../../../../node/core/version/record.ts";
import { type ActorId, emptyVectorClock } from "../../../../node/core/version/vector-clock.ts";
import { BucketSizes, combineSizes } from "../../../../node/server/bucket-sizes.ts";

const PARTITIONS = 64;
const NOW = { timeShare: Infinity, waitMs: 60_000 };
const bucket = Buffer.from("b");

function recordOf(bytes: number): Uint8Array {
  const value = {
    tombstone: bytes === 0,
    value: new Uint8Array(bytes),
    contentType: "",
    requestHash: "",
    modifiedMs: 1,
  };
  const dot = { actor: "0123456789abcdef#1" as ActorId, n: 1 };
  return encodeRecord(put(emptyRecord({ bucket, key: bucket }), { seen: emptyVectorClock, dot, value }));
}

/** A value of 0 bytes stands for a tombstone. */
function rowsOf(count: number, valueBytes: number, collections?: number): PageRow[] {
  const record = recordOf(valueBytes);
  return Array.from({ length: count }, (_, i) => {
    const key = Buffer.from(`${valueBytes}-${i % (collections ?? count)}`);
    const name = toStoredName({
      bucket,
      key,
      sort: collections === undefined ? undefined : Buffer.from(String(i)),
    });
    return { ...name, position: positionOf(name, md5Digester), digest: bucket, record };
  });
}

class Node {
  rowsRead = 0;
  failure: PageRead | undefined;
  readonly sizes: BucketSizes;

  constructor(all: readonly PageRow[], owns: (partition: number) => boolean = () => true) {
    const rows = all
      .filter(({ position }) => owns(partitionOf(position, PARTITIONS)))
      .sort((a, b) => compareBytes(a.position, b.position));
    const page = (found: PageRow[], through?: Uint8Array) =>
      Promise.resolve<PageRead>(
        this.failure ?? { kind: "read", rows: found, through, corrupt: [], lost: [] },
      );
    const readPage = ({ ranges, maxRows, maxBytes }: PageQuery) => {
      const rest = rows.filter(({ position }) => compareBytes(position, ranges[0]!.after) > 0);
      const found = rest.slice(0, Math.min(maxRows, Math.ceil(maxBytes / (rest[0]?.record!.length ?? 1))));
      this.rowsRead += found.length;
      return page(found, found.length < rest.length ? found.at(-1)!.position : undefined);
    };
    const partitions = Array.from({ length: PARTITIONS }, (_, i) => i).filter((each) => owns(each));
    this.sizes = new BucketSizes({
      store: { readPage, readBuckets: () => page(rows.slice(0, 1).map((row) => ({ ...row, bucket }))) },
      isEmpty: () => false,
      owned: () => ({ partitions, partitionCount: PARTITIONS }),
      clock: wallClock,
      timers: nodeTimers,
      nowMs: Date.now,
    });
  }
}

const bytesOf = (rows: readonly PageRow[]) => rows.reduce((sum, { record }) => sum + record!.length, 0);

describe("sizes of buckets", () => {
  it("are exact for a small bucket, whose tombstones take space but are no keys", async () => {
    const rows = [...rowsOf(300, 10), ...rowsOf(50, 0), ...rowsOf(20, 10, 3)];
    const { buckets } = (await new Node(rows).sizes.read(NOW))!;
    expect(buckets).to.deep.equal([
      { bucket: "b", keys: 300, items: 20, bytes: bytesOf(rows), sampled: false },
    ]);
  });

  for (const [title, count, valueBytes, collections, error] of [
    ["many keys", 30_000, 10, undefined, 0.1],
    ["one large collection", 30_000, 10, 1, 0.2],
    ["many collections", 30_000, 10, 3_000, 0.3],
    ["large values", 2_000, 1_000_000, undefined, 0.4],
    ["a collection of large values", 2_000, 1_000_000, 1, 0.7],
  ] as const)
    it(`come from a bounded sample of ${title}`, async () => {
      const rows = rowsOf(count, valueBytes, collections);
      const node = new Node(rows);
      const { keys, items, bytes, sampled } = (await node.sizes.read(NOW))!.buckets[0]!;
      expect((collections === undefined ? keys : items) / count).to.be.closeTo(1, error);
      expect(bytes / bytesOf(rows)).to.be.closeTo(1, error);
      expect([sampled, node.rowsRead <= 1_024]).to.deep.equal([true, true]);
    });

  it("count one replica, also if a node does not report", async () => {
    const rows = rowsOf(1_000, 10);
    const nodes = [0, 1, 2, 3, 4].map((node) => new Node(rows, (partition) => (partition + node) % 5 < 3));
    const reports = await Promise.all(nodes.map(async ({ sizes }) => (await sizes.read(NOW))!));
    expect(combineSizes(reports)[0]).to.include({ keys: 1_000, bytes: bytesOf(rows) });
    expect(combineSizes(reports.slice(1))[0]!.keys).to.be.closeTo(1_000, 50);
  });

  it("are measured once for concurrent and frequent readers, and are unknown after a failed read", async () => {
    const node = new Node(rowsOf(10, 10));
    await Promise.all([node.sizes.read(NOW), node.sizes.read(NOW)]);
    await node.sizes.read({ ...NOW, timeShare: 1e-9 });
    expect(node.rowsRead).to.equal(10);
    node.failure = { kind: "failed", message: "disk" } as PageRead;
    expect(await node.sizes.read(NOW)).to.equal(undefined);
  });
});
