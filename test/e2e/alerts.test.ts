import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { dump } from "js-yaml";
import { ALERT_CASES, type Series } from "../support/alert-cases.ts";
import { type Alert, ALERTS, dashboardQueries } from "../support/chart-queries.ts";

describe("the chart's alerts and dashboard, evaluated by promtool", () => {
  it("the health panel shows the status that most nodes report", () => {
    const healthQuery = dashboardQueries()[0]!;
    const members = Object.fromEntries(
      ["a", "b", "c"].flatMap((node) => [
        [`dynamokv_ring_epoch{namespace="default",cluster="shop",instance="${node}"}`, "4x9"],
        [`dynamokv_node_ready{namespace="default",cluster="shop",instance="${node}"}`, "1x9"],
      ]),
    );
    const issues = (severity: string, ...reporters: readonly string[]): Series =>
      Object.fromEntries(
        reporters.map((node) => [
          `dynamokv_health_issue{namespace="default",cluster="shop",severity="${severity}",instance="${node}"}`,
          "1x9",
        ]),
      );
    const cases: readonly (readonly [Series, number])[] = [
      [members, 0],
      [{ 'dynamokv_ring_epoch{namespace="default",cluster="shop",instance="a"}': "0x9" }, 2],
      [{ ...members, ...issues("degraded", "a") }, 1],
      // A network partition isolates c.
      [{ ...members, ...issues("degraded", "a", "b"), ...issues("down", "c") }, 1],
      [{ ...members, ...issues("down", "a", "b") }, 2],
    ];
    const tests = cases.map(([series, value]) => ({
      interval: "1m",
      input_series: Object.entries(series).map(([name, values]) => ({ series: name, values })),
      promql_expr_test: [{ expr: healthQuery, eval_time: "5m", exp_samples: [{ labels: "{}", value }] }],
    }));
    runPromtool({ dashboard: { tests } });
  });

  it("each alert fires in its firing cases and stays inactive in its quiet cases", () => {
    // One rule file per alert, so that each case evaluates only its own rule.
    const files = ALERTS.map((alert) => {
      const { minutes = 150, fires, quiet } = ALERT_CASES[alert.labels.code]!;
      const tests = [
        ...fires.map((series) => promtoolTest(alert.alert, minutes, series, 1)),
        ...quiet.map((series) => promtoolTest(alert.alert, minutes, series, 0)),
      ];
      return [alert.alert, { rule: alert, tests }] as const;
    });
    runPromtool(Object.fromEntries(files));
  });
});

interface PromtoolFile {
  readonly rule?: Alert;
  readonly tests: readonly object[];
}

/** Runs `promtool test rules` on these files. Fails with promtool's output unless every test passes. */
function runPromtool(files: Readonly<Record<string, PromtoolFile>>): void {
  const directory = mkdtempSync(join(tmpdir(), "dynamokv-alerts-"));
  try {
    const paths = Object.entries(files).map(([name, { rule, tests }]) => {
      const rules = join(directory, `${name}.rule.yaml`);
      if (rule !== undefined) writeFileSync(rules, dump({ groups: [{ name: "g", rules: [rule] }] }));
      const file = join(directory, `${name}.yaml`);
      const rule_files = rule === undefined ? [] : [rules];
      writeFileSync(file, dump({ rule_files, evaluation_interval: "1m", tests }));
      return file;
    });
    const { stdout, stderr, status } = spawnSync("promtool", ["test", "rules", ...paths], {
      encoding: "utf8",
    });
    expect(status, stdout + stderr).to.equal(0);
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function promtoolTest(name: string, minutes: number, series: Series, firing: 0 | 1): object {
  const expected = firing === 0 ? [] : [{ labels: "{}", value: 1 }];
  return {
    name: `${name} ${firing === 0 ? "stays quiet" : "fires"}`,
    interval: "1m",
    input_series: Object.entries(series).map(([labels, values]) => ({ series: labels, values })),
    promql_expr_test: [
      {
        expr: `count(ALERTS{alertname="${name}", alertstate="firing"})`,
        eval_time: `${minutes}m`,
        exp_samples: expected,
      },
    ],
  };
}
