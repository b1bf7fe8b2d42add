import type { Draft } from "./draft.ts";
import { takeFocus } from "./focus.tsx";

/** The whole current value is shown above the form, so the table can be brief. */
const MAX_ROWS = 50;
const MAX_CHARACTERS = 300;

/** Says what another client has done since the draft began, and what writing the draft will do about it. */
export function RebaseReport({ draft: { found = [], ttl = "" } }: { readonly draft: Draft }) {
  const changes = typeof found === "string" ? [] : found;
  const overlaps = changes.filter(({ isOverlap }) => isOverlap);
  const rows = [...overlaps, ...changes.filter(({ isOverlap }) => !isOverlap)].slice(0, MAX_ROWS);
  return (
    <section class="rebase" aria-label="Changes by another client" tabIndex={-1} ref={takeFocus}>
      {found === "missing" ? (
        <p class="warning">
          The value is gone. Writing your draft creates it again
          {ttl === "" ? "." : ", with the TTL below."}
        </p>
      ) : found === "unmergeable" ? (
        <p class="warning">
          The other client's change cannot be merged into your draft. Writing replaces what is shown above.
        </p>
      ) : overlaps.length > 0 ? (
        <p class="warning">
          You and another client have changed the same part. There, writing replaces their version with yours.
        </p>
      ) : (
        <p>Your draft now includes what the other client has changed.</p>
      )}
      {rows.length > 0 && (
        <table>
          <thead>
            <tr>
              <th scope="col">Part</th>
              <th scope="col">Before</th>
              <th scope="col">Now</th>
              <th scope="col">Your draft</th>
            </tr>
          </thead>
          <tbody>
            {rows.map(({ path, before, now, isOverlap }) => (
              <tr key={JSON.stringify(path)}>
                <th scope="row">{path.join(" / ") || "the value"}</th>
                <td>{excerpt(before)}</td>
                <td>{excerpt(now)}</td>
                <td class={isOverlap ? "warning" : ""}>{isOverlap ? "replaces it" : "keeps it"}</td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {changes.length > rows.length && (
        <p class="note">{changes.length - rows.length} more parts have changed.</p>
      )}
    </section>
  );
}

function excerpt(text: string | undefined) {
  if (text === undefined) return "nothing";
  return <code>{text.length > MAX_CHARACTERS ? `${text.slice(0, MAX_CHARACTERS)}…` : text}</code>;
}
