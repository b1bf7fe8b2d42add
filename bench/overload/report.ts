import { median } from "../median.ts";
import { describeRun, formatInteger, markdownTable } from "../report.ts";

/** The results of the overload benchmark, and their tables. */

export interface OverloadResults {
  readonly date: string;
  readonly machine: string;
  /** The commit that was measured. */
  readonly version: string;
  /** The load during and after an overload, in percent of the capacity. */
  readonly load: number;
  readonly loadAfter: number;
  readonly deadlineMs: number;
  readonly runs: readonly Run[];
}

/** One run of one scenario. All rates are in requests per second. */
export interface Run extends Summary {
  readonly title: string;
  /** Undefined if the scenario is a closed loop. */
  readonly capacity: number | undefined;
  readonly offered: number;
  /** The rate of successful requests. */
  readonly goodput: number;
  readonly bystander: Summary | undefined;
  /** After the load has dropped below the capacity. Null if it took too long. */
  readonly recoverySeconds: number | null | undefined;
  readonly timeline: readonly Second[];
  readonly failedLivenessProbes: number;
}

/** A rejected request got a 503 or LOADING in time. A failed one timed out, or got another error such as UNCERTAIN. */
export interface Summary {
  readonly requests: number;
  readonly rejected: number;
  readonly failed: number;
  /** Of the successful requests. */
  readonly p99Ms: number;
  readonly sendLagP99Ms: number;
}

/** The requests that were due in one second, and those of them that succeeded, as multiples of the capacity. */
export interface Second {
  readonly offered: number;
  readonly served: number;
}

/** A generator that sends requests this late is overloaded itself. */
const MAX_SEND_LAG_MS = 250;
/** A run that did not recover within the limit of `RECOVERY` in main.ts. */
const TOO_SLOW = "over 10 s";

const percent = (part: number, whole: number, digits = 0): string =>
  `${((100 * part) / whole).toFixed(digits)} %`;

export const formatRecovery = ({ recoverySeconds: seconds }: Run): string =>
  seconds === undefined ? "" : seconds === null ? TOO_SLOW : `${seconds} s`;

const HEADINGS = [
  "Scenario",
  "Capacity/s",
  "Offered/s",
  "Goodput/s",
  "Goodput ÷ capacity",
  "Recovery time",
  "Other clients not served",
];

const cellsOf = (run: Run): string[] => [
  run.title,
  run.capacity === undefined ? "" : formatInteger(run.capacity),
  formatInteger(run.offered),
  formatInteger(run.goodput),
  run.capacity === undefined ? "" : percent(run.goodput, run.capacity),
  formatRecovery(run),
  run.bystander ? percent(run.bystander.rejected + run.bystander.failed, run.bystander.requests) : "",
];

export const describeConditions = ({ date, machine, version }: OverloadResults): string =>
  `Measured on ${date} on ${machine}, with DynamoKV at commit ${version}.`;

/** The table for users, with the median and the worst of each scenario's runs. */
export function overloadSummary(results: OverloadResults): string {
  const rows = [...new Set(results.runs.map(({ title }) => title))].map((title) => {
    const seconds = results.runs.flatMap((run) =>
      run.title === title ? (run.recoverySeconds ?? Infinity) : [],
    );
    const cells = [median(seconds), Math.max(...seconds)].map((each) =>
      each === Infinity ? TOO_SLOW : `${each} s`,
    );
    return [title, ...cells];
  });
  return `${markdownTable(["Scenario", "Median recovery", "Worst recovery"], rows, 1)}\n\n${describeRun(results)}`;
}

/** The table in bench/README.md. */
export function overloadOverview(results: OverloadResults): string {
  const rows = results.runs.map((run) => [...cellsOf(run), formatInteger(run.sendLagP99Ms)]);
  return [
    markdownTable([...HEADINGS, "Send lag, p99 ms"], rows, 1),
    "",
    describeRun(results),
    `Where the send lag is above ${MAX_SEND_LAG_MS} ms, the load generator was overloaded too.`,
  ].join("\n");
}

/** The table that the benchmark prints. */
export function overloadReport(results: OverloadResults): string {
  const { runs, load, loadAfter, deadlineMs } = results;
  const rows = runs.map((run) => [
    ...cellsOf(run),
    percent(run.rejected, run.requests, 1),
    percent(run.failed, run.requests, 1),
    formatInteger(run.p99Ms),
    run.bystander ? formatInteger(run.bystander.p99Ms) : "",
    formatInteger(run.sendLagP99Ms),
  ]);
  const headings = ["Rejected", "Failed", "p99 ms", "Other clients, p99 ms", "Send lag, p99 ms"];
  return [
    markdownTable([...HEADINGS, ...headings], rows, 1),
    "",
    `- ${describeConditions(results)}`,
    `- The load was ${load} % of the capacity and then ${loadAfter} %, with a deadline of ${deadlineMs} ms.`,
    `- Failed liveness probes: ${runs.reduce((sum, run) => sum + run.failedLivenessProbes, 0)}.`,
  ].join("\n");
}
