import { createHash, randomBytes } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";
import { gzip } from "node:zlib";
import type { DynamoClient } from "../../client/client.ts";
import type { Entry } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import type { Page, ScanOptions } from "../../client/options.ts";
import type { AdminRing } from "../../common/api/admin.ts";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { sharedLookMs } from "../../common/api/deployment.ts";
import { linesOfEntries, partPassed, placesAtStart, walkSegments } from "../export/export.ts";
import { BackupCipher } from "./crypto.ts";
import { type BackupFile, dataDirectory, type Manifest, manifestName, newManifest } from "./manifest.ts";
import type { BackupPlace } from "./storage.ts";

/**
 * Creates an online backup by scanning the cluster, and determines whether the backup is guaranteed to
 * contain every write that was acknowledged before it started.
 */


export interface BackupOrder {
  /** Must have retries disabled, because the backup does its own. */
  readonly client: DynamoClient;
  readonly look: () => Promise<AdminCluster>;
  readonly ring: AdminRing;
  readonly place: BackupPlace;
  /** The public keys of those who can read the backup. If empty, the backup is not encrypted. */
  readonly encryptTo: readonly string[];
  readonly onPage: (progress: BackupProgress) => void;
}

export interface BackupProgress {
  /** The fraction of the store scanned so far, from 0 to 1. */
  readonly part: number;
  readonly keys: number;
}

const PAGE_KEYS = 200;
const PAGES_AT_ONCE = 1;
/** A large cluster can have thousands of these warnings; a few are enough to find the cause. */
const MAX_UNDELIVERED_TOLD = 5;

/**
 * Copies every key to `storage`. The manifest is written last, so an interrupted backup does not count and
 * the next one starts over. Rejects with the first persistent error.
 */
export async function takeBackup({
  client,
  look,
  ring,
  place,
  encryptTo,
  onPage,
}: BackupOrder): Promise<Manifest> {
  const secret = encryptTo.length === 0 ? undefined : BackupCipher.forNew(encryptTo);
  const begun = new Date();
  const { clusterId, buckets, parameters } = ring;
  const id = `${begun.toISOString().replaceAll(/[-:.]/g, "")}-${randomBytes(3).toString("hex")}`;
  const cluster = await look();
  const { undelivered, silent, lookAgain } = await watchMembers({ look, ring }, cluster);
  // After a ring recovery there can be fewer members than replicas.
  const replicas = Math.min(
    parameters.replicas,
    ring.members.filter(({ state }) => state !== "joining").length,
  );
  const writeQuorum = Math.min(replicas, cluster.ring?.writeQuorum ?? 1);
  const pages = new OwnerPages((options) => client.scan({ ...options, limit: PAGE_KEYS }), {
    replicas,
    writeQuorum,
  });
  const places = placesAtStart();
  const writer = new FileWriter(place, { folder: `${dataDirectory(clusterId)}${id}/`, cipher: secret?.cipher });
  await walkSegments(
    places,
    (page) => pages.read(page),
    async (entries, segment) => {
      await writer.add(entries, { segment, isLast: places[segment] === null });
      if (pages.fewest < replicas) await lookAgain();
      onPage({ part: partPassed(places), keys: writer.keys });
    },
    PAGES_AT_ONCE,
  ).catch(async (error: unknown) => {
    // Only a successful backup prunes, so on a full volume these files would make every later backup fail.
    await writer.discard();
    throw error;
  });
  const { files, keys } = writer;
  const doubts = [
    ...doubtsAbout(pages.fewest, { replicas, writeQuorum }),
    ...silent.doubts(writeQuorum),
    ...undelivered.slice(0, MAX_UNDELIVERED_TOLD),
  ];
  const manifest = newManifest({
    id,
    clusterId,
    begun: begun.toISOString(),
    ended: new Date().toISOString(),
    complete: doubts.length === 0,
    doubts,
    keys,
    bytes: files.reduce((sum, file) => sum + file.bytes, 0),
    buckets,
    encryption: secret?.encryption,
    files,
  });
  await place.write(manifestName(manifest), Buffer.from(`${JSON.stringify(manifest, undefined, 1)}\n`));
  return manifest;
}

/**
 * Waits for pending hints. While owners are missing afterward, call `recheck` to record who is unresponsive.
 */
async function watchMembers({ look, ring }: Pick<BackupOrder, "look" | "ring">, { nodes }: AdminCluster) {
  const hasFallbacks = ring.members.length > ring.parameters.replicas;
  const lookMs = sharedLookMs(nodes.length);
  // Let the node's cached cluster view expire; one from before the backup would miss the latest hints.
  if (hasFallbacks) await pause(lookMs);
  const silent = new SilentMembers();
  const undelivered = await awaitHints(async () => {
    const cluster = await look();
    silent.sawAtStart(cluster);
    return cluster;
  });
  let lookedMs = -Infinity;
  const lookAgain = async (): Promise<void> => {
    if (!hasFallbacks || performance.now() - lookedMs < lookMs) return;
    silent.sawLater(await look());
    lookedMs = performance.now();
  };
  return { undelivered, silent, lookAgain };
}

/** Warns unless every page was read from at least N−W+1 owners, the number that overlaps any write quorum. */
export function doubtsAbout(
  fewest: number,
  { replicas, writeQuorum }: { replicas: number; writeQuorum: number },
): string[] {
  if (fewest > replicas - writeQuorum) return [];
  return [`only ${fewest} of ${replicas} owners answered for some keys`];
}

/** How long a page waits for enough owners before the backup settles for fewer. */
const FEWER_AFTER_MS = 30_000;

/**
 * Reads each page from as many owners as respond, so that it also finds a write that only one owner has
 * because the others are or were down. It throws the errors of a scan; the caller should retry the page.
 */
export class OwnerPages {
  readonly #scan: (options: ScanOptions) => Promise<Page<Entry>>;
  readonly #replicas: number;
  readonly #fewerAfterMs: number;
  /** How many owners must respond. Initially N−W+1, which overlaps any write quorum. */
  #least: number;
  /** By segment: when its next page first failed for lack of owners. */
  readonly #failingSinceMs = new Map<number, number>();
  #fewest: number;

  constructor(
    scan: (options: ScanOptions) => Promise<Page<Entry>>,
    { replicas, writeQuorum }: { replicas: number; writeQuorum: number },
    fewerAfterMs = FEWER_AFTER_MS,
  ) {
    this.#scan = scan;
    this.#replicas = replicas;
    this.#fewerAfterMs = fewerAfterMs;
    this.#least = replicas + 1 - writeQuorum;
    this.#fewest = replicas;
  }

  /** The smallest number of owners that responded for any page. */
  get fewest(): number {
    return this.#fewest;
  }

  async read(options: ScanOptions): Promise<Page<Entry>> {
    const segment = options.part?.segment ?? 0;
    for (let r = this.#replicas; ; r--) {
      try {
        const page = await this.#scan({ ...options, r });
        this.#failingSinceMs.delete(segment);
        this.#fewest = Math.min(this.#fewest, r);
        return page;
      } catch (error) {
        if (!(error instanceof DynamoError) || error.code !== "quorum_unreachable") throw error;
        if (r > this.#least) continue;
        this.#needFewer(segment);
        throw error;
      }
    }
  }

  /** Lowers the requirement after a timeout, because a possibly incomplete backup is better than none. */
  #needFewer(segment: number): void {
    const nowMs = performance.now();
    const sinceMs = this.#failingSinceMs.get(segment) ?? nowMs;
    this.#failingSinceMs.set(segment, sinceMs);
    if (nowMs - sinceMs < this.#fewerAfterMs || this.#least === 1) return;
    this.#least -= 1;
    this.#failingSinceMs.clear();
  }
}

const MAX_TOLD = 5;

/**
 * Tracks the members that could hide a write from the backup. An acknowledged write has W replicas, each on
 * an owner or a fallback node. A member hides one if it is unresponsive at the start, so that hints from or
 * for it are not awaited, or if it is unresponsive when the key is read. W such members can hide the write
 * entirely, even if they are not down at the same time.
 */
export class SilentMembers {
  readonly #atStart = new Set<string>();
  #most: ReadonlySet<string> = this.#atStart;

  /** Call for each cluster view fetched before the first page. */
  sawAtStart(cluster: AdminCluster): void {
    for (const name of silentIn(cluster)) this.#atStart.add(name);
  }

  sawLater(cluster: AdminCluster): void {
    const both = new Set([...this.#atStart, ...silentIn(cluster)]);
    if (both.size > this.#most.size) this.#most = both;
  }

  doubts(writeQuorum: number): string[] {
    const { size } = this.#most;
    if (size < writeQuorum) return [];
    const names = [...this.#most].slice(0, MAX_TOLD);
    const others = size > names.length ? ` and ${size - names.length} others` : "";
    return [`${names.join(", ")}${others} did not answer, and may keep writes for others`];
  }
}

function silentIn({ nodes }: AdminCluster): string[] {
  return nodes
    .filter(({ answered, member, state }) => member !== "none" && (!answered || state === "recovering"))
    .map(({ name }) => name);
}

/** A node delivers hints when their owner connects, and every 10 s. */
const MAX_WAIT_MS = 60_000;
const PAUSE_MS = 1_000;

/**
 * Waits until all hints that were written before this call for members that are up have been delivered. A
 * scan reads only owners, so it would miss a write that only fallback nodes have. Returns a warning for each
 * pair of nodes that still has hints after a minute.
 *
 * @param fetchCluster fetches the cluster view from a node
 */
export async function awaitHints(
  look: () => Promise<AdminCluster>,
  { maxWaitMs = MAX_WAIT_MS, pauseMs = PAUSE_MS } = {},
): Promise<string[]> {
  const endMs = performance.now() + maxWaitMs;
  let open = undeliveredHints(await look());
  while (open.length > 0 && performance.now() < endMs) {
    await pause(pauseMs);
    const now = new Set(undeliveredHints(await look()));
    // Once a pair has been seen without hints, any that it has now were written after this call started.
    open = open.filter((each) => now.has(each));
  }
  return open;
}

/** Ignores hints for members that are down, because the other owners have those writes too. */
export function undeliveredHints({ nodes }: AdminCluster): string[] {
  const up = new Map(nodes.filter(({ answered }) => answered).map(({ id, name }) => [id, name]));
  return nodes.flatMap(({ name, report }) =>
    Object.entries(report?.hintFor ?? {})
      .filter(([owner, writes]) => writes > 0 && up.has(owner))
      .map(([owner]) => `${name} keeps writes for ${up.get(owner)}`),
  );
}

/** A file is written out once it reaches this size, which it may exceed by one page. */
const FILE_BYTES = 4 * 1024 * 1024;

/** Writes the entries of a backup to files, with a separate open file for each scan segment. */
class FileWriter {
  readonly #place: BackupPlace;
  readonly #folder: string;
  readonly #cipher: BackupCipher | undefined;
  readonly #open = new Map<number, PackedEntries>();
  readonly #files: BackupFile[] = [];
  #begun = 0;
  #keys = 0;

  constructor(place: BackupPlace, { folder, cipher }: { folder: string; cipher: BackupCipher | undefined }) {
    this.#place = place;
    this.#folder = folder;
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
    const open = this.#open.get(segment) ?? new PackedEntries();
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
      for (const { name } of this.#files.splice(0)) await this.#place.remove(name);
    } catch {
      // The caller has a more relevant error to report.
    }
  }

  async #write(entries: PackedEntries): Promise<void> {
    this.#begun += 1;
    const ending = this.#cipher === undefined ? "jsonl.gz" : "jsonl.gz.encrypted";
    const name = `${this.#folder}${String(this.#begun).padStart(6, "0")}.${ending}`;
    const { bytes, about } = entries.finish((all) => this.#cipher?.encrypt(name, all) ?? all);
    await this.#place.write(name, bytes);
    this.#files.push({ name, ...about });
  }
}

const packed = promisify(gzip);

/** The compressed entries of a file that is still being built in memory. */
class PackedEntries {
  readonly #pieces: Uint8Array[] = [];
  #keys = 0;
  #bytes = 0;
  #uncompressedBytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  /** Compresses each page separately; gzip tools read concatenated members as one file. */
  async add(entries: readonly Entry[]): Promise<void> {
    if (entries.length === 0) return;
    const lines = linesOfEntries(entries);
    // The lowest level is three times as fast and compresses base64 just as well.
    const piece = await packed(lines, { level: 1 });
    this.#pieces.push(piece);
    this.#keys += entries.length;
    this.#bytes += piece.length;
    this.#uncompressedBytes += lines.length;
  }

  /** @param encrypt the final transformation of the file's bytes */
  finish(encrypt: (bytes: Uint8Array) => Uint8Array): {
    bytes: Uint8Array;
    about: Omit<BackupFile, "name">;
  } {
    const bytes = encrypt(Buffer.concat(this.#pieces));
    const sha256 = createHash("sha256").update(bytes).digest("hex");
    return { bytes, about: { keys: this.#keys, bytes: bytes.length, uncompressedBytes: this.#uncompressedBytes, sha256 } };
  }
}
