/**
 * Lists the files that the architecture tests check: all project files except those in `.gitignore`. They are
 * read from disk rather than from git, so a tree without a `.git` directory is checked the same way. Every
 * rule is a function of `SourceFile[]`, which lets a test pass synthetic files instead.
 */
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

export interface SourceFile {
  /** Relative to the project root, with forward slashes. */
  readonly path: string;
  readonly text: string;
}

/** The names in the root `.gitignore`, plus `.git`, which is a file in a linked worktree. */
const IGNORED_NAMES = new Set(["node_modules", "dist", "coverage", ".local", ".git"]);

export function projectRoot(): string {
  return dirname(fileURLToPath(new URL("../../package.json", import.meta.url)));
}

/** Returns the project's text files. A file that contains a NUL byte is considered binary and skipped. */
export function projectFiles(matchesPath: (path: string) => boolean = () => true): SourceFile[] {
  const root = projectRoot();
  return listPaths(root, "")
    .filter(matchesPath)
    .map((path) => ({ path, text: readFileSync(join(root, path), "utf8") }))
    .filter((file) => !file.text.includes("\0"));
}

function listPaths(root: string, directory: string): string[] {
  return readdirSync(join(root, directory), { withFileTypes: true }).flatMap((entry) => {
    const path = directory === "" ? entry.name : `${directory}/${entry.name}`;
    if (IGNORED_NAMES.has(entry.name)) return [];
    if (entry.isDirectory()) return listPaths(root, path);
    return entry.isFile() && !entry.name.endsWith(".tsbuildinfo") ? [path] : [];
  });
}
