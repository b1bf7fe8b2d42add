import { closeSync, openSync, readFileSync, writeSync } from "node:fs";

/** Flips the bits of `mask` in the byte at offset `at`, to simulate disk corruption. */
export function flipBit(path: string, at: number, mask = 1): void {
  const file = openSync(path, "r+");
  writeSync(file, Uint8Array.of(readFileSync(path)[at]! ^ mask), 0, 1, at);
  closeSync(file);
}

/** Returns the offset of `needle` in the file, searching from `from`. Throws if it is not found. */
export function findOffset(path: string, needle: string | Uint8Array, from = 0): number {
  const at = readFileSync(path).indexOf(needle, from);
  if (at < 0) throw new Error(`${path} does not contain ${needle.toString()}`);
  return at;
}
