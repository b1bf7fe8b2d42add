import { useEffect, useRef, useState } from "preact/hooks";
import { apiGet } from "./api.tsx";
import { decodeName, type KeyName, normalizeName } from "./names.ts";
import type { KeyPage, StoredKey } from "./values.ts";

/** Fetches the keys of a bucket, and keeps them up to date. */

/** A page can be short or empty before the end of the listing, so a few more are fetched automatically. */
const MAX_AUTO_PAGES = 10;
const TARGET_KEY_COUNT = 100;

export interface Listing {
  /** Percent-encoded, like the keys. */
  readonly bucket: string;
  readonly prefix: string;
  readonly keys: readonly string[];
  readonly progress: number;
  readonly next: string | undefined;
  readonly hasGap: boolean;
  /** ISO 8601. */
  readonly startedAt: string;
}

export interface ListingState {
  readonly listing: Listing | undefined;
  readonly error: string;
  readonly isLoading: boolean;
  /** Fetches the next page, or the one that has failed. */
  readonly resume: () => void;
}

interface ListingControls {
  /** The bucket of the latest listing, even if that has no page yet. */
  readonly bucket: string | undefined;
  /** Begins a listing, or ends it if `bucket` is undefined. `prefix` is not percent-encoded. */
  readonly start: (bucket: string | undefined, prefix: string) => void;
  /** Adds or removes a key after a read of its value or of one of its items. */
  readonly noteRead: (name: KeyName, hasValue: boolean) => Promise<void>;
}

/** A complete listing is repeated whenever `revision` changes. */
export function useListing(revision: string): ListingState & ListingControls {
  const [listing, setListing] = useState<Listing>();
  const [error, setError] = useState("");
  const [isLoading, setIsLoading] = useState(false);
  /** What the latest request continues. Responses to earlier requests are discarded. */
  const latest = useRef<Listing | undefined>(undefined);

  const load = async (from: Listing, autoPages = MAX_AUTO_PAGES): Promise<void> => {
    latest.current = from;
    setError("");
    const after = from.next === undefined ? "" : `&after=${from.next}`;
    const prefix = from.prefix === "" ? "" : `&prefix=${encodeURIComponent(from.prefix)}`;
    const page = await apiGet<KeyPage>(
      `/v1/kv/${from.bucket}?limit=1000&include_items=true${prefix}${after}`,
    );
    if (latest.current !== from) return;
    if ("error" in page) setError(page.error);
    else {
      const keys = sortKeys([...from.keys, ...page.keys.map(normalizeName)]);
      const hasGap = from.hasGap || page.unreadable !== undefined;
      const { progress, next } = page;
      const updated = { ...from, keys, progress, next, hasGap };
      setListing(updated);
      if (next !== undefined && keys.length < TARGET_KEY_COUNT && autoPages > 1)
        return load(updated, autoPages - 1);
    }
    setIsLoading(false);
  };
  const start = (bucket: string | undefined, prefix: string): void => {
    latest.current = undefined;
    setListing(undefined);
    setError("");
    setIsLoading(bucket !== undefined);
    if (bucket !== undefined) void load(emptyListing(bucket, prefix));
  };
  const resume = (): void => {
    setIsLoading(true);
    void load(error === "" ? listing! : latest.current!);
  };
  useEffect(() => {
    if (listing !== undefined && listing.next === undefined && latest.current?.bucket === listing.bucket)
      void load(emptyListing(listing.bucket, listing.prefix));
  }, [revision]);
  const noteRead = async ({ bucket, key }: KeyName, hasValue: boolean): Promise<void> => {
    const exists = hasValue || (await hasValueOrItems(`${bucket}/${key}`));
    setListing((shown) => {
      if (exists === undefined || shown?.bucket !== bucket || !decodeName(key).startsWith(shown.prefix))
        return shown;
      const others = shown.keys.filter((other) => other !== key);
      return { ...shown, keys: exists ? sortKeys([...others, key]) : others };
    });
  };
  return { bucket: latest.current?.bucket, listing, error, isLoading, resume, start, noteRead };
}

function emptyListing(bucket: string, prefix: string): Listing {
  const startedAt = new Date().toISOString();
  return { bucket, prefix, keys: [], progress: 0, next: undefined, hasGap: false, startedAt };
}

function sortKeys(keys: readonly string[]): string[] {
  return [...new Set(keys)].toSorted((a, b) => decodeName(a).localeCompare(decodeName(b)));
}

/** `name` is `{bucket}/{key}`. Undefined if that is unknown. */
async function hasValueOrItems(name: string): Promise<boolean | undefined> {
  const [value, page] = await Promise.all([
    apiGet<StoredKey>(`/v1/kv/${name}`),
    apiGet<{ items: unknown[]; next?: string }>(`/v1/items/${name}?values=false&limit=1`),
  ]);
  if ("error" in value || "error" in page) return undefined;
  if (value.siblings.length + page.items.length > 0) return true;
  return page.next === undefined ? false : undefined;
}
