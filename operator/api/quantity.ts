/**
 * Parses Kubernetes quantities such as "10Gi", "1.5G", "500m" and "1e3". The API server validates the unit
 * and may return a quantity in a different form: "1.4Gi" comes back as "1503238553600m".
 */

const BINARY_SUFFIXES = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
const DECIMAL_SUFFIXES: Readonly<Record<string, number>> = {
  n: -9,
  u: -6,
  m: -3,
  k: 3,
  M: 6,
  G: 9,
  T: 12,
  P: 15,
  E: 18,
};
const MAX_EXPONENT = 24;

/**
 * Converts a storage quantity to bytes, rounding up as Kubernetes does. Returns NaN for invalid input, so
 * that every comparison with the result is false. With `decimals` 3, the result is in thousandths, as for CPUs.
 */
export function parseQuantity(quantity: string, decimals = 0): number {
  const match = /^\+?(\d+\.?\d*|\.\d+)(?:[eE]([+-]?\d+)|([numkMGTPE]|[KMGTPE]i))?$/.exec(quantity);
  if (match === null) return NaN;
  const [, mantissa = "", power, unit = ""] = match;
  const [integer = "", fraction = ""] = mantissa.split(".");
  const binary = BINARY_SUFFIXES.indexOf(unit) + 1;
  const exponent = Number(power ?? DECIMAL_SUFFIXES[unit] ?? 0) + decimals - fraction.length;
  if (Math.abs(exponent) > MAX_EXPONENT + fraction.length) return NaN;
  const amount = BigInt(integer + fraction) << BigInt(10 * binary);
  if (exponent >= 0) return Number(amount * 10n ** BigInt(exponent));
  const divisor = 10n ** BigInt(-exponent);
  return Number((amount + divisor - 1n) / divisor);
}

/** Formats bytes for people, with at most one decimal. It rounds down, so that a stated limit can be used. */
export function formatQuantity(bytes: number): string {
  const index = BINARY_SUFFIXES.findLastIndex((_, i) => bytes >= 1024 ** (i + 1));
  return `${Math.floor((10 * bytes) / 1024 ** (index + 1)) / 10}${BINARY_SUFFIXES[index] ?? ""}`;
}
