import { createHash } from "node:crypto";
import { Readable } from "node:stream";
import { createGunzip } from "node:zlib";
import { parseEntry } from "../../client/entry.ts";
import { isObject, parseJson } from "../../client/http.ts";
import type { AccessRules } from "../../common/api/auth.ts";
import { type Line, splitLines } from "../export/lines.ts";
import type { Decrypter } from "./crypto.ts";
import type { BackupFile, Manifest } from "./manifest.ts";
import type { BackupStorage } from "./storage.ts";

/** Reads and verifies the files of a backup. */

/** Rejects with CorruptFileError, before the first line, if the file is missing or does not match the manifest. */
export async function* readFileLines(
  storage: BackupStorage,
  file: BackupFile,
  decrypter: Decrypter | undefined,
): AsyncGenerator<Line, void, undefined> {
  yield* decodeLines(await readVerified(storage, file), file.name, decrypter);
}

/** Decrypts and decompresses the contents of a file. Rejects with CorruptFileError if that fails. */
export async function* decodeLines(
  stored: Uint8Array,
  name: string,
  decrypter: Decrypter | undefined,
): AsyncGenerator<Line, void, undefined> {
  const bytes = decrypter === undefined ? stored : await decrypter(stored, name);
  if (bytes === undefined)
    throw new CorruptFileError(`${name} cannot be decrypted: it was modified or has another key`);
  try {
    yield* splitLines(Readable.from([bytes]).pipe(createGunzip()), { name, start: 0 });
  } catch (error) {
    if (isGzipError(error)) throw new CorruptFileError(`${name} is not valid gzip`);
    throw error;
  }
}

function isGzipError(error: unknown): boolean {
  return error instanceof Error && "code" in error && String(error.code).startsWith("Z_");
}

/** Rejects with CorruptFileError, like `readFileLines`. */
async function readVerified(storage: BackupStorage, { name, sha256 }: BackupFile): Promise<Uint8Array> {
  const bytes = await storage.read(name);
  if (bytes === undefined) throw new CorruptFileError(`${name} is missing`);
  if (createHash("sha256").update(bytes).digest("hex") === sha256) return bytes;
  throw new CorruptFileError(`${name} is corrupt: its SHA-256 does not match the manifest`);
}

/** Returns the backup's users, if it includes them. Rejects with CorruptFileError if they cannot be decoded. */
export async function readAccess(
  { id, access }: Manifest,
  decrypter: Decrypter | undefined,
): Promise<AccessRules | undefined> {
  if (access === undefined) return undefined;
  const stored = Buffer.from(access, "base64");
  const bytes = decrypter === undefined ? stored : await decrypter(stored, "access");
  const rules = parseJson(bytes ?? new Uint8Array());
  // A node validates the rest when the users are restored.
  if (isObject(rules) && isObject(rules["users"])) return rules as unknown as AccessRules;
  throw new CorruptFileError(`the manifest of ${id} is corrupt: cannot decode the users`);
}

export class CorruptFileError extends Error {
  override readonly name = "CorruptFileError";
}

/**
 * Checks all files of a backup against the manifest and returns a message for each problem. Rejects if the
 * storage cannot be read.
 *
 * @param decrypter if the backup is encrypted and this is undefined, only the checksums are verified
 */
export async function verifyBackup(
  storage: BackupStorage,
  { files, encryptedTo }: Manifest,
  { decrypter, onFile }: { decrypter: Decrypter | undefined; onFile: (file: BackupFile) => void },
): Promise<string[]> {
  const isReadable = encryptedTo === undefined || decrypter !== undefined;
  const problems: string[] = [];
  for (const file of files) {
    try {
      if (!isReadable) await readVerified(storage, file);
      const problem = isReadable ? await checkRecords(storage, file, decrypter) : undefined;
      if (problem !== undefined) problems.push(problem);
    } catch (error) {
      if (!(error instanceof CorruptFileError)) throw error;
      problems.push(error.message);
    }
    onFile(file);
  }
  return problems;
}

async function checkRecords(
  storage: BackupStorage,
  file: BackupFile,
  decrypter: Decrypter | undefined,
): Promise<string | undefined> {
  let keys = 0;
  for await (const { bytes } of readFileLines(storage, file, decrypter)) {
    if (parseEntry(parseJson(bytes)) === undefined)
      return `${file.name}: line ${keys + 1} is not a valid record`;
    keys += 1;
  }
  return keys === file.keys ? undefined : `${file.name} has ${keys} keys, expected ${file.keys}`;
}
