import { expect } from "chai";
import type { Comparison, Sample } from "../../../bench/comparison.ts";
import { markdownCores, markdownOverview, markdownReport, svgChart } from "../../../bench/report.ts";

const sample = (cpuSeconds: number, succeeded: number, failed = 0): Sample => ({
  cpuSeconds,
  compilerSeconds: 0,
  succeeded,
  failed,
  memoryMib: 100 * cpuSeconds,
});

const COMPARISON: Comparison = {
  date: "2026-01-01",
  machine: "2 × CPU",
  nodeVersion: "24.0.0",
  systems: [
    { name: "etcd", version: "3", settings: "defaults" },
    { name: "DynamoKV", version: "abc", settings: "defaults" },
  ],
  plan: {
    jitSeconds: 1,
    workloads: ["put"],
    keys: 10,
    warmupRequests: 1,
    hasLatency: false,
    rounds: 3,
    seconds: 1,
  },
  jitWarmups: [],
  problems: [],
  results: [
    {
      workload: "put",
      rounds: [
        [sample(1, 2_000), sample(1, 1_000, 500)],
        [sample(1, 1_250), sample(2, 1_000, 7)],
        [sample(4, 1_000), sample(6, 1_000)],
      ],
    },
  ],
};

describe("benchmark report", () => {
  it("divides CPU time by the successful requests, and takes ratios within each round", () => {
    expect(markdownReport(COMPARISON)).to.include(
      "| Put, new key | etcd | 800 |  | 400 | 0 |\n|  | DynamoKV | 2,000 | 2.00 (1.50 to 2.50) | 600 | 507 |",
    );
    expect(markdownOverview(COMPARISON)).to.include("| Put, new key | 2.0 × (failed: 507) |");
  });

  it("leaves out missing samples and the time that a JVM spent compiling", () => {
    const rounds = [
      [null, { ...sample(3, 1_000, 2), compilerSeconds: 1 }],
      [null, null],
    ];
    const partial: Comparison = { ...COMPARISON, results: [{ workload: "put", rounds }] };
    expect(markdownReport(partial)).to.include("| Put, new key | DynamoKV | 2,000 |  | 300 | 2 |");
    expect(markdownOverview(partial)).not.to.include("Put, new key");
  });

  it("gives the cores of the last system from its CPU time at the fixed rate", () => {
    const timing = { p50Ms: 1, p99Ms: 2 };
    const latency = {
      ...timing,
      rate: 250,
      oneClientMs: 1,
      capacity: 900,
      maxMs: 3,
      failed: 0,
      majorFaults: 0,
      stolenMs: 0,
    };
    const fixedRateRounds = [[1, 3].map((cpuSeconds) => ({ ...sample(cpuSeconds, 1_000), ...timing }))];
    const results = [{ ...COMPARISON.results[0]!, latencies: [latency, latency], fixedRateRounds }];
    expect(markdownCores({ ...COMPARISON, results })).to.include("| Put, new key | 250 | 0.75 | 3.00 |");
  });

  it("draws bars in proportion to the CPU times", () => {
    const bars = svgChart(COMPARISON).matchAll(/width="(\d+)"[^>]*>\s*<text[^>]*>([\d,]+) µs/g);
    const [own, other] = [...bars].map(([, width, label]) => ({ width: Number(width), label }));
    expect([own!.label, other!.label, own!.width / other!.width]).to.deep.equal(["2,000", "800", 2.5]);
  });
});
