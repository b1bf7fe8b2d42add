import { existsSync } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { getSystemErrorMessage } from "node:util";
import koffi from "koffi";
import type { Log } from "../../../common/log.ts";
import { abortAfterFailedSync } from "../sync.ts";
import { storageFiles, StorageLock, walPath } from "./data-dir.ts";

/**
 * Returns an error number, or 0. Node.js itself reaches this function only through WASI or `node:ffi`, which need
 * gigabytes of address space or executable memory. It is bound at every start, so that a restart needs nothing that the
 * first start did not. macOS lacks it.
 */
const fadvise: (descriptor: number, position: number, bytes: number, advice: number) => number =
  process.platform === "linux"
    ? koffi.load(null).func("int posix_fadvise(int, int64_t, int64_t, int)")
    : () => 0;

/** `POSIX_FADV_DONTNEED` on x86-64 and arm64. */
const DONT_NEED = 4;
/** A multiple of the usual size of the kernel's largest folios, which it drops only whole. */
const CHUNK_BYTES = 4 * 1024 * 1024;

/**
 * Syncs the files that the last process may have failed to sync, and drops them from the kernel's page cache. After a
 * failed sync, that cache has pages that the disk lacks, and takes them for clean. SQLite would recover a failed commit
 * from them, and append to a WAL that has a gap on the disk. Overwriting them in the cache is not enough: ext4 may
 * report success, but leave their blocks marked as unwritten, so that they read as zeros once they are evicted.
 *
 * A database without a WAL keeps its cached pages, because SQLite deletes a WAL only after it has synced the database.
 *
 * Call this before anything opens a database. Rejects with DatabaseError if the directory is in use, or with a file
 * system error.
 */
export async function dropSuspectPages(dataDir: string, log: Log): Promise<void> {
  const files = storageFiles(dataDir);
  const unclosed = [files.data, files.hints].filter((path) => existsSync(walPath(path)));
  const logs = unclosed.map(walPath);
  const suspects = [...logs, ...unclosed].filter((path) => existsSync(path));
  if (suspects.length === 0) return;
  const lock = new StorageLock(files.lock);
  try {
    for (const path of suspects) {
      await using file = await open(path, "r+");
      // The kernel drops only clean pages.
      await file.datasync().catch((error: unknown) => abortAfterFailedSync(path, error));
      // A database needs no such repair, because the next checkpoint overwrites its lost pages.
      if (logs.includes(path)) await rewriteUnreadablePages(path, file, log);
      dropPages(path, file.fd);
    }
  } finally {
    lock.release();
  }
}

/**
 * Writes again what can be read from the cache, but not from the disk. On Linux 7.3, ext4 fails every read of a page
 * that a failed sync has lost, until it is overwritten or the volume is mounted again. Only the cache can tell such a
 * page from one with acknowledged writes on a disk that is briefly unavailable, so recovery must not just skip it.
 */
async function rewriteUnreadablePages(path: string, file: FileHandle, log: Log): Promise<void> {
  const { size } = await file.stat();
  for (let position = 0; position < size; position += CHUNK_BYTES) {
    const cached = await readUntilError(file, position);
    dropPages(path, file.fd, position, CHUNK_BYTES);
    const storedBytes = (await readUntilError(file, position)).length;
    if (storedBytes >= cached.length) continue;
    const offset = position + storedBytes;
    log({
      level: "warn",
      event: "pages_unreadable",
      message: `the disk cannot read ${path} at byte ${offset}, so the node writes that part again from the page cache`,
      action: "check the kernel log, and the free space of the storage behind the volume",
    });
    await file.write(cached.subarray(storedBytes), { position: offset });
    await file.datasync().catch((error: unknown) => abortAfterFailedSync(path, error));
  }
}

/** Returns a chunk up to its first unreadable page. Recovery reports that page if it needs it. */
async function readUntilError(file: FileHandle, position: number): Promise<Buffer> {
  try {
    const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(CHUNK_BYTES), { position });
    return buffer.subarray(0, bytesRead);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EIO") return Buffer.alloc(0);
    throw error;
  }
}

/** @param bytes 0 means the rest of the file */
function dropPages(path: string, descriptor: number, position = 0, bytes = 0): void {
  const errno = fadvise(descriptor, position, bytes, DONT_NEED);
  if (errno !== 0)
    throw new Error(`cannot drop ${path} from the page cache: ${getSystemErrorMessage(-errno)}`);
}
