import { closeSync, openSync, readFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import { SingleNode } from "../support/real/single-node.ts";

/** NODE_OPTIONS does not accept these flags. */
const TRACE = `process.getBuiltinModule("node:v8").setFlagsFromString("--trace-opt --trace-deopt --trace-deopt-verbose")`;
const OPTIMIZED = /completed compiling/g;
const DISCARDED = /reason: .*weak objects/g;
/** V8's memory reducer looks every 8 s whether a process has become idle. */
const PAUSE_MS = 35_000;

describe("a warm node", () => {
  let node: SingleNode;
  beforeEach(() => void (node = new SingleNode()));
  afterEach(() => node.remove());

  it("keeps its optimized code while the load pauses", async () => {
    // V8 does not repeat a write that a full pipe refuses.
    const traceFile = path.join(node.directory, "trace");
    const stdout = openSync(traceFile, "a");
    const count = (pattern: RegExp): number => readFileSync(traceFile, "latin1").match(pattern)?.length ?? 0;
    await node.spawn({
      stdio: ["ignore", stdout, "ignore"],
      env: { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(TRACE)}` },
    });
    closeSync(stdout);
    await node.waitUntilServing();
    for (let round = 0; round < 60 || count(OPTIMIZED) < 100; round++)
      await Promise.all(Array.from({ length: 32 }, (_, i) => node.roundTrips(`${round}-${i}`)));

    const before = count(DISCARDED);
    await sleep(PAUSE_MS);
    expect(node.isRunning).to.equal(true);
    expect(count(DISCARDED) - before, "discarded functions").to.equal(0);
  });
});
