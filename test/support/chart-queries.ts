/** Loads the Helm chart's PromQL: the alerting rules and the dashboard queries. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { load } from "js-yaml";
import { projectRoot } from "./source-tree.ts";

export interface Alert {
  readonly alert: string;
  readonly expr: string;
  /** `code` names the alert's runbook section and, if it has one, its health issue. */
  readonly labels: { readonly code: string };
  readonly annotations: { readonly runbook?: string };
}

const RULES = join(projectRoot(), "charts/dynamokv/files/alerts.yaml");
const { groups } = load(readFileSync(RULES, "utf8")) as {
  readonly groups: readonly { readonly rules: readonly Alert[] }[];
};

export const ALERTS = groups.flatMap(({ rules }) => rules);

interface Dashboard {
  readonly templating: { readonly list: readonly { readonly query: string | { readonly query: string } }[] };
  readonly panels: readonly {
    readonly title: string;
    /** Omitted for the heading of a row. */
    readonly targets?: readonly { readonly expr: string; readonly legendFormat: string }[];
  }[];
}

const DASHBOARD_FILE = join(projectRoot(), "charts/dynamokv/files/dashboard.json");
export const DASHBOARD = JSON.parse(readFileSync(DASHBOARD_FILE, "utf8")) as Dashboard;

/** Substitutes the variables as Grafana does when the cluster `default/shop` is selected. */
export function expandVariables(query: string, rateInterval = "5m"): string {
  return query
    .replaceAll("$__rate_interval", rateInterval)
    .replaceAll("$namespace", "default")
    .replaceAll("$cluster", "shop");
}

/**
 * Returns the panel queries, starting with cluster health, followed by the queries of the template variables.
 */
export function dashboardQueries(): string[] {
  return [
    ...DASHBOARD.panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr)),
    ...DASHBOARD.templating.list.flatMap(({ query }) => (typeof query === "string" ? [] : [query.query])),
  ].map((query) => expandVariables(query));
}
