import type { Stored } from "../ports/replica-store.ts";
import type { Timers } from "../ports/runtime.ts";
import { withTimeout } from "../scheduling.ts";

/**
 * How long background work waits for the writer, so that a hung disk does not block it forever. Client requests
 * have their own deadline instead.
 */
export const WRITE_TIMEOUT_MS = 30_000;
export const WRITE_TIMED_OUT = `this node's disk has not finished a write in ${WRITE_TIMEOUT_MS / 1_000} s: check whether it hangs`;

/** The result of a write, or `storage_lost` after WRITE_TIMEOUT_MS. The write may still reach the disk. */
export function storedWithin(stored: Promise<Stored>, timers: Timers): Promise<Stored> {
  return withTimeout(stored, WRITE_TIMEOUT_MS, timers, {
    ok: false,
    code: "storage_lost",
    message: WRITE_TIMED_OUT,
  } as const);
}
