import { useEffect, useState } from "preact/hooks";
import { ask } from "./ask.tsx";
import { nameShown } from "./stored-key.ts";

const BUCKETS_MAX = 24;

interface Scanned {
  readonly records: readonly { readonly bucket: string }[];
  readonly next?: string;
}

/** The buckets in the first page of a scan. Its keys are a fair sample, because their order is a hash. */
export function BucketChoice({ choose }: { readonly choose: (bucket: string) => void }) {
  const [scanned, setScanned] = useState<Scanned>();
  useEffect(() => {
    void ask<Scanned>("/v1/scan?values=false").then((page) => setScanned("error" in page ? undefined : page));
  }, []);
  if (scanned === undefined) return null;
  const buckets = [...new Set(scanned.records.map(({ bucket }) => nameShown(bucket)))].toSorted();
  return (
    <>
      <p class="choice">
        {buckets.slice(0, BUCKETS_MAX).map((bucket) => (
          <button key={bucket} type="button" onClick={() => choose(bucket)}>
            {bucket}
          </button>
        ))}
      </p>
      {(scanned.next !== undefined || buckets.length > BUCKETS_MAX) && (
        <p class="note">
          There may be more: <code>dynamokv buckets</code> finds all.
        </p>
      )}
    </>
  );
}
