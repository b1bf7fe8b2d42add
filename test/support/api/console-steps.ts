import { expect } from "chai";
import type { Page } from "playwright-core";
import type { DynamoClient } from "../../../client/client.ts";

/**
 * User interactions with the console. test/faults/console.test.ts injects mutants that these steps must
 * catch.
 */
export const NODE_DOWN_SUMMARY = /All keys are available\. node-3 has been down/;
const HTML = "<img src=x onerror=alert(1)>";
const MAX_TABS = 30;

export async function expectNodeDown(page: Page): Promise<void> {
  await page.getByText(NODE_DOWN_SUMMARY).waitFor();
}

/** Creates two siblings in the bucket, one of which contains HTML, and navigates to them by keyboard. */
export async function expectConflictShown(page: Page, client: DynamoClient, bucket: string): Promise<void> {
  for (const value of [HTML, "other"]) await client.putBlind(bucket, "a/b", value, { w: 3 });
  await page.getByLabel("Bucket").waitFor();
  await tabTo(page, "Bucket");
  await page.keyboard.type(`${bucket}\n`);
  await page.getByRole("button", { name: "a/b" }).waitFor();
  await tabTo(page, "a/b");
  await page.keyboard.press("Enter");
  await page.getByText("This key has 2 siblings.").waitFor();
  expect(await page.locator("pre").allTextContents(), "values as text").to.have.members([HTML, "other"]);
}

/** Merges the siblings by keyboard after another client has made a concurrent write. */
export async function mergeConflict(page: Page, client: DynamoClient, bucket: string): Promise<void> {
  await client.putBlind(bucket, "a/b", "later", { w: 3 });
  const submit = page.getByRole("button", { name: "Replace all siblings" });
  expect(await submit.isDisabled(), "an untouched form cannot discard a sibling").to.equal(true);
  await tabTo(page, "New value");
  await page.keyboard.press("Control+A");
  await page.keyboard.type("merged");
  await tabTo(page, "Replace all siblings");
  await page.keyboard.press("Enter");
  await page.locator("pre", { hasText: "merged" }).waitFor();
  const { siblings } = await client.get(bucket, "a/b");
  expect(
    siblings.map((sibling) => sibling.text()),
    "values after the merge",
  ).to.have.members(["merged", "later"]);
}

/** Presses Tab until the element with this label or text has the focus. */
async function tabTo(page: Page, name: string): Promise<void> {
  for (let i = 0; i < MAX_TABS; i++) {
    await page.keyboard.press("Tab");
    const focused = await page.evaluate(
      "(document.activeElement.labels?.[0] ?? document.activeElement).textContent",
    );
    if (String(focused).startsWith(name)) return;
  }
  throw new Error(`did not reach ${name} after pressing Tab ${MAX_TABS} times`);
}
