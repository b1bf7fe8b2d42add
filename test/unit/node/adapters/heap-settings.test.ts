import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { expect } from "chai";
import { LEAN_ENVIRONMENT } from "../../../../common/api/deployment.ts";
import { HEAP_FLAGS } from "../../../../node/adapters/heap-settings.ts";

const SETTINGS = new URL("../../../../node/adapters/heap-settings.ts", import.meta.url);

describe("the settings of a node's heap", () => {
  it("are flags that this Node.js knows", () => {
    const { status, stderr } = spawnSync(process.execPath, [...HEAP_FLAGS, "--eval", "0"]);
    expect(status, stderr.toString()).to.equal(0);
  });

  it("keep less garbage than V8 would, except while requests wait in line", function () {
    const script = `
      const { tuneHeap, tuneHeapFor } = await import(process.argv[2]);
      import { getHeapStatistics } from "node:v8";
      tuneHeap();
      for (const hasLine of JSON.parse(process.argv[1])) tuneHeapFor({ hasLine });
      const kept = new Array(40_000).fill([]);
      let peak = 0;
      for (let i = 0; i < 6 * kept.length; i++) {
        kept[i % kept.length] = new Array(128).fill(i);
        if (i % 1_000 === 0) peak = Math.max(peak, getHeapStatistics().used_heap_size);
      }
      console.log(peak);`;
    const peakAfter = (...lines: boolean[]): number => {
      const args = ["--input-type=module", "--eval", script, JSON.stringify(lines), SETTINGS.href];
      return Number(execFileSync(process.execPath, args, { env: LEAN_ENVIRONMENT, encoding: "utf8" }));
    };
    const free = peakAfter(true);
    expect(peakAfter(), "at the start").to.be.below(0.75 * free);
    expect(peakAfter(true, false), "after a line").to.be.below(0.75 * free);
  });

  it("are the same in the image as in a local cluster", () => {
    const variables = Object.entries(LEAN_ENVIRONMENT).map(([name, value]) => `${name}="${value}"`);
    const dockerfile = readFileSync(new URL("../../../../Dockerfile", import.meta.url), "utf8");
    expect(dockerfile.split("\n")).to.include(`ENV ${variables.join(" ")}`);
  });
});
