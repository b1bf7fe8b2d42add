import { useState } from "preact/hooks";
import { inferContentType, isJson, isJsonType, JSON_TYPE } from "../../common/api/content-type.ts";
import { bucketKind } from "../../common/api/http.ts";
import { type Draft, drafts, setDraft } from "./drafts.tsx";
import { baseOf, type Outcome, replaceValues } from "./key-writes.tsx";
import { decodeName, joinName, type KeyName } from "./names.ts";
import { useStore } from "./store.tsx";
import { useAction } from "./use-action.tsx";
import { editableText, type StoredKey, suggestMergedValue } from "./values.ts";

const MAX_ROWS = 16;

interface KeyEditorProps {
  readonly name: KeyName;
  /** What the page shows. */
  readonly stored: StoredKey;
  readonly reread: () => Promise<void>;
}

/** The form that replaces the displayed values with a single one, or deletes them. */
export function KeyEditor({ name, stored, reread }: KeyEditorProps) {
  const { siblings } = stored;
  const hasSiblings = siblings.length > 1;
  const isDocument = bucketKind(decodeName(name.bucket)) === "documents";
  const [writeTitle, editTitle] = isDocument
    ? ["Write a document", "Edit document"]
    : ["Write a value", "Edit value"];
  const [suggestion] = useState(() => suggestMergedValue(siblings));
  const saved = useStore(drafts).get(joinName(name));
  const draft: Draft = saved ?? {
    text: suggestion ?? "",
    // A binary content type, such as an image's, would be wrong for the text that the user enters.
    contentType:
      siblings.find((sibling) => sibling.text !== undefined)?.contentType ??
      (isDocument ? JSON_TYPE : undefined),
    base: baseOf(stored),
  };
  const { text, contentType = inferContentType(text) } = draft;
  const edit = (changes: Partial<Draft>): void => setDraft(joinName(name), { ...draft, ...changes });
  const discard = (): void => setDraft(joinName(name), undefined);
  const [isDeleting, setIsDeleting] = useState(false);
  const [problem, setProblem] = useState<{ readonly message: string; readonly isRefusal?: true }>();
  const [isBusy, action] = useAction();

  const report = async (outcome: Outcome, verb: string): Promise<void> => {
    if (outcome === "done") return reread();
    if (typeof outcome === "object") return setProblem({ message: outcome.error });
    const cause = outcome === "changed" ? "has changed" : "has been deleted or has expired";
    const message = `Nothing was ${verb}, because the ${isDocument ? "document" : "value"} ${cause} since it was read.`;
    setProblem({ message, isRefusal: true });
  };
  const write = async (): Promise<void> => {
    const invalid = findProblem(text, contentType);
    setProblem(invalid);
    if (invalid !== undefined) return;
    const outcome = await replaceValues(name, draft.base, { text, contentType });
    // The user may have left this form, come back, and changed the draft.
    if (drafts.value.get(joinName(name)) === saved) {
      if (outcome === "done") discard();
      else edit(typeof outcome === "string" ? { isRefused: true } : {});
    }
    await report(outcome, "written");
  };
  const remove = async (): Promise<void> => {
    setProblem(undefined);
    await report(await replaceValues(name, baseOf(stored)), "deleted");
    setIsDeleting(false);
  };
  return (
    <details class="card" open={hasSiblings || saved !== undefined}>
      {/* A form with a draft stays open, so that the draft is not forgotten. */}
      <summary onClick={(event) => saved !== undefined && event.preventDefault()}>
        {hasSiblings ? "Merge siblings" : siblings.length === 0 ? writeTitle : editTitle}
      </summary>
      {hasSiblings && (
        <p class="choice">
          {siblings.map((sibling, i) => (
            <button
              key={i}
              type="button"
              disabled={isBusy || editableText(sibling) === undefined}
              onClick={() => edit({ text: editableText(sibling)!, contentType: sibling.contentType })}
            >
              Start from sibling {i + 1}
            </button>
          ))}
        </p>
      )}
      <form>
        <label class="wide">
          New value
          <textarea
            rows={Math.min(MAX_ROWS, Math.max(3, text.split("\n").length + 1))}
            value={text}
            readOnly={isBusy}
            placeholder={hasSiblings ? "Enter the merged value, or start from one of the siblings." : ""}
            onInput={({ currentTarget }) => edit({ text: currentTarget.value })}
          />
        </label>
        {!isDocument && (
          <label class="content-type">
            Content type
            <input
              value={contentType}
              readOnly={isBusy}
              onInput={({ currentTarget }) => edit({ contentType: currentTarget.value })}
            />
          </label>
        )}
        {/* An untouched form without a suggestion would discard the siblings. */}
        <button
          type="submit"
          disabled={isBusy || (saved ?? suggestion) === undefined}
          onClick={action(write)}
        >
          {hasSiblings ? "Replace all siblings" : "Write"}
        </button>
        {siblings.length > 0 &&
          (isDeleting ? (
            <>
              <button type="button" class="danger" disabled={isBusy} onClick={action(remove)}>
                Confirm delete
              </button>
              <button type="button" onClick={action(() => setIsDeleting(false))}>
                Cancel
              </button>
            </>
          ) : (
            <button type="button" onClick={action(() => setIsDeleting(true))}>
              Delete…
            </button>
          ))}
        {saved !== undefined && !isDeleting && (
          <button type="button" onClick={action(discard)}>
            Discard draft
          </button>
        )}
      </form>
      {problem !== undefined && (
        <p role="alert">
          <span class="warning">{problem.message}</span>{" "}
          {problem.isRefusal && (
            <button
              type="button"
              class="action"
              onClick={action(() => reread().then(() => setProblem(undefined)))}
            >
              Show the current value
            </button>
          )}
        </p>
      )}
      {isDocument && isDeleting && (
        <p class="note">This deletes the whole document, including an update made at the same moment.</p>
      )}
      {isDeleting && name.sort === undefined && (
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
    </details>
  );
}

function findProblem(text: string, contentType: string): { readonly message: string } | undefined {
  if (!/^[ -~]+$/.test(contentType))
    return {
      message: "Nothing was written, because the content type must be ASCII text, such as text/plain.",
    };
  if (isJsonType(contentType) && !isJson(text))
    return {
      message: "Nothing was written, because the value is not valid JSON, as its content type requires.",
    };
  return undefined;
}
