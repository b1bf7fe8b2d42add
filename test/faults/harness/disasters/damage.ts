import { readFileSync } from "node:fs";
import Sqlite from "better-sqlite3";
import { md5Digester } from "../../../../node/adapters/runtime.ts";
import { PAGE_BYTES, storageFiles } from "../../../../node/adapters/sqlite/data-dir.ts";
import { SqliteDatabase } from "../../../../node/adapters/sqlite/database.ts";
import { checkRow } from "../../../../node/core/storage/rows.ts";
import { flipBit, listPages, zeroBlock } from "../../../support/real/flip-bit.ts";
import type { FaultNode } from "../../../support/real/fault-node.ts";

/** Damages the data.db of a stopped node at the row with a given position. */

export function damageRow(node: FaultNode, position: Uint8Array): void {
  for (const offset of findRecord(node, position)) flipBit(storageFiles(node.dataDir).data, offset);
}

/** This also destroys the other rows on the page. */
export function damagePage(node: FaultNode, position: Uint8Array): void {
  for (const offset of findRecord(node, position))
    zeroBlock(storageFiles(node.dataDir).data, offset - (offset % PAGE_BYTES));
}

/** For each position, whether the stopped node has an intact row there. */
export function areIntact({ dataDir }: FaultNode, positions: readonly Uint8Array[]): boolean[] {
  const database = new SqliteDatabase({
    path: storageFiles(dataDir).data,
    role: "read",
    cacheBytes: 2 ** 20,
  });
  const intact = positions.map(
    (position) => checkRow(database.read(position), md5Digester).state === "valid",
  );
  database.close();
  return intact;
}

/** The offsets of the record's last byte. There can be several, because a page split leaves unused copies. */
function findRecord({ dataDir }: FaultNode, position: Uint8Array): number[] {
  const { data } = storageFiles(dataDir);
  const database = new Sqlite(data);
  const record = database
    .prepare("SELECT record FROM record WHERE position = ?")
    .pluck()
    .get(position) as Buffer;
  // Closing the last connection moves the WAL into the file.
  database.close();
  const bytes = readFileSync(data);
  return listPages(data).flatMap(({ name, type, offset }) => {
    const at = bytes.subarray(offset, offset + PAGE_BYTES).lastIndexOf(record);
    return name === "record" && type === "leaf" && at >= 0 ? offset + at + record.length - 1 : [];
  });
}
