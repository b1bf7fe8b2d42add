import type { StorePoint } from "../../codec/codec.ts";
import {
  type Database,
  DatabaseFailure,
  type HintsLoss,
  type HintsPoint,
  type KeptIdentity,
  laterSeals,
  NO_SEALS,
  type OpenedStore,
  type SealClock,
  type StoreIdentity,
} from "../../ports/database.ts";
import { drawId, type Random } from "../../ports/runtime.ts";

/**
 * Maintains the identity rows of both databases, from which a node detects lost, replaced and rolled-back
 * files.
 */


/**
 * The identity and commit count of data.db, which are part of every acknowledgment. The count is written in
 * the transaction that it counts, so a file with a lower count than was once acknowledged has lost commits.
 *
 * Invariant: `commitPoint` is durable. A failed commit leaves it unchanged, whatever may have reached the
 * disk.
 */
export class StoreLife {
  readonly opened: OpenedStore;
  readonly #database: Database;
  #identity: StoreIdentity;
  #changed: KeptIdentity | undefined;
  #reached: SealClock | undefined;
  #written: StoreIdentity | undefined;
  #point: StorePoint;

  readonly #hints: HintsDbLife;

  /** Throws DatabaseError if a file is unreadable. */
  constructor(database: Database, random: Random, hintsDatabase: Database) {
    this.#database = database;
    const found = database.identity();
    this.#hints = new HintsDbLife(hintsDatabase, found, random);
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

  /** Returns the same object until the next commit. */
  get point(): StorePoint {
    return this.#point;
  }

  /** Takes effect when the open transaction commits. */
  change(identity: KeptIdentity): void {
    this.#changed = identity;
  }

  /** Takes effect in both databases when their open transactions commit. */
  reach(clock: SealClock): void {
    this.#reached = laterSeals(this.#reached ?? this.#identity.seals, clock);
    this.#hints.reach(clock);
  }

  /** Call this once in each transaction that changes data.db. */
  advance(): void {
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

  /** Discards the pending changes at the end of a transaction. */
  failed(): void {
    this.#written = undefined;
    this.#changed = undefined;
    this.#reached = undefined;
  }
}

/**
 * The identity and commit count of hints.db, which data.db records as of its own last commit. If the hints.db
 * found at startup is new, is a different file or has fewer commits, acknowledged hints have been lost, and
 * only anti-entropy among the owners can make up for them.
 *
 * Invariants:
 *
 * - data.db records only what is already durable in hints.db, so a crash is never mistaken for a loss.
 * - data.db keeps the old values until `acceptLoss`, so a restart detects the loss again.
 */
export class HintsDbLife {
  readonly loss: HintsLoss | undefined;
  readonly #hints: Database;
  #identity: StoreIdentity;
  #written: StoreIdentity | undefined;
  #reached: SealClock | undefined;
  /** What data.db must keep recording about hints.db until the loss is accepted. */
  readonly #remembered: HintsPoint;
  #isAccepted: boolean;

  /**
   * @param data the identity of data.db when it was opened, or undefined if it is new. Throws DatabaseError.
   */
  constructor(hints: Database, data: StoreIdentity | undefined, random: Random) {
    this.#hints = hints;
    const found = hints.identity();
    this.loss = lossOf(found, data);
    this.#isAccepted = this.loss === undefined;
    this.#remembered = data?.hints ?? NEVER_SEEN;
    const isUsable = found !== undefined && this.loss !== "rolled_back";
    // A new file has no rows, so it can start at the GC epoch of data.db.
    const seals = found?.seals ?? data?.seals ?? NO_SEALS;
    this.#identity = isUsable
      ? found
      : {
          storeId: drawId(random),
          sequence: 0,
          seals,
          lostStores: [],
          recovering: false,
          hasLocalEvidence: false,
        };
    if (!isUsable) writeNow(hints, this.#identity);
  }

  get seals(): SealClock {
    return this.#identity.seals;
  }

  /** What the next commit of data.db records about hints.db. */
  get remembered(): HintsPoint {
    if (!this.#isAccepted) return this.#remembered;
    const { storeId, sequence } = this.#identity;
    return { storeId, sequence };
  }

  /**
   * Makes data.db track this file, once its loss has been announced to the owners or turned out not to be
   * one.
   */
  accept(): void {
    this.#isAccepted = true;
  }

  /** Takes effect when the open transaction commits. */
  reach(clock: SealClock): void {
    this.#reached = laterSeals(this.#reached ?? this.#identity.seals, clock);
  }

  /** Call this once in each transaction that changes hints.db. */
  advance(): void {
    const { sequence, seals } = this.#identity;
    this.#written = { ...this.#identity, sequence: sequence + 1, seals: this.#reached ?? seals };
    this.#hints.writeIdentity(this.#written);
  }

  committed(): void {
    this.#identity = this.#written ?? this.#identity;
    this.failed();
  }

  failed(): void {
    this.#written = undefined;
    this.#reached = undefined;
  }
}

/** Recorded when both databases are new, until `acceptLoss` is called. */
const NEVER_SEEN: HintsPoint = { storeId: "", sequence: 0 };

function lossOf(found: StoreIdentity | undefined, data: StoreIdentity | undefined): HintsLoss | undefined {
  // If both are new, this is a first start or a lost disk. A node that has a ring knows that it is the
  // latter.
  if (data?.hints === undefined) return found === undefined ? "missing" : undefined;
  if (found === undefined) return "missing";
  if (found.storeId !== data.hints.storeId) return data.hints.storeId === "" ? "missing" : "replaced";
  return found.sequence < data.hints.sequence ? "rolled_back" : undefined;
}

/**
 * Writes the identity in its own transaction, so that the next process finds the same one. If that fails, the
 * first commit writes it instead.
 */
function writeNow(database: Database, identity: StoreIdentity): void {
  try {
    database.begin();
    database.writeIdentity(identity);
    database.commit();
  } catch (error) {
    database.rollback();
    if (!(error instanceof DatabaseFailure)) throw error;
  }
}
