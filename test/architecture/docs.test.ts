/** Checks that the documentation refers to files, headings, environment variables and fields that exist. */
import { posix } from "node:path";
import type { V1CustomResourceDefinition, V1JSONSchemaProps } from "@kubernetes/client-node";
import { expect } from "chai";
import { load, loadAll } from "js-yaml";
import { parseSections } from "../../docs/sections.ts";
import { settingsTable } from "../../node/config/settings.ts";
import { projectFiles, type SourceFile } from "../support/source-tree.ts";

describe("architecture: documentation", () => {
  const files = projectFiles();
  const paths = files.map(({ path }) => path);

  it("finds the project's documents, configuration files and lockfile", () => {
    const known = ["README.md", "package.json", "package-lock.json", "Makefile", ".ci/run"];
    expect(known.filter((path) => !paths.includes(path))).to.deep.equal([]);
    expect(paths.filter((path) => path.startsWith("docs/")).length).to.be.greaterThan(3);
  });

  it("documents every environment variable, and only variables that the code reads", () => {
    const variables = settingsTable.flatMap(({ env, hidden }) => (hidden ? [] : [env]));
    expect(undocumentedVariables(files, variables)).to.deep.equal([]);
  });

  it("links only to files and headings that exist", () => {
    expect(danglingLinks(files)).to.deep.equal([]);
  });

  it("names only pages and headings that exist in messages, comments and alerts", () => {
    // This file names missing pages on purpose.
    expect(
      missingPages(files.filter(({ path }) => !import.meta.filename.endsWith(`/${path}`))),
    ).to.deep.equal([]);
  });

  it("has every page in a section of the home page, which is also the site's sidebar", () => {
    const index = files.find(({ path }) => path === "docs/index.md")!.text;
    const listed = parseSections(index).flatMap(({ pages }) => pages.map((page) => `docs/${page}`));
    const pages = paths.filter((path) => /^docs\/(?!source|index\.md)(?:[\w-]+\/)?[\w-]+\.md$/.test(path));
    expect(listed).to.include.members(pages);
  });

  it("mentions only source files that exist", () => {
    expect(missingSources(files)).to.deep.equal([]);
  });

  it("shows only fields that the CRDs have", () => {
    const crds = files
      .filter(({ path }) => path.startsWith("crds/"))
      .map(({ text }) => (load(text) as V1CustomResourceDefinition).spec);
    const problems = files
      .filter(({ path }) => path.endsWith(".md"))
      .flatMap(({ path, text }) =>
        [...text.matchAll(/^ *```yaml\n([^]*?)^ *```/gm)]
          .flatMap(([, block]) => loadAll(block!) as { kind?: string; spec?: object }[])
          .flatMap(({ spec = {}, kind = "containers" in spec ? "Pod" : "DynamoCluster" }) => {
            const schema = crds.find(({ names }) => names.kind === kind)?.versions[0]!.schema!
              .openAPIV3Schema;
            return schema === undefined ? [] : unknownFields({ spec }, schema, `${path}: ${kind}`);
          }),
      );
    expect(problems).to.deep.equal([]);
  });

  it("reports a variable that appears only in the code or only in the documentation", () => {
    const code = sourceFile("node/config/env.ts", `read("DYNAMOKV_A"); read("DYNAMOKV_B");`);
    expect(
      undocumentedVariables(
        [code, sourceFile("docs/OPERATIONS.md", "DYNAMOKV_B, DYNAMOKV_OLD")],
        ["DYNAMOKV_SET"],
      ),
    ).to.deep.equal([
      "DYNAMOKV_A is not documented in README.md or docs/",
      "DYNAMOKV_SET is not documented in README.md or docs/",
      "DYNAMOKV_OLD is documented but never read",
    ]);
    expect(undocumentedVariables([], [])).to.have.lengthOf(1);
  });

  it("reports links to missing files or headings and accepts valid links", () => {
    const other = sourceFile("docs/API.md", "# Put, and get\n## `GET /v1/ring`\n## Twice\n## Twice\n");
    const good =
      "[a](docs/API.md) [b](docs/API.md#put-and-get) [c](docs/API.md#get-v1ring) [d](docs/) [e](#top)";
    const more =
      "[f](docs/API.md#twice-1) [g](https://example.org/none) `[h](none.md)`\n```\n[i](none.md)\n```\n";
    expect(danglingLinks([sourceFile("README.md", `# Top\n${good}\n${more}`), other])).to.deep.equal([]);
    const bad = sourceFile("docs/a.md", "[a](none.md)\n\n[b](API.md#none) ![c](d.png) [e](../)");
    expect(danglingLinks([bad, other])).to.deep.equal([
      "docs/a.md:1: none.md: docs/none.md does not exist",
      "docs/a.md:3: API.md#none: docs/API.md has no such heading",
      "docs/a.md:3: d.png: docs/d.png does not exist",
    ]);
  });

  it("reports a message that names a missing page, heading or decision", () => {
    const pages = [
      sourceFile("docs/a.md", "# Top\n## no_ring"),
      sourceFile("docs/decisions/0001-dots.md", ""),
    ];
    const good = "See docs/a.md. (../docs/a.md#no_ring), docs/a.md#${code}, docs/decisions/0001 and notes.md";
    const bad = "See docs/b.md.\nrunbook: docs/a.md#ring\n(docs/decisions/0002) bench/README.md";
    expect(missingPages([...pages, sourceFile("a.ts", good), sourceFile("b.yaml", bad)])).to.deep.equal([
      "b.yaml:1: docs/b.md does not exist",
      "b.yaml:2: docs/a.md has no heading #ring",
      "b.yaml:3: docs/decisions/0002 does not exist",
      "b.yaml:3: bench/README.md does not exist",
    ]);
  });

  it("reports a mention of a source file only if the file does not exist", () => {
    const code = sourceFile("node/a/put.ts", "");
    const document = sourceFile("docs/a.md", "`node/a/put.ts`\n[put](../node/a/put.ts) `put.test.ts`");
    expect(missingSources([code, document])).to.deep.equal(["docs/a.md:2: put.test.ts does not exist"]);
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
function undocumentedVariables(files: readonly SourceFile[], settingVariables: readonly string[]): string[] {
  const variable = /\bDYNAMOKV_[A-Z0-9_]*[A-Z0-9]\b/g;
  const findVariables = (matchesPath: (path: string) => boolean): Set<string> => {
    const names = findMatches(
      files.filter(({ path }) => matchesPath(path)),
      variable,
    );
    return new Set([...settingVariables, ...names]);
  };
  const inCode = findVariables((path) => /^(?:node\/config|common|client|cli)\/.*\.ts$/.test(path));
  const everywhere = findVariables((path) => !path.endsWith(".md"));
  const documents = files.filter(
    ({ path }) => path === "README.md" || /^docs\/(?!.*decisions).+\.md$/.test(path),
  );
  const inDocuments = findMatches(documents, variable);
  if (inCode.size === 0) return ["no variable found in node/config, common, client and cli"];
  return [
    ...difference(inCode, inDocuments).map((name) => `${name} is not documented in README.md or docs/`),
    ...difference(inDocuments, everywhere).map((name) => `${name} is documented but never read`),
  ];
}

/** Finds Markdown links to files or headings that do not exist. External links are not checked. */
function danglingLinks(files: readonly SourceFile[]): string[] {
  const byPath = new Map(files.map((file) => [file.path, file]));
  const directories = new Set(files.flatMap(({ path }) => ancestors(path)));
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
        const location = `${file.path}:${lineAt(file.text, match.index)}: ${link}`;
        const targetFile = byPath.get(target);
        if (targetFile === undefined)
          return directories.has(target) ? [] : [`${location}: ${target} does not exist`];
        if (heading === undefined || !target.endsWith(".md") || listAnchors(targetFile.text).has(heading))
          return [];
        return [`${location}: ${target} has no such heading`];
      }),
    );
}

/**
 * Finds pages and headings that any file names by their path from the project's root, but that do not exist. A
 * decision may be named by its number alone.
 */
function missingPages(files: readonly SourceFile[]): string[] {
  const pages = new Map<string, string>();
  for (const { path, text } of files.filter((file) => file.path.endsWith(".md")))
    pages.set(path, text).set(path.replace(/(?<=\/\d{4})-.*/, ""), text);
  const mentionPattern =
    /(?<![\w-]\/|[\w-])(docs\/[\w/-]+\.md|docs\/[\w/-]+\/\d{4}\b|\w[\w/-]*\/README\.md)(?:#([\w-]+))?/g;
  return files.flatMap(({ path, text }) =>
    // In Markdown, a link is relative to its page, and danglingLinks checks it.
    [...text.replaceAll(/\]\([^)\s]*\)/g, "").matchAll(mentionPattern)].flatMap((match) => {
      const [, name = "", heading] = match;
      const location = `${path}:${lineAt(match.input, match.index)}`;
      const page = pages.get(name);
      if (page === undefined) return [`${location}: ${name} does not exist`];
      return heading === undefined || listAnchors(page).has(heading)
        ? []
        : [`${location}: ${name} has no heading #${heading}`];
    }),
  );
}

/**
 * Finds source files that a Markdown file mentions but that do not exist. A mention may omit leading
 * directories.
 */
function missingSources(files: readonly SourceFile[]): string[] {
  const suffixes = new Set(files.flatMap(({ path }) => listPathSuffixes(path)));
  const mentionPattern =
    /(?<![\w.*/@-])(?:\.{1,2}\/)*((?:[\w.-]+\/)*[\w-][\w.-]*\.(?:ts|c|cjs|lua|sh))(?![\w*-])/g;
  return files
    .filter(({ path }) => path.endsWith(".md"))
    .flatMap(({ path, text }) =>
      [...text.matchAll(mentionPattern)]
        .filter(([, name = ""]) => !suffixes.has(name))
        .map((match) => `${path}:${lineAt(text, match.index)}: ${match[1]} does not exist`),
    );
}

function lineAt(text: string, index: number): number {
  return text.slice(0, index).split("\n").length;
}

/**
 * Returns every suffix of the path that starts at a segment boundary, from the full path down to the file
 * name.
 */
function listPathSuffixes(path: string): string[] {
  const segments = path.split("/");
  return segments.map((_, index) => segments.slice(index).join("/"));
}

function findMatches(files: readonly SourceFile[], pattern: RegExp): Set<string> {
  return new Set(files.flatMap(({ text }) => text.match(pattern) ?? []));
}

function difference(left: ReadonlySet<string>, right: ReadonlySet<string>): string[] {
  return [...left].filter((name) => !right.has(name)).toSorted();
}

function ancestors(path: string): string[] {
  const segments = path.split("/").slice(0, -1);
  return ["", ...segments.map((_, index) => segments.slice(0, index + 1).join("/"))].map(
    (directory) => directory || ".",
  );
}

/** Replaces fenced and inline code with spaces, so that offsets are preserved. */
function withoutCode(markdown: string): string {
  return markdown.replaceAll(/^(```|~~~)[\s\S]*?^\1|`[^`\n]+`/gm, (code) => code.replaceAll(/[^\n]/g, " "));
}

/**
 * Returns the anchors that GitHub generates for the headings. Duplicate headings get the suffixes -1, -2 and
 * so on.
 */
function listAnchors(markdown: string): Set<string> {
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

/** Returns the paths of the fields of `value` that the schema lacks, each appended to `path`. */
function unknownFields(value: unknown, schema: V1JSONSchemaProps, path: string): string[] {
  const { properties, items } = schema;
  if (Array.isArray(value)) return value.flatMap((item) => unknownFields(item, items ?? {}, `${path}[]`));
  if (properties === undefined || "x-kubernetes-preserve-unknown-fields" in schema) return [];
  return Object.entries(value as object).flatMap(([name, field]) =>
    name in properties ? unknownFields(field, properties[name]!, `${path}.${name}`) : [`${path}.${name}`],
  );
}
