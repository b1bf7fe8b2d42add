import { type Entry, parseBucketKey, parseEntry } from "./entry.ts";
import { buildQuery, isObject, pathSegment } from "./http.ts";
import { assertOptions, type BucketKey, type ChangesOptions, type Name, type Omissions } from "./options.ts";
import { invalidResponse, parsePage } from "./responses.ts";
import type { Call } from "./retry.ts";
import type { Watch, Watcher, WatchResult } from "./watch.ts";

/** One page of a bucket's change feed. It may be empty. */
export interface ChangePage<R = Entry> extends Omissions {
  /** The current state of keys and items that have changed. One that is deleted or expired has `exists: false`. */
  readonly records: readonly R[];
  /** The cursor after this page. Store it together with the effect of the records, and pass it as `after`. */
  readonly next: string;
  /** False if the existing keys have been reported, and the nodes that responded had no further changes. */
  readonly more: boolean;
  /** Whether the pages so far reflect every write that a majority of owners had acknowledged before the request. */
  readonly caughtUp: boolean;
}

/** A record of a change feed that is read without values. */
export interface ChangedKey extends BucketKey {
  readonly exists: boolean;
}

/** Reads a change feed page by page, each from the cursor of the previous one. */
export function followChanges(
  watcher: Watcher,
  createCall: (path: string, query: string) => Call,
  bucket: Name,
  options: ChangesOptions,
): Watch<ChangePage<ChangedKey>> {
  assertOptions("changes", options);
  const path = `/v1/changes/${pathSegment(bucket, "bucket")}`;
  const { limit, values = true } = options;
  let { after, start } = options;
  const nextCall = (): Call =>
    createCall(
      path,
      buildQuery({ after: after && encodeURIComponent(after), start, limit, values: String(values) }),
    );
  const parse = (result: WatchResult): ChangePage<ChangedKey> => {
    const meta = { ...result, writes: false };
    const parseItem = values ? parseEntry : parseChangedKey;
    const { items, next, page, unreadable } = parsePage(result.response, meta, {
      list: "records",
      parseItem,
    });
    const { more, caughtUp } = page;
    if (next === undefined || typeof more !== "boolean" || typeof caughtUp !== "boolean")
      throw invalidResponse("a page without next, more or caughtUp", meta);
    [after, start] = [next, undefined];
    return { records: items, next, more, caughtUp, ...(unreadable !== undefined && { unreadable }) };
  };
  const feed = watcher.follow(nextCall, parse, options);
  return start === "now" ? prefetchFirst(feed) : feed;
}

/**
 * Sends the first request at once, because that request defines "now". A generator does nothing until it is iterated,
 * so the feed would otherwise miss the changes made before the application's loop starts.
 */
function prefetchFirst<T>(feed: Watch<T>): Watch<T> {
  const next = feed.next.bind(feed);
  const prefetched = [next()];
  // The application's loop gets the error. If it never starts, an unhandled rejection must not end the process.
  prefetched[0]!.catch(() => {});
  return Object.assign(feed, { next: () => prefetched.pop() ?? next() });
}

function parseChangedKey(record: unknown): ChangedKey | undefined {
  const name = parseBucketKey(record);
  const siblings = isObject(record) ? record["siblings"] : undefined;
  return name !== undefined && Array.isArray(siblings) ? { ...name, exists: siblings.length > 0 } : undefined;
}
