import type { KeyRecord } from "../../../node/core/version/record.ts";
import { nameOf } from "../workload/dot-registry.ts";

/** The bucket that shows the latest value. Only phases/latest.ts uses it. */
export const LATEST_BUCKET = "latest";
const MAX_SIBLINGS = 4;

/** A write that a node coordinates leaves four siblings at most. Merges may leave more. */
export class PileLedger {
  readonly #stored = new Set<string>();
  readonly #violated: (detail: string) => void;

  constructor(violated: (detail: string) => void) {
    this.#violated = violated;
  }

  /** A node writes this record. If a dot in it is new to all nodes, the node has just coordinated it. */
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
