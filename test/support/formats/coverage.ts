import { mkdtempSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import Sqlite from "better-sqlite3";
import type * as Codec from "../../../node/core/version/codec.ts";
import { Fields } from "./fields.ts";
import { loadDataDirectory } from "./fixture.ts";

interface Row {
  readonly record: Buffer;
  readonly digest: Buffer;
  readonly hint_for: string;
  readonly item: Buffer | null;
}

/** The histories cannot set these. */
const UNREACHABLE_FIELDS = [
  // Only a later version writes them.
  /unknownFields$/,
  // A write of a document reads its record first, so its clock has no gaps.
  /head\.cells\.dotCloud$/,
  // It rises only after the loss of most members.
  /ballot\.generation$/,
];

function isLossMarker({ record }: Row): boolean {
  return record.indexOf("lost:") === 0;
}

function recordsOf(rows: readonly Row[]): Buffer[] {
  return rows.filter((row) => row.record.length > 0 && !isLossMarker(row)).map(({ record }) => record);
}

/** The encoded records in all databases of a fixture. */
export function readRecords(fixture: string): Buffer[] {
  return recordsOf(readDatabases(fixture).rows);
}

/** Returns the kinds of row, cell and field that the code in `checkout` can store, but that the fixture lacks. */
export async function findGaps(
  fixture: string,
  checkout: string,
  hasLossMarkers: boolean,
): Promise<string[]> {
  const codec = (await import(path.join(checkout, "node/core/version/codec.ts"))) as typeof Codec;
  const { rows, filledTables } = readDatabases(fixture);
  const records = recordsOf(rows).map((record) => codec.decodeRecord(record));
  const fields = new Fields();
  for (const record of records) codec.encodeRecord(fields.watch(record));
  const cells = records.flatMap(({ document }) => document?.cells ?? []);
  const kinds = {
    "a hint with a record": rows.some((row) => row.hint_for !== "" && row.record.length > 0),
    "a hint marker": rows.some((row) => row.hint_for !== "" && row.record.length === 0),
    "a loss marker": !hasLossMarkers || rows.some(isLossMarker),
    "a partial row": rows.some(({ digest }) => digest.indexOf("partial:") === 0),
    "an item": rows.some(({ item }) => item !== null),
    "a register": cells.some(({ kind }) => kind === "register"),
    "a member of a set": cells.some(({ kind }) => kind === "member"),
    "a counter": cells.some(({ kind }) => kind === "counter"),
    ...Object.fromEntries([...filledTables].map(([name, isFilled]) => [`a row of ${name}`, isFilled])),
  };
  return [
    ...Object.entries(kinds).flatMap(([kind, isPresent]) => (isPresent ? [] : [kind])),
    ...fields.unset.filter((field) => !UNREACHABLE_FIELDS.some((pattern) => pattern.test(field))),
  ];
}

function readDatabases(fixture: string): { rows: Row[]; filledTables: Map<string, boolean> } {
  const [rows, filledTables] = [new Array<Row>(), new Map<string, boolean>()];
  const copy = mkdtempSync(path.join(os.tmpdir(), "dynamokv-coverage-"));
  try {
    for (const index of [0, 1, 2]) {
      loadDataDirectory(fixture, index, path.join(copy, String(index)));
      for (const name of ["data.db", "hints.db"]) {
        const database = new Sqlite(path.join(copy, String(index), name));
        rows.push(...database.prepare<[], Row>("SELECT * FROM record").all());
        const tables = database.prepare<[], string>("SELECT name FROM sqlite_schema WHERE type = 'table'");
        for (const table of tables.pluck().all()) {
          const hasRows = database.prepare(`SELECT 1 FROM ${table}`).get() !== undefined;
          filledTables.set(table, hasRows || filledTables.get(table) === true);
        }
        database.close();
      }
    }
  } finally {
    rmSync(copy, { recursive: true });
  }
  return { rows, filledTables };
}
