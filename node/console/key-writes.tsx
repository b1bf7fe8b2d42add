import { ATTEMPT_HEADER, bucketKind, CONTEXT_HEADER, REQUEST_ID_HEADER } from "../../common/api/http.ts";
import { type ApiError, apiGet, apiWrite, randomId } from "./api.tsx";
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
 * values, a sibling that has been added since survives. Never rejects.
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
  const replaced = current.siblings.filter(
    ({ modified }) => isUnchanged || (kind === "values" && base.modified.includes(modified)),
  );
  // An earlier attempt may have succeeded without a response.
  if (replaced.length === 0 && holds(current, value)) return "done";
  if (kind === "values" ? replaced.length < base.modified.length : !isUnchanged)
    return current.siblings.length === 0 ? "missing" : "changed";

  const target = value === undefined ? path : path + expiryQuery(replaced);
  const type = value === undefined ? {} : { "Content-Type": value.contentType };
  const result = await (kind === "values"
    ? writeWithContext(target, { ...type, [CONTEXT_HEADER]: base.context! }, value?.text)
    : // A context would not stop the last write from winning. A document accepts neither that nor a condition.
      apiWrite(target, kind === "documents" ? type : { ...type, "If-Match": base.etag }, value?.text));
  if (!("error" in result)) return "done";
  return result.status === 412 ? "changed" : result;
}

function holds({ siblings }: StoredKey, value: NewValue | undefined): boolean {
  if (value === undefined) return siblings.length === 0;
  return siblings.some(({ text, contentType }) => text === value.text && contentType === value.contentType);
}

/** The latest write with a context, for as long as its result is unknown. */
let unsettled: { readonly request: string; readonly id: string; readonly attempt: number } | undefined;

/** Repeats an unsettled write with its ID, so that an attempt that arrives late does not become a sibling. */
async function writeWithContext(
  target: string,
  headers: Readonly<Record<string, string>>,
  body: string | undefined,
): Promise<object | ApiError> {
  const request = JSON.stringify([target, headers, body]);
  const earlier = unsettled?.request === request ? unsettled : undefined;
  const { id, attempt } = (unsettled = {
    request,
    id: earlier?.id ?? randomId(),
    attempt: (earlier?.attempt ?? 0) + 1,
  });
  const identity = { [REQUEST_ID_HEADER]: id, [ATTEMPT_HEADER]: String(attempt) };
  const result = await apiWrite(target, { ...headers, ...identity }, body);
  if (!("error" in result)) unsettled = undefined;
  else if (!result.maybeApplied) unsettled = earlier;
  return result;
}
