import { closeSync, existsSync, fdatasyncSync, openSync } from "node:fs";
import { abortAfterFailedSync } from "../sync.ts";
import { storageFiles, walPath } from "./data-dir.ts";

declare const WebAssembly: { Memory: new (size: { initial: number }) => object };

/** `POSIX_FADV_DONTNEED` in WASI's numbering. */
const DONT_NEED = 4;

/**
 * If the last process did not close its databases, syncs their files and drops them from the kernel's page cache. After
 * a failed sync, that cache has pages that the disk lacks, and takes them for clean. SQLite would recover a failed
 * commit from them, and append to a WAL that has a gap on the disk. Writing such pages again does not help: ext4 then
 * reports success, but leaves their blocks marked as unwritten, so that they read as zeros once they are evicted.
 *
 * Call this before anything opens a database. Rejects with a file system error.
 */
export async function dropPagesOfCrash(dataDir: string): Promise<void> {
  const { data, commitLog, hints } = storageFiles(dataDir);
  const wals = [data, hints].map(walPath).filter((path) => existsSync(path));
  if (wals.length === 0) return;
  for (const path of [...wals, data, commitLog, hints].filter((each) => existsSync(each))) {
    const descriptor = openSync(path, "r+");
    try {
      // The kernel drops only clean pages.
      fdatasyncSync(descriptor);
    } catch (error) {
      abortAfterFailedSync(path, error);
    }
    await dropPages(path, descriptor).finally(() => closeSync(descriptor));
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
