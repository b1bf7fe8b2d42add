import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { type AdminClient, callAnyNode } from "../../client/admin.ts";
import type { BatchOperation, BatchOptions, BatchResult, DynamoClient } from "../../client/client.ts";
import { Entry, latestExpiry, parseEntry, type RecordJson, type Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { keyPath, parseJson, pathSegment } from "../../client/http.ts";
import { keyOf } from "../../client/options.ts";
import { type BucketKind, bucketKind, EMPTY_CONTEXT_TOKEN } from "../../common/api/http.ts";
import { parseExactJson } from "../exact-json.ts";
import { withRetries } from "../retry.ts";

/**
 * Imports the lines of an export or a backup through the batch API. An import is idempotent, and by default
 * never overwrites or resurrects a key.
 */

/**
 * The result of importing one key. Only `stored` writes anything.
 *
 * - same: the key already has these values
 * - changed: the key has different values, expiry times or maximum ages
 * - deleted: the key was deleted or has expired, and the store still has its tombstone
 * - expired: the exported values have expired since the export
 */
export type EntryResult = "stored" | "same" | "changed" | "deleted" | "expired";

export interface LineSource {
  readonly lines: AsyncIterable<Line>;
  /** The name of the source, for error messages. */
  readonly from: string;
  readonly progress: ImportProgress;
  /** Imports only the keys of one bucket, and writes them to `into`. */
  readonly only?: { readonly bucket: string; readonly into: string } | undefined;
}

export interface ImportOptions {
  readonly replace: boolean;
  /** Counts the results without writing anything. */
  readonly dryRun: boolean;
  /** The cluster's admin ports. Without them, a partially imported key is not completed. */
  readonly admins: readonly AdminClient[];
  /** The cluster time at the start of the import. This machine's clock must not decide what has expired. */
  readonly startedAt: Date;
  /** Called after each line. */
  readonly onLine: () => void;
  /** Called when the store rejects a key. The import continues with the other keys. */
  readonly onRejected: (name: string, error: DynamoError) => void;
}

/** The limit of the batch API. */
const BATCH_KEYS = 100;
/** A batch is sent once its lines reach this size. */
const BATCH_BYTES = 1024 * 1024;
/** Larger values are put individually, because the body of a batch is limited to 8 MiB of base64. */
const MAX_BATCHED_VALUE_BYTES = 2 * 1024 * 1024;
const CONCURRENT_BATCHES = 3;

/** Imports the keys of an export or a backup. Rejects with the first persistent error. */
export async function importLines(
  importer: BatchImporter,
  source: LineSource,
  concurrentBatches = CONCURRENT_BATCHES,
): Promise<void> {
  const inFlight = new Map<Promise<void>, Batch>();
  const errors: unknown[] = [];
  try {
    for await (const batch of readBatches(source)) {
      // If a file has a key twice, two concurrent batches would both find it missing, and write it.
      for (const [other, keys] of inFlight) if ([...batch.keys()].some((name) => keys.has(name))) await other;
      const work = importer
        .import([...batch.values()], source.progress)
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

interface ParsedLine {
  readonly entry: Entry;
  /** The file offset of the next line. */
  readonly end: number;
}

/** Lines by the path of their key. */
type Batch = ReadonlyMap<string, ParsedLine>;

/** Groups lines into batches of distinct keys. Yields all lines that precede an error before throwing it. */
async function* readBatches({ lines, from, only }: LineSource): AsyncGenerator<Batch, void, undefined> {
  const batch = new Map<string, ParsedLine>();
  let batchBytes = 0;
  const take = (): Batch => {
    const taken = new Map(batch);
    batch.clear();
    batchBytes = 0;
    return taken;
  };
  let lineNumber = 0;
  try {
    for await (const { bytes, end } of lines) {
      lineNumber += 1;
      const parsed = parseLine(bytes, `${from}:${lineNumber}`);
      if (only !== undefined && parsed.bucket !== only.bucket) continue;
      const { bucket, key, sort, siblings, context } = parsed;
      const entry = new Entry({ bucket: only?.into ?? bucket, key, sort, siblings, context });
      const name = keyPath(entry);
      if (batch.has(name)) yield take();
      batch.set(name, { entry, end });
      batchBytes += bytes.length;
      if (batch.size === BATCH_KEYS || batchBytes >= BATCH_BYTES) yield take();
    }
  } catch (error) {
    if (batch.size > 0) yield take();
    throw error;
  }
  if (batch.size > 0) yield take();
}

type Get = BatchOperation & { readonly op: "get" };
type Put = Extract<BatchOperation, { op: "put" }> & { readonly value: Uint8Array };

/** What to do with one key. There are puts only if the result is `stored`. */
interface Decision {
  readonly result: EntryResult | DynamoError;
  readonly puts?: readonly Put[];
  /** The exported values that a last-write-wins bucket has no room for. */
  readonly droppedSiblings?: number;
  /** Set if the key may have one of these values more than once after the puts. */
  readonly mayRepeat?: { readonly entry: Entry; readonly values: readonly Sibling[] } | undefined;
}

/** For how long after the start of a run the nodes may still be executing the puts of one that was killed. */
const OVERLAP_MS = 60_000;

/** How often a document is read and put before an unknown outcome counts as a rejection. */
const MAX_ROUNDS = 3;

/** Imports a batch of keys: reads them, decides what to write, and writes that. */
export class BatchImporter {
  readonly #client: DynamoClient;
  readonly #options: ImportOptions;
  readonly #tombstones: TombstoneProbe;
  readonly #startedMs = performance.now();

  constructor(client: DynamoClient, options: ImportOptions) {
    this.#client = client;
    this.#options = options;
    this.#tombstones = new TombstoneProbe(client);
  }

  async import(batch: readonly ParsedLine[], progress: ImportProgress): Promise<void> {
    const { dryRun, onLine, onRejected } = this.#options;
    // A get does not show the tombstone of a document. Only the refusal of its put does.
    const notNew = new Set<Entry>();
    for (let round = 1, pending = batch; pending.length > 0; round++) {
      const current = await this.#readFromOwners(pending.map(({ entry }) => entry));
      const decisions = await Promise.all(
        pending.map(({ entry }, i) => this.#decide(entry, current[i]!, notNew.has(entry))),
      );
      const rejections = dryRun ? [] : await this.#apply(decisions);
      const undecided: ParsedLine[] = [];
      for (const [i, { entry, end }] of pending.entries()) {
        const { result: decided, droppedSiblings = 0 } = decisions[i]!;
        const rejection = rejections[i];
        if (rejection?.code === "precondition_failed") notNew.add(entry);
        if (rejection !== undefined && NEEDS_NEW_READ.has(rejection.code) && round < MAX_ROUNDS) {
          undecided.push({ entry, end });
          continue;
        }
        const result = rejection ?? decided;
        if (result instanceof DynamoError) onRejected(keyPath(entry), result);
        progress.add(result instanceof DynamoError ? "rejected" : result, { end });
        progress.counts.droppedSiblings += droppedSiblings;
        onLine();
      }
      pending = undecided;
    }
  }

  /**
   * Reads each key from a majority of its owners. While owners are down, fallback nodes respond without
   * knowing the key, so a deleted or changed key would look unknown and its old value would come back.
   */
  async #readFromOwners(entries: readonly Entry[]): Promise<BatchResult[]> {
    const gets = entries.map(({ bucket, key, sort }): Get => ({ op: "get", bucket, key, sort }));
    const results = await this.#run(gets, {});
    let majority = 0;
    const unconfirmed = gets.filter((get) => {
      const owners = results.get(get)!.entry?.owners;
      if (owners === undefined || 2 * owners.responded > owners.total) return false;
      majority = Math.max(majority, Math.floor(owners.total / 2) + 1);
      return true;
    });
    const confirmed = await this.#run(unconfirmed, { r: majority, pr: majority });
    return gets.map((get) => confirmed.get(get) ?? results.get(get)!);
  }

  async #decide(entry: Entry, { entry: current, error }: BatchResult, isKnown: boolean): Promise<Decision> {
    if (current === undefined) return { result: error! };
    const nowMs = this.#clusterTimeMs();
    const values = entry.siblings.filter((sibling) => expiryMs(sibling) > nowMs);
    if (values.length === 0) return { result: "expired" };
    switch (kindOf(entry)) {
      case "values":
        return this.#decideSiblings(values, current);
      case "last-write-wins":
        return this.#decideLatest(values, current);
      case "documents":
        return this.#decideDocument(values, current, isKnown);
    }
  }

  /** All puts have the same context, so that the values become siblings of each other and of a concurrent write. */
  async #decideSiblings(values: readonly Sibling[], current: Entry): Promise<Decision> {
    const { context, siblings } = current;
    const mayRepeat = { entry: current, values };
    const result = this.#classify(current, isSame(values, siblings), context !== EMPTY_CONTEXT_TOKEN);
    if (result === "stored") {
      const puts = values.map((each) => buildPut(current, each, { context }));
      return performance.now() - this.#startedMs < OVERLAP_MS
        ? { result, puts, mayRepeat }
        : { result, puts };
    }
    if (result !== "changed" || !areCopies(siblings, values)) return { result };
    // An earlier run has written a value twice, or was interrupted between two siblings.
    const missing = difference(values, siblings);
    if (missing.length > 0 && !(await withRetries(() => wasNeverOverwritten(this.#options.admins, current))))
      return { result };
    const puts = missing.map((each) => buildPut(current, each, { context: EMPTY_CONTEXT_TOKEN }));
    return { result: "stored", puts, mayRepeat };
  }

  async #decideLatest(values: readonly Sibling[], current: Entry): Promise<Decision> {
    const value = latestSibling(values);
    const isDeleted = await this.#tombstones.isDeleted(current);
    const result = this.#classify(current, isSame([value], current.siblings), isDeleted);
    if (result !== "stored") return { result };
    // With the current time as its timestamp, the old value would win over a client's write since the get. The
    // context, even that of a missing key, lets a delete since then win too.
    const { modified } = latestSibling([value, ...current.siblings]);
    const puts = [buildPut(current, value, { context: current.context, modified })];
    return { result, puts, droppedSiblings: values.length - 1 };
  }

  /** Any JSON fits, whatever its content type. */
  #decideDocument(values: readonly Sibling[], current: Entry, isKnown: boolean): Decision {
    if (values.length > 1)
      return misfit(
        `it has ${values.length} siblings, but a document is one value. Merge them and export again`,
      );
    const value = values[0]!;
    const json = parseDocument(value);
    if (json === undefined) return misfit(`its value is not JSON, but ${value.contentType}`);
    const [stored] = current.siblings;
    const isEqual =
      stored !== undefined &&
      isDeepStrictEqual(json, parseDocument(stored)) &&
      !isExpiryChanged(value, stored);
    const result = this.#classify(current, isEqual, isKnown);
    if (result !== "stored") return { result };
    const options = { contentType: "application/json", ...(!this.#options.replace && { ifNew: true }) };
    return { result, puts: [buildPut(current, value, options)] };
  }

  /**
   * By default only keys unknown to the store are written, so that values replaced or deleted since the export do not
   * come back.
   */
  #classify(current: Entry, isEqual: boolean, isKnown: boolean): EntryResult {
    if (isEqual) return "same";
    if (this.#options.replace) return "stored";
    if (current.exists) return "changed";
    return isKnown ? "deleted" : "stored";
  }

  /** Returns the rejection of each key, if any. */
  async #apply(decisions: readonly Decision[]): Promise<(DynamoError | undefined)[]> {
    const rejections = await this.#write(decisions.map(({ puts = [] }) => puts));
    const suspects = decisions.flatMap(({ mayRepeat }, i) =>
      mayRepeat && !rejections[i] ? { ...mayRepeat, i } : [],
    );
    const current = await this.#readFromOwners(suspects.map(({ entry }) => entry));
    const errors = await this.#write(
      suspects.map(({ values }, n) => replaceCopies(values, current[n]!.entry)),
    );
    for (const [n, { i }] of suspects.entries()) rejections[i] = errors[n];
    return rejections;
  }

  /**
   * Writes the puts of each key in order, up to the first that is rejected, and returns that error for each key. A key
   * may appear once per request, so its nth put goes in the nth.
   */
  async #write(putsByKey: readonly (readonly Put[])[]): Promise<(DynamoError | undefined)[]> {
    const rejections = putsByKey.map((): DynamoError | undefined => undefined);
    const isLarge = ({ value }: Put): boolean => value.length > MAX_BATCHED_VALUE_BYTES;
    for (let n = 0; ; n++) {
      const next = putsByKey.flatMap(({ [n]: put }, i) => (put && !rejections[i] ? { put, i } : []));
      if (next.length === 0) return rejections;
      const batched = next.map(({ put }) => put).filter((put) => !isLarge(put));
      const results = await this.#run(batched, {});
      for (const { put, i } of next)
        rejections[i] = isLarge(put) ? await this.#putLarge(put) : results.get(put)!.error;
    }
  }

  /** Returns the error if the value was rejected. */
  async #putLarge(put: Put): Promise<DynamoError | undefined> {
    const { op: _, bucket, key, sort, context, value, ...fields } = put;
    let attempt = 0;
    try {
      await withRetries(() => {
        const options = { ...fields, attempt: ++attempt };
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
  async #run(
    operations: readonly BatchOperation[],
    options: BatchOptions,
  ): Promise<Map<BatchOperation, BatchResult>> {
    const completed = new Map<BatchOperation, BatchResult>();
    let attempt = 0;
    while (completed.size < operations.length)
      await withRetries(async () => {
        const pending = operations.filter((operation) => !completed.has(operation));
        const results = await this.#client.batch(pending, { ...options, attempt: ++attempt });
        for (const [i, result] of results.entries())
          if (result.error === undefined || isRejection(result.error)) completed.set(pending[i]!, result);
        if (!pending.some((operation) => completed.has(operation))) throw results[0]!.error!;
      });
    return completed;
  }

  #clusterTimeMs(): number {
    return this.#options.startedAt.getTime() + performance.now() - this.#startedMs;
  }
}

/** The errors after which only a read can tell what has become of a document. */
const NEEDS_NEW_READ: ReadonlySet<string> = new Set([
  "precondition_failed",
  "outcome_unknown",
  "stamp_refused",
]);

function kindOf({ bucket }: Entry): BucketKind {
  return bucketKind(pathSegment(bucket, "bucket"));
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
  const message = `the key does not fit a bucket of documents: ${problem}`;
  return { result: new DynamoError(message, { code: "wrong_bucket_kind" }) };
}

/**
 * A run is killed while a node has its put of a value. The next run reads the key, finds nothing, and puts the value
 * too. Both puts are executed. Returns the puts that rewrite such a key, or none if it has any other value.
 */
function replaceCopies(values: readonly Sibling[], current: Entry | undefined): Put[] {
  if (current === undefined || current.siblings.length <= values.length) return [];
  if (!areCopies(current.siblings, values) || !areCopies(values, current.siblings)) return [];
  // Only the last put replaces the copies, so that an interruption loses no value.
  return values.map((each, n) =>
    buildPut(current, each, { context: n === values.length - 1 ? current.context : EMPTY_CONTEXT_TOKEN }),
  );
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

function latestSibling(siblings: readonly Sibling[]): Sibling {
  const timeOf = ({ modified }: Sibling): number => modified?.getTime() ?? 0;
  return siblings.reduce((latest, each) => (timeOf(each) > timeOf(latest) ? each : latest));
}

/**
 * The put has its own request ID, which it keeps when it is resent in another batch. An ID that a later run used again
 * would make its put a retry, which the store could acknowledge without writing a value that has been lost since.
 */
function buildPut(
  { bucket, key, sort }: Entry,
  { bytes: value, contentType, expires, renewableUntil }: Sibling,
  options: Pick<Put, "context" | "modified" | "contentType" | "ifNew">,
): Put {
  // Without an explicit 0, the bucket's default TTL would apply.
  const expiry = expires === undefined ? { ttlSeconds: 0 } : { expires, renewableUntil };
  return { op: "put", bucket, key, sort, value, contentType, requestId: randomUUID(), ...expiry, ...options };
}

/**
 * Whether the node rejected this particular key or value, for example as too large, so that others may
 * succeed.
 */
function isRejection({ status, code, retriable }: DynamoError): boolean {
  if (NEEDS_NEW_READ.has(code)) return true;
  return status !== undefined && status < 500 && !retriable && code !== "invalid_response";
}

/**
 * Throws DynamoError invalid_argument for a malformed line. That includes unknown fields, because another tool
 * may have written the file, and ignoring its `ttlSeconds` would store a session forever.
 */
function parseLine(bytes: Uint8Array, position: string): Entry {
  const invalid = (problem: string): DynamoError =>
    new DynamoError(
      `${position}: ${problem}. All earlier lines were imported; fix this one and import again`,
      {
        code: "invalid_argument",
      },
    );
  const record = parseJson(bytes);
  const entry = parseEntry(record);
  if (entry === undefined || !entry.exists) throw invalid("not a valid export line");
  const check = (object: object, fields: readonly string[]): void => {
    const unknown = Object.keys(object).find((name) => !fields.includes(name));
    if (unknown !== undefined)
      throw invalid(`unknown field ${JSON.stringify(unknown)}; valid fields are ${fields.join(", ")}`);
  };
  // A record from a scan also has a context.
  check(record as RecordJson, ["bucket", "key", "sort", "siblings", "context"]);
  for (const sibling of (record as RecordJson).siblings)
    check(sibling, ["value", "contentType", "modified", "expires", "renewableUntil"]);
  return entry;
}

/** The result for one key. `corrupt` means that its backup file could not be read. */
export type ImportResult = EntryResult | "rejected" | "corrupt";

/** `droppedSiblings` counts values, and the others count keys. */
export type Counts = Record<ImportResult | "droppedSiblings", number>;

/** Counts the results of an import. */
export class ImportProgress {
  readonly counts: Counts = {
    stored: 0,
    same: 0,
    changed: 0,
    deleted: 0,
    expired: 0,
    rejected: 0,
    corrupt: 0,
    droppedSiblings: 0,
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
  add(result: ImportResult, { end, keys = 1 }: { end: number; keys?: number }): void {
    this.#bytes = Math.max(this.#bytes, end);
    this.#keys += keys;
    this.counts[result] += keys;
  }

  /** Adds the results of other lines, which have this many bytes. */
  merge(counts: Counts, bytes: number): void {
    this.#bytes += bytes;
    for (const name of Object.keys(this.counts) as (keyof Counts)[]) {
      this.counts[name] += counts[name];
      if (name !== "droppedSiblings") this.#keys += counts[name];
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
  async isDeleted({ bucket, exists, context }: Entry): Promise<boolean> {
    return !exists && context.length > (await this.#emptyContextLength(bucket));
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
 * Whether a majority of the key's owners confirm that no write has replaced a value. This distinguishes a partially
 * imported key from one whose conflict a client has resolved; both have only some of the exported values.
 *
 * @param admins without any, the check is impossible and the result is false
 */
async function wasNeverOverwritten(
  admins: readonly AdminClient[],
  { bucket, key, sort }: Entry,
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
  chunks: AsyncIterable<Uint8Array>,
  { name, start }: { name: string; start: number },
): AsyncGenerator<Line, void, undefined> {
  let fragments: Uint8Array[] = [];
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
