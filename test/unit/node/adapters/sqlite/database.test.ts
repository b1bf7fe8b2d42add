import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { OLDEST_SCHEMA_VERSION, SCHEMA_VERSION } from "../../../../../node/adapters/sqlite/schema.ts";
import { decode, encode } from "../../../../../node/core/codec/codec.ts";
import { type Database, DatabaseError, type StoredRow } from "../../../../../node/core/ports/database.ts";
import {
  type WriterResponse,
  writerResponseCodec,
  writesCodec,
} from "../../../../../node/core/storage/messages.ts";
import { GroupCommit } from "../../../../../node/core/storage/writer/group-commit.ts";
import { PipePair } from "../../core/storage/pipe-pair.ts";
import { countingRandom, keyNamed, writeOf } from "../../../../support/virtual/sample-writes.ts";
import { flipBit, listPages } from "../../../../support/real/flip-bit.ts";

const cacheBytes = 1 << 20;
const random = countingRandom(9_000);

function rowAt(first: number, overrides: Partial<StoredRow> = {}): StoredRow {
  const position = new Uint8Array(16);
  position[0] = first;
  const record = new Uint8Array([1, 2, 3]);
  return {
    position,
    record,
    digest: md5Digester.md5(record),
    localActor: new Uint8Array([65]),
    hintFor: [],
    ...overrides,
  };
}

function rowNumbered(n: number, owner: string): StoredRow {
  const row = rowAt(0, { hintFor: [owner] });
  new DataView(row.position.buffer).setUint32(0, n);
  return row;
}

function catchFailure(run: () => unknown): DatabaseError {
  try {
    run();
  } catch (error) {
    if (error instanceof DatabaseError) return error;
    throw error;
  }
  throw new Error("nothing was thrown");
}

describe("SqliteDatabase", () => {
  let dir: string;
  let path: string;
  let open: { close(): void }[];

  beforeEach(() => {
    dir = mkdtempSync(join(tmpdir(), "dynamokv-sqlite-"));
    path = join(dir, "data.db");
    open = [];
  });

  afterEach(() => {
    for (const database of open) database.close();
    rmSync(dir, { recursive: true });
  });

  function openDatabase(role: "write" | "read" = "write", maxFileBytes?: number): SqliteDatabase {
    const database = new SqliteDatabase({ path, role, cacheBytes, maxFileBytes });
    open.push(database);
    return database;
  }

  function inTransaction(database: Database, run: () => void): void {
    database.begin();
    run();
    database.commit();
  }

  it("reads, overwrites and removes rows", () => {
    const database = openDatabase();
    const row = rowAt(1, { hintFor: ["a", "b"] });
    inTransaction(database, () => database.write(row));
    expect(toPlainRow(database.read(row.position)!)).to.deep.equal(row);
    const next = rowAt(1, { record: new Uint8Array(5_000).fill(9), localActor: new Uint8Array(0) });
    inTransaction(database, () => database.write(next));
    expect(toPlainRow(database.read(row.position)!)).to.deep.equal(next);
    expect(database.count()).to.equal(1);
    inTransaction(database, () => database.remove(row.position));
    expect(database.read(row.position)).to.equal(undefined);
  });

  it("scans in position order, starting after a given position", () => {
    const database = openDatabase();
    inTransaction(database, () => [5, 1, 200, 3].forEach((first) => database.write(rowAt(first))));
    const firsts = (rows: StoredRow[]): number[] => rows.map(({ position }) => position[0]!);
    expect(firsts(database.scan(undefined, 3))).to.deep.equal([1, 3, 5]);
    expect(firsts(database.scan(rowAt(3).position, 9))).to.deep.equal([5, 200]);
  });

  it("finds one owner's hints by position, including those shared with other owners", () => {
    const database = openDatabase();
    const sets = [["a"], ["a", "b"], ["b"], [], ["aa"], ["b", "c"], ["a"]];
    inTransaction(database, () => sets.forEach((hintFor, i) => database.write(rowAt(i + 1, { hintFor }))));
    const found = (owner: string, after: number | undefined, limit: number): (number | undefined)[] =>
      database
        .hintPositions(owner, after === undefined ? undefined : rowAt(after).position, limit)
        .map((position) => position[0]);
    expect(found("a", undefined, 10)).to.deep.equal([1, 2, 7]);
    expect(found("a", undefined, 2)).to.deep.equal([1, 2]);
    expect(found("a", 2, 10)).to.deep.equal([7]);
    expect(found("b", undefined, 10)).to.deep.equal([2, 3, 6]);
    expect(found("none", undefined, 10)).to.deep.equal([]);
    inTransaction(database, () => {
      database.write(rowAt(2, { hintFor: ["b"] }));
      database.remove(rowAt(1).position);
    });
    expect(found("a", undefined, 10)).to.deep.equal([7]);
    const { hintMarkers, hintsByOwner } = database.countHints();
    expect([hintMarkers, Object.fromEntries(hintsByOwner)]).to.deep.equal([0, { a: 1, aa: 1, b: 3, c: 1 }]);
  });

  it("finds and counts the hint markers among an owner's hints", () => {
    const database = openDatabase();
    const marker = { ...rowAt(2, { hintFor: ["a", "b"] }), record: new Uint8Array(0) };
    inTransaction(database, () => {
      database.write(rowAt(1, { hintFor: ["a"] }));
      database.write(marker);
    });
    expect(database.read(marker.position)).to.deep.include({ hintFor: ["a", "b"], record: Buffer.alloc(0) });
    expect(database.hintPositions("a", undefined, 9).map(([first]) => first)).to.deep.equal([1, 2]);
    const { hintMarkers, hintsByOwner } = database.countHints();
    expect([hintMarkers, Object.fromEntries(hintsByOwner)]).to.deep.equal([1, { a: 2, b: 1 }]);
    inTransaction(database, () => database.write(rowAt(2, { hintFor: ["a", "b"] })));
    expect(database.countHints().hintMarkers).to.equal(0);
  });

  it("reports bytes in use, including uncommitted rows and excluding removed ones", () => {
    const database = openDatabase();
    const empty = database.usedBytes();
    const record = new Uint8Array(100_000);
    database.begin();
    for (let n = 1; n <= 10; n++) database.write(rowAt(n, { record }));
    expect(database.usedBytes() - empty).to.be.within(1_000_000, 1_200_000);
    database.commit();
    inTransaction(database, () => {
      for (let n = 1; n <= 10; n++) database.remove(rowAt(n).position);
    });
    expect(database.usedBytes() - empty).to.be.below(20_000);
  });

  it("stores the identity in the same transaction as the rows, and across a reopen", () => {
    const database = openDatabase();
    expect(database.identity()).to.equal(undefined);
    const identity = {
      storeId: "00000000000000aa",
      sequence: 5_000_000_000,
      gcEpoch: { reached: 1_800_000_000_001, passed: 1_800_000_000_000 },
      lostStores: [],
      recovering: false,
      hasLocalEvidence: false,
    };
    database.begin();
    database.writeIdentity(identity);
    database.rollback();
    expect(database.identity()).to.equal(undefined);
    inTransaction(database, () => database.writeIdentity(identity));
    const overrides = { lostStores: ["a", "b"] };
    const changed = { ...identity, ...overrides, sequence: 5_000_000_001, recovering: true };
    inTransaction(database, () => database.writeIdentity(changed));
    expect(openDatabase().identity()).to.deep.equal(changed);
    inTransaction(database, () => database.tree.dropChanges(Number.MAX_SAFE_INTEGER));
    expect(database.identity(), "it is not a tree change").to.deep.equal(changed);
    expect(database.tree.changes(0)).to.deep.equal([]);
  });

  it("ignores entries of the superseded log that fail their checksum", () => {
    const database = openDatabase();
    const entries = Buffer.from("an entry of the log");
    inTransaction(database, () => {
      database.superseded.writeTail(entries);
      database.superseded.addPage({ entries, latestMs: 1 }, 10);
    });
    const read = (): unknown => [
      database.superseded.tail().length,
      database.superseded.pagesWith(entries.subarray(0, 8), 0),
    ];
    expect(read()).to.deep.equal([entries.length, [entries]]);
    const raw = new Sqlite(path);
    raw.exec("UPDATE superseded SET entries = unhex(replace(hex(entries), hex('log'), hex('lof')))");
    raw.close();
    expect(read()).to.deep.equal([0, []]);
  });

  it("detects a Merkle block whose overflow page links to a wrong page", () => {
    const database = openDatabase();
    const block = { appliedSeq: 0, keys: 0, root: new Uint8Array(16), leaves: new Uint8Array(20_480) };
    inTransaction(database, () => [0, 1].forEach((i) => database.tree.writeBlock({ ...block, block: i })));
    database.tree.checkPages();
    database.restartWal(0);
    flipBit(path, listPages(path).find(({ type }) => type === "overflow")!.offset + 3);
    database.dropPageCache();
    expect(catchFailure(() => database.tree.checkPages()).code).to.equal("corrupt");
  });

  it("restores a corrupt identity from its copy, and treats it as missing if that is invalid too", () => {
    const database = openDatabase();
    const gcEpoch = { reached: 0, passed: 0 };
    const identity = {
      storeId: "00000000000000aa",
      sequence: 1,
      gcEpoch,
      lostStores: [],
      recovering: false,
      hasLocalEvidence: false,
    };
    inTransaction(database, () => database.writeIdentity(identity));
    const raw = new Sqlite(path);
    const row = String(raw.prepare("SELECT changes FROM merkle_changes").pluck().get());
    for (const text of ["", "{", "[]", row.replace('"reached":0', '"reached":1')]) {
      raw.prepare("UPDATE merkle_changes SET changes = ?").run(Buffer.from(text));
      expect(database.identity(), text).to.deep.include({ gcEpoch, sequence: 0, recovering: true });
    }
    inTransaction(database, () =>
      database.writeIdentity({ ...identity, gcEpoch: { reached: 1, passed: 2 } }),
    );
    expect(database.identity(), "passed is beyond reached").to.equal(undefined);
    raw.close();
  });

  it("finds one owner's few hints among many for another owner", () => {
    const database = openDatabase();
    const many = 2_000;
    inTransaction(database, () => {
      for (let i = 0; i < many; i++) database.write(rowNumbered(i, i % 500 === 0 ? "few" : "many"));
    });
    expect(database.hintPositions("few", undefined, 100)).to.have.length(4);
  });

  it("discards rolled-back writes, and tolerates a second rollback", () => {
    const database = openDatabase();
    database.begin();
    database.write(rowAt(1));
    database.rollback();
    database.rollback();
    expect(database.count()).to.equal(0);
  });

  it("exposes only committed rows to a reader", () => {
    const writer = openDatabase();
    const reader = openDatabase("read");
    writer.begin();
    writer.write(rowAt(1));
    expect(reader.count()).to.equal(0);
    writer.commit();
    expect(reader.count()).to.equal(1);
    expect(catchFailure(() => inTransaction(reader, () => reader.write(rowAt(2))))).to.include({
      code: "not_writable",
    });
  });

  it("fails with disk_full at its quota, keeps its data, and continues after a rollback", () => {
    const database = openDatabase("write", 200 * 1024);
    inTransaction(database, () => database.write(rowAt(1)));
    const failure = catchFailure(() =>
      inTransaction(database, () => {
        for (let i = 2; i < 250; i++) database.write(rowAt(i, { record: new Uint8Array(2_000) }));
      }),
    );
    expect(failure.code).to.equal("disk_full");
    expect(failure.message).to.include(path).and.include("Free up space");
    database.rollback();
    expect(database.count()).to.equal(1);
    inTransaction(database, () => database.write(rowAt(2)));
    expect(database.count()).to.equal(2);
  });

  it("fails a group commit batch on a full disk and switches to a new actor", () => {
    const data = openDatabase("write", 200 * 1024);
    const replies: WriterResponse[] = [];
    const pipe = new PipePair();
    pipe.main.onMessage((message) => replies.push(decode(writerResponseCodec, message)));
    const clock = { monotonicMs: () => 0, wallMs: () => 0 };
    const limits = { maxSiblings: 9, maxRecordBytes: 1 << 20, maxHintBytes: 1 << 30 };
    const engine = new GroupCommit({
      data,
      hints: data,
      pipe: pipe.worker,
      hash: md5Digester,
      random,
      clock,
      limits,
    });
    const put = (call: number, value: Uint8Array): void => {
      const command = { kind: "coordinate", write: writeOf("cart", "", { value }) } as const;
      pipe.main.post(encode(writesCodec, { firstCall: call, commands: [command] }));
      pipe.worker.deliver();
      while (engine.apply()) engine.commit();
      pipe.main.deliver();
    };
    put(0, new Uint8Array(100));
    put(1, new Uint8Array(500_000));
    put(2, new Uint8Array(100));
    const settled = replies.flatMap((reply) => (reply.kind === "settled" ? reply.runs : []));
    expect(settled.map(({ result }) => (result.kind === "ok" ? "ok" : result.code))).to.deep.equal([
      "ok",
      "read_only",
      "ok",
    ]);
    const dots = replies.flatMap((reply) => (reply.kind === "merged" ? reply.merged : []));
    const actors = dots.flatMap(({ result }) => (result.kind === "ok" ? [result.dot.actor] : []));
    expect(actors.at(-1)).to.not.equal(actors[0]);
    expect(data.read(keyNamed("cart").position)).to.not.equal(undefined);
  });

  for (const [age, version, remedy] of [
    ["a newer", SCHEMA_VERSION + 1, "run that release or a later one."],
    ["too old a", OLDEST_SCHEMA_VERSION - 1, "run that release."],
  ] as const)
    it(`rejects a file with ${age} schema and explains the remedy`, () => {
      openDatabase().close();
      const raw = new Sqlite(path);
      raw.pragma(`user_version = ${version}`);
      raw.close();
      for (const role of ["write", "read"] as const) {
        const failure = catchFailure(() => openDatabase(role));
        expect(failure.code).to.equal("schema_newer");
        expect(failure.message)
          .to.include(`schema version ${version}`)
          .and.include(remedy)
          .and.include("its header is corrupt");
      }
    });

  it("rejects a file of another program, and names corruption as a possible cause", () => {
    const raw = new Sqlite(path);
    raw.pragma("journal_mode = WAL");
    raw.exec("CREATE TABLE record (id); PRAGMA application_id = 0x44794b56; PRAGMA user_version = 1;");
    raw.close();
    for (const role of ["write", "read"] as const) {
      const { message } = catchFailure(() => openDatabase(role));
      expect(message)
        .to.include("another program")
        .and.include("its header is corrupt")
        .and.not.include("wipe");
    }
  });

  it("fails to open a missing file for reading", () => {
    expect(catchFailure(() => openDatabase("read")).code).to.equal("not_writable");
  });
});

function toPlainRow(row: StoredRow): StoredRow {
  const { position, record, digest, localActor, hintFor } = row;
  const bytes = (view: Uint8Array): Uint8Array => new Uint8Array(view);
  return {
    position: bytes(position),
    record: bytes(record),
    digest: bytes(digest),
    localActor: bytes(localActor),
    hintFor,
  };
}
