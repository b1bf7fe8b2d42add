import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { expect } from "chai";
import { growthFlag, HEAP_FLAGS } from "../../../../node/adapters/heap-settings.ts";
import { LEAN_ENVIRONMENT } from "../../../../node/contract/pod-contract.ts";

describe("the settings of a node's heap", () => {
  it("are flags that this Node.js knows", () => {
    const { status, stderr } = spawnSync(process.execPath, [...HEAP_FLAGS, "--eval", "0"]);
    expect(status, stderr.toString()).to.equal(0);
  });

  it("let the heap grow in small steps, unless its collections take too much of the time", () => {
    expect(growthFlag({ pauseMs: 15, sinceLastMs: 3_000 })).to.equal("--heap-growing-percent=20");
    expect(growthFlag({ pauseMs: 15, sinceLastMs: 300 })).to.equal("--heap-growing-percent=0");
  });

  it("keep little garbage in a process whose objects grow old", () => {
    const settings = new URL("../../../../node/adapters/heap-settings.js", import.meta.url);
    const greatestMib = (tuning: string): number => {
      const program = `
        const { tuneHeap } = await import(${JSON.stringify(settings)});
        const kept = Array.from({ length: 400_000 }, (_, i) => ({ i }));
        ${tuning}
        let greatest = 0;
        for (let i = 0; i < 3_000_000; i++) {
          kept[i % kept.length] = { i };
          if (i % 10_000 === 0) greatest = Math.max(greatest, process.memoryUsage().heapUsed);
        }
        console.log(greatest / 2 ** 20);`;
      const options = { env: LEAN_ENVIRONMENT, encoding: "utf8" } as const;
      return Number(spawnSync(process.execPath, ["--input-type=module", "--eval", program], options).stdout);
    };
    expect(greatestMib("tuneHeap();")).to.be.within(10, 0.8 * greatestMib(""));
  });

  it("are the same in the image as in a local cluster", () => {
    const variables = Object.entries(LEAN_ENVIRONMENT).map(([name, value]) => `${name}=${value}`);
    const dockerfile = readFileSync(new URL("../../../../../Dockerfile", import.meta.url), "utf8");
    expect(dockerfile.split("\n")).to.include(`ENV ${variables.join(" ")}`);
  });
});
