import { closeSync, openSync, writeFileSync } from "node:fs";
import path from "node:path";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { LoneNode } from "./lone-node.ts";

/** A node must keep serving even if its log reader has exited or the log's disk is full. */
describe("cluster: a node whose log goes nowhere", () => {
  let node: LoneNode;

  beforeEach(() => (node = new LoneNode()));
  afterEach(() => node.remove());

  it("serves on after its reader has seen enough, as `head -n 1` has", async () => {
    const { stdout, stderr } = await node.spawn({ stdio: ["ignore", "pipe", "pipe"] });
    stderr!.destroy();
    await new Promise((resolve) => stdout!.once("data", resolve));
    stdout!.destroy();
    await node.serves();
    expect(await node.holds("headless")).to.equal(true);
    expect(await node.metric("dynamokv_log_lines_dropped_total")).to.be.greaterThan(0);
    expect(await node.end()).to.equal(0);
  });

  it("serves on while the disk of its log is full", async () => {
    // macOS has no /dev/full, but writes to a read-only descriptor fail too.
    const full = process.platform === "linux" ? openSync("/dev/full", "a") : openSync("/dev/null", "r");
    await node.spawn({ stdio: ["ignore", full, full] });
    closeSync(full);
    await node.serves();
    expect(await node.holds("full")).to.equal(true);
    expect(await node.metric("dynamokv_log_lines_dropped_total")).to.be.greaterThan(0);
  });

  it("neither waits for a reader that stands still nor grows, and says how much it dropped", async () => {
    // The node also logs runtime warnings, so emit 10,000 bytes of them every millisecond.
    const chatter = path.join(node.directory, "chatter.mjs");
    writeFileSync(chatter, `setInterval(() => process.emitWarning("x".repeat(10_000)), 1);`);
    const { stdout, stderr } = await node.spawn({
      stdio: ["ignore", "pipe", "pipe"],
      env: { NODE_OPTIONS: `--import=${chatter}` },
    });
    for (const stream of [stdout!, stderr!]) stream.pause();
    await node.serves();
    await until(async () => (await node.metric("dynamokv_log_lines_dropped_total")) > 1_000);
    expect(await node.holds("still")).to.equal(true);
    const notice = await lineWith(stdout!, "log_lines_dropped");
    expect(notice["lines"]).to.be.greaterThan(1_000);
    expect(notice["level"]).to.equal("warn");
  });
});

describe("cluster: a node that logs at the level debug", () => {
  const node = new LoneNode();
  after(() => node.remove());

  it("names each request by its id, and never by its key", async () => {
    const { stdout } = await node.spawn({
      stdio: ["ignore", "pipe", "ignore"],
      env: { [ENV.logLevel]: "debug" },
    });
    await node.serves();
    expect(await node.holds("confidential")).to.equal(true);
    const line = await lineWith(stdout!, "request_finished");
    expect(line["message"]).to.match(/^PUT [0-9a-f-]{36} got 204 after \d+ ms$/);
    expect(JSON.stringify(line)).to.not.include("confidential");
  });
});

async function until(isSo: () => Promise<boolean>): Promise<void> {
  while (!(await isSo())) await new Promise((resolve) => setTimeout(resolve, 100));
}

async function lineWith(stream: Readable, event: string): Promise<Record<string, unknown>> {
  for await (const line of createInterface({ input: stream })) {
    const fields = JSON.parse(line === "" ? "{}" : line) as Record<string, unknown>;
    if (fields["event"] === event) return fields;
  }
  throw new Error(`the log ended without ${event}`);
}
