/**
 * Lays JSON out without reading its values. `JSON.parse` would round large numbers and reorder fields, and a
 * person would write that back unseen.
 */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s[\]{},:"]+/g;
/** The spaces of deeper levels would grow with the square of the text. */
const INDENTS_MAX = 16;

/** Any other text stays as it is. */
export function indented(text: string): string {
  let depth = 0;
  const line = (): string => `\n${"  ".repeat(Math.min(depth, INDENTS_MAX))}`;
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
export function itemsOf(text: string): string[] | undefined {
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
