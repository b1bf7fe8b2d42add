import { Failure, GapWarning } from "./failure.tsx";
import { moveAmongButtons } from "./focus.tsx";
import type { Listing, ListingState } from "./listing.tsx";
import { decodeName, type KeyName } from "./names.ts";
import { formatTime } from "./values.ts";

/** The most keys that the page lists. Use `dynamokv list` for larger buckets. */
const MAX_KEYS = 10_000;

/** How many keys have been found, or why none were. */
export function ListingStatus({ listing, error, isLoading, resume }: ListingState) {
  return (
    <>
      {error !== "" && <Failure message={error} onRetry={resume} />}
      {listing?.hasGap && <GapWarning />}
      {isLoading && <p role="status">Listing keys…</p>}
      {!isLoading && listing !== undefined && <Progress listing={listing} loadMore={resume} />}
      {listing !== undefined && <p class="note">As of {formatTime(listing.startedAt)}.</p>}
    </>
  );
}

/** A bucket can have millions of keys, so a listing continues only when the user asks for more. */
function Progress({ listing, loadMore }: { readonly listing: Listing; readonly loadMore: () => void }) {
  const { keys, prefix, progress, next } = listing;
  const count = `${keys.length} ${keys.length === 1 ? "key" : "keys"}${prefix === "" ? "" : ` starting with “${prefix}”`}`;
  if (next === undefined) return <p role="status">{count}.</p>;
  return (
    <p role="status">
      {count} found in {Math.min(99, Math.round(progress * 100))} % of the bucket, so keys are missing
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

interface KeyListProps {
  readonly listing: Listing;
  readonly selected: KeyName | undefined;
  readonly onSelect: (name: KeyName) => void;
}

/** The list is a single stop for Tab, which would otherwise have to pass every key on its way to the value. */
export function KeyList({ listing: { bucket, keys }, selected, onSelect }: KeyListProps) {
  const tabStop = keys.find((key) => key === selected?.key) ?? keys[0];
  return (
    <ul class="keys" aria-label="Keys; use the arrow keys to move among them" onKeyDown={moveAmongButtons}>
      {keys.map((key) => (
        <li key={key}>
          <button
            type="button"
            tabIndex={key === tabStop ? 0 : -1}
            aria-pressed={key === selected?.key}
            onClick={() => onSelect({ bucket, key })}
          >
            {decodeName(key)}
          </button>
        </li>
      ))}
    </ul>
  );
}
