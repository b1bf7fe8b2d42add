import { useEffect, useState } from "preact/hooks";
import { apiGet } from "./api.tsx";
import { Failure, GapWarning } from "./failure.tsx";
import { decodeName, normalizeName } from "./names.ts";
import { formatTime, type SiblingJson } from "./values.ts";

const PAGE_ITEMS = 25;

/** A response of `GET /v1/items/{bucket}/{key}?values=false`. Sort keys are percent-encoded. */
interface ItemPage {
  readonly items: readonly {
    readonly sort: string;
    readonly siblings: readonly Omit<SiblingJson, "value">[];
  }[];
  readonly next?: string;
  readonly unreadable?: number;
}

interface ItemTableProps {
  /** `{bucket}/{key}`, percent-encoded. */
  readonly collection: string;
  readonly selected: string | undefined;
  /** Changes when an item has been written or refreshed, so that the page is read again. */
  readonly revision: number;
  readonly onSelect: (sort: string) => void;
}

/** The items of a key, one page at a time. Shows nothing for a key without items. */
export function ItemTable({ collection, selected, revision, onSelect }: ItemTableProps) {
  const [isReverse, setIsReverse] = useState(false);
  /** The `after` of each page up to the current one, except the first. */
  const [cursors, setCursors] = useState<readonly string[]>([]);
  const [page, setPage] = useState<ItemPage | { readonly error: string }>();
  const [retries, setRetries] = useState(0);
  useEffect(() => {
    let isCurrent = true;
    const after = cursors.length === 0 ? "" : `&after=${cursors.at(-1)}`;
    const query = `values=false&limit=${PAGE_ITEMS}&reverse=${isReverse}${after}`;
    void apiGet<ItemPage>(`/v1/items/${collection}?${query}`).then((result) => isCurrent && setPage(result));
    return () => void (isCurrent = false);
  }, [isReverse, cursors, revision, retries]);
  if (page === undefined) return null;
  if ("error" in page)
    return (
      <Failure message={`Cannot list the items: ${page.error}`} onRetry={() => setRetries(retries + 1)} />
    );
  const { items, next, unreadable = 0 } = page;
  if (items.length + unreadable === 0 && next === undefined && cursors.length === 0) return null;
  const reverse = (): void => {
    setIsReverse(!isReverse);
    setCursors([]);
  };
  return (
    <section class="card items">
      <h2>Items</h2>
      {unreadable > 0 && <GapWarning />}
      <table>
        <thead>
          <tr>
            <th scope="col">Sort key</th>
            <th scope="col">Content type</th>
            <th scope="col">Timestamp</th>
          </tr>
        </thead>
        <tbody>
          {items.map(({ sort, siblings }) => (
            <tr key={sort}>
              <th scope="row">
                <button
                  type="button"
                  aria-pressed={normalizeName(sort) === selected}
                  onClick={() => onSelect(sort)}
                >
                  {decodeName(sort)}
                </button>
              </th>
              {siblings.length > 1 ? (
                <td class="warning">{siblings.length} siblings</td>
              ) : (
                <td>{siblings[0]!.contentType}</td>
              )}
              <td>
                {formatTime(
                  siblings
                    .map(({ modified }) => modified)
                    .toSorted()
                    .at(-1)!,
                )}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
      <p class="choice">
        <button
          type="button"
          disabled={cursors.length === 0}
          onClick={() => setCursors(cursors.slice(0, -1))}
        >
          Previous
        </button>
        <button
          type="button"
          disabled={next === undefined || next === cursors.at(-1)}
          onClick={() => setCursors([...cursors, next!])}
        >
          Next
        </button>
        <button type="button" aria-pressed={isReverse} onClick={reverse}>
          Descending
        </button>
      </p>
    </section>
  );
}
