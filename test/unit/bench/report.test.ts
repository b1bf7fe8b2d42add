import { expect } from "chai";
import type { Comparison, Sample } from "../../../bench/comparison.ts";
import { markdownReport, svgChart } from "../../../bench/report.ts";

const sample = (cpuSeconds: number, succeeded: number, failed = 0): Sample => ({
  cpuSeconds,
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
    title: "etcd",
    workloads: ["put"],
    keys: 10,
    warmupRequests: 1,
    hasLatency: false,
    rounds: 3,
    seconds: 1,
  },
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
      "| Put, 1 KiB | etcd | 800 |  | 400 | 0 |\n|  | DynamoKV | 2,000 | 2.00 (1.50 to 2.50) | 600 | 507 |",
    );
  });

  it("draws bars in proportion to the CPU times", () => {
    const bars = svgChart(COMPARISON).matchAll(/width="(\d+)"[^>]*>\s*<text[^>]*>([\d,]+) µs/g);
    const [other, own] = [...bars].map(([, width, label]) => ({ width: Number(width), label }));
    expect([own!.label, other!.label, own!.width / other!.width]).to.deep.equal(["2,000", "800", 2.5]);
  });
});
