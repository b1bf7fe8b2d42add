import { isJsonType } from "../common/api/content-type.ts";
import { bucketKind, isRedisDatabase, NO_MAX_AGE } from "../common/api/http.ts";
import {
  assertNotDocument,
  Entry,
  type EntryFields,
  latestExpiry,
  nameOf,
  Sibling,
  withKeyInErrors,
} from "./entry.ts";
import { DynamoError } from "./errors.ts";
import { pathSegment } from "./http.ts";
import {
  type GetOptions,
  type Name,
  type PutOptions,
  type Untyped,
  type UpdateOptions,
  withDefaults,
} from "./options.ts";
import { backoffMs, defaultRetryLimits, pause } from "./retry.ts";
import { encodeJson, encodeValue, LEASE_TYPE, type Value } from "./value.ts";

/** Read-modify-write of a value. `DynamoClient.update` describes the behavior. */

/** Returned by the function of an update to write nothing. Undefined is an error: it usually is a forgotten `return`. */
export const NO_CHANGE = Symbol("NO_CHANGE");

/** Computes the new value from the current one, which is undefined if the key has none. */
export type Change<T = Untyped> = (
  value: T | undefined,
) => Value | typeof NO_CHANGE | Promise<Value | typeof NO_CHANGE>;

/** The requests for one key. */
interface UpdateRequests {
  readonly get: (options: GetOptions) => Promise<Entry>;
  readonly put: (entry: Entry, value: Value, options: PutOptions) => Promise<Entry>;
}

const MAX_PLAIN_ATTEMPTS = 10;
/** Of the atomic updates that compete for a key, only one succeeds at a time. */
const MAX_ATOMIC_ATTEMPTS = 30;

/**
 * @param isMaxAgeDefault whether the maximum age in `options` is a view's default, which does not replace that of an
 * existing value
 */
export async function updateValue<T>(
  bucket: Name,
  requests: UpdateRequests,
  change: Change<T>,
  options: UpdateOptions,
  isMaxAgeDefault = false,
): Promise<Entry> {
  assertNotDocument(bucket);
  const { atomic = true, r, w, pr, pw } = options;
  if (typeof change !== "function")
    throw invalid("update takes a function from the current value to the new one; to overwrite, use put");
  if (atomic && (r ?? w ?? pr ?? pw) !== undefined)
    throw invalid(
      "an atomic update uses a majority of the owners: omit r, w, pr and pw, or pass atomic: false",
    );
  const keepsSiblings = bucketKind(pathSegment(bucket, "bucket")) === "values";
  if (pr === 0 && !keepsSiblings)
    throw invalid(
      "in a last-write-wins bucket, an update with pr: 0 could overwrite a value that it has not read: omit pr",
    );
  // With `merge`, the read needs no owner: a value that it misses becomes a sibling, which a later update merges.
  const plain = keepsSiblings && options.merge !== undefined && !options.consistent ? { pr: pr ?? 0 } : {};
  // An atomic update reads consistently, because after NO_CHANGE there is no put whose condition catches a stale read.
  const getOptions = withDefaults<GetOptions>("get", options, atomic ? { consistent: true } : plain);
  for (let attempts = 1; ; attempts++) {
    const entry = await requests.get(getOptions);
    // A value written over a lease would expire with it, or be deleted by its release.
    if (entry.siblings.some(({ contentType }) => contentType === LEASE_TYPE))
      throw invalid(`${nameOf(entry)} holds a lease; keep the data that it protects under another key`);
    const current = await withKeyInErrors(entry, () => currentValue(entry, options));
    const value = await change(current as T | undefined);
    // Return new siblings, because the function may have modified the parsed value that the old ones cache.
    if (value === NO_CHANGE) {
      const fields: EntryFields = entry;
      return new Entry({ ...fields, siblings: entry.siblings.map((each) => new Sibling(each)) });
    }
    const { bytes, contentType } = encodeResult(entry.siblings, current, value, options.contentType);
    try {
      return await requests.put(entry, bytes, {
        ...withDefaults<PutOptions>("put", options),
        ...keptExpiry(bucket, entry.siblings, options, isMaxAgeDefault),
        contentType,
        ...(atomic && { ifMatch: entry.etag }),
      });
    } catch (error) {
      if (attempts === (atomic ? MAX_ATOMIC_ATTEMPTS : MAX_PLAIN_ATTEMPTS) || !needsNewRead(error, atomic))
        throw error;
      await pause(backoffMs(attempts, defaultRetryLimits, Math.random), options.signal);
    }
  }
}

async function currentValue(entry: Entry, { merge }: UpdateOptions): Promise<unknown> {
  if (merge === undefined || !entry.conflicted) return entry.value;
  const merged: unknown = await merge(entry.siblings.map(({ value }): unknown => value));
  if (merged === undefined) throw invalid("merge returned undefined; return the merged value");
  return merged;
}

/**
 * Encodes the function's result under the content type of the siblings, if they agree on one. A result of another form
 * is refused, because it comes from a mistake such as `list => list.push(x)`, or from `+` or `...` on a value that the
 * function has mistaken for something else.
 */
function encodeResult(
  siblings: readonly Sibling[],
  current: unknown,
  value: Value,
  given: string | undefined,
) {
  if (value === undefined)
    throw invalid("the function returned undefined; return the new value, or NO_CHANGE");
  // Detects the result of `undefined + 1` or `undefined + "text"`.
  const isSlip = Number.isNaN(value) || (typeof value === "string" && /^undefined|undefined$/.test(value));
  if (current === undefined && given === undefined && isSlip)
    throw invalid(
      "the function has used undefined, because the key has no value; give it a default, as in (n = 0) => n + 1",
    );
  if (given !== undefined || current === undefined || current === null) return encodeValue(value, given);
  const [kept, ...others] = new Set(siblings.map(({ contentType }) => contentType));
  const [before, after] = [formOf(current), formOf(value)];
  if (before !== after)
    throw invalid(
      `the value is ${before} (${kept}), but the function returned ${after}. ` +
        "Return the whole new value; to change its type, also pass contentType",
    );
  if (others.length > 0 || formOf(siblings[0]!.value) !== after) return encodeValue(value, undefined);
  return isJsonType(kept!) ? encodeJson(value, kept) : encodeValue(value, kept);
}

function formOf(value: unknown): string {
  if (value instanceof Uint8Array) return "bytes";
  if (value === null) return "null";
  if (typeof value === "object") return Array.isArray(value) ? "an array" : "an object";
  return typeof value === "string" ? "text" : `a ${typeof value}`;
}

/** The options that give the new value the times of its siblings, where `options` has no new ones. */
function keptExpiry(
  bucket: Name,
  siblings: readonly Sibling[],
  options: UpdateOptions,
  isMaxAgeDefault: boolean,
): PutOptions {
  const hasTtl = (options.ttlSeconds ?? options.expires) !== undefined;
  const hasMaxAge = !isMaxAgeDefault && (options.maxAgeSeconds ?? options.renewableUntil) !== undefined;
  const never = new Date(NO_MAX_AGE);
  if (options.ttlSeconds === 0)
    return hasMaxAge ? {} : { maxAgeSeconds: undefined, renewableUntil: undefined };
  if (siblings.length === 0) return {};
  const { expires, renewableUntil } = latestExpiry(siblings);
  // A value that never expires must not get the bucket's default TTL.
  if (expires === undefined) return hasTtl || hasMaxAge ? {} : { expires: never, renewableUntil: never };
  if (hasMaxAge) return hasTtl ? {} : { expires };
  // A value without a maximum age gets the default one only together with a new TTL.
  if (siblings.every((each) => each.renewableUntil === undefined))
    return hasTtl ? {} : { expires, renewableUntil: never };
  if (!hasTtl) return { expires, renewableUntil };
  // In a Redis database, a limit 1 ms after the expiry is not a maximum age: it marks the database's default TTL.
  const isDefaultTtl =
    isRedisDatabase(pathSegment(bucket, "bucket")) && Number(renewableUntil) - Number(expires) === 1;
  return isDefaultTtl ? {} : { renewableUntil };
}

/**
 * Whether a condition has failed or the key has no capacity for another sibling, so that starting over will help. If
 * the write may have been applied, the application must decide, because the change could be applied twice.
 */
function needsNewRead(error: unknown, isAtomic: boolean): boolean {
  if (!(error instanceof DynamoError) || error.maybeApplied) return false;
  if (isAtomic) return error.code === "precondition_failed";
  return error.code === "too_many_siblings" || error.code === "record_too_large";
}

function invalid(message: string): DynamoError {
  return new DynamoError(message, { code: "invalid_argument" });
}
