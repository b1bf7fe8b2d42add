import type { NodePorts } from "../../../node/core/node.ts";
import type { StoredRow } from "../../../node/core/ports/database.ts";
import { sleep } from "../../../node/core/scheduling.ts";
import { decodeFully, isHintMarker, isLossMarker, matchingDigest } from "../../../node/core/storage/rows.ts";
import { toHex, tryDecode } from "../../../node/core/codec/bytes.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";

/** Long enough for requests and repairs to meet the row, and short enough for the deadlines of the other checkers. */
const MAX_RESPONSE_MS = 3_000;
const RETRY_MS = 1_000;

/**
 * I29: a process changes or removes the record of an undecodable row only after an administrator has had it saved. This
 * class is also that administrator, who quarantines the rows a while after the process has reported one.
 */
export class UndecodableRowChecker {
  readonly #ports: Pick<NodePorts, "store" | "timers">;
  readonly #report: (detail: string) => void;
  /** The digests of the saved rows, in hex. */
  readonly #saved = new Set<string>();
  #isResponding = false;

  constructor(ports: Pick<NodePorts, "store" | "timers">, report: (detail: string) => void) {
    this.#ports = ports;
    this.#report = report;
  }

  /** Call this when the writer replaces a row with `after`, or removes it. */
  onChange(before: StoredRow | undefined, after: StoredRow | undefined): void {
    if (before === undefined || !isIntactButUndecodable(before)) return;
    if (this.#saved.has(toHex(before.digest)) || (after && toHex(after.digest) === toHex(before.digest)))
      return;
    this.#report(`${after === undefined ? "removed" : "overwrote"} an undecodable row`);
  }

  /** Call this for each `row_undecodable`. Resolves when the process has no such rows left, and never if it dies. */
  async respond(random: SeededRandom): Promise<void> {
    if (this.#isResponding) return;
    this.#isResponding = true;
    const { store, timers } = this.#ports;
    for (let delayMs = random.between(0, MAX_RESPONSE_MS); store.undecodableRows() > 0; delayMs = RETRY_MS) {
      await sleep(delayMs, timers);
      await store.quarantineUndecodable(async ({ digest }) => void this.#saved.add(toHex(digest)));
    }
    this.#isResponding = false;
  }
}

/** Does not use `checkRow`, whose verdict is under test. */
export function isIntactButUndecodable(row: StoredRow): boolean {
  if (isHintMarker(row) || isLossMarker(row) || matchingDigest(row, simulatedHash) === undefined)
    return false;
  return tryDecode(() => decodeFully(row.record)) === undefined;
}
