import { median } from "../median.ts";
import type { MeasuredStep, OverloadResult } from "./measure.ts";

/**
 * What an overloaded cluster must achieve, as docs/explanation/benchmarks.md states it. The capacity of a
 * shared machine changes by the minute. So each round measures its own capacity and compares only within
 * itself, and the criteria apply to the medians of all rounds.
 *
 * What must never happen has no median: one lost link or failed probe in any round is too many.
 */
export const GOODPUT_SHARE_MIN = 0.8;
/** Below this, the capacity was measured too low, and the steps that shall show an overload show none. */
export const TWICE_MIN = 1.8;
/** Half of the default deadline: a client that is refused by then can still try another node. */
export const REFUSAL_P99_MS_MAX = 500;
export const UNEXPLAINED_SHARE_MAX = 0.01;
export const RECOVERY_MS_MAX = 10_000;
export const SENT_LATE_SHARE_MAX = 0.01;

/**
 * The figures of one round. Shares are between 0 and 1. The figures from `offeredOverPeak` to
 * `unexplainedShare` show the worst step of 200 % and more. If no such step was asked for, nothing was
 * missed.
 */
export interface Figures {
  /** Share of the requests that the generator sent late, in its worst step. */
  readonly sentLateShare: number;
  /** The offered rate divided by the highest goodput of any step. */
  readonly offeredOverPeak: number;
  readonly goodputShare: number;
  readonly refusedP50Ms: number;
  readonly refusedP99Ms: number;
  /** Share of the requests that were neither good nor refused with Retry-After. */
  readonly unexplainedShare: number;
  /** Infinity: the cluster did not recover within the round. 0: no step for it was asked for. */
  readonly recoveryMs: number;
  readonly probesFailed: number;
  readonly peerDisconnects: number;
}

export function figuresOf(round: OverloadResult): Figures {
  const peak = peakOf(round);
  const twice = round.steps.filter((step) => step.percent >= 200);
  const worst = (figure: (step: MeasuredStep) => number): number => Math.max(0, ...twice.map(figure));
  return {
    sentLateShare: Math.max(0, ...round.steps.map(({ sentLate, due }) => sentLate / Math.max(1, due))),
    offeredOverPeak: Math.min(...twice.map(({ offeredPerSecond }) => offeredPerSecond / peak)),
    goodputShare: Math.min(1, ...twice.map(({ goodPerSecond }) => goodPerSecond / peak)),
    refusedP50Ms: worst(({ refusedMs }) => refusedMs?.p50 ?? 0),
    refusedP99Ms: worst(({ refusedMs }) => refusedMs?.p99 ?? 0),
    unexplainedShare: worst(({ due, good, refused }) => (due - good - refused) / Math.max(1, due)),
    recoveryMs: round.recoveryMs === "never" ? Infinity : (round.recoveryMs ?? 0),
    probesFailed: round.bystanders.probesFailed,
    peerDisconnects: round.bystanders.peerDisconnects,
  };
}

/** Whether the generator kept up. If not, the round shows its limits and not those of the cluster. */
export function isSound({ sentLateShare }: Figures): boolean {
  return sentLateShare <= SENT_LATE_SHARE_MAX;
}

/** The median of each figure, over the sound rounds. */
export function medianFigures(rounds: readonly Figures[]): Figures {
  const sound = rounds.filter(isSound);
  const of = (figure: keyof Figures): number => median(sound.map((round) => round[figure]));
  return {
    sentLateShare: of("sentLateShare"),
    offeredOverPeak: of("offeredOverPeak"),
    goodputShare: of("goodputShare"),
    refusedP50Ms: of("refusedP50Ms"),
    refusedP99Ms: of("refusedP99Ms"),
    unexplainedShare: of("unexplainedShare"),
    recoveryMs: of("recoveryMs"),
    probesFailed: of("probesFailed"),
    peerDisconnects: of("peerDisconnects"),
  };
}

/** The criteria that did not hold, one sentence each. Empty if all held. */
export function failures(rounds: readonly Figures[]): string[] {
  const sound = rounds.filter(isSound);
  if (sound.length * 2 < rounds.length || sound.length === 0) {
    return [
      `the generator sent too late in ${rounds.length - sound.length} of ${rounds.length} rounds: their figures are void`,
    ];
  }
  const figures = medianFigures(rounds);
  const missed: string[] = [];
  if (figures.offeredOverPeak < TWICE_MIN)
    missed.push(`only ${figures.offeredOverPeak.toFixed(1)} times the peak was asked for`);
  if (figures.goodputShare < GOODPUT_SHARE_MIN)
    missed.push(`goodput at twice the capacity was ${shareText(figures.goodputShare)} of the peak`);
  if (figures.refusedP99Ms > REFUSAL_P99_MS_MAX)
    missed.push(`refusals took ${figures.refusedP99Ms.toFixed(0)} ms at the 99th percentile`);
  if (figures.unexplainedShare > UNEXPLAINED_SHARE_MAX)
    missed.push(`${shareText(figures.unexplainedShare)} were neither good nor refused with Retry-After`);
  if (figures.recoveryMs > RECOVERY_MS_MAX) missed.push(`recovery took ${recoveryText(figures.recoveryMs)}`);
  const [probesFailed, peerDisconnects] = [sum(rounds, "probesFailed"), sum(rounds, "peerDisconnects")];
  if (probesFailed > 0) missed.push(`${probesFailed} liveness probes failed`);
  if (peerDisconnects > 0) missed.push(`${peerDisconnects} links between nodes were lost`);
  return missed;
}

export function peakOf({ steps }: OverloadResult): number {
  return Math.max(...steps.map(({ goodPerSecond }) => goodPerSecond));
}

function recoveryText(recoveryMs: number): string {
  return recoveryMs === Infinity ? "longer than the round" : `${recoveryMs} ms`;
}

function sum(rounds: readonly Figures[], figure: keyof Figures): number {
  return rounds.reduce((total, round) => total + round[figure], 0);
}

function shareText(share: number): string {
  return `${(share * 100).toFixed(1)} %`;
}
