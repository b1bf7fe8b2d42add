import { InvalidArgumentError } from "commander";

const SECONDS: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3_600, d: 86_400 };

/** Like `parseSeconds`, but "never" gives 0, as `ttl_s` does. */
export function parseLife(text: string): number {
  return text === "never" ? 0 : parseSeconds(text);
}

/** The shortest text that `parseSeconds` reads as this number, from 1 on. */
export function exactDuration(seconds: number): string {
  const [unit, size] = Object.entries(SECONDS).findLast(([, each]) => seconds % each === 0)!;
  return `${seconds / size}${unit}`;
}

/** "90s", "30m", "12h" or "7d" in seconds. Otherwise it throws an error that commander prints. */
export function parseSeconds(text: string): number {
  const [, count, unit] = /^([1-9]\d{0,8})([smhd])$/.exec(text) ?? [];
  if (count !== undefined && unit !== undefined) return Number(count) * SECONDS[unit]!;
  throw new InvalidArgumentError("Expected a duration such as 90s, 30m, 12h or 7d.");
}
