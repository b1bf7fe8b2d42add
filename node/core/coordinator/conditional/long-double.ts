/**
 * The arithmetic of Redis's INCRBYFLOAT: C's `long double` on x86-64, which has a significand of 64 bits. With a
 * JavaScript number, 0.1 + 0.2 would give 0.30000000000000004 where Redis gives 0.3.
 */

/** The exact value significand × 2^exponent. */
interface Finite {
  readonly significand: bigint;
  readonly exponent: number;
}

/** The sign of an infinity is not kept, because no sum with one is stored. */
export type LongDouble = Finite | "infinite";

/** Redis parses only shorter texts. */
export const MAX_FLOAT_LENGTH = 5 * 1024;

const PRECISION = 64;
/** The exponent of the smallest subnormal number. */
const MIN_EXPONENT = -16_445;
/** Every finite number is below 2 to this power. */
const OVERFLOW_EXPONENT = 16_384;
/** Beyond this, no text that is short enough has a value in range, in base 2 or 10. It bounds the work. */
const MAX_WRITTEN_EXPONENT = { 2: 40_000, 10: 10_100 };
const FRACTION_DIGITS = 17;
const ZERO: Finite = { significand: 0n, exponent: 0 };

const DECIMAL = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i;
const HEXADECIMAL = /^([+-]?)0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?(?:p([+-]?\d+))?$/i;

/** Like `strtold`. Returns undefined for NaN, surrounding spaces, and a number that overflows or underflows to 0. */
export function parseLongDouble(text: string): LongDouble | undefined {
  if (text.length >= MAX_FLOAT_LENGTH) return undefined;
  if (/^[+-]?inf(?:inity)?$/i.test(text)) return "infinite";
  const decimal = DECIMAL.exec(text);
  const match = decimal ?? HEXADECIMAL.exec(text);
  if (match === null) return undefined;
  const [, sign, whole, fraction = "", power = "0"] = match;
  const magnitude = BigInt(`${decimal ? "" : "0x"}${whole}${fraction}`);
  if (magnitude === 0n) return ZERO;
  const exponent = Number(power) - fraction.length * (decimal ? 1 : 4);
  if (Math.abs(exponent) > MAX_WRITTEN_EXPONENT[decimal ? 10 : 2]) return undefined;
  const digits = sign === "-" ? -magnitude : magnitude;
  const number = round(decimal ? fromDecimal(digits, exponent) : { significand: digits, exponent });
  return number === "infinite" || number.significand === 0n ? undefined : number;
}

/** Returns the sum with 17 decimal places, less trailing zeros, or undefined if it is not finite. */
export function formatSum(a: LongDouble, b: LongDouble): string | undefined {
  if (a === "infinite" || b === "infinite") return undefined;
  const exponent = Math.min(a.exponent, b.exponent);
  const align = (term: Finite): bigint => term.significand << BigInt(term.exponent - exponent);
  const sum = round({ significand: align(a) + align(b), exponent });
  if (sum === "infinite") return undefined;
  const scaled = shiftRight(sum.significand * 10n ** BigInt(FRACTION_DIGITS), -sum.exponent);
  const digits = String(abs(scaled)).padStart(FRACTION_DIGITS + 1, "0");
  const fraction = digits.slice(-FRACTION_DIGITS).replace(/0+$/, "");
  return `${scaled < 0n ? "-" : ""}${digits.slice(0, -FRACTION_DIGITS)}${fraction && `.${fraction}`}`;
}

/** Returns digits × 10^exponent, or a number so close to it that both round alike. */
function fromDecimal(digits: bigint, exponent: number): Finite {
  const power = 5n ** BigInt(Math.abs(exponent));
  if (exponent >= 0) return { significand: digits * power, exponent };
  const extraBits = bitLength(power) + PRECISION + 2;
  const dividend = digits << BigInt(extraBits);
  // The last bit records a remainder, which decides what would otherwise look like a tie.
  const remainder = dividend % power === 0n ? 0n : digits < 0n ? -1n : 1n;
  return { significand: 2n * (dividend / power) + remainder, exponent: exponent - extraBits - 1 };
}

function round({ significand, exponent }: Finite): LongDouble {
  const excessBits = Math.max(0, bitLength(significand) - PRECISION, MIN_EXPONENT - exponent);
  const rounded = { significand: shiftRight(significand, excessBits), exponent: exponent + excessBits };
  return bitLength(rounded.significand) + rounded.exponent > OVERFLOW_EXPONENT ? "infinite" : rounded;
}

/** Divides by 2^bits, and rounds to the nearest integer, or to the even one in a tie. */
function shiftRight(number: bigint, bits: number): bigint {
  const shift = BigInt(bits);
  if (bits <= 0) return number << -shift;
  const floor = number >> shift;
  const [rest, half] = [number - (floor << shift), 1n << (shift - 1n)];
  return rest > half || (rest === half && (floor & 1n) === 1n) ? floor + 1n : floor;
}

function bitLength(number: bigint): number {
  const hex = abs(number).toString(16);
  return 4 * (hex.length - 1) + 32 - Math.clz32(Number.parseInt(hex[0]!, 16));
}

function abs(number: bigint): bigint {
  return number < 0n ? -number : number;
}
