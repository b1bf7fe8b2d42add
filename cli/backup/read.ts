import { createHash } from "node:crypto";
import { Readable } from "node:stream";
import { createGunzip } from "node:zlib";
import { entryOf } from "../../client/entry.ts";
import { parseJson } from "../../client/http.ts";
import { type Line, linesOf } from "../export/import.ts";
import type { BackupCipher } from "./crypto.ts";
import type { BackupFile, Manifest } from "./manifest.ts";
import type { BackupPlace } from "./storage.ts";

/** Reads and verifies the files of a backup. */


interface Wanted {
  /** Undefined if the files are not encrypted. */
  readonly cipher: BackupCipher | undefined;
  /** Percent-encoded bucket names, or undefined for all buckets. */
  readonly buckets: readonly string[] | undefined;
  /** `end` is the offset of the next file in the concatenated stream. */
  readonly onDamaged: (damage: DamagedFile, file: BackupFile, end: number) => void;
  /** Called at the end with the requested buckets that had no keys. */
  readonly onAbsent: (buckets: readonly string[]) => void;
}

/**
 * Streams the lines of all files in a backup as if they were concatenated. Each file is verified before its
 * first line is yielded, and corrupt files are skipped. Holds one compressed file in memory.
 */
export async function* linesOfBackup(
  place: BackupPlace,
  { files }: Manifest,
  { cipher, buckets, onDamaged, onAbsent }: Wanted,
): AsyncGenerator<Line, void, undefined> {
  // Each entry's line starts with its bucket (client/entry.ts).
  const heads = buckets?.map((name) => ({ name, head: Buffer.from(`{"bucket":${JSON.stringify(name)},`) }));
  const absent = new Set(buckets);
  let before = 0;
  for (const file of files) {
    const after = before + file.uncompressedBytes;
    try {
      for await (const { bytes, end } of linesOfFile(place, file, cipher)) {
        const bucket = heads?.find(({ head }) => head.equals(bytes.subarray(0, head.length)));
        if (bucket !== undefined) absent.delete(bucket.name);
        if (bucket !== undefined || heads === undefined) yield { bytes, end: before + end };
      }
    } catch (error) {
      if (!(error instanceof DamagedFile)) throw error;
      onDamaged(error, file, after);
    }
    before = after;
  }
  if (absent.size > 0) onAbsent([...absent]);
}

/** Rejects with CorruptFileError if the file is missing or does not match the manifest. */
export async function* linesOfFile(
  place: BackupPlace,
  file: BackupFile,
  cipher: BackupCipher | undefined,
): AsyncGenerator<Line, void, undefined> {
  const { name } = file;
  const stored = await storedBytes(place, file);
  const bytes = cipher === undefined ? stored : cipher.decrypt(name, stored);
  if (bytes === undefined) throw new DamagedFile(`${name} is not what was encrypted under this name`);
  try {
    yield* linesOf(Readable.from([bytes]).pipe(createGunzip()), { name, start: 0 });
  } catch (error) {
    if (isOfGzip(error)) throw new DamagedFile(`${name} is not packed by gzip`);
    throw error;
  }
}

function isOfGzip(error: unknown): boolean {
  return error instanceof Error && "code" in error && String(error.code).startsWith("Z_");
}

/** Rejects with CorruptFileError, like `readFileLines`. */
async function storedBytes(place: BackupPlace, { name, sha256 }: BackupFile): Promise<Uint8Array> {
  const bytes = await place.read(name);
  if (bytes === undefined) throw new DamagedFile(`${name} is missing`);
  if (createHash("sha256").update(bytes).digest("hex") === sha256) return bytes;
  throw new DamagedFile(`${name} is not as it was written: its SHA-256 differs from the manifest's`);
}

export class DamagedFile extends Error {
  override readonly name = "DamagedFile";
}

/**
 * Checks all files of a backup against the manifest and returns a message for each problem. Rejects if the
 * storage cannot be read.
 *
 * @param cipher if the backup is encrypted and this is undefined, only the checksums are verified
 */
export async function verifyBackup(
  place: BackupPlace,
  { files, encryption }: Manifest,
  { cipher, onFile }: { cipher: BackupCipher | undefined; onFile: (file: BackupFile) => void },
): Promise<string[]> {
  const isReadable = encryption === undefined || cipher !== undefined;
  const faults: string[] = [];
  for (const file of files) {
    try {
      if (!isReadable) await storedBytes(place, file);
      const fault = isReadable ? await faultOfKeys(place, file, cipher) : undefined;
      if (fault !== undefined) faults.push(fault);
    } catch (error) {
      if (!(error instanceof DamagedFile)) throw error;
      faults.push(error.message);
    }
    onFile(file);
  }
  return faults;
}

async function faultOfKeys(
  place: BackupPlace,
  file: BackupFile,
  cipher: BackupCipher | undefined,
): Promise<string | undefined> {
  let keys = 0;
  for await (const { bytes } of linesOfFile(place, file, cipher)) {
    if (entryOf(parseJson(bytes)) === undefined) return `${file.name}: line ${keys + 1} is not a key`;
    keys += 1;
  }
  return keys === file.keys ? undefined : `${file.name} has ${keys} keys instead of ${file.keys}`;
}
