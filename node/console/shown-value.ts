import { indented, itemsOf } from "./json-text.ts";
import type { SiblingJson } from "./stored-key.ts";

/**
 * A value as a person reads it: JSON with its structure, text as it is, and of other bytes only their number.
 */
export function shownValue({ text, value, contentType }: SiblingJson): {
  readonly text: string;
  readonly about: string;
} {
  const bytes = Math.floor((value.length * 3) / 4) - (value.endsWith("==") ? 2 : value.endsWith("=") ? 1 : 0);
  const about = `${contentType || "no content type"}, ${bytes} ${bytes === 1 ? "byte" : "bytes"}`;
  if (text === undefined) return { text: "(not text)", about };
  return { text: indented(text), about };
}

/**
 * What the page proposes as the new value of a key. Lists are merged: each item that any of them has, once.
 * For anything else only a person can decide, so it begins with the newest value. Empty if that is no text.
 */
export function proposedValue(siblings: readonly SiblingJson[]): string {
  const byAge = siblings.toSorted((a, b) => a.modified.localeCompare(b.modified));
  const lists = byAge.map(({ text = "" }) => itemsOf(text));
  if (lists.length > 1 && lists.every((list) => list !== undefined))
    return indented(`[${[...new Set(lists.flat())].join()}]`);
  return indented(byAge.at(-1)?.text ?? "");
}

/** More marks would make the page slow. */
const MARKED_LINES_MAX = 500;

/** Each text in pieces. A line differs if one of the other texts lacks it. */
export function differences(texts: readonly string[]): { text: string; differs: boolean }[][] {
  const all = texts.map((text) => text.split(/(?<=\n)/));
  const known = all.map((lines) => new Set(lines.map(bare)));
  return all.map((lines) =>
    lines.length > MARKED_LINES_MAX
      ? [{ text: lines.join(""), differs: false }]
      : lines.map((text) => ({ text, differs: !known.every((other) => other.has(bare(text))) })),
  );
}

/** The last item of a list has no comma, and is the same item. */
function bare(line: string): string {
  return line.replace(/,?\n$/, "");
}
