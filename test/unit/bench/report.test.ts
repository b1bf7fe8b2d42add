import { expect } from "chai";
import type { Attempt, Comparison, Rounds } from "../../../bench/comparison.ts";
import { disturbancesOf, needsRepeat } from "../../../bench/disturbance.ts";
import { markdownOverview, markdownReport, svgChart } from "../../../bench/report.ts";
import { type Part, scaleCharts, scaleReport } from "../../../bench/scale/report.ts";

/** It is just within every limit. */
const attempt = (throughput: number, changes: Partial<Attempt> = {}): Attempt => ({
  seconds: 5,
  coreSeconds: 10,
  cpuSeconds: 2,
  compilerSeconds: 0.2,
  majorFaults: 100,
  stolenSeconds: 0.7,
  othersSeconds: 2,
  succeeded: 1_000,
  failed: 0,
  throughput,
  p50Ms: 1,
  p99Ms: 9,
  ...changes,
});

const STOLEN = attempt(9_000, { stolenSeconds: 0.71 });

const comparisonOf = (own: Rounds, other: Rounds): Comparison => ({
  date: "2026-01-01",
  machine: "2 × CPU",
  nodeVersion: "24.0.0",
  systems: [
    { name: "DynamoKV", version: "abc", settings: "defaults" },
    { name: "Cassandra", version: "5", settings: "batch" },
  ],
  plan: { jitSeconds: 1, workloads: ["put"], keys: 10, warmupRequests: 1, rounds: 3, seconds: 5 },
  jitWarmups: [],
  problems: [],
  results: [
    {
      workload: "put",
      rate: 200,
      rows: [
        {
          system: "DynamoKV",
          level: "pr=2&pw=2",
          saturated: own,
          fixedRate: [[attempt(200)]],
          alone: [[attempt(50, { p50Ms: 0.5, failed: 1 })]],
        },
        { system: "Cassandra", level: "QUORUM", saturated: other, fixedRate: [[]] },
      ],
    },
  ],
});

describe("benchmark report", () => {
  const own = [[attempt(700)], [{ ...STOLEN, failed: 7 }, attempt(1_500)], [attempt(1_000)]];

  it("takes figures from undisturbed attempts, and failures and repeats from all", () => {
    const report = markdownReport(comparisonOf(own, own));
    expect(report).to.include("| 1,000 (700–1,500) | 2 | 2 (2–2) | 1 (1–1) | 9 (9–9) | 0.5 | 9 | 8 |");
    expect(report).to.include(
      "Of its 5 rounds, 1 had to be repeated, because stolen time disturbed 1 attempt",
    );
  });

  it("gives no figure if a round stayed disturbed or a step failed", () => {
    const comparison = comparisonOf(own, [[attempt(800)], [STOLEN, STOLEN]]);
    expect(markdownReport(comparison)).to.include(
      "| Cassandra, QUORUM | disturbed | disturbed | error | error | error |",
    );
    expect(markdownOverview([comparison])).to.include("| Put, new key | 1,000 (7 failed) | disturbed |");
    expect(svgChart([comparison]))
      .to.include(">disturbed<")
      .and.not.to.include('class="baseline"');
  });

  it("gives the range of two runs, and says if one of them has no figure", () => {
    const runs = [
      comparisonOf([[attempt(1_500)]], [[attempt(500)]]),
      comparisonOf([[attempt(1_200)]], [[STOLEN]]),
    ] as const;
    expect(markdownOverview(runs)).to.include("| Put, new key | 1,200–1,500 | 500, disturbed |");
  });

  it("draws bars in proportion to the median capacities of all runs", () => {
    const runOf = (capacity: number) => comparisonOf([[attempt(capacity)]], [[attempt(500)]]);
    const chart = svgChart([runOf(900), runOf(2_100)]);
    const widths = [...chart.matchAll(/class="(?:bar|baseline)".* width="(\d+)"/g)].map(([, w]) => Number(w));
    expect(widths[0]! / widths[1]!).to.equal(3);
  });
});

describe("disturbed benchmark rounds", () => {
  it("are those that exceed a limit", () => {
    const excess = [
      {},
      { stolenSeconds: 0.71 },
      { majorFaults: 101 },
      { compilerSeconds: 0.21 },
      { othersSeconds: 2.01 },
    ];
    expect(excess.map((changes) => disturbancesOf(attempt(1, changes)))).to.deep.equal([
      [],
      ["stolen time"],
      ["page faults"],
      ["compilation"],
      ["other systems"],
    ]);
  });

  it("are repeated until one is undisturbed, but only three times", () => {
    const thrice = [STOLEN, STOLEN, STOLEN];
    const rounds = [[STOLEN], [STOLEN, attempt(1)], thrice, [...thrice, STOLEN]];
    expect(rounds.map(needsRepeat)).to.deep.equal([true, false, true, false]);
  });
});

describe("scale report", () => {
  const { date, machine, nodeVersion, plan } = comparisonOf([], []);
  const row = { workload: "overwrite", system: "9 nodes", level: "any node" } as const;
  const requests = [{ ...row, saturated: [[attempt(700, { failed: 2 }), STOLEN]], fixedRate: [[]] }];
  const nodes: Part = {
    date,
    machine,
    nodeVersion,
    version: "abc",
    clusters: [{ name: "9 nodes", keys: 10, plan, requests, costs: undefined, join: undefined }],
    simulations: [],
    problems: ["9 nodes: node-2 has exited"],
  };

  it("marks disturbed figures, and shows failed requests and steps", () => {
    expect(scaleReport({ nodes }))
      .to.include("| Put | 9 nodes | 9,000† | 2† | error | error | error | 2 |")
      .and.to.include("**A step failed**: `9 nodes: node-2 has exited`");
  });

  it("leaves out the parts that have not run", () => {
    expect(scaleReport({ nodes }).match(/^### .*/gm)).to.deep.equal(["### More nodes"]);
    expect(scaleCharts({ nodes })).to.have.keys("benchmark-scale-nodes.svg");
  });
});
