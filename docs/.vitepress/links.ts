/**
 * Makes the relative links that work on GitHub work on the site too. A file outside docs/ that a page links to
 * is published as a page under /source/, so the site does not depend on where the repository is hosted.
 */
import { existsSync, globSync, readdirSync, readFileSync, statSync } from "node:fs";
import { posix } from "node:path";
import { fileURLToPath } from "node:url";
import type { MarkdownRenderer } from "vitepress";

export const DOCS = fileURLToPath(new URL("../", import.meta.url));
const ROOT = `${DOCS}../`;

/** Returns the paths of the Markdown pages, relative to docs/. */
function listPages(): string[] {
  return globSync("**/*.md", { cwd: DOCS, exclude: ["node_modules", "source"] }).toSorted();
}

/**
 * Returns the target of a link as a path from the repository root, or undefined if the link is a URL or only a
 * fragment.
 *
 * @param from the file that contains the link, as a path from the repository root
 */
function resolveLink(from: string, link: string): string | undefined {
  if (/^(?:[a-z][a-z+.-]*:|[#/])/i.test(link)) return undefined;
  return posix.join(posix.dirname(from), link.replace(/#.*/, "")).replace(/\/$/, "");
}

/** Maps a path from the repository root to a link from the root of the site. */
export function sitePath(path: string): string {
  return path.startsWith("docs/") ? path.slice("docs".length) : `/source/${sourcePageName(path)}`;
}

/** Replaces the dots in the file name, because VitePress would treat `app.py` or `index.html` as an asset. */
export function sourcePageName(path: string): string {
  return path.replace(/[^/]+$/, (name) => name.replaceAll(".", "-"));
}

/** A markdown-it plugin that points each relative link at its target's page on the site. */
export function rewriteLinks(md: MarkdownRenderer): void {
  md.core.ruler.push("rewrite_links", ({ tokens, env }) => {
    const page = (env as { relativePath?: string }).relativePath ?? "";
    // Only the directory of `from` matters, and a source page has the same directory as its file.
    const from = page.startsWith("source/") ? page.slice("source/".length) : `docs/${page}`;
    for (const token of tokens.flatMap(({ children }) => children ?? [])) {
      const link = token.attrGet("href");
      const target = link === null ? undefined : resolveLink(from, link);
      if (target === undefined) continue;
      token.attrSet("href", sitePath(target) + link!.replace(/^[^#]*/, ""));
    }
  });
}

/**
 * Returns the Markdown of a page for each file or directory outside docs/ that is reachable by links, by its
 * path from the repository root.
 */
export function sourcePages(): Map<string, string> {
  const pages = new Map<string, string>();
  const follow = (from: string, markdown: string): void => {
    for (const [, link] of markdown.matchAll(/\]\(([^)\s]+)\)/g)) {
      const target = resolveLink(from, link!);
      if (target === undefined || target.startsWith("docs/") || pages.has(target)) continue;
      // assertNoDeadLinks reports a missing target.
      if (!existsSync(ROOT + target)) continue;
      pages.set(target, renderSource(target));
      follow(target, pages.get(target)!);
    }
  };
  for (const page of listPages()) follow(`docs/${page}`, readFileSync(DOCS + page, "utf8"));
  return pages;
}

function renderSource(path: string): string {
  if (statSync(ROOT + path).isDirectory()) {
    const names = readdirSync(ROOT + path).filter(
      (name) => !/^(?:\.|__|node_modules$|dist$|target$)/.test(name),
    );
    return `# ${path}/\n\n${names.map((name) => `- [${name}](${posix.basename(path)}/${name})\n`).join("")}`;
  }
  const text = readFileSync(ROOT + path, "utf8");
  // Pictures are in docs/, which is the root of the site.
  if (path.endsWith(".md")) return text.replaceAll(/(src="|srcset="|!\[[^\]]*\]\()(?:\.\.\/)*docs\//g, "$1/");
  const fence = "`````";
  return `# ${path}\n\n${fence}${posix.extname(path).slice(1)}\n${text}${fence}\n`;
}

/** Throws if a link in the built site, including its navigation, leads to a missing page or heading. */
export function assertNoDeadLinks(outDir: string, base: string): void {
  const pages = new Map(
    globSync("**/*.html", { cwd: outDir }).map((page) => [page, readFileSync(`${outDir}/${page}`, "utf8")]),
  );
  const site = "https://site.invalid";
  const dead = [...pages].flatMap(([page, html]) =>
    [...html.matchAll(/<a [^>]*?href="([^"]*)"/g)].flatMap(([, link]) => {
      const { origin, pathname, hash } = new URL(link!, site + base + page);
      if (origin !== site) return [];
      const target = decodeURI(pathname.replace(/\/$/, "/index.html").slice(base.length));
      const hasAnchor = hash === "" || pages.get(target)?.includes(` id="${decodeURI(hash.slice(1))}"`);
      return existsSync(`${outDir}/${target}`) && hasAnchor ? [] : [`${page}: ${link}`];
    }),
  );
  // If a page fails to render, VitePress logs the error and writes its "not found" page instead.
  for (const [page, html] of pages) if (html.includes('class="NotFound"')) dead.push(`${page}: not rendered`);
  if (dead.length > 0) throw new Error(`dead links:\n${[...new Set(dead)].join("\n")}`);
}
