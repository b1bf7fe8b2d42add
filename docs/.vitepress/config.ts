/**
 * The documentation site: `make docs` serves it and `make docs-build` builds it. The pages are written for
 * GitHub, without front matter or Vue syntax, so everything that is specific to the site is configured here.
 */
import { copyFileSync, readdirSync, readFileSync } from "node:fs";
import { posix } from "node:path";
import { type DefaultTheme, defineConfig } from "vitepress";
import { parseSections } from "../sections.ts";
import { assertNoDeadLinks, DOCS, rewriteLinks, sitePath } from "./links.ts";

/** The path under which the site is published, such as `/dynamokv/` on GitHub Pages. */
const base = process.env["DOCS_BASE"] ?? "/";

const HERO = {
  name: "DynamoKV",
  text: "A key-value store that stays writable",
  tagline:
    "Distributed and leaderless, based on Amazon's Dynamo. Run it in Kubernetes with its operator, or on a laptop with one command.",
  actions: [
    { theme: "brand", text: "Run it locally", link: "/install" },
    { theme: "alt", text: "Install in Kubernetes", link: "/install#in-kubernetes" },
  ],
};

export default defineConfig({
  title: "DynamoKV",
  description: HERO.tagline,
  base,
  head: [["link", { rel: "icon", href: `${base}logo.svg` }]],
  cacheDir: "node_modules/.cache",
  // assertNoDeadLinks does this instead, because VitePress checks neither headings nor the navigation.
  ignoreDeadLinks: true,
  // The largest chunks are Mermaid's, which only pages with a diagram load.
  vite: { build: { chunkSizeWarningLimit: 2_000 } },

  themeConfig: {
    logo: "/logo.svg",
    nav: [
      { text: "Get started", link: "/install" },
      { text: "How it works", link: "/how-it-works" },
      { text: "Operate", link: "/production" },
      { text: "HTTP API", link: "/http" },
      { text: "CRDs", link: "/reference/crds" },
    ],
    sidebar: buildSidebar(),
    search: { provider: "local", options: { detailedView: true } },
    outline: [2, 3],
    footer: { message: "Released under the Apache-2.0 license." },
  },

  markdown: {
    // Render as GitHub does: `{…}` is not an attribute list, and headings get the same anchors.
    attrs: { disable: true },
    anchor: {
      slugify: (heading) =>
        heading
          .toLowerCase()
          .replaceAll(/[^\p{L}\p{N}\s_-]/gu, "")
          .replaceAll(/\s/g, "-"),
    },
    languageAlias: { haproxy: "ini", mjs: "js" },
    config(md) {
      md.use(rewriteLinks);
      const { fence, code_inline: inlineCode } = md.renderer.rules;
      md.renderer.rules.fence = (tokens, index, ...rest) => {
        const { info, content } = tokens[index]!;
        if (info !== "mermaid") return fence!(tokens, index, ...rest);
        return `<MermaidDiagram source="${md.utils.escapeHtml(content)}" />`;
      };
      // Otherwise Vue would evaluate `{{ … }}` in inline code.
      md.renderer.rules.code_inline = (...args) => inlineCode!(...args).replace("<code", "<code v-pre");
    },
  },

  transformPageData({ relativePath, frontmatter }) {
    if (relativePath === "index.md") Object.assign(frontmatter, { layout: "home", hero: HERO });
    // The tables on these pages need the full width.
    if (/^reference\/(?:metrics|settings)\.md$/.test(relativePath)) frontmatter["aside"] = false;
  },

  buildEnd({ outDir }) {
    for (const name of readdirSync(`${DOCS}reference`).filter((file) => file.endsWith(".json")))
      copyFileSync(`${DOCS}reference/${name}`, `${outDir}/reference/${name}`);
    assertNoDeadLinks(outDir, base);
  },
});

function buildSidebar(): DefaultTheme.SidebarItem[] {
  return parseSections(readFileSync(`${DOCS}index.md`, "utf8")).map(({ title, pages }, index) => ({
    text: title,
    collapsed: index > 0,
    items: pages.map((page) => ({
      text: /^# (.*)/m.exec(readFileSync(`${DOCS}${page}`, "utf8"))![1]!,
      link: sitePath(posix.join("docs", page)),
    })),
  }));
}
