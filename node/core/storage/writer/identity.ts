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
 * The identity of data.db and its number of commits, which are part of each acknowledgement. The number is
 * written in the transaction that it counts. So if a file comes back with a smaller number than was once
 * acknowledged, it has lost commits.
 *
 * Invariant: `point` is on stable storage. After a failed commit it stays the same, whatever the disk may
 * have kept.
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

  /** Throws DatabaseFailure if a file cannot be read. */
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

  /** The transaction has ended: forgets what it was to write. */
  failed(): void {
    this.#written = undefined;
    this.#changed = undefined;
    this.#reached = undefined;
  }
}

/**
 * The identity of hints.db and its number of commits. data.db remembers both as they were at its own last
 * commit. If the hints.db that is opened is new, is another file, or has fewer commits, acknowledged hints
 * are lost. Then only a comparison of the owners' copies can replace them.
 *
 * Invariants:
 *
 * - data.db is told only what is already on stable storage in hints.db. So no crash looks like a loss.
 * - data.db remembers a loss until `accept`. So a restart finds it again.
 */
export class HintsDbLife {
  readonly loss: HintsLoss | undefined;
  readonly #hints: Database;
  #identity: StoreIdentity;
  #written: StoreIdentity | undefined;
  #reached: SealClock | undefined;
  /** What data.db must remember of hints.db until the loss is accepted. */
  readonly #remembered: HintsPoint;
  #isAccepted: boolean;

  /** @param data what data.db said when it was opened; undefined if it is new. Throws DatabaseFailure. */
  constructor(hints: Database, data: StoreIdentity | undefined, random: Random) {
    this.#hints = hints;
    const found = hints.identity();
    this.loss = lossOf(found, data);
    this.#isAccepted = this.loss === undefined;
    this.#remembered = data?.hints ?? NEVER_SEEN;
    const isUsable = found !== undefined && this.loss !== "rolled_back";
    // A new file has no rows, so it starts with the seal clock of data.db.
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

  /** What the next commit of data.db writes. */
  get remembered(): HintsPoint {
    if (!this.#isAccepted) return this.#remembered;
    const { storeId, sequence } = this.#identity;
    return { storeId, sequence };
  }

  /** The loss was made known to the owners, or there was none. From now on data.db remembers this file. */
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

/** Both databases were new, and `accept` has not yet said that this is no loss. */
const NEVER_SEEN: HintsPoint = { storeId: "", sequence: 0 };

function lossOf(found: StoreIdentity | undefined, data: StoreIdentity | undefined): HintsLoss | undefined {
  // If both are new, it is a first start or a lost disk. A node that has a ring knows that it is a loss.
  if (data?.hints === undefined) return found === undefined ? "missing" : undefined;
  if (found === undefined) return "missing";
  if (found.storeId !== data.hints.storeId) return data.hints.storeId === "" ? "missing" : "replaced";
  return found.sequence < data.hints.sequence ? "rolled_back" : undefined;
}

/**
 * Writes the identity in a transaction of its own, so that the next process finds the same one. If the disk
 * fails, the first commit tries again.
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
