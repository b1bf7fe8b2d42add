export interface Section {
  readonly title: string;
  /** Paths relative to docs/, in reading order. */
  readonly pages: readonly string[];
}

/** Reads the table of contents from the text of docs/index.md: a bold item starts a section, and links are its pages. */
export function parseSections(index: string): Section[] {
  return index
    .split(/^- \*\*/m)
    .slice(1)
    .map((text) => ({
      title: text.slice(0, text.indexOf("**")),
      pages: [...new Set([...text.matchAll(/\]\(([^):#]+\.md)/g)].map(([, page]) => page!))],
    }));
}
