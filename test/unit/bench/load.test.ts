import { expect } from "chai";
import { type GeneratorLine, parseGeneratorOutput, combineResults } from "../../../bench/load.ts";

const line: GeneratorLine = {
  requests: 1_100,
  durationUs: 2_000_000,
  bad: 100,
  socketErrors: 3,
  p50Us: 1_000,
  p99Us: 9_000,
  p999Us: 20_000,
  written: 1_100,
};

describe("load results", () => {
  it("finds the result line in a generator's output", () => {
    expect(parseGeneratorOutput(`Running 2s test\n${JSON.stringify(line)}\n  99%  9.00ms\n`)).to.deep.equal(
      line,
    );
    expect(() => parseGeneratorOutput("unable to connect")).to.throw(/unable to connect/);
  });

  it("counts only successful responses as throughput and takes the worst quantiles", () => {
    const slower = { ...line, durationUs: 4_000_000, p99Us: 30_000, written: 900 };
    expect(combineResults([line, slower])).to.deep.equal({
      good: 2_000,
      bad: 206,
      requestsPerSecond: 750,
      p50Ms: 1,
      p99Ms: 30,
      p999Ms: 20,
      keysWritten: 900,
    });
  });
});
