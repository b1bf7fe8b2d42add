import { createHash, randomBytes } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import type { DynamoClient } from "../../client/client.ts";
import type { Entry } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import type { Page, ScanOptions } from "../../client/options.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { AccessRules } from "../../common/api/auth.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { clusterViewCacheMs } from "../../common/api/deployment.ts";
import { encodeEntryLines, scanProgress, initialCursors, scanSegments } from "../export/export.ts";
import { withRetries } from "../retry.ts";
import { scaled } from "../timeout-scale.ts";
import { BackupCipher } from "./crypto.ts";
import { ACCESS_NAME, type BackupFile, dataDirectory, type Manifest, writeManifest } from "./manifest.ts";
import type { BackupSigner } from "./signature.ts";
import type { BackupStorage } from "./storage.ts";

/**
 * Creates an online backup by scanning the cluster, and determines whether the backup is guaranteed to
 * contain every write that was acknowledged before it started.
 */

export interface BackupOptions {
  /** Must have retries disabled, because the backup does its own. */
  readonly client: DynamoClient;
  readonly fetchCluster: () => Promise<AdminCluster>;
  readonly ring: AdminRing;
  /** Both are undefined without the cluster secret. */
  readonly access: AccessRules | undefined;
  readonly signer: BackupSigner | undefined;
  readonly storage: BackupStorage;
  /** The public keys of those who can read the backup. If empty, the backup is not encrypted. */
  readonly encryptTo: readonly string[];
  readonly onPage: (progress: BackupProgress) => void;
}

export interface BackupProgress {
  /** The fraction of the store scanned so far, from 0 to 1. */
  readonly fraction: number;
  readonly keys: number;
}

const PAGE_KEYS = 200;
const PAGE_CONCURRENCY = 1;
/** A large cluster can have thousands of these warnings; a few are enough to find the cause. */
const MAX_HINT_WARNINGS = 5;

/**
 * Copies every key to `storage`. The manifest is written last, so an interrupted backup does not count and
 * the next one starts over. Rejects with the first persistent error.
 */
export async function createBackup({
  client,
  fetchCluster,
  ring,
  access,
  signer,
  storage,
  encryptTo,
  onPage,
}: BackupOptions): Promise<Manifest> {
  const crypto = encryptTo.length === 0 ? undefined : BackupCipher.generate(encryptTo);
  const startedAt = await withRetries(() => client.time());
  const startedMs = performance.now();
  const { clusterId, buckets, parameters } = ring;
  const id = `${startedAt.toISOString().replaceAll(/[-:.]/g, "")}-${randomBytes(3).toString("hex")}`;
  const cluster = await fetchCluster();
  const { undelivered, unresponsive, recheck } = await watchMembers({ fetchCluster, ring }, cluster);
  // After a ring recovery there can be fewer members than replicas.
  const replicas = Math.min(
    parameters.replicas,
    ring.members.filter(({ state }) => state !== "joining").length,
  );
  const writeQuorum = Math.min(replicas, cluster.ring?.writeQuorum ?? 1);
  const pages = new PageReader((options) => client.scan({ ...options, limit: PAGE_KEYS }), {
    replicas,
    writeQuorum,
  });
  const cursors = initialCursors();
  const writer = new FileWriter(storage, {
    directory: `${dataDirectory(clusterId)}${id}/`,
    cipher: crypto?.cipher,
  });
  await scanSegments(
    cursors,
    (page) => pages.read(page),
    async (entries, segment) => {
      await writer.add(entries, { segment, isLast: cursors[segment] === null });
      if (pages.fewestOwners < replicas) await recheck();
      onPage({ fraction: scanProgress(cursors), keys: writer.keys });
    },
    PAGE_CONCURRENCY,
  ).catch(async (error: unknown) => {
    // Only a successful backup prunes, so on a full volume these files would make every later backup fail.
    await writer.discard();
    throw error;
  });
  const { files, keys } = writer;
  const warnings = [
    ...quorumWarnings(pages.fewestOwners, { replicas, writeQuorum }),
    ...unresponsive.warnings(writeQuorum),
    ...undelivered.slice(0, MAX_HINT_WARNINGS),
  ];
  return writeManifest(
    storage,
    {
      id,
      clusterId,
      startedAt: startedAt.toISOString(),
      completedAt: new Date(startedAt.getTime() + performance.now() - startedMs).toISOString(),
      complete: warnings.length === 0,
      warnings,
      keys,
      bytes: files.reduce((sum, file) => sum + file.bytes, 0),
      buckets,
      access: access && encodeAccess(access, crypto?.cipher),
      encryption: crypto?.encryption,
      files,
    },
    signer,
  );
}

function encodeAccess(access: AccessRules, cipher: BackupCipher | undefined): string {
  const bytes = Buffer.from(JSON.stringify(access));
  return Buffer.from(cipher?.encrypt(ACCESS_NAME, bytes) ?? bytes).toString("base64");
}

/**
 * Waits for pending hints. While owners are missing afterward, call `recheck` to record who is unresponsive.
 */
async function watchMembers(
  { fetchCluster, ring }: Pick<BackupOptions, "fetchCluster" | "ring">,
  { nodes }: AdminCluster,
) {
  const hasFallbacks = ring.members.length > ring.parameters.replicas;
  const cacheMs = clusterViewCacheMs(nodes.length);
  // Let the node's cached cluster view expire; one from before the backup would miss the latest hints.
  if (hasFallbacks) await pause(cacheMs);
  const unresponsive = new UnresponsiveMembers();
  const undelivered = await awaitHints(async () => {
    const cluster = await fetchCluster();
    unresponsive.observeAtStart(cluster);
    return cluster;
  });
  let lastCheckMs = -Infinity;
  const recheck = async (): Promise<void> => {
    if (!hasFallbacks || performance.now() - lastCheckMs < cacheMs) return;
    unresponsive.observeLater(await fetchCluster());
    lastCheckMs = performance.now();
  };
  return { undelivered, unresponsive, recheck };
}

/** Warns unless every page was read from at least N−W+1 owners, the number that overlaps any write quorum. */
export function quorumWarnings(
  fewestOwners: number,
  { replicas, writeQuorum }: { replicas: number; writeQuorum: number },
): string[] {
  if (fewestOwners > replicas - writeQuorum) return [];
  return [`only ${fewestOwners} of ${replicas} owners responded for some keys`];
}

/** How long a page waits for enough owners before the backup settles for fewer. */
const DEGRADE_AFTER_MS = 30_000;

/**
 * Reads each page from as many owners as respond, so that it also finds a write that only one owner has
 * because the others are or were down. It throws the errors of a scan; the caller should retry the page.
 */
export class PageReader {
  readonly #scan: (options: ScanOptions) => Promise<Page<Entry>>;
  readonly #replicas: number;
  readonly #degradeAfterMs: number;
  /** How many owners must respond. Initially N−W+1, which overlaps any write quorum. */
  #requiredOwners: number;
  /** By segment: when its next page first failed for lack of owners. */
  readonly #failingSinceMs = new Map<number, number>();
  #fewestOwners: number;

  constructor(
    scan: (options: ScanOptions) => Promise<Page<Entry>>,
    { replicas, writeQuorum }: { replicas: number; writeQuorum: number },
    degradeAfterMs = scaled(DEGRADE_AFTER_MS),
  ) {
    this.#scan = scan;
    this.#replicas = replicas;
    this.#degradeAfterMs = degradeAfterMs;
    this.#requiredOwners = replicas + 1 - writeQuorum;
    this.#fewestOwners = replicas;
  }

  /** The smallest number of owners that responded for any page. */
  get fewestOwners(): number {
    return this.#fewestOwners;
  }

  async read(options: ScanOptions): Promise<Page<Entry>> {
    const segment = options.shard?.segment ?? 0;
    for (let r = this.#replicas; ; r--) {
      try {
        const page = await this.#scan({ ...options, r });
        this.#failingSinceMs.delete(segment);
        this.#fewestOwners = Math.min(this.#fewestOwners, r);
        return page;
      } catch (error) {
        if (!(error instanceof DynamoError) || error.code !== "quorum_unreachable") throw error;
        if (r > this.#requiredOwners) continue;
        this.#maybeDegrade(segment);
        throw error;
      }
    }
  }

  /** Lowers the requirement after a timeout, because a possibly incomplete backup is better than none. */
  #maybeDegrade(segment: number): void {
    const nowMs = performance.now();
    const sinceMs = this.#failingSinceMs.get(segment) ?? nowMs;
    this.#failingSinceMs.set(segment, sinceMs);
    if (nowMs - sinceMs < this.#degradeAfterMs || this.#requiredOwners === 1) return;
    this.#requiredOwners -= 1;
    this.#failingSinceMs.clear();
  }
}

const MAX_NAMES_LISTED = 5;

/**
 * Tracks the members that could hide a write from the backup. An acknowledged write has W replicas, each on
 * an owner or a fallback node. A member hides one if it is unresponsive at the start, so that hints from or
 * for it are not awaited, or if it is unresponsive when the key is read. W such members can hide the write
 * entirely, even if they are not down at the same time.
 */
export class UnresponsiveMembers {
  readonly #atStart = new Set<string>();
  #largestSet: ReadonlySet<string> = this.#atStart;

  /** Call for each cluster view fetched before the first page. */
  observeAtStart(cluster: AdminCluster): void {
    for (const name of unresponsiveMembers(cluster)) this.#atStart.add(name);
  }

  observeLater(cluster: AdminCluster): void {
    const union = new Set([...this.#atStart, ...unresponsiveMembers(cluster)]);
    if (union.size > this.#largestSet.size) this.#largestSet = union;
  }

  warnings(writeQuorum: number): string[] {
    const { size } = this.#largestSet;
    if (size < writeQuorum) return [];
    const names = [...this.#largestSet].slice(0, MAX_NAMES_LISTED);
    const others = size > names.length ? ` and ${size - names.length} others` : "";
    return [`${names.join(", ")}${others} did not respond and may hold hints for other nodes`];
  }
}

function unresponsiveMembers({ nodes }: AdminCluster): string[] {
  return nodes
    .filter(
      ({ responded, membership, state }) => membership !== "none" && (!responded || state === "recovering"),
    )
    .map(({ name }) => name);
}

/** A node delivers hints when their owner connects, and every 10 s. */
const MAX_WAIT_MS = 60_000;
const PAUSE_MS = 1_000;

/**
 * Waits until all hints that were written before this call for members that are up have been delivered. A
 * scan reads only owners, so it would miss a write that only fallback nodes have. Returns a warning for each
 * pair of nodes that still has hints after `maxWaitMs` without progress.
 *
 * @param fetchCluster fetches the cluster view from a node
 */
export async function awaitHints(
  fetchCluster: () => Promise<AdminCluster>,
  { maxWaitMs = scaled(MAX_WAIT_MS), pauseMs = PAUSE_MS } = {},
): Promise<string[]> {
  let deadlineMs = performance.now() + maxWaitMs;
  /** The fewest hints that each pair has had so far. */
  const pending = undeliveredHints(await fetchCluster());
  while (pending.size > 0 && performance.now() < deadlineMs) {
    await pause(pauseMs);
    const current = undeliveredHints(await fetchCluster());
    for (const [pair, fewest] of pending) {
      const count = current.get(pair) ?? 0;
      if (count >= fewest) continue;
      deadlineMs = performance.now() + maxWaitMs;
      // Once a pair has been seen without hints, any that it gets were written after this call started.
      if (count === 0) pending.delete(pair);
      else pending.set(pair, count);
    }
  }
  return [...pending.keys()];
}

/**
 * The number of hints of each pair of nodes, keyed by its warning. Ignores hints for members that are down,
 * because the other owners have those writes too.
 */
export function undeliveredHints({ nodes }: AdminCluster): Map<string, number> {
  const up = new Map(nodes.filter(({ responded }) => responded).map(({ id, name }) => [id, name]));
  const pairs = nodes.flatMap(({ name, report }) =>
    Object.entries(report?.hintsByOwner ?? {})
      .filter(([owner, count]) => count > 0 && up.has(owner))
      .map(([owner, count]) => [`${name} holds hints for ${up.get(owner)}`, count] as const),
  );
  return new Map(pairs);
}

/** A file is written out once it reaches this size, which it may exceed by one page. */
const FILE_BYTES = 4 * 1024 * 1024;

/** Writes the entries of a backup to files, with a separate open file for each scan segment. */
class FileWriter {
  readonly #storage: BackupStorage;
  readonly #directory: string;
  readonly #cipher: BackupCipher | undefined;
  readonly #open = new Map<number, CompressedEntries>();
  readonly #files: BackupFile[] = [];
  #fileCount = 0;
  #keys = 0;

  constructor(
    storage: BackupStorage,
    { directory, cipher }: { directory: string; cipher: BackupCipher | undefined },
  ) {
    this.#storage = storage;
    this.#directory = directory;
    this.#cipher = cipher;
  }

  get files(): readonly BackupFile[] {
    return this.#files;
  }

  /** The number of keys added so far. */
  get keys(): number {
    return this.#keys;
  }

  /** @param isLast whether this is the segment's last page, which flushes its open file */
  async add(
    entries: readonly Entry[],
    { segment, isLast }: { segment: number; isLast: boolean },
  ): Promise<void> {
    const open = this.#open.get(segment) ?? new CompressedEntries();
    this.#open.set(segment, open);
    await open.add(entries);
    this.#keys += entries.length;
    if (open.bytes === 0 || (open.bytes < FILE_BYTES && !isLast)) return;
    this.#open.delete(segment);
    await this.#write(open);
  }

  /**
   * Deletes the files written so far. Never rejects: if the storage fails, a later backup prunes the rest.
   */
  async discard(): Promise<void> {
    try {
      for (const { name } of this.#files.splice(0)) await this.#storage.remove(name);
    } catch {
      // The caller has a more relevant error to report.
    }
  }

  async #write(entries: CompressedEntries): Promise<void> {
    this.#fileCount += 1;
    const extension = this.#cipher === undefined ? "jsonl.gz" : "jsonl.gz.encrypted";
    const name = `${this.#directory}${String(this.#fileCount).padStart(6, "0")}.${extension}`;
    const { bytes, stats } = entries.finish((all) => this.#cipher?.encrypt(name, all) ?? all);
    await this.#storage.write(name, bytes);
    this.#files.push({ name, ...stats });
  }
}

const compress = promisify(gzip);

/** The compressed entries of a file that is still being built in memory. */
class CompressedEntries {
  readonly #chunks: Uint8Array[] = [];
  #keys = 0;
  #bytes = 0;
  #uncompressedBytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  /** Compresses each page separately; gzip tools read concatenated members as one file. */
  async add(entries: readonly Entry[]): Promise<void> {
    if (entries.length === 0) return;
    const lines = encodeEntryLines(entries);
    // The lowest level is three times as fast and compresses base64 just as well.
    const chunk = await compress(lines, { level: 1 });
    this.#chunks.push(chunk);
    this.#keys += entries.length;
    this.#bytes += chunk.length;
    this.#uncompressedBytes += lines.length;
  }

  /** @param encrypt the final transformation of the file's bytes */
  finish(encrypt: (bytes: Uint8Array) => Uint8Array): {
    bytes: Uint8Array;
    stats: Omit<BackupFile, "name">;
  } {
    const bytes = encrypt(Buffer.concat(this.#chunks));
    const sha256 = createHash("sha256").update(bytes).digest("hex");
    return {
      bytes,
      stats: { keys: this.#keys, bytes: bytes.length, uncompressedBytes: this.#uncompressedBytes, sha256 },
    };
  }
}
