import { createHash, randomUUID } from "node:crypto";
import { type AdminClient, callAnyNode } from "../../client/admin.ts";
import type { BatchOperation, BatchOptions, BatchResult, DynamoClient } from "../../client/client.ts";
import { type Entry, latestExpiry, parseEntry, type RecordJson, type Sibling } from "../../client/entry.ts";
import { DynamoError } from "../../client/errors.ts";
import { keyPath, parseJson, pathSegment } from "../../client/http.ts";
import { keyOf } from "../../client/options.ts";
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
  const inFlight = new Set<Promise<void>>();
  const errors: unknown[] = [];
  try {
    for await (const batch of readBatches(source)) {
      const work = importer
        .import(batch, source.progress)
        .catch((error: unknown) => void errors.push(error))
        .finally(() => inFlight.delete(work));
      inFlight.add(work);
      if (inFlight.size === concurrentBatches) await Promise.race(inFlight);
      if (errors.length > 0) break;
    }
  } catch (error) {
    // An earlier batch that fails takes precedence, because this error claims that all of them succeeded.
    await Promise.all(inFlight);
    errors.push(error);
  }
  await Promise.all(inFlight);
  if (errors.length > 0) throw errors[0];
}

interface ParsedLine {
  readonly entry: Entry;
  /** The file offset of the next line. */
  readonly end: number;
}

/** Groups lines into batches of distinct keys. Yields all lines that precede an error before throwing it. */
async function* readBatches({ lines, from }: LineSource): AsyncGenerator<ParsedLine[], void, undefined> {
  const batch = new Map<string, ParsedLine>();
  let batchBytes = 0;
  const take = (): ParsedLine[] => {
    const taken = [...batch.values()];
    batch.clear();
    batchBytes = 0;
    return taken;
  };
  let lineNumber = 0;
  try {
    for await (const { bytes, end } of lines) {
      lineNumber += 1;
      const entry = parseLine(bytes, `${from}:${lineNumber}`);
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
type Put = BatchOperation & {
  readonly op: "put";
  readonly value: Uint8Array;
  readonly context: string;
  readonly contentType: string;
  readonly requestId: string;
};

/** What to do with one key. There are puts only if the result is `stored`. */
interface Decision {
  readonly result: EntryResult | DynamoError;
  readonly puts: readonly Put[];
  /** The exported values that a last-write-wins bucket has no room for. */
  readonly droppedSiblings?: number;
}

/** Imports a batch of keys: reads them, decides what to write, and writes that. */
export class BatchImporter {
  readonly #client: DynamoClient;
  readonly #options: ImportOptions;
  readonly #buckets: BucketProbe;
  readonly #startedMs = performance.now();

  constructor(client: DynamoClient, options: ImportOptions) {
    this.#client = client;
    this.#options = options;
    this.#buckets = new BucketProbe(client);
  }

  async import(batch: readonly ParsedLine[], progress: ImportProgress): Promise<void> {
    const { dryRun, onLine, onRejected } = this.#options;
    const current = await this.#readFromOwners(batch.map(({ entry }) => entry));
    const decisions = await Promise.all(batch.map(({ entry }, i) => this.#decide(entry, current[i]!)));
    const rejections = await this.#write(dryRun ? [] : decisions.map(({ puts }) => puts));
    for (const [i, { entry, end }] of batch.entries()) {
      const { puts, result: decided, droppedSiblings = 0 } = decisions[i]!;
      const result = puts.map((put) => rejections.get(put)).find(Boolean) ?? decided;
      if (result instanceof DynamoError) onRejected(keyPath(entry), result);
      progress.add(result instanceof DynamoError ? "rejected" : result, { end });
      progress.counts.droppedSiblings += droppedSiblings;
      onLine();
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

  /** The exported values become siblings of each other. A last-write-wins bucket gets only the latest. */
  async #decide(entry: Entry, { entry: current, error }: BatchResult): Promise<Decision> {
    if (current === undefined) return { result: error!, puts: [] };
    const { replace, admins } = this.#options;
    const nowMs = this.#clusterTimeMs();
    const unexpired = entry.siblings.filter((sibling) => expiryMs(sibling) > nowMs);
    if (unexpired.length === 0) return { result: "expired", puts: [] };
    const isLww = await this.#buckets.isLww(entry);
    const values = isLww ? [latestSibling(unexpired)] : unexpired;
    const result = classifyEntry(values, current, {
      replace,
      isDeleted: await this.#buckets.isDeleted(current),
    });
    // An earlier import may have been interrupted between two siblings of this key.
    const isPartialImport =
      result === "changed" &&
      current.siblings.length < values.length &&
      isSubset(current.siblings, values) &&
      (await withRetries(() =>
        replicasHaveWrite(admins, entry, new Set(values.map((each) => deriveRequestId(entry, each)))),
      ));
    if (result !== "stored" && !isPartialImport) return { result, puts: [] };
    // If the key was not found, send the read's context so that a concurrent delete wins over this write.
    const context = replace || !current.exists ? current.context : "";
    // With the current time as its timestamp, the old value would win over a client's write since the get.
    const modified = isLww ? latestSibling([...values, ...current.siblings]).modified : undefined;
    return {
      result: "stored",
      puts: values.map((sibling) => buildPut(entry, sibling, { context, modified })),
      droppedSiblings: unexpired.length - values.length,
    };
  }

  /** Returns the puts that were rejected. A key may appear once per request, so its nth put goes in the nth. */
  async #write(
    putsByKey: readonly (readonly Put[])[],
  ): Promise<Map<BatchOperation, DynamoError | undefined>> {
    const rejections = new Map<BatchOperation, DynamoError | undefined>();
    const isLarge = ({ value }: Put): boolean => value.length > MAX_BATCHED_VALUE_BYTES;
    const requests: Put[][] = [];
    for (const puts of putsByKey)
      for (const [n, put] of puts.filter((each) => !isLarge(each)).entries()) (requests[n] ??= []).push(put);
    const sent = requests.map((puts) => this.#run(puts, { attempt: CONTENT_ADDRESSED_ATTEMPT }));
    for (const results of await Promise.all(sent))
      for (const [put, { error }] of results) rejections.set(put, error);
    for (const put of putsByKey.flat().filter(isLarge)) rejections.set(put, await this.#putLarge(put));
    return rejections;
  }

  /** Returns the error if the value was rejected. */
  async #putLarge(put: Put): Promise<DynamoError | undefined> {
    const { op: _, bucket, key, sort, context, value, ...options } = put;
    try {
      await withRetries(() =>
        this.#client.put({ bucket, key, sort, context }, value, {
          ...options,
          attempt: CONTENT_ADDRESSED_ATTEMPT,
        }),
      );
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
    while (completed.size < operations.length)
      await withRetries(async () => {
        const pending = operations.filter((operation) => !completed.has(operation));
        const results = await this.#client.batch(pending, options);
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

/**
 * Decides from the key's current state. By default only keys unknown to the store are written, so that values
 * replaced or deleted since the export do not come back.
 */
function classifyEntry(
  exported: readonly Sibling[],
  current: Pick<Entry, "exists" | "siblings">,
  { replace, isDeleted }: { replace: boolean; isDeleted: boolean },
): EntryResult {
  const isSame = exported.length === current.siblings.length && isSubset(exported, current.siblings);
  if (isSame && !isExpiryChanged(exported, current.siblings)) return "same";
  if (replace) return "stored";
  if (current.exists) return "changed";
  return isDeleted ? "deleted" : "stored";
}

/** Whether the key's TTL or maximum age has changed. A later expiry under the same limit is only a renewal. */
function isExpiryChanged(exported: readonly Sibling[], current: readonly Sibling[]): boolean {
  const [before, after] = [latestExpiry(exported), latestExpiry(current)];
  return (
    before.renewableUntil?.getTime() !== after.renewableUntil?.getTime() || expiryMs(after) < expiryMs(before)
  );
}

function expiryMs({ expires }: Pick<Sibling, "expires">): number {
  return expires?.getTime() ?? Infinity;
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

function latestSibling(siblings: readonly Sibling[]): Sibling {
  const timeOf = ({ modified }: Sibling): number => modified?.getTime() ?? 0;
  return siblings.reduce((latest, each) => (timeOf(each) > timeOf(latest) ? each : latest));
}

/**
 * Every import of the same value is an attempt of the same write. If the store has already seen it, nothing
 * changes, even if the value has been replaced since.
 */
function buildPut(
  entry: Entry,
  sibling: Sibling,
  { context, modified }: { context: string; modified: Date | undefined },
): Put {
  const { bytes: value, contentType, expires, renewableUntil } = sibling;
  // Without an explicit 0, the bucket's default TTL would apply.
  const expiry = expires === undefined ? { ttlSeconds: 0 } : { expires, renewableUntil };
  const requestId = deriveRequestId(entry, sibling);
  const { bucket, key, sort } = entry;
  return { op: "put", bucket, key, sort, value, contentType, context, modified, requestId, ...expiry };
}

function deriveRequestId(entry: Entry, sibling: Sibling): string {
  const identity = `${keyPath(entry)}\n${sibling.contentType}\n${sibling.modified?.toISOString() ?? ""}\n`;
  return createHash("sha256").update(identity).update(sibling.bytes).digest("base64url");
}

/**
 * From the third attempt on, the store identifies a write by its content alone
 * (docs/contributing/decisions/0002).
 */
const CONTENT_ADDRESSED_ATTEMPT = 3;

/**
 * Whether the node rejected this particular key or value, for example as too large, so that others may
 * succeed.
 */
function isRejection({ status, code, retriable }: DynamoError): boolean {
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
  { bucket, key, sort }: Entry,
  requestIds: ReadonlySet<string>,
): Promise<boolean> {
  if (admins.length === 0) return false;
  const { owners } = await callAnyNode(admins, (admin) => admin.preferenceList(bucket, key));
  for (const { id } of owners) {
    try {
      const { dots } = await callAnyNode(admins, (admin) => admin.replica(id, bucket, keyOf({ key, sort })));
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
