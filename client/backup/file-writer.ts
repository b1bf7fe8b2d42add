import type { Entry } from "../entry.ts";
import type { BackupCipher } from "./backup-cipher.ts";
import type { BackupPlace } from "./backup-place.ts";
import type { BackupFile } from "./manifest.ts";
import { PackedEntries } from "./packed-entries.ts";

/** A file is stored when it has grown to this. It may exceed it by one page. */
const FILE_BYTES = 4 * 1024 * 1024;

/** Writes the entries of a backup into files. Each segment of the store fills a file of its own. */
export class FileWriter {
  readonly #place: BackupPlace;
  readonly #folder: string;
  readonly #cipher: BackupCipher | undefined;
  readonly #open = new Map<number, PackedEntries>();
  readonly #files: BackupFile[] = [];
  #begun = 0;
  #keys = 0;

  constructor(place: BackupPlace, { folder, cipher }: { folder: string; cipher: BackupCipher | undefined }) {
    this.#place = place;
    this.#folder = folder;
    this.#cipher = cipher;
  }

  get files(): readonly BackupFile[] {
    return this.#files;
  }

  /** How many were added. */
  get keys(): number {
    return this.#keys;
  }

  /** @param isLast whether the segment has no more. Otherwise its last file may not be written yet */
  async add(
    entries: readonly Entry[],
    { segment, isLast }: { segment: number; isLast: boolean },
  ): Promise<void> {
    const open = this.#open.get(segment) ?? new PackedEntries();
    this.#open.set(segment, open);
    await open.add(entries);
    this.#keys += entries.length;
    if (open.bytes === 0 || (open.bytes < FILE_BYTES && !isLast)) return;
    this.#open.delete(segment);
    await this.#write(open);
  }

  /** Removes what was written. Never rejects: if the place fails, a later backup prunes the rest. */
  async discard(): Promise<void> {
    try {
      for (const { name } of this.#files.splice(0)) await this.#place.remove(name);
    } catch {
      // The caller has a better error to tell.
    }
  }

  async #write(entries: PackedEntries): Promise<void> {
    this.#begun += 1;
    const ending = this.#cipher === undefined ? "jsonl.gz" : "jsonl.gz.encrypted";
    const name = `${this.#folder}${String(this.#begun).padStart(6, "0")}.${ending}`;
    const { bytes, about } = entries.finish((all) => this.#cipher?.encrypt(name, all) ?? all);
    await this.#place.write(name, bytes);
    this.#files.push({ name, ...about });
  }
}
