import type { ReadError } from "../../core/ports/replica-store.ts";
import type { Timers } from "../../core/ports/runtime.ts";
import { withTimeout } from "../../core/scheduling.ts";

const READ_TIMEOUT_MS = 10_000;
const READ_TIMED_OUT =
  `storage read timed out after ${READ_TIMEOUT_MS / 1_000} s: check whether this node's disk is hung, ` +
  "then retry";

/**
 * Resolves with the read's result, or with `failed` after READ_TIMEOUT_MS, so that a hung disk cannot block
 * an admin request.
 */
export function withReadTimeout<T>(read: Promise<T>, timers: Pick<Timers, "after">): Promise<T | ReadError> {
  return withTimeout(read, READ_TIMEOUT_MS, timers, {
    status: "failed",
    message: READ_TIMED_OUT,
  } as const);
}
