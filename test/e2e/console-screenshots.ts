/**
 * `npm run screenshots -- NODES DIRECTORY` takes screenshots of every console page for manual review. Up to nine
 * nodes run as real processes, some of which are then killed. Larger clusters are faked. With the default of
 * three nodes, it also updates docs/pictures.
 */
import { copyFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium, type Page } from "playwright-core";
import { MAX_LOCAL_NODES } from "../../cli/local/layout.ts";
import { ensureClusterSecret } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import { terminateNodes } from "../support/real/node-signals.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { serveFakeCluster } from "./fake-cluster.ts";
import { until } from "../support/until.ts";

const WIDTHS = { wide: 1_360, narrow: 390 };
const MAX_WAIT_MS = 60_000;
const PAUSE_MS = 100;
/** For each page, a selector for the element that is rendered last. */
const PAGES = {
  ring: ".chord",
  nodes: "table",
  data: "table",
  buckets: "table",
  repair: "text=/node pairs/",
  metrics: ".chart",
};
/** The screenshots that the documentation shows, with their names in docs/pictures. */
const DOCS_PICTURES: Readonly<Record<string, string>> = {
  "3-degraded-ring-wide-light.png": "console-light.png",
  "3-degraded-ring-wide-dark.png": "console-dark.png",
  "3-healthy-data-wide-light.png": "console-data.png",
};

const [, , count = "3", outputDirectory = ".local/screenshots"] = process.argv;
const harness = new LocalClusterHarness();
const nodes = harness.nodes(Number(count));
const client = new DynamoClient({
  endpoints: nodes.slice(0, 2).map((node) => `http://${node.client}`),
  timeoutMs: 30_000,
});
const shutdown = new AbortController();
const browser = await chromium.launch({
  executablePath: "/usr/bin/chromium",
  args: ["--no-sandbox"],
  handleSIGINT: false,
});
// Closing the browser fails any pending wait, so the `finally` block stops the nodes.
process.once("SIGINT", () => void browser.close());
const isReal = nodes.length <= MAX_LOCAL_NODES;
try {
  const page = await browser.newPage({ reducedMotion: "reduce" });
  page.setDefaultTimeout(MAX_WAIT_MS);
  await (isReal ? captureRealCluster(page) : captureFakeCluster(page));
} finally {
  shutdown.abort();
  client.close();
  await browser.close();
  await Promise.allSettled(nodes.map((node) => terminateNodes([node], "SIGKILL")));
  await harness.remove();
}

async function captureFakeCluster(page: Page): Promise<void> {
  for (const isDegraded of [false, true]) {
    const { server, address } = await serveFakeCluster({ nodes: nodes.length, isDegraded });
    server.unref();
    await page.goto(address);
    await takeScreenshots(page, isDegraded ? "degraded" : "healthy");
  }
}

async function captureRealCluster(page: Page): Promise<void> {
  await ensureClusterSecret(path.join(harness.directory, "cluster-secret"));
  for (const [i, node] of nodes.entries()) {
    harness.startOne(node, nodes.slice(0, 3), { DYNAMOKV_ZONE: `zone-${"abc"[i % 3]}` });
    await until(() =>
      fetch(`http://${node.admin}/`).then(
        ({ ok }) => ok,
        () => false,
      ),
    );
  }
  await until(
    async () =>
      (await harness.command(nodes.length, ["ring", "bootstrap", "--cluster-id", "shop"])).code === 0,
  );
  await page.goto(expectCode(await harness.command(1, ["console"]), 0).out.trim());
  await page.locator(".health.ok").waitFor();
  for (const name of ["ada", "alan", "barbara", "bob", "edsger", "grace", "leslie"])
    await client.putBlind("carts", name, { currency: "EUR", items: ["apples", "milk"] });
  await client.putBlind("carts", "bob", { currency: "EUR", items: ["apples", "bread", "tea"] });
  void generateLoad();
  await takeScreenshots(page, "healthy");
  await terminateNodes(
    nodes.filter((_, i) => i % 4 === 2),
    "SIGKILL",
  );
  await page
    .getByText(/[3-9]\d hints are pending/)
    .first()
    .waitFor({ state: "attached" });
  await takeScreenshots(page, "degraded");
}

async function takeScreenshots(page: Page, state: string): Promise<void> {
  for (const [name, readySelector] of Object.entries(PAGES)) {
    if ((name === "data" || name === "buckets") && !isReal) continue;
    await page.locator(`nav a[href^="#${name}"]`).click();
    if (name === "ring") {
      await page.getByLabel("Key", { exact: true }).fill("bob");
      await page.getByRole("button", { name: "Locate" }).click();
    } else if (name === "data") {
      await page.getByLabel("Bucket", { exact: true }).fill("carts");
      await page.getByRole("button", { name: "List keys" }).click();
      await page
        .getByText(/^\d+ keys?\b/)
        .or(page.getByRole("alert"))
        .first()
        .waitFor();
      await page.getByLabel("Key or prefix").fill("bob");
      await page.getByRole("button", { name: "Open key" }).click();
    }
    await page.locator(`.${name}-page`).locator(readySelector).first().waitFor();
    await page.mouse.move(0, 0);
    for (const [layout, width] of Object.entries(WIDTHS))
      for (const colorScheme of ["light", "dark"] as const) {
        await page.setViewportSize({ width, height: 860 });
        await page.emulateMedia({ colorScheme });
        const file = path.join(outputDirectory, `${count}-${state}-${name}-${layout}-${colorScheme}.png`);
        await page.screenshot({ path: file, fullPage: true });
        const picture = DOCS_PICTURES[path.basename(file)];
        if (picture !== undefined) copyFileSync(file, path.join("docs/pictures", picture));
      }
  }
}

/** Generates background load. Errors are ignored because the screenshots should show them. */
async function generateLoad(): Promise<void> {
  for (let i = 0; !shutdown.signal.aborted; i++)
    await Promise.allSettled([client.put("sessions", `user-${i}`, i), sleep(PAUSE_MS)]);
}
