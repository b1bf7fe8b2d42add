import { spawn } from "node:child_process";
import { once } from "node:events";
import { expect } from "chai";

/** A benchmark that starts one system and runs until it is interrupted. */
const BENCHMARK = `
  import { withSystems } from ${JSON.stringify(new URL("../../../bench/system.ts", import.meta.url).href)};
  const system = { stop: async () => console.log("stopped") };
  await withSystems([async () => system], (_, interrupted) => {
    console.log("running");
    const timer = setInterval(() => {}, 1_000);
    return new Promise((resolve) => interrupted.addEventListener("abort", () => resolve(clearInterval(timer))));
  });`;

describe("an interrupted benchmark", () => {
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    it(`stops its systems before exiting on ${signal}`, async () => {
      const benchmark = spawn(process.execPath, ["--input-type=module", "--eval", BENCHMARK]);
      const closed = once(benchmark, "close");
      let output = "";
      benchmark.stdout.on("data", (text: Buffer) => {
        output += text.toString();
        if (output === "running\n") benchmark.kill(signal);
      });
      expect([await closed, output]).to.deep.equal([[null, signal], "running\nstopped\n"]);
    });
  }
});
