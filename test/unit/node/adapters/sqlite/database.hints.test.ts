import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import Sqlite from "better-sqlite3";
import { expect } from "chai";
import { md5Digester } from "../../../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../../../node/adapters/sqlite/database.ts";
import { NO_OWNER } from "../../../../../node/core/ports/node-store.ts";
import { repairHintRow } from "../../../../../node/core/storage/writer/hints.ts";
import { encodeRecord } from "../../../../../node/core/version/codec.ts";
import { emptyRecord } from "../../../../../node/core/version/record.ts";
import { keyNamed, OWNER_A, OWNER_B } from "../../../../support/virtual/sample-writes.ts";

const { position, ...key } = keyNamed("ada");
const record = encodeRecord(emptyRecord(key));
const row = {
  position,
  record,
  digest: md5Digester.md5(record),
  localActor: new Uint8Array(0),
  hintFor: [OWNER_A, OWNER_B],
};

/** Flips a bit of an owner's ID in the file: in the row, in the index, or in both. */
describe("SqliteDatabase: corrupt hint owners", () => {
  let directory: string;
  let path: string;
  let database: SqliteDatabase;

  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), "dynamokv-owners-"));
    path = join(directory, "hints.db");
    database = open();
    database.begin();
    database.write(row);
    database.commit();
  });
  afterEach(() => {
    database.close();
    rmSync(directory, { recursive: true });
  });

  function open(): SqliteDatabase {
    return new SqliteDatabase({ path, role: "write", cacheBytes: 1 << 20 });
  }

  /** @param which which of the occurrences of the owners to corrupt, in file order */
  function corrupt(...which: readonly number[]): void {
    database.close();
    const bytes = readFileSync(path);
    const offsets: number[] = [];
    for (let at = bytes.indexOf(OWNER_A); at >= 0; at = bytes.indexOf(OWNER_A, at + 1)) offsets.push(at);
    expect(offsets, "in the row, in the index and in the counts").to.have.length(3);
    const file = openSync(path, "r+");
    for (const each of which) writeSync(file, Uint8Array.of(bytes[offsets[each]!]! ^ 1), 0, 1, offsets[each]);
    closeSync(file);
    database = open();
  }

  function repair(owner: typeof OWNER_A): boolean {
    database.begin();
    const found = database.read(position)!;
    const { after, isLost } = repairHintRow(found, undefined, { position, owner }, md5Digester);
    database.remove(position);
    if (after !== undefined) database.write(after);
    database.commit();
    return isLost;
  }

  function passesIntegrityCheck(): boolean {
    const raw = new Sqlite(path, { readonly: true });
    const result = raw.pragma("integrity_check", { simple: true });
    raw.close();
    return result === "ok";
  }

  it("finds and deletes the hint when the row and the index are corrupted alike", () => {
    corrupt(0, 1);
    expect(database.hintPositions(OWNER_A, undefined, 9)).to.deep.equal([]);
    expect(database.hintPositions(NO_OWNER, undefined, 9)).to.have.length(1);
    expect(database.countHints().hintsByOwner.size).to.equal(0);
    expect(repair(NO_OWNER)).to.equal(true);
    expect([database.count(), passesIntegrityCheck()]).to.deep.equal([0, true]);
  });

  for (const which of [0, 1]) {
    it(`repairs the hint if the index is corrupt and deletes it if the row is: occurrence ${which}`, () => {
      corrupt(which);
      const unreadable = database.hintPositions(NO_OWNER, undefined, 9).length;
      const isIndex = unreadable === 1;
      expect(repair(isIndex ? NO_OWNER : OWNER_A)).to.equal(!isIndex);
      expect([database.count(), passesIntegrityCheck()]).to.deep.equal([isIndex ? 1 : 0, true]);
      const found = database.hintPositions(OWNER_A, undefined, 9);
      expect(found).to.have.length(isIndex ? 1 : 0);
    });
  }

  for (const which of [0, 1]) {
    it(`can still overwrite the row when occurrence ${which} of the owners is corrupt`, () => {
      corrupt(which);
      database.begin();
      database.write({ ...row, hintFor: [OWNER_B] });
      database.commit();
      expect(database.read(position)?.hintFor).to.deep.equal([OWNER_B]);
      expect(database.hintPositions(OWNER_B, undefined, 10)).to.have.length(1);
      expect(database.hintPositions(NO_OWNER, undefined, 10)).to.deep.equal([]);
    });
  }
});
