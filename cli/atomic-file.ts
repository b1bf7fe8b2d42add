import { randomUUID } from "node:crypto";
import { renameSync, writeFileSync } from "node:fs";
import { link, rm, writeFile } from "node:fs/promises";

/**
 * Atomic writes of small files: even if the writer is killed, the file is either complete or absent. There is
 * no fsync, because the content can be regenerated.
 */

export function writeAtomic(path: string, text: string): void {
  const temporary = temporaryPath(path);
  writeFileSync(temporary, text);
  renameSync(temporary, path);
}

/** Creates the file, readable only by its owner. Returns false and does nothing if it already exists. */
export async function createAtomic(path: string, text: string): Promise<boolean> {
  const temporary = temporaryPath(path);
  await writeFile(temporary, text, { mode: 0o600 });
  try {
    // Unlike rename, link never overwrites an existing file.
    await link(temporary, path);
    return true;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EEXIST") return false;
    throw error;
  } finally {
    await rm(temporary, { force: true });
  }
}

function temporaryPath(path: string): string {
  return `${path}.${randomUUID()}.new`;
}
