import { coreError } from "../errors.ts";
import type { StoreResult } from "../ports/replica-store.ts";
import type { Timers } from "../ports/runtime.ts";
import { withTimeout } from "../scheduling.ts";

/**
 * How long background work waits for the writer, so that a hung disk does not block it forever. Client requests
 * have their own deadline instead.
 */
export const WRITE_TIMEOUT_MS = 30_000;
export const WRITE_TIMED_OUT = `disk write timed out after ${WRITE_TIMEOUT_MS / 1_000} s: check whether this node's disk is hung`;

/** The result of a write, or `storage_lost` after WRITE_TIMEOUT_MS. The write may still reach the disk. */
export function withWriteTimeout(write: Promise<StoreResult>, timers: Timers): Promise<StoreResult> {
  return withTimeout(write, WRITE_TIMEOUT_MS, timers, coreError("storage_lost", WRITE_TIMED_OUT));
}
