import { createHash, randomUUID } from "node:crypto";
import { type AdminClient, askAny } from "../../client/admin.ts";
import type { DynamoClient } from "../../client/client.ts";
import { type Entry, entryOf, type Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { keyPath, parseJson, pathSegment } from "../../client/http.ts";
import { MAX_TTL_SECONDS } from "../../common/api/http.ts";
import { patiently } from "./export.ts";

/**
 * What becomes of a key of an export. Only `stored` writes something.
 *
 * - same: its values are there
 * - changed: it has other values here
 * - deleted: it was deleted here, or has expired, and the store still knows of it
 * - expired: its values have expired since the export
 */
export type Fate = "stored" | "same" | "changed" | "deleted" | "expired";

/**
 * Decides by what the store shows now. By default an import writes only keys that the store does not know.
 * So no value comes back that was replaced or deleted since the export.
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

/** Renewals change only the expiry, so it does not count here. */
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
  /** Only says what would become of the key. */
  readonly isDry: boolean;
  readonly answers: BucketAnswers;
  /** Whether the store shows a write of this key that has one of these names. */
  readonly hasWriteOf: (entry: Entry, names: ReadonlySet<string>) => Promise<boolean>;
}

/**
 * Looks at the key, and writes its values if that is due. Each becomes a sibling of the others. A bucket that
 * shows the latest value gets only that one.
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
  // An earlier import may have been ended between two values of this key.
  const isBegun =
    fate === "changed" &&
    isPart(found.siblings, living) &&
    (await patiently(() => hasWriteOf(entry, new Set(living.map((each) => nameOfWrite(entry, each))))));
  if (fate !== "stored" && !isBegun) return fate;
  if (isDry) return "stored";
  // Where nothing was found, a context says so. Then a delete that comes now beats this write.
  const context = replace || !found.exists ? found.context : "";
  // With the present time, the old value would hide what a client has written since the get.
  const modified = showsLatest ? latestOf([...living, ...found.siblings]).modified : undefined;
  await Promise.all(living.map((sibling) => putAgain(client, { bucket, key, context }, sibling, modified)));
  return "stored";
}

/**
 * While owners are away, stand-ins answer for them, and know nothing of the key. A deleted or changed key
 * would pass for an unknown one, and its old value would come back. So most of the owners must answer.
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
 * Each import of the same value is an attempt of one write. If the store has had the write, it changes
 * nothing, also if the value was replaced meanwhile.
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

/** 0 says that the value is eternal. Otherwise the default of its bucket could end it. */
function secondsLeft(expires: Date | undefined, sinceMs: number): number {
  if (expires === undefined) return 0;
  return Math.min(MAX_TTL_SECONDS, Math.max(1, Math.ceil((expires.getTime() - sinceMs) / 1_000)));
}

function nameOfWrite({ bucket, key }: Pick<Entry, "bucket" | "key">, sibling: Sibling): string {
  const about = `${keyPath(bucket, key)}\n${sibling.contentType}\n${sibling.modified?.toISOString() ?? ""}\n`;
  return createHash("sha256").update(about).update(sibling.bytes).digest("base64url");
}

/**
 * From the third attempt on, the store names a write by its content alone (docs/explanation/decisions/0002).
 */
const LATER_ATTEMPT = 3;

export interface LineImport {
  readonly lines: AsyncIterable<Line>;
  /** Where they come from, for errors. */
  readonly from: string;
  readonly replace: boolean;
  /** Writes nothing, and counts what would become of the keys. */
  readonly isDry: boolean;
  /** Admin ports of the cluster. Without them, a key that has only some of its values stays so. */
  readonly admins: readonly AdminClient[];
  readonly progress: ImportProgress;
  /** Called after each line. */
  readonly onLine: () => void;
  /** The store refuses this key. The import goes on with the others. */
  readonly onRefused: (name: string, error: DynamoError) => void;
}

/** Keys that are imported at once. */
const PARALLEL = 32;
/** No further line is read while those under way have more. Each is in memory several times. */
const BYTES_AT_ONCE = 8 * 1024 * 1024;

/** Writes the keys of an export or a backup. Rejects with the first error that stays. */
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
    // What has begun is ended before the import fails.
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
 * A node does not want this key or value, for example because it is too large here. Others may be welcome.
 */
function isRefusal({ status, code, retriable }: DynamoError): boolean {
  return status !== undefined && status < 500 && !retriable && code !== "invalid_response";
}

function notOfExport(from: string, line: number): DynamoError {
  const message = `${from}:${line}: not a line of an export. All lines before it are done; mend it, and import again`;
  return new DynamoError(message, { code: "invalid_argument" });
}

/** What became of a key. `damaged`: the file that has it cannot be read. */
export type Outcome = Fate | "refused" | "damaged";

export type Counts = Record<Outcome, number>;

/**
 * Counts what an import does. Nothing of it is kept: the next import looks at every key again. A note of what
 * was done would be wrong as soon as a key is lost after it.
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
  /** Of all lines, in bytes. */
  readonly size: number;
  /** Several lines are imported at once. So some before this place may still be on their way. */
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

  /** @param end where the next line begins */
  add(outcome: Outcome, { end, keys = 1 }: { end: number; keys?: number }): void {
    this.#bytes = Math.max(this.#bytes, end);
    this.#keys += keys;
    this.counts[outcome] += keys;
  }
}

/**
 * Tells from the contexts that a bucket answers what an import must know of it. For each bucket it asks once
 * for a key that nobody has ever written. Only buckets that show the latest value give such a key a context.
 * That context covers nothing, so each one that covers something is longer.
 */
class BucketAnswers {
  readonly #client: DynamoClient;
  /** By bucket: the length of that context. */
  readonly #ofNothing = new Map<string, Promise<number>>();

  constructor(client: DynamoClient) {
    this.#client = client;
  }

  /** True if the store still knows that the key was deleted, or that its values have expired. */
  async isDeleted({ bucket, exists, context }: Entry): Promise<boolean> {
    return !exists && context !== "" && context.length > (await this.#lengthOfNothing(bucket));
  }

  /** False if readers get all values that were written concurrently. */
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
 * True if an owner's copy of the key shows a write of one of these names. So an import can tell a key that an
 * earlier import had begun from one whose conflict somebody resolved: both show some of the values.
 *
 * An answer that is old does no harm. The store has had these writes, so repeating them changes nothing.
 *
 * @param admins if there is none, nobody can tell, and the answer is false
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
      // Another owner may have a copy, and may answer.
      if (!(error instanceof DynamoError) || !PASSED_OVER.has(error.code)) throw error;
    }
  }
  return false;
}

const PASSED_OVER: ReadonlySet<string> = new Set(["no_replica", "members_unreachable"]);

export interface Line {
  readonly bytes: Uint8Array;
  /** Of the file, where the next line begins. */
  readonly end: number;
}

/**
 * The lines of a file that comes in chunks. Holds one line and one chunk in memory.
 *
 * @param name of the file, for errors
 * @param start of the file, where the first chunk begins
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
/** The largest answer that the client takes. */
const MAX_LINE_BYTES = 64 * 1024 * 1024;
