import { randomUUID } from "node:crypto";
import { mkdir, open, readdir, readFile, rename, rm, rmdir } from "node:fs/promises";
import path from "node:path";

/** Where backups are stored. File names contain slashes, as in `manifests/carts/1.json`. */
export interface BackupStorage {
  /** Resolves once the file is durable. The write is atomic: readers see the complete file or none. */
  write(name: string, bytes: Uint8Array): Promise<void>;
  /** Returns undefined if the file does not exist. */
  read(name: string): Promise<Uint8Array | undefined>;
  /** Returns the sorted names under `directory`, which must end with a slash. */
  list(directory: string): Promise<string[]>;
  /** Removing a missing file is not an error. */
  remove(name: string): Promise<void>;
  close(): void;
}

/** Backup storage in a directory, such as a mounted volume. The directory is created if needed. */
export class DirectoryStorage implements BackupStorage {
  readonly #root: string;

  constructor(root: string) {
    this.#root = root;
  }

  async write(name: string, bytes: Uint8Array): Promise<void> {
    const target = path.join(this.#root, name);
    const directory = path.dirname(target);
    const temporary = `${target}.${randomUUID()}.new`;
    // The values may be sensitive.
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const file = await open(temporary, "wx", 0o600);
    try {
      await file.writeFile(bytes);
      await file.sync();
    } catch (error) {
      await rm(temporary, { force: true });
      throw error;
    } finally {
      await file.close();
    }
    await rename(temporary, target);
    await syncDirectory(directory);
  }

  read(name: string): Promise<Uint8Array | undefined> {
    return unlessMissing(readFile(path.join(this.#root, name)));
  }

  /** Skips subdirectories that belong to another user, unless there is nothing else. */
  async list(directory: string): Promise<string[]> {
    const names: string[] = [];
    let denied: Error | undefined;
    const entries = await unlessMissing(readdir(path.join(this.#root, directory), { withFileTypes: true }));
    for (const entry of entries ?? []) {
      const name = directory + entry.name;
      try {
        for (const each of entry.isDirectory() ? await this.list(`${name}/`) : [name]) names.push(each);
      } catch (error) {
        if (!hasCode(error, "EACCES")) throw error;
        denied = error;
      }
    }
    if (denied !== undefined && names.length === 0) throw denied;
    return names.sort();
  }

  async remove(name: string): Promise<void> {
    const target = path.join(this.#root, name);
    await rm(target, { force: true });
    // Fails harmlessly if the directory still has other files.
    await rmdir(path.dirname(target)).catch(() => undefined);
  }

  close(): void {
    // There is nothing to close.
  }
}

/** Makes a rename durable across a power failure. */
async function syncDirectory(directory: string): Promise<void> {
  const handle = await open(directory, "r");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

async function unlessMissing<T>(operation: Promise<T>): Promise<T | undefined> {
  try {
    return await operation;
  } catch (error) {
    if (hasCode(error, "ENOENT")) return undefined;
    throw error;
  }
}

/** Whether this is a system error with one of these codes. */
export function hasCode(error: unknown, ...codes: string[]): error is Error {
  return error instanceof Error && "code" in error && codes.includes(String(error.code));
}
