import { inferContentType, hasOtherCharset, isJsonType, JSON_TYPE } from "../../common/api/content-type.ts";
import { indentJson, withoutBom } from "./json-text.ts";
import { type Lifetime, lifetimeOf } from "./lifetime.ts";
import { type Change, mergeEdits } from "./merge.ts";
import { editableText, type SiblingJson, type StoredKey, suggestMergedValue } from "./values.ts";

/** A value that the user has entered but not written, together with what it began from. */

/** Identifies the values that a write is meant to replace. */
export interface Base {
  /** Omitted for a document. */
  readonly context?: string | undefined;
  readonly etag: string;
  /** When each sibling was written. */
  readonly modified: readonly string[];
  /** Omitted unless there was exactly one value, and that was text. */
  readonly text?: string | undefined;
  readonly contentType?: string | undefined;
  readonly lifetime?: Lifetime | undefined;
}

export interface Content {
  /** With its original line endings and byte order mark. */
  readonly text: string;
  /** The bytes in Base64, if the user keeps a binary value. `text` is then empty. */
  readonly binary?: string | undefined;
  /** Undefined while it follows from the text. */
  readonly contentType: string | undefined;
}

export interface Draft extends Content, Lifetime {
  /** What the page showed when the draft began, or when the user last asked for the current value. */
  readonly base: Base;
  /** What `rebase` has found: the other client's changes, no value, or one that cannot be merged with the draft. */
  readonly found?: readonly Change[] | "missing" | "unmergeable" | undefined;
}

export function baseOf({ context, etag, siblings }: StoredKey, isDocument: boolean): Base {
  const only = siblings.length === 1 ? siblings[0] : undefined;
  const text = only && editableText(only);
  return {
    context,
    etag,
    modified: siblings.map(({ modified }) => modified),
    // A document has no formatting of its own, whereas that of a value is part of its bytes.
    text: isDocument && text !== undefined ? indentJson(text) : text,
    contentType: only?.contentType,
    lifetime: lifetimeOf(siblings),
  };
}

/** Exactly the bytes and the content type of the sibling. */
export function contentOf(sibling: SiblingJson): Content {
  const text = editableText(sibling);
  const binary = text === undefined ? sibling.value : undefined;
  return { text: text ?? "", binary, contentType: sibling.contentType };
}

/** What the form holds before the user edits it. `isComplete` unless the user has to enter or choose a value first. */
export function initialDraft(
  stored: StoredKey,
  isDocument: boolean,
): { readonly draft: Draft; readonly isComplete: boolean } {
  const { siblings } = stored;
  const base = baseOf(stored, isDocument);
  if (isDocument)
    return {
      draft: { text: base.text ?? "", contentType: JSON_TYPE, base },
      isComplete: siblings.length > 0,
    };
  if (siblings.length === 1) return { draft: { ...contentOf(siblings[0]!), base }, isComplete: true };
  const suggestion = suggestMergedValue(siblings);
  // A binary content type, such as an image's, would be wrong for the text that the user enters.
  const contentType = siblings.find((sibling) => editableText(sibling) !== undefined)?.contentType;
  return { draft: { text: suggestion ?? "", contentType, base }, isComplete: suggestion !== undefined };
}

export function contentTypeOf({ text, contentType }: Content): string {
  return contentType ?? inferContentType(text);
}

/** Moves the user's changes onto the current value. The draft must have no `findProblem`. */
export function rebase(draft: Draft, current: StoredKey, isDocument: boolean): Draft {
  const [old, base] = [draft.base, baseOf(current, isDocument)];
  if (base.etag === old.etag) return draft;
  // Without the old lifetime, a value that was meant to expire would be written again for good.
  if (current.siblings.length === 0)
    return { ...draft, ...((draft.ttl ?? "") === "" && old.lifetime), base, found: "missing" };
  if (base.text === undefined || draft.binary !== undefined) return { ...draft, base, found: "unmergeable" };
  const { text, changes } = mergeEdits(old.text, draft.text, base.text);
  // A lifetime that was entered for a new key is not meant for the value that another client has created.
  const lifetime = old.modified.length === 0 && { ttl: undefined, maxAge: undefined };
  const contentType = draft.contentType === old.contentType ? base.contentType : draft.contentType;
  const formatted = isDocument ? indentJson(text) : text;
  return { ...draft, ...lifetime, text: formatted, contentType, base, found: changes };
}

/** Why the draft cannot be written, as the end of a sentence. Undefined if it can. */
export function findProblem(draft: Draft): string | undefined {
  const { text, binary, ttl = "", maxAge = "" } = draft;
  const contentType = contentTypeOf(draft);
  if (!/^[ -~]+$/.test(contentType)) return "the content type must be ASCII text, such as text/plain";
  if (![ttl, maxAge].every((seconds) => /^\d*$/.test(seconds)))
    return "the TTL and the maximum age must be whole numbers of seconds";
  if (binary !== undefined) return undefined;
  if (!text.isWellFormed()) return "the text has half of a surrogate pair, which UTF-8 cannot encode";
  if (hasOtherCharset(contentType) && /\P{ASCII}/u.test(text) && text !== draft.base.text)
    return "the console writes UTF-8, but the content type names another charset";
  try {
    if (isJsonType(contentType)) JSON.parse(withoutBom(text));
    return undefined;
  } catch (error) {
    return `the value is not valid JSON, as its content type requires: ${(error as SyntaxError).message}`;
  }
}
