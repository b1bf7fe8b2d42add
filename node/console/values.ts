/** Formatting, comparison and merging of values for the Data page. */

/**
 * A response of `GET /v1/kv/{bucket}` (docs/reference/http-api.md). Keys are percent-encoded as in a URL
 * path.
 */
export interface KeyPage {
  readonly keys: readonly string[];
  /** Fraction of the store scanned so far, from 0 to 1. */
  readonly scanned: number;
  /** Omitted on the last page. */
  readonly next?: string;
}

export interface StoredKey {
  /** A write with this context replaces exactly these siblings. */
  readonly context: string;
  readonly siblings: readonly SiblingJson[];
}

export interface SiblingJson {
  /** Base64. */
  readonly value: string;
  /** Omitted if the value is not valid UTF-8. */
  readonly text?: string;
  readonly contentType: string;
  readonly modified: string;
  readonly expires?: string;
}

/** Decodes a name for display. A name that is not valid UTF-8 stays percent-encoded. */
export function nameShown(escaped: string): string {
  try {
    return decodeURIComponent(escaped);
  } catch {
    return escaped;
  }
}

/**
 * Formats a value for display: JSON is indented, other text is unchanged, and binary data shows only its
 * size.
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
 * Suggests the new value of a key. JSON arrays are merged into their union. Anything else needs a human
 * decision, so the suggestion is the newest value, or empty if that is not text.
 */
export function proposedValue(siblings: readonly SiblingJson[]): string {
  const byAge = siblings.toSorted((a, b) => a.modified.localeCompare(b.modified));
  const lists = byAge.map(({ text = "" }) => itemsOf(text));
  if (lists.length > 1 && lists.every((list) => list !== undefined))
    return indented(`[${[...new Set(lists.flat())].join()}]`);
  return indented(byAge.at(-1)?.text ?? "");
}

/** Highlighting more lines would make the page slow. */
const MAX_MARKED_LINES = 500;

/** Splits each text into lines, and flags those that at least one of the other texts lacks. */
export function differences(texts: readonly string[]): { text: string; differs: boolean }[][] {
  const all = texts.map((text) => text.split(/(?<=\n)/));
  const known = all.map((lines) => new Set(lines.map(bare)));
  return all.map((lines) =>
    lines.length > MAX_MARKED_LINES
      ? [{ text: lines.join(""), differs: false }]
      : lines.map((text) => ({ text, differs: !known.every((other) => other.has(bare(text))) })),
  );
}

/** Strips the trailing comma, so that an array item matches whether or not it is the last one. */
function bare(line: string): string {
  return line.replace(/,?\n$/, "");
}

/**
 * Tokenizes JSON so that it can be indented without being parsed. `JSON.parse` would round large numbers and
 * reorder fields, and the user would unknowingly write that back.
 */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s[\]{},:"]+/g;
/** Without a limit, the indentation would grow quadratically with the length of the text. */
const MAX_INDENTS = 16;

/** Indents JSON objects and arrays. Any other text is returned unchanged. */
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

/** Returns the text of each array item, or undefined if this is not a JSON array. */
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
