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

/**
 * Returns the panel queries, starting with cluster health, followed by the queries of the template variables.
 */
export function dashboardQueries(): string[] {
  const dashboard = readFileSync(join(projectRoot(), "charts/dynamokv/files/dashboard.json"), "utf8");
  const texts = (name: string): string[] =>
    [...dashboard.matchAll(new RegExp(`"${name}": ("(?:[^"\\\\]|\\\\.)*")`, "g"))].map(
      ([, text]) => JSON.parse(text!) as string,
    );
  return [...texts("expr"), ...texts("query")]
    .filter((query) => query.includes("dynamokv_"))
    .map((query) => query.replaceAll("$__rate_interval", "5m").replaceAll(/\$(namespace|cluster)/g, ".*"));
}
