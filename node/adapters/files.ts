import { createHash } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { open, rename, rm, writeFile } from "node:fs/promises";
import { dirname } from "node:path";
import type { AccessStore, AcknowledgementStore, RingStore } from "../core/ports/runtime.ts";

/**
 * A file that is replaced whole: a first line with checksum and length, then its bytes.
 * A save writes a temporary file, fsyncs it and renames it over the old one. Then it fsyncs the folder,
 * because a power loss could undo the rename. So a reader finds the old bytes or the new ones, never both.
 */
class CheckedFile {
  readonly #path: string;
  readonly #kind: string;
  #lastSave: Promise<unknown> = Promise.resolve();

  /** `path` is in an existing folder. `kind` stands in the first line, such as "ring". */
  constructor(path: string, kind: string) {
    this.#path = path;
    this.#kind = kind;
  }

  /** Throws FileDamaged, or the file system's error. */
  load(): Uint8Array {
    const file = readFileSync(this.#path);
    const header = HEADER.exec(file.toString("latin1", 0, MAX_HEADER_BYTES));
    if (header?.[1] !== this.#kind)
      throw new FileDamaged(`its first line does not begin with dynamokv-${this.#kind}`);
    const bytes = file.subarray(header[0].length);
    if (bytes.length !== Number(header[3])) {
      throw new FileDamaged(`it has ${bytes.length} of ${header[3]} bytes`);
    }
    if (sha256(bytes) !== header[2]) throw new FileDamaged("its checksum does not match its content");
    return new Uint8Array(bytes);
  }

  /**
   * First writes `<path>.new` beside the file. Saves run one after the other, in the order of the calls.
   * Rejects with the file system's error.
   */
  save(bytes: Uint8Array): Promise<void> {
    const saved = this.#lastSave.then(() => this.#replace(bytes));
    this.#lastSave = saved.catch(() => undefined);
    return saved;
  }

  async #replace(bytes: Uint8Array): Promise<void> {
    const temporary = `${this.#path}.new`;
    const header = `dynamokv-${this.#kind} 1 sha256=${sha256(bytes)} bytes=${bytes.length}\n`;
    try {
      await writeDurably(temporary, Buffer.concat([Buffer.from(header, "latin1"), bytes]));
      await rename(temporary, this.#path);
    } catch (error) {
      await rm(temporary, { force: true });
      throw error;
    }
    await syncDirectory(dirname(this.#path));
  }
}

/** The message says what is wrong, and names no file. */
class FileDamaged extends Error {
  constructor(problem: string) {
    super(problem);
    this.name = "FileDamaged";
  }
}

const HEADER = /^dynamokv-([a-z]+) 1 sha256=([0-9a-f]{64}) bytes=(\d{1,10})\n/;
const MAX_HEADER_BYTES = 128;

async function writeDurably(path: string, bytes: Uint8Array): Promise<void> {
  const file = await open(path, "w", 0o600);
  try {
    await file.writeFile(bytes);
    await file.sync();
  } finally {
    await file.close();
  }
}

async function syncDirectory(path: string): Promise<void> {
  const folder = await open(path, "r");
  try {
    await folder.sync();
  } finally {
    await folder.close();
  }
}

function sha256(bytes: Uint8Array): string {
  return createHash("sha256").update(bytes).digest("hex");
}

/** Keeps the access document in a file of its own. The file appears with the first document. */
export class FileAccessStore implements AccessStore {
  readonly #path: string;
  readonly #file: CheckedFile;

  /** `path` is in an existing folder. */
  constructor(path: string) {
    this.#path = path;
    this.#file = new CheckedFile(path, "access");
  }

  /** Throws an error for people if the file is damaged or cannot be read. */
  load(): Uint8Array | undefined {
    if (!existsSync(this.#path)) return undefined;
    try {
      return this.#file.load();
    } catch (error) {
      throw new Error(`${this.#path}: ${(error as Error).message}`, { cause: error });
    }
  }

  /** See CheckedFile. */
  save(bytes: Uint8Array): Promise<void> {
    return this.#file.save(bytes);
  }
}

/**
 * Keeps ack-log.json in the data directory. It writes a new file and renames it, so a reader never
 * sees half a file. It does not fsync, because an older file does no harm.
 */
export class FileAcknowledgementStore implements AcknowledgementStore {
  readonly #path: string;

  /** `path` is in an existing folder. A save first writes `<path>.new` beside it. */
  constructor(path: string) {
    this.#path = path;
  }

  /** Undefined also if the file cannot be read: the node can start without it. */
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

/** A damaged file is refused, because a node must not forget what it promised. */
export class RingFileDamaged extends Error {
  constructor(path: string, problem: string) {
    super(
      `${path} is damaged: ${problem}. It has this node's ring and votes. Remove it, and the node gets the ring ` +
        `from the other nodes.`,
    );
    this.name = "RingFileDamaged";
  }
}

/** Keeps the ring document in a file of its own. */
export class FileRingStore implements RingStore {
  readonly #path: string;
  readonly #file: CheckedFile;

  private constructor(path: string) {
    this.#path = path;
    this.#file = new CheckedFile(path, "ring");
  }

  /**
   * If there is no file, saves the bytes of `create` in a new one. `path` is in an existing folder. Rejects
   * with the file system's error.
   */
  static async open(path: string, create: () => Uint8Array): Promise<FileRingStore> {
    const store = new FileRingStore(path);
    if (!existsSync(path)) await store.save(create());
    return store;
  }

  /** Throws RingFileDamaged, or the file system's error. */
  load(): Uint8Array {
    try {
      return this.#file.load();
    } catch (error) {
      if (error instanceof FileDamaged) throw new RingFileDamaged(this.#path, error.message);
      throw error;
    }
  }

  /** See CheckedFile. */
  save(bytes: Uint8Array): Promise<void> {
    return this.#file.save(bytes);
  }
}
