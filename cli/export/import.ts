import { createHash, randomUUID } from "node:crypto";
import { type AdminClient, callAnyNode } from "../../client/admin.ts";
import type { DynamoClient } from "../../client/client.ts";
import { type Entry, parseEntry, type Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { keyPath, parseJson, pathSegment } from "../../client/http.ts";
import { MAX_TTL_SECONDS } from "../../common/api/http.ts";
import { withRetries } from "./export.ts";

/**
 * Imports the lines of an export or a backup through the client API. An import is idempotent, and by default
 * never overwrites or resurrects a key.
 */

/**
 * The result of importing one key. Only `stored` writes anything.
 *
 * - same: the key already has these values
 * - changed: the key has different values
 * - deleted: the key was deleted or has expired, and the store still has its tombstone
 * - expired: the exported values have expired since the export
 */
export type EntryResult = "stored" | "same" | "changed" | "deleted" | "expired";

/**
 * Decides from the key's current state. By default only keys unknown to the store are written, so that values
 * replaced or deleted since the export do not come back.
 */
function classifyEntry(
  exported: readonly Sibling[],
  current: Pick<Entry, "exists" | "siblings">,
  { replace, isDeleted }: { replace: boolean; isDeleted: boolean },
): EntryResult {
  if (isSame(exported, current.siblings)) return "same";
  if (replace) return "stored";
  if (current.exists) return "changed";
  return isDeleted ? "deleted" : "stored";
}

function isSame(exported: readonly Sibling[], current: readonly Sibling[]): boolean {
  return exported.length === current.length && isSubset(exported, current);
}

/** Ignores expiry times, which renewals can change without changing the value. */
function isSubset(subset: readonly Sibling[], superset: readonly Sibling[]): boolean {
  const remaining = [...superset];
  for (const { bytes, contentType } of subset) {
    const index = remaining.findIndex(
      (each) => each.contentType === contentType && Buffer.compare(each.bytes, bytes) === 0,
    );
    if (index < 0) return false;
    remaining.splice(index, 1);
  }
  return true;
}

export interface ImportEntryOptions {
  readonly replace: boolean;
  /** Only determines the result, without writing. */
  readonly dryRun: boolean;
  readonly buckets: BucketProbe;
  /** Whether the store holds a write of this key with one of these request IDs. */
  readonly hasWrite: (entry: Entry, requestIds: ReadonlySet<string>) => Promise<boolean>;
}

/**
 * Reads the key and writes the exported values if needed, as siblings of each other. A last-write-wins bucket
 * gets only the latest.
 */
async function importEntry(
  client: DynamoClient,
  entry: Entry,
  { replace, dryRun, buckets, hasWrite }: ImportEntryOptions,
): Promise<EntryResult> {
  const { bucket, key } = entry;
  const nowMs = Date.now();
  const unexpired = entry.siblings.filter(
    ({ expires }) => expires === undefined || expires.getTime() > nowMs,
  );
  if (unexpired.length === 0) return "expired";
  const isLww = await buckets.isLww(entry);
  const values = isLww ? [latestSibling(unexpired)] : unexpired;
  const current = await withRetries(() => readFromOwners(client, entry));
  const result = classifyEntry(values, current, { replace, isDeleted: await buckets.isDeleted(current) });
  // An earlier import may have been interrupted between two siblings of this key.
  const isPartialImport =
    result === "changed" &&
    isSubset(current.siblings, values) &&
    (await withRetries(() => hasWrite(entry, new Set(values.map((each) => deriveRequestId(entry, each))))));
  if (result !== "stored" && !isPartialImport) return result;
  if (dryRun) return "stored";
  // If the key was not found, send the read's context so that a concurrent delete wins over this write.
  const context = replace || !current.exists ? current.context : "";
  // With the current time as its timestamp, the old value would win over a client's write since the get.
  const modified = isLww ? latestSibling([...values, ...current.siblings]).modified : undefined;
  await Promise.all(
    values.map((sibling) => putIdempotent(client, { bucket, key, context }, sibling, modified)),
  );
  return "stored";
}

/**
 * Reads a key from a majority of its owners. While owners are down, fallback nodes respond without knowing
 * the key, so a deleted or changed key would look unknown and its old value would come back.
 */
async function readFromOwners(client: DynamoClient, { bucket, key }: Entry): Promise<Entry> {
  const current = await client.get(bucket, key);
  if (current.owners === undefined) return current;
  const majority = Math.floor(current.owners.total / 2) + 1;
  return current.owners.responded >= majority
    ? current
    : client.get(bucket, key, { r: majority, pr: majority });
}

function latestSibling(siblings: readonly Sibling[]): Sibling {
  const timeOf = ({ modified }: Sibling): number => modified?.getTime() ?? 0;
  return siblings.reduce((latest, each) => (timeOf(each) > timeOf(latest) ? each : latest));
}

/**
 * Every import of the same value is an attempt of the same write. If the store has already seen it, nothing
 * changes, even if the value has been replaced since.
 */
async function putIdempotent(
  client: DynamoClient,
  target: Pick<Entry, "bucket" | "key" | "context">,
  sibling: Sibling,
  modified: Date | undefined,
): Promise<void> {
  const { bytes, contentType, expires } = sibling;
  const requestId = deriveRequestId(target, sibling);
  await withRetries(() => {
    const ttlSeconds = remainingTtlSeconds(expires, Math.min(modified?.getTime() ?? Infinity, Date.now()));
    return client.put(target, bytes, {
      contentType,
      ttlSeconds,
      modified,
      requestId,
      attempt: CONTENT_ADDRESSED_ATTEMPT,
    });
  });
}

/** Returns an explicit 0 for a value without expiry; otherwise the bucket's default TTL would apply. */
function remainingTtlSeconds(expires: Date | undefined, sinceMs: number): number {
  if (expires === undefined) return 0;
  return Math.min(MAX_TTL_SECONDS, Math.max(1, Math.ceil((expires.getTime() - sinceMs) / 1_000)));
}

function deriveRequestId({ bucket, key }: Pick<Entry, "bucket" | "key">, sibling: Sibling): string {
  const identity = `${keyPath(bucket, key)}\n${sibling.contentType}\n${sibling.modified?.toISOString() ?? ""}\n`;
  return createHash("sha256").update(identity).update(sibling.bytes).digest("base64url");
}

/**
 * From the third attempt on, the store identifies a write by its content alone
 * (docs/contributing/decisions/0002).
 */
const CONTENT_ADDRESSED_ATTEMPT = 3;

export interface ImportLinesOptions {
  readonly lines: AsyncIterable<Line>;
  /** The name of the source, for error messages. */
  readonly from: string;
  readonly replace: boolean;
  /** Counts the results without writing anything. */
  readonly dryRun: boolean;
  /** The cluster's admin ports. Without them, a partially imported key is not completed. */
  readonly admins: readonly AdminClient[];
  readonly progress: ImportProgress;
  /** Called after each line. */
  readonly onLine: () => void;
  /** Called when the store rejects a key. The import continues with the other keys. */
  readonly onRejected: (name: string, error: DynamoError) => void;
}

/** How many keys are imported concurrently. */
const CONCURRENCY = 32;
/** Reading pauses while the lines in flight exceed this size. Each line is in memory several times over. */
const MAX_INFLIGHT_BYTES = 8 * 1024 * 1024;

/** Imports the keys of an export or a backup. Rejects with the first persistent error. */
export async function importLines(client: DynamoClient, options: ImportLinesOptions): Promise<void> {
  const { lines, from, progress } = options;
  const buckets = new BucketProbe(client);
  let lineNumber = 0;
  const inFlight = new Set<Promise<void>>();
  const errors: unknown[] = [];
  let inflightBytes = 0;
  let onCapacity = (): void => undefined;
  const isFull = (): boolean => inFlight.size >= CONCURRENCY || inflightBytes >= MAX_INFLIGHT_BYTES;
  const start = (entry: Entry, length: number, end: number): void => {
    const work = importOrReject(client, { entry, buckets }, options)
      .then((result) => {
        progress.add(result, { end });
        options.onLine();
      })
      .catch((error: unknown) => void errors.push(error))
      .finally(() => {
        inFlight.delete(work);
        inflightBytes -= length;
        if (!isFull()) onCapacity();
      });
    inFlight.add(work);
    inflightBytes += length;
  };
  const waitForCapacity = (): Promise<void> => new Promise((resolve) => (onCapacity = resolve));
  try {
    for await (const { bytes, end } of lines) {
      if (errors.length > 0) break;
      lineNumber += 1;
      const entry = parseEntry(parseJson(bytes));
      if (entry === undefined) throw invalidLineError(from, lineNumber);
      start(entry, bytes.length, end);
      if (isFull()) await waitForCapacity();
    }
  } finally {
    // Let in-flight writes finish before failing.
    await Promise.all(inFlight);
  }
  if (errors.length > 0) throw errors[0];
}

async function importOrReject(
  client: DynamoClient,
  { entry, buckets }: { entry: Entry; buckets: BucketProbe },
  { replace, dryRun, admins, onRejected }: ImportLinesOptions,
): Promise<ImportResult> {
  const entryOptions: ImportEntryOptions = {
    replace,
    dryRun,
    buckets,
    hasWrite: (target, requestIds) => replicasHaveWrite(admins, target, requestIds),
  };
  try {
    return await importEntry(client, entry, entryOptions);
  } catch (error) {
    if (!(error instanceof DynamoError) || !isRejection(error)) throw error;
    onRejected(keyPath(entry.bucket, entry.key), error);
    return "rejected";
  }
}

/**
 * Whether the node rejected this particular key or value, for example as too large, so that others may
 * succeed.
 */
function isRejection({ status, code, retriable }: DynamoError): boolean {
  return status !== undefined && status < 500 && !retriable && code !== "invalid_response";
}

function invalidLineError(from: string, line: number): DynamoError {
  const message = `${from}:${line}: not a valid export line. All earlier lines were imported; fix this one and import again`;
  return new DynamoError(message, { code: "invalid_argument" });
}

/** The result for one key. `corrupt` means that its backup file could not be read. */
export type ImportResult = EntryResult | "rejected" | "corrupt";

export type Counts = Record<ImportResult, number>;

/**
 * Counts the results of an import. There is deliberately no checkpoint: it would be wrong as soon as an
 * imported key was lost, so every run checks every key.
 */
export class ImportProgress {
  readonly counts: Counts = {
    stored: 0,
    same: 0,
    changed: 0,
    deleted: 0,
    expired: 0,
    rejected: 0,
    corrupt: 0,
  };
  /** The total size of all lines, in bytes. */
  readonly size: number;
  /** Lines are imported concurrently, so some before this offset may still be in flight. */
  #bytes = 0;
  #keys = 0;

  constructor(size: number) {
    this.size = size;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get keys(): number {
    return this.#keys;
  }

  /** @param end the offset of the next line */
  add(result: ImportResult, { end, keys = 1 }: { end: number; keys?: number }): void {
    this.#bytes = Math.max(this.#bytes, end);
    this.#keys += keys;
    this.counts[result] += keys;
  }
}

/**
 * Infers a bucket's conflict policy from the contexts it returns, by reading one random key per bucket. Only
 * last-write-wins buckets return a context for a key that was never written. That context covers nothing, so
 * any context that covers a write is longer.
 */
class BucketProbe {
  readonly #client: DynamoClient;
  /** By bucket: the length of that empty context. */
  readonly #emptyContextLengths = new Map<string, Promise<number>>();

  constructor(client: DynamoClient) {
    this.#client = client;
  }

  /** Whether the store still has a record that the key was deleted or has expired. */
  async isDeleted({ bucket, exists, context }: Entry): Promise<boolean> {
    return !exists && context !== "" && context.length > (await this.#emptyContextLength(bucket));
  }

  /** False if the bucket returns siblings. */
  async isLww({ bucket }: Pick<Entry, "bucket">): Promise<boolean> {
    return (await this.#emptyContextLength(bucket)) > 0;
  }

  #emptyContextLength(bucket: Entry["bucket"]): Promise<number> {
    const name = pathSegment(bucket, "bucket");
    const cached = this.#emptyContextLengths.get(name);
    if (cached !== undefined) return cached;
    if (this.#emptyContextLengths.size === MAX_BUCKETS) this.#emptyContextLengths.clear();
    const probe = withRetries(() => this.#client.get(bucket, randomUUID())).then(
      ({ context }) => context.length,
    );
    this.#emptyContextLengths.set(name, probe);
    return probe;
  }
}

const MAX_BUCKETS = 10_000;

/**
 * Whether any owner's replica of the key has a write with one of these request IDs. This distinguishes a
 * partially imported key from one whose conflict a client has resolved; both have a subset of the exported
 * values.
 *
 * A stale result is harmless: the store has already seen these writes, so repeating them changes nothing.
 *
 * @param admins without any, the check is impossible and the result is false
 */
async function replicasHaveWrite(
  admins: readonly AdminClient[],
  { bucket, key }: Pick<Entry, "bucket" | "key">,
  requestIds: ReadonlySet<string>,
): Promise<boolean> {
  if (admins.length === 0) return false;
  const { owners } = await callAnyNode(admins, (admin) => admin.preferenceList(bucket, key));
  for (const { id } of owners) {
    try {
      const { dots } = await callAnyNode(admins, (admin) => admin.replica(id, bucket, key));
      if (dots.some(({ requestId }) => requestIds.has(requestId))) return true;
    } catch (error) {
      // Another owner may have a replica and be reachable.
      if (!(error instanceof DynamoError) || !SKIPPABLE_CODES.has(error.code)) throw error;
    }
  }
  return false;
}

const SKIPPABLE_CODES: ReadonlySet<string> = new Set(["no_replica", "members_unreachable"]);

export interface Line {
  readonly bytes: Uint8Array;
  /** The file offset of the next line. */
  readonly end: number;
}

/**
 * Splits a stream of chunks into lines. Holds one line and one chunk in memory.
 *
 * @param name the file name, for error messages
 * @param start the file offset of the first chunk
 */
export async function* splitLines(
  chunks: AsyncIterable<Buffer>,
  { name, start }: { name: string; start: number },
): AsyncGenerator<Line, void, undefined> {
  let fragments: Buffer[] = [];
  let bufferedBytes = 0;
  let end = start;
  for await (const chunk of chunks) {
    let from = 0;
    for (let at = chunk.indexOf(NEWLINE); at >= 0; at = chunk.indexOf(NEWLINE, from)) {
      const bytes = Buffer.concat([...fragments, chunk.subarray(from, at)]);
      fragments = [];
      bufferedBytes = 0;
      end += bytes.length + 1;
      yield { bytes, end };
      from = at + 1;
    }
    fragments.push(chunk.subarray(from));
    bufferedBytes += chunk.length - from;
    if (bufferedBytes > MAX_LINE_BYTES) {
      const message = `${name}: not an export file: the line after byte ${end} exceeds ${MAX_LINE_BYTES} bytes`;
      throw new DynamoError(message, { code: "invalid_argument" });
    }
  }
  if (bufferedBytes > 0) yield { bytes: Buffer.concat(fragments), end: end + bufferedBytes };
}

const NEWLINE = 10;
/** Matches the largest response that the client accepts. */
const MAX_LINE_BYTES = 64 * 1024 * 1024;
