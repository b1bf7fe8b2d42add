import type { Fault } from "../fault.ts";
import { disks } from "./disks.ts";
import { netsplits } from "./netsplits.ts";
import { processes } from "./processes.ts";

/**
 * One scenario of the fault tests: a fault and a write quorum, with or without ring changes. Every scenario
 * runs all workloads.
 */
export interface Cell {
  readonly fault: Fault;
  readonly w: number;
  /** Whether nodes join, leave and are replaced during the fault (ring-change-load.ts). */
  readonly changes: boolean;
}

export const allFaults: readonly Fault[] = [...processes, ...netsplits, ...disks];

export const allCells: readonly Cell[] = allFaults.flatMap((fault) =>
  [false, true].flatMap((changes) => fault.writeQuorums.map((w) => ({ fault, w, changes }))),
);

export function cellName({ fault, w, changes }: Cell): string {
  return `${fault.name}, W=${w}${changes ? ", ring changes" : ""}`;
}
