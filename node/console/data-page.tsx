import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, apiGet, isSignedIn } from "./api.tsx";
import { Failure, GapWarning } from "./failure.tsx";
import { KeyView } from "./key-view.tsx";
import { SignIn } from "./sign-in.tsx";
import { type KeyPage, decodeName } from "./values.ts";

/** The most keys that the page lists. Use `dynamokv list` for larger buckets. */
const MAX_KEYS = 10_000;
/** A page can be short or empty before the end of the listing, so a few more are fetched automatically. */
const MAX_AUTO_PAGES = 10;
const TARGET_KEY_COUNT = 100;

interface Listing {
  /** Percent-encoded, like the keys. */
  readonly bucket: string;
  readonly prefix: string;
  readonly keys: readonly string[];
  readonly progress: number;
  readonly next: string | undefined;
  readonly hasGap: boolean;
}

/** The Data page, for browsing keys and their values. */
export function DataPage() {
  const [bucket, setBucket] = useState("");
  const [prefix, setPrefix] = useState("");
  const [listing, setListing] = useState<Listing>();
  const [selected, setSelected] = useState<{ readonly bucket: string; readonly key: string }>();
  /** How often a key was opened, so that opening the same one again reads it again. */
  const [opened, setOpened] = useState(0);
  const [error, setError] = useState("");
  const [isLoading, setIsLoading] = useState(false);
  /** The current listing. Responses that belong to an earlier one are discarded. */
  const latest = useRef<Listing | undefined>(undefined);
  if (!isSignedIn()) return <SignIn title="Sign in to view keys and values" error={error} />;

  const loadMore = async (from: Listing, pages = 1): Promise<void> => {
    latest.current = from;
    setError("");
    setIsLoading(true);
    const after = from.next === undefined ? "" : `&after=${from.next}`;
    const prefixParam = from.prefix === "" ? "" : `&prefix=${encodeURIComponent(from.prefix)}`;
    const page = await apiGet<KeyPage>(
      `/v1/kv/${from.bucket}?limit=1000&include_items=true${prefixParam}${after}`,
    );
    if (latest.current !== from) return;
    setIsLoading(false);
    if ("error" in page) return setError(page.error);
    const keys = [...new Set([...from.keys, ...page.keys])].toSorted((a, b) =>
      decodeName(a).localeCompare(decodeName(b)),
    );
    const hasGap = from.hasGap || page.unreadable !== undefined;
    const updated = { ...from, keys, progress: page.progress, next: page.next, hasGap };
    setListing(updated);
    if (updated.next !== undefined && keys.length < TARGET_KEY_COUNT && pages < MAX_AUTO_PAGES)
      await loadMore(updated, pages + 1);
  };
  const open = (name: string): void => {
    setBucket(decodeName(name));
    setSelected(undefined);
    setListing(undefined);
    void loadMore({ bucket: name, prefix, keys: [], progress: 0, next: undefined, hasGap: false });
  };
  const list = (event: Event): void => {
    event.preventDefault();
    open(encodeURIComponent(bucket));
  };
  const select = (name: typeof selected): void => {
    setSelected(name);
    setOpened(opened + 1);
  };
  return (
    <main class="data-page">
      <div class="side">
        <section class="card">
          <h2>Browse a bucket</h2>

          <form onSubmit={list}>
            <label>
              Bucket
              <input
                value={bucket}
                onInput={({ currentTarget }) => setBucket(currentTarget.value)}
                required
              />
            </label>
            <label>
              Key or prefix
              <input
                value={prefix}
                onInput={({ currentTarget }) => setPrefix(currentTarget.value)}
                placeholder="any"
              />
            </label>
            <span class="buttons">
              <button type="submit">List keys</button>
              <button
                type="button"
                disabled={bucket === "" || prefix === ""}
                onClick={() =>
                  select({ bucket: encodeURIComponent(bucket), key: encodeURIComponent(prefix) })
                }
              >
                Open key
              </button>
            </span>
          </form>
          <BucketPicker onSelect={open} />
          {error !== "" && <Failure message={error} onRetry={() => void loadMore(latest.current!)} />}
          {listing?.hasGap && <GapWarning />}
          {isLoading && <p role="status">Listing keys…</p>}
          {!isLoading && listing !== undefined && (
            <Progress listing={listing} loadMore={() => void loadMore(listing)} />
          )}
        </section>
        {listing !== undefined && (
          <ul class="keys">
            {listing.keys.map((key) => (
              <li key={key}>
                <button
                  type="button"
                  aria-pressed={key === selected?.key}
                  onClick={() => select({ bucket: listing.bucket, key })}
                >
                  {decodeName(key)}
                </button>
              </li>
            ))}
          </ul>
        )}
      </div>
      {selected !== undefined ? (
        <KeyView key={opened} bucket={selected.bucket} name={selected.key} />
      ) : (
        <p class="empty">Choose a bucket, then a key, to see its value.</p>
      )}
    </main>
  );
}

/** Listing keys scans the entire store, so it continues only when the user asks for more. */
function Progress({ listing, loadMore }: { readonly listing: Listing; readonly loadMore: () => void }) {
  const { keys, prefix, progress, next } = listing;
  const count = `${keys.length} ${keys.length === 1 ? "key" : "keys"}${prefix === "" ? "" : ` starting with “${prefix}”`}`;
  if (next === undefined) return <p role="status">{count}.</p>;
  return (
    <p role="status">
      {count} found in {Math.min(99, Math.round(progress * 100))} % of the store, so keys are missing
      throughout the list.{" "}
      {keys.length < MAX_KEYS ? (
        <button type="button" class="action" onClick={loadMore}>
          Load more
        </button>
      ) : (
        <>
          To list more, use <code>dynamokv list</code>.
        </>
      )}
    </p>
  );
}

const MAX_BUCKETS = 24;

interface ScanPage {
  readonly records: readonly { readonly bucket: string }[];
  readonly next?: string;
  readonly unreadable?: number;
}

/**
 * Offers the buckets on the first page of a scan, which is a fair sample because keys are ordered by hash.
 */
function BucketPicker({ onSelect }: { readonly onSelect: (bucket: string) => void }) {
  const [firstPage, setFirstPage] = useState<ScanPage | ApiError>();
  const load = (): void => void apiGet<ScanPage>("/v1/scan?values=false").then(setFirstPage);
  useEffect(load, []);
  // An administrator of only some buckets may not scan the store.
  if (firstPage === undefined || ("error" in firstPage && firstPage.status === 403)) return null;
  if ("error" in firstPage)
    return <Failure message={`Cannot suggest buckets: ${firstPage.error}`} onRetry={load} />;
  const buckets = [...new Set(firstPage.records.map(({ bucket }) => bucket))].toSorted();
  const isEmpty = buckets.length === 0 && firstPage.next === undefined && firstPage.unreadable === undefined;
  return (
    <>
      <p class="choice">
        <span class="note">{isEmpty ? "The store is empty." : "Buckets:"}</span>
        {buckets.slice(0, MAX_BUCKETS).map((bucket) => (
          <button key={bucket} type="button" onClick={() => onSelect(bucket)}>
            {decodeName(bucket)}
          </button>
        ))}
      </p>
      {(firstPage.next !== undefined || buckets.length > MAX_BUCKETS) && (
        <p class="note">
          There may be more buckets. Run <code>dynamokv bucket stats</code> to list them all.
        </p>
      )}
    </>
  );
}
