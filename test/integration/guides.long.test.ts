import { execFile } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import http from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { runInThisContext } from "node:vm";
import { gzipSync } from "node:zlib";
import { expect } from "chai";
import { DynamoClient, type Entry } from "../../client/client.ts";
import { readBlocks } from "../support/shell-blocks.ts";
import { until } from "../support/until.ts";
import { expectCode } from "../support/real/local-cluster-harness.ts";
import { useSharedCluster } from "./shared-cluster.ts";

const CARTS = "docs/tutorial.md#keep-carts-in-your-application";
const INBOX = "docs/recipes.md#keep-an-inbox-in-order";
const RATE_LIMITS = "docs/recipes.md#limit-the-rate-of-requests";
const FLAGS = "docs/watches-and-feeds.md#watch-a-key";

const example = (name: string): string => fileURLToPath(new URL(`../../examples/${name}`, import.meta.url));

/** Runs the guide's block of JavaScript that contains `text`, with these variables, and then evaluates `result`. */
function runBlock<T = void>(guide: string, text: string, variables: object, result = ""): Promise<T> {
  const block = readBlocks(guide, "js").find((each) => each.includes(text))!;
  const source = `async ({ ${Object.keys(variables).join()} }) => { ${block}\nreturn ${result}; }`;
  return (runInThisContext(source) as (variables: object) => Promise<T>)(variables);
}

function runScript(name: string, args: readonly string[], input: string | Buffer = "") {
  return new Promise<{ code: number | null; out: string; err: string }>((resolve) => {
    const child = execFile(process.execPath, [example(name), ...args], (_, out, err) =>
      resolve({ code: child.exitCode, out, err }),
    );
    child.stdin!.end(input);
  });
}

describe("cluster: the code of the guides", () => {
  const harness = useSharedCluster();
  const endpoints = harness.nodes(4).map((node) => `http://${node.client}`);
  const client = new DynamoClient({ endpoints, timeoutMs: 30_000 });
  after(() => client.close());

  async function importInto(bucket: string, lines: string): Promise<void> {
    const file = path.join(harness.directory, `${bucket}.jsonl`);
    writeFileSync(file, lines);
    expectCode(await harness.cli(4, ["import", file, "--into", bucket]), 0);
  }

  async function readItems(bucket: string, key: string): Promise<Entry[]> {
    const entries: Entry[] = [];
    for await (const entry of client.items(bucket, key).range()) entries.push(entry);
    return entries;
  }

  describe("a checkout", () => {
    const products = (length: number) =>
      Object.fromEntries(Array.from({ length }, (_, i) => [`product-${i}`, 2]));

    it("empties a full cart, except for what is added during the payment", async () => {
      const cart = client.document("guide-carts.doc", "full");
      await cart.put({ items: products(1_999) });
      await runBlock(CARTS, "charge(", { cart, charge: () => cart.increment(["items", "tea"]) });
      expect(await cart.get()).to.deep.equal({ items: { tea: 1 } });
    });

    it("charges nothing if it could not take a quantity", async () => {
      const cart = client.document("guide-carts.doc", "typed");
      for (const milk of [1.5, "2"]) {
        await cart.put({ items: { milk } });
        const checkout = runBlock(CARTS, "charge(", { cart, charge: () => expect.fail("charged") });
        expect(await checkout.catch(String)).to.include("whole number");
      }
    });

    it("of the example shop takes more products than one update can", async () => {
      const { Carts } = (await import(example("shop/cart.js"))) as {
        Carts: new (client: DynamoClient) => {
          read(user: string): Promise<object>;
          checkOut(user: string, items: object): Promise<void>;
        };
      };
      const carts = new Carts(client);
      await client.put("shop-carts.doc", "full", { ...products(201), overdrawn: -1 });
      await carts.checkOut("full", await carts.read("full"));
      expect(await carts.read("full")).to.deep.equal({});
    });
  });

  it("lists and ends more sessions of a user than fit into a page", async () => {
    const { UserSessions } = (await import(example("user-sessions.mjs"))) as {
      UserSessions: new (
        client: DynamoClient,
      ) => Record<"list" | "logOutEverywhere", (user: string) => Promise<unknown>>;
    };
    const lines = Array.from({ length: 1_001 }, (_, i) =>
      JSON.stringify({ key: "busy", sort: String(i), value: { session: "{}" } }),
    );
    await importInto("sessions.doc", lines.join("\n"));
    const store = new UserSessions(client);
    expect(await store.list("busy")).to.have.length(1_001);
    await store.logOutEverywhere("busy");
    expect(await store.list("busy")).to.deep.equal([]);
  });

  it("shows an inbox whose newest messages do not fit into a page, or says that it is cut off", async () => {
    const inbox = client.items("guide-mail", "ada");
    for (const sort of "abcdef") await inbox.put(sort, "x".repeat(600_000));
    const shown: unknown[] = [];
    const console = { log: (sort: string) => shown.push(sort) };
    await runBlock(INBOX, ".range(", { client: { items: () => inbox }, console });
    const controller = new AbortController();
    const render = (_: unknown, isTruncated: boolean): void => {
      shown.push(isTruncated);
      controller.abort();
    };
    await runBlock(INBOX, ".watchRange(", { inbox, render, signal: controller.signal });
    expect(shown).to.deep.equal(["f", "e", "d", "c", "b", "a", true]);
  });

  it("refuses a user's flood without queueing it", async () => {
    type IsAllowed = (user: string) => Promise<boolean>;
    const isAllowed = await runBlock<IsAllowed>(RATE_LIMITS, "isAllowed", { client }, "isAllowed");
    const answers = await Promise.all(Array.from({ length: 4_000 }, () => isAllowed("flooder")));
    expect(answers.filter(Boolean)).to.have.length(100);
    const counter = client.document("limits.doc", "flooder");
    expect(await counter.get()).to.equal(100);
    await counter.delete();
    expect(await isAllowed("flooder")).to.equal(true);
  });

  it("keeps the last flags after a typing error, and follows its correction", async () => {
    let warnings = 0;
    const console = { warn: () => (warnings += 1) };
    type Flags = [follow: (signal: AbortSignal) => Promise<void>, isOn: () => unknown];
    const result = "[followFlags, () => flags.newCheckout]";
    const [follow, isOn] = await runBlock<Flags>(FLAGS, "watch(", { client, console }, result);
    await client.put("config.lww", "flags", { newCheckout: true });
    const controller = new AbortController();
    const following = follow(controller.signal);
    await until("the flag is on", () => isOn() === true);
    for (const contentType of ["text/plain", "application/json"]) {
      const before = warnings;
      await client.put("config.lww", "flags", Buffer.from("{newCheckout:false}"), { contentType });
      await until("the error is reported", () => warnings > before);
      expect(isOn()).to.equal(true);
    }
    await client.put("config.lww", "flags", { newCheckout: false });
    await until("the flag is off", () => isOn() === false);
    controller.abort();
    await following;
  });

  describe("the conversion of a DynamoDB export", () => {
    const convert = (...lines: object[]) =>
      runScript(
        "from-dynamodb.mjs",
        ["--key", "k", "--sort", "s", "--ttl", "t"],
        lines.map((line) => JSON.stringify(line)).join("\n"),
      );
    const item = (sort: string, fields = {}) => ({ Item: { k: { B: "/wA=" }, s: { N: sort }, ...fields } });

    it("keeps every type, the digits and order of numbers, and the items that DynamoDB would keep", async () => {
      const list = [{ S: "a\u2028" }, { NULL: true }, { BOOL: false }, { BS: ["AA=="] }, { SS: ["b"] }];
      const { out } = await convert(
        item("10", { v: { M: { ids: { NS: ["1234567890123456789"] }, list: { L: list } } } }),
        item("2", { t: { N: "4102444800" } }),
        item("9.5", { t: { N: "0" } }),
        item("9", { t: { N: String(Date.now()) } }),
        item("3", { t: { N: String(Math.floor(Date.now() / 1_000) - 3_600) } }),
      );
      for (const bucket of ["dynamodb", "dynamodb.lww", "dynamodb.doc"]) {
        await importInto(bucket, out);
        const entries = await readItems(bucket, "ff00");
        expect(entries.map(({ sort }) => Number(sort))).to.deep.equal([2, 9, 9.5, 10]);
        expect(entries.flatMap(({ current }) => current!.expires ?? [])).to.deep.equal([
          new Date("2100-01-01"),
        ]);
        expect(entries[3]!.text()).to.equal(
          '{"k":"/wA=","s":10,"v":{"ids":[1234567890123456789],"list":["a\u2028",null,false,["AA=="],["b"]]}}',
        );
      }
    });

    it("skips byte order marks, and stops at a line that is not UTF-8", async () => {
      const line = JSON.stringify({ Item: { k: { S: "é" } } });
      const run = (input: string | Buffer) => runScript("from-dynamodb.mjs", ["--key", "k"], input);
      expect((await run(`\uFEFF${line}\r\n`.repeat(2))).out).to.equal(
        '{"key":"é","value":{"k":"é"}}\n'.repeat(2),
      );
      for (const input of [
        Buffer.from(line, "latin1"),
        Buffer.from(`\uFEFF${line}`, "utf16le"),
        gzipSync(line),
      ]) {
        const { code, out, err } = await run(input);
        expect(`${code} ${out}${err}`).to.match(/^1 line 1: not UTF-8/);
      }
    });

    it("fails if no item has the TTL attribute", async () => {
      expect(await convert(item("1", { T: { N: "4102444800" } }))).to.include({ code: 1 });
    });

    it("stops at a line that it cannot convert", async () => {
      for (const line of [item("-1"), { Item: { s: { N: "1" } } }, { Keys: {}, NewImage: {} }]) {
        const { code, err } = await convert(item("1", { t: { N: "0" } }), line);
        expect(`${code} ${err}`).to.match(/^1 line 2: /);
      }
    });
  });

  it("converts Riak's values and siblings, omits its tombstones, and names what it cannot read", async () => {
    const modified = "Wed, 10 Mar 2021 18:01:06 GMT";
    const part = (header: string, body: string, time = modified): string =>
      `\r\n--B0\r\nContent-Type: image/png\r\nLast-Modified: ${time}\r\n${header}\r\n\r\n${body}`;
    const parts = [
      part("Etag: 1", "\xff\r\n\r\n"),
      part("X-Riak-Deleted: true", "", "Tue, 09 Mar 2021 18:01:06 GMT"),
      part("Content-Encoding: gzip", gzipSync("two").toString("latin1")),
    ];
    const objects: Record<string, [status: number, type: string, body: string]> = {
      "a/b ü": [200, "application/json", "[1]"],
      conflict: [300, "multipart/mixed; boundary=B0", `${parts.join("")}\r\n--B0--\r\n`],
      deleted: [404, "text/plain", "not found"],
      undecided: [
        300,
        "multipart/mixed; boundary=B0",
        `${parts[0]}${part("X-Riak-Deleted: true", "")}\r\n--B0--\r\n`,
      ],
      counter: [200, "application/riak_counter", "E"],
      late: [503, "text/plain", "request timed out"],
    };
    const riak = http.createServer(({ url }, response) => {
      const key = decodeURIComponent(/keys\/(.*)\?/.exec(url!)?.[1] ?? "");
      if (key === "") return void response.end(JSON.stringify({ keys: Object.keys(objects) }));
      const [status, type, body] = objects[key]!;
      response.writeHead(status, { "Content-Type": type, "Last-Modified": modified }).end(body, "latin1");
    });
    await once(riak.listen(0, "127.0.0.1"), "listening");
    const { port } = riak.address() as AddressInfo;
    const { code, out, err } = await runScript("from-riak.mjs", [`http://127.0.0.1:${port}/buckets/b`]);
    riak.close();
    expect(code).to.equal(1);
    expect(err).to.match(
      /^undecided was not .*\ncounter was not .*\nlate was not .*\n2 keys converted, 1 deleted/m,
    );
    expectCode(await harness.cli(4, ["bucket", "set", "riak", "--ttl", "1h"]), 0);
    for (const endpoint of endpoints)
      await until(async () => {
        const put = await fetch(`${endpoint}/v1/kv/riak/probe`, { method: "PUT", body: "1" });
        return put.headers.has("X-Dynamo-Expires");
      });
    await importInto("riak", out);
    expect((await client.get("riak", "a/b ü")).value).to.deep.equal([1]);
    const { siblings } = await client.get("riak", "conflict");
    expect(siblings.map(({ bytes }) => Buffer.from(bytes).toString("latin1"))).to.have.members([
      "\xff\r\n\r\n",
      "two",
    ]);
    for (const sibling of siblings) {
      expect(sibling.modified).to.deep.equal(new Date(modified));
      expect(Number(sibling.expires) - Date.now()).to.be.closeTo(3_600_000, 300_000);
    }
  });
});
