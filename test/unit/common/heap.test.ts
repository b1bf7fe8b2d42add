import { execFileSync } from "node:child_process";
import { expect } from "chai";

describe("heap flags", () => {
  /** Returns the heap flags of the re-executed process that runs the node. */
  function effectiveFlags(nodeOptions: string): string[] {
    const report = `--import=data:text/javascript,process.on('exit',()=>console.log(process.execArgv.join()))`;
    const env = { ...process.env, NODE_OPTIONS: `${report} ${nodeOptions}` };
    const out = execFileSync(process.execPath, ["dist/node/main.js", "--version"], { env, encoding: "utf8" });
    return out.match(/--max-[a-z-]+/g) ?? [];
  }

  it("are set at startup, except those that NODE_OPTIONS overrides", () => {
    expect(effectiveFlags("")).to.deep.equal(["--max-semi-space-size", "--max-old-space-size"]);
    expect(effectiveFlags("--max_old_space_size=4096")).to.deep.equal(["--max-semi-space-size"]);
  });
});
