/**
 * Takes the values in any order. If their number is even, the mean of the middle two. NaN if there are no
 * values.
 */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b);
  const half = Math.floor(sorted.length / 2);
  if (sorted.length % 2 === 1) return sorted[half]!;
  return sorted.length === 0 ? Number.NaN : (sorted[half - 1]! + sorted[half]!) / 2;
}

/** The median with the least and the greatest, such as "5.2 (4.0 to 9.1)". */
export function rangeText(values: readonly number[]): string {
  const [middle, least, greatest] = [median(values), Math.min(...values), Math.max(...values)];
  return `${middle.toFixed(1)} (${least.toFixed(1)} to ${greatest.toFixed(1)})`;
}
