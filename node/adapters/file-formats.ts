import { closeSync, existsSync, fstatSync, openSync, readFileSync, readSync } from "node:fs";
import { HEADER_VERSION } from "./files.ts";
import { PAGE_BYTES, storageFiles, walPath } from "./sqlite/data-dir.ts";
import { FRAME_HEADER_BYTES, WAL_HEADER_BYTES } from "./sqlite/page-reader.ts";
import {
  APPLICATION_ID,
  OLDEST_SCHEMA_VERSION,
  salvageAdvice,
  salvageRequestPath,
  SCHEMA_VERSION,
} from "./sqlite/schema.ts";

/**
 * Throws if any file of the data directory has a format that is newer than this release's, or too old to migrate.
 * To the code that loads it, such a file looks corrupt, and would be quarantined or overwritten.
 *
 * Invariant: this only reads, and runs before anything else touches the directory, so that the other release
 * finds every byte as it left it. The process must have no connection to the databases, because closing a
 * descriptor drops its locks.
 */
export function rejectUnknownFormats(dataDir: string): void {
  const { data, hints, ring, access, identity, ackLog } = storageFiles(dataDir);
  const databases = [data, hints].filter((path) => !existsSync(salvageRequestPath(path)));
  const formats = [
    { paths: databases, readVersion: readSchemaVersion, supported: SCHEMA_VERSION },
    { paths: [ring, access], readVersion: readHeaderVersion, supported: HEADER_VERSION },
    { paths: [identity, ackLog], readVersion: readFormatField, supported: 1 },
  ];
  for (const { paths, readVersion, supported } of formats)
    for (const path of paths) {
      let version: number;
      try {
        version = readVersion(path);
      } catch {
        // The code that loads the file deals with one that is missing, unreadable or corrupt.
        continue;
      }
      if (databases.includes(path) && version > 0 && version < OLDEST_SCHEMA_VERSION)
        throw new Error(
          `${path} has schema version ${version}, which has another data model than versions ` +
            `${OLDEST_SCHEMA_VERSION} and later. Nothing was changed. To carry the data across, start the version that ` +
            "wrote it, and run its `dynamokv export data.jsonl`. Then start this version on " +
            "an empty directory, and run `dynamokv import data.jsonl`. If no such version wrote the file, its " +
            `header is corrupt: ${salvageAdvice(path)}`,
        );
      if (version > supported)
        throw new Error(
          `${path} has format version ${version}, but this release supports only version ${supported}. ` +
            "If a newer release wrote it, run that release or a later one. Otherwise its header is corrupt: " +
            (databases.includes(path)
              ? salvageAdvice(path)
              : "move the file away, and the node recovers the content from the other members, if there are any."),
        );
    }
}

/** The first line of a ChecksummedFile (files.ts). */
function readHeaderVersion(path: string): number {
  return Number(/^dynamokv-[a-z]+ (\d+)\s/.exec(readFileSync(path, "latin1"))?.[1] ?? 0);
}

/** Version 1 of these JSON files has no `format` field. */
function readFormatField(path: string): number {
  return Number((JSON.parse(readFileSync(path, "utf8")) as { format?: unknown }).format ?? 1);
}

/** See https://sqlite.org/fileformat.html, sections 1.3 and 4.1. */
const [USER_VERSION_OFFSET, APPLICATION_ID_OFFSET] = [60, 68];

/**
 * The highest version in the database's first page, or in the copies of that page in its WAL, where a crash
 * can leave the only one that is current. This does not use SQLite, which creates or rewrites files even for a
 * read-only connection.
 */
export function readSchemaVersion(path: string): number {
  const versionIn = (page: Buffer): number =>
    page.readUInt32BE(APPLICATION_ID_OFFSET) === APPLICATION_ID ? page.readUInt32BE(USER_VERSION_OFFSET) : 0;
  const pageBytes = APPLICATION_ID_OFFSET + 4;
  let version = 0;
  for (const page of readSlices(path, { first: 0, step: Infinity, length: pageBytes }))
    version = versionIn(page);
  const frames = {
    first: WAL_HEADER_BYTES,
    step: FRAME_HEADER_BYTES + PAGE_BYTES,
    length: FRAME_HEADER_BYTES + pageBytes,
  };
  for (const frame of readSlices(walPath(path), frames))
    if (frame.readUInt32BE(0) === 1)
      version = Math.max(version, versionIn(frame.subarray(FRAME_HEADER_BYTES)));
  return version;
}

/** Yields `length` bytes every `step` bytes, or nothing if the file does not exist. */
function* readSlices(
  path: string,
  { first, step, length }: { first: number; step: number; length: number },
): Generator<Buffer> {
  if (!existsSync(path)) return;
  const file = openSync(path, "r");
  try {
    const slice = Buffer.alloc(length);
    const { size } = fstatSync(file);
    for (let position = first; position + length <= size; position += step) {
      readSync(file, slice, { position });
      yield slice;
    }
  } finally {
    closeSync(file);
  }
}
