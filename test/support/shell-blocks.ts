import { readFileSync } from "node:fs";

/**
 * Returns the runnable `sh` blocks of a documentation page, in order. Blocks whose first line is a "# Needs
 * …" comment are skipped. `page` is relative to the project root.
 */
export function readShellBlocks(page: string): string[] {
  return readBlocks(page, "sh").filter((block) => !block.trimStart().startsWith("# Needs "));
}

/** Returns the code blocks of a page that are in this language, in order. */
export function readBlocks(page: string, language: string): string[] {
  return findBlocks(readPage(page), language);
}

/** Returns the code blocks in this language under a second-level heading of the README. Throws if it has none. */
export function readReadmeBlocks(heading: string, language: string): string[] {
  const sections = readPage("README.md").split(/^## /m);
  const blocks = findBlocks(sections.find((section) => section.startsWith(`${heading}\n`)) ?? "", language);
  if (blocks.length === 0) throw new Error(`README.md has no ${language} block under "${heading}"`);
  return blocks;
}

function readPage(page: string): string {
  return readFileSync(new URL(`../../${page}`, import.meta.url), "utf8");
}

/** Returns the code blocks of a text that are in this language, in order. */
export function findBlocks(markdown: string, language: string): string[] {
  return [...markdown.matchAll(new RegExp(`\`\`\`${language}\n([^]*?)\`\`\``, "g"))].map(
    ([, block]) => block!,
  );
}
