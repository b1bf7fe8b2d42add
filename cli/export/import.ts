import { createHash, randomUUID } from "node:crypto";
import { type AdminClient, askAny } from "../../client/admin.ts";
import type { DynamoClient } from "../../client/client.ts";
import { type Entry, entryOf, type Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { keyPath, parseJson, pathSegment } from "../../client/http.ts";
import { MAX_TTL_SECONDS } from "../../common/api/http.ts";
import { patiently } from "./export.ts";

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
export type Fate = "stored" | "same" | "changed" | "deleted" | "expired";

/**
 * Decides from the key's current state. By default only keys unknown to the store are written, so that values
 * replaced or deleted since the export do not come back.
 */
function fateOf(
  exported: readonly Sibling[],
  found: Pick<Entry, "exists" | "siblings">,
  { replace, isDeleted }: { replace: boolean; isDeleted: boolean },
): Fate {
  if (isSame(exported, found.siblings)) return "same";
  if (replace) return "stored";
  if (found.exists) return "changed";
  return isDeleted ? "deleted" : "stored";
}

function isSame(exported: readonly Sibling[], found: readonly Sibling[]): boolean {
  return exported.length === found.length && isPart(exported, found);
}

/** Ignores expiry times, which renewals can change without changing the value. */
function isPart(part: readonly Sibling[], whole: readonly Sibling[]): boolean {
  const left = [...whole];
  for (const { bytes, contentType } of part) {
    const at = left.findIndex(
      (each) => each.contentType === contentType && Buffer.compare(each.bytes, bytes) === 0,
    );
    if (at < 0) return false;
    left.splice(at, 1);
  }
  return true;
}

export interface EntryImport {
  readonly replace: boolean;
  /** Only determines the result, without writing. */
  readonly isDry: boolean;
  readonly answers: BucketAnswers;
  /** Whether the store holds a write of this key with one of these request IDs. */
  readonly hasWriteOf: (entry: Entry, names: ReadonlySet<string>) => Promise<boolean>;
}

/**
 * Reads the key and writes the exported values if needed, as siblings of each other. A last-write-wins bucket
 * gets only the latest.
 */
async function importEntry(
  client: DynamoClient,
  entry: Entry,
  { replace, isDry, answers, hasWriteOf }: EntryImport,
): Promise<Fate> {
  const { bucket, key } = entry;
  const nowMs = Date.now();
  const all = entry.siblings.filter(({ expires }) => expires === undefined || expires.getTime() > nowMs);
  if (all.length === 0) return "expired";
  const showsLatest = await answers.showsLatest(entry);
  const living = showsLatest ? [latestOf(all)] : all;
  const found = await patiently(() => readFromOwners(client, entry));
  const fate = fateOf(living, found, { replace, isDeleted: await answers.isDeleted(found) });
  // An earlier import may have been interrupted between two siblings of this key.
  const isBegun =
    fate === "changed" &&
    isPart(found.siblings, living) &&
    (await patiently(() => hasWriteOf(entry, new Set(living.map((each) => nameOfWrite(entry, each))))));
  if (fate !== "stored" && !isBegun) return fate;
  if (isDry) return "stored";
  // If the key was not found, send the read's context so that a concurrent delete wins over this write.
  const context = replace || !found.exists ? found.context : "";
  // With the current time as its timestamp, the old value would win over a client's write since the get.
  const modified = showsLatest ? latestOf([...living, ...found.siblings]).modified : undefined;
  await Promise.all(living.map((sibling) => putAgain(client, { bucket, key, context }, sibling, modified)));
  return "stored";
}

/**
 * Reads a key from a majority of its owners. While owners are down, fallback nodes respond without knowing
 * the key, so a deleted or changed key would look unknown and its old value would come back.
 */
async function readFromOwners(client: DynamoClient, { bucket, key }: Entry): Promise<Entry> {
  const found = await client.get(bucket, key);
  if (found.owners === undefined) return found;
  const most = Math.floor(found.owners.total / 2) + 1;
  return found.owners.answered >= most ? found : client.get(bucket, key, { r: most, pr: most });
}

function latestOf(siblings: readonly Sibling[]): Sibling {
  const timeOf = ({ modified }: Sibling): number => modified?.getTime() ?? 0;
  return siblings.reduce((latest, each) => (timeOf(each) > timeOf(latest) ? each : latest));
}

/**
 * Every import of the same value is an attempt of the same write. If the store has already seen it, nothing
 * changes, even if the value has been replaced since.
 */
async function putAgain(
  client: DynamoClient,
  target: Pick<Entry, "bucket" | "key" | "context">,
  sibling: Sibling,
  modified: Date | undefined,
): Promise<void> {
  const { bytes, contentType, expires } = sibling;
  const requestId = nameOfWrite(target, sibling);
  await patiently(() => {
    const ttlSeconds = secondsLeft(expires, Math.min(modified?.getTime() ?? Infinity, Date.now()));
    return client.put(target, bytes, {
      contentType,
      ttlSeconds,
      modified,
      requestId,
      attempt: LATER_ATTEMPT,
    });
  });
}

/** Returns an explicit 0 for a value without expiry; otherwise the bucket's default TTL would apply. */
function secondsLeft(expires: Date | undefined, sinceMs: number): number {
  if (expires === undefined) return 0;
  return Math.min(MAX_TTL_SECONDS, Math.max(1, Math.ceil((expires.getTime() - sinceMs) / 1_000)));
}

function nameOfWrite({ bucket, key }: Pick<Entry, "bucket" | "key">, sibling: Sibling): string {
  const about = `${keyPath(bucket, key)}\n${sibling.contentType}\n${sibling.modified?.toISOString() ?? ""}\n`;
  return createHash("sha256").update(about).update(sibling.bytes).digest("base64url");
}

/**
 * From the third attempt on, the store identifies a write by its content alone
 * (docs/explanation/decisions/0002).
 */
const LATER_ATTEMPT = 3;

export interface LineImport {
  readonly lines: AsyncIterable<Line>;
  /** The name of the source, for error messages. */
  readonly from: string;
  readonly replace: boolean;
  /** Counts the results without writing anything. */
  readonly isDry: boolean;
  /** The cluster's admin ports. Without them, a partially imported key is not completed. */
  readonly admins: readonly AdminClient[];
  readonly progress: ImportProgress;
  /** Called after each line. */
  readonly onLine: () => void;
  /** Called when the store rejects a key. The import continues with the other keys. */
  readonly onRefused: (name: string, error: DynamoError) => void;
}

/** How many keys are imported concurrently. */
const PARALLEL = 32;
/** Reading pauses while the lines in flight exceed this size. Each line is in memory several times over. */
const BYTES_AT_ONCE = 8 * 1024 * 1024;

/** Imports the keys of an export or a backup. Rejects with the first persistent error. */
export async function importLines(client: DynamoClient, order: LineImport): Promise<void> {
  const { lines, from, progress } = order;
  const answers = new BucketAnswers(client);
  let number = 0;
  const underWay = new Set<Promise<void>>();
  const errors: unknown[] = [];
  let heldBytes = 0;
  let onRoom = (): void => undefined;
  const isFull = (): boolean => underWay.size >= PARALLEL || heldBytes >= BYTES_AT_ONCE;
  const begin = (entry: Entry, length: number, end: number): void => {
    const work = outcomeOf(client, { entry, answers }, order)
      .then((outcome) => {
        progress.add(outcome, { end });
        order.onLine();
      })
      .catch((error: unknown) => void errors.push(error))
      .finally(() => {
        underWay.delete(work);
        heldBytes -= length;
        if (!isFull()) onRoom();
      });
    underWay.add(work);
    heldBytes += length;
  };
  const room = (): Promise<void> => new Promise((resolve) => (onRoom = resolve));
  try {
    for await (const { bytes, end } of lines) {
      if (errors.length > 0) break;
      number += 1;
      const entry = entryOf(parseJson(bytes));
      if (entry === undefined) throw notOfExport(from, number);
      begin(entry, bytes.length, end);
      if (isFull()) await room();
    }
  } finally {
    // Let in-flight writes finish before failing.
    await Promise.all(underWay);
  }
  if (errors.length > 0) throw errors[0];
}

async function outcomeOf(
  client: DynamoClient,
  { entry, answers }: { entry: Entry; answers: BucketAnswers },
  { replace, isDry, admins, onRefused }: LineImport,
): Promise<Outcome> {
  const about: EntryImport = {
    replace,
    isDry,
    answers,
    hasWriteOf: (target, names) => replicasHaveWrite(admins, target, names),
  };
  try {
    return await importEntry(client, entry, about);
  } catch (error) {
    if (!(error instanceof DynamoError) || !isRefusal(error)) throw error;
    onRefused(keyPath(entry.bucket, entry.key), error);
    return "refused";
  }
}

/**
 * Whether the node rejected this particular key or value, for example as too large, so that others may
 * succeed.
 */
function isRefusal({ status, code, retriable }: DynamoError): boolean {
  return status !== undefined && status < 500 && !retriable && code !== "invalid_response";
}

function notOfExport(from: string, line: number): DynamoError {
  const message = `${from}:${line}: not a line of an export. All lines before it are done; mend it, and import again`;
  return new DynamoError(message, { code: "invalid_argument" });
}

/** The result for one key. `corrupt` means that its backup file could not be read. */
export type Outcome = Fate | "refused" | "damaged";

export type Counts = Record<Outcome, number>;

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
    refused: 0,
    damaged: 0,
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
  add(outcome: Outcome, { end, keys = 1 }: { end: number; keys?: number }): void {
    this.#bytes = Math.max(this.#bytes, end);
    this.#keys += keys;
    this.counts[outcome] += keys;
  }
}

/**
 * Infers a bucket's conflict policy from the contexts it returns, by reading one random key per bucket. Only
 * last-write-wins buckets return a context for a key that was never written. That context covers nothing, so
 * any context that covers a write is longer.
 */
class BucketAnswers {
  readonly #client: DynamoClient;
  /** By bucket: the length of that empty context. */
  readonly #ofNothing = new Map<string, Promise<number>>();

  constructor(client: DynamoClient) {
    this.#client = client;
  }

  /** Whether the store still has a record that the key was deleted or has expired. */
  async isDeleted({ bucket, exists, context }: Entry): Promise<boolean> {
    return !exists && context !== "" && context.length > (await this.#lengthOfNothing(bucket));
  }

  /** False if the bucket returns siblings. */
  async showsLatest({ bucket }: Pick<Entry, "bucket">): Promise<boolean> {
    return (await this.#lengthOfNothing(bucket)) > 0;
  }

  #lengthOfNothing(bucket: Entry["bucket"]): Promise<number> {
    const name = pathSegment(bucket, "bucket");
    const known = this.#ofNothing.get(name);
    if (known !== undefined) return known;
    if (this.#ofNothing.size === MAX_BUCKETS) this.#ofNothing.clear();
    const asked = patiently(() => this.#client.get(bucket, randomUUID())).then(
      ({ context }) => context.length,
    );
    this.#ofNothing.set(name, asked);
    return asked;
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
  names: ReadonlySet<string>,
): Promise<boolean> {
  if (admins.length === 0) return false;
  const { owners } = await askAny(admins, (admin) => admin.preferenceList(bucket, key));
  for (const { id } of owners) {
    try {
      const { dots } = await askAny(admins, (admin) => admin.replicaOf(id, bucket, key));
      if (dots.some(({ requestId }) => names.has(requestId))) return true;
    } catch (error) {
      // Another owner may have a replica and be reachable.
      if (!(error instanceof DynamoError) || !PASSED_OVER.has(error.code)) throw error;
    }
  }
  return false;
}

const PASSED_OVER: ReadonlySet<string> = new Set(["no_replica", "members_unreachable"]);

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
export async function* linesOf(
  chunks: AsyncIterable<Buffer>,
  { name, start }: { name: string; start: number },
): AsyncGenerator<Line, void, undefined> {
  let pieces: Buffer[] = [];
  let held = 0;
  let end = start;
  for await (const chunk of chunks) {
    let from = 0;
    for (let at = chunk.indexOf(NEWLINE); at >= 0; at = chunk.indexOf(NEWLINE, from)) {
      const bytes = Buffer.concat([...pieces, chunk.subarray(from, at)]);
      pieces = [];
      held = 0;
      end += bytes.length + 1;
      yield { bytes, end };
      from = at + 1;
    }
    pieces.push(chunk.subarray(from));
    held += chunk.length - from;
    if (held > MAX_LINE_BYTES) {
      const message = `${name}: a line of more than ${MAX_LINE_BYTES} bytes after byte ${end} is not from an export`;
      throw new DynamoError(message, { code: "invalid_argument" });
    }
  }
  if (held > 0) yield { bytes: Buffer.concat(pieces), end: end + held };
}

const NEWLINE = 10;
/** Matches the largest response that the client accepts. */
const MAX_LINE_BYTES = 64 * 1024 * 1024;
