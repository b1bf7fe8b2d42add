import { readFileSync, writeFileSync } from "node:fs";
import { type Schedule, scheduleFromJson, scheduleToJson } from "./schedule.ts";
import type { ViolationKind } from "./violation.ts";

/**
 * A minimized run that once violated an invariant. It is stored in test/simulator/regressions and must keep
 * passing.
 */
export interface Regression {
  readonly violation: ViolationKind;
  /**
   * The seed that it was shrunk from. Unlike the seed, the schedule does not change with the scenario
   * generator.
   */
  readonly seed: number;
  /** The mutant that it detects, or undefined if it found a real bug. */
  readonly mutant: string | undefined;
  readonly schedule: Schedule;
}

export function writeRegression(path: string, { violation, seed, mutant, schedule }: Regression): void {
  const json = { violation, seed, mutant, schedule: scheduleToJson(schedule) };
  writeFileSync(path, `${formatJson(json, "")}\n`);
}

/** Gives one line to each operation, each fault and each field of the scenario, which lie at the third level. */
function formatJson(value: unknown, indent: string): string {
  const inner = `${indent}  `;
  if (Array.isArray(value) && typeof value[0] === "object")
    return `[\n${value.map((each) => inner + JSON.stringify(each)).join(",\n")}\n${indent}]`;
  if (typeof value !== "object" || value === null || Array.isArray(value) || indent.length === 6)
    return JSON.stringify(value);
  const fields = Object.entries(value)
    .filter(([, field]) => field !== undefined)
    .map(([name, field]) => `${inner}"${name}": ${formatJson(field, inner)}`);
  return `{\n${fields.join(",\n")}\n${indent}}`;
}

/** Does not validate the file, because it is part of the repository. */
export function readRegression(path: string): Regression {
  const { schedule, ...rest } = JSON.parse(readFileSync(path, "utf8")) as Regression;
  return { ...rest, schedule: scheduleFromJson(schedule) };
}

/** Lists the operations and faults in chronological order, one per line. */
export function describeRegression({ violation, seed, schedule }: Regression): string {
  const { operations, faults } = schedule;
  const lines = [
    ...operations.map(({ atMs, client, n, kind, key }) => ({ atMs, text: `c${client}.${n} ${kind} ${key}` })),
    ...faults.timed.map(({ atMs, fault }) => ({ atMs, text: JSON.stringify(fault) })),
  ].sort((a, b) => a.atMs - b.atMs);
  const untimed = [
    ...faults.commits.map((crash) => `  during a commit: ${JSON.stringify(crash)}`),
    ...(faults.rounds ?? []).map((fault) => `  during a round: ${JSON.stringify(fault)}`),
  ];
  return [
    `${violation}, from seed ${seed}: ${operations.length} operations, ` +
      `${faults.timed.length + untimed.length} faults`,
    ...lines.map(({ atMs, text }) => `${atMs.toFixed(3).padStart(12)} ${text}`),
    ...untimed,
  ].join("\n");
}
