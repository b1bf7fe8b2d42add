import Sqlite from "better-sqlite3";
import { md5Digester } from "../../../node/adapters/runtime.ts";
import { SqliteDatabase } from "../../../node/adapters/sqlite/database.ts";
import { ByteWriter } from "../../../node/core/codec/bytes.ts";
import type { StoredRow } from "../../../node/core/ports/database.ts";
import { positionOf } from "../../../node/core/ring/ring.ts";
import { TreeWriter } from "../../../node/core/storage/merkle/tree.ts";

/** Makes databases of early records in any size. The small ones that the old commits have written are in test/fixtures. */

export const EARLY_BUCKET = "early";
const WRITTEN_MS = 1_790_000_000_000;

/** The row of a key that was overwritten by a plain put, as schema 5 and the first records of schema 6 have it. */
export function earlyRow(name: string, value: Uint8Array, tieBreak = md5Of(name).readUInt32BE()): StoredRow {
  const [bucket, key] = [Buffer.from(EARLY_BUCKET), Buffer.from(name)];
  const dot = new ByteWriter().u32(7).u32(7).varint(0).varint(2).finish();
  const writer = new ByteWriter(128 + value.length).u8(1).bytes(bucket).bytes(key);
  writer.varint(1).raw(dot).varint(0);
  // One sibling of text, with the flags for a request hash, `replacedMs` and a rank.
  writer
    .varint(1)
    .raw(dot)
    .varint(2 + 4 + 256);
  writer.bytes(value).u8(6).varint(WRITTEN_MS).u32(tieBreak).u32(1);
  writer.varint(WRITTEN_MS - 1_000);
  writer.varint(0).varint(WRITTEN_MS).u32(tieBreak).varint(0);
  const record = writer.varint(0).finish();
  const position = positionOf({ bucket, key }, md5Digester);
  return { position, record, digest: md5Digester.md5(record), localActor: new Uint8Array(0), hintFor: [] };
}

function md5Of(text: string): Buffer {
  return Buffer.from(md5Digester.md5(Buffer.from(text)));
}

/** Adds the rows to a closed database, which it creates if necessary, and gives it an earlier schema. */
export function writeEarlyDatabase(path: string, schema: 5 | 6, rows: Iterable<StoredRow>): void {
  const database = new SqliteDatabase({ path, role: "write", cacheBytes: 256 * 1024 * 1024 });
  const tree = path.endsWith("hints.db") ? undefined : new TreeWriter(database);
  let count = 0;
  const commit = (): void => {
    tree?.flush();
    database.commit();
  };
  database.begin();
  tree?.begin();
  for (const row of rows) {
    database.write(row);
    tree?.recordRowChange(row.position, undefined, row.digest);
    if (++count % 100_000 > 0) continue;
    commit();
    database.restartWal(0);
    database.begin();
  }
  commit();
  database.close();
  const connection = new Sqlite(path);
  connection.exec("DROP TABLE bucket_index");
  if (schema === 5) connection.exec("DROP INDEX record_lost; DROP TABLE identity_copy");
  connection.pragma(`user_version = ${schema}`);
  connection.close();
}
