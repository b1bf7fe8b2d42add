/** Checks that the documentation refers to files, headings and environment variables that exist. */
import { posix } from "node:path";
import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { projectFiles, type SourceFile } from "./source-tree.ts";

describe("architecture: documentation", () => {
  const files = projectFiles();
  const paths = files.map(({ path }) => path);

  it("the project's documents, settings and lockfile are seen", () => {
    const known = ["README.md", "package.json", "package-lock.json", "Makefile", ".ci/run"];
    expect(known.filter((path) => !paths.includes(path))).to.deep.equal([]);
    expect(paths.filter((path) => path.startsWith("docs/")).length).to.be.greaterThan(3);
  });

  it("every environment variable is documented, and every documented one is read", () => {
    expect(undocumentedVariables(files, Object.values(ENV))).to.deep.equal([]);
  });

  it("links of documents lead to files and headings that exist", () => {
    expect(danglingLinks(files)).to.deep.equal([]);
  });

  it("source files that documents name exist", () => {
    expect(missingSources(files)).to.deep.equal([]);
  });

  it("refuses a variable that only the code or only the document knows", () => {
    const code = sourceFile("node/config/env.ts", `read("DYNAMOKV_A"); read("DYNAMOKV_B");`);
    expect(
      undocumentedVariables(
        [code, sourceFile("docs/OPERATIONS.md", "DYNAMOKV_B, DYNAMOKV_OLD")],
        ["DYNAMOKV_SET"],
      ),
    ).to.deep.equal([
      "DYNAMOKV_A is explained neither in README.md nor in docs/",
      "DYNAMOKV_SET is explained neither in README.md nor in docs/",
      "DYNAMOKV_OLD is in the documents, but nothing reads it",
    ]);
    expect(undocumentedVariables([], [])).to.have.lengthOf(1);
  });

  it("refuses a link to a missing file or heading, and no other", () => {
    const other = sourceFile("docs/API.md", "# Put, and get\n## `GET /v1/ring`\n## Twice\n## Twice\n");
    const good =
      "[a](docs/API.md) [b](docs/API.md#put-and-get) [c](docs/API.md#get-v1ring) [d](docs/) [e](#top)";
    const more =
      "[f](docs/API.md#twice-1) [g](https://example.org/none) `[h](none.md)`\n```\n[i](none.md)\n```\n";
    expect(danglingLinks([sourceFile("README.md", `# Top\n${good}\n${more}`), other])).to.deep.equal([]);
    const bad = sourceFile("docs/a.md", "[a](none.md)\n\n[b](API.md#none) ![c](d.png) [e](../)");
    expect(danglingLinks([bad, other])).to.deep.equal([
      "docs/a.md:1: none.md: there is no docs/none.md",
      "docs/a.md:3: API.md#none: docs/API.md has no such heading",
      "docs/a.md:3: d.png: there is no docs/d.png",
    ]);
  });

  it("refuses the name of a source file that is gone, and no other", () => {
    const code = sourceFile("node/a/put.ts", "");
    const document = sourceFile("docs/a.md", "`node/a/put.ts`\n[put](../node/a/put.ts) `put.test.ts`");
    expect(missingSources([code, document])).to.deep.equal(["docs/a.md:2: there is no put.test.ts"]);
  });
});

function sourceFile(path: string, text: string): SourceFile {
  return { path, text };
}

/**
 * Finds environment variables that the code reads but no document explains, and documented variables that do
 * not exist.
 *
 * @param settingVariables variables whose names are derived from settings and so do not appear literally in
 * the code
 */
function undocumentedVariables(files: readonly SourceFile[], ofSettings: readonly string[]): string[] {
  const variable = /\bDYNAMOKV_[A-Z0-9_]*[A-Z0-9]\b/g;
  const spelt = (wanted: (path: string) => boolean): Set<string> => {
    const names = namesIn(
      files.filter(({ path }) => wanted(path)),
      variable,
    );
    return new Set([...ofSettings, ...names]);
  };
  const inCode = spelt((path) => /^(?:node\/config|common|client|cli)\/.*\.ts$/.test(path));
  const everywhere = spelt((path) => !path.endsWith(".md"));
  const documents = files.filter(
    ({ path }) => path === "README.md" || /^docs\/(?!.*decisions).+\.md$/.test(path),
  );
  const inDocuments = namesIn(documents, variable);
  if (inCode.size === 0) return ["no variable found in node/config, common, client and cli"];
  return [
    ...difference(inCode, inDocuments).map(
      (name) => `${name} is explained neither in README.md nor in docs/`,
    ),
    ...difference(inDocuments, everywhere).map((name) => `${name} is in the documents, but nothing reads it`),
  ];
}

/** Finds Markdown links to files or headings that do not exist. External links are not checked. */
function danglingLinks(files: readonly SourceFile[]): string[] {
  const byPath = new Map(files.map((file) => [file.path, file]));
  const folders = new Set(files.flatMap(({ path }) => ancestors(path)));
  const links = /(?<!!)\[[^\]\n]*\]\(<?([^)\s>]+)>?(?:\s+"[^"]*")?\)|!\[[^\]\n]*\]\(([^)\s]+)\)/g;
  return files
    .filter(({ path }) => path.endsWith(".md"))
    .flatMap((file) =>
      [...withoutCode(file.text).matchAll(links)].flatMap((match) => {
        const link = match[1] ?? match[2] ?? "";
        if (/^[a-z][a-z+.-]*:/i.test(link)) return [];
        const [name = "", heading] = link.split("#");
        const target =
          name === "" ? file.path : posix.join(posix.dirname(file.path), decodeURI(name)).replace(/\/$/, "");
        const at = `${file.path}:${lineAt(file.text, match.index)}: ${link}`;
        const found = byPath.get(target);
        if (found === undefined) return folders.has(target) ? [] : [`${at}: there is no ${target}`];
        if (heading === undefined || !target.endsWith(".md") || headings(found.text).has(heading)) return [];
        return [`${at}: ${target} has no such heading`];
      }),
    );
}

/**
 * Finds source files that a Markdown file mentions but that do not exist. A mention may omit leading
 * directories.
 */
function missingSources(files: readonly SourceFile[]): string[] {
  const endings = new Set(files.flatMap(({ path }) => endingsOf(path)));
  const named = /(?<![\w.*/@-])(?:\.{1,2}\/)*((?:[\w.-]+\/)*[\w-][\w.-]*\.(?:ts|c|cjs|lua|sh))(?![\w*-])/g;
  return files
    .filter(({ path }) => path.endsWith(".md"))
    .flatMap(({ path, text }) =>
      [...text.matchAll(named)]
        .filter(([, name = ""]) => !endings.has(name))
        .map((match) => `${path}:${lineAt(text, match.index)}: there is no ${match[1]}`),
    );
}

function lineAt(text: string, index: number): number {
  return text.slice(0, index).split("\n").length;
}

/**
 * Returns every suffix of the path that starts at a segment boundary, from the full path down to the file
 * name.
 */
function endingsOf(path: string): string[] {
  const parts = path.split("/");
  return parts.map((_, index) => parts.slice(index).join("/"));
}

function namesIn(files: readonly SourceFile[], pattern: RegExp): Set<string> {
  return new Set(files.flatMap(({ text }) => text.match(pattern) ?? []));
}

function difference(left: ReadonlySet<string>, right: ReadonlySet<string>): string[] {
  return [...left].filter((name) => !right.has(name)).toSorted();
}

function ancestors(path: string): string[] {
  const parts = path.split("/").slice(0, -1);
  return ["", ...parts.map((_, index) => parts.slice(0, index + 1).join("/"))].map((folder) => folder || ".");
}

/** Replaces fenced and inline code with spaces, so that offsets are preserved. */
function withoutCode(markdown: string): string {
  return markdown.replaceAll(/^(```|~~~)[\s\S]*?^\1|`[^`\n]+`/gm, (code) => code.replaceAll(/[^\n]/g, " "));
}

/**
 * Returns the anchors that GitHub generates for the headings. Duplicate headings get the suffixes -1, -2 and
 * so on.
 */
function headings(markdown: string): Set<string> {
  const fenced = markdown.replaceAll(/^(```|~~~)[\s\S]*?^\1/gm, "");
  const anchors = new Set<string>();
  for (const match of fenced.matchAll(/^#{1,6}\s+(.+?)\s*#*$/gm)) {
    const base = (match[1] ?? "")
      .replaceAll(/\[([^\]]*)\]\([^)]*\)/g, "$1")
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N}\s_-]/gu, "")
      .replaceAll(/\s/g, "-");
    let anchor = base;
    for (let n = 1; anchors.has(anchor); n++) anchor = `${base}-${n}`;
    anchors.add(anchor);
  }
  return anchors;
}
