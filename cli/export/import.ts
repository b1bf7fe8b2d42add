import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { type AdminClient, callAnyNode } from "../../client/admin.ts";
import type { BatchOperation, BatchOptions, BatchResult, DynamoClient } from "../../client/client.ts";
import { type Entry, latestExpiry, Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { namePath, pathSegment } from "../../client/http.ts";
import { type BucketKey, keyOf } from "../../client/options.ts";
import {
  bucketKind,
  EMPTY_CONTEXT_TOKEN,
  MAX_BATCHED_VALUE_BYTES,
  NO_MAX_AGE,
} from "../../common/api/http.ts";
import { parseExactJson } from "../exact-json.ts";
import { retryBatch, retryWrite, withRetries } from "../retry.ts";
import type { KeyLine } from "./lines.ts";

/** Imports the lines of a file or a backup through the batch API. An import is idempotent. */

/**
 * Which keys an import writes.
 *
 * - new: those of which the store has no record, so that nothing replaced or deleted since the export comes back
 * - missing: all that a get does not find
 * - replace: all that differ from the file
 *
 * Every mode writes a key that has no intact copy.
 */
export type ImportMode = "new" | "missing" | "replace";

/**
 * What an import does with one key. Only the first three write.
 *
 * - create: the key has no value, or no intact copy
 * - overwrite: the key has other values, which are replaced
 * - complete: an earlier run has left only some of the key's siblings, or some twice
 * - same: the key already has these values
 * - changed: the key has different values, expiry times or maximum ages
 * - deleted: the key was deleted or has expired, and the store still has its tombstone
 * - expired: the values in the file have expired
 */
export type Outcome = "create" | "overwrite" | "complete" | "same" | "changed" | "deleted" | "expired";

export interface ImportOptions {
  readonly mode: ImportMode;
  /** Reports the outcomes without writing anything. */
  readonly dryRun: boolean;
  /** The cluster's admin ports. Without them, a partially imported key is not completed. */
  readonly admins: readonly AdminClient[];
  /** The cluster time at the start of the import. This machine's clock must not decide what has expired. */
  readonly startedAt: Date;
  /** Called for each key. After an error, which is a rejection of that key, the import continues. */
  readonly onOutcome: (line: KeyLine, outcome: Outcome | DynamoError) => void;
}

/** The limit of the batch API. */
export const BATCH_KEYS = 100;
/** A batch is sent once its lines reach this size. */
const BATCH_BYTES = 1024 * 1024;
const CONCURRENT_BATCHES = 3;

/** Imports the keys of an export or a backup. Rejects with the first persistent error. */
export async function importLines(
  importer: BatchImporter,
  lines: AsyncIterable<KeyLine>,
  progress: ImportProgress,
  concurrentBatches = CONCURRENT_BATCHES,
): Promise<void> {
  const inFlight = new Map<Promise<void>, Batch>();
  const errors: unknown[] = [];
  try {
    for await (const batch of readBatches(lines)) {
      // If a file has a key twice, two concurrent batches would both find it missing, and write it.
      for (const [other, keys] of inFlight) if ([...batch.keys()].some((name) => keys.has(name))) await other;
      const work = importer
        .import([...batch.values()], progress)
        .catch((error: unknown) => void errors.push(error))
        .finally(() => inFlight.delete(work));
      inFlight.set(work, batch);
      if (inFlight.size === concurrentBatches) await Promise.race(inFlight.keys());
      if (errors.length > 0) break;
    }
  } catch (error) {
    // An earlier batch that fails takes precedence, because this error claims that all of them succeeded.
    await Promise.all(inFlight.keys());
    errors.push(error);
  }
  await Promise.all(inFlight.keys());
  if (errors.length > 0) throw errors[0];
}

/** Lines by the path of their key. */
type Batch = ReadonlyMap<string, KeyLine>;

/** Groups lines into batches of distinct keys. Yields all lines that precede an error before throwing it. */
async function* readBatches(lines: AsyncIterable<KeyLine>): AsyncGenerator<Batch, void, undefined> {
  const batch = new Map<string, KeyLine>();
  let batchBytes = 0;
  const take = (): Batch => {
    const taken = new Map(batch);
    batch.clear();
    batchBytes = 0;
    return taken;
  };
  try {
    for await (const line of lines) {
      const name = namePath(line);
      if (batch.has(name)) yield take();
      batch.set(name, line);
      batchBytes += line.size;
      if (batch.size === BATCH_KEYS || batchBytes >= BATCH_BYTES) yield take();
    }
  } catch (error) {
    if (batch.size > 0) yield take();
    throw error;
  }
  if (batch.size > 0) yield take();
}

type Get = BucketKey & { readonly op: "get" };
type Put = BucketKey & Extract<BatchOperation, { op: "put" }> & { readonly value: Uint8Array };

/** What the store has for a key. */
type Current = Pick<Entry, "siblings" | "context">;

/** A key without an intact copy. The empty context replaces it, but not what a client has written since. */
const LOST: Current = { siblings: [], context: EMPTY_CONTEXT_TOKEN };

/** What to do with one key. */
interface Decision {
  readonly outcome: Outcome | DynamoError;
  readonly puts?: readonly Put[];
  /** Set if the key may have one of these values more than once after the puts. */
  readonly mayRepeat?: KeyLine | undefined;
}

/** For this long after a run starts, the nodes may still be executing the puts of an earlier run that was killed. */
const OVERLAP_MS = 60_000;
/** Longer than a write may take from its first attempt, whose time orders it, so that a write in flight still wins. */
const BACKDATED_MS = 60_000;

/** How often a document is read and put before an unknown outcome counts as a rejection. */
const MAX_ROUNDS = 3;

/** Imports a batch of keys: reads them, decides what to write, and writes that. */
export class BatchImporter {
  readonly #client: DynamoClient;
  readonly #options: ImportOptions;
  readonly #tombstones: TombstoneProbe;
  readonly #startedMs = performance.now();
  #keysBeyondMaxAge = 0;

  constructor(client: DynamoClient, options: ImportOptions) {
    this.#client = client;
    this.#options = options;
    this.#tombstones = new TombstoneProbe(client);
  }

  /** How many keys were written with an `expires` that is later than their bucket's maximum age allows. */
  get keysBeyondMaxAge(): number {
    return this.#keysBeyondMaxAge;
  }

  async import(batch: readonly KeyLine[], progress: ImportProgress): Promise<void> {
    const { dryRun } = this.#options;
    // A get does not show the tombstone of a document. Only the refusal of its put does.
    const notNew = new Set<KeyLine>();
    // Puts with an unknown outcome. They may have been applied and replaced since, so they must not
    // be resent under a new ID.
    const uncertain = new Map<KeyLine, DynamoError>();
    for (let round = 1, pending = batch; pending.length > 0; round++) {
      const readAt = new Date(this.#options.startedAt.getTime() + performance.now() - this.#startedMs);
      const current = await this.#readFromOwners(pending);
      const decisions = await Promise.all(
        pending.map(async (line, i): Promise<Decision> => {
          const decision = await this.#decide(line, current[i]!, { readAt, isRefused: notNew.has(line) });
          const error = uncertain.get(line);
          return error !== undefined && decision.puts !== undefined ? { outcome: error } : decision;
        }),
      );
      const rejections = dryRun ? [] : await this.#apply(decisions);
      const undecided: KeyLine[] = [];
      for (const [i, line] of pending.entries()) {
        const rejection = rejections[i];
        if (rejection?.code === "precondition_failed") notNew.add(line);
        if (rejection?.code === "outcome_unknown") uncertain.set(line, rejection);
        if (rejection !== undefined && NEEDS_NEW_READ.has(rejection.code) && round < MAX_ROUNDS) {
          undecided.push(line);
          continue;
        }
        this.report(line, rejection ?? decisions[i]!.outcome, progress);
      }
      pending = undecided;
    }
  }

  /** Counts and shows what has become of a key. A source calls this for a key that it need not or cannot import. */
  report(line: KeyLine, outcome: Outcome | DynamoError, progress: ImportProgress): void {
    progress.add(outcome instanceof DynamoError ? "rejected" : isWrite(outcome) ? "stored" : outcome, line);
    this.#options.onOutcome(line, outcome);
  }

  /**
   * Reads each key from a majority of its owners. While owners are down, fallback nodes respond without
   * knowing the key, so a deleted or changed key would look unknown and its old value would come back.
   */
  async #readFromOwners(lines: readonly KeyLine[]): Promise<(Current | DynamoError)[]> {
    const gets = lines.map(({ bucket, key, sort }): Get => ({ op: "get", bucket, key, sort }));
    const results = await this.#run(gets, {});
    let majority = 0;
    const unconfirmed = gets.filter((get) => {
      const owners = results.get(get)!.entry?.owners;
      if (owners === undefined || 2 * owners.responded > owners.total) return false;
      majority = Math.max(majority, Math.floor(owners.total / 2) + 1);
      return true;
    });
    const confirmed = await this.#run(unconfirmed, { r: majority, pr: majority });
    return gets.map((get, i) => {
      const { entry, error } = confirmed.get(get) ?? results.get(get)!;
      const line = lines[i]!;
      if (entry === undefined || line.equals !== undefined || !line.usesDefaults) return entry ?? error!;
      const siblings = entry.siblings.map((stored) => withoutDefaults(stored, line));
      return { siblings, context: entry.context };
    });
  }

  async #decide(
    original: KeyLine,
    read: Current | DynamoError,
    { readAt, isRefused }: { readAt: Date; isRefused: boolean },
  ): Promise<Decision> {
    const current = read instanceof DynamoError && read.code === "key_lost" ? LOST : read;
    if (current instanceof DynamoError) return { outcome: current };
    if (original.onlyIfLost && current !== LOST && current.siblings.length === 0)
      return { outcome: "deleted" };
    const siblings = original.siblings.filter((sibling) => expiryMs(sibling) > readAt.getTime());
    if (siblings.length === 0) return { outcome: "expired" };
    const line = { ...original, siblings };
    const kind = bucketKind(pathSegment(line.bucket, "bucket"));
    if (kind === "values") return this.#decideSiblings(line, current);
    if (siblings.length > 1)
      return misfit(
        `it has ${siblings.length} siblings, but this bucket holds one. Merge them and export again`,
      );
    return kind === "documents"
      ? this.#decideDocument(line, current, isRefused)
      : this.#decideLatest(line, current, readAt);
  }

  /** All puts have the same context, so that the values become siblings of each other and of a concurrent write. */
  async #decideSiblings(line: KeyLine, current: Current): Promise<Decision> {
    const { context, siblings } = current;
    const values = line.siblings;
    const outcome = this.#classify(current, isSame(values, siblings), context !== EMPTY_CONTEXT_TOKEN);
    if (isWrite(outcome)) {
      const puts = values.map((each) => buildSiblingPut(line, each, context));
      return {
        outcome,
        puts,
        mayRepeat: performance.now() - this.#startedMs < OVERLAP_MS ? line : undefined,
      };
    }
    if (outcome !== "changed" || !areCopies(siblings, values)) return { outcome };
    // An earlier run has written a value twice, or was interrupted between two siblings.
    const missing = difference(values, siblings);
    if (missing.length > 0 && !(await withRetries(() => wasNeverOverwritten(this.#options.admins, line))))
      return { outcome };
    const puts = missing.map((each) => buildSiblingPut(line, each, EMPTY_CONTEXT_TOKEN));
    return { outcome: "complete", puts, mayRepeat: line };
  }

  async #decideLatest(line: KeyLine, current: Current, readAt: Date): Promise<Decision> {
    const isDeleted = current !== LOST && (await this.#tombstones.isDeleted(line.bucket, current));
    const isEqual = line.equals
      ? current.siblings.some(line.equals)
      : isSame(line.siblings, current.siblings);
    const outcome = this.#classify(current, isEqual, isDeleted);
    if (!isWrite(outcome)) return { outcome };
    // Use the latest timestamp of the file and the store, not the current time, so that a client's write since the get
    // wins. The context, even that of a missing key, lets a delete since then win too.
    const times = [...line.siblings, ...current.siblings].map(({ modified = readAt }) => modified.getTime());
    // An overwrite leaves no other time, and must not look old to `bucket clear --older-than`.
    if (outcome === "overwrite") times.push(readAt.getTime() - BACKDATED_MS);
    const options = { context: current.context, modified: new Date(Math.max(...times)) };
    return { outcome, puts: [buildPut(line, line.siblings[0]!, options)] };
  }

  /** Any JSON fits, whatever its content type. */
  #decideDocument(line: KeyLine, current: Current, isDeleted: boolean): Decision {
    const value = line.siblings[0]!;
    const json = parseDocument(value);
    if (json === undefined)
      return misfit(`a document must be JSON, and this ${value.contentType} value is not`);
    const [stored] = current.siblings;
    // A different expiry time is no change if a renewal can explain it. That requires an exported line, which is
    // an earlier state of the key, and a stored expiry, because a renewal never removes one.
    const mayBeRenewed = !line.usesDefaults && stored?.expires !== undefined;
    const isEqual =
      stored !== undefined &&
      isDeepStrictEqual(json, parseDocument(stored)) &&
      !isExpiryChanged(value, stored) &&
      (mayBeRenewed || expiryMs(value) === expiryMs(stored));
    const outcome = this.#classify(current, isEqual, isDeleted);
    if (!isWrite(outcome)) return { outcome };
    // A plain put would replace a document that a client has created since the get.
    const mode = current === LOST ? "missing" : this.#options.mode;
    const guard = { new: { ifNew: true }, missing: { ifMissing: true }, replace: {} }[mode];
    const contentType = value.contentType.endsWith(".document+json") ? value.contentType : "application/json";
    return { outcome, puts: [buildPut(line, value, { contentType, ...guard })] };
  }

  #classify({ siblings }: Current, isEqual: boolean, isDeleted: boolean): Outcome {
    const { mode } = this.#options;
    if (isEqual) return "same";
    if (siblings.length > 0) return mode === "replace" ? "overwrite" : "changed";
    return isDeleted && mode === "new" ? "deleted" : "create";
  }

  /** Returns the rejection of each key, if any. */
  async #apply(decisions: readonly Decision[]): Promise<(DynamoError | undefined)[]> {
    const { rejections, beyondMaxAge } = await this.#write(decisions.map(({ puts = [] }) => puts));
    this.#keysBeyondMaxAge += beyondMaxAge.size;
    const suspects = decisions.flatMap(({ mayRepeat: line }, i) =>
      line && !rejections[i] ? { line, i } : [],
    );
    const current = await this.#readFromOwners(suspects.map(({ line }) => line));
    const repair = await this.#write(suspects.map(({ line }, n) => replaceCopies(line, current[n]!)));
    for (const [n, { i }] of suspects.entries()) rejections[i] = repair.rejections[n];
    return rejections;
  }

  /**
   * Writes the puts of each key in order, up to the first that is rejected, and returns that error for each key. A key
   * may appear once per request, so its nth put goes in the nth. `beyondMaxAge` has the indexes of the keys that
   * were written although they outlive the bucket's maximum age.
   */
  async #write(
    putsByKey: readonly (readonly Put[])[],
  ): Promise<{ rejections: (DynamoError | undefined)[]; beyondMaxAge: Set<number> }> {
    const rejections = putsByKey.map((): DynamoError | undefined => undefined);
    const beyondMaxAge = new Set<number>();
    for (let n = 0; ; n++) {
      const next = putsByKey.flatMap(({ [n]: put }, i) => (put && !rejections[i] ? { put, i } : []));
      if (next.length === 0) return { rejections, beyondMaxAge };
      const errors = await this.#put(next.map(({ put }) => put));
      for (const [at, { i }] of next.entries()) rejections[i] = errors[at];
      // A plain line may expire after the bucket's maximum age. Like an exported one, it then states its own limit.
      const tooLong = next.filter(
        ({ put, i }) => rejections[i]?.code === "invalid_ttl" && put.expires && !put.renewableUntil,
      );
      const again = await this.#put(tooLong.map(({ put }) => ({ ...put, renewableUntil: put.expires })));
      for (const [at, { i }] of tooLong.entries()) {
        rejections[i] = again[at];
        if (again[at] === undefined) beyondMaxAge.add(i);
      }
    }
  }

  /** Returns the rejection of each put, if any. Their keys must differ. */
  async #put(puts: readonly Put[]): Promise<(DynamoError | undefined)[]> {
    const isLarge = ({ value }: Put): boolean => value.length > MAX_BATCHED_VALUE_BYTES;
    const results = await this.#run(
      puts.filter((put) => !isLarge(put)),
      {},
    );
    const errors: (DynamoError | undefined)[] = [];
    for (const put of puts) errors.push(isLarge(put) ? await this.#putLarge(put) : results.get(put)!.error);
    return errors;
  }

  /** Returns the error if the value was rejected. */
  async #putLarge(put: Put): Promise<DynamoError | undefined> {
    const { op: _, bucket, key, sort, context, value, ...fields } = put;
    try {
      // Only a batch has this option, and a document fits in one of its own.
      if (put.ifMissing === true) return (await this.#run([put], {})).get(put)!.error;
      await retryWrite((attempt) => {
        const options = { ...fields, ...attempt };
        return context === undefined
          ? this.#client.put(bucket, keyOf({ key, sort }), value, options)
          : this.#client.put({ bucket, key, sort, context }, value, options);
      });
      return undefined;
    } catch (error) {
      if (error instanceof DynamoError && isRejection(error)) return error;
      throw error;
    }
  }

  /**
   * Runs a batch and resends the operations that fail transiently, so every error in the result is a
   * rejection. Rejects if no operation completes for a minute.
   */
  #run(
    operations: readonly BatchOperation[],
    options: BatchOptions,
  ): Promise<Map<BatchOperation, BatchResult>> {
    return retryBatch(this.#client, operations, { ...options, isResult: isRejection });
  }
}

/** The errors after which only a read can tell what has become of a document. */
const NEEDS_NEW_READ: ReadonlySet<string> = new Set([
  "precondition_failed",
  "outcome_unknown",
  "stamp_refused",
]);

function isWrite(outcome: Outcome): outcome is "create" | "overwrite" | "complete" {
  return outcome === "create" || outcome === "overwrite" || outcome === "complete";
}

/** Keeps the digits of numbers, or two 64-bit IDs could compare as equal. Returns undefined if the value is not JSON. */
function parseDocument(sibling: Sibling): unknown {
  try {
    return parseExactJson(sibling.text());
  } catch {
    return undefined;
  }
}

function misfit(problem: string): Decision {
  return { outcome: new DynamoError(problem, { code: "wrong_bucket_kind" }) };
}

/**
 * Returns the puts that rewrite a key that has a value twice, or none if the key also has a value that the line lacks.
 *
 * Example: a run is killed while a node still has its put. The next run finds the key missing and puts the value too,
 * and both puts are executed.
 */
function replaceCopies(line: KeyLine, current: Current | DynamoError): Put[] {
  const values = line.siblings;
  if (current instanceof DynamoError || current.siblings.length <= values.length) return [];
  if (!areCopies(current.siblings, values) || !areCopies(values, current.siblings)) return [];
  // Only the last put replaces the copies, so that an interruption loses no value.
  return values.map((each, n) =>
    buildSiblingPut(line, each, n === values.length - 1 ? current.context : EMPTY_CONTEXT_TOKEN),
  );
}

/** Drops the stored times that the line leaves to the bucket's defaults, so that they do not count as a difference. */
function withoutDefaults(stored: Sibling, { siblings }: KeyLine): Sibling {
  const { bytes, contentType, modified } = stored;
  const given = siblings.find((each) => isSameValue(each, stored)) ?? siblings[0]!;
  const expires = given.expires && stored.expires;
  const renewableUntil = given.renewableUntil && stored.renewableUntil;
  return new Sibling({ bytes, contentType, modified, expires, renewableUntil });
}

function isSame(exported: readonly Sibling[], current: readonly Sibling[]): boolean {
  return (
    exported.length === current.length &&
    difference(exported, current).length === 0 &&
    !isExpiryChanged(latestExpiry(exported), latestExpiry(current))
  );
}

type Expiry = Pick<Sibling, "expires" | "renewableUntil">;

/** Whether the key's TTL or maximum age has changed. A later expiry under the same limit is only a renewal. */
function isExpiryChanged(before: Expiry, after: Expiry): boolean {
  return (
    before.renewableUntil?.getTime() !== after.renewableUntil?.getTime() || expiryMs(after) < expiryMs(before)
  );
}

function expiryMs({ expires }: Pick<Sibling, "expires">): number {
  return expires?.getTime() ?? Infinity;
}

/** The values of `left` that remain if each of `right` cancels one that equals it. */
function difference(left: readonly Sibling[], right: readonly Sibling[]): Sibling[] {
  const remaining = [...left];
  for (const sibling of right) {
    const index = remaining.findIndex((each) => isSameValue(each, sibling));
    if (index >= 0) remaining.splice(index, 1);
  }
  return remaining;
}

/** Whether each of the siblings equals one of the values, including its times. */
function areCopies(siblings: readonly Sibling[], values: readonly Sibling[]): boolean {
  return siblings.every((sibling) =>
    values.some(
      (each) =>
        isSameValue(each, sibling) && isDeepStrictEqual(latestExpiry([each]), latestExpiry([sibling])),
    ),
  );
}

/** Ignores expiry times, which renewals can change without changing the value. */
function isSameValue(left: Sibling, right: Sibling): boolean {
  return left.contentType === right.contentType && Buffer.compare(left.bytes, right.bytes) === 0;
}

/**
 * The put gets its own request ID, which it keeps when it is resent in another batch. A later run must not reuse the
 * ID: its put would count as a retry, which the store could acknowledge without rewriting a value that has been lost.
 */
function buildPut(
  line: KeyLine,
  { bytes: value, contentType, modified, expires, renewableUntil: limit }: Sibling,
  options: Pick<Put, "context" | "modified" | "contentType" | "ifNew" | "ifMissing">,
): Put {
  const { bucket, key, sort, usesDefaults } = line;
  const never = new Date(NO_MAX_AGE);
  const renewableUntil = limit ?? (expires === undefined || usesDefaults ? undefined : never);
  // Without explicit times, the bucket's default TTL would apply.
  const isPermanent = expires === undefined && !usesDefaults;
  const expiry = isPermanent ? { expires: never, renewableUntil: never } : { expires, renewableUntil };
  // Counted from the last write in another store, the bucket's TTL could end before the import.
  const start = usesDefaults &&
    modified !== undefined &&
    options.modified !== undefined && { ttlFromNow: true };
  return { op: "put", bucket, key, sort, value, contentType, ...expiry, ...start, ...options };
}

/** Keeps the time of the write, by which an application may choose among siblings. */
function buildSiblingPut(line: KeyLine, sibling: Sibling, context: string): Put {
  return buildPut(line, sibling, { context, modified: sibling.modified });
}

/**
 * Whether the node rejected this particular key or value, for example as too large, so that others may
 * succeed.
 */
function isRejection({ status, code, retriable }: DynamoError): boolean {
  if (NEEDS_NEW_READ.has(code)) return true;
  return status !== undefined && status < 500 && !retriable && code !== "invalid_response";
}

/** Counts keys. `corrupt` means that their backup file could not be read. */
export type Counts = Record<
  "stored" | "same" | "changed" | "deleted" | "expired" | "rejected" | "corrupt",
  number
>;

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
  /** The total size of all lines, in bytes, or 0 if it is unknown, as for a pipe. */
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
  add(result: keyof Counts, { end, keys = 1 }: { end: number; keys?: number }): void {
    this.#bytes = Math.max(this.#bytes, end);
    this.#keys += keys;
    this.counts[result] += keys;
  }

  /** Adds the results of other lines, which have this many bytes. */
  merge(counts: Counts, bytes: number): void {
    this.#bytes += bytes;
    for (const name of Object.keys(this.counts) as (keyof Counts)[]) {
      this.counts[name] += counts[name];
      this.#keys += counts[name];
    }
  }
}

/**
 * Recognizes deleted keys in last-write-wins buckets, where even a key that was never written has a signed context. That
 * context covers nothing, so any context that covers a write is longer. Reads one random key per bucket to learn its length.
 */
class TombstoneProbe {
  readonly #client: DynamoClient;
  /** By bucket: the length of that empty context. */
  readonly #emptyContextLengths = new Map<string, Promise<number>>();

  constructor(client: DynamoClient) {
    this.#client = client;
  }

  /** Whether the store still has a record that the key was deleted or has expired. */
  async isDeleted(bucket: BucketKey["bucket"], { siblings, context }: Current): Promise<boolean> {
    return siblings.length === 0 && context.length > (await this.#emptyContextLength(bucket));
  }

  #emptyContextLength(bucket: BucketKey["bucket"]): Promise<number> {
    const name = pathSegment(bucket, "bucket");
    const cached = this.#emptyContextLengths.get(name);
    if (cached !== undefined) return cached;
    if (this.#emptyContextLengths.size === MAX_BUCKETS) this.#emptyContextLengths.clear();
    const probe = withRetries(() => this.#client.get(bucket, randomUUID(), { pr: 0 })).then(
      ({ context }) => context.length,
    );
    this.#emptyContextLengths.set(name, probe);
    return probe;
  }
}

const MAX_BUCKETS = 10_000;

/**
 * Whether a majority of the key's owners confirm that no write has replaced a value. This distinguishes a partially
 * imported key from one whose conflict a client has resolved; both have only some of the exported values.
 *
 * @param admins without any, the check is impossible and the result is false
 */
async function wasNeverOverwritten(
  admins: readonly AdminClient[],
  { bucket, key, sort }: BucketKey,
): Promise<boolean> {
  if (admins.length === 0) return false;
  const { owners } = await callAnyNode(admins, (admin) => admin.preferenceList(bucket, key));
  const failures: unknown[] = [];
  for (const { id } of owners) {
    try {
      const { dots } = await callAnyNode(admins, (admin) => admin.replica(id, bucket, keyOf({ key, sort })));
      if (dots.some(({ overwrites, tombstone }) => overwrites || tombstone)) return false;
    } catch (error) {
      if (!(error instanceof DynamoError) || error.code !== "no_replica") failures.push(error);
    }
  }
  if (2 * failures.length >= owners.length) throw failures[0];
  return true;
}
