import { type Allows, type Excuse, judge } from "./excuses.ts";
import type { Finding } from "./key-history.ts";

/** The ways in which a correct history is forged, to measure the checkers. */
export const FORGERIES = ["dropped write", "revived write", "doubled increment"] as const;
export type Forgery = (typeof FORGERIES)[number];

/** The kinds of data, by the workload that writes them. */
export const DATA_WORKLOADS = [
  "registers",
  "items",
  "last_write_wins",
  "documents",
  "conditional_writes",
] as const;
export type DataWorkload = (typeof DATA_WORKLOADS)[number];

/** Counts of keys: all that were judged, and those that needed each excuse. Then counts of forged histories. */
export type VerdictCounts = Partial<
  Record<"keys" | Excuse | `${"tried" | "caught"} ${Forgery} in ${DataWorkload}`, number>
>;

/** Reports what the checks of clients' histories find, and counts how often they excuse or overlook something. */
export class Verdicts {
  readonly counts: VerdictCounts = {};
  readonly #counted = new Set<string>();
  readonly #report: (finding: Finding) => void;

  constructor(report: (finding: Finding) => void) {
    this.#report = report;
  }

  /** Runs a check with as few excuses as possible. Returns whether it has passed. */
  judge(key: string, check: (allows: Allows) => Finding | undefined): boolean {
    const { finding, excuses } = judge(check);
    for (const name of ["keys", ...excuses] as const) {
      if (!this.#counted.has(`${name} ${key}`)) this.#count(name);
      this.#counted.add(`${name} ${key}`);
    }
    if (finding !== undefined) this.#report({ kind: finding.kind, detail: `${key}: ${finding.detail}` });
    return finding === undefined;
  }

  /** Runs a check on a forged history, with every excuse that fits. */
  measure(workload: DataWorkload, forgery: Forgery, check: (allows: Allows) => Finding | undefined): void {
    this.#count(`tried ${forgery} in ${workload}`);
    if (check(() => true) !== undefined) this.#count(`caught ${forgery} in ${workload}`);
  }

  #count(name: keyof VerdictCounts): void {
    this.counts[name] = (this.counts[name] ?? 0) + 1;
  }
}
