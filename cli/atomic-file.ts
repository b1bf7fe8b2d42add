import { randomUUID } from "node:crypto";
import { renameSync, writeFileSync } from "node:fs";
import { link, rm, writeFile } from "node:fs/promises";

/**
 * Small files that appear under their name with all their text or not at all, whenever the writer is ended.
 * There is no fsync, because their content can be made again.
 */
export function writeWhole(path: string, text: string): void {
  const temporary = temporaryOf(path);
  writeFileSync(temporary, text);
  renameSync(temporary, path);
}

/** Creates the file, readable only for its owner. If the file exists, it does nothing and returns false. */
export async function createWhole(path: string, text: string): Promise<boolean> {
  const temporary = temporaryOf(path);
  await writeFile(temporary, text, { mode: 0o600 });
  try {
    // Unlike a rename, a link never replaces a file.
    await link(temporary, path);
    return true;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "EEXIST") return false;
    throw error;
  } finally {
    await rm(temporary, { force: true });
  }
}

function temporaryOf(path: string): string {
  return `${path}.${randomUUID()}.new`;
}
