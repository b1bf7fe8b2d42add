import { execFile, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import type { AddressInfo } from "node:net";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "chai";
import { DynamoClient } from "../../client/client.ts";
import { setChangeRetention } from "../support/real/change-retention.ts";
import { expectCode, LocalClusterHarness } from "../support/real/local-cluster-harness.ts";
import { readBlocks } from "../support/shell-blocks.ts";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const run = promisify(execFile);

/**
 * Tests the client as users receive it: packed, installed into an empty directory and imported from there.
 */
describe("the dynamokv npm package", function () {
  this.timeout(120_000);
  const harness = new LocalClusterHarness();
  const [first] = harness.nodes(1);
  const endpoint = `http://${first!.client}`;
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-package-"));
  const shop = path.join(scratch, "shop");

  before(async () => {
    await Promise.all([harness.up("--nodes", "1").then((up) => expectCode(up, 0)), install()]);
  });
  after(async () => {
    rmSync(scratch, { recursive: true });
    await harness.remove();
  });

  /** Installs offline, so npm fails if the client depends on anything else. */
  async function install(): Promise<void> {
    mkdirSync(shop);
    writeFileSync(path.join(shop, "package.json"), `{ "type": "module" }`);
    const pack = ["pack", "--loglevel=error", "--pack-destination", scratch];
    await Promise.all([
      run("npm", [...pack, "--ignore-scripts=false", "./client"], { cwd: ROOT }),
      run(
        "npm",
        [
          ...pack,
          "--ignore-scripts",
          "./node_modules/undici",
          "./node_modules/ws",
          "./node_modules/@opentelemetry/api",
        ],
        { cwd: ROOT },
      ),
    ]);
    const packages = readdirSync(scratch).filter((name) => name.endsWith(".tgz"));
    const quiet = ["--offline", "--no-audit", "--no-fund"];
    await run("npm", ["install", ...quiet, ...packages.map((name) => `../${name}`)], { cwd: shop });
  }

  /** Runs a program in the directory where the package is installed. */
  async function runProgram(source: string): Promise<string> {
    const args = ["--input-type=module", "--eval", source];
    return (await run(process.execPath, args, { cwd: shop })).stdout.trim();
  }

  it("depends only on undici, ws and OpenTelemetry's API, and has no install scripts", () => {
    const installedPackages = readdirSync(path.join(shop, "node_modules")).filter(
      (name) => !name.startsWith("."),
    );
    expect(installedPackages).to.have.members(["dynamokv", "undici", "ws", "@opentelemetry"]);
    const lockfile = readFileSync(path.join(shop, "package-lock.json"), "utf8");
    expect(lockfile).not.to.include("hasInstallScript");
  });

  it("gives `import` and `require` the same exports", async () => {
    const program = `import * as imported from "dynamokv";
      import { createRequire } from "node:module";
      const required = createRequire(process.cwd() + "/")("dynamokv");
      console.log(Object.keys(required).filter((name) => imported[name] === required[name]).join())`;
    expect((await runProgram(program)).split(",")).to.have.members(
      Object.keys(await import("../../client/client.ts")),
    );
  });

  function compile(file: string, source: string): void {
    writeFileSync(path.join(shop, file), source);
    const compiler = path.join(ROOT, "node_modules/.bin/tsc");
    const options = ["--strict", "--module", "nodenext", "--target", "es2022", "--types", ""];
    const compiled = spawnSync(compiler, [...options, file], { cwd: shop, encoding: "utf8" });
    expect(compiled.status, compiled.stdout).to.equal(0);
  }

  it("has types with which the README's example compiles", () => {
    compile("cart.ts", readBlocks("README.md#use-it-from-code", "js")[0]!);
  });

  it("runs the feed guide's typed cache in 100 instances, which see a put and its expiry", async () => {
    compile("cache.ts", readBlocks("docs/watches-and-feeds.md#follow-a-bucket", "ts")[0]!);
    await setChangeRetention(harness, 1, ["products.lww", "1h"]);
    const program = `import { mock } from "node:test";
      import { setTimeout as sleep } from "node:timers/promises";
      import { DynamoClient } from "dynamokv";
      const client = new DynamoClient({ endpoints: ["${endpoint}"], timeoutMs: 30_000 });
      const caches = await Promise.all(Array.from({ length: 100 }, (_, i) => import("./cache.js?" + i)));
      await Promise.all(caches.map((cache) => new Promise((ready) => cache.followProducts(client, ready))));
      await client.put("products.lww", "tea", { name: "Tea" }, { ttlSeconds: 600 });
      while (!caches.every((cache) => cache.findProduct("tea")?.name === "Tea")) await sleep(50);
      client.close();
      mock.timers.enable({ apis: ["Date"], now: Date.now() + 700_000 });
      console.log(caches[0].findProduct("tea") ?? "expired")`;
    expect(await runProgram(program)).to.equal("expired");
  });

  it("works behind a proxy that uses a path prefix and requires a header", async () => {
    const proxy = http.createServer((request, response) => {
      const { method, headers, url = "" } = request;
      if (headers.authorization !== "Bearer shop" || !url.startsWith("/kv/")) {
        response.writeHead(401).end();
        return;
      }
      const forwarded = http.request(`${endpoint}/`, { method, headers, path: url.slice("/kv".length) });
      forwarded.on("response", (upstream) => {
        response.writeHead(upstream.statusCode!, upstream.headers);
        upstream.pipe(response);
      });
      request.pipe(forwarded);
    });
    await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
    const client = new DynamoClient({
      endpoints: [`http://127.0.0.1:${(proxy.address() as AddressInfo).port}/kv`],
      headers: { Authorization: "Bearer shop" },
      routing: true,
    });
    try {
      for (const key of ["..", "a/b?c", "%2e", Uint8Array.of(0xff, 0)]) {
        await client.putBlind("proxied", key, "x");
        await client.update("proxied", key, (text) => `${text}y`);
        expect((await client.get("proxied", key)).text()).to.equal("xy");
        await client.delete("proxied", key);
        expect((await client.get("proxied", key)).exists).to.equal(false);
      }
      expect((await client.ring()).members).to.have.length(1);
    } finally {
      client.close();
      proxy.closeAllConnections();
      proxy.close();
    }
  });
});
