import type { Response } from "express";
import type { AdminRing } from "../../contract/admin-types.ts";
import type { Refusal } from "../../core/refusal.ts";
import type {
  RecoveryRefusalCode,
  SubmissionRefusalCode,
} from "../../core/ring-change/change-submissions.ts";
import { sendError } from "../server/express-conventions.ts";

/**
 * Why the admin API refuses a request. 400: no cluster could grant it. 409: this one cannot, as it is now.
 * 503: try again.
 */
const STATUS = {
  nothing_to_change: 400,
  wrong_type: 400,
  unequal_replacement: 400,
  named_twice: 400,
  invalid_document: 400,
  invalid_request: 400,
  no_replica: 404,
  change_under_way: 409,
  unknown_node: 409,
  already_member: 409,
  too_few_members: 409,
  too_many_members: 409,
  no_change: 409,
  other_change: 409,
  wrong_phase: 409,
  nothing_to_admit: 409,
  nothing_to_release: 409,
  nothing_to_configure: 409,
  epoch_passed: 409,
  overtaken: 409,
  not_joinable: 409,
  majority_survives: 409,
  ring_exists: 409,
  busy: 409,
  identity_refused: 409,
  version_passed: 412,
  no_ring: 503,
  members_unreachable: 503,
  storage_failed: 503,
} as const satisfies Readonly<Record<SubmissionRefusalCode | RecoveryRefusalCode, number>> &
  Readonly<Record<string, number>>;

export type AdminRefusal<Code extends keyof typeof STATUS = keyof typeof STATUS> = Refusal<Code>;

/** Sends what was asked for as JSON, or why it is refused. `ring`: the one that a 409 of a change shows. */
export function answer(response: Response, outcome: object | AdminRefusal, ring?: AdminRing): void {
  if (!isRefusal(outcome)) {
    response.json(outcome);
    return;
  }
  const { code, message } = outcome;
  const status = STATUS[code];
  const more = status === 503 ? { maybeApplied: false } : status === 409 ? { ring } : {};
  sendError(response, { status, code, message, ...more });
}

function isRefusal(outcome: object | AdminRefusal): outcome is AdminRefusal {
  return "kind" in outcome && outcome.kind === "refused";
}
