/**
 * ISO 8601 with milliseconds. Formatting a date costs as much as the rest of the head. So the texts of some
 * days are kept, and the time of day is computed. If a Date cannot hold the time (a writer's broken clock),
 * 1970 is shown.
 */
export function isoTime(epochMs: number): string {
  const shownMs = Math.abs(epochMs) <= DATE_MS_MAX ? Math.trunc(epochMs) : 0;
  const day = Math.floor(shownMs / DAY_MS);
  const ms = shownMs - day * DAY_MS;
  const hours = TWO_DIGITS[Math.floor(ms / 3_600_000)]!;
  const minutes = TWO_DIGITS[Math.floor(ms / 60_000) % 60]!;
  const seconds = TWO_DIGITS[Math.floor(ms / 1_000) % 60]!;
  return `${dayText(day)}${hours}:${minutes}:${seconds}.${TWO_DIGITS[Math.floor(ms / 10) % 100]}${ms % 10}Z`;
}

/** Ends with the "T". */
function dayText(day: number): string {
  const slot = day & (DAYS_KEPT - 1);
  if (days[slot]?.day !== day) days[slot] = { day, text: new Date(day * DAY_MS).toISOString().slice(0, -13) };
  return days[slot].text;
}

const DATE_MS_MAX = 8.64e15;
const DAY_MS = 86_400_000;
const TWO_DIGITS = Array.from({ length: 100 }, (_, number) => String(number).padStart(2, "0"));
/** A power of two. */
const DAYS_KEPT = 256;
const days = Array.from<{ readonly day: number; readonly text: string } | undefined>({ length: DAYS_KEPT });
