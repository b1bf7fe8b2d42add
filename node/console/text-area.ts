import { withoutBom } from "./json-text.ts";

/**
 * A text area turns every line ending into a line feed, and would let the user delete a byte order mark unawares. So it
 * gets a copy of the text without those, and each edit of the copy is applied to the text itself.
 */

/** What the text area shows. */
export function toTextArea(text: string): string {
  return withoutBom(text).replaceAll(/\r\n?/g, "\n");
}

/** Returns the text after the user has changed its copy to `entered`. New lines end like the first line. */
export function fromTextArea(text: string, entered: string): string {
  const bom = text.slice(0, text.length - withoutBom(text).length);
  const lines = withoutBom(entered).split("\n");
  if (!text.includes("\r")) return bom + lines.join("\n");
  const endings: readonly string[] = text.match(/\r\n?|\n/g)!;
  const shown = toTextArea(text).split("\n");
  // The lines before and after the edit keep their endings, and so do the others if their number is unchanged.
  const added = lines.length - shown.length;
  const firstEdited = added === 0 ? lines.length : lines.findIndex((line, i) => line !== shown[i]);
  const at = Math.min(firstEdited < 0 ? Infinity : firstEdited, lines.length - 1, endings.length);
  const inserted = Array.from({ length: Math.max(0, added) }, () => endings[0]!);
  const kept = [...endings.slice(0, at), ...inserted, ...endings.slice(at + Math.max(0, -added))];
  // A carriage return and the line feed of an empty line after it would read as one ending.
  for (let i = 1; i < kept.length; i++)
    if (kept[i - 1] === "\r" && lines[i] === "" && kept[i] === "\n") kept[i] = "\r";
  return bom + lines.map((line, i) => line + (kept[i] ?? "")).join("");
}
