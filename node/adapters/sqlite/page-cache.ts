import { existsSync } from "node:fs";
import { open } from "node:fs/promises";
import { abortAfterFailedSync } from "../sync.ts";
import { storageFiles, StorageLock, walPath } from "./data-dir.ts";

declare const WebAssembly: { Memory: new (size: { initial: number }) => object };

/** `POSIX_FADV_DONTNEED` in WASI's numbering. */
const DONT_NEED = 4;

/**
 * Syncs the files that the last process may have failed to sync, and drops them from the kernel's page cache. After a
 * failed sync, that cache has pages that the disk lacks, and takes them for clean. SQLite would recover a failed commit
 * from them, and append to a WAL that has a gap on the disk. Writing such pages again does not help: ext4 then reports
 * success, but leaves their blocks marked as unwritten, so that they read as zeros once they are evicted.
 *
 * A database without a WAL keeps its cached pages, because SQLite deletes a WAL only after it has synced the database.
 *
 * Call this before anything opens a database. Rejects with DatabaseError if the directory is in use, or with a file
 * system error.
 */
export async function dropSuspectPages(dataDir: string): Promise<void> {
  const files = storageFiles(dataDir);
  const unclosed = [files.data, files.hints].filter((path) => existsSync(walPath(path)));
  const suspects = [files.commitLog, ...unclosed.map(walPath), ...unclosed].filter((path) =>
    existsSync(path),
  );
  if (suspects.length === 0) return;
  const lock = new StorageLock(files.lock);
  try {
    for (const path of suspects) {
      await using file = await open(path, "r+");
      // The kernel drops only clean pages.
      await file.datasync().catch((error: unknown) => abortAfterFailedSync(path, error));
      await dropPages(path, file.fd);
    }
  } finally {
    lock.release();
  }
}

/** Node.js has `posix_fadvise` only as a function of WASI, which works without a WebAssembly program. */
async function dropPages(path: string, descriptor: number): Promise<void> {
  const { WASI } = await import("node:wasi");
  const wasi = new WASI({ version: "preview1", stdin: descriptor });
  wasi.initialize({ exports: { memory: new WebAssembly.Memory({ initial: 0 }) } });
  const advise = wasi.wasiImport["fd_advise"] as (
    fd: number,
    from: bigint,
    bytes: bigint,
    advice: number,
  ) => number;
  // A length of 0 means the rest of the file.
  const errno = advise(0, 0n, 0n, DONT_NEED);
  if (errno !== 0) throw new Error(`cannot drop ${path} from the page cache: WASI error ${errno}`);
}
