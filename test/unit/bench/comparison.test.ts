import { expect } from "chai";
import { measureInterleaved } from "../../../bench/comparison.ts";
import type { SystemUnderTest } from "../../../bench/system.ts";
import type { LoadPhase } from "../../../bench/load.ts";

describe("interleaved benchmark runs", () => {
  const loads: string[] = [];
  let cpuSeconds = 0;
  const system = (name: string, warmupFactor: number): SystemUnderTest => ({
    name,
    conditions: { version: "1", settings: "", syncsBeforeAck: true },
    warmupFactor,
    load: ({ mode, prefix, keys, seconds }: LoadPhase) => {
      loads.push(`${name} ${mode} ${prefix}${mode === "get" ? keys : ""} ${seconds}`);
      cpuSeconds += 1;
      const times = { requestsPerSecond: 1, p50Ms: 1, p99Ms: 1, p999Ms: 1 };
      return Promise.resolve({ good: 1_000, bad: 0, ...times, keysWritten: 322 });
    },
    cpuSeconds: () => cpuSeconds,
    memory: () => [],
    diskBytes: () => 0,
    stop: () => Promise.resolve(),
  });

  it("warms up each workload, alternates the systems' order, and reads the keys that were put", async () => {
    const measurements = await measureInterleaved(
      [system("a", 1), system("b", 3)],
      { phases: ["get"], rounds: 2, seconds: 5, warmup: 20, progress: () => undefined },
      new AbortController().signal,
    );
    expect(loads).to.deep.equal([
      "a put put-cold- 3",
      "a put put-warm-up- 17",
      "b put put-cold- 3",
      "b put put-warm-up- 57",
      "a get put-warm-up-300 3",
      "a get put-warm-up-300 17",
      "b get put-warm-up-300 3",
      "b get put-warm-up-300 57",
      "a get put-warm-up-300 5",
      "b get put-warm-up-300 5",
      "b get put-warm-up-300 5",
      "a get put-warm-up-300 5",
    ]);
    expect(measurements.map(({ cpuUs }) => cpuUs)).to.deep.equal(loads.map(() => 1_000));
  });
});
