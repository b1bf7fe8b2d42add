import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import * as fc from "fast-check";
import { md5Digester as hash } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { encodeUtf8, toLatin1 } from "../../../../../node/core/codec/bytes.ts";
import type { Database, StoredRow } from "../../../../../node/core/ports/database.ts";
import { endOfShard, positionOf } from "../../../../../node/core/ring/ring.ts";
import { BucketIndexReader, BucketIndexWriter } from "../../../../../node/core/storage/bucket-index.ts";
import { readLocalPage } from "../../../../../node/core/storage/reader/page.ts";
import { lossMarker } from "../../../../../node/core/storage/rows.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { emptyVectorClock } from "../../../../../node/core/version/vector-clock.ts";
import { migrateDatabase } from "../../../../../node/migrations/migrate-database.ts";
import { flipBit, listPages } from "../../../../support/real/flip-bit.ts";
import { nodeId } from "../../../../support/virtual/ring-fixtures.ts";
import { MemoryDatabase } from "./memory-database.ts";

function rowOf(bucket: string, key: string, sort?: string): StoredRow {
  const name = toStoredName({
    bucket: encodeUtf8(bucket),
    key: encodeUtf8(key),
    sort: sort === undefined ? sort : encodeUtf8(sort),
  });
  const record = encodeRecord({ ...name, vectorClock: emptyVectorClock, siblings: [], unknownFields: [] });
  return {
    position: positionOf(name, hash),
    record,
    digest: hash.md5(record),
    localActor: new Uint8Array(0),
    hintFor: [],
  };
}

function change(data: Database, rows: readonly StoredRow[], isDelete = false): void {
  data.begin();
  for (const row of rows) {
    new BucketIndexWriter(data).change(data.read(row.position), isDelete ? undefined : row, false);
    if (isDelete) data.remove(row.position);
    else data.write(row);
  }
  data.commit();
}

function build(data: Database): void {
  for (let isDone = false, rows = 0; !isDone;) {
    data.begin();
    isDone = new BucketIndexWriter(data).build(hash, () => ++rows % 50 === 0);
    data.commit();
  }
}

/** Lists in pages of seven rows. `read` counts the rows that were looked up. */
function list(
  data: Database,
  bucket: string,
  options: { prefix?: string; withItems?: boolean; hints?: Database } = {},
) {
  const { prefix = "", withItems = true, hints = new MemoryDatabase() } = options;
  const result = { positions: [] as string[], damaged: new Set<string>(), read: new Set<string>() };
  const note = (positions: readonly Uint8Array[]) =>
    positions.forEach((each) => result.read.add(toLatin1(each)));
  const observed = new Proxy(data, {
    get: (target, name: keyof Database) => {
      const member: unknown = target[name];
      if (typeof member !== "function") return member;
      return (...args: unknown[]): unknown => {
        if (name === "read" || name === "readSmall") note([args[0]].flat() as Uint8Array[]);
        return member.apply(target, args);
      };
    },
  });
  const filter = { bucket: encodeUtf8(bucket), prefix: encodeUtf8(prefix), withItems };
  for (let after: Uint8Array | undefined = endOfShard(-1, 1); after !== undefined;) {
    const ranges = [{ after, through: endOfShard(0, 1), content: "records" }] as const;
    const query = { ...filter, ranges, maxRows: 7, maxBytes: 2 ** 20 };
    const page = readLocalPage(query, { data: observed, hints }, { hash, clock: { monotonicMs: () => 0 } });
    if (page.kind === "failed") throw new Error(page.message);
    result.positions.push(...page.rows.map(({ position }) => toLatin1(position)));
    for (const position of [...page.corrupt, ...page.lost]) result.damaged.add(toLatin1(position));
    after = page.through;
  }
  return result;
}

const positionsOf = (rows: readonly StoredRow[]) => rows.map(({ position }) => toLatin1(position)).sort();

describe("the bucket index", () => {
  it("finds the rows of a bucket and a prefix after any changes, and reads no others", async () => {
    const buckets = ["a", "ab", "b".repeat(255)];
    const name = fc.record({
      bucket: fc.constantFrom(...buckets),
      key: fc
        .tuple(fc.nat(12), fc.constantFrom(0, 150, 1_020))
        .map(([n, padding]) => `${n}${"x".repeat(padding)}`),
      sort: fc.constantFrom(undefined, undefined, "s"),
    });
    const steps = fc.array(fc.tuple(name, fc.constantFrom("put", "put", "delete")), {
      minLength: 1,
      maxLength: 150,
      size: "max",
    });
    await fc.assert(
      fc.property(steps, fc.boolean(), fc.boolean(), (changes, isRebuilt, endsEmpty) => {
        const data = new MemoryDatabase();
        const stored = new Map<string, (typeof changes)[0][0]>();
        const removals = endsEmpty ? changes.slice(3).map(([each]) => [each, "delete"] as const) : [];
        for (const [each, action] of [...changes, ...removals]) {
          const row = rowOf(each.bucket, each.key, each.sort);
          change(data, [row], action === "delete");
          if (action === "delete") stored.delete(toLatin1(row.position));
          else stored.set(toLatin1(row.position), each);
        }
        if (isRebuilt) build(data);
        for (const bucket of buckets)
          for (const [prefix, withItems] of [
            ["", true],
            ["1", true],
            ["1x", false],
          ] as const) {
            const expected = [...stored]
              .filter(
                ([, each]) =>
                  each.bucket === bucket && each.key.startsWith(prefix) && (withItems || !each.sort),
              )
              .map(([position]) => position)
              .sort();
            const { positions, read } = list(data, bucket, { prefix, withItems });
            expect(positions).to.deep.equal(expected);
            expect([...read].sort()).to.deep.equal(expected);
          }
      }),
      { numRuns: 40 },
    );
  });

  it("is not trusted after a write has met a gap, even if the block turns up again", () => {
    const data = new MemoryDatabase();
    const rows = [rowOf("carts", "first"), rowOf("carts", "second")];
    change(data, rows.slice(0, 1));
    const block = [...data.file.indexBlocks].find(([key]) => key.includes("carts"))!;
    data.file.indexBlocks = new Map([...data.file.indexBlocks].filter(([key]) => key !== block[0]));
    change(data, rows.slice(1));
    data.file.indexBlocks = new Map([...data.file.indexBlocks, block]);
    expect(list(data, "carts").positions).to.deep.equal(positionsOf(rows));
  });

  it("reports a loss marker, and a row whose bucket was corrupt at the build, in every listing", () => {
    const data = new MemoryDatabase();
    const [row, lost] = [rowOf("carts", "damaged"), lossMarker(rowOf("carts", "lost").position, hash)];
    data.injectRow({ ...row, record: row.record.with(2, 0) });
    build(data);
    change(data, [lost]);
    expect([...list(data, "carts", { prefix: "da" }).damaged].sort()).to.deep.equal(positionsOf([row, lost]));
  });
});

describe("the bucket index in SQLite", () => {
  const carts = Array.from({ length: 300 }, (_, i) => rowOf("carts", `key-${i}`));
  const others = ["a", "flags"].flatMap((bucket) =>
    Array.from({ length: 40 }, (_, i) => rowOf(bucket, `key-${i}`)),
  );
  let directory: string;
  let path: string;

  function using<T>(role: "read" | "write", use: (data: SqliteDatabase) => T, file = path): T {
    const data = new SqliteDatabase({ path: file, role, cacheBytes: 2 ** 20 });
    try {
      return use(data);
    } finally {
      data.close();
    }
  }

  function alter(sql: string): void {
    const raw = new Sqlite(path);
    raw.exec(sql);
    raw.close();
  }

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-bucket-index-"));
    path = join(directory, "data.db");
    using("write", (data) => change(data, [...carts, ...others]));
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  it("hides no key, whichever bit of its pages flips", () => {
    const pages = listPages(path).filter(({ name }) => name.includes("bucket_index"));
    expect(pages.length).to.be.above(3);
    for (const { offset } of pages)
      // These are the header, the first cell pointers, and some bytes of the cells.
      for (const at of [0, 3, 4, 8, 9, 11, 13, 3_700, 3_900, 4_000, 4_050, 4_075, 4_095]) {
        flipBit(path, offset + at, 1 << (at % 3));
        expect(
          using("read", (data) => list(data, "carts").positions),
          `at ${offset + at}`,
        ).to.deep.equal(positionsOf(carts));
        flipBit(path, offset + at, 1 << (at % 3));
      }
  });

  it("is built for a file of schema 7, which lists all keys before that too, and keeps an undecodable record", () => {
    const record = Uint8Array.of(...carts[0]!.record, 0);
    const undecodable = { ...carts[0]!, record, digest: hash.md5(record) };
    using("write", (data) => change(data, [undecodable]));
    alter("DROP TABLE bucket_index; PRAGMA user_version = 7");
    migrateDatabase(path, "data", () => expect.fail("no row needs a conversion"));
    using("write", (data) => {
      const before = list(data, "carts");
      build(data);
      const after = list(data, "carts");
      expect(new BucketIndexReader(data.bucketIndex).isComplete).to.equal(true);
      expect([before.read.size, after.read.size]).to.deep.equal([carts.length + others.length, carts.length]);
      for (const { positions, damaged } of [before, after])
        expect([positions, [...damaged]]).to.deep.equal([
          positionsOf(carts.slice(1)),
          positionsOf([undecodable]),
        ]);
      expect([...data.read(undecodable.position)!.record]).to.deep.equal([...record]);
    });
  });

  it("adds the hints that have a record, and passes over hint markers", () => {
    const [hintFor, empty] = [[nodeId(1)], new Uint8Array(0)];
    const hint = { ...rowOf("carts", "hinted"), hintFor };
    const markers = others.map((row) => ({ ...row, record: empty, digest: hash.md5(empty), hintFor }));
    using(
      "write",
      (hints) => {
        for (const row of [hint, ...markers]) hints.write(row);
        const { positions, read } = using("read", (data) => list(data, "carts", { hints }));
        expect([positions, read.size]).to.deep.equal([positionsOf([...carts, hint]), carts.length + 1]);
      },
      join(directory, "hints.db"),
    );
  });
});
