import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { AdminCluster } from "../../common/api/cluster.ts";
import { BucketPicker } from "./bucket-picker.tsx";
import { DraftList } from "./draft-list.tsx";
import { KeyList, ListingStatus } from "./key-list.tsx";
import { KeyView } from "./key-view.tsx";
import { useListing } from "./listing.tsx";
import { decodeName, joinName, type KeyName } from "./names.ts";
import { mayWriteTo, type Permissions } from "./permissions.ts";
import { route, showData } from "./route.tsx";
import { TabMap, useStore } from "./store.tsx";

/** Every write to any bucket repeats a listing, so it follows other clients' writes only while no node has more keys than this. */
const MAX_FOLLOWED_KEYS = 1_000;

/** The prefix with which each bucket was last listed, by its percent-encoded name. */
const prefixes = new TabMap<string>("dynamokv-prefixes");

interface DataPageProps {
  readonly cluster: AdminCluster;
  readonly permissions: Permissions;
}

/** The Data page, for browsing keys and their values. The URL names the open bucket and key. */
export function DataPage({ cluster, permissions }: DataPageProps) {
  const { bucket: openBucket, name } = useStore(route);
  const path = name && joinName(name);
  const [bucket, setBucket] = useState("");
  const [prefix, setPrefix] = useState("");
  /** How often the open key was opened again, which reads it again. */
  const [reopened, setReopened] = useState(0);
  const [reads, setReads] = useState(0);
  const reports = cluster.nodes.flatMap(({ report }) => report ?? []);
  const isSmall = reports.every(({ keys }) => keys <= MAX_FOLLOWED_KEYS);
  // A put and a delete leave the number of keys as it was, but not that of tombstones.
  const keyCounts = isSmall ? reports.flatMap(({ keys, tombstones }) => [keys, tombstones]).join() : "";
  const listed = useListing(keyCounts);
  useLayoutEffect(() => {
    setBucket(decodeName(openBucket ?? ""));
    if (listed.bucket === openBucket) return;
    const kept = prefixes.value.get(openBucket ?? "");
    if (kept !== undefined) setPrefix(kept);
    listed.start(openBucket, kept ?? "");
  }, [openBucket]);

  const detail = useRef<HTMLDivElement>(null);
  // On a narrow screen the key is below the list, which pushes it down when it arrives.
  useLayoutEffect(() => {
    const { top } = detail.current!.getBoundingClientRect();
    if (name !== undefined && (top < 0 || top > window.innerHeight / 2)) detail.current!.scrollIntoView();
  }, [path, reopened, listed.listing === undefined]);

  const list = (escaped: string, keyPrefix: string): void => {
    setBucket(decodeName(escaped));
    setPrefix(keyPrefix);
    prefixes.set(escaped, keyPrefix || undefined);
    listed.start(escaped, keyPrefix);
    showData(escaped);
  };
  const submit = (event: Event): void => {
    event.preventDefault();
    list(encodeURIComponent(bucket), prefix);
  };
  const open = (opened: KeyName): void => {
    if (joinName(opened) === path) setReopened(reopened + 1);
    else showData(joinName(opened));
  };
  const mayWrite = mayWriteTo(permissions, decodeName(openBucket ?? ""));
  return (
    <main class="data-page">
      <div class="side">
        <section class="card">
          <h2>Browse a bucket</h2>
          <form onSubmit={submit}>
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
                onClick={() => open({ bucket: encodeURIComponent(bucket), key: encodeURIComponent(prefix) })}
              >
                Open key
              </button>
            </span>
          </form>
          <BucketPicker revision={`${keyCounts} ${reads}`} onSelect={(picked) => list(picked, "")} />
          <ListingStatus {...listed} />
        </section>
        <DraftList except={mayWrite ? path : undefined} />
        {listed.listing !== undefined && <KeyList listing={listed.listing} selected={name} onSelect={open} />}
      </div>
      <div class="detail" ref={detail}>
        {name === undefined ? (
          <p class="empty">Choose a bucket, then a key, to see its value.</p>
        ) : (
          <KeyView
            key={`${name.bucket}/${name.key} ${reopened}`}
            {...{ name, mayWrite }}
            onRead={(hasValue) => {
              void listed.noteRead(name, hasValue);
              setReads((count) => count + 1);
            }}
          />
        )}
      </div>
    </main>
  );
}
