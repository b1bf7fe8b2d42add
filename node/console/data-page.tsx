import { useEffect, useRef, useState } from "preact/hooks";
import { ask, isSignedIn } from "./ask.tsx";
import { KeyView } from "./key-view.tsx";
import { type KeyPage, nameShown } from "./values.ts";

/** The most keys that the page lists. Use `dynamokv list` for larger buckets. */
const MAX_KEYS = 10_000;
/** A page can be short or empty before the end of the listing, so a few more are fetched automatically. */
const MAX_PAGES_UNASKED = 10;
const KEYS_ENOUGH = 100;

interface Listed {
  readonly bucket: string;
  readonly prefix: string;
  readonly keys: readonly string[];
  readonly scanned: number;
  readonly next: string | undefined;
}

/** The Data page, for browsing keys and their values. */
export function DataPage() {
  const [bucket, setBucket] = useState("");
  const [prefix, setPrefix] = useState("");
  const [listed, setListed] = useState<Listed>();
  const [chosen, setChosen] = useState<{ readonly bucket: string; readonly key: string }>();
  const [problem, setProblem] = useState("");
  /** The current listing. Responses that belong to an earlier one are discarded. */
  const latest = useRef<Listed | undefined>(undefined);
  if (!isSignedIn()) return <SignIn problem={problem} />;

  const more = async (from: Listed, pages = 1): Promise<void> => {
    latest.current = from;
    const after = from.next === undefined ? "" : `&after=${from.next}`;
    const start = from.prefix === "" ? "" : `&prefix=${encodeURIComponent(from.prefix)}`;
    const page = await ask<KeyPage>(`/v1/kv/${encodeURIComponent(from.bucket)}?limit=1000${start}${after}`);
    if (latest.current !== from) return;
    if ("error" in page) return setProblem(page.error);
    setProblem("");
    const keys = [...from.keys, ...page.keys].toSorted((a, b) => nameShown(a).localeCompare(nameShown(b)));
    const now = { ...from, keys, scanned: page.scanned, next: page.next };
    setListed(now);
    if (now.next !== undefined && keys.length < KEYS_ENOUGH && pages < MAX_PAGES_UNASKED)
      await more(now, pages + 1);
  };
  const open = (name: string): void => {
    setBucket(name);
    setChosen(undefined);
    void more({ bucket: name, prefix, keys: [], scanned: 0, next: undefined });
  };
  const list = (event: Event): void => {
    event.preventDefault();
    open(bucket);
  };
  return (
    <main class="data-page">
      <div class="side">
        <section class="card">
          <h2>Keys of a bucket</h2>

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
              Key, or its start
              <input
                value={prefix}
                onInput={({ currentTarget }) => setPrefix(currentTarget.value)}
                placeholder="any"
              />
            </label>
            <span class="buttons">
              <button type="submit">List</button>
              <button
                type="button"
                disabled={bucket === "" || prefix === ""}
                onClick={() => setChosen({ bucket, key: encodeURIComponent(prefix) })}
              >
                Open
              </button>
            </span>
          </form>
          <BucketChoice choose={open} />
          {problem !== "" && (
            <p class="trouble" role="alert">
              {problem}
            </p>
          )}
          {listed !== undefined && <Progress listed={listed} more={() => void more(listed)} />}
        </section>
        {listed !== undefined && (
          <ul class="keys">
            {listed.keys.map((key) => (
              <li key={key}>
                <button
                  type="button"
                  aria-pressed={key === chosen?.key}
                  onClick={() => setChosen({ bucket: listed.bucket, key })}
                >
                  {nameShown(key)}
                </button>
              </li>
            ))}
          </ul>
        )}
      </div>
      {chosen !== undefined ? (
        <KeyView
          key={`${chosen.bucket}/${chosen.key}`}
          bucket={encodeURIComponent(chosen.bucket)}
          name={chosen.key}
        />
      ) : (
        <p class="empty">Choose a key to see its values.</p>
      )}
    </main>
  );
}

/** Listing keys scans the entire store, so it continues only when the user asks for more. */
function Progress({ listed, more }: { readonly listed: Listed; readonly more: () => void }) {
  const { keys, scanned, next } = listed;
  const count = `${keys.length} ${keys.length === 1 ? "key" : "keys"}`;
  if (next === undefined) return <p role="status">{count}. That is all.</p>;
  return (
    <p role="status">
      {count} in {Math.round(scanned * 100)} % of the store.{" "}
      {keys.length < MAX_KEYS ? (
        <button type="button" class="action" onClick={more}>
          Go on
        </button>
      ) : (
        <>
          For more, use <code>dynamokv list</code>.
        </>
      )}
    </p>
  );
}

function SignIn({ problem }: { readonly problem: string }) {
  return (
    <main class="card sign-in">
      <h2>Sign in to see keys and values</h2>
      {problem !== "" && <p class="trouble">{problem}</p>}
      <p>
        Run <code>./dynamokv console</code> where the cluster's secret is, and open the address that it
        prints. It is good for eight hours. With <code>--view</code> it changes nothing.
      </p>
    </main>
  );
}

const MAX_BUCKETS = 24;

interface Scanned {
  readonly records: readonly { readonly bucket: string }[];
  readonly next?: string;
}

/**
 * Offers the buckets on the first page of a scan, which is a fair sample because keys are ordered by hash.
 */
function BucketChoice({ choose }: { readonly choose: (bucket: string) => void }) {
  const [scanned, setScanned] = useState<Scanned>();
  useEffect(() => {
    void ask<Scanned>("/v1/scan?values=false").then((page) => setScanned("error" in page ? undefined : page));
  }, []);
  if (scanned === undefined) return null;
  const buckets = [...new Set(scanned.records.map(({ bucket }) => nameShown(bucket)))].toSorted();
  return (
    <>
      <p class="choice">
        {buckets.slice(0, MAX_BUCKETS).map((bucket) => (
          <button key={bucket} type="button" onClick={() => choose(bucket)}>
            {bucket}
          </button>
        ))}
      </p>
      {(scanned.next !== undefined || buckets.length > MAX_BUCKETS) && (
        <p class="note">
          There may be more: <code>dynamokv buckets</code> finds all.
        </p>
      )}
    </>
  );
}
