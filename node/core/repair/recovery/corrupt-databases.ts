import { type NodeId, nodeName } from "../../node-id.ts";
import type { DatabaseName, IdentityStore } from "../../ports/database.ts";
import type { NodeStore } from "../../ports/node-store.ts";
import { survivorsOf } from "../../ring/ring.ts";
import { sleep } from "../../scheduling.ts";
import {
  CONFIRM_RETRY_MS,
  confirmRefill,
  type RefillConfirmation,
  type StaleDataDetectorDeps,
} from "./stale-data.ts";

/**
 * Replaces a database that a running node finds corrupt beyond repair, such as one with an unreadable table
 * page. Most of its rows are still readable and every read verifies them, so the node keeps serving until it
 * is safe to do without them. It then restarts with the file quarantined, and recovers as after a lost disk.
 *
 * Invariant: data.db is quarantined only after the replicas that will refill it have confirmed that they can.
 * A node whose own data.db is corrupt confirms nothing, so two nodes never rely on each other.
 */
export interface CorruptDatabasesDeps extends Pick<
  StaleDataDetectorDeps,
  "self" | "ring" | "rpc" | "timers" | "timeoutScale" | "observer" | "writeQuorum" | "quarantineData"
> {
  readonly store: Pick<NodeStore, "hintOwners"> & Pick<IdentityStore, "rows">;
  readonly isConnected: (peer: NodeId) => boolean;
}

/** Hints that remain after this long without a delivery are taken to be undeliverable. */
const HANDOFF_STALL_MS = 3_000;

export class CorruptDatabases {
  readonly #deps: CorruptDatabasesDeps;
  /** The last attempt to confirm the quarantine of each corrupt database, once there has been one. */
  readonly #corrupt = new Map<DatabaseName, RefillConfirmation | undefined>();
  readonly #ready: DatabaseName[] = [];

  constructor(deps: CorruptDatabasesDeps) {
    this.#deps = deps;
  }

  /** Reports that the database cannot be repaired in place. Idempotent. */
  found(database: DatabaseName, message: string): void {
    if (this.#corrupt.has(database)) return;
    this.#corrupt.set(database, undefined);
    this.#deps.observer.event({ kind: "database_corrupt", database, message });
    void this.#quarantine(database);
  }

  has(database: DatabaseName): boolean {
    return this.#corrupt.has(database);
  }

  /** Which databases are corrupt and what their quarantine waits for. Empty if none is corrupt. */
  describe(): string {
    return [...this.#corrupt]
      .map(([database, confirmation]) => `${database}.db is corrupt${describeWait(confirmation)}.`)
      .join(" ");
  }

  /**
   * Waits for the confirmation, and then for hinted handoff to deliver what is readable. A hint, or the row
   * that a hint marker refers to, may be the last copy of an acknowledged write.
   */
  async #quarantine(database: DatabaseName): Promise<void> {
    const { store, timers, quarantineData } = this.#deps;
    let fewestHints = Infinity;
    for (let stalledMs = 0; fewestHints > 0 && stalledMs < HANDOFF_STALL_MS * this.#deps.timeoutScale;) {
      await sleep(CONFIRM_RETRY_MS, timers);
      const confirmation = database === "data" ? await confirmRefill(this.#deps, 0) : this.#confirmHints();
      this.#corrupt.set(database, confirmation);
      const { hints } = store.rows();
      stalledMs = hints < fewestHints ? 0 : stalledMs + CONFIRM_RETRY_MS;
      fewestHints = confirmation.isConfirmed ? Math.min(fewestHints, hints) : Infinity;
      if (!confirmation.isConfirmed) stalledMs = 0;
    }
    this.#ready.push(database);
    quarantineData([...this.#ready], "corrupt");
  }

  /** No replica can refill hints.db, so it is kept while a member that it has hints for is down. */
  #confirmHints(): RefillConfirmation {
    const { self, ring, store, isConnected } = this.#deps;
    const members = new Set(survivorsOf(ring.current()).map(({ id }) => id));
    const waitingFor = store.hintOwners().filter((id) => id !== self && members.has(id) && !isConnected(id));
    return { isConfirmed: waitingFor.length === 0, waitingFor };
  }
}

function describeWait(confirmation: RefillConfirmation | undefined): string {
  if (confirmation === undefined || confirmation.isConfirmed) return " and is about to be replaced";
  if (confirmation.waitingFor.length === 0) return ", and there is no other replica to refill it";
  const names = confirmation.waitingFor.map(nodeName).join(", ");
  return `. It will be replaced when these nodes are serving with intact data: ${names}`;
}
