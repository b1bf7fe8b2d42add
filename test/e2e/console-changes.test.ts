import { readFileSync } from "node:fs";
import path from "node:path";
import { expect } from "chai";
import { type Browser, chromium, type Page } from "playwright-core";
import { consoleTokenFrom } from "../../cli/secrets.ts";
import { SIBLINGS_TYPE } from "../../common/api/http.ts";
import type { SiblingJson, StoredKey } from "../../node/console/values.ts";
import { enterDraft, onFirstWrite, openKey, openTab, press } from "../support/api/console-tab.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { until } from "../support/until.ts";

const BUCKETS = ["orders", "orders.lww", "orders.doc"];
/** After a write without a response, the console waits about this long. */
const REQUEST_TIMEOUT_MS = 4_000;
const PNG = readFileSync("docs/pictures/console-data.png");
const INVALID_UTF8 = Buffer.from([0x61, 0xff, 0x0d, 0x0a, 0x00]);

/** Each test has a tab and a key of its own, which an application uses too. */
describe("node: a write in the web console changes only what the user has changed", function () {
  this.timeout(120_000);
  const node = new SingleNode();
  let browser: Browser;
  let link: string;
  let keyCount = 0;

  before(async () => {
    await node.spawn({ settings: { "request-timeout-ms": String(REQUEST_TIMEOUT_MS) } });
    await node.waitUntilServing();
    link = `${node.admin}/console/#token=${await consoleTokenFrom(path.join(node.directory, "secret"), "editor")}`;
    browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] });
  });
  afterEach(() => Promise.all(browser.contexts().map((context) => context.close())));
  after(async () => {
    await browser?.close();
    await node.remove();
  });

  for (const bucket of BUCKETS)
    describe(`in ${bucket}`, () => {
      it("keeps the fields that another client has changed, and shows them", async () => {
        const fields = Array.from({ length: 38 }, (_, i) => `"f${10 + i}":${i}.10`).join();
        const order = (count: number, note: string, paid = ""): string =>
          `{"count":${count},${fields},"id":9007199254740993,"note":"${note}"${paid}}`;
        const key = newKey(bucket, "item");
        await key.put(order(1, "old"));
        const tab = await key.edit("old", "mine");
        await key.put(order(5, "old", ',"paid":true'));
        await writeRefused(tab);
        await press(tab, "Show the current value");
        await tab.getByRole("row", { name: "paid nothing true keeps it" }).waitFor();
        await save(tab);
        expect(await key.texts()).to.deep.equal([order(5, "mine", ',"paid":true')]);
      });

      it("refuses again after a reload or another page, and after a change that was not shown", async () => {
        const key = newKey(bucket);
        await key.put('{"a":"old"}');
        const tab = await key.edit("old", "mine");
        await key.put('{"a":"first"}');
        await writeRefused(tab);
        for (const [text, leave] of Object.entries({
          '{"a":"second"}': () => tab.reload(),
          '{"a":"third"}': () => visitAnotherPage(tab),
        })) {
          await key.put(text);
          await leave();
          await writeRefused(tab);
          expect(await key.texts()).to.deep.equal([text]);
        }
        await press(tab, "Show the current value");
        await tab.getByRole("row", { name: 'a "old" "third" replaces it' }).waitFor();
        await key.put('{"a":"fourth"}');
        await tab.reload();
        await writeRefused(tab);
        expect(await key.texts()).to.deep.equal(['{"a":"fourth"}']);
      });

      it("gives a value that has expired during the edit a TTL again", async () => {
        const key = newKey(bucket);
        await key.put('{"a":"old"}', "?ttl_s=600&max_age_s=900");
        const tab = await key.edit("old", "mine");
        await key.put('{"a":"old"}', "?ttl_s=1");
        await until(async () => (await key.read()).length === 0);
        for (let i = 0; i < 2; i++) await writeRefused(tab, "has been deleted or has expired");
        await press(tab, "Show the current value");
        await tab.getByText("creates it again, with the TTL below").waitFor();
        await save(tab);
        expect(lifetimeSeconds((await key.read())[0]!)).to.deep.equal([600, 900]);
      });

      it("refuses a write that has got no response and arrives after a delete, whatever the browser's clock says", async () => {
        const key = newKey(bucket);
        const tab = await key.open();
        await tab.clock.setSystemTime(Date.now() + 3_600_000);
        await enterDraft(tab, '{"a":"late"}');
        const deliver = await loseWrite(tab, "Write");
        await tab.getByLabel("New value").fill('{"a":"next"}');
        await save(tab);
        await tab.getByText(/^Edit (value|document)$/).click();
        await press(tab, "Delete…");
        await press(tab, "Confirm delete");
        await tab.getByText("currently has no value").waitFor();
        expect([await deliver(), await key.texts()]).to.deep.equal([409, []]);
      });
    });

  describe("a document", () => {
    it("is not deleted by a request that has got no response and arrives after a reload and an edit", async () => {
      const key = newKey("orders.doc");
      await key.put('{"a":"old"}');
      const tab = await key.edit("old", "mine");
      await press(tab, "Delete…");
      const deliver = await loseWrite(tab, "Confirm delete");
      await tab.reload();
      await save(tab);
      expect([await deliver(), await key.texts()]).to.deep.equal([409, ['{"a":"mine"}']]);
    });

    for (const [before, entered, question, after] of [
      ['{"b":1}', "{}", "This deletes the document", []],
      ['{"a":{"b":1}}', '{"a":{}}', "This deletes the document", []],
      ['{"a":{"b":1},"c":1}', '{"a":{},"c":1}', "This deletes “a”", ['{"c":1}']],
    ] as const)
      it(`asks before ${before} is changed to ${entered}`, async () => {
        const key = newKey("orders.doc");
        await key.put(before);
        const tab = await key.open();
        await enterDraft(tab, entered);
        await press(tab, "Write");
        await tab.getByText(question).waitFor();
        expect(await key.texts()).to.deep.equal([before]);
        await save(tab, "Confirm delete");
        expect(await key.texts()).to.deep.equal(after);
      });

    it("keeps the members that others add to an edited set, before a refusal and just before the write", async () => {
      const key = newKey("orders.doc");
      const add = (...members: string[]) => node.client.document("orders.doc", key.name).add("tags", members);
      await add("a", "old");
      const tab = await key.edit("old", "mine");
      await add("b");
      await writeRefused(tab);
      await press(tab, "Show the current value");
      await onFirstWrite(tab, (route) => add("c").then(() => route.continue()));
      await save(tab);
      expect(await key.texts()).to.deep.equal(['{"tags":["a","b","c","mine"]}']);
    });

    it("can be edited while a counter in it keeps changing, but not over a change of the same field", async () => {
      const key = newKey("orders.doc");
      const document = node.client.document("orders.doc", key.name);
      await key.put('{"a":"old"}');
      const tab = await key.edit("old", "mine");
      await document.increment("hits");
      await writeRefused(tab);
      await document.set("a", "theirs");
      await press(tab, "Apply only my changes");
      await tab.getByText("Nothing was written").waitFor();
      await press(tab, "Show the current value");
      await tab.getByText("You and another client have changed the same part").waitFor();
      await document.increment("hits");
      await writeRefused(tab);
      await document.increment("hits");
      await save(tab, "Apply only my changes");
      expect(await key.texts()).to.deep.equal(['{"a":"mine","hits":3}']);
    });

    it("keeps the fields of one that another tab has created meanwhile", async () => {
      const key = newKey("orders.doc");
      const [first, second] = [await key.open(), await key.open()];
      await enterDraft(first, '{"a":1}');
      await enterDraft(second, '{"b":2}');
      await save(first);
      await writeRefused(second);
      await press(second, "Show the current value");
      await save(second);
      expect(await key.texts()).to.deep.equal(['{"a":1,"b":2}']);
    });

    it("has a line for each field in its editor, which locates a mistake and merges only once that is corrected", async () => {
      const key = newKey("orders.doc");
      await key.put('{"a":1.0,"b":"old"}');
      const tab = await key.edit("old", "mine");
      const editor = tab.getByLabel("New value");
      expect(await editor.inputValue()).to.equal('{\n  "a": 1.0,\n  "b": "mine"\n}');
      await key.put('{"a":1.0,"b":"old","c":1}');
      await writeRefused(tab);
      await editor.fill('{\n  "a": 1.0\n  "b": "mine"\n}');
      await press(tab, "Show the current value");
      await press(tab, "Write");
      await tab.getByText(/not valid JSON.*line 3/).waitFor();
      await editor.fill('{"a":1.0,"b":"mine"}');
      await writeRefused(tab);
      await press(tab, "Show the current value");
      await save(tab);
      expect(await key.texts()).to.deep.equal(['{"a":1.0,"b":"mine","c":1}']);
    });
  });

  describe("a value", () => {
    it("shows the time of its edit in a last-write-wins bucket, also in another tab", async () => {
      const key = newKey("orders.lww");
      await key.put('"old"', "?modified_ms=1600000000000", { "X-Dynamo-Context": "none" });
      const tab = await key.edit("old", "mine");
      expect(await tab.locator("article").innerText()).to.include("2020");
      await press(tab, "Write");
      for (const each of [tab, await key.open()]) {
        const card = await each.locator("article", { hasText: "mine" }).innerText();
        const writtenMs = Date.parse(/written (.*)/.exec(card)![1]!.replaceAll(/\s/g, " "));
        expect(writtenMs).to.be.closeTo(Date.now(), 120_000);
      }
      await tab.getByText("Saved.").waitFor();
    });

    it("keeps its byte order mark, its line endings, and the lines that another client has changed", async () => {
      const key = newKey("orders");
      const type = { "Content-Type": "text/csv" };
      await key.put("\uFEFFa,b\r\n1,old\r\n2,x\n", "", type);
      const tab = await key.edit("old", "mine\n1,new");
      await key.put("\uFEFFa,b\r\n1,old\r\n2,x\n3,y\r\n", "", type);
      await writeRefused(tab);
      await press(tab, "Show the current value");
      await save(tab);
      expect(await key.texts()).to.deep.equal(["\uFEFFa,b\r\n1,mine\r\n1,new\r\n2,x\n3,y\r\n"]);
    });

    it("is not written as UTF-8 under another charset", async () => {
      const key = newKey("orders");
      await key.put("old", "", { "Content-Type": "text/plain; charset=iso-8859-1" });
      const tab = await key.edit("old", "café");
      await press(tab, "Write");
      await tab.getByText("the content type names another charset").waitFor();
      expect(await key.texts()).to.deep.equal(["old"]);
    });

    it("gets the TTL that is entered, within the maximum age that it keeps", async () => {
      const key = newKey("orders.lww");
      await key.put('"old"', "?ttl_s=600&max_age_s=900");
      const [old] = await key.read();
      const tab = await key.edit("old", "mine");
      await tab.getByLabel("TTL").fill("1000");
      await press(tab, "Write");
      await tab.getByText("the TTL would end after the value's maximum age").waitFor();
      await tab.getByLabel("TTL").fill("300");
      await save(tab);
      const [edited] = await key.read();
      expect(Date.parse(edited!.expires!)).to.be.closeTo(Date.now() + 300_000, 60_000);
      expect(edited!.renewableUntil).to.equal(old!.renewableUntil);
    });

    it("does not become its own sibling if the read before a repeated write misses the first attempt", async () => {
      const key = newKey("orders");
      await key.put('"old"');
      const stale = await (await fetch(key.url, { headers: { Accept: SIBLINGS_TYPE } })).text();
      const tab = await key.edit("old", "mine");
      const deliver = await loseWrite(tab, "Write");
      expect(await deliver()).to.equal(204);
      await tab.route(`**/${key.name}`, (route) => route.fulfill({ body: stale }), { times: 1 });
      await save(tab);
      expect(await key.texts()).to.deep.equal(['"mine"']);
    });
  });

  describe("binary values", () => {
    for (const chosen of [1, 2])
      it(`are previewed and downloaded, and sibling ${chosen} can be kept`, async () => {
        const key = newKey("orders");
        await key.put(PNG, "", { "Content-Type": "image/png", "X-Dynamo-Context": "none" });
        await key.put(INVALID_UTF8, "", { "Content-Type": "text/plain", "X-Dynamo-Context": "none" });
        const { value, contentType } = (await key.read())[chosen - 1]!;
        const tab = await key.open();
        await tab.locator("pre", { hasText: "61 ff 0d 0a 00" }).waitFor();
        await tab.getByRole("img", { name: "The value as an image" }).waitFor();
        const [download] = await Promise.all([
          tab.waitForEvent("download"),
          press(tab, `Download sibling ${chosen}`),
        ]);
        expect(readFileSync(await download.path(), "base64")).to.equal(value);
        await press(tab, `Keep sibling ${chosen}`);
        await save(tab, "Replace all siblings");
        expect((await key.read()).map((each) => [each.value, each.contentType])).to.deep.equal([
          [value, contentType],
        ]);
      });

    it("are never rendered as SVG or HTML, whatever their type", async () => {
      const key = newKey("orders");
      const svg =
        '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"><script>alert(1)</script></svg>';
      for (const type of ["image/svg+xml", "text/html"])
        for (const body of [svg, Buffer.from(`\uFEFF${svg}`, "utf16le")])
          await key.put(body, "", { "Content-Type": type, "X-Dynamo-Context": "none" });
      const tab = await key.open();
      await tab.getByText("This key has 4 siblings.").waitFor();
      const widths = await tab.evaluate(
        "Promise.all([...document.images].map((image) => image.decode().then(() => image.width, () => 'no image')))",
      );
      expect(widths).to.deep.equal(["no image", "no image"]);
      expect(await tab.locator("pre", { hasText: svg }).count()).to.equal(2);
    });
  });

  describe("the Data page", () => {
    it("leads the keyboard from a list of 300 keys to the editor, and keeps the focus after each action", async () => {
      await Promise.all(Array.from({ length: 300 }, (_, i) => node.client.put("many", `k${100 + i}`, i)));
      const tab = await openTab(browser, link);
      await tab.goto(`${node.admin}/console/#data/many`);
      await tab.getByText("300 keys.").waitFor();
      await tab.getByRole("button", { name: "k108" }).press("ArrowDown");
      await tab.keyboard.press("Enter");
      await tab.getByText("Edit value").waitFor();
      const activate = async (text: string): Promise<void> => {
        for (let presses = 0; (await focusedText(tab)) !== text; presses++) {
          expect(presses, `presses of Tab on the way to ${text}`).to.be.below(8);
          await tab.keyboard.press("Tab");
        }
        await tab.keyboard.press("Enter");
      };
      const expectFocus = (text: string) => until(async () => (await focusedText(tab)) === text);
      await activate("Edit value");
      await tab.keyboard.press("Tab");
      await tab.keyboard.type("1");
      await activate("Discard draft");
      await expectFocus("Edit value");
      await tab.keyboard.press("Enter");
      await tab.keyboard.press("Tab");
      await tab.keyboard.press("Control+A");
      await tab.keyboard.type("42");
      await tab.keyboard.press("Control+Enter");
      await expectFocus("Saved.");
      expect((await node.client.get("many", "k109")).value).to.equal(42);
      await activate("Edit value");
      await activate("Delete…");
      await expectFocus("Cancel");
      await activate("Confirm delete");
      await expectFocus("Deleted.");
    });

    it("keeps its prefix on another page and through a reload", async () => {
      for (const name of ["a1", "a2", "b1"]) await node.client.put("filtered", name, 1);
      const tab = await openTab(browser, link);
      await openKey(tab, "filtered", "a");
      await press(tab, "List keys");
      await press(tab, "a2");
      for (const leave of [() => visitAnotherPage(tab), () => tab.reload()]) {
        await leave();
        await tab.getByText("2 keys starting with “a”.").waitFor();
        expect(await tab.getByLabel("Key or prefix").inputValue()).to.equal("a");
      }
    });
  });

  /** A key or an item that no other test uses. `put`, `read` and `texts` act as the application. */
  function newKey(bucket: string, sort?: string) {
    const name = `key-${++keyCount}`;
    const names = sort === undefined ? `${bucket}/${name}` : `${bucket}/${name}/${sort}`;
    const url = `http://127.0.0.1:${node.clientPort}/v1/${sort === undefined ? "kv" : "items"}/${names}`;
    const put = async (
      body: string | Buffer,
      query = "",
      headers: Record<string, string> = {},
    ): Promise<void> => {
      const init = { method: "PUT", headers: { "Content-Type": "application/json", ...headers }, body };
      expect((await fetch(url + query, init)).status).to.equal(204);
    };
    const read = async (): Promise<readonly SiblingJson[]> =>
      ((await (await fetch(url, { headers: { Accept: SIBLINGS_TYPE } })).json()) as StoredKey).siblings;
    const open = async (): Promise<Page> => {
      const tab = await openTab(browser, link);
      await tab.goto(`${node.admin}/console/#data/${names}`);
      return tab;
    };
    /** Opens the form, and replaces a part of its text without writing it. */
    const edit = async (part: string, replacement: string): Promise<Page> => {
      const tab = await open();
      await enterDraft(tab, (await tab.getByLabel("New value").inputValue()).replace(part, replacement));
      return tab;
    };
    return { name, url, put, read, open, edit, texts: async () => (await read()).map(({ text }) => text) };
  }
});

async function writeRefused(tab: Page, cause = "has changed"): Promise<void> {
  await press(tab, "Write");
  await tab.getByRole("alert").getByText(`${cause} since it was read`).waitFor();
}

async function save(tab: Page, button = "Write"): Promise<void> {
  await press(tab, button);
  await tab.getByText("Saved.").waitFor();
}

/** Presses the button, and holds its request back. Returns a function that delivers it, and returns the status. */
async function loseWrite(tab: Page, button: string): Promise<() => Promise<number>> {
  const { promise, resolve } = Promise.withResolvers<Request>();
  await onFirstWrite(tab, (route) => {
    const sent = route.request();
    resolve(
      new Request(sent.url(), { method: sent.method(), headers: sent.headers(), body: sent.postData() }),
    );
    return route.abort();
  });
  await press(tab, button);
  await tab.getByText("The change may still have been made").waitFor();
  return async () => (await fetch(await promise)).status;
}

async function visitAnotherPage(tab: Page): Promise<void> {
  await tab.getByRole("link", { name: "Nodes" }).click();
  await tab.getByRole("link", { name: "Data", exact: true }).click();
}

function focusedText(tab: Page): Promise<string> {
  return tab.evaluate("document.activeElement.textContent");
}

/** The TTL and the maximum age, rounded to hundreds of seconds. */
function lifetimeSeconds({ modified, expires, renewableUntil }: SiblingJson): number[] {
  return [expires, renewableUntil].map(
    (time) => 100 * Math.round((Date.parse(time ?? "") - Date.parse(modified)) / 100_000),
  );
}
