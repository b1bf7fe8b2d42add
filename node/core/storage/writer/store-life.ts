import { drawId, type Random } from "../../ports/world.ts";
import { HintsDbLife, writeNow } from "./hints-db-life.ts";
import {
  type Database,
  type KeptIdentity,
  laterSeals,
  NO_SEALS,
  type OpenedStore,
  type SealClock,
  type StoreIdentity,
  type TombstoneCount,
} from "../../ports/database.ts";
import type { StorePoint } from "../../bytes/store-point.ts";

/**
 * The identity of data.db and its number of commits, which are part of each acknowledgement. The number is
 * written in the transaction that it counts. So if a file comes back with a smaller number than was once
 * acknowledged, it has lost commits.
 *
 * Invariant: `point` is on stable storage. After a failed commit it stays the same, whatever the disk may
 * have kept.
 */
export class StoreLife {
  readonly opened: OpenedStore;
  /** Undefined if the file does not say. */
  readonly tombstonesFound: TombstoneCount | undefined;
  readonly #database: Database;
  #identity: StoreIdentity;
  #changed: KeptIdentity | undefined;
  #reached: SealClock | undefined;
  #written: StoreIdentity | undefined;
  #point: StorePoint;

  readonly #hints: HintsDbLife;

  /** Throws DatabaseFailure if a file cannot be read. */
  constructor(database: Database, random: Random, hintsDatabase: Database) {
    this.#database = database;
    const found = database.identity();
    this.#hints = new HintsDbLife(hintsDatabase, found, random);
    this.tombstonesFound = found?.tombstones;
    this.#identity = found ?? {
      storeId: drawId(random),
      sequence: 0,
      seals: NO_SEALS,
      lostStores: [],
      recovering: false,
      hasLocalEvidence: false,
      isNew: true,
    };
    const {
      storeId: foundId,
      sequence: foundSequence,
      lostStores,
      recovering,
      hasLocalEvidence,
    } = this.#identity;
    this.opened = {
      storeId: foundId,
      sequence: foundSequence,
      lostStores,
      recovering,
      hasLocalEvidence,
      runId: drawId(random),
      isNew: this.#identity.isNew === true,
      hintsLost: this.#hints.loss,
      seals: { data: this.#identity.seals, hints: this.#hints.seals },
    };
    const { storeId, sequence } = this.#identity;
    this.#point = { storeId, runId: this.opened.runId, sequence };
    const { remembered } = this.#hints;
    const isKnown =
      remembered.storeId === found?.hints?.storeId && remembered.sequence === found.hints.sequence;
    this.#identity = { ...this.#identity, hints: remembered };
    if (found === undefined || !isKnown) writeNow(database, this.#identity);
  }

  get hints(): HintsDbLife {
    return this.#hints;
  }

  /** The same object until the next commit. */
  get point(): StorePoint {
    return this.#point;
  }

  /** Takes effect when the open transaction commits. */
  change(identity: KeptIdentity): void {
    this.#changed = identity;
  }

  /** Takes effect when the open transactions commit, in both databases. */
  reach(clock: SealClock): void {
    this.#reached = laterSeals(this.#reached ?? this.#identity.seals, clock);
    this.#hints.reach(clock);
  }

  /** Call this once in each transaction that changes data.db. */
  advance(tombstones: TombstoneCount): void {
    const { storeId, lostStores, recovering, hasLocalEvidence } = this.#changed ?? this.#identity;
    const isNew = this.#changed === undefined ? this.#identity.isNew : undefined;
    const { remembered: hints } = this.#hints;
    const sequence = this.#identity.sequence + 1;
    const seals = this.#reached ?? this.#identity.seals;
    this.#written = {
      storeId,
      lostStores,
      recovering,
      hasLocalEvidence,
      sequence,
      seals,
      isNew,
      hints,
      tombstones,
    };
    this.#database.writeIdentity(this.#written);
  }

  committed(): void {
    if (this.#written === undefined) return;
    this.#identity = this.#written;
    const { storeId, sequence } = this.#identity;
    this.#point = { storeId, runId: this.opened.runId, sequence };
    this.failed();
  }

  /** The transaction has ended: forgets what it was to write. */
  failed(): void {
    this.#written = undefined;
    this.#changed = undefined;
    this.#reached = undefined;
  }
}
