import type { KeyRecord } from "../../../node/core/version/record.ts";
import { nameOf } from "../workload/dot-registry.ts";

/** The last-write-wins bucket that phases/latest.ts configures. */
export const LATEST_BUCKET = "latest";
const MAX_SIBLINGS = 4;

/**
 * Checks that a coordinated write to the last-write-wins bucket leaves at most four siblings. Merges may
 * leave more.
 */
export class PileLedger {
  readonly #stored = new Set<string>();
  readonly #violated: (detail: string) => void;

  constructor(violated: (detail: string) => void) {
    this.#violated = violated;
  }

  /**
   * Called when a node writes a record. A dot that no node has stored before means that this node just
   * coordinated the write.
   */
  wrote({ bucket, siblings }: KeyRecord): void {
    if (utf8.decode(bucket) !== LATEST_BUCKET) return;
    const dots = siblings.map(({ dot }) => nameOf(dot));
    const isCoordinated = dots.some((dot) => !this.#stored.has(dot));
    for (const dot of dots) this.#stored.add(dot);
    if (isCoordinated && siblings.length > MAX_SIBLINGS)
      this.#violated(`a write leaves ${siblings.length} siblings`);
  }
}

const utf8 = new TextDecoder();
