import { spawnSync } from "node:child_process";

/** The files that affect program behavior, as opposed to documentation and stored results. */
const SOURCES = ["*.ts", "*.c", "package.json", "package-lock.json"];

/**
 * Identifies the sources that a published result was measured on: the short commit hash, such as `a7fad9a`,
 * followed by "+ changes" if the sources differ from that commit. Returns "unknown" if `directory` is not a
 * git work tree or git is not installed.
 */
export function treeCommit(directory: string): string {
  const commit = git(directory, ["rev-parse", "--short", "HEAD"]);
  if (commit === undefined) return "unknown";
  const status = git(directory, ["status", "--porcelain", "--", ...SOURCES]);
  return status === "" ? commit : `${commit} + changes`;
}

function git(directory: string, args: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync("git", ["-C", directory, ...args], { encoding: "utf8" });
  return status === 0 ? stdout.trim() : undefined;
}
