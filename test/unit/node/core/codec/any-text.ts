import fc from "fast-check";

/**
 * Texts of all scripts, with as many characters of one byte as of two, three and four. Fast-check's own unit
 * `binary` first makes a table of all code points, which takes a second of processor time in each test file.
 */
const RANGES = [
  [0, 0x7f],
  [0x80, 0x7ff],
  [0x800, 0xd7ff],
  [0xe000, 0xffff],
  [0x1_0000, 0x10_ffff],
] as const;

const character = fc
  .oneof(...RANGES.map(([min, max]) => fc.integer({ min, max })))
  .map((codePoint) => String.fromCodePoint(codePoint));

export function anyText(maxLength: number): fc.Arbitrary<string> {
  return fc.string({ unit: character, maxLength });
}
