import * as fc from "fast-check";

/**
 * Code point ranges for arbitrary Unicode text, so that characters of one, two, three and four UTF-8 bytes
 * are all common. fast-check's own `binary` unit first builds a table of all code points, which costs a
 * second of CPU time in each test file.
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
