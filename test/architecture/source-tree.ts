/**
 * The files that the architecture tests check: all files of the project on disk, without those that `.gitignore`
 * leaves out. They are read from disk and not from git, so a tree without a `.git` directory is checked in
 * the same way. Every rule is a function of `SourceFile[]`, so a test can pass made-up files instead of the
 * real ones.
 */
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";

export interface SourceFile {
  /** Relative to the project's root, with forward slashes. */
  readonly path: string;
  readonly text: string;
}

/** The names in the root `.gitignore`, and `.git`. In a linked work tree, `.git` is a file. */
const LEFT_OUT = new Set(["node_modules", "dist", "coverage", ".local", ".git"]);

export function projectRoot(): string {
  return dirname(fileURLToPath(new URL("../../package.json", import.meta.url)));
}

/** Every text file of the project. A file with a NUL byte is binary and is left out. */
export function projectFiles(wanted: (path: string) => boolean = () => true): SourceFile[] {
  const root = projectRoot();
  return pathsUnder(root, "")
    .filter(wanted)
    .map((path) => ({ path, text: readFileSync(join(root, path), "utf8") }))
    .filter((file) => !file.text.includes("\0"));
}

function pathsUnder(root: string, folder: string): string[] {
  return readdirSync(join(root, folder), { withFileTypes: true }).flatMap((entry) => {
    const path = folder === "" ? entry.name : `${folder}/${entry.name}`;
    if (LEFT_OUT.has(entry.name)) return [];
    if (entry.isDirectory()) return pathsUnder(root, path);
    return entry.isFile() && !entry.name.endsWith(".tsbuildinfo") ? [path] : [];
  });
}
