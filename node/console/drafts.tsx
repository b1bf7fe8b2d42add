import type { Draft } from "./draft.ts";
import { TabMap } from "./store.tsx";

/** The values that the user has entered but not written, by the result of `joinName`. They last as long as the tab. */
export const drafts = new TabMap<Draft>("dynamokv-drafts");

// A page cannot tell a reload from the closing of its tab, so the browser asks before both.
window.addEventListener("beforeunload", (event) => {
  if (drafts.value.size > 0) event.preventDefault();
});
