import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { gzipSync } from "node:zlib";
import { expect } from "chai";
import { type Browser, chromium, type Page, type Response } from "playwright-core";
import { DynamoClient } from "../../client/client.ts";
import type { AdminPreferenceList } from "../../common/api/admin.ts";
import { endAtOnce, signalAtOnce } from "../faults/harness/node-signals.ts";
import { adminAnswer } from "../integration/admin-answer.ts";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { AWAY, mergeConflict, seeConflict, seeNodeAway } from "./console-steps.ts";

/** Drives the console of a real four-node cluster in a real browser. */
const WAIT_MS = 60_000;
const CHROMIUM = "/usr/bin/chromium";
const MAX_CONSOLE_BYTES = 40 * 1_024;
const AXE = createRequire(import.meta.url).resolve("axe-core/axe.min.js");

describe("cluster: the web console", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(4);
  const fifth = harness.nodes(5)[4]!;
  const address = `http://${nodes[0]!.admin}`;
  /** Errors and warnings from the browser, such as Content Security Policy violations. */
  const complaints: string[] = [];
  let browser: Browser;
  let page: Page;

  before(async () => {
    expectCode(await harness.up("--nodes", "4"), 0);
    browser = await chromium.launch({ executablePath: CHROMIUM, args: ["--no-sandbox"] });
    page = await browser.newPage();
    page.setDefaultTimeout(WAIT_MS);
    page.on("pageerror", (error) => complaints.push(String(error)));
    page.on("console", (message) => {
      if (["warning", "error"].includes(message.type())) complaints.push(message.text());
    });
  });
  after(async () => {
    await browser?.close();
    await harness.remove();
  });

  it("opens where people look first, from this node alone, and says that every key is served", async () => {
    const bodies: Promise<Buffer>[] = [];
    const strangers: string[] = [];
    const look = (answer: Response): void => {
      if (!answer.url().startsWith(address)) strangers.push(answer.url());
      if (answer.url().includes("/console/")) bodies.push(answer.body());
    };
    page.on("response", look);
    await page.goto(address);
    await page.getByText("Every key is served by all of its owners.").waitFor();
    page.off("response", look);
    expect(page.url()).to.equal(`${address}/console/`);
    expect(strangers).to.deep.equal([]);
    const sizes = (await Promise.all(bodies)).map((body) => gzipSync(body).length);
    expect(sizes.length).to.be.greaterThan(10);
    expect(sizes.reduce((sum, size) => sum + size)).to.be.lessThan(MAX_CONSOLE_BYTES);
    expect((await fetch(`${address}/console/node/console/none.js`)).status).to.equal(404);
  });

  it("shows a key at the nodes that keep it, by keyboard alone", async () => {
    await page.getByLabel("Bucket").fill("carts");
    await page.getByLabel("Key", { exact: true }).fill("a/b");
    await page.keyboard.press("Enter");
    const shown = await page.getByText(/^Partition \d+, kept by/).innerText();
    const list = await adminAnswer<AdminPreferenceList>(nodes[0]!, "preference-list/carts/a%2Fb");
    expect(shown).to.include(`Partition ${list.partition},`);
    expect(shown.match(/node-\d/g)).to.deep.equal(list.owners.map(({ name }) => name));
  });

  it("says who is away while a node is dead, as `status` and `doctor` do", async () => {
    await page.goto(`${address}/console/#nodes`);
    await endAtOnce([nodes[2]!], "SIGKILL");
    await seeNodeAway(page);
    await page.getByRole("cell", { name: "down" }).first().waitFor();
    for (const command of ["status", "doctor"])
      expect(expectCode(await harness.command(4, [command]), 1).out, command).to.match(AWAY);
    // The alert is based on this series.
    const metrics = await (await fetch(`${address}/metrics`)).text();
    expect(metrics).to.include('dynamokv_health_issue{code="node_down",level="degraded",node="node-3"} 1');
  });

  it("shows how a node catches up with a thousand writes that it missed", async () => {
    await page.goto(`${address}/console/#repair`);
    const client = clientOfOthers();
    await Promise.all(Array.from({ length: 1_000 }, (_, i) => client.putBlind("missed", `key-${i}`, i)));
    client.close();
    const waits = page.locator(".waits").filter({ hasText: "node-3" });
    await waits.getByText(/^\d[\d,]* left$/).waitFor();
    expectCode(await harness.up(), 0);
    await waits.getByText("has all").waitFor();
    await page.getByText("Every key is served by all of its owners.").waitFor();
  });

  it("shows keys and values to who signs in, as text", async () => {
    expect((await fetch(`${address}/v1/scan`)).status).to.equal(401);
    await page.goto(`${address}/console/#data`);
    await page.getByRole("heading", { name: "Sign in to see keys and values" }).waitFor();
    await page.goto(expectCode(await harness.command(4, ["console"]), 0).out.trim());
    await page.getByRole("button", { name: "missed" }).waitFor();
    const client = clientOfOthers();
    await seeConflict(page, client, "pages").finally(() => client.close());
    await page.evaluate(readFileSync(AXE, "utf8"));
    for (const colorScheme of ["dark", "light"] as const) {
      await page.emulateMedia({ colorScheme });
      const found = await page.evaluate(
        "axe.run({ preload: false }).then(({ violations }) => violations.map(({ id }) => id))",
      );
      expect(found, colorScheme).to.deep.equal([]);
    }
    await page.getByText("All owners have the same").waitFor();
    expect(page.url()).to.equal(`${address}/console/#data`);
  });

  it("merges the values that it shows into one by keyboard, and deletes it; a later write stays beside it", async () => {
    const client = clientOfOthers();
    await mergeConflict(page, client, "pages").finally(() => client.close());
    await page.getByRole("button", { name: "Delete…" }).click();
    await page.getByRole("button", { name: "Delete it now" }).click();
    await page.getByText("There is no value under this key now.").waitFor();
  });

  it("takes a ring change back while it waits for a node", async () => {
    await page.goto(`${address}/console/#ring`);
    await page.getByRole("button", { name: "node-4", exact: true }).click();
    await signalAtOnce([nodes[2]!], "SIGSTOP");
    try {
      await page.getByRole("button", { name: "Let node-4 leave…" }).click();
      await page.getByText(/^node-4 leaves: \d+ copies of partitions move/).waitFor();
      await page.getByRole("button", { name: "Begin" }).click();
      await page
        .locator("main")
        .getByText(/It waits: /)
        .waitFor();
      await page.getByRole("button", { name: "Take it back" }).click();
      await page.getByRole("button", { name: "Let node-4 leave…" }).waitFor();
    } finally {
      await signalAtOnce([nodes[2]!], "SIGCONT");
    }
    await page.getByText("Every key is served by all of its owners.").waitFor();
  });

  it("lets a node join while clients write", async () => {
    harness.startAlone(fifth, [...nodes, fifth], {});
    const client = clientOfOthers();
    const joined = new AbortController();
    const writing = (async () => {
      for (let i = 0; !joined.signal.aborted; i++) await client.putBlind("meanwhile", `key-${i % 100}`, i);
    })();
    await page.getByRole("button", { name: "Let node-5 join…" }).click();
    await page.getByRole("button", { name: "Begin" }).click();
    await page.getByRole("button", { name: "Let node-5 join…" }).waitFor({ state: "detached" });
    await page.getByRole("row", { name: /^node-5 serving \d/ }).waitFor();
    joined.abort();
    await writing;
    client.close();
  });

  it("shows when copies were equal, and lets all nodes compare them now", async () => {
    await page.goto(`${address}/console/#repair`);
    await page.getByRole("button", { name: "Compare now" }).click();
    await page.getByText("5 nodes compare their copies now.").waitFor();
    await page.getByText(/^(\d+) of \1 pairs of nodes were equal/).waitFor();
  });

  it("draws what each node did since its start", async () => {
    await page.goto(`${address}/console/#metrics`);
    await page.getByRole("img", { name: /^Requests a second/ }).waitFor();
    for (const { name } of nodes) await page.getByRole("button", { name, pressed: true }).waitFor();
  });

  it("can be read by everybody: axe finds nothing on any page, light or dark", async () => {
    for (const colorScheme of ["light", "dark"] as const) {
      const context = await browser.newContext({ colorScheme, bypassCSP: true });
      const other = await context.newPage();
      await other.goto(`${address}/console/`);
      await other.addScriptTag({ path: AXE });
      // Only the color rules depend on the color scheme.
      const rules = colorScheme === "light" ? "" : `{ runOnly: ["color-contrast"] }`;
      for (const name of ["Ring", "Nodes", "Data", "Repair", "Metrics"]) {
        await other.getByRole("link", { name }).click({ timeout: WAIT_MS });
        await other.locator("main").waitFor({ timeout: WAIT_MS });
        const found = await other.evaluate(
          `axe.run(${rules}).then(({ violations }) => violations.map(({ id }) => id))`,
        );
        expect(found, `${name}, ${colorScheme}`).to.deep.equal([]);
      }
      await context.close();
    }
  });

  it("is answered without a complaint of the browser", () => {
    expect(complaints).to.deep.equal([]);
  });

  /** Creates a client of the two nodes that no test kills. */
  function clientOfOthers(): DynamoClient {
    return new DynamoClient({ endpoints: [nodes[0]!, nodes[1]!].map((node) => `http://${node.client}`) });
  }
});
