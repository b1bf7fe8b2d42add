import { readFileSync } from "node:fs";

/**
 * The `sh` blocks of a page that a test can run, in their order. A block that cannot run says why in its
 * first line. `page` is a path from the project's root.
 */
export function shellBlocksOf(page: string): string[] {
  const text = readFileSync(new URL(`../${page}`, import.meta.url), "utf8");
  const blocks = [...text.matchAll(/```sh\n([^]*?)```/g)].map(([, block]) => block!);
  return blocks.filter((block) => !block.trimStart().startsWith("# Needs "));
}
