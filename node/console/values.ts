/**
 * The answers of `GET /v1/kv/…` that the page shows (docs/reference/http-api.md). Names in them are written
 * as in a path.
 */
export interface KeyPage {
  readonly keys: readonly string[];
  /** Which part of the store the walk has passed, from 0 to 1. */
  readonly scanned: number;
  /** Missing at the end. */
  readonly next?: string;
}

export interface StoredKey {
  /** A write with it replaces exactly these siblings. */
  readonly context: string;
  readonly siblings: readonly SiblingJson[];
}

export interface SiblingJson {
  /** Base64. */
  readonly value: string;
  /** Missing if the value is no UTF-8. */
  readonly text?: string;
  readonly contentType: string;
  readonly modified: string;
  readonly expires?: string;
}

/** For people. A name that is no UTF-8 stays as it is written in a path. */
export function nameShown(escaped: string): string {
  try {
    return decodeURIComponent(escaped);
  } catch {
    return escaped;
  }
}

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
const MAX_MARKED_LINES = 500;

/** Each text in pieces. A line differs if one of the other texts lacks it. */
export function differences(texts: readonly string[]): { text: string; differs: boolean }[][] {
  const all = texts.map((text) => text.split(/(?<=\n)/));
  const known = all.map((lines) => new Set(lines.map(bare)));
  return all.map((lines) =>
    lines.length > MAX_MARKED_LINES
      ? [{ text: lines.join(""), differs: false }]
      : lines.map((text) => ({ text, differs: !known.every((other) => other.has(bare(text))) })),
  );
}

/** The last item of a list has no comma, and is the same item. */
function bare(line: string): string {
  return line.replace(/,?\n$/, "");
}

/**
 * Lays JSON out without reading its values. `JSON.parse` would round large numbers and reorder fields, and a
 * person would write that back unseen.
 */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s[\]{},:"]+/g;
/** The spaces of deeper levels would grow with the square of the text. */
const MAX_INDENTS = 16;

/** Any other text stays as it is. */
function indented(text: string): string {
  let depth = 0;
  const line = (): string => `\n${"  ".repeat(Math.min(depth, MAX_INDENTS))}`;
  const pieces = tokensOf(text)?.map((token) => {
    const step = stepOf(token);
    depth += step;
    if (step < 0) return line() + token;
    if (step > 0 || token === ",") return token + line();
    return token === ":" ? ": " : token;
  });
  return pieces?.join("") ?? text;
}

/** The text of each item. Undefined if this is no list. */
function itemsOf(text: string): string[] | undefined {
  const tokens = tokensOf(text);
  if (tokens?.[0]?.startsWith("[") !== true) return undefined;
  const items = [""];
  let depth = 0;
  for (const token of tokens.slice(1, -1)) {
    depth += stepOf(token);
    if (depth === 0 && token === ",") items.push("");
    else items[items.length - 1] += token;
  }
  return items.filter((item) => item !== "");
}

function tokensOf(text: string): string[] | undefined {
  try {
    return typeof JSON.parse(text) === "object" ? text.match(TOKEN)! : undefined;
  } catch {
    return undefined;
  }
}

function stepOf(token: string): number {
  return Number(token === "[" || token === "{") - Number(token === "]" || token === "}");
}
