import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { type Browser, chromium, type Page } from "playwright-core";
import { type LocalNode, localSecretFile } from "../../cli/local/layout.ts";
import { signInFrom } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import { NOTHING_SEEN } from "../../common/api/http.ts";
import type { AdminHistory } from "../../common/api/replicas.ts";
import { mergeConflict, seeConflict, seeNodeAway } from "../e2e/console-steps.ts";
import { adminAnswer } from "../integration/admin-answer.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { endAtOnce } from "./harness/node-signals.ts";

/** A text replacement applied to a console module on its way to the browser. */
type Bug = readonly [file: string, right: string, wrong: string];

const NINE_HOURS_AGO = "--import=data:text/javascript,const{now}=Date;Date.now=()=>now()-9*3600000";

describe("cluster: the web console with planted bugs, strangers and a dead node", function () {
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

  it("a value that is set as HTML is caught", async () => {
    const page = await open([
      "key-view",
      '"mark", { children: text }',
      '"mark", { dangerouslySetInnerHTML: { __html: text } }',
    ]);
    expect(await seeConflict(page, client, "html").catch(String)).to.include("values as text");
  });

  it("a merge without its context is caught", async () => {
    const page = await open(["key-view", "(path, context,", `(path, "${NOTHING_SEEN}",`]);
    await seeConflict(page, client, "blind");
    expect(await mergeConflict(page, client, "blind").catch(String)).to.include("values after the merge");
  });

  it("shows a p99 within 10 % of what /metrics gives for the same minute", async () => {
    // These are the only requests to this node, and they span more than one step of its history.
    for (const endMs = performance.now() + 20_000; performance.now() < endMs; await sleep(40))
      await (await fetch(`http://${second.client}/v1/kv/html/a%2Fb`)).arrayBuffer();
    const endedMs = Date.now();
    while ((await adminAnswer<AdminHistory>(second, "history")).atMs.at(-1)! <= endedMs) await sleep(500);
    const page = await open();
    await page.getByRole("link", { name: "Metrics" }).click();
    const chart = page.locator(".chart", { hasText: "Time of a request, p99" });
    const shown = await chart.locator("li", { hasText: "node-2" }).locator(".number").innerText();
    const scraped = p99MsIn(await (await fetch(`http://${second.admin}/metrics`)).text());
    console.log(`      the page: ${shown}; /metrics: ${scraped.toFixed(2)} ms`);
    expect(Number.parseFloat(shown.replaceAll(",", ""))).to.be.closeTo(scraped, scraped / 10);
  });

  it("says how to sign in again when a sign-in has ended", async () => {
    const { out } = await harness.command(1, ["console"], { env: { NODE_OPTIONS: NINE_HOURS_AGO } });
    const page = await browser.newPage();
    await page.goto(out.trim());
    await page.getByRole("heading", { name: "Sign in to see keys and values" }).waitFor();
  });

  it("lets a page of another origin neither read nor change anything, even with a sign-in", async () => {
    const { context } = await client.putBlind("carts", "ada", "mine");
    const headers = { Authorization: `Bearer ${await signIn()}`, "X-Dynamo-Context": context };
    const page = await browser.newPage();
    const outcome = (path: string, init: object): Promise<string> =>
      page.evaluate(
        `fetch("http://${first.admin}${path}", ${JSON.stringify(init)}).then(({ status }) => status, () => "refused")`,
      );
    const tries = async (origin: string): Promise<unknown[]> => {
      await page.goto(`http://${origin}/livez`);
      const read = await outcome("/admin/v1/cluster", {});
      const deleted = await outcome("/v1/kv/carts/ada", { method: "DELETE", headers });
      return [read, deleted, (await client.get("carts", "ada")).exists];
    };
    expect(await tries(second.admin)).to.deep.equal(["refused", "refused", true]);
    expect(await tries(first.admin)).to.deep.equal([200, 204, false]);
  });

  it("a frozen verdict is caught", async () => {
    const [frozen, sound] = [
      await open(["main", "setSeen(found)", "setSeen((old) => old ?? found)"]),
      await open(),
    ];
    await endAtOnce([third], "SIGKILL");
    const killedMs = performance.now();
    await seeNodeAway(sound);
    console.log(`      the sound page told of the node after ${Math.round(performance.now() - killedMs)} ms`);
    frozen.setDefaultTimeout(10_000);
    expect(await seeNodeAway(frozen).catch(String)).to.include("TimeoutError");
  });

  it("gives no verdict when its own node is dead", async () => {
    const page = await open();
    await endAtOnce([first], "SIGKILL");
    await page.getByText("What you see below is old.").waitFor();
    expect(await page.getByText("Every key is served").count()).to.equal(0);
  });

  function signIn(): Promise<string> {
    return signInFrom(localSecretFile(harness.directory), "act");
  }

  async function open(bug?: Bug): Promise<Page> {
    const page = await browser.newPage();
    if (bug !== undefined) {
      const [file, right, wrong] = bug;
      const url = `http://${first.admin}/console/node/console/${file}.js`;
      const text = await (await fetch(url)).text();
      expect(text, "the place of the bug").to.include(right);
      await page.route(url, (route) =>
        route.fulfill({ contentType: "text/javascript", body: text.replace(right, wrong) }),
      );
    }
    await page.goto(`http://${first.admin}/console/#token=${await signIn()}`);
    await page.getByText("Every key is served").waitFor();
    return page;
  }
});

/** Computes the p99 of GET requests as Prometheus does, by linear interpolation within a bucket. */
function p99MsIn(metrics: string): number {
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
