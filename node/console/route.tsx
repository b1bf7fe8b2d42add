import { drafts } from "./drafts.tsx";
import { type KeyName, normalizeName } from "./names.ts";
import { session } from "./session.tsx";
import { Store } from "./store.tsx";

/** The URL fragment, which is `#PAGE`, `#data/BUCKET/KEY/SORT` up to any of its parts, or `#token=TOKEN`. */

export const PAGES = {
  ring: "Ring",
  nodes: "Nodes",
  data: "Data",
  buckets: "Buckets",
  repair: "Repair",
  metrics: "Metrics",
  top: "Top",
} as const;
export type Page = keyof typeof PAGES;

interface Route {
  readonly page: Page;
  /** Percent-encoded. */
  readonly bucket: string | undefined;
  readonly name: KeyName | undefined;
}

/** The sessionStorage key of the Data page's latest fragment. */
const STORAGE_KEY = "dynamokv-data-page";

export const route = new Store(readUrl());
// `hashchange` comes later, and until then the forms of the previous page would take input.
window.addEventListener("popstate", () => (route.value = readUrl()));

/** Opens the Data page at `{bucket}`, or at the result of `joinName`. */
export function showData(path: string): void {
  window.location.hash = `#data/${path}`;
}

/** The Data page opens where the user left it. */
export function pageLink(page: Page): string {
  return page === "data" ? (sessionStorage.getItem(STORAGE_KEY) ?? "#data") : `#${page}`;
}

function readUrl(): Route {
  const token = /^#token=(.*)$/.exec(window.location.hash)?.[1];
  if (token !== undefined) {
    session.value = { credentials: { authorization: `Bearer ${token}` } };
    // The token must not stay in the browser's history.
    window.history.replaceState(null, "", pageLink(drafts.value.size > 0 ? "data" : "ring"));
  }
  const { hash } = window.location;
  const [page = "", bucket, key, sort] = hash.slice(1).split("/").filter(Boolean).map(normalizeName);
  if (page === "data") sessionStorage.setItem(STORAGE_KEY, hash);
  return {
    page: Object.hasOwn(PAGES, page) ? (page as Page) : "ring",
    bucket,
    name: bucket === undefined || key === undefined ? undefined : { bucket, key, sort },
  };
}
