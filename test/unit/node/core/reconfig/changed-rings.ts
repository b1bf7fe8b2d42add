import type { ChangeRequest } from "../../../../../node/core/reconfig/plan.ts";
import { type Step, takeStep } from "../../../../../node/core/reconfig/transitions.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { planned } from "./change-scenes.ts";
import { storeOf } from "./made-ring.ts";

/** Applies a step, and throws if it is invalid. */
export function stepped(ring: Ring, step: Step): Ring {
  const outcome = takeStep(ring, step);
  if (outcome.kind === "failed") throw new Error(outcome.message);
  return outcome.ring;
}

export function beginningOf(ring: Ring, request: ChangeRequest, changeId = "change-1"): Step {
  const joining = request.joining.map(({ id, zone }) => ({ id, zone, ringStore: storeOf(id) }));
  const { nextOwners } = planned(ring, request);
  return { kind: "begin", changeId, type: request.type, joining, leaving: request.leaving, nextOwners };
}

/** Returns the ring after each step of a change. */
export function changed(
  ring: Ring,
  request: ChangeRequest,
): Record<"transfer" | "flipped" | "ended" | "cancelled", Ring> {
  const changeId = "change-1";
  const transfer = stepped(ring, beginningOf(ring, request, changeId));
  const flipped = stepped(transfer, { kind: "flip", changeId });
  return {
    transfer,
    flipped,
    ended: stepped(flipped, { kind: "end", changeId }),
    cancelled: stepped(transfer, { kind: "cancel", changeId }),
  };
}
