/**
 * Checks that the health report, the alerts, the dashboard and the runbook are consistent: a health issue has
 * the same code in all of them, and every metric that they use exists.
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "chai";
import { FINDING_LEVELS } from "../../common/api/findings.ts";
import { ALERT_CASES } from "./alert-cases.ts";
import { allMetrics } from "./all-metrics.ts";
import { ALERTS, dashboardQueries } from "./chart-queries.ts";
import { projectRoot } from "./source-tree.ts";

/** Labels that Prometheus or the chart adds, plus the histogram bucket label. */
const ADDED_LABELS = ["namespace", "cluster", "instance", "pod", "le"];

describe("architecture: alerts", () => {
  const names = ALERTS.map(({ alert }) => alert);

  it("there is one for each finding that is not normal", () => {
    const findings = Object.entries(FINDING_LEVELS).filter(([, level]) => level !== "ok");
    expect(names).to.include.members(findings.map(([code]) => code));
  });

  it("the runbook has a section for each finding and each alert, and no other", () => {
    const runbook = readFileSync(join(projectRoot(), "docs/how-to/troubleshooting.md"), "utf8");
    const codes = new Set([...Object.keys(FINDING_LEVELS), ...names]);
    expect(runbook.match(/(?<=^### ).*/gm)).to.have.members([...codes]);
  });

  it("rules and dashboard use only metrics and labels that exist", () => {
    const texts = [...ALERTS.map(({ expr }) => expr), ...dashboardQueries()];
    expect(texts.flatMap(unknownNames)).to.deep.equal([]);
    expect(unknownNames('dynamokv_node_redy{x="1"} + dynamokv_health_issue{kode="a", level=~"b"}')).to.deep.equal([
      "dynamokv_node_redy",
      "dynamokv_health_issue{kode}",
    ]);
    expect(unknownNames("sum by (peer, kode) (dynamokv_peer_state)")).to.deep.equal(["by (kode)"]);
  });

  it("each has a case in which it fires, and one in which it does not", () => {
    expect(Object.keys(ALERT_CASES)).to.have.members(names);
  });
});

/** Returns the metrics in a query that do not exist, and the labels that their metric does not declare. */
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
