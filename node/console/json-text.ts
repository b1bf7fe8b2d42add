import { isJson } from "../../common/api/content-type.ts";

/**
 * Splits and formats JSON as text. `JSON.parse` would round large numbers and reorder fields, and the user would
 * unknowingly write that back.
 */

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s[\]{},:"]+/g;
/** Without a limit, the indentation would grow quadratically with the length of the text. */
const MAX_INDENTS = 16;

/** An object or array, with the whitespace that it was written with. */
export interface Container {
  readonly isObject: boolean;
  /** The text up to and including the opening bracket. */
  readonly open: string;
  readonly parts: readonly Part[];
  /** The text after the last part. */
  readonly close: string;
}

/** A field of an object, or an element of an array. */
export interface Part {
  /** Empty in an array. */
  readonly name: string;
  /** The text between the comma and the value, which includes the name. */
  readonly head: string;
  readonly value: string;
}

/** Returns undefined unless the text is a JSON object or array. It may begin with a byte order mark. */
export function splitJson(text: string): Container | undefined {
  if (!isContainer(text)) return undefined;
  const [first, ...tokens] = text.matchAll(TOKEN);
  const isObject = first![0].startsWith("{");
  const open = text.slice(0, first!.index + 1);
  const parts: Part[] = [];
  let [depth, offset, firstToken] = [0, open.length, 0];
  for (const [i, token] of tokens.entries()) {
    depth += depthChange(token[0]);
    if (depth > 0 || (depth === 0 && token[0] !== ",")) continue;
    const start = tokens[firstToken + (isObject ? 2 : 0)]!.index;
    const value = text.slice(start, token.index).trimEnd();
    const name = isObject ? (JSON.parse(tokens[firstToken]![0]) as string) : "";
    parts.push({ name, head: text.slice(offset, start), value });
    [offset, firstToken] = [depth < 0 ? start + value.length : token.index + 1, i + 1];
  }
  return { isObject, open, parts, close: text.slice(offset) };
}

/** The inverse of `splitJson`. */
export function joinJson({ open, parts, close }: Container): string {
  return open + parts.map(({ head, value }) => head + value).join() + close;
}

/** Returns the compact text of each field's value by its name, or undefined if this is not a JSON object. */
export function splitObjectFields(text: string): Map<string, string> | undefined {
  const container = splitJson(text);
  if (container?.isObject !== true) return undefined;
  return new Map(container.parts.map(({ name, value }) => [name, compactJson(value)]));
}

/** Returns the compact text of each element, or undefined if this is not a JSON array. */
export function splitArray(text: string): string[] | undefined {
  const container = splitJson(text);
  return container?.isObject === false ? container.parts.map(({ value }) => compactJson(value)) : undefined;
}

/** Returns the strings of an array that could be a set, because it has nothing else, and none of them twice. */
export function distinctStrings(text: string): string[] | undefined {
  const elements = splitArray(text);
  if (elements?.every((element) => element.startsWith('"')) !== true) return undefined;
  const strings = JSON.parse(`[${elements.join()}]`) as string[];
  return new Set(strings).size === strings.length ? strings : undefined;
}

/** Whether the strings are in the order in which a document returns the members of a set. */
export function isSorted(strings: readonly string[]): boolean {
  return strings.every((string, i) => i === 0 || strings[i - 1]! < string);
}

/** Removes the whitespace from valid JSON. */
export function compactJson(json: string): string {
  return tokenize(json).join("");
}

/** Indents JSON objects and arrays. Any other text is returned unchanged. */
export function indentJson(text: string): string {
  if (!isContainer(text)) return text;
  let depth = 0;
  const newline = (): string => `\n${"  ".repeat(Math.min(depth, MAX_INDENTS))}`;
  const chunks = tokenize(text).map((token) => {
    const step = depthChange(token);
    depth += step;
    if (step < 0) return newline() + token;
    if (step > 0 || token === ",") return token + newline();
    return token === ":" ? ": " : token;
  });
  return chunks.join("");
}

/** Removes the byte order mark that some editors put at the start of a file. */
export function withoutBom(text: string): string {
  return text.replace(/^\uFEFF/, "");
}

function isContainer(text: string): boolean {
  return /^\s*[[{]/.test(text) && isJson(withoutBom(text));
}

function tokenize(json: string): string[] {
  return json.match(TOKEN)!.map((token) => token.replace(/^([[{])\s+/, "$1"));
}

function depthChange(token: string): number {
  return Number(token === "[" || token === "{") - Number(token === "]" || token === "}");
}
