import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { expect } from "chai";
import { HEAP_FLAGS } from "../../../../node/adapters/heap-settings.ts";
import { LEAN_ENVIRONMENT } from "../../../../node/contract/pod-contract.ts";

describe("the settings of a node's heap", () => {
  it("are flags that this Node.js knows", () => {
    const { status, stderr } = spawnSync(process.execPath, [...HEAP_FLAGS, "--eval", "0"]);
    expect(status, stderr.toString()).to.equal(0);
  });

  it("are the same in the image as in a local cluster", () => {
    const variables = Object.entries(LEAN_ENVIRONMENT).map(([name, value]) => `${name}=${value}`);
    const dockerfile = readFileSync(new URL("../../../../../Dockerfile", import.meta.url), "utf8");
    expect(dockerfile.split("\n")).to.include(`ENV ${variables.join(" ")}`);
  });
});
