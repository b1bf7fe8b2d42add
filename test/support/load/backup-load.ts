import path from "node:path";
import { type Manifest, readManifest } from "../../../cli/backup/manifest.ts";
import { readFileLines } from "../../../cli/backup/read.ts";
import { DirectoryStorage } from "../../../cli/backup/storage.ts";
import type { LocalNode } from "../../../cli/local/layout.ts";
import { type Entry, parseEntry } from "../../../client/entry.ts";
import { parseJson } from "../../../client/http.ts";
import type { Interval } from "./elements.ts";
import { FaultCluster } from "../real/fault-cluster.ts";

/** The contents of a backup, and when it was taken. The checkers treat it as a read of every key. */
export interface Backup extends Interval {
  readonly id: string;
  /** Returns the entry of a key or those of its items, or none. */
  readonly entries: (bucket: string, key: string) => readonly Entry[];
}

/** Reads an unencrypted backup that was taken on this machine. Throws if it lists a key or item twice. */
export async function readBackup(directory: string, manifest: Manifest): Promise<Backup> {
  const byKey = new Map<string, Entry[]>();
  for (const file of manifest.files) {
    for await (const { bytes } of readFileLines(new DirectoryStorage(directory), file, undefined)) {
      const entry = parseEntry(parseJson(bytes))!;
      const name = `${String(entry.bucket)}/${String(entry.key)}`;
      const others = byKey.get(name) ?? [];
      if (others.some(({ sort }) => sort === entry.sort))
        throw new Error(`${name} appears twice in backup ${manifest.id}`);
      byKey.set(name, [...others, entry]);
    }
  }
  const toLocalMs = (time: string): number => Date.parse(time) - Date.now() + performance.now();
  return {
    id: manifest.id,
    startedMs: toLocalMs(manifest.startedAt),
    endedMs: toLocalMs(manifest.completedAt),
    entries: (bucket, key) => byKey.get(`${bucket}/${key}`) ?? [],
  };
}

/**
 * Takes backups with the CLI, one at a time. A fault may make one fail or be marked as incomplete, but one
 * that claims to be complete must be.
 */
export class BackupLoad {
  readonly directory: string;
  /** The manifests of the complete backups, oldest first. */
  readonly complete: Manifest[] = [];
  /** The messages of the others. */
  readonly errors: string[] = [];
  readonly #cluster: FaultCluster;
  #running: Promise<void> | undefined;

  constructor(cluster: FaultCluster) {
    this.#cluster = cluster;
    this.directory = path.join(cluster.directory, "backups");
  }

  /** Starts a backup, unless the previous one is still running. */
  start(): void {
    this.#running ??= this.#create()
      .catch((error: unknown) => void this.errors.push(String(error).replaceAll(/backing up: .*\n/g, "")))
      .finally(() => (this.#running = undefined));
  }

  /** Resolves when no backup is running. */
  async stop(): Promise<void> {
    await this.#running;
  }

  /** Verifies a backup, restores it into a new cluster of three nodes, and calls `check` with one of them. */
  async restore({ id, signedBy }: Manifest, check: (node: LocalNode) => Promise<void>): Promise<void> {
    const flags = ["--from", this.directory, "--backup", id, "--signed-by", signedBy!];
    await this.#cluster.command(["backup", "verify", ...flags]);
    const target = new FaultCluster({ members: 3, unjoined: 0, subnet: 2 });
    try {
      await target.bootstrap();
      await target.command(["restore", ...flags]);
      await check(target.nodes[0]!);
    } finally {
      await target.remove();
    }
  }

  async #create(): Promise<void> {
    const out = await this.#cluster.command(["backup", "create", "--to", this.directory, "--output", "json"]);
    const trust = { signers: "any", nowMs: Date.now() } as const;
    const { manifest } = await readManifest(
      new DirectoryStorage(this.directory),
      JSON.parse(out) as Manifest,
      trust,
    );
    this.complete.push(manifest!);
  }
}
