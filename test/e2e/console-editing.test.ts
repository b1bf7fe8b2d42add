import { expect } from "chai";
import { type Browser, chromium, type Page } from "playwright-core";
import { type LocalNode, localSecretFile } from "../../cli/local/layout.ts";
import { readSecretKeys } from "../../cli/secrets.ts";
import { DynamoClient } from "../../client/client.ts";
import { CONSOLE_TOKEN_TTL_SECONDS, createConsoleToken, type Role } from "../../common/api/credentials.ts";
import { SIBLINGS_TYPE } from "../../common/api/http.ts";
import { enterDraft, onFirstWrite, openKey, openTab, press, signIn } from "../support/api/console-tab.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { terminateNodes } from "../support/real/node-signals.ts";

const DRAFT = '{"u":"draft"}';
const EXPIRED = /link has expired.*dynamokv console/;

/** Each test has a tab of its own, while an application uses the same keys. */
describe("cluster: the web console loses no write and shows no wrong state", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const [first, second] = nodes as [LocalNode, LocalNode];
  const client = new DynamoClient({ endpoints: [`http://${first.client}`], timeoutMs: 30_000 });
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

  // These come first, because they need an empty store.
  describe("the lists", () => {
    it("follow the first write to the store, and the deletion of its last key", async () => {
      const tab = await openTab(browser, link());
      await openKey(tab, "first", "a:b");
      await press(tab, "List keys");
      await tab.getByText("0 keys").waitFor();
      await tab.getByText("The store is empty.").waitFor();
      await press(tab, "Open key");
      await enterDraft(tab, DRAFT);
      await press(tab, "Write");
      await tab.getByRole("button", { name: "first", exact: true }).waitFor();
      await tab.getByText(/^1 key\b/).waitFor();
      await tab.getByRole("button", { name: "a:b", pressed: true }).waitFor();
      await deleteShown(tab);
      await tab.getByText("0 keys").waitFor();
      await tab.getByText("The store is empty.").waitFor();
    });

    it("follow an application's first writes", async () => {
      const tab = await openTab(browser, link());
      await tab.getByRole("link", { name: "Data" }).click();
      await tab.getByText("The store is empty.").waitFor();
      await client.put("fresh", "a", 1);
      await press(tab, "fresh");
      await tab.getByText("1 key.").waitFor();
      await client.put("fresh", "b", 1);
      await tab.getByText("2 keys.").waitFor();
    });

    it("keep a deleted key until its last item is deleted too", async () => {
      await client.put("mail", "ada", "settings");
      await client.items("mail", "ada").put("m1", "hello");
      const tab = await openTab(browser, link());
      await tab.getByRole("link", { name: "Data" }).click();
      await press(tab, "mail");
      await press(tab, "ada");
      await deleteShown(tab);
      await press(tab, "m1");
      await tab.locator("pre", { hasText: "hello" }).waitFor();
      expect(await tab.locator(".keys button").allInnerTexts()).to.deep.equal(["ada"]);
      await deleteShown(tab);
      await tab.getByText("0 keys.").waitFor();
    });

    it("show all keys of a bucket that is clicked after a key was opened", async () => {
      await client.put("clicked", "a", 1);
      const tab = await openTab(browser, link());
      await openKey(tab, "elsewhere", "z");
      await press(tab, "clicked");
      await tab.getByText("1 key.").waitFor();
    });
  });

  for (const [bucket, sort] of [
    ["edits"],
    ["edits.lww"],
    ["edits.doc"],
    ["edits", "item"],
    ["edits.lww", "item"],
    ["edits.doc", "item"],
  ] as const)
    describe(`the form of ${sort === undefined ? "a key" : "an item"} in ${bucket}`, () => {
      it("refuses to replace an application's change until it has been shown, and keeps the new expiry", async () => {
        const { tab, send, read } = await startEditing(`changed-${sort ?? "key"}`, bucket, sort);
        await send("PUT", "?ttl_s=86400", '{"cart":"new"}');
        const changed = await read();
        // A second press must not pass for consent.
        for (let i = 0; i < 2; i++) await expectRefusal(tab, /has changed since it was read/);
        expect(await read()).to.deep.equal(changed);
        await press(tab, "Show the current value");
        await tab.locator("pre", { hasText: "cart" }).waitFor();
        await press(tab, "Write");
        await tab.locator("pre", { hasText: "draft" }).waitFor();
        expect(await read()).to.deep.equal([
          { text: '{"cart":"new","u":"draft"}', expires: changed[0]!.expires },
        ]);
      });

      it("keeps the expiry of a renewal", async () => {
        const { tab, send, read } = await startEditing(`renewed-${sort ?? "key"}`, bucket, sort);
        await send("PATCH", "?ttl_s=7200");
        const [renewed] = await read();
        await press(tab, "Write");
        await tab.locator("pre", { hasText: "draft" }).waitFor();
        expect(await read()).to.deep.equal([{ text: DRAFT, expires: renewed!.expires }]);
      });

      it("refuses to write after a delete", async () => {
        const { tab, send, read } = await startEditing(`deleted-${sort ?? "key"}`, bucket, sort);
        await send("DELETE");
        await expectRefusal(tab, /has been deleted or has expired/);
        expect(await read()).to.deep.equal([]);
      });

      it("refuses to delete an application's change", async () => {
        const { tab, send, read } = await startEditing(`kept-${sort ?? "key"}`, bucket, sort);
        await send("PUT", "", '{"cart":"new"}');
        await press(tab, "Delete…");
        await press(tab, "Confirm delete");
        await tab.getByText(/^Nothing was deleted/).waitFor();
        expect(await read()).to.deep.equal([{ text: '{"cart":"new"}', expires: undefined }]);
      });
    });

  describe("a write", () => {
    it("does not replace a last-write-wins value that arrives just before it", async () => {
      const { tab, send, read } = await startEditing("raced", "edits.lww");
      await onFirstWrite(tab, (route) => send("PUT", "", '"raced"').then(() => route.continue()));
      await expectRefusal(tab, /has changed since it was read/);
      expect(await read()).to.deep.equal([{ text: '"raced"', expires: undefined }]);
    });

    it("keeps an update of a document's other fields that arrives just before it", async () => {
      const cart = client.document("edits.doc", "raced");
      await cart.put({ items: { milk: 1, tea: 1, eggs: 1 } });
      const tab = await openTab(browser, link());
      await openKey(tab, "edits.doc", "raced");
      await enterDraft(tab, '{"items":{"milk":5,"tea":1}}');
      await onFirstWrite(tab, async (route) => {
        await cart.increment(["items", "tea"]);
        await cart.add("coupons", ["A"]);
        await route.continue();
      });
      await press(tab, "Write");
      await tab.locator("pre", { hasText: '"milk": 5' }).waitFor();
      const { value } = await client.get("edits.doc", "raced");
      expect(value).to.deep.equal({ coupons: ["A"], items: { milk: 5, tea: 2 } });
    });

    it("keeps a document that is created just before it", async () => {
      const tab = await openTab(browser, link());
      await openKey(tab, "edits.doc", "created");
      await enterDraft(tab, '{"items":{"milk":1}}');
      const cart = client.document("edits.doc", "created");
      await onFirstWrite(tab, (route) => cart.increment(["items", "tea"]).then(() => route.continue()));
      await press(tab, "Write");
      await tab.locator("pre", { hasText: "milk" }).waitFor();
      expect((await client.get("edits.doc", "created")).value).to.deep.equal({ items: { milk: 1, tea: 1 } });
    });

    it("is not taken for a retry if the same edit of a document has had no response before", async () => {
      const { tab, send, read } = await startEditing("again", "edits.doc");
      await onFirstWrite(tab, (route) => route.fetch().then(() => route.abort()));
      await press(tab, "Write");
      await tab.getByText("The change may still have been made").waitFor();
      await send("POST", "", '{"operations":[{"op":"set","path":["u"],"value":"old"}]}');
      await press(tab, "Write");
      await tab.locator("pre", { hasText: "draft" }).waitFor();
      expect((await read()).map(({ text }) => text)).to.deep.equal([DRAFT]);
    });

    it("does not bring back a document that is deleted just before it", async () => {
      const { tab, send, read } = await startEditing("ended", "edits.doc");
      await onFirstWrite(tab, (route) => send("DELETE").then(() => route.continue()));
      await expectRefusal(tab, /has been deleted or has expired/);
      expect(await read()).to.deep.equal([]);
    });

    it("refuses to change more fields of a document than an update can", async () => {
      const { tab, read } = await startEditing("wide", "edits.doc");
      const old = await read();
      const fields = Object.fromEntries(Array(100).fill(1).entries());
      await tab.getByLabel("New value").fill(JSON.stringify(fields));
      await press(tab, "Write");
      await tab.getByText("this changes 101 fields, and the limit is 100").waitFor();
      expect(await read()).to.deep.equal(old);
    });

    it("replaces a Redis key, and keeps its expiry", async () => {
      const { tab, read } = await startEditing("string", "redis.0");
      const [old] = await read();
      await press(tab, "Write");
      await tab.locator("pre", { hasText: "draft" }).waitFor();
      expect(await read()).to.deep.equal([{ text: DRAFT, expires: old!.expires }]);
    });

    it("happens once after a double click", async () => {
      const { tab, read } = await startEditing("double", "edits");
      let puts = 0;
      tab.on("request", (request) => (puts += Number(request.method() === "PUT")));
      await tab.getByRole("button", { name: "Write" }).dblclick();
      await tab.locator("pre", { hasText: "draft" }).first().waitFor();
      expect([puts, (await read()).length]).to.deep.equal([1, 1]);
    });

    for (const when of ["before", "after"])
      it(`happens once if an attempt without a response arrives ${when} the next`, async () => {
        const tab = await openTab(browser, link());
        await openKey(tab, "repeated", when);
        await enterDraft(tab, DRAFT);
        let deliver = (): Promise<unknown> => Promise.reject(new Error("no put was sent"));
        await onFirstWrite(tab, (route) => {
          const request = route.request();
          const init = { method: "PUT", headers: request.headers(), body: request.postData() };
          deliver = () => fetch(request.url(), init);
          return route.abort();
        });
        await press(tab, "Write");
        await tab.getByText("The change may still have been made").waitFor();
        if (when === "before") await deliver();
        await press(tab, "Write");
        await tab.locator("pre", { hasText: "draft" }).first().waitFor();
        if (when === "after") await deliver();
        expect((await client.get("repeated", when, { r: 3 })).siblings).to.have.length(1);
      });

    it("is not confirmed by the second click of a double click on Delete", async () => {
      const { tab, read } = await startEditing("unconfirmed", "edits");
      await tab.getByRole("button", { name: "Delete…" }).dblclick({ delay: 100 });
      await press(tab, "Cancel");
      expect(await read()).to.have.length(1);
    });
  });

  describe("the open key", () => {
    it("has a URL, and keeps its draft through a reload and on other pages and keys", async () => {
      const { tab, send } = await startEditing("a/b é?", "edits.lww", "c#d");
      expect(new URL(tab.url()).hash).to.equal("#data/edits.lww/a%2Fb%20%C3%A9%3F/c%23d");
      await tab.getByRole("link", { name: "Nodes" }).click();
      await tab.getByRole("link", { name: "Data" }).click();
      expect(await tab.getByLabel("New value").inputValue()).to.equal(DRAFT);
      await openKey(tab, "edits", "another");
      await tab.getByRole("link", { name: "edits.lww / a/b é? / c#d" }).click();
      await tab.locator("pre", { hasText: "old" }).waitFor();
      await send("PUT", "", '{"cart":"new"}');
      await tab.reload();
      await expectRefusal(tab, /has changed since it was read/);
    });

    it("asks before its draft is lost by closing the tab or signing out", async () => {
      const { tab } = await startEditing("closing", "edits");
      await Promise.all([
        tab.waitForEvent("dialog").then((dialog) => dialog.dismiss()),
        press(tab, "Sign out"),
      ]);
      expect(await tab.getByLabel("New value").inputValue()).to.equal(DRAFT);
      const [dialog] = await Promise.all([tab.waitForEvent("dialog"), tab.close({ runBeforeUnload: true })]);
      expect(dialog.type()).to.equal("beforeunload");
      await Promise.all([tab.waitForEvent("close"), dialog.accept()]);
    });

    it("comes into view on a phone", async () => {
      for (let i = 10; i < 40; i++) await client.put("phone", `key-${i}`, `value ${i}`);
      const tab = await openTab(browser, link(), { viewport: { width: 390, height: 664 }, hasTouch: true });
      await tab.getByRole("link", { name: "Data" }).tap();
      await tab.getByLabel("Bucket").fill("phone");
      await tab.keyboard.press("Enter");
      await tab.getByRole("button", { name: "key-10" }).tap();
      const { y, height } = (await tab.locator("pre", { hasText: "value 10" }).boundingBox())!;
      expect(y).to.be.within(0, 664 - height);
    });
  });

  describe("the session", () => {
    for (const [name, url] of Object.entries({
      "an expired token": () => link("editor", -1),
      "a wrong token": () => `http://${first.admin}/console/#token=editor.9999999999.wrong%20`,
    }))
      it(`does not begin with ${name}, and says why`, async () => {
        const tab = await openTab(browser, url());
        await tab.getByText(EXPIRED).waitFor();
        expect(await tab.getByRole("button", { name: "Sign out" }).count()).to.equal(0);
      });

    it("says when its token expires during an edit, and continues with a new link", async () => {
      const { tab, read } = await startEditing("expiring", "edits", undefined, link("editor", 10));
      await tab.getByText(EXPIRED).waitFor();
      expect(await tab.getByLabel("New value").inputValue()).to.equal(DRAFT);
      await tab.goto(link());
      await press(tab, "Write");
      await tab.locator("pre", { hasText: "draft" }).waitFor();
      expect((await read()).map(({ text }) => text)).to.deep.equal([DRAFT]);
    });

    it("offers no change to a read-only token", async () => {
      await client.put("viewed", "a", "shown");
      const tab = await openTab(browser, link("viewer"));
      await openKey(tab, "viewed", "a");
      await tab.locator("pre", { hasText: "shown" }).waitFor();
      expect(await tab.getByText("Edit value").count()).to.equal(0);
      await tab.getByRole("link", { name: "Ring" }).click();
      await press(tab, "node-1");
      expect(await tab.getByRole("button", { name: /from the ring/ }).count()).to.equal(0);
      await tab.getByRole("link", { name: "Repair" }).click();
      await tab.getByRole("heading", { name: "Anti-entropy" }).waitFor();
      expect(await tab.getByRole("button", { name: "Run anti-entropy now" }).count()).to.equal(0);
    });

    it("offers an administrator the form only where they may write, and keeps the draft if they are removed", async () => {
      const grants = ["--admin-permission", "write", "--read", "ada-*", "--write", "ada-own"];
      const { out } = expectCode(await harness.cli(1, ["user", "add", "ada", ...grants]), 0);
      const tab = await openTab(browser, `http://${first.admin}/console/#data`);
      await signIn(tab, "ada", /PASSWORD=(\S+)/.exec(out)![1]!);
      await tab.getByRole("button", { name: "Sign out" }).waitFor();
      await openKey(tab, "ada-shared", "a");
      await tab.getByText("This key currently has no value.").waitFor();
      expect(await tab.getByText("Write a value").count()).to.equal(0);
      await openKey(tab, "ada-own", "a");
      await enterDraft(tab, DRAFT);
      expectCode(await harness.cli(1, ["user", "remove", "ada"]), 0);
      await press(tab, "Write");
      await tab.getByText("Your password is no longer valid.").waitFor();
      expect(await tab.getByLabel("New value").inputValue()).to.equal(DRAFT);
    });
  });

  // These come last, because they change the cluster.
  describe("the cluster", () => {
    it("moves a located key to its new owners, and discards a plan for the old ring", async () => {
      const tab = await openTab(browser, link());
      await tab.getByLabel("Key", { exact: true }).fill("bob");
      await press(tab, "Locate");
      const location = tab.getByText(/^Partition \d+, stored on/);
      await location.getByText("node-3").waitFor();
      const fourth = harness.nodes(4)[3]!;
      harness.startOne(fourth, [...nodes, fourth], {});
      await press(tab, "Add node-4 to the ring…");
      await tab.getByRole("button", { name: "Start" }).waitFor();
      expectCode(await harness.cli(3, ["ring", "replace", "node-3", "node-4", "--yes"]), 0);
      await location.getByText("node-4").waitFor();
      await tab.getByRole("heading", { name: "Ring membership" }).waitFor();
      expect(await location.innerText()).to.not.include("node-3");
      expect(await tab.getByRole("button", { name: "Start" }).count()).to.equal(0);
    });

    it("links to the consoles of other nodes when its own has stopped", async () => {
      const tab = await openTab(browser, link());
      await tab.getByRole("heading", { name: "Ownership" }).waitFor();
      await terminateNodes([first], "SIGKILL");
      await tab.getByRole("link", { name: "node-2" }).click();
      await tab.getByText("as seen by node-2").waitFor();
      await tab.getByRole("button", { name: "Sign out" }).waitFor();
      expect(new URL(tab.url()).host).to.equal(second.admin);
    });
  });

  function link(role: Role = "editor", validSeconds = CONSOLE_TOKEN_TTL_SECONDS): string {
    const [key] = readSecretKeys(localSecretFile(harness.directory));
    const issuedMs = Date.now() - 1_000 * (CONSOLE_TOKEN_TTL_SECONDS - validSeconds);
    return `http://${first.admin}/console/#token=${createConsoleToken(key, issuedMs, role)}`;
  }

  /** Stores a value with a TTL, and enters DRAFT in its form. `send` and `read` act as the application. */
  async function startEditing(key: string, bucket: string, sort?: string, url = link()) {
    const names = [bucket, key, ...(sort === undefined ? [] : [sort])].map(encodeURIComponent).join("/");
    const target = `http://${first.client}/v1/${sort === undefined ? "kv" : "items"}/${names}`;
    const send = async (method: string, query = "", body: string | null = null): Promise<void> => {
      const headers = { "Content-Type": "application/json" };
      expect((await fetch(target + query, { method, headers, body })).ok).to.equal(true);
    };
    const read = async (): Promise<{ text: string; expires: string | undefined }[]> => {
      const response = await fetch(target, { headers: { Accept: SIBLINGS_TYPE } });
      const { siblings } = (await response.json()) as { siblings: { text: string; expires?: string }[] };
      return siblings.map(({ text, expires }) => ({ text, expires }));
    };
    await send("PUT", "?ttl_s=600&max_age_s=86400", '{"u":"old"}');
    const tab = await openTab(browser, url);
    await openKey(tab, bucket, key);
    if (sort !== undefined) await press(tab, sort);
    await tab.locator("pre", { hasText: "old" }).waitFor();
    await enterDraft(tab, DRAFT);
    return { tab, send, read };
  }
});

async function expectRefusal(tab: Page, reason: RegExp): Promise<void> {
  await press(tab, "Write");
  await tab.getByRole("alert").getByText(reason).waitFor();
  expect(await tab.getByLabel("New value").inputValue()).to.equal(DRAFT);
}

async function deleteShown(tab: Page): Promise<void> {
  await tab.getByText("Edit value").click();
  await press(tab, "Delete…");
  await press(tab, "Confirm delete");
  await tab.getByText("currently has no value.").waitFor();
}
