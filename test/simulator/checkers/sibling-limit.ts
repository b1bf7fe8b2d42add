import type { KeyRecord } from "../../../node/core/version/record.ts";
import { formatDot } from "../workload/dot-registry.ts";

/** The last-write-wins bucket that phases/lww-contention.ts configures. */
export const CONFIGURED_LWW_BUCKET = "latest";
const MAX_SIBLINGS = 4;

/**
 * Checks that a coordinated write to the last-write-wins bucket leaves at most four siblings. Merges may
 * leave more.
 */
export class SiblingLimitChecker {
  readonly #storedDots = new Set<string>();
  readonly #reportViolation: (detail: string) => void;

  constructor(reportViolation: (detail: string) => void) {
    this.#reportViolation = reportViolation;
  }

  /**
   * Called when a node writes a record. A dot that no node has stored before means that this node just
   * coordinated the write.
   */
  onWrite({ bucket, siblings }: KeyRecord): void {
    if (utf8.decode(bucket) !== CONFIGURED_LWW_BUCKET) return;
    const dots = siblings.map(({ dot }) => formatDot(dot));
    const isCoordinated = dots.some((dot) => !this.#storedDots.has(dot));
    for (const dot of dots) this.#storedDots.add(dot);
    if (isCoordinated && siblings.length > MAX_SIBLINGS)
      this.#reportViolation(`a write left ${siblings.length} siblings`);
  }
}

const utf8 = new TextDecoder();
