import { useEffect, useRef, useState } from "preact/hooks";
import { type BucketKind, bucketKind } from "../../common/api/http.ts";
import { apiGet } from "./api.tsx";
import { drafts, setDraft } from "./drafts.tsx";
import { Failure } from "./failure.tsx";
import { ItemTable } from "./item-table.tsx";
import { KeyEditor } from "./key-editor.tsx";
import { baseOf } from "./key-writes.tsx";
import { apiPath, decodeName, isRequestable, joinName, type KeyName } from "./names.ts";
import { fetchReplicas, type ReplicaSummary, ReplicaTable } from "./replica-table.tsx";
import { showData } from "./route.tsx";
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
  return (
    <section class="key-view">
      <h2>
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
  /** Counts reads, so that a late response is discarded. */
  const reads = useRef(0);
  const path = apiPath(name);
  const load = async (): Promise<void> => {
    const read = ++reads.current;
    setError("");
    const wasRefused = drafts.value.get(joinName(name))?.isRefused === true;
    // Fetch the replicas first, because the get triggers read repair.
    const replicasBeforeRead = await fetchReplicas(name);
    const result = await apiGet<StoredKey>(path);
    // If no owner responds, a value can still be written, because the one that this read misses stays as a sibling.
    const isWritable =
      "error" in result && result.status === 503 && bucketKind(decodeName(name.bucket)) === "values";
    const shown = isWritable ? await apiGet<StoredKey>(`${path}?pr=0`) : result;
    if (read !== reads.current) return;
    setError("error" in result ? result.error : "");
    setReplicas(replicasBeforeRead);
    // After a write, the earlier values must not pass for the current ones.
    setStored("error" in shown ? undefined : { ...shown, readAt: new Date().toISOString() });
    if ("error" in result) return;
    onRead(result.siblings.length > 0);
    const draft = drafts.value.get(joinName(name));
    if (draft !== undefined && wasRefused)
      setDraft(joinName(name), { text: draft.text, contentType: draft.contentType, base: baseOf(result) });
  };
  const reread = (): Promise<void> => load().then(onReread);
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
        {stored?.siblings.map((sibling, i) => {
          const { details } = values[i]!;
          return (
            <article class="card" key={sibling.modified + sibling.value.slice(0, 64)}>
              {values.length > 1 && <h3>Sibling {i + 1}</h3>}
              <pre tabIndex={0}>
                {segments[i]!.map(({ text, differs }, line) =>
                  differs ? <mark key={line}>{text}</mark> : text,
                )}
              </pre>
              <p class="note">
                {details}
                <br />
                written {formatTime(sibling.modified)}
                {sibling.expires !== undefined && `, expires ${formatTime(sibling.expires)}`}
              </p>
            </article>
          );
        })}
      </div>
      {stored !== undefined && error === "" && (
        <p class="choice">
          <span class="note">As of {formatTime(stored.readAt)}.</span>
          <button type="button" onClick={() => void reread()}>
            Refresh
          </button>
        </p>
      )}
      {stored !== undefined && mayWrite && <KeyEditor key={stored.etag} {...{ name, stored, reread }} />}
      <ReplicaTable replicas={replicas} />
    </>
  );
}
