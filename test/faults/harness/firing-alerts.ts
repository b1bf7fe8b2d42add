import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { expect } from "chai";
import { dump, load } from "js-yaml";
import type { HealthIssue } from "../../../common/api/cluster.ts";

/**
 * Uses promtool to determine which of the chart's alerts would fire if the metrics of real nodes kept their
 * current values.
 */
const RULES = fileURLToPath(new URL("../../../charts/dynamokv/files/alerts.yaml", import.meta.url));
/** Longer than the `for` durations of DynamoKVNodeDown and DynamoKVDiskFull. */
const DEFAULT_MINUTES = 15;

interface Rules {
  readonly groups: readonly { readonly rules: readonly { readonly expr: string }[] }[];
}

/** An alert and its `node` label. */
export interface FiringAlert {
  readonly alertname: string;
  readonly node?: string;
}

/** Throws with promtool's output unless exactly these alerts fire. */
export async function assertFiring(
  nodes: readonly { readonly admin: string }[],
  expected: readonly FiringAlert[],
  minutes = DEFAULT_MINUTES,
): Promise<void> {
  const { groups } = load(readFileSync(RULES, "utf8")) as Rules;
  const metricNames = new Set(
    groups.flatMap(({ rules }) => rules).flatMap(({ expr }) => expr.match(/dynamokv_\w+/g) ?? []),
  );
  const series = (
    await Promise.all(nodes.map(({ admin }) => scrapeSeries(admin, metricNames, minutes)))
  ).flat();
  const directory = mkdtempSync(path.join(tmpdir(), "dynamokv-firing-"));
  try {
    const file = path.join(directory, "scraped.yaml");
    const expectation = {
      expr: 'count by (alertname, node) (ALERTS{alertstate="firing"})',
      eval_time: `${minutes}m`,
      exp_samples: expected.map((labels) => ({ labels: formatLabels(labels), value: 1 })),
    };
    const test = { interval: "1m", input_series: series, promql_expr_test: [expectation] };
    writeFileSync(file, dump({ rule_files: [RULES], evaluation_interval: "1m", tests: [test] }));
    const { stdout, stderr, status } = spawnSync("promtool", ["test", "rules", file], { encoding: "utf8" });
    if (status !== 0) throw new Error(`the firing alerts differ from the expected ones: ${stdout}${stderr}`);
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function formatLabels(labels: FiringAlert): string {
  return `{${Object.entries(labels)
    .map(([name, value]) => `${name}="${value}"`)
    .join(",")}}`;
}

/** Scrapes a node and returns its metrics as series that stay constant for `minutes`. */
async function scrapeSeries(
  admin: string,
  metricNames: ReadonlySet<string>,
  minutes: number,
): Promise<{ series: string; values: string }[]> {
  const text = await (await fetch(`http://${admin}/metrics`)).text();
  return [...text.matchAll(/^(dynamokv_\w+)(?:\{(.*)\})? (\S+)$/gm)].flatMap(([, name, labels, value]) => {
    if (!metricNames.has(name!)) return [];
    const all = [`instance="${admin}"`, ...(labels === undefined ? [] : [labels])];
    return [{ series: `${name}{${all.join(",")}}`, values: `${value}x${minutes}` }];
  });
}

const RUNBOOK = new URL("../../../docs/how-to/troubleshooting.md", import.meta.url);

/**
 * Asserts that both the health issue and the runbook recommend `remedy`, and that the runbook contains every
 * command that the issue mentions.
 */
export function assertRecommends({ code, action }: HealthIssue, remedy: RegExp): void {
  const [, steps = ""] =
    new RegExp(`### ${code}\\n[^]*?\\*\\*Action:\\*\\*([^]*?)(?:\\n#|$)`).exec(
      readFileSync(RUNBOOK, "utf8"),
    ) ?? [];
  expect(action).to.match(remedy);
  expect(steps.replaceAll(/\s+/g, " "), code).to.match(remedy);
  // The runbook cannot contain a command that names a node of this cluster.
  const commands = (action.match(/`[^`]+`/g) ?? []).filter((command) => !/node-\d/.test(command));
  for (const command of commands) expect(steps, code).to.include(command);
}
