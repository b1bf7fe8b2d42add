import { contentTypeOf, type Draft } from "./draft.ts";
import { fromTextArea, toTextArea } from "./text-area.ts";

const [MIN_ROWS, MAX_ROWS] = [5, 24];
/** About how many characters fit in a row. */
const COLUMNS = 80;

interface DraftFieldsProps {
  readonly draft: Draft;
  readonly isDocument: boolean;
  readonly isBusy: boolean;
  readonly onEdit: (changes: Partial<Draft>) => void;
  /** Called for Ctrl+Enter or Command+Enter in the text. */
  readonly onSubmit: (event: Event) => void;
}

/** The inputs for a draft's text, content type and lifetime. */
export function DraftFields({ draft, isDocument, isBusy, onEdit, onSubmit }: DraftFieldsProps) {
  const { text, binary, base } = draft;
  const shown = toTextArea(text);
  const rows = Math.max(shown.split("\n").length + 1, Math.ceil(shown.length / COLUMNS));
  const isNew = base.modified.length === 0;
  const hint = base.modified.length > 1 ? "Enter the merged value, or start from one of the siblings." : "";
  const secondsField = (label: string, field: "ttl" | "maxAge") => (
    <label>
      {label}
      <input
        inputMode="numeric"
        value={draft[field] ?? ""}
        readOnly={isBusy}
        placeholder={isNew ? "bucket's default" : "unchanged"}
        onInput={({ currentTarget }) => onEdit({ [field]: currentTarget.value.trim() })}
      />
    </label>
  );
  return (
    <>
      <label class="wide">
        New value
        <textarea
          rows={Math.min(MAX_ROWS, Math.max(MIN_ROWS, rows))}
          value={shown}
          readOnly={isBusy}
          spellcheck={false}
          autocapitalize="off"
          placeholder={
            binary === undefined ? hint : "The binary value is kept. Type to replace it with text."
          }
          onInput={({ currentTarget }) =>
            onEdit({
              text: fromTextArea(text, currentTarget.value),
              // A binary content type, such as an image's, would be wrong for the text that the user enters.
              ...(binary !== undefined && { binary: undefined, contentType: undefined }),
            })
          }
          onKeyDown={(event) => {
            if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) onSubmit(event);
          }}
        />
      </label>
      {!isDocument && (
        <label>
          Content type
          <input
            value={contentTypeOf(draft)}
            readOnly={isBusy}
            onInput={({ currentTarget }) => onEdit({ contentType: currentTarget.value })}
          />
        </label>
      )}
      {/* An update cannot shorten the lifetime of a document, or change its maximum age. */}
      {(!isDocument || isNew) && (
        <>
          {secondsField("TTL (seconds)", "ttl")}
          {secondsField("Maximum age (seconds)", "maxAge")}
        </>
      )}
    </>
  );
}
