import { closeSync, openSync, writeFileSync } from "node:fs";
import path from "node:path";
import { createInterface } from "node:readline";
import type { Readable } from "node:stream";
import { expect } from "chai";
import { ENV } from "../../common/api/deployment.ts";
import { SingleNode } from "../support/real/single-node.ts";
import { until } from "../support/until.ts";

/** A node must keep serving even if its log reader has exited or the log's disk is full. */
describe("cluster: a node that cannot write its log", () => {
  let node: SingleNode;

  beforeEach(() => (node = new SingleNode()));
  afterEach(() => node.remove());

  it("keeps serving after the reader closes the pipe, as `head -n 1` does", async () => {
    const { stdout, stderr } = await node.spawn({ stdio: ["ignore", "pipe", "pipe"] });
    stderr!.destroy();
    await new Promise((resolve) => stdout!.once("data", resolve));
    stdout!.destroy();
    await node.waitUntilServing();
    expect(await node.roundTrips("headless")).to.equal(true);
    expect(await node.metric("dynamokv_log_lines_dropped_total")).to.be.greaterThan(0);
    expect(await node.terminate()).to.equal(0);
  });

  it("keeps serving while the log's disk is full", async () => {
    // macOS has no /dev/full, but writes to a read-only descriptor fail too.
    const full = process.platform === "linux" ? openSync("/dev/full", "a") : openSync("/dev/null", "r");
    await node.spawn({ stdio: ["ignore", full, full] });
    closeSync(full);
    await node.waitUntilServing();
    expect(await node.roundTrips("full")).to.equal(true);
    expect(await node.metric("dynamokv_log_lines_dropped_total")).to.be.greaterThan(0);
  });

  it("drops lines instead of blocking or buffering when the reader stalls, and reports how many", async () => {
    // The node also logs runtime warnings, so emit 10,000 bytes of them every millisecond.
    const noisyModule = path.join(node.directory, "chatter.mjs");
    writeFileSync(noisyModule, `setInterval(() => process.emitWarning("x".repeat(10_000)), 1);`);
    const { stdout, stderr } = await node.spawn({
      stdio: ["ignore", "pipe", "pipe"],
      env: { NODE_OPTIONS: `--import=${noisyModule}` },
    });
    for (const stream of [stdout!, stderr!]) stream.pause();
    await node.waitUntilServing();
    await until(async () => (await node.metric("dynamokv_log_lines_dropped_total")) > 1_000);
    expect(await node.roundTrips("still")).to.equal(true);
    // Lines can also be dropped while the node starts and the pipe still has room. Those get a notice of their own.
    let reported = 0;
    const notice = await waitForEvent(
      stdout!,
      "log_lines_dropped",
      ({ lines }) => (reported += Number(lines)) > 1_000,
    );
    expect(notice["level"]).to.equal("warn");
  });
});

describe("cluster: a node at log level debug", () => {
  const node = new SingleNode();
  after(() => node.remove());

  it("logs each request by its ID and never by its key", async () => {
    const { stdout } = await node.spawn({
      stdio: ["ignore", "pipe", "ignore"],
      env: { [ENV.logLevel]: "debug" },
    });
    await node.waitUntilServing();
    expect(await node.roundTrips("confidential")).to.equal(true);
    const line = await waitForEvent(stdout!, "request_finished");
    expect(line["message"]).to.match(/^PUT [0-9a-f-]{36} returned 204 after \d+ ms$/);
    expect(JSON.stringify(line)).to.not.include("confidential");
  });
});

async function waitForEvent(
  stream: Readable,
  event: string,
  isLast = (_fields: Record<string, unknown>) => true,
): Promise<Record<string, unknown>> {
  for await (const line of createInterface({ input: stream })) {
    const fields = JSON.parse(line === "" ? "{}" : line) as Record<string, unknown>;
    if (fields["event"] === event && isLast(fields)) return fields;
  }
  throw new Error(`the log ended without ${event}`);
}
