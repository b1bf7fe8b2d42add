import { closeSync, constants, fdatasyncSync, openSync, readFileSync, writeSync } from "node:fs";
import { DatabaseError, type LogFile } from "../../core/ports/database.ts";
import { abortAfterFailedSync } from "../sync.ts";
import { REMEDIES } from "./schema.ts";

/**
 * The file of the commit log. It never shrinks, so a sync rarely has to write the file system's metadata. Methods throw
 * DatabaseError, but a failed sync ends the process.
 */
export class DiskLogFile implements LogFile {
  readonly #path: string;
  readonly #descriptor: number;

  /** Creates the file if it is missing. The caller must sync its directory before the first write. */
  constructor(path: string) {
    this.#path = path;
    this.#descriptor = this.#run(() => openSync(path, constants.O_RDWR | constants.O_CREAT, 0o644));
  }

  read(): Uint8Array {
    return this.#run(() => readFileSync(this.#path));
  }

  writeAndSync(offset: number, bytes: Uint8Array): void {
    for (let done = 0; done < bytes.length;)
      done += this.#run(() => writeSync(this.#descriptor, bytes, done, bytes.length - done, offset + done));
    try {
      fdatasyncSync(this.#descriptor);
    } catch (error) {
      abortAfterFailedSync(this.#path, error);
    }
  }

  close(): void {
    closeSync(this.#descriptor);
  }

  #run<T>(call: () => T): T {
    try {
      return call();
    } catch (error) {
      const { code: errno = "", message } = error as NodeJS.ErrnoException;
      const code = ERROR_CODES[errno] ?? "io_error";
      throw new DatabaseError(code, `${this.#path}: ${message}. ${REMEDIES[code]}`);
    }
  }
}

const ERROR_CODES: Readonly<Record<string, "disk_full" | "not_writable">> = {
  ENOSPC: "disk_full",
  EDQUOT: "disk_full",
  EACCES: "not_writable",
  EPERM: "not_writable",
  EROFS: "not_writable",
};
