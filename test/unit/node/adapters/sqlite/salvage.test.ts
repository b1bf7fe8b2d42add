import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { md5Digester as hash } from "../../../../../node/adapters/runtime.ts";
import { PAGE_BYTES, salvageFiles, walPath } from "../../../../../node/adapters/sqlite/data-dir.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { salvageDatabase } from "../../../../../node/adapters/sqlite/salvage.ts";
import { toHex } from "../../../../../node/core/codec/bytes.ts";
import type { DatabaseName, StoreIdentity } from "../../../../../node/core/ports/database.ts";
import { positionOf } from "../../../../../node/core/ring/ring.ts";
import { verifyRows } from "../../../../../node/core/storage/reader/verify.ts";
import { checkRow, lossMarker, placeholder } from "../../../../../node/core/storage/rows.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import { toStoredName } from "../../../../../node/core/version/item-name.ts";
import { emptyRecord } from "../../../../../node/core/version/record.ts";
import { keyNamed, OWNER_A, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { StoreHarness } from "../../core/storage/store-harness.ts";
import { findOffset, flipBit, listPages, type Page, zeroBlock } from "../../../../support/real/flip-bit.ts";

/** The index needs an internal page. */
const KEYS = Array.from({ length: 300 }, (_, i) => `<key-${i}>`);
const [LARGE, TOMBSTONE] = KEYS as [string, string];
const BOUNDS = {
  gcEpoch: { reached: 7, passed: 5 },
  ballotBound: { generation: 1, epoch: 2, counter: 3, member: 0 },
};

describe("salvageDatabase", () => {
  let root: string;
  let path: string;
  let pages: Page[];
  let identity: StoreIdentity;
  const databases: SqliteDatabase[] = [];

  before(async () => {
    root = mkdtempSync(join(tmpdir(), "dynamokv-salvage-"));
    path = join(root, "work", "data.db");
    mkdirSync(join(root, "intact"));
    const data = open(join(root, "intact", "data.db"));
    const harness = new StoreHarness({
      data,
      hints: open(join(root, "intact", "hints.db")),
      changesPerFold: 128,
    });
    const { store } = harness;
    for (const hintFor of [[], [OWNER_A]])
      for (const key of KEYS) {
        const tombstone = key === TOMBSTONE;
        store.coordinate(
          writeOf(key, "v".repeat(key === LARGE ? 20_000 : tombstone ? 0 : 50), { hintFor, tombstone }),
        );
      }
    await harness.until(store.advanceGcEpoch(BOUNDS.gcEpoch));
    await harness.until(store.raiseBallotBound(BOUNDS.ballotBound));
    identity = data.identity()!;
    closeAll();
    pages = listPages(join(root, "intact", "data.db"));
  });
  beforeEach(() => {
    rmSync(join(root, "work"), { recursive: true, force: true });
    cpSync(join(root, "intact"), join(root, "work"), { recursive: true });
  });
  afterEach(closeAll);
  after(() => rmSync(root, { recursive: true }));

  function open(file: string): SqliteDatabase {
    const isShrinkable = file.includes("hints.db");
    databases.push(new SqliteDatabase({ path: file, role: "write", cacheBytes: 1 << 20, isShrinkable }));
    return databases.at(-1)!;
  }

  function closeAll(): void {
    for (const database of databases.splice(0)) database.close();
  }

  /** Returns the new database and the keys that are not valid in it, once a scrub has found nothing else wrong. */
  async function salvage(name: DatabaseName = "data") {
    const result = await salvageDatabase(join(root, "work"), name, () => undefined);
    const data = open(salvageFiles(join(root, "work", `${name}.db`)).complete);
    if (name === "data") {
      const scrub = verifyRows(
        { after: undefined, maxRows: 1_000 },
        { data, hash, clock: { monotonicMs: () => 0 } },
      );
      expect(scrub).to.deep.include({ invalidLeaves: [], misindexed: [] });
      expect(scrub).to.have.property("corrupt").with.length(result.corrupt.length);
    }
    const keysThatAre = (state: string): string[] =>
      KEYS.filter((key) => checkRow(data.read(keyNamed(key).position), hash).state === state);
    return {
      data,
      corrupt: keysThatAre("corrupt"),
      absent: keysThatAre("absent"),
      identity: data.identity()!,
    };
  }

  const offsetOf = (name: string, type = "leaf"): number =>
    pages.findLast((page) => page.name === name && page.type === type)!.offset;
  const zero = (name: string, type?: string): void => zeroBlock(path, offsetOf(name, type));

  function keysOnPage(offset: number, file = path): string[] {
    const page = readFileSync(file).subarray(offset, offset + PAGE_BYTES);
    const keys = KEYS.filter((key) => page.includes(key));
    expect(keys).to.not.deep.equal([]);
    return keys;
  }

  function remove(database: SqliteDatabase, keys: readonly string[]): void {
    database.begin();
    for (const key of keys) database.remove(keyNamed(key).position);
    database.commit();
  }

  const HARMLESS: Record<string, () => void> = {
    "the first page is zeroed": () => zeroBlock(path, 0),
    "the root of the table is zeroed": () => zero("record", "internal"),
    "the root of the table counts too few cells": () => {
      const count = offsetOf("record", "internal") + 4;
      flipBit(path, count, readFileSync(path)[count]! ^ 1);
    },
    "the root of the table points to itself": () => {
      const child = offsetOf("record", "internal") + 11;
      flipBit(path, child, readFileSync(path)[child]! ^ 2);
    },
    "the root of the index is zeroed": () => zero("record_position", "internal"),
    "the position of a row has a flipped bit": () =>
      flipBit(path, findOffset(path, keyNamed(KEYS.at(-1)!).position, offsetOf("record"))),
    "the expiry index and the counts are zeroed": () => ["expiry", "row_count"].forEach((name) => zero(name)),
  };
  for (const [what, damage] of Object.entries(HARMLESS))
    it(`loses nothing if ${what}`, async () => {
      damage();
      const { data, ...salvaged } = await salvage();
      expect(salvaged).to.deep.equal({ corrupt: [], absent: [], identity });
      expect([data.count(), data.countTombstones()]).to.deep.equal([KEYS.length, 1]);
    });

  it("turns the rows of damaged pages into corrupt rows, and needs no recovery", async () => {
    const corrupt = [LARGE, ...keysOnPage(offsetOf("record"))];
    for (const type of ["leaf", "overflow"]) zero("record", type);
    const salvaged = await salvage();
    expect(salvaged).to.deep.include({ corrupt, absent: [], identity });
    const all = [new Uint8Array(0), new Uint8Array(17).fill(0xff), KEYS.length] as const;
    expect(salvaged.data.placeholders(...all)).to.have.length(corrupt.length);
    expect(salvaged.data.lossMarkers(...all)).to.deep.equal([]);
  });

  it("notices the rows whose page was overwritten with a fuller one", async () => {
    const [corrupt, bytes] = [keysOnPage(offsetOf("record")), readFileSync(path)];
    const { offset } = pages.filter(({ name, type }) => name === "record" && type === "leaf").at(-2)!;
    bytes.copy(bytes, offsetOf("record"), offset, offset + PAGE_BYTES);
    writeFileSync(path, bytes);
    expect(await salvage()).to.deep.include({ corrupt, absent: [] });
  });

  it("keeps a corrupt row corrupt without the index", async () => {
    zero("record", "overflow");
    zeroBlock(path, 0);
    expect(await salvage()).to.deep.include({ corrupt: [LARGE], absent: [], identity });
  });

  it("copies a loss marker", async () => {
    const [database, { position }] = [open(path), keyNamed("lost")];
    database.begin();
    database.write(lossMarker(position, hash));
    database.commit();
    closeAll();
    await salvageDatabase(join(root, "work"), "data", () => undefined);
    expect(checkRow(open(salvageFiles(path).complete).read(position), hash).state).to.equal("lost");
  });

  it("copies undecodable records, lists their items, and keeps one beside another row of its key", async () => {
    const name = toStoredName({ ...keyNamed("mail"), sort: Uint8Array.of(1) });
    const item = encodeRecord(emptyRecord(name)).slice(0, -1);
    const [unknownFormat, twin] = [Uint8Array.of(200, 1), Uint8Array.of(200, 2)];
    const row = (position: Uint8Array, record: Uint8Array) => ({
      ...placeholder(position),
      record,
      digest: hash.md5(record),
    });
    const [database, { position }, twinPosition] = [open(path), keyNamed("later"), keyNamed(LARGE).position];
    database.begin();
    database.write(row(positionOf(name, hash), item));
    database.write(row(position, unknownFormat));
    database.commit();
    closeAll();
    const raw = new Sqlite(path);
    raw.exec("DROP INDEX record_position");
    raw
      .prepare(
        "INSERT INTO record (position, digest, local_actor, tombstone, hint_for, record) VALUES (?, ?, x'', 0, '', ?)",
      )
      .run(twinPosition, hash.md5(twin), twin);
    raw.close();

    await salvageDatabase(join(root, "work"), "data", () => undefined);
    const data = open(salvageFiles(path).complete);
    const undecodable = data
      .scan(undefined, 10_000)
      .filter((each) => checkRow(each, hash).state === "undecodable");
    expect(undecodable.map(({ record }) => toHex(record))).to.have.members(
      [item, unknownFormat, twin].map(toHex),
    );
    expect(checkRow(data.read(twinPosition), hash).state).to.equal("partial");
    const everything = [new Uint8Array(0), new Uint8Array(17).fill(255)] as const;
    expect(
      data.itemKeys({ from: everything[0], to: everything[1], isReverse: false }, 9).map(toHex),
    ).to.deep.equal([toHex(name.key)]);
    // A range read asks the owners about every nameless row near its collection.
    expect(data.lossMarkers(...everything, 9).map(toHex)).to.include(toHex(position));
  });

  it("keeps the rest of a truncated file, and makes the node recover what it cannot list", async () => {
    const end = offsetOf("record_position");
    const leaves = pages.filter(
      ({ name, type, offset }) => name === "record" && type === "leaf" && offset >= end,
    );
    const lost = leaves.flatMap(({ offset }) => keysOnPage(offset));
    truncateSync(path, end);
    const salvaged = await salvage();
    expect([...salvaged.corrupt, ...salvaged.absent]).to.have.members(lost);
    expect(salvaged.identity).to.deep.include({ ...BOUNDS, recovering: true, lostRows: "some" });
  });

  it("takes the GC epoch and the ballot bound from the copy of a lost identity", async () => {
    zero("merkle_changes");
    const salvaged = await salvage();
    expect(salvaged).to.deep.include({ corrupt: [], absent: [] });
    expect(salvaged.identity).to.deep.include({ ...BOUNDS, recovering: true });
  });

  it("claims no GC epoch if the copy is lost too", async () => {
    for (const name of ["merkle_changes", "identity_copy"]) zero(name);
    expect((await salvage()).identity).to.deep.include({
      gcEpoch: { reached: 0, passed: 0 },
      recovering: true,
    });
  });

  it("brings no row back from a free page, even if the disk has not zeroed it", async () => {
    const [before, absent] = [readFileSync(path), KEYS.slice(100)];
    remove(open(path), absent);
    closeAll();
    const after = readFileSync(path);
    for (const { offset } of pages)
      if (after.subarray(offset, offset + PAGE_BYTES).every((byte) => byte === 0))
        before.copy(after, offset, offset, offset + PAGE_BYTES);
    expect(after.includes(KEYS[200]!)).to.equal(true);
    writeFileSync(path, after);
    zero("record", "internal");
    expect(await salvage()).to.deep.include({ corrupt: [], absent });
  });

  it("applies the commits in the WAL, but no frames from before its restart", async () => {
    const database = open(path);
    for (const key of KEYS.slice(-10)) remove(database, [key]);
    database.restartWal(0);
    remove(database, [KEYS.at(-11)!]);
    const files = [path, walPath(path)].map((file) => [file, readFileSync(file)] as const);
    closeAll();
    for (const [file, bytes] of files) writeFileSync(file, bytes);
    zeroBlock(path, 0);
    expect(await salvage()).to.deep.include({ corrupt: [], absent: KEYS.slice(-11) });
  });

  it("keeps the readable hints, under another store ID that reveals the loss of the others", async () => {
    const file = join(root, "work", "hints.db");
    const { storeId } = open(file).identity()!;
    closeAll();
    const { offset } = listPages(file).findLast(({ name }) => name === "record")!;
    const absent = keysOnPage(offset, file);
    zeroBlock(file, offset);
    const salvaged = await salvage("hints");
    expect(salvaged).to.deep.include({ corrupt: [], absent });
    expect(salvaged.data.storedHintCounts().hintsByOwner.get(OWNER_A)).to.equal(KEYS.length - absent.length);
    expect(salvaged.identity.storeId).to.not.equal(storeId);
    expect(salvaged.identity.gcEpoch).to.deep.equal(BOUNDS.gcEpoch);
  });
});
