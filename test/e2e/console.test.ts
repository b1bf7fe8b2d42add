import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { gzipSync } from "node:zlib";
import { expect } from "chai";
import { type Browser, chromium, type Page, type Response } from "playwright-core";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList } from "../../common/api/admin.ts";
import { terminateNodes, signalNodes } from "../support/real/node-signals.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import {
  NODE_DOWN_SUMMARY,
  mergeConflict,
  expectConflictShown,
  expectNodeDown,
} from "../support/api/console-steps.ts";

/** Drives the console of a real four-node cluster in a real browser. */
const WAIT_MS = 60_000;
const CHROMIUM = "/usr/bin/chromium";
const MAX_CONSOLE_BYTES = 54 * 1_024;
const AXE = createRequire(import.meta.url).resolve("axe-core/axe.min.js");

describe("cluster: the web console", function () {
  this.timeout(120_000);
  // One test waits for a frozen node to be marked down.
  const harness = new LocalClusterHarness({ DYNAMOKV_TIMEOUT_SCALE: "1" });
  const nodes = harness.nodes(4);
  const fifth = harness.nodes(5)[4]!;
  const address = `http://${nodes[0]!.admin}`;
  /** Errors and warnings from the browser, such as Content Security Policy violations. */
  const browserErrors: string[] = [];
  let browser: Browser;
  let page: Page;
  let printedUrl: string;

  before(async () => {
    printedUrl = /^Web console: (.*)$/m.exec(expectCode(await harness.up("--nodes", "4"), 0).out)![1]!;
    browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--no-sandbox"] });
    page = await browser.newPage();
    page.setDefaultTimeout(WAIT_MS);
    page.on("pageerror", (error) => browserErrors.push(String(error)));
    page.on("console", (message) => {
      if (["warning", "error"].includes(message.type())) browserErrors.push(message.text());
    });
  });
  after(async () => {
    await browser?.close();
    await harness.remove();
  });

  it("opens at the root of the admin port, loads assets only from that node, and reports a healthy cluster", async () => {
    const bodies: Promise<Buffer>[] = [];
    const externalUrls: string[] = [];
    const onResponse = (response: Response): void => {
      if (!response.url().startsWith(address)) externalUrls.push(response.url());
      if (response.url().includes("/console/")) bodies.push(response.body());
    };
    page.on("response", onResponse);
    await page.goto(address);
    await page.getByText("All keys are available on all replicas.").waitFor();
    page.off("response", onResponse);
    expect(page.url()).to.equal(`${address}/console/`);
    expect(externalUrls).to.deep.equal([]);
    const sizes = (await Promise.all(bodies)).map((body) => gzipSync(body).length);
    expect(sizes, "the page, the script and the style sheet").to.have.length(3);
    expect(sizes.reduce((sum, size) => sum + size)).to.be.lessThan(MAX_CONSOLE_BYTES);
    expect((await fetch(`${address}/console/none.js`)).status).to.equal(404);
  });

  it("shows the owners of a key, using only the keyboard", async () => {
    await page.getByLabel("Bucket").fill("carts");
    await page.getByLabel("Key", { exact: true }).fill("a/b");
    await page.keyboard.press("Enter");
    const description = await page.getByText(/^Partition \d+, stored on/).innerText();
    const list = await fetchAdmin<AdminPreferenceList>(nodes[0]!, "preference-list/carts/a%2Fb");
    expect(description).to.include(`Partition ${list.partition},`);
    expect(description.match(/node-\d/g)).to.deep.equal(list.owners.map(({ name }) => name));
  });

  it("reports a killed node as down, as `status` and `doctor` do", async () => {
    await page.goto(`${address}/console/#nodes`);
    await terminateNodes([nodes[2]!], "SIGKILL");
    await expectNodeDown(page);
    await page.getByRole("cell", { name: "down" }).first().waitFor();
    for (const command of ["status", "doctor"])
      expect(expectCode(await harness.command(4, [command]), 1).out, command).to.match(NODE_DOWN_SUMMARY);
    // The alert is based on this series.
    const metrics = await (await fetch(`${address}/metrics`)).text();
    expect(metrics).to.include('dynamokv_health_issue{code="node_down",severity="degraded",node="node-3"} 1');
  });

  it("shows the progress of hinted handoff to a node that missed a thousand writes", async () => {
    await page.goto(`${address}/console/#repair`);
    const client = connectToSurvivors();
    await Promise.all(Array.from({ length: 1_000 }, (_, i) => client.putBlind("missed", `key-${i}`, i)));
    client.close();
    const hintProgress = page.locator(".hint-progress").filter({ hasText: "node-3" });
    await hintProgress.getByText(/^\d[\d,]* remaining$/).waitFor();
    expectCode(await harness.up(), 0);
    await hintProgress.getByText("all delivered").waitFor();
    await page.getByText("All keys are available on all replicas.").waitFor();
  });

  it("lets an administrator sign in with a name and password, and sign out", async () => {
    const { out } = expectCode(
      await harness.command(1, ["user", "add", "ada", "--admin-permission", "read", "--read", "own"]),
      0,
    );
    // A separate tab, because the browser reports the rejected password as an error.
    const tab = await browser.newPage();
    tab.setDefaultTimeout(WAIT_MS);
    await tab.goto(`${address}/console/#data`);
    const signIn = async (password: string): Promise<void> => {
      await tab.getByLabel("User").fill("ada");
      await tab.getByLabel("Password").fill(password);
      await tab.getByRole("button", { name: "Sign in" }).click();
    };
    await signIn("wrong");
    await tab.getByText("Invalid user name or password.").waitFor();
    await signIn(/PASSWORD=(\S+)/.exec(out)![1]!);
    for (const [bucket, result] of [
      ["own", "0 keys"],
      ["foreign", "permission denied"],
    ] as const) {
      await tab.getByLabel("Bucket").fill(bucket);
      await tab.keyboard.press("Enter");
      await tab.getByText(result).waitFor();
    }
    expect(await tab.getByText("0 keys").count(), "the previous bucket's listing").to.equal(0);
    await tab.getByRole("button", { name: "Sign out" }).click();
    await tab.getByRole("heading", { name: "Sign in to view keys and values" }).waitFor();
    await tab.close();
  });

  it("shows keys and values only after opening the URL that `local up` printed, and renders values as text", async () => {
    expect((await fetch(`${address}/v1/scan`)).status).to.equal(401);
    await page.goto(`${address}/console/#data`);
    await page.getByRole("heading", { name: "Sign in to view keys and values" }).waitFor();
    await page.goto(printedUrl);
    await page.waitForURL(`${address}/console/#ring`);
    await page.getByRole("link", { name: "Data" }).click();
    await page.getByRole("button", { name: "missed" }).waitFor();
    const client = connectToSurvivors();
    await expectConflictShown(page, client, "pages").finally(() => client.close());
    await page.evaluate(readFileSync(AXE, "utf8"));
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      const violations = await page.evaluate(
        "axe.run({ preload: false }).then(({ violations }) => violations.map(({ id }) => id))",
      );
      expect(violations, colorScheme).to.deep.equal([]);
    }
    await page.getByText("All replicas are in sync").waitFor();
    expect(page.url()).to.equal(`${address}/console/#data/pages/a%2Fb`);
  });

  it("merges the displayed siblings by keyboard without losing a concurrent write, then deletes the key", async () => {
    const client = connectToSurvivors();
    await mergeConflict(page, client, "pages").finally(() => client.close());
    await page.getByRole("button", { name: "Delete…" }).click();
    await page.getByRole("button", { name: "Confirm delete" }).click();
    await page.getByText("This key currently has no value.").waitFor();
  });

  it("edits a value without changing its formatting, content type or expiry", async () => {
    const client = connectToSurvivors();
    const options = { contentType: "application/x.token+json", ttlSeconds: 600, maxAgeSeconds: 3_600, w: 3 };
    await client.putBlind("tokens", "t", Buffer.from('{"n":1}'), options);
    const [old] = (await client.get("tokens", "t")).siblings;
    await openKey("tokens", "t");
    await page.getByText("Edit value").click();
    const editor = page.getByLabel("New value");
    await editor.fill((await editor.inputValue()).replace("1", "2"));
    await page.getByRole("button", { name: "Write" }).click();
    await page.locator("pre", { hasText: "2" }).waitFor();
    const [edited] = (await client.get("tokens", "t").finally(() => client.close())).siblings;
    expect([edited!.text(), edited!.contentType]).to.deep.equal(['{"n":2}', options.contentType]);
    expect(Number(edited!.expires)).to.be.closeTo(Number(old!.expires), 10_000);
  });

  it("keeps the value of a client that was the first to write while the editor was open", async () => {
    const client = connectToSurvivors();
    // A separate tab, because the browser reports the owners' 404s as errors.
    const tab = await browser.newPage();
    tab.setDefaultTimeout(WAIT_MS);
    await tab.goto(printedUrl);
    await tab.getByRole("link", { name: "Data" }).click();
    await openKey("tokens", "new", tab);
    await tab.getByText("Write a value").click();
    await tab.getByLabel("New value").fill("console");
    await client.put("tokens", "new", "client", { w: 3 }).finally(() => client.close());
    await tab.getByRole("button", { name: "Write" }).click();
    await tab.getByText("This key has 2 siblings.").waitFor();
    await tab.close();
  });

  it("writes JSON that a client reads as JSON, and refuses an edit that would make it unreadable", async () => {
    const client = connectToSurvivors();
    // A separate tab, because the browser reports the owners' 404s as errors.
    const tab = await browser.newPage();
    tab.setDefaultTimeout(WAIT_MS);
    await tab.goto(printedUrl);
    await tab.getByRole("link", { name: "Data" }).click();
    await openKey("lists", "ada", tab);
    for (const [form, text] of Object.entries({
      "Write a value": '["apples"]',
      "Edit value": '["apples",]',
    })) {
      await tab.getByText(form).click();
      await tab.getByLabel("New value").fill(text);
      await tab.getByRole("button", { name: "Write" }).click();
    }
    await tab.getByText("the value is not valid JSON").waitFor();
    expect((await client.get("lists", "ada").finally(() => client.close())).value).to.deep.equal(["apples"]);
    await tab.close();
  });

  it("edits a document and keeps its lifetime, and a field that was added since it was read", async () => {
    const client = connectToSurvivors();
    const cart = client.document("carts.doc", "ada");
    await cart.put({ milk: 1 }, { ttlSeconds: 600, w: 3 });
    const { expires } = (await client.get("carts.doc", "ada")).current!;
    await openKey("carts.doc", "ada");
    await page.getByText("This bucket holds documents.").waitFor();
    await page.locator("pre", { hasText: "milk" }).waitFor();
    await cart.increment("bread");
    await page.getByText("Edit document").click();
    await page.getByLabel("New value").fill('{"tea":1}');
    await page.getByRole("button", { name: "Write" }).click();
    await page.getByText("the document has changed since it was read").waitFor();
    await page.getByRole("button", { name: "Show the current value" }).click();
    await page.locator("pre", { hasText: "bread" }).waitFor();
    await page.getByRole("button", { name: "Write" }).click();
    await page.locator("pre", { hasText: "tea" }).waitFor();
    const replaced = (await client.get("carts.doc", "ada").finally(() => client.close())).current!;
    expect([replaced.json(), replaced.expires, replaced.renewableUntil]).to.deep.equal([
      { bread: 1, tea: 1 },
      expires,
      undefined,
    ]);
    await page.getByText("Edit document").click();
    await page.getByRole("button", { name: "Delete…" }).click();
    await page.getByRole("button", { name: "Confirm delete" }).click();
    await page.getByText("Write a document").waitFor();
  });

  it("lists the keys that have items, pages through those, and deletes the item that is opened", async () => {
    const client = connectToSurvivors();
    const inbox = client.items("mail", "ada");
    await client.putBlind("mail", "ada", "settings");
    await Promise.all(
      Array.from({ length: 30 }, (_, i) => inbox.putBlind(`m/${10 + i}`, `message ${10 + i}`, { w: 3 })),
    );
    await client.items("mail", "bob").put("m/1", "hello");
    await page.getByLabel("Key or prefix").fill("");
    await page.getByLabel("Bucket").fill("mail");
    await page.keyboard.press("Enter");
    await page.getByText("2 keys.").waitFor();
    expect(await page.locator(".keys button").allInnerTexts()).to.deep.equal(["ada", "bob"]);
    await page.getByRole("button", { name: "ada", exact: true }).click();
    await page.getByRole("button", { name: "Next" }).click();
    const row = page.getByRole("button", { name: "m/37" });
    await row.click();
    await page.locator("pre", { hasText: "message 37" }).waitFor();
    await page.getByText("Edit value").click();
    await page.getByRole("button", { name: "Delete…" }).click();
    await page.getByRole("button", { name: "Confirm delete" }).click();
    await row.waitFor({ state: "detached" });
    const entries = await Promise.all([inbox.get("m/37"), client.get("mail", "ada")]).finally(() =>
      client.close(),
    );
    expect(entries.map((entry) => entry.text())).to.deep.equal([undefined, "settings"]);
  });

  it("promises no retry after a failed request, offers one, and says if a change or a node is unaccounted for", async () => {
    // A separate tab, because the browser reports the failures as errors.
    const tab = await browser.newPage();
    tab.setDefaultTimeout(WAIT_MS);
    await tab.goto(printedUrl);
    await tab.getByRole("link", { name: "Data" }).click();
    const failOnce = (url: string, method: string) =>
      tab.route(url, async (route) => {
        if (route.request().method() !== method) return route.continue();
        await route.abort();
        await tab.unroute(url);
      });
    await failOnce("**/v1/kv/tokens?*", "GET");
    await tab.getByLabel("Bucket").fill("tokens");
    await tab.keyboard.press("Enter");
    expect(await tab.getByRole("alert").innerText()).to.equal("This node is not responding. Try again");
    await tab.getByRole("button", { name: "Try again" }).click();
    await tab.getByRole("button", { name: "t", exact: true }).click();
    await tab.getByText("Edit value").click();
    await failOnce("**/v1/kv/tokens/t?*", "PUT");
    await tab.getByRole("button", { name: "Write" }).click();
    await tab.getByText("The change may still have been made").waitFor();
    await tab.route("**/admin/v1/status?*", (route) => route.abort());
    await tab.getByRole("link", { name: "Repair" }).click();
    await tab.getByText("shown for only 0 of 4 nodes").waitFor();
    await tab.close();
  });

  it("cancels a ring change that is waiting for a paused node", async () => {
    await page.goto(`${address}/console/#ring`);
    await page.getByRole("button", { name: "node-4", exact: true }).click();
    await signalNodes([nodes[2]!], "SIGSTOP");
    try {
      await page.getByRole("button", { name: "Remove node-4 from the ring…" }).click();
      await page.getByText(/^node-4 leaves: \d+ partition replicas will move/).waitFor();
      await page.getByRole("button", { name: "Start" }).click();
      await page
        .locator("main")
        .getByText(/Waiting: /)
        .waitFor();
      await page.getByRole("button", { name: "Cancel change" }).click();
      await page.getByRole("button", { name: "Remove node-4 from the ring…" }).waitFor();
    } finally {
      await signalNodes([nodes[2]!], "SIGCONT");
    }
    await page.getByText("All keys are available on all replicas.").waitFor();
  });

  it("joins a node while clients are writing", async () => {
    harness.startOne(fifth, [...nodes, fifth], {});
    const client = connectToSurvivors();
    const joined = new AbortController();
    const writing = (async () => {
      for (let i = 0; !joined.signal.aborted; i++) await client.putBlind("meanwhile", `key-${i % 100}`, i);
    })();
    await page.getByRole("row", { name: /^node-5 Not a member/ }).waitFor();
    expect(
      await page.evaluate(
        "(({ scrollWidth, clientWidth }) => scrollWidth - clientWidth)(document.querySelector('.rows'))",
      ),
      "the hidden width of the table, at 1,280 pixels",
    ).to.equal(0);
    // Browsers provide this only over TLS and on localhost.
    await page.evaluate("delete Crypto.prototype.randomUUID");
    await page.getByRole("button", { name: "Add node-5 to the ring…" }).click();
    await page.getByRole("button", { name: "Start" }).click();
    await page.getByRole("button", { name: "Add node-5 to the ring…" }).waitFor({ state: "detached" });
    await page.getByRole("row", { name: /^node-5 Serving \d/ }).waitFor();
    joined.abort();
    await writing;
    client.close();
  });

  it("starts anti-entropy on all nodes and shows which pairs are in sync", async () => {
    await page.goto(`${address}/console/#repair`);
    await page.getByRole("button", { name: "Run anti-entropy now" }).click();
    await page.getByText("Started anti-entropy on 5 nodes.").waitFor();
    await page.getByText(/^(\d+) of \1 reachable node pairs were in sync/).waitFor();
  });

  it("charts the metrics history of each node", async () => {
    await page.goto(`${address}/console/#metrics`);
    await page.getByRole("img", { name: /^HTTP request rate/ }).waitFor();
    const chart = page.locator(".chart").first();
    expect(await chart.locator(".y-axis span").last().innerText()).to.equal("0 req/s");
    expect(await chart.locator(".x-axis text").first().textContent()).to.match(/^\d\d:\d\d/);
    for (const { name } of nodes) await page.getByRole("button", { name, pressed: true }).waitFor();
  });

  it("shows the busiest key", async () => {
    await page.goto(printedUrl);
    await page.getByRole("link", { name: "Top" }).click();
    const row = page.getByRole("region", { name: "Keys" }).getByRole("row", { name: /^prices a b 100\.0%/ });
    while (!(await row.isVisible()))
      await (await fetch(`http://${nodes[0]!.client}/v1/kv/prices/a%20b`)).text();
    await page.getByRole("region", { name: "Users" }).getByText("(anonymous)").waitFor();
  });

  it("shows the size of each bucket, and leads to its keys", async () => {
    await fetch(`http://${nodes[0]!.client}/v1/kv/big%20one/k?w=3`, {
      method: "PUT",
      body: "x".repeat(20_480),
    });
    await page.getByRole("link", { name: "Buckets" }).click();
    await page
      .getByRole("row", { name: /^big one \d+ KiB 1 0 values/ })
      .getByRole("link")
      .click();
    await page.getByText(/^1 key\b/).waitFor();
  });

  it("has no axe accessibility violations on any page, in light or dark mode", async () => {
    for (const colorScheme of ["light", "dark"] as const) {
      const context = await browser.newContext({ colorScheme, bypassCSP: true });
      const other = await context.newPage();
      await other.goto(`${address}/console/`);
      await other.addScriptTag({ path: AXE });
      // Only the color rules depend on the color scheme.
      const rules = colorScheme === "light" ? "" : `{ runOnly: ["color-contrast"] }`;
      for (const name of ["Ring", "Nodes", "Data", "Buckets", "Repair", "Metrics", "Top"]) {
        await other.getByRole("link", { name }).click({ timeout: WAIT_MS });
        await other.locator("main").waitFor({ timeout: WAIT_MS });
        const violations = await other.evaluate(
          `axe.run(${rules}).then(({ violations }) => violations.map(({ id }) => id))`,
        );
        expect(violations, `${name}, ${colorScheme}`).to.deep.equal([]);
      }
      await context.close();
    }
  });

  it("causes no errors or warnings in the browser", () => {
    expect(browserErrors).to.deep.equal([]);
  });

  async function openKey(bucket: string, key: string, tab = page): Promise<void> {
    await tab.getByLabel("Bucket").fill(bucket);
    await tab.getByLabel("Key or prefix").fill(key);
    await tab.getByRole("button", { name: "Open key" }).click();
  }

  /** Creates a client of the two nodes that no test kills. */
  function connectToSurvivors(): DynamoClient {
    return new DynamoClient({ endpoints: [nodes[0]!, nodes[1]!].map((node) => `http://${node.client}`) });
  }
});
