import { expect } from "chai";
import { failoverReport } from "../../../bench/failover/report.ts";
import { type Measurement, summarize } from "../../../bench/failover/summary.ts";
import type { SentRequest } from "../../../bench/generator.ts";

const START_MS = 1_000_000;

const request = (dueMs: number, ms: number, failure?: string): SentRequest => ({
  dueUnixMs: START_MS + dueMs,
  dueUs: 0,
  sendLagUs: 0,
  latencyUs: 1_000 * ms,
  ...(failure === undefined ? { outcome: "succeeded" } : { outcome: "failed", failure }),
});

describe("the summary of a failover", () => {
  it("counts the requests that were due in the measurement, and their failures by kind", () => {
    const gets = [
      request(-1, 5, "timeout"),
      { ...request(0, 10), outcome: "siblings" as const },
      request(600, 5, "not found"),
      request(700, 5, "HTTP 503"),
      request(800, 5, "HTTP 503"),
      request(2_000, 900),
    ];
    const puts = [request(100, 300), request(200, 2_000, "timeout"), request(1_100, 400)];
    expect(summarize({ gets, puts }, START_MS, 2)).to.deep.equal({
      requests: 7,
      failed: { gets: { "not found": 1, "HTTP 503": 2 }, puts: { timeout: 1 } },
      siblings: 1,
      sendLagP99Ms: 0,
      slowestMs: [300, 400],
      failedPercent: [67, 0],
    });
  });

  it("reports the last attempt even if it is worse, and whether it was disturbed", () => {
    const attempt = (stolenPercent: number, ms: number): Measurement => ({
      system: "etcd",
      version: "1",
      fault: "kill",
      warmupSeconds: 1,
      stolenPercent,
      majorFaultsPerSecond: 0,
      cores: 1,
      compilerCores: 0,
      summaries: [
        { level: "", view: "kill", ...summarize({ gets: [request(0, ms)], puts: [] }, START_MS, 1) },
      ],
    });
    const report = (...measurements: Measurement[]): string =>
      failoverReport({ date: "", machine: "", faultSeconds: 1, measurements });
    expect(report(attempt(3, 10), attempt(2, 70)))
      .to.include("70 ms")
      .and.include("1 attempt was discarded and repeated")
      .and.not.include("disturbed");
    expect(report(attempt(3, 10))).to.include("disturbed");
  });
});
