import { createHash } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { open, rename, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import type { AclStore, AckLogStore, RingStore } from "../core/ports/runtime.ts";
import { abortAfterFailedSync, syncDirectoryAsync } from "./sync.ts";

/** File-backed stores for the ring state, the ACL and the ack log. */

/**
 * A checksummed file that is replaced atomically. A header line with the checksum and length precedes the
 * content.
 *
 * A save writes and fsyncs a temporary file, renames it over the old one, and then fsyncs the directory,
 * because a power loss could otherwise undo the rename. A reader therefore sees either the old or the new
 * content.
 */
class ChecksummedFile {
  readonly #path: string;
  readonly #kind: string;
  #lastSave: Promise<unknown> = Promise.resolve();

  /** The directory of `path` must exist. `kind`, such as "ring", is written to the header. */
  constructor(path: string, kind: string) {
    this.#path = path;
    this.#kind = kind;
  }

  /** Throws CorruptFileError or a file system error. */
  load(): Uint8Array {
    const file = readFileSync(this.#path);
    const header = HEADER.exec(file.toString("latin1", 0, MAX_HEADER_BYTES));
    if (header?.[1] !== this.#kind)
      throw new CorruptFileError(`header does not start with dynamokv-${this.#kind}`);
    const bytes = file.subarray(header[0].length);
    if (bytes.length !== Number(header[3])) {
      throw new CorruptFileError(`expected ${header[3]} bytes but found ${bytes.length}`);
    }
    if (sha256(bytes) !== header[2]) throw new CorruptFileError("checksum mismatch");
    return new Uint8Array(bytes);
  }

  /**
   * Replaces the content via `<path>.new`. Saves run serially, in call order. Rejects with a file system
   * error.
   */
  save(bytes: Uint8Array): Promise<void> {
    const saved = this.#lastSave.then(() => this.#replace(bytes));
    this.#lastSave = saved.catch(() => undefined);
    return saved;
  }

  async #replace(bytes: Uint8Array): Promise<void> {
    const temporary = `${this.#path}.new`;
    const header = `dynamokv-${this.#kind} ${HEADER_VERSION} sha256=${sha256(bytes)} bytes=${bytes.length}\n`;
    try {
      await writeDurably(temporary, Buffer.concat([Buffer.from(header, "latin1"), bytes]));
      await rename(temporary, this.#path);
    } catch (error) {
      await rm(temporary, { force: true });
      throw error;
    }
    await syncDirectoryAsync(dirname(this.#path));
  }
}

/** The message describes the corruption but does not name the file. */
class CorruptFileError extends Error {
  constructor(problem: string) {
    super(problem);
    this.name = "CorruptFileError";
  }
}

/** The format of the header and the content. An older release refuses a higher one (file-formats.ts). */
export const HEADER_VERSION = 1;
const HEADER = new RegExp(`^dynamokv-([a-z]+) ${HEADER_VERSION} sha256=([0-9a-f]{64}) bytes=(\\d{1,10})\\n`);
const MAX_HEADER_BYTES = 128;

async function writeDurably(path: string, bytes: Uint8Array): Promise<void> {
  const file = await open(path, "w", 0o600);
  try {
    await file.writeFile(bytes);
    await file.sync().catch((error: unknown) => abortAfterFailedSync(path, error));
  } finally {
    await file.close();
  }
}

function sha256(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/**
 * Stores the ACL in a file, which is created on the first save. An empty marker file next to it distinguishes
 * a lost ACL from one that never existed, because a node without an ACL may be open to anonymous clients.
 */
export class FileAccessStore implements AclStore {
  readonly #path: string;
  readonly #markerPath: string;
  readonly #file: ChecksummedFile;

  /** The directory of `path` must exist. */
  constructor(path: string) {
    this.#path = path;
    this.#markerPath = join(dirname(path), "access.expected");
    this.#file = new ChecksummedFile(path, "access");
  }

  /** Throws an error that names the file if it is corrupt, unreadable or lost. */
  load(): Uint8Array | undefined {
    try {
      if (exists(this.#path)) return this.#file.load();
      if (exists(this.#markerPath)) throw new Error("the file is missing");
      return undefined;
    } catch (error) {
      throw new Error(`${this.#path}: ${(error as Error).message}`, { cause: error });
    }
  }

  /** The marker follows the file, so that a failed first save does not look like a loss. */
  async save(bytes: Uint8Array): Promise<void> {
    await this.#file.save(bytes);
    if (exists(this.#markerPath)) return;
    await writeDurably(this.#markerPath, new Uint8Array(0));
    await syncDirectoryAsync(dirname(this.#path));
  }
}

/** Unlike `existsSync`, throws if it cannot tell, for example after an I/O error. */
function exists(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false }) !== undefined;
}

/**
 * Stores ack-log.json in the data directory. Writes a temporary file and renames it, so that a reader never
 * sees a partial file. Does not fsync, because falling back to an older version is harmless.
 */
export class FileAcknowledgmentStore implements AckLogStore {
  readonly #path: string;

  /** The directory of `path` must exist. Saves go through `<path>.new`. */
  constructor(path: string) {
    this.#path = path;
  }

  /** Also returns undefined if the file is unreadable, because the node can start without it. */
  load(): Uint8Array | undefined {
    try {
      return new Uint8Array(readFileSync(this.#path));
    } catch {
      return undefined;
    }
  }

  async save(bytes: Uint8Array): Promise<void> {
    const temporary = `${this.#path}.new`;
    try {
      await writeFile(temporary, bytes, { mode: 0o600 });
      await rename(temporary, this.#path);
    } catch (error) {
      await rm(temporary, { force: true });
      throw error;
    }
  }
}

/** A node must not use a corrupt ring file, because it would forget its Paxos promises. */
export class CorruptRingFileError extends Error {
  constructor(path: string, problem: string) {
    super(`${path} is corrupt: ${problem}`);
    this.name = "CorruptRingFileError";
  }
}

export class FileRingStore implements RingStore {
  readonly #path: string;
  readonly #file: ChecksummedFile;

  /** Use `open` unless the file exists. */
  constructor(path: string) {
    this.#path = path;
    this.#file = new ChecksummedFile(path, "ring");
  }

  /**
   * Opens the store, initializing a missing file with the bytes from `create`. The directory of `path` must
   * exist. Rejects with a file system error.
   */
  static async open(path: string, create: () => Uint8Array): Promise<FileRingStore> {
    const store = new FileRingStore(path);
    if (!exists(path)) await store.save(create());
    return store;
  }

  /** Throws CorruptRingFileError or a file system error. */
  load(): Uint8Array {
    try {
      return this.#file.load();
    } catch (error) {
      if (error instanceof CorruptFileError) throw new CorruptRingFileError(this.#path, error.message);
      throw error;
    }
  }

  save(bytes: Uint8Array): Promise<void> {
    return this.#file.save(bytes);
  }
}
