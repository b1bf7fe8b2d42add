import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type BucketKind, bucketKind } from "../../common/api/http.ts";
import { apiGet } from "./api.tsx";
import { drafts } from "./drafts.tsx";
import { Failure } from "./failure.tsx";
import { takeFocus } from "./focus.tsx";
import { ItemTable } from "./item-table.tsx";
import { KeyEditor } from "./key-editor.tsx";
import { apiPath, decodeName, isRequestable, joinName, type KeyName } from "./names.ts";
import { fetchReplicas, lastWritten, type ReplicaSummary, ReplicaTable } from "./replica-table.tsx";
import { showData } from "./route.tsx";
import { useStore } from "./store.tsx";
import { ValueCard } from "./value-card.tsx";
import { diffLines, formatTime, formatValue, type StoredKey } from "./values.ts";

const KINDS: Record<BucketKind, string> = {
  values: "This bucket holds values. Concurrent writes with a context are kept as siblings.",
  "last-write-wins": "This bucket holds last-write-wins values. Of concurrent writes, the latest is kept.",
  documents: "This bucket holds documents. Concurrent updates merge, field by field.",
};

interface KeyViewProps {
  readonly name: KeyName;
  readonly mayWrite: boolean;
  /** Called after each read, which follows each write. */
  readonly onRead: (hasValue: boolean) => void;
}

/** Shows the values of a key, or of the item that is selected in the table of its items. */
export function KeyView({ name, mayWrite, onRead }: KeyViewProps) {
  const { bucket, key, sort } = name;
  const [revision, setRevision] = useState(0);
  const select = (item?: string): void => showData(joinName({ bucket, key, sort: item }));
  const heading = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => heading.current!.focus({ preventScroll: true }), [sort]);
  return (
    <section class="key-view">
      <h2 tabIndex={-1} ref={heading}>
        <span class="bucket">{decodeName(bucket)} /</span>{" "}
        {sort === undefined ? (
          decodeName(key)
        ) : (
          <>
            <button type="button" onClick={() => select()}>
              {decodeName(key)}
            </button>{" "}
            <span class="bucket">/</span> {decodeName(sort)}
          </>
        )}
      </h2>
      <p class="note">{KINDS[bucketKind(decodeName(bucket))]}</p>
      {isRequestable(name) ? (
        <Values
          key={sort ?? ""}
          {...{ name, mayWrite, onRead }}
          onReread={() => setRevision((count) => count + 1)}
        />
      ) : (
        <p class="warning">A browser cannot request this key. Use dynamokv get instead.</p>
      )}
      {isRequestable({ bucket, key }) && (
        <ItemTable collection={`${bucket}/${key}`} selected={sort} revision={revision} onSelect={select} />
      )}
    </section>
  );
}

/** Shows the values of one key or item. It does not poll, because each read is audited and causes read repair. */
function Values({ name, mayWrite, onRead, onReread }: KeyViewProps & { readonly onReread: () => void }) {
  const [stored, setStored] = useState<StoredKey & { readonly readAt: string }>();
  const [replicas, setReplicas] = useState<readonly ReplicaSummary[]>([]);
  const [error, setError] = useState("");
  /** The result of the write that came before the latest read. */
  const [notice, setNotice] = useState<string>();
  const hasDraft = useStore(drafts).has(joinName(name));
  useLayoutEffect(() => {
    if (hasDraft) setNotice(undefined);
  }, [hasDraft]);
  /** Counts reads, so that a late response is discarded. */
  const reads = useRef(0);
  const path = apiPath(name);
  const load = async (writeResult?: string): Promise<StoredKey | undefined> => {
    const read = ++reads.current;
    setError("");
    setNotice(undefined);
    // Fetch the replicas first, because the get triggers read repair.
    const replicasBeforeRead = await fetchReplicas(name);
    const result = await apiGet<StoredKey>(path);
    // If no owner responds, a value can still be written, because the one that this read misses stays as a sibling.
    const isWritable =
      "error" in result && result.status === 503 && bucketKind(decodeName(name.bucket)) === "values";
    const shown = isWritable ? await apiGet<StoredKey>(`${path}?pr=0`) : result;
    if (read !== reads.current) return undefined;
    setNotice(writeResult);
    setError("error" in result ? result.error : "");
    setReplicas(replicasBeforeRead);
    // After a write, the earlier values must not pass for the current ones.
    setStored("error" in shown ? undefined : { ...shown, readAt: new Date().toISOString() });
    if ("error" in result) return undefined;
    onRead(result.siblings.length > 0);
    return result;
  };
  const reread = (writeResult?: string): Promise<StoredKey | undefined> =>
    load(writeResult).finally(onReread);
  useEffect(() => {
    void load();
    return () => void reads.current++;
  }, []);
  const values = stored?.siblings.map(formatValue) ?? [];
  const segments = diffLines(values.map(({ text }) => text));
  return (
    <>
      {error !== "" && <Failure message={error} onRetry={() => void reread()} />}
      {error === "" && stored === undefined && <p role="status">Reading…</p>}
      {error === "" && stored?.siblings.length === 0 && (
        <p>This {name.sort === undefined ? "key" : "item"} currently has no value.</p>
      )}
      {stored !== undefined && stored.siblings.length > 1 && (
        <p>
          <span class="warning">This key has {stored.siblings.length} siblings.</span> They were written
          concurrently.
        </p>
      )}
      <div class="values">
        {stored?.siblings.map((sibling, i) => (
          <ValueCard
            key={sibling.modified + sibling.value.slice(0, 64)}
            sibling={sibling}
            title={values.length > 1 ? `Sibling ${i + 1}` : undefined}
            segments={segments[i]!}
            details={values[i]!.details}
            written={lastWritten(sibling.modified, replicas)}
            fileName={decodeName(name.sort ?? name.key)}
          />
        ))}
      </div>
      {stored !== undefined && error === "" && (
        <p class="choice">
          <span class="note">As of {formatTime(stored.readAt)}.</span>
          <button type="button" onClick={() => void reread()}>
            Refresh
          </button>
        </p>
      )}
      {notice !== undefined && (
        <p class="success" role="status" tabIndex={-1} ref={takeFocus}>
          {notice}
        </p>
      )}
      {stored !== undefined && mayWrite && <KeyEditor key={stored.etag} {...{ name, stored, reread }} />}
      <ReplicaTable replicas={replicas} />
    </>
  );
}
