import { Store } from "./store.tsx";

/** The values that the user has entered but not written. They last as long as the tab. */

/** Identifies the values that a write is meant to replace. */
export interface Base {
  /** Omitted for a document. */
  readonly context?: string | undefined;
  readonly etag: string;
  /** When each sibling was written. */
  readonly modified: readonly string[];
}

export interface Draft {
  readonly text: string;
  /** Undefined while it follows from the text. */
  readonly contentType: string | undefined;
  /** What the page showed when the draft began. */
  readonly base: Base;
  /** Set once the user has been told that the base is gone. The values that are shown next then take its place. */
  readonly isRefused?: true;
}

const STORAGE_KEY = "dynamokv-drafts";

/** By the result of `joinName`. */
export const drafts = new Store<ReadonlyMap<string, Draft>>(
  new Map(JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "[]") as [string, Draft][]),
);

/** Discards the draft if `draft` is undefined. */
export function setDraft(name: string, draft: Draft | undefined): void {
  const updated = new Map(drafts.value);
  if (draft === undefined) updated.delete(name);
  else updated.set(name, draft);
  drafts.value = updated;
}

drafts.subscribe((all) => {
  try {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify([...all]));
  } catch {
    // Drafts that exceed the quota stay in memory, and the browser asks before a reload. Older ones must not return.
    sessionStorage.removeItem(STORAGE_KEY);
  }
});

// A page cannot tell a reload from the closing of its tab, so the browser asks before both.
window.addEventListener("beforeunload", (event) => {
  if (drafts.value.size > 0) event.preventDefault();
});
