import { useState } from "preact/hooks";
import { replaceKey } from "./ask.tsx";
import { proposedValue } from "./shown-value.ts";
import type { StoredKey } from "./stored-key.ts";

const ROWS_MAX = 16;

interface KeyEditorProps {
  readonly path: string;
  readonly stored: StoredKey;
  readonly changed: () => Promise<void>;
}

/**
 * Writes one value in the place of those that the page shows, or deletes them. What somebody else has written
 * meanwhile stays beside it.
 */
export function KeyEditor({ path, stored: { siblings, context }, changed }: KeyEditorProps) {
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
    // The type of an image, say, does not fit what a person writes.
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
            rows={Math.min(ROWS_MAX, text.split("\n").length + 1)}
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
