import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { brotliCompressSync, brotliDecompressSync, constants } from "node:zlib";
import type { RecordedCluster } from "../real/recorded-cluster.ts";
import type { Observation } from "./observe.ts";
import type { Sequel } from "./script.ts";

export const FIXTURES = path.join(import.meta.dirname, "../../fixtures");

/**
 * Has a directory `schema-N` for each format of stored data, which that format's own code has written:
 *
 * - `node-1/` to `node-3/`: data directories, each file compressed with Brotli. The third node was stopped, and the
 *   others crashed later, so they have hints for it, write-ahead logs and, in schema 9, commit logs.
 * - `backup/`, `encrypted-backup/` and `export.jsonl`: copies of that cluster's data.
 * - `cluster-secret` and `backup-key`: their keys, which protect nothing else.
 * - `contents.json`: see `Contents`.
 * - `descriptions.json`, from schema 7 on: see `Description`.
 *
 * Commit 8f7b6675 recorded `schema-5`, and 8c75cd7e `schema-6`. 2d22a09a had other records under the same number, and
 * recorded `schema-6b`. A directory `protocol-N` has only the
 * descriptions of the peer messages. `archive-1` is a backup location with the archives of three buckets, and its
 * `contents.json` has what a scan returned at each restore point.
 */
export const FORMATS = path.join(FIXTURES, "formats");
export const DESCRIPTIONS = "descriptions.json";

export interface Contents {
  /** What the nodes' clocks showed when the last one had stopped, in Unix milliseconds. */
  readonly stoppedMs: number;
  /** What that commit answered when it started again on the data directories. */
  readonly reads: readonly Observation[];
  readonly sequels: readonly Sequel[];
}

export function readContents(fixture: string): Contents {
  return JSON.parse(readFileSync(path.join(fixture, "contents.json"), "utf8")) as Contents;
}

/** Gives each read and sequel one line, which keeps the file small and easy to search. */
export function writeContents(fixture: string, { stoppedMs, reads, sequels }: Contents): void {
  const lines = (items: readonly object[]): string => items.map((item) => JSON.stringify(item)).join(",\n");
  const json = `{"stoppedMs":${stoppedMs},"reads":[\n${lines(reads)}\n],"sequels":[\n${lines(sequels)}\n]}\n`;
  writeFileSync(path.join(fixture, "contents.json"), json);
}

/** These hold no data, and a node creates them. */
const OMITTED_FILES = /^(?:ballast|lock\.db.*|.*-shm)$/;

/** The nodes must be stopped. */
export function saveDataDirectories({ nodes }: RecordedCluster, fixture: string): void {
  const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 };
  for (const [i, { dataDir }] of nodes.entries()) {
    const target = path.join(fixture, `node-${i + 1}`);
    rmSync(target, { recursive: true, force: true });
    mkdirSync(target);
    for (const name of readdirSync(dataDir).filter((each) => !OMITTED_FILES.test(each))) {
      const bytes = readFileSync(path.join(dataDir, name));
      writeFileSync(path.join(target, `${name}.br`), brotliCompressSync(bytes, { params }));
    }
  }
}

/** Creates `dataDir` as a copy of the data directory of a node, counted from 0. */
export function loadDataDirectory(fixture: string, index: number, dataDir: string): void {
  const source = path.join(fixture, `node-${index + 1}`);
  mkdirSync(dataDir, { recursive: true });
  for (const name of readdirSync(source)) {
    const bytes = brotliDecompressSync(readFileSync(path.join(source, name)));
    writeFileSync(path.join(dataDir, path.basename(name, ".br")), bytes);
  }
}
