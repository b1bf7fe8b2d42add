import { useEffect, useRef, useState } from "preact/hooks";
import { type ApiError, apiGet } from "./api.tsx";
import { Failure } from "./failure.tsx";
import { decodeName, normalizeName } from "./names.ts";

const MAX_BUCKETS = 24;

interface ScanPage {
  readonly records: readonly { readonly bucket: string }[];
  readonly next?: string;
  readonly unreadable?: number;
}

interface BucketPickerProps {
  /** Changes when keys may have been added or removed. */
  readonly revision: string;
  readonly onSelect: (bucket: string) => void;
}

/**
 * Offers the buckets on the first page of a scan, which is a fair sample because keys are ordered by hash.
 */
export function BucketPicker({ revision, onSelect }: BucketPickerProps) {
  const [firstPage, setFirstPage] = useState<ScanPage | ApiError>();
  /** One scan runs after the other, so that a late response cannot replace a newer one. At most one waits. */
  const scans = useRef({ last: Promise.resolve(), isWaiting: false }).current;
  const load = (): void => {
    if (scans.isWaiting) return;
    scans.isWaiting = true;
    scans.last = scans.last.then(async () => {
      scans.isWaiting = false;
      setFirstPage(await apiGet<ScanPage>("/v1/scan?values=false"));
    });
  };
  useEffect(() => {
    // A sample claims nothing that a write could make false, and an error waits for the user.
    if (firstPage === undefined || (!("error" in firstPage) && firstPage.next === undefined)) load();
  }, [revision]);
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
          <button key={bucket} type="button" onClick={() => onSelect(normalizeName(bucket))}>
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
