import { useEffect, useState } from "preact/hooks";
import type { AdminPreferenceList } from "../../common/api/admin.ts";
import type { AdminReplica } from "../../common/api/replicas.ts";
import { ask, replaceKey } from "./ask.tsx";
import { differences, nameShown, proposedValue, shownValue, type StoredKey } from "./values.ts";

interface KeyViewProps {
  /** Both are percent-encoded as in a URL path. */
  readonly bucket: string;
  readonly name: string;
}

interface Copy {
  readonly node: string;
  /** Identifies the versions on this owner. Empty if it has none, and undefined if it did not respond. */
  readonly versions: string | undefined;
  /** A description of the versions, or the error. */
  readonly text: string;
}

/** Shows the values of one key, and which versions each owner has. */
export function KeyView({ bucket, name }: KeyViewProps) {
  const [stored, setStored] = useState<StoredKey>();
  const [copies, setCopies] = useState<readonly Copy[]>([]);
  const [problem, setProblem] = useState("");
  const path = `/v1/kv/${bucket}/${name}`;
  const load = async (): Promise<void> => {
    // Browsers treat these as dot segments of the path, even when percent-encoded.
    if (/^\.\.?$/.test(nameShown(name)))
      return setProblem("A browser cannot ask for this key: use dynamokv get.");
    // Fetch the replicas first, because the get triggers read repair.
    const before = await copiesOf(bucket, name);
    const found = await ask<StoredKey>(path);
    setProblem("error" in found ? found.error : "");
    setCopies(before);
    if (!("error" in found)) setStored(found);
  };
  useEffect(() => void load(), []);
  const values = stored?.siblings.map(shownValue) ?? [];
  const pieces = differences(values.map(({ text }) => text));
  return (
    <section class="key-view">
      <h2>{nameShown(name)}</h2>
      {problem !== "" && <p class="trouble">{problem}</p>}
      {stored !== undefined && stored.siblings.length === 0 && <p>There is no value under this key now.</p>}
      {stored !== undefined && stored.siblings.length > 1 && (
        <p class="trouble">{stored.siblings.length} values, written without knowing of one another.</p>
      )}
      <div class="values">
        {stored?.siblings.map((sibling, i) => {
          const { about } = values[i]!;
          return (
            <article class="card" key={sibling.modified + sibling.value.slice(0, 64)}>
              <pre tabIndex={0}>
                {pieces[i]!.map(({ text, differs }, line) =>
                  differs ? <mark key={line}>{text}</mark> : text,
                )}
              </pre>
              <p class="note">
                {about}
                <br />
                written {shownTime(sibling.modified)}
                {sibling.expires !== undefined && `, expires ${shownTime(sibling.expires)}`}
              </p>
            </article>
          );
        })}
      </div>
      {stored !== undefined && <KeyEditor key={stored.context} {...{ path, stored }} changed={load} />}
      {copies.length > 0 && (
        <section class="card">
          <h2>{agreementOf(copies)}</h2>
          <table>
            <thead>
              <tr>
                <th scope="col">Owner</th>
                <th scope="col">Its copy</th>
              </tr>
            </thead>
            <tbody>
              {copies.map(({ node, versions, text }) => (
                <tr key={node}>
                  <th scope="row">{node}</th>
                  <td class={(versions ?? "") === "" ? "trouble" : ""}>{text}</td>
                </tr>
              ))}
            </tbody>
          </table>
        </section>
      )}
    </section>
  );
}

function agreementOf(copies: readonly Copy[]): string {
  const known = copies.flatMap(({ versions }) => versions ?? []);
  if (new Set(known).size > 1) return "The owners differed before this read";
  if (known.length === copies.length) return "All owners have the same";
  return `${known.length} of ${copies.length} owners answered`;
}

async function copiesOf(bucket: string, name: string): Promise<Copy[]> {
  const list = await ask<AdminPreferenceList>(`/admin/v1/preference-list/${bucket}/${name}`);
  if ("error" in list) return [];
  return Promise.all(
    list.owners.map(async ({ id, name: node }) => {
      const copy = await ask<AdminReplica>(`/admin/v1/replica/${bucket}/${name}?node=${id}`);
      if ("error" in copy) return { node, versions: copy.status === 404 ? "" : undefined, text: copy.error };
      const text = copy.dots.map(
        ({ modified, tombstone }) => `${tombstone ? "deleted" : "written"} ${shownTime(modified)}`,
      );
      return {
        node,
        versions: copy.dots.map(({ actor, n }) => `${actor} ${n}`).join(),
        text: text.join("; "),
      };
    }),
  );
}

/** Formats an ISO 8601 time in the user's locale. */
function shownTime(iso: string): string {
  return new Date(iso).toLocaleString([], { dateStyle: "medium", timeStyle: "medium" });
}

const MAX_ROWS = 16;

interface KeyEditorProps {
  readonly path: string;
  readonly stored: StoredKey;
  readonly changed: () => Promise<void>;
}

/**
 * Replaces the displayed values with a single one, or deletes them. A value written concurrently by someone
 * else survives as a sibling.
 */
function KeyEditor({ path, stored: { siblings, context }, changed }: KeyEditorProps) {
  const newest = siblings.toSorted((a, b) => b.modified.localeCompare(a.modified))[0];
  const [text, setText] = useState(() => proposedValue(siblings));
  const [isDeleting, setIsDeleting] = useState(false);
  const [problem, setProblem] = useState("");
  const replace = async (value?: { text: string; contentType: string }): Promise<void> => {
    const answer = await replaceKey(path, context, value);
    setProblem("error" in answer ? answer.error : "");
    if (!("error" in answer)) await changed();
  };
  const write = (event: Event): void => {
    event.preventDefault();
    // A binary content type, such as an image's, would be wrong for the text that the user entered.
    const isText = newest?.text !== undefined;
    void replace({ text, contentType: (isText && newest.contentType) || "text/plain" });
  };
  const many = siblings.length > 1;
  return (
    <details class="card" open={many}>
      <summary>{many ? "Merge them into one value" : "Change it"}</summary>
      <form onSubmit={write}>
        <label class="wide">
          New value
          <textarea
            rows={Math.min(MAX_ROWS, text.split("\n").length + 1)}
            value={text}
            onInput={({ currentTarget }) => setText(currentTarget.value)}
          />
        </label>
        <button type="submit">{many ? "Write in place of all" : "Write"}</button>
        {siblings.length > 0 &&
          (isDeleting ? (
            <>
              <button type="button" class="danger" onClick={() => void replace()}>
                Delete it now
              </button>
              <button type="button" onClick={() => setIsDeleting(false)}>
                Keep it
              </button>
            </>
          ) : (
            <button type="button" onClick={() => setIsDeleting(true)}>
              Delete…
            </button>
          ))}
      </form>
      {many && (
        <p class="note">Only lists are joined for you. Of other values, this begins as the newest one.</p>
      )}
      {newest?.expires !== undefined && (
        <p class="note">A value that you write here lives as long as the settings of its bucket say.</p>
      )}
      {problem !== "" && (
        <p class="trouble" role="alert">
          {problem}
        </p>
      )}
    </details>
  );
}
