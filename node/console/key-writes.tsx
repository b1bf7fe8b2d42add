import { JSON_TYPE } from "../../common/api/content-type.ts";
import {
  ATTEMPT_HEADER,
  bucketKind,
  CONTEXT_HEADER,
  MAX_UPDATE_OPERATIONS,
  REQUEST_ID_HEADER,
} from "../../common/api/http.ts";
import { type ApiError, apiGet, apiWrite, randomId, type Write } from "./api.tsx";
import { diffDocuments } from "./document-edit.ts";
import type { Base } from "./drafts.tsx";
import { apiPath, decodeName, type KeyName } from "./names.ts";
import { expiryQuery, type StoredKey } from "./values.ts";

/** Writes and deletes that replace nothing but what the user has seen. */

export interface NewValue {
  readonly text: string;
  readonly contentType: string;
}

/** `changed` and `missing` are refusals: the values of the base have been replaced, or have no successor. */
export type Outcome = "done" | "changed" | "missing" | ApiError;

export function baseOf({ context, etag, siblings }: StoredKey): Base {
  return { context, etag, modified: siblings.map(({ modified }) => modified) };
}

/**
 * Replaces the values of `base` and keeps their lifetime, or deletes them if `value` is omitted. In a bucket of
 * values, a sibling that has been added since survives, and so does an update of a document's other fields.
 * Never rejects.
 */
export async function replaceValues(name: KeyName, base: Base, value?: NewValue): Promise<Outcome> {
  const kind = bucketKind(decodeName(name.bucket));
  const path = apiPath(name);
  // The form may have been open for minutes, and an outdated expiry would end a session that is in use.
  const current = await apiGet<StoredKey>(
    kind === "values" && base.modified.length === 0 ? `${path}?pr=0` : path,
  );
  if ("error" in current) return current;
  const isUnchanged = current.etag === base.etag;
  if (kind === "documents" && value !== undefined)
    return editDocument(path, current.siblings[0]?.text, value.text, isUnchanged);
  const replaced = current.siblings.filter(
    ({ modified }) => isUnchanged || (kind === "values" && base.modified.includes(modified)),
  );
  // An earlier attempt may have succeeded without a response.
  if (replaced.length === 0 && holds(current, value)) return "done";
  if (kind === "values" ? replaced.length < base.modified.length : !isUnchanged)
    return current.siblings.length === 0 ? "missing" : "changed";

  const target = value === undefined ? path : path + expiryQuery(replaced);
  const write = (guard: Write["headers"]): Write =>
    value === undefined
      ? { method: "DELETE", headers: guard }
      : { method: "PUT", headers: { ...guard, "Content-Type": value.contentType }, body: value.text };
  const result = await (kind === "values"
    ? writeWithContext(target, write({ [CONTEXT_HEADER]: base.context! }))
    : // A context would not stop the last write from winning. A document accepts neither that nor a condition.
      apiWrite(target, write(kind === "documents" ? {} : { "If-Match": base.etag })));
  if (!("error" in result)) return "done";
  return result.status === 412 ? "changed" : result;
}

/** Sends only the changed fields, because a put would also replace an update that arrives after `current` was read. */
async function editDocument(
  path: string,
  current: string | undefined,
  edited: string,
  isUnchanged: boolean,
): Promise<Outcome> {
  const operations = diffDocuments(current, edited);
  // An earlier attempt may have succeeded without a response.
  if (operations.length === 0) return "done";
  if (!isUnchanged) return current === undefined ? "missing" : "changed";
  if (operations.length > MAX_UPDATE_OPERATIONS) {
    const error = `Nothing was written, because this changes ${operations.length} fields, and the limit is ${MAX_UPDATE_OPERATIONS}. Write it in parts.`;
    return { error, status: 0, maybeApplied: false };
  }
  // This must not reuse an ID. Without a context, a later edit can look like a retry, which the node would skip.
  const result = await apiWrite(current === undefined ? path : `${path}?if_exists=true`, {
    method: "POST",
    headers: { "Content-Type": JSON_TYPE },
    body: `{"operations":[${operations.join()}]}`,
  });
  if (!("error" in result)) return "done";
  return result.status === 404 ? "missing" : result;
}

function holds({ siblings }: StoredKey, value: NewValue | undefined): boolean {
  if (value === undefined) return siblings.length === 0;
  return siblings.some(({ text, contentType }) => text === value.text && contentType === value.contentType);
}

/** The latest write with a context, for as long as its result is unknown. */
let unsettled: { readonly request: string; readonly id: string; readonly attempt: number } | undefined;

/** Repeats an unsettled write with its ID, so that an attempt that arrives late does not become a sibling. */
async function writeWithContext(target: string, write: Write): Promise<object | ApiError> {
  const request = JSON.stringify([target, write]);
  const earlier = unsettled?.request === request ? unsettled : undefined;
  const { id, attempt } = (unsettled = {
    request,
    id: earlier?.id ?? randomId(),
    attempt: (earlier?.attempt ?? 0) + 1,
  });
  const identity = { [REQUEST_ID_HEADER]: id, [ATTEMPT_HEADER]: String(attempt) };
  const result = await apiWrite(target, { ...write, headers: { ...write.headers, ...identity } });
  if (!("error" in result)) unsettled = undefined;
  else if (!result.maybeApplied) unsettled = earlier;
  return result;
}
