/**
 * Checks that the health report, the alerts, the dashboard and the runbook are consistent: a health issue has
 * the same code in all of them, and every metric that they use exists.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { ISSUE_SEVERITIES } from "../../common/api/health-issues.ts";
import { ALERT_CASES } from "../support/alert-cases.ts";
import { allMetrics } from "./all-metrics.ts";
import { ALERTS, dashboardQueries } from "../support/chart-queries.ts";
import { projectRoot } from "../support/source-tree.ts";

/** Labels that Prometheus or the chart adds, plus the histogram bucket label. */
const ADDED_LABELS = ["namespace", "cluster", "job", "instance", "pod", "le"];

describe("architecture: alerts", () => {
  const alertCodes = ALERTS.map(({ labels }) => labels.code);

  it("names each alert after its code", () => {
    for (const { alert, labels } of ALERTS) {
      expect(alert).to.match(/^DynamoKV[A-Z][A-Za-z]+$/);
      expect(alert.toLowerCase()).to.equal(`dynamokv${labels.code.replaceAll("_", "")}`);
    }
  });

  it("has an alert for every health issue whose severity is not ok", () => {
    const issues = Object.entries(ISSUE_SEVERITIES).filter(([, severity]) => severity !== "ok");
    expect(alertCodes).to.include.members(issues.map(([code]) => code));
  });

  it("has exactly one runbook section for each health issue and each alert", () => {
    const runbook = readFileSync(join(projectRoot(), "docs/how-to/troubleshooting.md"), "utf8");
    const codes = new Set([...Object.keys(ISSUE_SEVERITIES), ...alertCodes]);
    expect(runbook.match(/(?<=^### )[a-z_]+$/gm)).to.have.members([...codes]);
  });

  it("links each alert to its runbook section", () => {
    for (const { alert, labels, annotations } of ALERTS)
      expect(annotations.runbook, alert).to.equal(`docs/how-to/troubleshooting.md#${labels.code}`);
  });

  it("uses only existing metrics and labels in the rules and the dashboard", () => {
    const texts = [...ALERTS.map(({ expr }) => expr), ...dashboardQueries()];
    expect(texts.flatMap(findUnknownNames)).to.deep.equal([]);
    expect(
      findUnknownNames('dynamokv_node_redy{x="1"} + dynamokv_health_issue{kode="a", severity=~"b"}'),
    ).to.deep.equal(["dynamokv_node_redy", "dynamokv_health_issue{kode}"]);
    expect(findUnknownNames("sum by (peer, kode) (dynamokv_peer_state)")).to.deep.equal(["by (kode)"]);
  });

  it("has a firing and a non-firing test case for every alert", () => {
    expect(Object.keys(ALERT_CASES)).to.have.members(alertCodes);
  });
});

/** Returns the metrics in a query that do not exist, and the labels that their metric does not declare. */
function findUnknownNames(query: string): string[] {
  const metrics = new Map(allMetrics().map(({ name, labelNames }) => [name, labelNames]));
  const declaredLabels = [...query.matchAll(/dynamokv_\w+?(?=(?:_bucket)?\b)/g)].flatMap(
    ([name]) => metrics.get(name) ?? [],
  );
  const groupingLabels = [...query.matchAll(/\b(?:by|on) \(([^)]*)\)/g)].flatMap(([, labels]) =>
    labels!.split(",").map((label) => label.trim()),
  );
  const unknownLabels = new Set(
    groupingLabels.filter(
      (label) => label !== "" && !declaredLabels.includes(label) && !ADDED_LABELS.includes(label),
    ),
  );
  const unknownMetrics = [...query.matchAll(/\b(dynamokv_\w+?)(?:_bucket)?\b(?!_)(?:\{([^}]*)\})?/g)].flatMap(
    ([, name, selector = ""]) => {
      const labels = metrics.get(name!);
      if (labels === undefined) return [name!];
      const usedLabels = [...selector.matchAll(/(\w+)\s*(?:=|!=|=~|!~)\s*"/g)].map(([, label]) => label!);
      return usedLabels
        .filter((label) => !labels.includes(label) && !ADDED_LABELS.includes(label))
        .map((label) => `${name}{${label}}`);
    },
  );
  return [...unknownMetrics, ...[...unknownLabels].map((label) => `by (${label})`)];
}
