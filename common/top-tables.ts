import type { AdminTop, Rates } from "./api/top.ts";
import { formatBytes } from "./format.ts";

/** The tables of `dynamokv top`, which the console shows too. */

export const TOP_VIEWS = ["key", "bucket", "user"] as const;
export type TopView = (typeof TOP_VIEWS)[number];

export interface TopTable {
  readonly columns: readonly { readonly title: string; readonly isNumber: boolean }[];
  readonly rows: readonly (readonly string[])[];
}

const RATE_TITLES = ["Share", "Reads/s", "Writes/s", "Data/s", "Failed/s"];
/** A key can have 1,024 bytes. The JSON form has all of it. */
const MAX_NAME_LENGTH = 48;

export function topTable(top: AdminTop, view: TopView): TopTable {
  const cells = (rates: Rates): string[] => [
    `${((100 * (rates.reads + rates.writes)) / (top.total.reads + top.total.writes)).toFixed(1)}%`,
    formatRate(rates.reads),
    formatRate(rates.writes),
    formatBytes(Math.round(rates.bytes)),
    formatRate(rates.failures),
  ];
  const table = (titles: readonly string[], rows: TopTable["rows"]): TopTable => ({
    columns: titles.map((title) => ({ title, isNumber: RATE_TITLES.includes(title) })),
    rows,
  });
  switch (view) {
    case "key":
      return table(
        ["Bucket", "Key", ...RATE_TITLES, "Owners"],
        top.keys.map((row) => [
          displayName(row.bucket),
          row.key === undefined ? `(position ${row.position})` : displayName(row.key),
          ...cells(row),
          row.owners.join(", "),
        ]),
      );
    case "bucket":
      return table(
        ["Bucket", ...RATE_TITLES],
        top.buckets.map((row) => [displayName(row.bucket), ...cells(row)]),
      );
    case "user":
      return table(
        ["User", ...RATE_TITLES],
        top.users.map((row) => [row.user || "(anonymous)", ...cells(row)]),
      );
  }
}

/** One sentence about all requests. */
export function topSummary({ seconds, total: { reads, writes, failures } }: AdminTop): string {
  if (reads + writes === 0) return `No requests in ${seconds} s.`;
  return `${formatRate(reads)} reads and ${formatRate(writes)} writes per second over ${seconds} s, of which ${formatRate(failures)} failed.`;
}

function formatRate(rate: number): string {
  return rate.toLocaleString("en", { maximumFractionDigits: rate < 10 ? 1 : 0 });
}

/** Decodes only printable ASCII, because any client can choose a key that imitates another or controls a terminal. */
function displayName(encoded: string): string {
  const name = encoded.replace(/%(?!25)[2-7][0-9A-F]/g, (escape) =>
    escape === "%7F" ? escape : decodeURIComponent(escape),
  );
  return name.length > MAX_NAME_LENGTH ? `${name.slice(0, MAX_NAME_LENGTH - 1)}…` : name;
}
