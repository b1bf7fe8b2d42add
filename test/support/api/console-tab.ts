import type { Browser, BrowserContextOptions, Page, Route } from "playwright-core";

/** Steps that most tests of the console begin with. */

const WAIT_MS = 30_000;

/** Opens the URL in a tab that shares no storage with any other. */
export async function openTab(browser: Browser, url: string, options?: BrowserContextOptions): Promise<Page> {
  const tab = await (await browser.newContext(options)).newPage();
  tab.setDefaultTimeout(WAIT_MS);
  await tab.goto(url);
  return tab;
}

export function press(tab: Page, name: string): Promise<void> {
  return tab.getByRole("button", { name, exact: true }).click();
}

export async function openKey(tab: Page, bucket: string, key: string): Promise<void> {
  await tab.getByRole("link", { name: "Data", exact: true }).click();
  await tab.getByLabel("Bucket").fill(bucket);
  await tab.getByLabel("Key or prefix").fill(key);
  await press(tab, "Open key");
}

/** Expands the form of the open key or item, and enters a value without writing it. */
export async function enterDraft(tab: Page, text: string): Promise<void> {
  await tab.getByText(/^(Write a|Edit) (value|document)$/).click();
  await tab.getByLabel("New value").fill(text);
}

export async function signIn(tab: Page, user: string, password: string): Promise<void> {
  await tab.getByLabel("User").fill(user);
  await tab.getByLabel("Password").fill(password);
  await press(tab, "Sign in");
}

/** Intercepts the next write or delete of a key. */
export async function onFirstWrite(tab: Page, handle: (route: Route) => Promise<void>): Promise<void> {
  let writes = 0;
  await tab.route("**/v1/kv/**", (route) =>
    route.request().method() !== "GET" && writes++ === 0 ? handle(route) : route.continue(),
  );
}
