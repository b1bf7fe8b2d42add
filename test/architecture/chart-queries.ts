/** The PromQL of the Helm chart: its alerting rules and its dashboard. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { load } from "js-yaml";
import { projectRoot } from "./source-tree.ts";

export interface Alert {
  readonly alert: string;
  readonly expr: string;
}

const RULES = join(projectRoot(), "charts/dynamokv/files/alerts.yaml");
const { groups } = load(readFileSync(RULES, "utf8")) as {
  readonly groups: readonly { readonly rules: readonly Alert[] }[];
};

export const ALERTS = groups.flatMap(({ rules }) => rules);

/** The queries of the panels, the verdict first, and those of the variables. */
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
