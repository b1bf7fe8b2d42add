import { execFileSync } from "node:child_process";
import { expect } from "chai";
import { heapFlags } from "../../../common/heap.ts";

describe("the settings of malloc", () => {
  /** Returns the variables of the re-executed process that runs the node. */
  function effectiveVariables(limitMib: number, given: Record<string, string> = {}): string[] {
    const limit = `process.constrainedMemory=()=>${limitMib}*2**20`;
    const report = `process.on('exit',()=>console.log(Object.entries(process.env).join(';')))`;
    const env = { ...given, NODE_OPTIONS: `--import=data:text/javascript,${limit};${report}` };
    const out = execFileSync(process.execPath, ["dist/node/main.js", "--version"], { env, encoding: "utf8" });
    return (out.match(/MALLOC_\w+,\d+/g) ?? []).toSorted();
  }

  it("are set at startup below a limit of 1 GiB, except those that the environment overrides", () => {
    const threshold = "MALLOC_MMAP_THRESHOLD_,262144";
    expect(effectiveVariables(384)).to.deep.equal(["MALLOC_ARENA_MAX,2", threshold]);
    expect(effectiveVariables(384, { MALLOC_ARENA_MAX: "8" })).to.deep.equal([
      "MALLOC_ARENA_MAX,8",
      threshold,
    ]);
    expect(effectiveVariables(1_024)).to.deep.equal([]);
  });
});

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

  it("do not conflict with a size for the entire heap", () => {
    const args = ["--max-heap-size=500", ...heapFlags(["--max-heap-size=500"]), "--print", "'started'"];
    expect(execFileSync(process.execPath, args, { encoding: "utf8" })).to.equal("started\n");
  });

  it("leave the storage threads with a smaller young generation than the main thread's", () => {
    const limit = `process.getBuiltinModule("node:v8").getHeapStatistics().heap_size_limit / 2 ** 20`;
    const module = JSON.stringify(new URL("../../../node/adapters/sqlite/worker.ts", import.meta.url).href);
    const thread = `import { serveThread } from ${module}; serveThread(() => ({ info: ${limit}, close() {} }));`;
    const main = `import(${module}).then(async ({ startThread }) => {
      const script = new URL("data:text/javascript," + encodeURIComponent(${JSON.stringify(thread)}));
      const thread = await startThread({ name: "test", script, data: {} });
      console.log(${limit} - thread.info);
      await thread.close();
    })`;
    const out = execFileSync(process.execPath, [...heapFlags(), "--eval", main], { encoding: "utf8" });
    expect(Number(out)).to.be.above(0);
  });
});
