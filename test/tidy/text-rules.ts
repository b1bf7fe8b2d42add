/** Checks that the documentation refers to files, headings and environment variables that exist. */
import { posix } from "node:path";

import type { SourceFile } from "./source-tree.ts";

/**
 * A document explains every variable that a node reads, and every variable in a document exists.
 *
 * @param ofSettings variables whose names follow from settings, so that the code does not spell them
 */
export function undocumentedVariables(files: readonly SourceFile[], ofSettings: readonly string[]): string[] {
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

/** Links of Markdown files must lead to existing files and headings. Links to the web are not checked. */
export function danglingLinks(files: readonly SourceFile[]): string[] {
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

/** Finds source files that a Markdown file names but that do not exist. A name may omit leading folders. */
export function missingSources(files: readonly SourceFile[]): string[] {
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

/** Finds directories of a person or a build machine, and package registries. The tree must build anywhere. */
export function machineTraces(files: readonly SourceFile[]): string[] {
  const traces =
    /(?<![\w.~-])\/(?:work|home|Users|root|mnt)\/[\w.-]+|[A-Z]:\\Users\\|https?:\/\/(?:registry|npm|artifactory|nexus|goproxy|proxy)\b[\w.:-]*|"resolved"\s*:/g;
  return files.flatMap((file) =>
    [...file.text.matchAll(traces)].map(
      (match) => `${file.path}:${lineAt(file.text, match.index)}: ${match[0]} ties the tree to a machine`,
    ),
  );
}

function lineAt(text: string, index: number): number {
  return text.slice(0, index).split("\n").length;
}

/** The path itself, then without its first folder, and so on until only the name is left. */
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

/** Blanks fenced and inline code. Every index stays the same. */
function withoutCode(markdown: string): string {
  return markdown.replaceAll(/^(```|~~~)[\s\S]*?^\1|`[^`\n]+`/gm, (code) => code.replaceAll(/[^\n]/g, " "));
}

/** The anchors that GitHub makes of headings. Equal headings also get -1, -2 and so on. */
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
