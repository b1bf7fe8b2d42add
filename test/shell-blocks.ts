import { readFileSync } from "node:fs";

/**
 * Returns the runnable `sh` blocks of a documentation page, in order. Blocks whose first line is a "# Needs
 * …" comment are skipped. `page` is relative to the project root.
 */
export function readShellBlocks(page: string): string[] {
  const text = readFileSync(new URL(`../${page}`, import.meta.url), "utf8");
  const blocks = [...text.matchAll(/```sh\n([^]*?)```/g)].map(([, block]) => block!);
  return blocks.filter((block) => !block.trimStart().startsWith("# Needs "));
}
