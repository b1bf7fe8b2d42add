import { randomBytes } from "node:crypto";
import { mkdirSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import Sqlite from "better-sqlite3";
import type { StoredRow } from "../../node/core/ports/database.ts";
import { startMigration } from "../../node/migrations/start-migration.ts";
import { earlyRow, writeEarlyDatabase } from "../../test/support/real/early-database.ts";
import { BENCH_DIRECTORY } from "../system.ts";

const HELP = `Times the migration of one data.db, and prints a line of JSON for each size.

  node bench/scale/migration.ts [--keys 100000,1000000] [--value-bytes 100]

"rewriteSeconds" is for schema 5 with every row to convert, and "checkSeconds" for schema 6 with none.
`;

const { values } = parseArgs({
  options: {
    keys: { type: "string", default: "100000,1000000" },
    "value-bytes": { type: "string", default: "100" },
    help: { type: "boolean", default: false },
  },
});
const directory = join(BENCH_DIRECTORY, "migration");
const path = join(directory, "data.db");

function* rows(keys: number, valueBytes: number): Generator<StoredRow> {
  for (let i = 0; i < keys; i++) yield earlyRow(`key-${i}`, randomBytes(valueBytes));
}

async function timeMigration(): Promise<number> {
  const startMs = performance.now();
  await startMigration(directory, "data", ({ message }) => console.error(message)).done;
  return Math.round((performance.now() - startMs) / 100) / 10;
}

async function measure(keys: number, valueBytes: number): Promise<object> {
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  console.error(`writing ${keys} keys`);
  writeEarlyDatabase(path, 5, rows(keys, valueBytes));
  const bytesBefore = statSync(path).size;
  const rewriteSeconds = await timeMigration();
  const connection = new Sqlite(path);
  connection.pragma("user_version = 6");
  connection.close();
  const checkSeconds = await timeMigration();
  const bytesAfter = statSync(path).size;
  rmSync(directory, { recursive: true });
  return { keys, valueBytes, rewriteSeconds, checkSeconds, bytesBefore, bytesAfter };
}

if (values.help) process.stdout.write(HELP);
else
  for (const keys of values.keys.split(","))
    console.log(JSON.stringify(await measure(Number(keys), Number(values["value-bytes"]))));
