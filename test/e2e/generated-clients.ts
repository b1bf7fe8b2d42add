import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import http from "node:http";
import type { AddressInfo } from "node:net";
import os from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import { expect } from "chai";
import { expectCode, LocalClusterHarness } from "../integration/local-cluster-harness.ts";
import { readBlocks } from "../shell-blocks.ts";
import { until } from "../unit/until.ts";

const HOUR_MS = 3_600_000;
const PAGES = [
  { page: "docs/how-to/go.md", language: "go", file: "main.go" },
  { page: "docs/how-to/java.md", language: "java", file: "Main.java" },
];

/**
 * Runs the how-tos that generate a client. They download their generators, so `make test-e2e` runs this file
 * outside the private network of the others.
 */
describe("the how-tos for generated clients, when their clock is an hour behind and the first response to every write is lost", function () {
  this.timeout(900_000);
  const harness = new LocalClusterHarness();
  const nodes = harness.nodes(3);
  const scratch = mkdtempSync(path.join(os.tmpdir(), "dynamokv-generated-"));
  let requests = 0;
  let lostResponses = 0;
  let resets = 0;

  /** Sends each request to the next node, as a Service might. */
  const proxy = http.createServer((request, response) => {
    const { method, url, headers } = request;
    const isLost = method !== "GET" && (headers["x-dynamo-attempt"] ?? "1") === "1";
    const target = `http://${nodes[requests++ % nodes.length]!.client}${url}`;
    shiftTime(headers, "x-dynamo-first-sent-ms", -HOUR_MS);
    const forwarded = http.request(target, { method, headers }, (answer) => {
      // The clock falls behind only after the program has asked for the time, so its first write is refused.
      if (url !== "/v1/time") shiftTime(answer.headers, "x-dynamo-time-ms", HOUR_MS);
      if (!isLost || answer.statusCode === 409)
        return void answer.pipe(response.writeHead(answer.statusCode!, answer.headers));
      answer.resume();
      if (++lostResponses % 2 === 0) response.destroy();
      else response.writeHead(502).end();
    });
    request.pipe(forwarded);
  });
  proxy.on("connection", (socket) => socket.once("error", () => (resets += 1)));

  before(async () => {
    expectCode(await harness.up("--nodes", "3"), 0);
    await once(proxy.listen(0, "127.0.0.1"), "listening");
  });
  after(async () => {
    proxy.close();
    rmSync(scratch, { recursive: true });
    await harness.remove();
  });

  for (const { page, language, file } of PAGES)
    it(page, async () => {
      const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
      const blocks = (kind: string): string[] =>
        readBlocks(page, kind).map((block) => block.replaceAll("127.0.0.1:8081", address));
      const shell = async (commands: string, cwd: string): Promise<string> =>
        (await promisify(execFile)("bash", ["-euc", commands], { cwd })).stdout;
      const [generate, run] = blocks("sh") as [string, string];
      const directory = mkdtempSync(path.join(scratch, language));
      await shell(generate.replace("make up", ""), directory);
      writeFileSync(path.join(directory, "myapp", file), blocks(language).join("\n"));
      lostResponses = resets = 0;
      expect(await shell(run, path.join(directory, "myapp"))).to.equal(blocks("text")[0]);
      expect(lostResponses).to.be.greaterThan(0);
      await until("the program's connection ends with a reset", () => resets > 0);
    });
});

function shiftTime(headers: http.IncomingHttpHeaders, name: string, byMs: number): void {
  if (name in headers) headers[name] = String(Number(headers[name]) + byMs);
}
