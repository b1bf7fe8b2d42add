import { drafts } from "./drafts.tsx";
import { decodeName } from "./names.ts";
import { useStore } from "./store.tsx";
import { useAction } from "./use-action.tsx";

interface DraftListProps {
  /** The name of the draft that is open in its form. */
  readonly except?: string | undefined;
  /** For a user who cannot open the forms, but may want to copy the text. */
  readonly showsText?: boolean;
}

/** Keeps the unwritten drafts in view. Shows nothing if there are none. */
export function DraftList({ except, showsText = false }: DraftListProps) {
  const listed = [...useStore(drafts)].filter(([name]) => name !== except);
  const [, action] = useAction();
  if (listed.length === 0) return null;
  return (
    <section class="card drafts">
      <h2>Unsaved drafts</h2>
      {listed.map(([name, { text }]) => {
        const title = name.split("/").map(decodeName).join(" / ");
        return (
          <p class="choice" key={name}>
            {showsText ? (
              <label class="wide">
                New value of {title}
                <textarea readOnly rows={4} value={text} />
              </label>
            ) : (
              <a href={`#data/${name}`}>{title}</a>
            )}
            <button type="button" onClick={action(() => drafts.set(name, undefined))}>
              Discard
            </button>
          </p>
        );
      })}
    </section>
  );
}
