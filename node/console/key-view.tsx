import { useEffect, useState } from "preact/hooks";
import { inferContentType, isJson, isJsonType, JSON_TYPE } from "../../common/api/content-type.ts";
import { type BucketKind, bucketKind } from "../../common/api/http.ts";
import { apiGet, callAdmin, replaceKey } from "./api.tsx";
import { Failure } from "./failure.tsx";
import { ItemTable } from "./item-table.tsx";
import {
  diffLines,
  decodeName,
  editableText,
  expiryQuery,
  suggestMergedValue,
  formatTime,
  formatValue,
  type SiblingJson,
  type StoredKey,
  withRenewals,
} from "./values.ts";

interface KeyViewProps {
  /** Both are percent-encoded as in a URL path. */
  readonly bucket: string;
  readonly name: string;
}

interface ReplicaSummary {
  readonly node: string;
  /** Identifies the versions on this owner. Empty if it has none, and undefined if it did not respond. */
  readonly versions: string | undefined;
  /** A description of the versions, or the error. */
  readonly text: string;
}

const KINDS: Record<BucketKind, string> = {
  values: "This bucket holds values. Concurrent writes with a context are kept as siblings.",
  "last-write-wins": "This bucket holds last-write-wins values. Of concurrent writes, the latest is kept.",
  documents: "This bucket holds documents. Concurrent updates merge, field by field.",
};

/** Shows the values of a key, or of the item that is selected in the table of its items. */
export function KeyView({ bucket, name }: KeyViewProps) {
  const [sort, setSort] = useState<string>();
  const [writes, setWrites] = useState(0);
  const select = (item: string | undefined): void => {
    setSort(item);
    window.scrollTo({ top: 0 });
  };
  return (
    <section class="key-view">
      <h2>
        <span class="bucket">{decodeName(bucket)} /</span>{" "}
        {sort === undefined ? (
          decodeName(name)
        ) : (
          <>
            <button type="button" onClick={() => select(undefined)}>
              {decodeName(name)}
            </button>{" "}
            <span class="bucket">/</span> {decodeName(sort)}
          </>
        )}
      </h2>
      <p class="note">{KINDS[bucketKind(decodeName(bucket))]}</p>
      <Values key={sort ?? ""} {...{ bucket, name, sort }} onWrite={() => setWrites(writes + 1)} />
      {!isDotSegment(name) && (
        <ItemTable collection={`${bucket}/${name}`} selected={sort} revision={writes} onSelect={select} />
      )}
    </section>
  );
}

/** Browsers resolve these names as segments of the path, even when percent-encoded. */
function isDotSegment(name: string): boolean {
  return /^\.\.?$/.test(decodeName(name));
}

interface ValuesProps extends KeyViewProps {
  /** Percent-encoded. Undefined for the key itself. */
  readonly sort: string | undefined;
  readonly onWrite: () => void;
}

/** Shows the values of one key or item, and which versions each owner has. */
function Values({ bucket, name, sort, onWrite }: ValuesProps) {
  const [stored, setStored] = useState<StoredKey>();
  const [replicas, setReplicas] = useState<readonly ReplicaSummary[]>([]);
  const [error, setError] = useState("");
  const fullName = sort === undefined ? `${bucket}/${name}` : `${bucket}/${name}/${sort}`;
  const path = `/v1/${sort === undefined ? "kv" : "items"}/${fullName}`;
  const load = async (): Promise<void> => {
    setError("");
    // Fetch the replicas first, because the get triggers read repair.
    const replicasBeforeRead = await fetchReplicas(`${bucket}/${name}`, fullName);
    const result = await apiGet<StoredKey>(path);
    setError("error" in result ? result.error : "");
    setReplicas(replicasBeforeRead);
    // If no owner responds, a value can still be written, because the one that this read misses stays as a sibling.
    const isWritable =
      "error" in result && result.status === 503 && bucketKind(decodeName(bucket)) === "values";
    const shown = isWritable ? await apiGet<StoredKey>(`${path}?pr=0`) : result;
    // After a write, the earlier values must not pass for the current ones.
    setStored("error" in shown ? undefined : shown);
  };
  const isReadable = !isDotSegment(name) && !isDotSegment(sort ?? "");
  useEffect(() => void (isReadable && load()), []);
  if (!isReadable) return <p class="warning">A browser cannot request this key. Use dynamokv get instead.</p>;
  const values = stored?.siblings.map(formatValue) ?? [];
  const segments = diffLines(values.map(({ text }) => text));
  return (
    <>
      {error !== "" && <Failure message={error} onRetry={() => void load()} />}
      {error === "" && stored === undefined && <p role="status">Reading…</p>}
      {error === "" && stored?.siblings.length === 0 && (
        <p>This {sort === undefined ? "key" : "item"} currently has no value.</p>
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
      {stored !== undefined && (
        <KeyEditor
          key={stored.context ?? stored.siblings[0]?.modified}
          {...{ path, stored }}
          isDocument={bucketKind(decodeName(bucket)) === "documents"}
          onChange={() => load().then(onWrite)}
        />
      )}
      {replicas.some(({ versions }) => versions !== "") && (
        <section class="card">
          <h2>{describeAgreement(replicas)}</h2>
          <table>
            <thead>
              <tr>
                <th scope="col">Owner</th>
                <th scope="col">Stored versions</th>
              </tr>
            </thead>
            <tbody>
              {replicas.map(({ node, versions, text }) => (
                <tr key={node}>
                  <th scope="row">{node}</th>
                  <td class={(versions ?? "") === "" ? "warning" : ""}>{text}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </section>
      )}
    </>
  );
}

function describeAgreement(replicas: readonly ReplicaSummary[]): string {
  const known = replicas.flatMap(({ versions }) => versions ?? []);
  if (new Set(known).size > 1) return "The replicas differed before this read";
  if (known.length === replicas.length) return "All replicas are in sync";
  return `${known.length} of ${replicas.length} owners responded`;
}

/** An item has the owners of its key. */
async function fetchReplicas(key: string, name: string): Promise<ReplicaSummary[]> {
  const list = await callAdmin("preferenceList", { key });
  if ("error" in list) return [];
  return Promise.all(
    list.owners.map(async ({ id, name: node }) => {
      const replica = await callAdmin("replica", { key: name, node: id });
      if ("error" in replica)
        return { node, versions: replica.status === 404 ? "" : undefined, text: replica.error };
      const text = replica.dots.map(
        ({ modified, tombstone }) => `${tombstone ? "deleted" : "written"} ${formatTime(modified)}`,
      );
      const dots = replica.dots.map(({ actor, counter }) => `${actor} ${counter}`);
      // The cells of a document have dots of their own, which only the clock shows.
      const clock =
        replica.cells > 0 ? [replica.versionVector, replica.dotCloud].flatMap(Object.entries) : [];
      return {
        node,
        versions: [...dots, ...clock.map(String).toSorted()].join(),
        text: text.join("\n") || "no value",
      };
    }),
  );
}

const MAX_ROWS = 16;

interface KeyEditorProps {
  readonly path: string;
  readonly stored: StoredKey;
  readonly isDocument: boolean;
  readonly onChange: () => Promise<void>;
}

/**
 * Replaces the displayed values with a single one, or deletes them. A value written concurrently by someone
 * else survives as a sibling, unless the last write wins. A document can only be replaced whole, and the form says so.
 */
function KeyEditor({ path, stored: { siblings, context }, isDocument, onChange }: KeyEditorProps) {
  const hasSiblings = siblings.length > 1;
  const [writeTitle, editTitle] = isDocument
    ? ["Write a document", "Replace document"]
    : ["Write a value", "Edit value"];
  const suggestion = suggestMergedValue(siblings);
  /** Undefined until the user has chosen or entered a value, so that an untouched form discards nothing. */
  const [text, setText] = useState(suggestion);
  // A binary content type, such as an image's, would be wrong for the text that the user enters.
  const [chosenType, setContentType] = useState(
    siblings.find((sibling) => sibling.text !== undefined)?.contentType ??
      (isDocument ? JSON_TYPE : undefined),
  );
  const contentType = chosenType ?? inferContentType(text ?? "");
  const [isDeleting, setIsDeleting] = useState(false);
  const [error, setError] = useState("");
  const replace = async (value?: { text: string; contentType: string }): Promise<void> => {
    // The form may have been open for minutes, and an outdated expiry would end a session that is in use.
    const current = await apiGet<StoredKey>(siblings.length === 0 && !isDocument ? `${path}?pr=0` : path);
    if ("error" in current) return setError(current.error);
    if (isDocument && current.siblings[0]?.value !== siblings[0]?.value)
      return setError(
        "Nothing was written, because the document has changed since it was read. Open it again.",
      );
    const renewed = isDocument ? current.siblings : withRenewals(siblings, current.siblings);
    const query = value === undefined ? "" : expiryQuery(renewed);
    const result = await replaceKey(path + query, context, value);
    setError("error" in result ? result.error : "");
    if (!("error" in result)) await onChange();
  };
  const write = (event: Event): void => {
    event.preventDefault();
    if (text === undefined) return;
    if (isJsonType(contentType) && !isJson(text))
      setError("Nothing was written, because the value is not valid JSON, as its content type requires.");
    else void replace({ text, contentType });
  };
  const startFrom = (sibling: SiblingJson): void => {
    setText(editableText(sibling));
    setContentType(sibling.contentType);
  };
  return (
    <details class="card" open={hasSiblings}>
      <summary>{hasSiblings ? "Merge siblings" : siblings.length === 0 ? writeTitle : editTitle}</summary>
      {hasSiblings && (
        <p class="choice">
          {siblings.map((sibling, i) => (
            <button
              key={i}
              type="button"
              disabled={editableText(sibling) === undefined}
              onClick={() => startFrom(sibling)}
            >
              Start from sibling {i + 1}
            </button>
          ))}
        </p>
      )}
      <form onSubmit={write}>
        <label class="wide">
          New value
          <textarea
            rows={Math.min(MAX_ROWS, (text ?? "\n\n").split("\n").length + 1)}
            value={text ?? ""}
            placeholder={hasSiblings ? "Enter the merged value, or start from one of the siblings." : ""}
            onInput={({ currentTarget }) => setText(currentTarget.value)}
          />
        </label>
        {!isDocument && (
          <label>
            Content type
            <input
              value={contentType}
              onInput={({ currentTarget }) => setContentType(currentTarget.value)}
              required
            />
          </label>
        )}
        <button type="submit" disabled={text === undefined}>
          {hasSiblings ? "Replace all siblings" : "Write"}
        </button>
        {siblings.length > 0 &&
          (isDeleting ? (
            <>
              <button type="button" class="danger" onClick={() => void replace()}>
                Confirm delete
              </button>
              <button type="button" onClick={() => setIsDeleting(false)}>
                Cancel
              </button>
            </>
          ) : (
            <button type="button" onClick={() => setIsDeleting(true)}>
              Delete…
            </button>
          ))}
      </form>
      {isDocument && (
        <p class="note">
          This replaces or deletes the whole document, so an update made at the same moment is lost.
        </p>
      )}
      {isDeleting && path.startsWith("/v1/kv/") && (
        <p class="note">This deletes the value, but not any items of the key.</p>
      )}
      {siblings.some((sibling) => editableText(sibling) === undefined) && (
        <p class="note">Binary values and text with carriage returns cannot be edited here, only replaced.</p>
      )}
      {siblings.some(({ expires }) => expires !== undefined) && (
        <p class="note">
          The new value keeps the expiry time{hasSiblings && " of the sibling that lives longest"}.
        </p>
      )}
      {error !== "" && (
        <p class="warning" role="alert">
          {error}
        </p>
      )}
    </details>
  );
}
