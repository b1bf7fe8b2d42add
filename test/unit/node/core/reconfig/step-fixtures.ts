import type { ChangeRequest } from "../../../../../node/core/reconfig/plan.ts";
import { type Step, applyStep } from "../../../../../node/core/reconfig/transitions.ts";
import type { Ring } from "../../../../../node/core/ring/ring.ts";
import { mustPlan } from "./change-fixtures.ts";
import { ringStoreId } from "../../../../support/virtual/ring-fixtures.ts";

/** Applies a step, and throws if it is invalid. */
export function mustApplyStep(ring: Ring, step: Step): Ring {
  const result = applyStep(ring, step);
  if (result.kind === "failed") throw new Error(result.message);
  return result.ring;
}

export function makeBeginStep(ring: Ring, request: ChangeRequest, changeId = "change-1"): Step {
  const joining = request.joining.map(({ id, zone }) => ({ id, zone, ringStore: ringStoreId(id) }));
  const { nextOwners } = mustPlan(ring, request);
  return { kind: "begin", changeId, type: request.type, joining, leaving: request.leaving, nextOwners };
}

/** Returns the ring after each step of a change. */
export function applyChange(
  ring: Ring,
  request: ChangeRequest,
): Record<"transfer" | "cutover" | "ended" | "canceled", Ring> {
  const changeId = "change-1";
  const transfer = mustApplyStep(ring, makeBeginStep(ring, request, changeId));
  const cutover = mustApplyStep(transfer, { kind: "cutover", changeId });
  return {
    transfer,
    cutover,
    ended: mustApplyStep(cutover, { kind: "end", changeId }),
    canceled: mustApplyStep(transfer, { kind: "cancel", changeId }),
  };
}
