import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import os from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { type Browser, chromium, type Page } from "playwright-core";
import { DynamoClient } from "../../client/client.ts";
import {
  CONTEXT_HEADER,
  MAX_CONTEXT_HEADER_LENGTH,
  MAX_KEY_BYTES,
  MAX_WAIT_MS,
} from "../../common/api/http.ts";
import { MAX_HEADERS } from "../../node/http/limits.ts";
import { runNft } from "../support/real/packet-filter.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { readBlocks } from "../support/shell-blocks.ts";
import { request as rawRequest, sendRequest } from "../support/api/raw-http.ts";
import { until } from "../support/until.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const run = promisify(execFile);

/** Runs the examples that users copy, exactly as they are in the repository. */
describe("examples on a three-node cluster", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const endpoints = nodes.map(({ client }) => `http://${client}`).join();
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-examples-"));

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
  });
  after(async () => {
    rmSync(scratch, { recursive: true });
    await harness.remove();
  });

  describe("the shop", () => {
    const example = (name: string): string => path.join(ROOT, "examples/shop", name);
    const env = {
      ...process.env,
      DYNAMOKV_LOCAL_DIR: harness.directory,
      DYNAMOKV_ENDPOINTS: endpoints,
      PYTHONPATH: path.join(ROOT, "client/python"),
    };
    let shop: ChildProcess;
    let url: string;
    let browser: Browser;

    before(async () => {
      shop = spawn("make", ["--old-file=up", "shop", "PORT=0"], {
        cwd: ROOT,
        env,
        stdio: ["ignore", "pipe", "inherit"],
      });
      for await (const line of createInterface(shop.stdout!)) {
        url = /http:\S+/.exec(line)?.[0] ?? "";
        if (url !== "") break;
      }
      browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--no-sandbox"] });
    });
    after(async () => {
      shop.kill();
      await browser?.close();
    });

    async function logIn(user: string): Promise<Page> {
      const page = await browser.newPage({ baseURL: url, viewport: { width: 1_360, height: 750 } });
      page.setDefaultTimeout(60_000);
      await page.goto("/");
      await page.getByLabel("Name").fill(user);
      await page.getByRole("button", { name: "Log in" }).click();
      await page.getByText(`${user}'s cart`).waitFor();
      return page;
    }

    async function readCart(page: Page): Promise<{ items: object }> {
      return (await (await page.request.get("/api/cart")).json()) as { items: object };
    }

    // `SHOP_PICTURE=docs/pictures/shop.png` saves the tutorial's screenshot.
    it("keeps the session and the cart while its page stops and starts a node", async () => {
      const page = await logIn("ada");
      const press = (name: string): Promise<void> => page.getByRole("button", { name }).click();
      await press("Add Bread");
      await page.getByText("Bread × 1").waitFor();
      await press("Stop node-2");
      await page.getByText("Down", { exact: true }).waitFor();
      await press("Add Apples");
      await page.getByText("Apples × 1").waitFor();
      await press("Add from two devices at once");
      await page.getByText("Total $17.20").waitFor();
      await page
        .getByText(/to hand off/)
        .first()
        .waitFor();
      const picture = process.env["SHOP_PICTURE"];
      if (picture !== undefined) await page.screenshot({ path: picture });
      await press("Start node-2");
      await page.getByRole("button", { name: "Stop node-2", disabled: false }).waitFor();
      await press("Remove Bread");
      await page.getByText("Total $14.00").waitFor();
      await press("Check out");
      await page.getByText("Your cart is empty.").waitFor();
      await press("Log out");
      await page.getByRole("button", { name: "Log in" }).waitFor();
      await page.close();
    });

    it("removes one product when Remove is clicked twice", async () => {
      const page = await logIn("edsger");
      for (const product of ["apples", "bread", "milk"]) await page.request.post(`/api/cart/${product}`);
      await page.getByText("Milk × 1").waitFor();
      const { x, y } = (await page.getByRole("button", { name: "Remove Apples" }).boundingBox())!;
      await page.mouse.click(x + 5, y + 5);
      await page.getByText("Apples × 1").waitFor({ state: "detached" });
      await page.mouse.click(x + 5, y + 5);
      await page.getByRole("button", { name: "Add Tea" }).click();
      await page.getByText("Tea × 1").waitFor();
      expect((await readCart(page)).items).to.deep.equal({ bread: 1, milk: 1, tea: 1 });
      await page.close();
    });

    it("accepts names in any script, and finds the same cart however an accent is encoded", async () => {
      await (await logIn("李 O'Neil")).close();
      const page = await logIn("José");
      await page.request.post("/api/cart/tea");
      await page.request.post("/api/login", { data: { user: " Jose\u0301 " }, failOnStatusCode: true });
      expect(await readCart(page)).to.deep.equal({ user: "José", items: { tea: 1 } });
      await page.close();
    });

    it("checks out only what the buyer has seen", async () => {
      const page = await logIn("grace");
      await page.request.post("/api/cart/milk");
      const { items } = await readCart(page);
      for (const product of ["milk", "tea"]) await page.request.post(`/api/cart/${product}`);
      await page.request.post("/api/checkout", { data: { items }, failOnStatusCode: true });
      expect((await readCart(page)).items).to.deep.equal({ milk: 1, tea: 1 });
      await page.close();
    });

    it("counts every product once when Node.js, Python and Go write concurrently and a node is killed", async () => {
      const go = path.join(scratch, "cart-in-go");
      await run("go", ["build", "-C", example("."), "-o", go, "cart.go"]);
      const page = await logIn("party");
      const writers = {
        apples: () => page.request.post("/api/cart/apples", { failOnStatusCode: true }),
        bread: () => run("python3", ["-B", example("cart.py"), "party", "bread"], { env }),
        cheese: () => run(go, ["party", "cheese"], { env }),
      };
      const rounds = [1, 2, 3, 4, 5, 6];
      await Promise.all(
        Object.entries(writers).map(async ([product, add]) => {
          for (const round of rounds) {
            if (product === "apples" && round === 3)
              process.kill(Number(readFileSync(nodes[1]!.pidFile, "utf8")), "SIGKILL");
            await add();
          }
        }),
      );
      expect((await readCart(page)).items).to.deep.equal({ apples: 6, bread: 6, cheese: 6 });
      await page.close();
      expectCode(await harness.up(), 0);
    });

    it("rejects requests from other sites, and names of unknown nodes", async () => {
      const stop = async (node: string, headers: Record<string, string>): Promise<number | undefined> => {
        const request = http.request(`${url}/demo/nodes/${node}/stop`, { method: "POST", headers }).end();
        const [response] = (await once(request, "response")) as [http.IncomingMessage];
        return response.resume().statusCode;
      };
      for (const origin of ["https://evil.example", "http://127.0.0.1:1", "null"])
        expect(await stop("node-1", { origin }), origin).to.equal(403);
      expect(await stop("node-1", { host: "evil.example", origin: "http://evil.example" })).to.equal(403);
      expect(await stop("--help", {})).to.equal(404);
    });
  });

  describe("the proxy configurations", () => {
    const proxies = {
      nginx: { endpoint: "http://127.0.0.1:8080/kv", args: ["-g", "daemon off;", "-c"] },
      haproxy: { endpoint: "http://127.0.0.1:8090", args: ["-db", "-f"] },
    };
    const processes: ChildProcess[] = [];

    before(async () => {
      for (const [name, { endpoint, args }] of Object.entries(proxies)) {
        const settings = nodes.reduce(
          (text, { index, client, admin }) =>
            text
              .replaceAll(`127.0.0.1:808${index}`, client)
              .replaceAll(`port 908${index}`, `port ${admin.split(":")[1]}`),
          readBlocks("docs/security.md#run-behind-a-proxy", name)[0]!,
        );
        const file = path.join(scratch, `${name}.conf`);
        writeFileSync(file, settings);
        processes.push(spawn(name, [...args, file], { stdio: ["ignore", "ignore", "inherit"] }));
        await run("curl", [
          "-sSf",
          "--retry",
          "30",
          "--retry-all-errors",
          "--retry-delay",
          "1",
          `${endpoint}/v1/time`,
        ]);
      }
    });
    after(() => {
      for (const proxy of processes) proxy.kill();
    });

    // Both at once, because this takes a minute.
    it("serve hundreds of the longest watches, and other requests meanwhile and afterwards", async () => {
      const statusOf = async (url: string, headers = {}): Promise<number> => {
        const response = await fetch(url, { headers });
        await response.arrayBuffer();
        return response.status;
      };
      const check = async ({ endpoint }: { endpoint: string }): Promise<void> => {
        const url = `${endpoint}/v1/kv/watched/missing?timeout_ms=30000`;
        const watch = (): Promise<number> =>
          statusOf(`${url}&wait_ms=${MAX_WAIT_MS}`, { "If-None-Match": 'W/"none"' });
        const watches = Promise.all(Array.from({ length: 300 }, watch));
        const gets = new Set<number>();
        do gets.add(await statusOf(url));
        while ((await Promise.race([watches, sleep(1_000)])) === undefined);
        gets.add(await statusOf(url));
        expect([...new Set(await watches)], endpoint).to.deep.equal([304]);
        expect([...gets], endpoint).to.deep.equal([404]);
      };
      await Promise.all(Object.values(proxies).map(check));
    });

    const signalNode3 = (signal: NodeJS.Signals): void =>
      void process.kill(Number(readFileSync(nodes[2]!.pidFile, "utf8")), signal);
    const direct = (name: string): string => `http://${nodes[0]!.client}/v1/kv/${name}`;
    const put = (
      url: string,
      body: string,
      signal: AbortSignal | null = null,
    ): Promise<number | "given up"> =>
      fetch(url, { method: "PUT", body, signal }).then(
        ({ status }) => status,
        () => "given up",
      );

    /** Sends puts through the proxy during a fault of node 3. Those that are stuck there must not replace later ones. */
    async function expectNoLateWrite(
      endpoint: string,
      fault: { start(): unknown; end(giveUp: () => Promise<void>): Promise<unknown> },
    ): Promise<void> {
      const names = Array.from({ length: 12 }, () => `late/${randomUUID()}`);
      const putAll = (body: string, signal?: AbortSignal) =>
        Promise.all(names.map((name) => put(`${endpoint}/v1/kv/${name}`, body, signal)));
      // This opens the connections. A proxy avoids a node for a few seconds after a fault.
      await sleep(3_000);
      await putAll("first");
      const controller = new AbortController();
      await fault.start();
      const statuses = putAll("stuck", controller.signal);
      await sleep(3_000);
      await Promise.all(names.map((name) => until(async () => (await put(direct(name), "later")) === 204)));
      await fault.end(async () => {
        controller.abort();
        await sleep(500);
      });
      const results = await statuses;
      await until(
        "the send queues to node 3 are empty",
        async () => !/^\S+ +\d+ +[1-9]/m.test((await run("ss", ["-Htn", "dst", nodes[2]!.client])).stdout),
      );
      await sleep(1_000);
      for (const name of names) expect(await (await fetch(direct(name))).text()).to.equal("later");
      expect(
        results.filter((status) => status !== 204),
        "puts that were stuck",
      ).to.not.deep.equal([]);
    }

    it("haproxy delivers no late write after packets to a node were lost", () =>
      expectNoLateWrite(proxies.haproxy.endpoint, {
        start: () =>
          runNft(`add table ip loss
            add chain ip loss arriving { type filter hook input priority 0; }
            add rule ip loss arriving tcp dport ${nodes[2]!.client.split(":")[1]} tcp flags & syn == 0 drop\n`),
        end: (giveUp) => giveUp().then(() => runNft("delete table ip loss\n")),
      }));

    for (const [name, { endpoint }] of Object.entries(proxies)) {
      it(`${name} delivers no late write when a paused node resumes`, () =>
        expectNoLateWrite(endpoint, {
          start: () => signalNode3("SIGSTOP"),
          end: (giveUp) => giveUp().then(() => signalNode3("SIGCONT")),
        }));

      it(`${name} delivers no late write when a paused node is killed, but avoids that node`, () =>
        expectNoLateWrite(endpoint, {
          start: () => signalNode3("SIGSTOP"),
          async end() {
            signalNode3("SIGKILL");
            await sleep(2_500);
            const statuses = new Set();
            for (let i = 0; i < 6; i++) statuses.add(await put(`${endpoint}/v1/kv/${name}/down`, `put ${i}`));
            expectCode(await harness.local("start", "node-3"), 0);
            expect([...statuses]).to.deep.equal([204]);
          },
        }));

      it(`${name} forwards requests up to the limits of a node, and refuses larger ones as a node does`, async () => {
        const MIB = 1024 * 1024;
        const send = async (method: string, target: string, init: RequestInit = {}) => {
          const response = await fetch(`${endpoint}/v1/${target}?timeout_ms=30000`, { method, ...init });
          return { status: response.status, text: await response.text() };
        };
        const longest = `items/${name}/${"%FF".repeat(MAX_KEY_BYTES)}/${"%FE".repeat(MAX_KEY_BYTES)}`;
        expect((await send("PUT", longest, { body: "v".repeat(MIB) })).status).to.equal(204);
        expect((await send("GET", longest)).text).to.have.length(MIB);

        const body = JSON.stringify({ operations: [{ op: "get", bucket: name, key: "k" }] }).padEnd(8 * MIB);
        expect((await send("POST", "batch", { body })).status).to.equal(200);

        const headers = Object.fromEntries(Array.from({ length: 240 }, (_, i) => [`x-${i}`, "v"]));
        headers[CONTEXT_HEADER] = "A".repeat(MAX_CONTEXT_HEADER_LENGTH);
        expect((await send("DELETE", `kv/${name}/k`, { headers })).text).to.include('"invalid_context"');

        // With Host and the request ID, these are exactly as many as a node allows.
        const { port, pathname } = new URL(`${endpoint}/v1/time`);
        const lines = Array.from({ length: MAX_HEADERS - 2 }, (_, i) => `x-${i}: v`);
        const most = rawRequest("GET", pathname, ["X-Dynamo-Request-Id: a", ...lines]);
        expect((await sendRequest({ host: "127.0.0.1", port: Number(port) }, most)).status).to.equal(200);

        for (const bytes of [MIB + 1, 7 * MIB, 16 * MIB]) {
          const { status, text } = await send("PUT", `kv/${name}/k`, { body: Buffer.alloc(bytes) });
          expect([status, /"code":"(\w+)"/.exec(text)?.[1]], text).to.deep.equal([413, "value_too_large"]);
        }
      });

      it(`${name} forwards all requests, including while a node is down`, async () => {
        const client = new DynamoClient({ endpoints: [endpoint], timeoutMs: 30_000, retries: 20 });
        try {
          for (const key of ["..", "../../../../x", "a//b+c", "a/b?c", "%2e", "ü"]) {
            await client.putBlind(name, key, "x");
            await client.update(name, key, (text) => `${text}y`);
            expect((await client.get(name, key)).text(), key).to.equal("xy");
          }
          for (const count of [1, 2]) {
            await client.update(name, "atomic", (text = "") => `${text}x`);
            expect((await client.get(name, "atomic", { consistent: true })).text()).to.have.length(count);
          }
          const { port, pathname } = new URL(`${endpoint}/v1/ring`);
          const rebound = rawRequest("GET", pathname).replace("localhost", "rebound.example");
          expect((await sendRequest({ host: "127.0.0.1", port: Number(port) }, rebound)).status).to.equal(
            421,
          );
          expectCode(await harness.local("stop", "node-3"), 0);
          for (let i = 0; i < 20; i++) await client.putBlind(name, `outage-${i}`, "x");
          for (let i = 0; i < 20; i++)
            expect((await client.get(name, `outage-${i}`)).siblings, String(i)).to.have.length(1);
        } finally {
          client.close();
          expectCode(await harness.local("start", "node-3"), 0);
        }
      });
    }
  });
});
