import "./harness/default-timeouts.ts";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { type Browser, chromium, type Page } from "playwright-core";
import { type LocalNode, localSecretFile } from "../../cli/local/layout.ts";
import { consoleTokenFrom } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import { EMPTY_CONTEXT_TOKEN } from "../../common/api/http.ts";
import type { AdminHistory } from "../../common/api/replicas.ts";
import { mergeConflict, expectConflictShown, expectNodeDown } from "../support/api/console-steps.ts";
import { fetchAdmin } from "../support/api/fetch-admin.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";

/** A text replacement applied to the console's script on its way to the browser. */
type Mutant = readonly [search: string, replacement: string];

describe("cluster: the web console with mutants, cross-origin requests and a dead node", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const [first, second, third] = harness.nodes(3) as [LocalNode, LocalNode, LocalNode];
  const client = new DynamoClient({ endpoints: [`http://${first.client}`] });
  let browser: Browser;

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] });
  });
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  after(async () => {
    client.close();
    await browser?.close();
    await harness.remove();
  });

  it("catches a mutant that renders a value as HTML", async () => {
    const page = await open([
      '"mark", { children: text }',
      '"mark", { dangerouslySetInnerHTML: { __html: text } }',
    ]);
    expect(await expectConflictShown(page, client, "html").catch(String)).to.include("values as text");
  });

  it("catches a mutant that merges without the context", async () => {
    const page = await open(["]: base.context", `]: "${EMPTY_CONTEXT_TOKEN}"`]);
    await expectConflictShown(page, client, "blind");
    expect(await mergeConflict(page, client, "blind").catch(String)).to.include("values after the merge");
  });

  it("shows a p99 within 10 % of the value from /metrics for the same minute", async () => {
    // These are the only requests to this node, and they span more than one step of its history.
    for (const endMs = performance.now() + 20_000; performance.now() < endMs; await sleep(40))
      await (await fetch(`http://${second.client}/v1/kv/html/a%2Fb`)).arrayBuffer();
    const endedMs = Date.now();
    while ((await fetchAdmin<AdminHistory>(second, "history")).timestampsMs.at(-1)! <= endedMs)
      await sleep(500);
    const page = await open();
    await page.getByRole("link", { name: "Metrics" }).click();
    const chart = page.locator(".chart", { hasText: "HTTP latency (p99)" });
    const displayed = await chart.locator("li", { hasText: "node-2" }).locator(".number").innerText();
    const scraped = computeP99Ms(await (await fetch(`http://${second.admin}/metrics`)).text());
    console.log(`      console: ${displayed}; /metrics: ${scraped.toFixed(2)} ms`);
    expect(Number.parseFloat(displayed.replaceAll(",", ""))).to.be.closeTo(scraped, scraped / 10);
  });

  it("denies reads and writes from a page on another origin, even with a valid token", async () => {
    const { context } = await client.putBlind("carts", "ada", "mine");
    const headers = { Authorization: `Bearer ${await createToken()}`, "X-Dynamo-Context": context };
    const page = await browser.newPage();
    const fetchFromPage = (path: string, init: object): Promise<string> =>
      page.evaluate(
        `fetch("http://${first.admin}${path}", ${JSON.stringify(init)}).then(({ status }) => status, () => "refused")`,
      );
    const tryFromOrigin = async (origin: string): Promise<unknown[]> => {
      await page.goto(`http://${origin}/livez`);
      const read = await fetchFromPage("/admin/v1/cluster", {});
      const deleted = await fetchFromPage("/v1/kv/carts/ada", { method: "DELETE", headers });
      return [read, deleted, (await client.get("carts", "ada")).exists];
    };
    expect(await tryFromOrigin(second.admin)).to.deep.equal(["refused", "refused", true]);
    expect(await tryFromOrigin(first.admin)).to.deep.equal([200, 204, false]);
  });

  it("catches a mutant that never refreshes the health status", async () => {
    const [frozen, original] = [
      await open(["{ state: result }", "{ state: state ?? result }"]),
      await open(),
    ];
    await terminateNodes([third], "SIGKILL");
    const killedMs = performance.now();
    await expectNodeDown(original);
    console.log(
      `      the unmodified page reported the node after ${Math.round(performance.now() - killedMs)} ms`,
    );
    frozen.setDefaultTimeout(10_000);
    expect(await expectNodeDown(frozen).catch(String)).to.include("TimeoutError");
  });

  it("shows no health status when its own node is down", async () => {
    const page = await open();
    await terminateNodes([first], "SIGKILL");
    await page.getByText("The information below is out of date.").waitFor();
    expect(await page.getByText("All keys are available").count()).to.equal(0);
  });

  it("shows forgotten nodes, and the loss until it is acknowledged", async () => {
    expectCode(await harness.command(3, ["ring", "forget", "node-1", "node-3", "--yes"]), 0);
    const page = await browser.newPage();
    await page.goto(`http://${second.admin}/console/`);
    await page.getByRole("row", { name: /^node-3 Forgotten/ }).waitFor();
    const loss = page.getByText(/256 of 256 partitions may lack writes/).first();
    await loss.waitFor();
    expectCode(await harness.command(3, ["ring", "leave", "node-1", "node-3", "--yes"]), 0);
    expectCode(await harness.command(3, ["acknowledge-loss", "--yes"]), 0);
    await loss.waitFor({ state: "detached" });
  });

  function createToken(): Promise<string> {
    return consoleTokenFrom(localSecretFile(harness.directory), "editor");
  }

  async function open(mutant?: Mutant): Promise<Page> {
    const page = await browser.newPage();
    if (mutant !== undefined) {
      const [search, replacement] = mutant;
      const url = `http://${first.admin}/console/console.js`;
      const text = await (await fetch(url)).text();
      expect(text.split(search).length - 1, "occurrences of the search text").to.equal(1);
      await page.route(url, (route) =>
        route.fulfill({ contentType: "text/javascript", body: text.replace(search, replacement) }),
      );
    }
    await page.goto(`http://${first.admin}/console/#token=${await createToken()}`);
    await page.getByText("All keys are available").waitFor();
    await page.getByRole("link", { name: "Data" }).click();
    return page;
  }
});

/** Computes the p99 of GET requests as Prometheus does, by linear interpolation within a bucket. */
function computeP99Ms(metrics: string): number {
  const lines = metrics.matchAll(
    /^dynamokv_http_request_duration_seconds_bucket(?=.*"GET").*le="(.+?)".* (\d+)$/gm,
  );
  const buckets = [
    { ms: 0, count: 0 },
    ...[...lines].map(([, le, count]) => ({ ms: 1_000 * Number(le), count: Number(count) })),
  ];
  const rank = 0.99 * buckets.at(-1)!.count;
  const i = buckets.findIndex(({ count }) => count >= rank);
  const [low, high] = [buckets[i - 1]!, buckets[i]!];
  return low.ms + ((high.ms - low.ms) * (rank - low.count)) / (high.count - low.count);
}
