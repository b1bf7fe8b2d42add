import type { CommitPoint } from "../../codec/codec.ts";
import { counterOrigin } from "../../counters.ts";
import {
  type Database,
  DatabaseError,
  type HintsLoss,
  type HintsCommitPoint,
  type PersistedIdentity,
  maxGcEpoch,
  INITIAL_GC_EPOCH,
  type OpenedStore,
  type GcEpoch,
  type StoreIdentity,
} from "../../ports/database.ts";
import { generateId, type Random } from "../../ports/runtime.ts";
import { type Ballot, maxBallot } from "../../version/consensus.ts";
import { maxRank, type Rank } from "../../version/rank.ts";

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
export class DataDbIdentity {
  readonly opened: OpenedStore;
  readonly #database: Database;
  #identity: StoreIdentity;
  #pendingIdentity: PersistedIdentity | undefined;
  #pendingGcEpoch: GcEpoch | undefined;
  /** Kept even if a commit fails, so that the commit that ends a recovery always includes the raised bound. */
  #ballotBound: Ballot | undefined;
  #rankFloor: Rank | undefined;
  #written: StoreIdentity | undefined;
  #commitPoint: CommitPoint;

  readonly #hints: HintsDbIdentity;

  /** Throws DatabaseError if a file is unreadable. */
  constructor(database: Database, random: Random, hintsDatabase: Database) {
    this.#database = database;
    const found = database.identity();
    this.#hints = new HintsDbIdentity(hintsDatabase, found, random);
    this.#identity = found ?? {
      storeId: generateId(random),
      sequence: counterOrigin.value,
      gcEpoch: INITIAL_GC_EPOCH,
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
    this.#ballotBound = this.#identity.ballotBound;
    this.#rankFloor = this.#identity.rankFloor;
    this.opened = {
      rankFloor: this.#rankFloor,
      ballotBound: this.#ballotBound,
      storeId: foundId,
      sequence: foundSequence,
      lostStores,
      recovering,
      hasLocalEvidence,
      ...(this.#identity.lostRows && { lostRows: this.#identity.lostRows }),
      runId: generateId(random),
      isNew: this.#identity.isNew === true,
      hintsLost: this.#hints.loss,
      gcEpoch: { data: this.#identity.gcEpoch, hints: this.#hints.gcEpoch },
    };
    const { storeId, sequence } = this.#identity;
    this.#commitPoint = { storeId, runId: this.opened.runId, sequence };
    const { tracked } = this.#hints;
    const isKnown = tracked.storeId === found?.hints?.storeId && tracked.sequence === found.hints.sequence;
    this.#identity = { ...this.#identity, hints: tracked };
    if (found === undefined || !isKnown) writeNow(database, this.#identity);
  }

  get hints(): HintsDbIdentity {
    return this.#hints;
  }

  /** Returns the same object until the next commit. */
  get commitPoint(): CommitPoint {
    return this.#commitPoint;
  }

  /** Takes effect when the open transaction commits. */
  update(identity: PersistedIdentity): void {
    this.#pendingIdentity = identity;
  }

  /** Takes effect in both databases when their open transactions commit. */
  advanceGcEpoch(gcEpoch: GcEpoch): void {
    this.#pendingGcEpoch = maxGcEpoch(this.#pendingGcEpoch ?? this.#identity.gcEpoch, gcEpoch);
    this.#hints.advanceGcEpoch(gcEpoch);
  }

  /** Takes effect with the next commit. */
  raiseBallotBound(bound: Ballot): void {
    this.#ballotBound = maxBallot(this.#ballotBound ?? bound, bound);
  }

  /** Takes effect with the next commit. */
  raiseRankFloor(floor: Rank): void {
    this.#rankFloor = maxRank(this.#rankFloor, floor);
  }

  /** Call this once in each transaction that changes data.db. */
  advance(): void {
    const { storeId, lostStores, recovering, hasLocalEvidence, lostRows } =
      this.#pendingIdentity ?? this.#identity;
    const isNew = this.#pendingIdentity === undefined ? this.#identity.isNew : undefined;
    const { tracked: hints } = this.#hints;
    const sequence = this.#commitPoint.sequence + 1;
    const gcEpoch = this.#pendingGcEpoch ?? this.#identity.gcEpoch;
    this.#written = {
      storeId,
      lostStores,
      recovering,
      hasLocalEvidence,
      ...(lostRows && { lostRows }),
      sequence,
      gcEpoch,
      ballotBound: this.#ballotBound,
      rankFloor: this.#rankFloor,
      isNew,
      hints,
    };
    this.#database.writeIdentity(this.#written);
  }

  committed(): void {
    if (this.#written === undefined) return;
    this.#identity = this.#written;
    const { storeId, sequence } = this.#identity;
    this.#commitPoint = { storeId, runId: this.opened.runId, sequence };
    this.discardPending();
  }

  discardPending(): void {
    this.#written = undefined;
    this.#pendingIdentity = undefined;
    this.#pendingGcEpoch = undefined;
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
export class HintsDbIdentity {
  readonly loss: HintsLoss | undefined;
  readonly #hints: Database;
  #identity: StoreIdentity;
  #written: StoreIdentity | undefined;
  #pendingGcEpoch: GcEpoch | undefined;
  /** What data.db must keep recording about hints.db until the loss is accepted. */
  readonly #tracked: HintsCommitPoint;
  #isAccepted: boolean;

  /**
   * @param data the identity of data.db when it was opened, or undefined if it is new. Throws DatabaseError.
   */
  constructor(hints: Database, data: StoreIdentity | undefined, random: Random) {
    this.#hints = hints;
    const found = hints.identity();
    this.loss = detectLoss(found, data);
    this.#isAccepted = this.loss === undefined;
    this.#tracked = data?.hints ?? NEVER_SEEN;
    const isUsable = found !== undefined && this.loss !== "rolled_back";
    // A new file has no rows, so it can start at the GC epoch of data.db.
    const gcEpoch = found?.gcEpoch ?? data?.gcEpoch ?? INITIAL_GC_EPOCH;
    this.#identity = isUsable
      ? found
      : {
          storeId: generateId(random),
          sequence: counterOrigin.value,
          gcEpoch,
          lostStores: [],
          recovering: false,
          hasLocalEvidence: false,
        };
    if (!isUsable) writeNow(hints, this.#identity);
  }

  get gcEpoch(): GcEpoch {
    return this.#identity.gcEpoch;
  }

  /** What the next commit of data.db records about hints.db. */
  get tracked(): HintsCommitPoint {
    if (!this.#isAccepted) return this.#tracked;
    const { storeId, sequence } = this.#identity;
    return { storeId, sequence };
  }

  /**
   * Makes data.db track this hints.db. Call it once the loss of the previous file has been announced, or if there was
   * no previous file.
   */
  acceptLoss(): void {
    this.#isAccepted = true;
  }

  /** Takes effect when the open transaction commits. */
  advanceGcEpoch(gcEpoch: GcEpoch): void {
    this.#pendingGcEpoch = maxGcEpoch(this.#pendingGcEpoch ?? this.#identity.gcEpoch, gcEpoch);
  }

  /** Call this once in each transaction that changes hints.db. */
  advance(): void {
    const { sequence, gcEpoch } = this.#identity;
    this.#written = { ...this.#identity, sequence: sequence + 1, gcEpoch: this.#pendingGcEpoch ?? gcEpoch };
    this.#hints.writeIdentity(this.#written);
  }

  committed(): void {
    this.#identity = this.#written ?? this.#identity;
    this.discardPending();
  }

  discardPending(): void {
    this.#written = undefined;
    this.#pendingGcEpoch = undefined;
  }
}

/** Recorded when both databases are new, until `acceptLoss` is called. */
const NEVER_SEEN: HintsCommitPoint = { storeId: "", sequence: 0 };

function detectLoss(
  found: StoreIdentity | undefined,
  data: StoreIdentity | undefined,
): HintsLoss | undefined {
  // If both files are new, this is either a first start or a lost disk. `HintLosses` tells them apart by whether the
  // node has a ring.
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
    if (!(error instanceof DatabaseError)) throw error;
  }
}
