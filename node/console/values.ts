import { NO_MAX_AGE } from "../../common/api/http.ts";

/** Formatting, comparison and merging of values for the Data page. */

/**
 * A response of `GET /v1/kv/{bucket}` (docs/reference/http-api.md). Keys are percent-encoded as in a URL
 * path.
 */
export interface KeyPage {
  readonly keys: readonly string[];
  /** Fraction of the bucket listed so far, from 0 to 1. */
  readonly progress: number;
  /** Omitted on the last page. */
  readonly next?: string;
  readonly unreadable?: number;
}

export interface StoredKey {
  /** A write with this context replaces exactly these siblings. A missing value has one too, but no document. */
  readonly context?: string;
  /** Changes whenever the siblings do, but not when they are renewed. */
  readonly etag: string;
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
  readonly renewableUntil?: string;
}

/**
 * Formats a value for display: JSON is indented, other text is unchanged, and binary data shows only its
 * size.
 */
export function formatValue({ text, value, contentType }: SiblingJson): {
  readonly text: string;
  readonly details: string;
} {
  const bytes = Math.floor((value.length * 3) / 4) - (value.endsWith("==") ? 2 : value.endsWith("=") ? 1 : 0);
  const details = `${contentType || "no content type"}, ${bytes} ${bytes === 1 ? "byte" : "bytes"}`;
  if (text === undefined) return { text: "(not text)", details };
  return { text: indentJson(text), details };
}

/** The exact text of a value, or undefined if a text area would alter it: it is binary, or has carriage returns. */
export function editableText({ text }: SiblingJson): string | undefined {
  return text?.includes("\r") === true ? undefined : text;
}

/**
 * Suggests a value that loses nothing of any sibling: their common text if they are identical, or the union
 * of JSON arrays. Returns undefined if the user has to decide.
 */
export function suggestMergedValue(siblings: readonly SiblingJson[]): string | undefined {
  if (new Set(siblings.map(({ contentType }) => contentType)).size !== 1) return undefined;
  const texts = siblings.toSorted((a, b) => a.modified.localeCompare(b.modified)).map(editableText);
  if (new Set(texts).size === 1) return texts[0];
  const lists = texts.map((text = "") => splitItems(text, "["));
  if (!lists.every((list) => list !== undefined)) return undefined;
  // An item that one array repeats is kept as often as it occurs there.
  const union = new Map<string, string>();
  for (const list of lists) {
    const counts = new Map<string, number>();
    for (const item of list) {
      counts.set(item, (counts.get(item) ?? 0) + 1);
      union.set(`${counts.get(item)} ${item}`, item);
    }
  }
  return indentJson(`[${[...union.values()].join()}]`);
}

/**
 * The query of a put that preserves the expiry and the maximum age of the sibling that lives longest.
 * It is empty for a new key, which gets the bucket's defaults.
 */
export function expiryQuery(siblings: readonly SiblingJson[]): string {
  if (siblings.length === 0) return "";
  const latestMs = (time: (sibling: SiblingJson) => string): number =>
    Math.max(...siblings.map((sibling) => Date.parse(time(sibling))));
  const untilMs = siblings.some(({ renewableUntil }) => renewableUntil !== undefined)
    ? latestMs(({ expires = NO_MAX_AGE, renewableUntil }) => renewableUntil ?? expires)
    : Date.parse(NO_MAX_AGE);
  return `?expires_ms=${latestMs(({ expires = NO_MAX_AGE }) => expires)}&renewable_until_ms=${untilMs}`;
}

/** Highlighting more lines would make the page slow. */
const MAX_HIGHLIGHTED_LINES = 500;

/** Splits each text into lines, and flags those that at least one of the other texts lacks. */
export function diffLines(texts: readonly string[]): { text: string; differs: boolean }[][] {
  const linesByText = texts.map((text) => text.split(/(?<=\n)/));
  const lineSets = linesByText.map((lines) => new Set(lines.map(normalizeLine)));
  return linesByText.map((lines) =>
    lines.length > MAX_HIGHLIGHTED_LINES
      ? [{ text: lines.join(""), differs: false }]
      : lines.map((text) => ({ text, differs: !lineSets.every((other) => other.has(normalizeLine(text))) })),
  );
}

/** Strips the trailing comma, so that an array item matches whether or not it is the last one. */
function normalizeLine(line: string): string {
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
function indentJson(text: string): string {
  let depth = 0;
  const newline = (): string => `\n${"  ".repeat(Math.min(depth, MAX_INDENTS))}`;
  const chunks = tokenize(text)?.map((token) => {
    const step = depthChange(token);
    depth += step;
    if (step < 0) return newline() + token;
    if (step > 0 || token === ",") return token + newline();
    return token === ":" ? ": " : token;
  });
  return chunks?.join("") ?? text;
}

/** Returns the text of each field's value by its name, or undefined if this is not a JSON object. */
export function splitObjectFields(text: string): Map<string, string> | undefined {
  const fields = splitItems(text, "{")?.map((field): [string, string] => {
    const { value: match } = field.matchAll(TOKEN).next();
    return [JSON.parse(match![0]) as string, field.slice(match![0].length + 1)];
  });
  return fields && new Map(fields);
}

/** Returns the text of each item of a JSON array or object, or undefined if this does not begin with `bracket`. */
function splitItems(text: string, bracket: "[" | "{"): string[] | undefined {
  const tokens = tokenize(text);
  if (tokens?.[0]?.startsWith(bracket) !== true) return undefined;
  const items = [""];
  let depth = 0;
  for (const token of tokens.slice(1, -1)) {
    depth += depthChange(token);
    if (depth === 0 && token === ",") items.push("");
    else items[items.length - 1] += token.replace(/^([[{])\s+/, "$1");
  }
  return items.filter((item) => item !== "");
}

function tokenize(text: string): string[] | undefined {
  try {
    return typeof JSON.parse(text) === "object" ? text.match(TOKEN)! : undefined;
  } catch {
    return undefined;
  }
}

function depthChange(token: string): number {
  return Number(token === "[" || token === "{") - Number(token === "]" || token === "}");
}

/** Formats an ISO 8601 time in the user's locale. */
export function formatTime(iso: string): string {
  return new Date(iso).toLocaleString([], { dateStyle: "medium", timeStyle: "medium" });
}
