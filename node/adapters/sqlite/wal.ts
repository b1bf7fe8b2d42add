import { existsSync } from "node:fs";
import { open } from "node:fs/promises";
import { abortAfterFailedSync } from "../sync.ts";
import { walPath } from "./data-dir.ts";
import { corruptFileError } from "./schema.ts";

const CHUNK_BYTES = 1024 * 1024;

/**
 * Overwrites the WAL that a crash has left with its own bytes, and syncs it. After a failed sync, the page cache has
 * frames that the disk lacks. SQLite would recover them and append to them, and after a power loss, that gap would end
 * the WAL before every later commit. A sync alone would not help, because the pages are marked clean.
 *
 * Call this before the database is opened. Rejects with DatabaseError if a read fails, or with a file system error.
 */
export async function rewriteWal(database: string): Promise<void> {
  const path = walPath(database);
  if (!existsSync(path)) return;
  const wal = await open(path, "r+");
  const buffer = Buffer.allocUnsafe(CHUNK_BYTES);
  try {
    for (let position = 0; ;) {
      const { bytesRead } = await wal.read(buffer, 0, CHUNK_BYTES, position).catch(() => {
        // Like SQLite, this reports a failed read as corruption, and the caller tells them apart (file-check.ts).
        throw corruptFileError(database, "its WAL");
      });
      if (bytesRead === 0) break;
      position += (await wal.write(buffer, 0, bytesRead, position)).bytesWritten;
    }
    await wal.datasync().catch((error: unknown) => abortAfterFailedSync(path, error));
  } finally {
    await wal.close();
  }
}
