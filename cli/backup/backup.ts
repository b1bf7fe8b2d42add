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

export interface BackupOrder {
  /** Without retries of its own: this repeats what fails. */
  readonly client: DynamoClient;
  readonly look: () => Promise<AdminCluster>;
  readonly ring: AdminRing;
  readonly place: BackupPlace;
  /** The public keys whose owners can read the backup. If there is none, it is not encrypted. */
  readonly encryptTo: readonly string[];
  readonly onPage: (progress: BackupProgress) => void;
}

export interface BackupProgress {
  /** Of the store, from 0 to 1. */
  readonly part: number;
  readonly keys: number;
}

const PAGE_KEYS = 200;
const PAGES_AT_ONCE = 1;
/** In a large cluster there can be thousands. These few lead to the reason. */
const MAX_UNDELIVERED_TOLD = 5;

/**
 * Copies every key to `place`. The manifest comes last. So a backup that was ended does not count, and the
 * next one begins from the start. Rejects with the first error that stays.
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
  // After a recovery there can be fewer members than copies.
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
    // Only a backup that succeeds prunes. On a full volume, these files would let every later one fail.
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

/** Waits for hints. Afterwards, call `lookAgain` while owners are missing: it notes who is silent then. */
async function watchMembers({ look, ring }: Pick<BackupOrder, "look" | "ring">, { nodes }: AdminCluster) {
  const hasFallbacks = ring.members.length > ring.parameters.replicas;
  const lookMs = sharedLookMs(nodes.length);
  // A look that is older than the backup lacks the latest hints.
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

/** Of N owners, any N−W+1 have a write that W have. */
export function doubtsAbout(
  fewest: number,
  { replicas, writeQuorum }: { replicas: number; writeQuorum: number },
): string[] {
  if (fewest > replicas - writeQuorum) return [];
  return [`only ${fewest} of ${replicas} owners answered for some keys`];
}

/** How long a page waits for enough owners before fewer must do. */
const FEWER_AFTER_MS = 30_000;

/**
 * Reads each page from as many owners as answer. So it also finds a write that only one owner has, because
 * the others are away or were when it was made. Its errors are those of a scan: repeat the page then.
 */
export class OwnerPages {
  readonly #scan: (options: ScanOptions) => Promise<Page<Entry>>;
  readonly #replicas: number;
  readonly #fewerAfterMs: number;
  /** How many owners must answer. At first, any group of this size has every write that W owners have. */
  #least: number;
  /** By segment: when its next page first had too few. */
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

  /** How many owners have answered for each page at least. */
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

  /** A backup that may lack something is better than none. */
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
 * A write that was acknowledged has W copies, each on its owner or on a stand-in. A member hides one of them
 * from a backup in two cases. It is silent at the start, so hints of it or for it are not awaited. Or it is
 * silent when the key is read. W members can hide all copies, also if they are not silent at the same time.
 */
export class SilentMembers {
  readonly #atStart = new Set<string>();
  #most: ReadonlySet<string> = this.#atStart;

  /** For each look before the first page. */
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
 * Waits until no member keeps a write for another one that is up, from before this call. A scan reads owners
 * alone, so it would not find a write that only stand-ins have. Returns what was still open after a minute,
 * in words.
 *
 * @param look asks a node for the whole cluster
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
    // Once there was none, all that is kept now was written after this call began.
    open = open.filter((each) => now.has(each));
  }
  return open;
}

/** What a member keeps for one that is away is no matter: the other owners have it too. */
export function undeliveredHints({ nodes }: AdminCluster): string[] {
  const up = new Map(nodes.filter(({ answered }) => answered).map(({ id, name }) => [id, name]));
  return nodes.flatMap(({ name, report }) =>
    Object.entries(report?.hintFor ?? {})
      .filter(([owner, writes]) => writes > 0 && up.has(owner))
      .map(([owner]) => `${name} keeps writes for ${up.get(owner)}`),
  );
}

/** A file is stored when it has grown to this. It may exceed it by one page. */
const FILE_BYTES = 4 * 1024 * 1024;

/** Writes the entries of a backup into files. Each segment of the store fills a file of its own. */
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

  /** How many were added. */
  get keys(): number {
    return this.#keys;
  }

  /** @param isLast whether the segment has no more. Otherwise its last file may not be written yet */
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

  /** Removes what was written. Never rejects: if the place fails, a later backup prunes the rest. */
  async discard(): Promise<void> {
    try {
      for (const { name } of this.#files.splice(0)) await this.#place.remove(name);
    } catch {
      // The caller has a better error to tell.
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

/** The entries of a file that is being made. It holds them packed, in memory. */
class PackedEntries {
  readonly #pieces: Uint8Array[] = [];
  #keys = 0;
  #bytes = 0;
  #uncompressedBytes = 0;

  get bytes(): number {
    return this.#bytes;
  }

  /** Each page is packed by itself. Programs for gzip read such pieces as one file. */
  async add(entries: readonly Entry[]): Promise<void> {
    if (entries.length === 0) return;
    const lines = linesOfEntries(entries);
    // The least effort is three times as quick, and base64 shrinks with it as well.
    const piece = await packed(lines, { level: 1 });
    this.#pieces.push(piece);
    this.#keys += entries.length;
    this.#bytes += piece.length;
    this.#uncompressedBytes += lines.length;
  }

  /** @param encrypt the last thing that happens to the bytes of the file */
  finish(encrypt: (bytes: Uint8Array) => Uint8Array): {
    bytes: Uint8Array;
    about: Omit<BackupFile, "name">;
  } {
    const bytes = encrypt(Buffer.concat(this.#pieces));
    const sha256 = createHash("sha256").update(bytes).digest("hex");
    return { bytes, about: { keys: this.#keys, bytes: bytes.length, uncompressedBytes: this.#uncompressedBytes, sha256 } };
  }
}
