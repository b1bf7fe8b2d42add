import { readFileSync } from "node:fs";

/**
 * Returns the runnable `sh` blocks of a documentation page, in order. Blocks whose first line is a "# Needs
 * …" comment are skipped. `page` is relative to the project root, and may end with the anchor of a section.
 */
export function readShellBlocks(page: string): string[] {
  return readBlocks(page, "sh").filter((block) => !block.trimStart().startsWith("# Needs "));
}

/** Returns the code blocks of a page that are in this language, in order. */
export function readBlocks(page: string, language: string): string[] {
  return findBlocks(readPage(page), language);
}

/** Returns a page, or for `page.md#anchor` its section under that second-level heading. */
export function readPage(page: string): string {
  const [file, anchor] = page.split("#");
  const text = readFileSync(new URL(`../../${file}`, import.meta.url), "utf8");
  if (anchor === undefined) return text;
  const section = text
    .split(/^## /m)
    .find((each) => each.toLowerCase().replaceAll(" ", "-").startsWith(`${anchor}\n`));
  if (section === undefined) throw new Error(`${file} has no section #${anchor}`);
  return section;
}

/** Returns the code blocks of a text that are in this language, in order. */
export function findBlocks(markdown: string, language: string): string[] {
  return [...markdown.matchAll(new RegExp(`\`\`\`${language}\n([^]*?)\`\`\``, "g"))].map(
    ([, block]) => block!,
  );
}
