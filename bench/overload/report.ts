import { median } from "../median.ts";
import { describeRun, formatInteger, markdownTable } from "../report.ts";
import { type Bystander, FLOOD } from "./scenarios.ts";

/** The results of the overload benchmark, and their tables. */

export interface OverloadResults {
  readonly date: string;
  readonly machine: string;
  /** The commit that was measured. */
  readonly version: string;
  readonly deadlineMs: number;
  readonly runs: readonly Run[];
}

/** One run of one scenario. All rates are in requests per second. */
export interface Run {
  readonly title: string;
  /** The generator fell behind, so the run does not show what the nodes can do. */
  readonly isInvalid?: boolean;
  /** The CPU time that the nodes had together, if they were slowed. */
  readonly nodeCores?: number | undefined;
  /** Undefined if the scenario is a closed loop, which has one phase. */
  readonly capacity: number | undefined;
  readonly phases: readonly PhaseResult[];
  readonly timeline: readonly Second[];
  readonly failedLivenessProbes: number;
}

export interface PhaseResult extends Summary {
  /** The load of an open loop, in percent of the capacity. */
  readonly percent?: number;
  readonly offered: number;
  /** The rate of successful requests. */
  readonly goodput: number;
  readonly bystanders: Partial<Record<Bystander, Summary>>;
  /** Set if the phase follows an overload. Null if the cluster had not recovered at its end. */
  readonly recoverySeconds?: number | null;
  /** Until every client of a closed loop had been served once. Null if one never was. */
  readonly allServedSeconds?: number | null;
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
export const MAX_SEND_LAG_MS = 250;

export const isFlood = ({ phases }: Run): boolean => phases.length === FLOOD.length;

const percent = (share: number): string => `${Number((100 * share).toFixed(1))} %`;
const ratio = (value: number): string => value.toFixed(2);
const seconds = (value: number | null | undefined): string =>
  value === undefined
    ? ""
    : value === null || value === Infinity
      ? "not seen"
      : `${Number(value.toFixed(1))} s`;

function servedShare(...summaries: readonly (Summary | undefined)[]): number {
  const sum = (count: (summary: Summary) => number): number =>
    summaries.reduce((total, summary) => total + (summary ? count(summary) : 0), 0);
  return 1 - sum(({ rejected, failed }) => rejected + failed) / sum(({ requests }) => requests);
}

const overloads = ({ phases }: Run): PhaseResult[] => phases.filter((phase) => (phase.percent ?? 0) > 100);
const goodputAt = (run: Run, overload: number): number => overloads(run)[overload]!.goodput / run.capacity!;
const servedBeside = (run: Run, kind: Bystander): number =>
  servedShare(...overloads(run).map(({ bystanders }) => bystanders[kind]));

/** A column of the tables of floods: its heading, its figure for one run, and its format. */
type Figure = readonly [string, (run: Run) => number, (value: number) => string];

const FIGURES: readonly Figure[] = [
  ["Goodput at 2×", (run) => goodputAt(run, 0), ratio],
  ["Goodput at 4×", (run) => goodputAt(run, 1), ratio],
  [
    "Recovery",
    ({ phases }) => Math.max(...phases.map(({ recoverySeconds: each = 0 }) => each ?? Infinity)),
    seconds,
  ],
  ["Failed at the start", ({ phases }) => 1 - servedShare(phases[0]), percent],
  ["Connected user served", (run) => servedBeside(run, "connected"), percent],
];
const ALL_FIGURES: readonly Figure[] = [
  ["Capacity/s", ({ capacity }) => capacity!, formatInteger],
  ...FIGURES,
  ["New clients served", (run) => servedBeside(run, "new clients"), percent],
  ["Send lag, p99 ms", ({ phases }) => Math.max(...phases.map((each) => each.sendLagP99Ms)), formatInteger],
];

const titleOf = ({ title, isInvalid }: Run): string => (isInvalid === true ? `${title} (invalid)` : title);

/** Each row has the medians of some runs of one scenario. */
function floodTable(figures: readonly Figure[], rows: readonly (readonly Run[])[]): string {
  const cells = (runs: readonly Run[]): string[] =>
    figures.map(([, figure, format]) => {
      const value = median(runs.map(figure));
      return Number.isNaN(value) ? "" : format(value);
    });
  const headings = ["Scenario", ...figures.map(([heading]) => heading)];
  return markdownTable(
    headings,
    rows.map((runs) => [titleOf(runs[0]!), ...cells(runs)]),
    1,
  );
}

export const describeConditions = ({ date, machine, version }: OverloadResults): string =>
  `Measured on ${date} on ${machine}, with DynamoKV at commit ${version}.`;

export function describeProgress({ isInvalid, capacity, nodeCores, phases }: Run): string {
  const served = `served ${phases.map(({ goodput }) => formatInteger(goodput)).join(", ")} per second`;
  const of = capacity === undefined ? "" : `, with a capacity of ${formatInteger(capacity)}`;
  return `${served}${of}${nodeCores === undefined ? "" : ` on ${nodeCores} cores`}${isInvalid === true ? " (invalid)" : ""}`;
}

/** The table for users, with the medians of each scenario's runs. Invalid runs have a row of their own. */
export function overloadSummary(results: OverloadResults): string {
  return `${mediansTable(results.runs)}\n\n${describeRun(results)}`;
}

const mediansTable = (runs: readonly Run[]): string =>
  floodTable(FIGURES, [...Map.groupBy(runs, titleOf).values()]);

/** The table in bench/README.md. */
export function overloadOverview(results: OverloadResults): string {
  return [
    floodTable(
      ALL_FIGURES,
      results.runs.map((run) => [run]),
    ),
    "",
    describeRun(results),
    `A run is invalid if its send lag is above ${MAX_SEND_LAG_MS} ms.`,
  ].join("\n");
}

/** The tables that the benchmark prints. */
export function overloadReport(results: OverloadResults): string {
  const { runs, deadlineMs } = results;
  const floods = runs.filter(isFlood).map((run) => [run]);
  const others = runs
    .filter((run) => !isFlood(run))
    .map((run) => {
      const {
        capacity,
        phases: [phase],
      } = run;
      const { offered, goodput, requests, rejected, failed, p99Ms, allServedSeconds, bystanders } = phase!;
      const [beside] = Object.values(bystanders);
      return [
        titleOf(run),
        capacity === undefined ? "" : formatInteger(capacity),
        ...[offered, goodput].map(formatInteger),
        ...[rejected / requests, failed / requests].map(percent),
        formatInteger(p99Ms),
        seconds(allServedSeconds),
        ...(beside ? [percent(servedShare(beside)), formatInteger(beside.p99Ms)] : ["", ""]),
      ];
    });
  const headings = ["Scenario", "Capacity/s", "Offered/s", "Goodput/s", "Rejected", "Failed", "p99 ms"];
  headings.push("All served after", "Other clients served", "Their p99 ms");
  return [
    floods.length > 0 ? `${floodTable(ALL_FIGURES, floods)}\n` : "",
    floods.length > new Set(floods.flat().map(titleOf)).size
      ? `Medians:\n\n${mediansTable(floods.flat())}\n`
      : "",
    others.length > 0 ? `${markdownTable(headings, others, 1)}\n` : "",
    `- ${describeConditions(results)}`,
    `- The deadline was ${deadlineMs} ms. The goodput of a flood is a share of the capacity.`,
    `- Failed liveness probes: ${runs.reduce((sum, run) => sum + run.failedLivenessProbes, 0)}.`,
  ].join("\n");
}
