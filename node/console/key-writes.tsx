import { JSON_TYPE } from "../../common/api/content-type.ts";
import { bucketKind, CONTEXT_HEADER, MAX_UPDATE_OPERATIONS } from "../../common/api/http.ts";
import { type ApiError, apiGet, type Write } from "./api.tsx";
import { diffDocuments, findEmptied } from "./document-edit.ts";
import { type Base, contentTypeOf, type Draft } from "./draft.ts";
import { awaitEarlierWrite, fetchTime, sendWrite } from "./late-writes.tsx";
import { exceedsMaxAge, expiryQuery } from "./lifetime.ts";
import { mergeEdits } from "./merge.ts";
import { apiPath, decodeName, type KeyName } from "./names.ts";
import { decodeBase64, type StoredKey } from "./values.ts";

/** Writes and deletes that replace nothing but what the user has seen. */

/**
 * All but `done` and an error are refusals. With `changed`, the values of the base have been replaced, and with
 * `missing`, they have no successor. `changed-elsewhere` is for a document in which no edited field has changed.
 */
export type Outcome = "done" | "changed" | "changed-elsewhere" | "missing" | ApiError;

export interface Replacement {
  readonly base: Base;
  /** Omitted to delete the values. */
  readonly draft?: Draft;
  /** Whether to write instead of refusing with `changed-elsewhere`. */
  readonly acceptsOtherChanges?: boolean;
  /** Called if the write has to wait for an earlier one that got no response. */
  readonly onWait: () => void;
}

type Send = (write: Write & { readonly query: string }) => Promise<object | ApiError>;

/**
 * Replaces or deletes the values of `base`. In a bucket of values, a sibling that has been added since survives, and
 * so does an update of a document's other fields. Never rejects.
 */
export async function replaceValues(name: KeyName, replacement: Replacement): Promise<Outcome> {
  const { base, draft, acceptsOtherChanges = false, onWait } = replacement;
  const kind = bucketKind(decodeName(name.bucket));
  const path = apiPath(name);
  const failure = await awaitEarlierWrite(name, onWait);
  if (failure !== undefined) return failure;
  // The form may have been open for minutes, and an outdated expiry would end a session that is in use.
  const current = await apiGet<StoredKey>(
    kind === "values" && base.modified.length === 0 ? `${path}?pr=0` : path,
  );
  if ("error" in current) return current;
  const time = await fetchTime();
  if ("error" in time) return time;
  const send: Send = (write) => sendWrite(name, write, time);
  if (kind === "documents" && draft !== undefined)
    return editDocument(draft, current, acceptsOtherChanges, send);

  const isUnchanged = current.etag === base.etag;
  const replaced = current.siblings.filter(
    ({ modified }) => isUnchanged || (kind === "values" && base.modified.includes(modified)),
  );
  // An earlier attempt may have succeeded without a response.
  if (replaced.length === 0 && holds(current, draft)) return "done";
  if (kind === "values" ? replaced.length < base.modified.length : !isUnchanged)
    return current.siblings.length === 0 ? "missing" : "changed";
  if (draft !== undefined && exceedsMaxAge(replaced, draft, time.nowMs))
    return notWritten("the TTL would end after the value's maximum age. Enter a maximum age too");

  // A context would not stop the last write from winning. A document accepts neither that nor a condition.
  const guards = {
    values: { [CONTEXT_HEADER]: base.context! },
    "last-write-wins": { "If-Match": base.etag },
  };
  const headers = kind === "documents" ? {} : guards[kind];
  const result = await send(
    draft === undefined
      ? { method: "DELETE", query: "", headers }
      : {
          method: "PUT",
          query: expiryQuery(replaced, draft),
          headers: { ...headers, "Content-Type": contentTypeOf(draft) },
          body: draft.binary === undefined ? draft.text : decodeBase64(draft.binary),
        },
  );
  if (!("error" in result)) return "done";
  return result.status === 412 ? "changed" : result;
}

/** Sends only the changed fields, because a put would also replace an update that arrives after `current` was read. */
async function editDocument(
  draft: Draft,
  { etag, siblings }: StoredKey,
  acceptsOtherChanges: boolean,
  send: Send,
): Promise<Outcome> {
  const current = siblings[0]?.text;
  const isUnchanged = etag === draft.base.etag;
  if (current === undefined && !isUnchanged)
    return findEmptied(draft.base.text ?? "", draft.text)[0]?.length === 0 ? "done" : "missing";
  const { text, changes } = isUnchanged
    ? { text: draft.text, changes: [] }
    : mergeEdits(draft.base.text, draft.text, current!);
  const operations = diffDocuments(current, text);
  // An earlier attempt may have succeeded without a response.
  if (operations.length === 0) return "done";
  if (changes.some(({ isOverlap }) => isOverlap)) return "changed";
  if (!isUnchanged && !acceptsOtherChanges) return "changed-elsewhere";
  if (operations.length > MAX_UPDATE_OPERATIONS)
    return notWritten(
      `this changes ${operations.length} fields, and the limit is ${MAX_UPDATE_OPERATIONS}. Write it in parts`,
    );
  const result = await send({
    method: "POST",
    query: current === undefined ? expiryQuery([], draft) : "?if_exists=true",
    headers: { "Content-Type": JSON_TYPE },
    body: `{"operations":[${operations.join()}]}`,
  });
  if (!("error" in result)) return "done";
  return result.status === 404 ? "missing" : result;
}

/** A value with the same bytes says nothing about a lifetime that the user has entered. */
function holds({ siblings }: StoredKey, draft: Draft | undefined): boolean {
  if (draft === undefined) return siblings.length === 0;
  if (expiryQuery([], draft) !== "") return false;
  return siblings.some(
    ({ text, value, contentType }) =>
      (draft.binary === undefined ? text === draft.text : value === draft.binary) &&
      contentType === contentTypeOf(draft),
  );
}

function notWritten(cause: string): ApiError {
  return { error: `Nothing was written, because ${cause}.`, status: 0, maybeApplied: false };
}
