/**
 * The verdict, the alerts, the dashboard and the runbook speak of the same things. A trouble has one name in
 * all of them, and every metric that they use exists.
 */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "chai";
import { dump, load } from "js-yaml";
import { FINDING_LEVELS } from "../../node/contract/finding-levels.ts";
import { ALERT_CASES, type Series } from "./alert-cases.ts";
import { allMetrics } from "./all-metrics.ts";
import { projectRoot } from "./source-tree.ts";
import { isTestable } from "../needed-tools.ts";

interface Alert {
  readonly alert: string;
  readonly expr: string;
}

const RULES = join(projectRoot(), "charts/dynamokv/files/alerts.yaml");
/** Prometheus or the chart adds them, or they belong to a histogram. */
const ADDED_LABELS = ["namespace", "cluster", "instance", "pod", "le"];

describe("tidy: alerts", function () {
  this.timeout(60_000);
  const { groups } = load(readFileSync(RULES, "utf8")) as {
    readonly groups: readonly { readonly rules: readonly Alert[] }[];
  };
  const alerts = groups.flatMap(({ rules }) => rules);
  const names = alerts.map(({ alert }) => alert);

  it("there is one for each finding that is not normal", () => {
    const findings = Object.entries(FINDING_LEVELS).filter(([, level]) => level !== "ok");
    expect(names).to.include.members(findings.map(([code]) => code));
  });

  it("the runbook explains each finding and each alert in three steps, and nothing else", () => {
    const runbook = readFileSync(join(projectRoot(), "docs/how-to/troubles.md"), "utf8");
    const explained = [
      ...runbook.matchAll(/^### (\w+)\n\n- \*\*Means\*\*: [^]+?\n- \*\*Look at\*\*: [^]+?\n- \*\*Do\*\*: /gm),
    ];
    expect(runbook.match(/^### /gm)).to.have.length(explained.length);
    const codes = new Set([...Object.keys(FINDING_LEVELS), ...names]);
    expect(explained.map(([, code]) => code)).to.have.members([...codes]);
  });

  it("rules and dashboard use only metrics and labels that exist", () => {
    const texts = [...alerts.map(({ expr }) => expr), ...dashboardQueries()];
    expect(texts.flatMap(unknownNames)).to.deep.equal([]);
    expect(unknownNames('dynamokv_node_redy{x="1"} + dynamokv_finding{kode="a", level=~"b"}')).to.deep.equal([
      "dynamokv_node_redy",
      "dynamokv_finding{kode}",
    ]);
    expect(unknownNames("sum by (peer, kode) (dynamokv_peer_state)")).to.deep.equal(["by (kode)"]);
  });

  it("each has a case in which it fires, and one in which it does not", () => {
    expect(Object.keys(ALERT_CASES)).to.have.members(names);
  });

  if (isTestable({ of: "the rules of the alerts", tool: "promtool", part: "ci-tools" })) {
    it("Prometheus understands the dashboard, and its verdict is that of most nodes", () => {
      const queries = dashboardQueries().filter((query) => !query.startsWith("label_values"));
      const verdict = queries[0]!;
      const members = Object.fromEntries(
        ["a", "b", "c"].flatMap((node) => [
          [`dynamokv_ring_epoch{cluster="c",instance="${node}"}`, "4x9"],
          [`dynamokv_node_ready{cluster="c",instance="${node}"}`, "1x9"],
        ]),
      );
      const found = (level: string, ...by: readonly string[]): Series =>
        Object.fromEntries(
          by.map((node) => [`dynamokv_finding{cluster="c",level="${level}",instance="${node}"}`, "1x9"]),
        );
      const cases: readonly (readonly [Series, number])[] = [
        [members, 0],
        [{ ...members, ...found("degraded", "a") }, 1],
        // A netsplit: c is alone.
        [{ ...members, ...found("degraded", "a", "b"), ...found("down", "c") }, 1],
        [{ ...members, ...found("down", "a", "b") }, 2],
      ];
      const tests = cases.map(([series, value]) => ({
        interval: "1m",
        input_series: Object.entries(series).map(([name, values]) => ({ series: name, values })),
        promql_expr_test: [
          { expr: verdict, eval_time: "5m", exp_samples: [{ labels: "{}", value }] },
          // The others have nothing to count here. But Prometheus reads them.
          ...queries
            .slice(1)
            .map((query) => ({ expr: `(${query}) unless on () vector(1)`, eval_time: "5m" })),
        ],
      }));
      askPromtool({ dashboard: { tests } });
    });

    it("Prometheus itself fires them in these cases", () => {
      // Each rule has its own file. So each case computes one rule, not all.
      const files = alerts.map((alert) => {
        const { minutes = 150, fires, quiet } = ALERT_CASES[alert.alert]!;
        const tests = [
          ...fires.map((series) => promtoolTest(alert.alert, minutes, series, 1)),
          ...quiet.map((series) => promtoolTest(alert.alert, minutes, series, 0)),
        ];
        return [alert.alert, { rule: alert, tests }] as const;
      });
      askPromtool(Object.fromEntries(files));
    });
  }
});

/** The queries of the panels, the verdict first, and those of the variables. */
function dashboardQueries(): string[] {
  const dashboard = readFileSync(join(projectRoot(), "charts/dynamokv/files/dashboard.json"), "utf8");
  const texts = (name: string): string[] =>
    [...dashboard.matchAll(new RegExp(`"${name}": ("(?:[^"\\\\]|\\\\.)*")`, "g"))].map(
      ([, text]) => JSON.parse(text!) as string,
    );
  return [...texts("expr"), ...texts("query")]
    .filter((query) => query.includes("dynamokv_"))
    .map((query) => query.replaceAll("$__rate_interval", "5m").replaceAll(/\$(namespace|cluster)/g, ".*"));
}

interface PromtoolFile {
  readonly rule?: Alert;
  readonly tests: readonly object[];
}

/** Throws with what promtool says, unless all tests of all files succeed. */
function askPromtool(files: Readonly<Record<string, PromtoolFile>>): void {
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

/** Metrics of a query that do not exist, and labels that their metric does not have. */
function unknownNames(query: string): string[] {
  const metrics = new Map(allMetrics().map(({ name, labelNames }) => [name, labelNames]));
  const inQuery = [...query.matchAll(/dynamokv_\w+?(?=(?:_bucket)?\b)/g)].flatMap(
    ([name]) => metrics.get(name) ?? [],
  );
  const grouped = [...query.matchAll(/\b(?:by|on) \(([^)]*)\)/g)].flatMap(([, labels]) =>
    labels!.split(",").map((label) => label.trim()),
  );
  const unknownLabels = new Set(
    grouped.filter((label) => label !== "" && !inQuery.includes(label) && !ADDED_LABELS.includes(label)),
  );
  const unknownMetrics = [...query.matchAll(/\b(dynamokv_\w+?)(?:_bucket)?\b(?!_)(?:\{([^}]*)\})?/g)].flatMap(
    ([, name, selector = ""]) => {
      const labels = metrics.get(name!);
      if (labels === undefined) return [name!];
      const used = [...selector.matchAll(/(\w+)\s*(?:=|!=|=~|!~)\s*"/g)].map(([, label]) => label!);
      return used
        .filter((label) => !labels.includes(label) && !ADDED_LABELS.includes(label))
        .map((label) => `${name}{${label}}`);
    },
  );
  return [...unknownMetrics, ...[...unknownLabels].map((label) => `by (${label})`)];
}
