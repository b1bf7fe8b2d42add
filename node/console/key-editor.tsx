import { useMemo, useState } from "preact/hooks";
import { bucketKind } from "../../common/api/http.ts";
import { findEmptied } from "./document-edit.ts";
import { DraftFields } from "./draft-fields.tsx";
import { baseOf, contentOf, type Draft, findProblem, initialDraft, rebase } from "./draft.ts";
import { drafts } from "./drafts.tsx";
import { type Outcome, type Replacement, replaceValues } from "./key-writes.tsx";
import { decodeName, joinName, type KeyName } from "./names.ts";
import { RebaseReport } from "./rebase-report.tsx";
import { useStore } from "./store.tsx";
import { useAction } from "./use-action.tsx";
import { editableText, type StoredKey } from "./values.ts";

interface KeyEditorProps {
  readonly name: KeyName;
  /** What the page shows. */
  readonly stored: StoredKey;
  /** Reads the key again, and shows the notice with it. Resolves with undefined if the read fails or is outdated. */
  readonly reread: (notice?: string) => Promise<StoredKey | undefined>;
}

interface Problem {
  readonly message: string;
  readonly isRefusal?: boolean;
  /** Whether the draft can be written as it is, because only other fields have changed. */
  readonly isElsewhere?: boolean;
}

/** The form that replaces the displayed values with a single one, or deletes them. */
export function KeyEditor({ name, stored, reread }: KeyEditorProps) {
  const { siblings } = stored;
  const hasSiblings = siblings.length > 1;
  const isDocument = bucketKind(decodeName(name.bucket)) === "documents";
  const noun = isDocument ? "document" : "value";
  const id = joinName(name);
  const initial = useMemo(() => initialDraft(stored, isDocument), [stored]);
  const saved = useStore(drafts).get(id);
  const draft = saved ?? initial.draft;
  /** What the user is asked to confirm: a delete, or a write after which the objects at these paths disappear. */
  const [asked, setAsked] = useState<"delete" | readonly (readonly string[])[]>();
  const [problem, setProblem] = useState<Problem>();
  const [isWaiting, setIsWaiting] = useState(false);
  const [isBusy, action] = useAction();
  const edit = (changes: Partial<Draft>): void => {
    drafts.set(id, { ...draft, ...changes });
    setAsked(undefined);
    // A changed draft must pass the checks of Write again.
    if (problem?.isElsewhere === true) setProblem({ ...problem, isElsewhere: false });
  };
  const discard = (): void => {
    drafts.set(id, undefined);
    setProblem(undefined);
  };

  const replace = async (replacement: Omit<Replacement, "onWait">): Promise<Outcome> => {
    setProblem(undefined);
    const outcome = await replaceValues(name, { ...replacement, onWait: () => setIsWaiting(true) });
    setIsWaiting(false);
    setAsked(undefined);
    if (outcome !== "done") setProblem(explain(outcome, replacement.draft ? "written" : "deleted", noun));
    return outcome;
  };
  const write = async (acceptsOtherChanges = false): Promise<void> => {
    drafts.set(id, draft);
    if ((await replace({ base: draft.base, draft, acceptsOtherChanges })) !== "done") return;
    // The user may have left this form, come back, and changed the draft.
    if (drafts.value.get(id) === draft) discard();
    await reread("Saved.");
  };
  const submit = async (): Promise<void> => {
    const cause = findProblem(draft);
    if (cause !== undefined) return setProblem({ message: `Nothing was written, because ${cause}.` });
    const shownText = draft.base.etag === stored.etag ? siblings[0]?.text : draft.base.text;
    const emptied = isDocument ? findEmptied(shownText ?? "", draft.text) : [];
    return emptied.length > 0 ? setAsked(emptied) : write();
  };
  const remove = async (): Promise<void> => {
    if ((await replace({ base: baseOf(stored, isDocument) })) === "done") await reread("Deleted.");
  };
  /** Only this moves a draft to a newer base, because only here does the user ask to see what has changed. */
  const showCurrent = async (): Promise<void> => {
    const current = await reread();
    const latest = drafts.value.get(id);
    // A draft with a mistake cannot be merged by its fields. It keeps its base, and is refused again once corrected.
    if (current !== undefined && latest !== undefined && findProblem(latest) === undefined)
      drafts.set(id, rebase(latest, current, isDocument));
    setProblem(undefined);
  };
  // An untouched form without a suggestion would discard the siblings.
  const canWrite = saved !== undefined || initial.isComplete;
  return (
    <details class="card" open={hasSiblings || saved !== undefined}>
      {/* A form with a draft stays open, so that the draft is not forgotten. */}
      <summary onClick={(event) => saved !== undefined && event.preventDefault()}>
        {hasSiblings ? "Merge siblings" : siblings.length === 0 ? `Write a ${noun}` : `Edit ${noun}`}
      </summary>
      {draft.found !== undefined && <RebaseReport key={draft.base.etag} draft={draft} />}
      {hasSiblings && (
        <p class="choice">
          {siblings.map((sibling, i) =>
            editableText(sibling) === undefined ? (
              <button
                key={i}
                type="button"
                aria-pressed={draft.binary === sibling.value && draft.contentType === sibling.contentType}
                onClick={action(() => edit(contentOf(sibling)))}
              >
                Keep sibling {i + 1}
              </button>
            ) : (
              <button key={i} type="button" onClick={action(() => edit(contentOf(sibling)))}>
                Start from sibling {i + 1}
              </button>
            ),
          )}
        </p>
      )}
      <form>
        <DraftFields
          {...{ draft, isDocument, isBusy }}
          onEdit={edit}
          onSubmit={action(() => canWrite && submit())}
        />
        {/* A busy button is not disabled, and Delete turns into Cancel, so that both keep the focus. */}
        <span class="actions">
          <button type="submit" disabled={!canWrite} aria-disabled={isBusy} onClick={action(submit)}>
            {hasSiblings ? "Replace all siblings" : "Write"}
          </button>
          {(siblings.length > 0 || asked !== undefined) && (
            <button
              type="button"
              onClick={action(() => setAsked(asked === undefined ? "delete" : undefined))}
            >
              {asked === undefined ? "Delete…" : "Cancel"}
            </button>
          )}
          {asked !== undefined && (
            <button
              type="button"
              class="danger"
              aria-disabled={isBusy}
              onClick={action(() => (asked === "delete" ? remove() : write()))}
            >
              Confirm delete
            </button>
          )}
          {saved !== undefined && asked === undefined && (
            <button type="button" onClick={action(discard)}>
              Discard draft
            </button>
          )}
        </span>
      </form>
      {isWaiting && <p role="status">Waiting until the earlier attempt can no longer arrive…</p>}
      {problem !== undefined && (
        <p role="alert">
          <span class="warning">{problem.message}</span>{" "}
          {problem.isRefusal && (
            <button type="button" class="action" onClick={action(showCurrent)}>
              Show the current value
            </button>
          )}{" "}
          {/* A busy document changes again before the user can look at it. */}
          {problem.isElsewhere && (
            <button type="button" class="action" onClick={action(() => write(true))}>
              Apply only my changes
            </button>
          )}
        </p>
      )}
      {typeof asked === "object" && (
        <p class="warning" role="alert">
          This deletes{" "}
          {asked.map((path) => (path.length === 0 ? "the document" : `“${path.join(" / ")}”`)).join(" and ")},
          because an object disappears with its last field.
        </p>
      )}
      {isDocument && asked === "delete" && (
        <p class="note">This deletes the whole document, including an update made at the same moment.</p>
      )}
      {asked === "delete" && name.sort === undefined && (
        <p class="note">This deletes the value, but not any items of the key.</p>
      )}
      {siblings.some(({ expires }) => expires !== undefined) && (draft.ttl ?? "") === "" && (
        <p class="note">
          The new value keeps the expiry time{hasSiblings && " of the sibling that lives longest"}.
        </p>
      )}
    </details>
  );
}

function explain(outcome: Exclude<Outcome, "done">, verb: string, noun: string): Problem {
  if (typeof outcome === "object") return { message: outcome.error };
  const cause = outcome === "missing" ? "has been deleted or has expired" : "has changed";
  const message = `Nothing was ${verb}, because the ${noun} ${cause} since it was read.`;
  return { message, isRefusal: true, isElsewhere: outcome === "changed-elsewhere" };
}
