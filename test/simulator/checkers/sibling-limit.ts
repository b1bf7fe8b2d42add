import type { KeyRecord } from "../../../node/core/version/record.ts";
import { LATEST_BUCKET } from "../workload/bucket.ts";
import { formatDot } from "../workload/dot-registry.ts";

const MAX_SIBLINGS = 4;

/**
 * Checks that a coordinated write to the last-write-wins bucket leaves the siblings of at most four requests.
 * Merges may leave more.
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
    if (utf8.decode(bucket) !== LATEST_BUCKET) return;
    const dots = siblings.map(({ dot }) => formatDot(dot));
    const isCoordinated = dots.some((dot) => !this.#storedDots.has(dot));
    for (const dot of dots) this.#storedDots.add(dot);
    const requests = new Set(siblings.map(({ requestHash }, i) => requestHash || dots[i])).size;
    if (isCoordinated && requests > MAX_SIBLINGS) this.#reportViolation(`a write left ${requests} siblings`);
  }
}

const utf8 = new TextDecoder();
