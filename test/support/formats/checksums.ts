import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import { appendFileSync, existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import path from "node:path";
import { OLDEST_PROTOCOL_VERSION } from "../../../node/core/rpc/handshake.ts";

/** Has a line `SHA-256 NAME` for each golden file and each fixture. Lines are only ever added. */
export const CHECKSUMS = "checksums.txt";
const DIRECTORIES = ["formats", "golden", "releases"];

/**
 * The first checksum that each fixture has had. If git has the history of the list, that takes precedence, so that
 * recording a fixture again and updating its line does not pass.
 */
export function recordedChecksums(fixtures: string): Map<string, string> {
  const log = ["-C", fixtures, "log", "--reverse", "--patch", "--no-color", "--format=", "--", CHECKSUMS];
  const history = spawnSync("git", log, { encoding: "utf8" });
  const lines = `${history.status === 0 ? history.stdout : ""}${readFileSync(path.join(fixtures, CHECKSUMS), "utf8")}`;
  const checksums = new Map<string, string>();
  for (const [, checksum, name] of lines.matchAll(/^\+?([0-9a-f]{64}) (\S+)$/gm))
    if (!checksums.has(name!)) checksums.set(name!, checksum!);
  return checksums;
}

/** Describes each fixture that was changed, removed or never listed. */
export function findAltered(fixtures: string): string[] {
  const recorded = recordedChecksums(fixtures);
  return [...new Set([...recorded.keys(), ...listFixtures(fixtures)])].flatMap((name) => {
    const target = path.join(fixtures, name);
    if (!recorded.has(name)) return [`${name} is not listed in ${CHECKSUMS}`];
    if (!existsSync(target)) return isRetired(name) ? [] : [`${name} was removed`];
    return checksumOf(target) === recorded.get(name) ? [] : [`${name} was changed`];
  });
}

/** Nobody stores a peer message, so the fixture of a protocol goes when the nodes stop speaking it. */
function isRetired(name: string): boolean {
  const protocol = /^formats\/protocol-(\d+)$/.exec(name)?.[1];
  return protocol !== undefined && Number(protocol) < OLDEST_PROTOCOL_VERSION;
}

/** Lists the fixtures that have never had a checksum, and returns their names. */
export function addChecksums(fixtures: string): string[] {
  const recorded = recordedChecksums(fixtures);
  const added = listFixtures(fixtures).filter((name) => !recorded.has(name));
  const lines = added.map((name) => `${checksumOf(path.join(fixtures, name))} ${name}\n`);
  appendFileSync(path.join(fixtures, CHECKSUMS), lines.join(""));
  return added;
}

function listFixtures(fixtures: string): string[] {
  return DIRECTORIES.flatMap((directory) =>
    list(path.join(fixtures, directory)).map((name) => `${directory}/${name}`),
  );
}

/** Leaves out hidden files, which a file manager can create. */
function list(directory: string): string[] {
  return readdirSync(directory)
    .filter((name) => !name.startsWith("."))
    .sort();
}

function checksumOf(target: string): string {
  const content = statSync(target).isDirectory()
    ? list(target)
        .map((name) => `${checksumOf(path.join(target, name))} ${name}\n`)
        .join("")
    : readFileSync(target);
  return createHash("sha256").update(content).digest("hex");
}
