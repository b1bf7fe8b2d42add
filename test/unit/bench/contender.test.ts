import { spawn } from "node:child_process";
import { once } from "node:events";
import { expect } from "chai";

/** A benchmark that starts one contender and runs until it is interrupted. */
const BENCHMARK = `
  import { whileRunning } from ${JSON.stringify(new URL("../../../bench/contender.ts", import.meta.url).href)};
  const contender = { stop: async () => console.log("stopped") };
  await whileRunning([async () => contender], (_, interrupted) => {
    console.log("running");
    const timer = setInterval(() => {}, 1_000);
    return new Promise((resolve) => interrupted.addEventListener("abort", () => resolve(clearInterval(timer))));
  });`;

describe("a benchmark that somebody stops", () => {
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"] as const) {
    it(`ends its nodes first after ${signal}`, async () => {
      const benchmark = spawn(process.execPath, ["--input-type=module", "--eval", BENCHMARK]);
      const ended = once(benchmark, "close");
      let said = "";
      benchmark.stdout.on("data", (text: Buffer) => {
        said += text.toString();
        if (said === "running\n") benchmark.kill(signal);
      });
      expect([await ended, said]).to.deep.equal([[null, signal], "running\nstopped\n"]);
    });
  }
});
