import { readError, type ReadError } from "../../core/ports/replica-store.ts";
import type { Timers } from "../../core/ports/runtime.ts";
import { withTimeout } from "../../core/scheduling.ts";

const READ_TIMEOUT_MS = 10_000;

/**
 * Resolves with the read's result, or with `failed` after READ_TIMEOUT_MS, so that a hung disk cannot block
 * an admin request.
 */
export function withReadTimeout<T>(
  read: Promise<T>,
  { timers, timeoutScale }: { readonly timers: Pick<Timers, "after">; readonly timeoutScale: number },
): Promise<T | ReadError> {
  const timeoutMs = READ_TIMEOUT_MS * timeoutScale;
  const message = `storage read timed out after ${timeoutMs / 1_000} s: check whether this node's disk is hung, then retry`;
  return withTimeout(read, timeoutMs, timers, readError(message));
}
