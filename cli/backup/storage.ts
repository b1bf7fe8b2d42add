import { randomUUID } from "node:crypto";
import { mkdir, open, readdir, readFile, rename, rm, rmdir } from "node:fs/promises";
import path from "node:path";

/** Where backups are stored. File names contain slashes, as in `manifests/carts/1.json`. */
export interface BackupPlace {
  /** Resolves once the file is durable. The write is atomic: readers see the complete file or none. */
  write(name: string, bytes: Uint8Array): Promise<void>;
  /** Returns undefined if the file does not exist. */
  read(name: string): Promise<Uint8Array | undefined>;
  /** Returns the sorted names under `directory`, which must end with a slash. */
  list(folder: string): Promise<string[]>;
  /** Removing a missing file is not an error. */
  remove(name: string): Promise<void>;
  close(): void;
}

/** Backup storage in a directory, such as a mounted volume. The directory is created if needed. */
export class DirectoryPlace implements BackupPlace {
  readonly #root: string;

  constructor(root: string) {
    this.#root = root;
  }

  async write(name: string, bytes: Uint8Array): Promise<void> {
    const target = path.join(this.#root, name);
    const folder = path.dirname(target);
    const temporary = `${target}.${randomUUID()}.new`;
    // The values may be sensitive.
    await mkdir(folder, { recursive: true, mode: 0o700 });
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
    await syncDirectory(folder);
  }

  read(name: string): Promise<Uint8Array | undefined> {
    return unlessMissing(readFile(path.join(this.#root, name)));
  }

  async list(folder: string): Promise<string[]> {
    const found = await unlessMissing(
      readdir(path.join(this.#root, folder), { recursive: true, withFileTypes: true }),
    );
    const files = (found ?? []).filter((entry) => entry.isFile());
    return files.map((file) => path.relative(this.#root, path.join(file.parentPath, file.name))).sort();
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
async function syncDirectory(folder: string): Promise<void> {
  const handle = await open(folder, "r");
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

async function unlessMissing<T>(found: Promise<T>): Promise<T | undefined> {
  try {
    return await found;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return undefined;
    throw error;
  }
}
