import type { RoundStep } from "../round-observer.ts";
import type { FaultKind, Scenario } from "../scenario.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import type { FaultAction } from "./fault-action.ts";

/**
 * Faults that strike at a step of a conditional request's round. A round lasts milliseconds, so faults at random
 * times rarely fall between two of its steps.
 */

/** A fault at the node's `count`-th message of this step. */
export interface RoundFault extends Omit<RoundStep, "to"> {
  readonly count: number;
  readonly kind: FaultKind;
  readonly fault: FaultAction;
}

/** Decides whether a fault strikes at this message. */
export function generateRoundFault(
  { conditional, dataLossNodes, faults, nodes }: Scenario,
  { step, node, to }: RoundStep,
  random: SeededRandom,
): Pick<RoundFault, "kind" | "fault"> | undefined {
  const strikes = (kind: FaultKind, factor = 1): boolean =>
    faults.has(kind) && random.chance(factor * conditional!.roundFaultRate);
  const others = nodes.map(({ id }) => id).filter((id) => id !== node);
  if (step === "vote") {
    const downMs = random.skewed(1, 100);
    if (strikes("voter_crash")) return { kind: "voter_crash", fault: { kind: "kill", node, downMs } };
    if (!dataLossNodes.has(node) || !strikes("voter_wipe", 2)) return undefined;
    const loss = { node, databases: ["data"], ageMs: 0, downMs, includesAcks: random.chance(0.5) } as const;
    return { kind: "voter_wipe", fault: { kind: "lost_database", ...loss } };
  }
  if (strikes("round_delay", 2)) {
    const durationMs = random.skewed(20, 1_500);
    const fault = random.pick<FaultAction>([
      { kind: "clog", from: [node], to, durationMs },
      // The proposer hears its votes late, and meanwhile the next owner takes over.
      { kind: "clog", from: others, to: node, durationMs },
      { kind: "slow_disk", node: to, slowness: random.between(20, 200), durationMs },
      { kind: "pause", node, durationMs },
    ]);
    return { kind: "round_delay", fault };
  }
  if (step === "prepare" || !strikes("proposer_cut_off")) return undefined;
  const peers = random.pick([others, others, [to], others.filter((id) => id !== to)]);
  const blocked = peers.flatMap((peer) => [[node, peer] as const, [peer, node] as const]);
  const fault = random.pick<FaultAction>([
    { kind: "isolation", blocked, durationMs: random.skewed(100, 3_000) },
    { kind: "isolation", blocked, durationMs: random.skewed(100, 3_000) },
    { kind: "power_loss", node, downMs: random.skewed(20, 2_000) },
  ]);
  return { kind: "proposer_cut_off", fault };
}
