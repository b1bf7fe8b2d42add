import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, apiGet } from "./api.tsx";
import { Failure } from "./failure.tsx";
import { decodeName, normalizeName } from "./names.ts";

/** More buckets than this are shown on request. */
const FIRST_BUCKETS = 24;

interface BucketPage {
  readonly buckets: readonly string[];
  readonly next?: string;
  readonly unreadable?: number;
}

interface Buckets {
  /** Percent-encoded and sorted. */
  readonly names: readonly string[];
  readonly hasGap: boolean;
}

interface BucketPickerProps {
  /** Changes when keys may have been added or removed. */
  readonly revision: string;
  readonly onSelect: (bucket: string) => void;
}

/** Offers all buckets that have keys. */
export function BucketPicker({ revision, onSelect }: BucketPickerProps) {
  const [buckets, setBuckets] = useState<Buckets | ApiError>();
  const [showsAll, setShowsAll] = useState(false);
  /** One listing runs after the other, so that a late response cannot replace a newer one. At most one waits. */
  const listings = useRef({ last: Promise.resolve(), isWaiting: false }).current;
  const load = (): void => {
    if (listings.isWaiting) return;
    listings.isWaiting = true;
    listings.last = listings.last.then(async () => {
      listings.isWaiting = false;
      setBuckets(await fetchBuckets());
    });
  };
  useEffect(() => {
    // An error waits for the user.
    if (buckets === undefined || !("error" in buckets)) load();
  }, [revision]);
  // An administrator of only some buckets may not list them all.
  if (buckets === undefined || ("error" in buckets && buckets.status === 403)) return null;
  if ("error" in buckets)
    return <Failure message={`Cannot suggest buckets: ${buckets.error}`} onRetry={load} />;
  const { names, hasGap } = buckets;
  const shown = showsAll ? names : names.slice(0, FIRST_BUCKETS);
  return (
    <>
      <p class="choice">
        <span class="note">{names.length === 0 && !hasGap ? "The store is empty." : "Buckets:"}</span>
        {shown.map((bucket) => (
          <button key={bucket} type="button" onClick={() => onSelect(normalizeName(bucket))}>
            {decodeName(bucket)}
          </button>
        ))}
      </p>
      {shown.length < names.length && (
        <p>
          <button type="button" class="action" onClick={() => setShowsAll(true)}>
            Show all {names.length} buckets
          </button>
        </p>
      )}
    </>
  );
}

async function fetchBuckets(): Promise<Buckets | ApiError> {
  const names = new Set<string>();
  let hasGap = false;
  for (let after: string | undefined = ""; after !== undefined;) {
    const page: BucketPage | ApiError = await apiGet<BucketPage>(`/v1/buckets?limit=10000&after=${after}`);
    if ("error" in page) return page;
    for (const name of page.buckets) names.add(name);
    hasGap ||= page.unreadable !== undefined;
    after = page.next;
  }
  return { names: [...names].toSorted(), hasGap };
}
