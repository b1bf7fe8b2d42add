import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import Sqlite from "better-sqlite3";

/** Flips a bit wherever data.db has one of the texts. The node must be stopped. */
export function corruptValues(dataDir: string, texts: readonly string[]): void {
  const file = path.join(dataDir, "data.db");
  const database = new Sqlite(file);
  database.pragma("wal_checkpoint(TRUNCATE)");
  database.close();
  const bytes = readFileSync(file);
  for (const text of texts) while (bytes.includes(text)) bytes[bytes.indexOf(text)]! ^= 1;
  writeFileSync(file, bytes);
}
