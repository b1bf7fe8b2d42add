import { indentJson, splitArray } from "./json-text.ts";

/** Formatting, comparison and merging of values for the Data page. */

/**
 * A response of `GET /v1/kv/{bucket}` (docs/http.md). Keys are percent-encoded as in a URL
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

/** A hex dump shows this many bytes, in rows of `DUMP_ROW_BYTES`. */
const MAX_DUMP_BYTES = 96;
const DUMP_ROW_BYTES = 8;

/** Formats a value for display: JSON is indented, other text is unchanged, and binary data becomes a hex dump. */
export function formatValue(sibling: SiblingJson): {
  readonly text: string;
  readonly details: string;
} {
  const { value, contentType } = sibling;
  const bytes = Math.floor((value.length * 3) / 4) - (value.endsWith("==") ? 2 : value.endsWith("=") ? 1 : 0);
  const details = `${contentType || "no content type"}, ${bytes} ${bytes === 1 ? "byte" : "bytes"}`;
  const text = editableText(sibling);
  if (text !== undefined) return { text: indentJson(text), details };
  const dump = hexDump(decodeBase64(value.slice(0, (MAX_DUMP_BYTES * 4) / 3)));
  return { text: bytes > MAX_DUMP_BYTES ? `${dump}\n…` : dump, details };
}

function hexDump(bytes: Uint8Array): string {
  const rows = Array.from({ length: Math.ceil(bytes.length / DUMP_ROW_BYTES) }, (_, i) => {
    const row = [...bytes.subarray(i * DUMP_ROW_BYTES, (i + 1) * DUMP_ROW_BYTES)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    return `${hex.padEnd(3 * DUMP_ROW_BYTES)} ${String.fromCodePoint(...row).replaceAll(/[^ -~]/g, ".")}`;
  });
  return rows.join("\n");
}

export function decodeBase64(base64: string): Uint8Array<ArrayBuffer> {
  return Uint8Array.from(atob(base64), (character) => character.codePointAt(0)!);
}

/**
 * The exact text of a value, or undefined if it is binary. Binary formats, and UTF-16, can happen to be valid UTF-8, but
 * then have control characters that text has no use for.
 */
export function editableText({ text }: SiblingJson): string | undefined {
  return text === undefined || /[^\t-\u{10ffff}]/u.test(text) ? undefined : text;
}

/**
 * Suggests a value that loses nothing of any sibling: their common text if they are identical, or the union
 * of JSON arrays. Returns undefined if the user has to decide.
 */
export function suggestMergedValue(siblings: readonly SiblingJson[]): string | undefined {
  if (new Set(siblings.map(({ contentType }) => contentType)).size !== 1) return undefined;
  const texts = siblings.toSorted((a, b) => a.modified.localeCompare(b.modified)).map(editableText);
  if (new Set(texts).size === 1) return texts[0];
  const lists = texts.map((text = "") => splitArray(text));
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

/** Formats an ISO 8601 time in the user's locale. */
export function formatTime(iso: string): string {
  return new Date(iso).toLocaleString([], { dateStyle: "medium", timeStyle: "medium" });
}
