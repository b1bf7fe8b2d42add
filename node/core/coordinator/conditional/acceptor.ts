import { toLatin1 } from "../../codec/bytes.ts";
import {
  checked,
  byteString,
  type Codec,
  commitPointCodec,
  literal,
  md5,
  omitted,
  oneOf,
  optional,
  struct,
  text,
  type TypeOf,
  varint,
} from "../../codec/codec.ts";
import { counterOrigin } from "../../counters.ts";
import type { MemoryBudget, Reservation } from "../../memory-budget.ts";
import type { NodeId } from "../../node-id.ts";
import type { IdentityStore } from "../../ports/database.ts";
import type { ReplicaStore } from "../../ports/replica-store.ts";
import type { Runtime } from "../../ports/runtime.ts";
import type { PlanningRing } from "../../ring/preference-list.ts";
import { compareRings, type RingVersion } from "../../ring/ring.ts";
import { batchOf, handleBatches } from "../../rpc/batches.ts";
import { endpoint } from "../../rpc/endpoint.ts";
import type { Rpc } from "../../rpc/rpc.ts";
import type { NodeSettings } from "../../settings.ts";
import { MAX_RECORD_BYTES } from "../../version/codec.ts";
import { type Ballot, ballotCodec, compareBallots, maxBallot, NO_BALLOT } from "../../version/consensus.ts";
import { CLOSE_ROUNDS, type OpenRounds } from "./open-rounds.ts";

/**
 * An owner's side of Paxos (proposer.ts): it promises ballots, and stores a proposal unless it has promised a higher
 * one.
 *
 * Promises are held in memory, so a prepare writes nothing and a rejected request leaves nothing to collect. An
 * acceptor can forget a promise safely by promising more. Its *promise floor*, the only floor in this file, is a
 * promise for all keys. It is raised:
 *
 * - to the promises that are evicted from memory;
 * - at startup, to the *bound*: a ballot in data.db that is kept above every promise;
 * - at the first contact with each peer, to that peer's highest promise, in case the bound was lost with the disk
 *   (repair/recovery/recovery.ts);
 * - above the rounds that a peer wants to close (open-rounds.ts).
 */

export interface AcceptorDeps extends Pick<Runtime, "timers"> {
  readonly budget: MemoryBudget;
  readonly settings: Pick<NodeSettings, "maxPromises" | "ballotBoundStep">;
  readonly ring: Pick<PlanningRing, "current" | "catchUp">;
  readonly rpc: Rpc;
  readonly store: Pick<ReplicaStore, "read" | "store" | "writeError">;
  readonly identity: Pick<IdentityStore, "opened" | "commitPoint" | "raiseBallotBound">;
  readonly openRounds: OpenRounds;
  /** False while this node may have lost a promise or a proposal. */
  readonly mayVote: () => boolean;
}

const MAX_NAME_BYTES = 64 * 1024;

/** The most that a request of a round can do to the key. */
export const INTENT = { read: 0, add: 1, remove: 2 } as const;

const prepareFields = {
  ballot: ballotCodec,
  position: md5,
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
  intent: checked(varint, (intent) => intent <= INTENT.remove, "unknown intent of a round"),
};
const prepareCodec = struct({
  ...prepareFields,
  want: oneOf({ record: literal("record"), digest: literal("digest") }, (want) => want),
});
export type Prepare = TypeOf<typeof prepareCodec>;

/** The record has no versions, only the field with the proposal. */
const acceptCodec = struct({ ballot: ballotCodec, position: md5, record: byteString(MAX_RECORD_BYTES) });
export type Accept = TypeOf<typeof acceptCodec>;

const grantedFields = {
  status: literal("granted"),
  // The vote is durable as of this commit.
  at: commitPointCodec,
  // For a prepare: what the owner has. A "hint" holds part of the record, and a "corrupt" row has lost some or
  // all of it. A "complete" row is a replica whose key has no other open round on this owner (open-rounds.ts). A
  // "lost" row is a loss marker (storage/rows.ts).
  record: optional(byteString(MAX_RECORD_BYTES)),
  source: text<"replica" | "complete" | "hint" | "corrupt" | "lost">(8),
};
const refusals = {
  // The owner has a later ring, or has promised a higher ballot. A new round must exceed all three fields.
  outbid: struct({ status: literal("outbid"), generation: varint, epoch: varint, counter: varint }),
  // The owner's disk is full. It reports that at the prepare, so that a put fails before it may have been applied.
  read_only: struct({ status: literal("read_only") }),
  // The owner is recovering, lacks the ring, or cannot use its disk.
  abstained: struct({ status: literal("abstained") }),
};
// The digest is that of the record, which is left out unless the prepare wants it.
const voteCodec = oneOf(
  { granted: struct({ ...grantedFields, digest: optional(md5) }), ...refusals },
  ({ status }) => status,
);
export type Vote = TypeOf<typeof voteCodec>;

/** Before protocol 8, every prepare wants the record, and no vote has a digest. */
const singlePrepareCodec = struct({ ...prepareFields, want: omitted<Prepare["want"]>("record") });
const singleVoteCodec: Codec<Vote> = oneOf(
  { granted: struct({ ...grantedFields, digest: omitted<Uint8Array | undefined>(undefined) }), ...refusals },
  ({ status }) => status,
);

export const PREPARE = batchOf(
  "conditional.prepare.batch",
  endpoint("conditional.prepare", singlePrepareCodec, singleVoteCodec, "foreground"),
  { request: prepareCodec, response: voteCodec },
);
export const ACCEPT = batchOf(
  "conditional.accept.batch",
  endpoint("conditional.accept", acceptCodec, singleVoteCodec, "foreground"),
);

const ABSTAINED: Vote = { status: "abstained" };

export class Acceptor {
  readonly #deps: AcceptorDeps;
  /** The promises by position, in two generations. The older one is evicted as a whole. */
  #promises = new Map<string, Ballot>();
  #olderPromises = new Map<string, Ballot>();
  #floor: Ballot;
  #highest: Ballot;
  /** The highest counter that this node has seen in any ballot. */
  #counter: number;
  /** The bound that is durable, and the latest one that is being written. */
  #bound: Ballot;
  #raising: { readonly bound: Ballot; readonly isDurable: Promise<boolean> } | undefined;
  /** The accepts that are still being written, by position. */
  readonly #accepting = new Map<string, Promise<unknown>>();

  constructor(deps: AcceptorDeps) {
    this.#deps = deps;
    this.#floor = this.#highest = this.#bound = deps.identity.opened().ballotBound ?? NO_BALLOT;
    this.#counter = Math.max(this.#bound.counter, counterOrigin.value);
    const prepare = async (request: Prepare, from: NodeId, reservation: Reservation): Promise<Vote> => {
      await this.#fetchRing(from, request.ballot);
      return this.prepare(request, reservation);
    };
    const accept = async (request: Accept, from: NodeId): Promise<Vote> => {
      await this.#fetchRing(from, request.ballot);
      return this.accept(request);
    };
    handleBatches(PREPARE, prepare, deps);
    handleBatches(ACCEPT, accept, deps);
    deps.rpc.handle(CLOSE_ROUNDS, (request) => this.#closeRounds(request, request.ballot));
  }

  /** At least as high as every ballot that this node has promised. */
  highest(): Ballot {
    return this.#highest;
  }

  /** Promises the ballot for all keys, because this node may have promised it before and forgotten. */
  raiseFloor(ballot: Ballot): void {
    // Assume unknown open rounds even if the floor is already high enough. A peer's pass may have raised the floor
    // above a prepare that this node granted before it lost its disk, and that round may still be open.
    this.#deps.openRounds.forget();
    if (compareBallots(ballot, this.#floor) <= 0) return;
    this.#floor = ballot;
    void this.#raiseBoundAbove(ballot);
  }

  observeCounter(counter: number): void {
    this.#counter = Math.max(this.#counter, counter);
  }

  /** Returns a counter for a new ballot, which exceeds all that this node has seen by `lead`, at least 1. */
  nextCounter(lead: number): number {
    return (this.#counter += lead);
  }

  /**
   * Refuses lower ballots for the key from now on. Resolves to a refusal, or to undefined once the bound in data.db is
   * above the ballot. The promise itself is only in memory, but the bound keeps it in force after a restart.
   */
  async promise({ ballot, position, intent }: Omit<Prepare, "want">): Promise<Vote | undefined> {
    const refusal = this.#promise(ballot, toLatin1(position));
    if (refusal === undefined && intent !== INTENT.read)
      this.#deps.openRounds.opened(toLatin1(position), ballot);
    return refusal ?? ((await this.#raiseBoundAbove(ballot)) ? undefined : ABSTAINED);
  }

  /** Promises the ballot, and returns the record or its digest, with everything that was accepted before. */
  async prepare(request: Prepare, reservation?: Reservation): Promise<Vote> {
    const { ballot, position, bucket, key, intent, want } = request;
    if (intent === INTENT.add && this.#deps.store.writeError()?.code === "read_only")
      return { status: "read_only" };
    const refusal = await this.promise(request);
    if (refusal !== undefined) return refusal;
    await this.#accepting.get(toLatin1(position));
    // Check for open rounds before the read. Otherwise anti-entropy could bring a peer's proposal after the read, and
    // its round could be closed (open-rounds.ts). The vote would then call a row "complete" that lacks the proposal.
    const replica = this.#deps.openRounds.hasOther(toLatin1(position), ballot) ? "replica" : "complete";
    const read = await this.#deps.store.read({ position, bucket, key, want });
    if (read.kind === "failed") return ABSTAINED;
    const { record, digest, hintFor = [] } = read.kind === "found" ? read : {};
    reservation?.grow(record?.length ?? 0);
    if (reservation?.isExceeded === true) return ABSTAINED;
    const at = this.#deps.identity.commitPoint();
    if (read.kind === "corrupt" && read.isLost)
      return this.#checkRing(ballot) ?? { status: "granted", at, record, digest, source: "lost" };
    const mayLackWrites = read.kind === "corrupt" || read.recovering === true;
    const source = mayLackWrites ? "corrupt" : hintFor.length > 0 ? "hint" : replica;
    return this.#checkRing(ballot) ?? { status: "granted", at, record, digest, source };
  }

  /** Stores the proposal durably, unless a higher ballot has been promised. */
  async accept({ ballot, position, record }: Accept): Promise<Vote> {
    const name = toLatin1(position);
    const refusal = this.#promise(ballot, name);
    if (refusal !== undefined) return refusal;
    // Register the write without yielding, so that later prepares wait for it. Otherwise a prepare with a higher
    // ballot could read the row without this proposal, and both rounds could succeed from the same value.
    const accepting = Promise.all([
      this.#raiseBoundAbove(ballot),
      this.#deps.store.store({ position, record, hintFor: [] }),
      this.#accepting.get(name),
    ]);
    const done = accepting.then(() => undefined);
    this.#accepting.set(name, done);
    const [isBounded, stored] = await accepting;
    if (this.#accepting.get(name) === done) this.#accepting.delete(name);
    if (stored.kind === "failed" && stored.code === "read_only") return { status: "read_only" };
    if (!isBounded || stored.kind === "failed") return ABSTAINED;
    this.#deps.openRounds.accepted(name, ballot);
    const at = stored.at ?? this.#deps.identity.commitPoint();
    // Check the ring again, because a new owner may have copied the row while the proposal waited for the disk. If
    // this vote counted, a majority of the new owners could lack a chosen proposal.
    return (
      this.#checkRing(ballot) ?? {
        status: "granted",
        at,
        record: undefined,
        digest: undefined,
        source: "replica",
      }
    );
  }

  /** See `CLOSE_ROUNDS`. A ballot of an earlier ring needs no higher floor, because `#checkRing` already refuses it. */
  async #closeRounds(ring: RingVersion, ballot: Ballot): Promise<boolean> {
    const current = this.#deps.ring.current();
    if (current === undefined || compareRings(current, ring) !== 0 || compareRings(ballot, ring) > 0)
      return false;
    const accepting = Promise.all(this.#accepting.values());
    if (compareRings(ballot, ring) < 0) return accepting.then(() => true);
    const floor = { ...ballot, counter: ballot.counter + 1 };
    this.#floor = maxBallot(this.#floor, floor);
    const [isBounded] = await Promise.all([this.#raiseBoundAbove(floor), accepting]);
    return isBounded;
  }

  #promise(ballot: Ballot, name: string): Vote | undefined {
    const refusal = this.#checkRing(ballot);
    if (refusal !== undefined) return refusal;
    const promised = this.#promises.get(name) ?? this.#olderPromises.get(name) ?? NO_BALLOT;
    if (compareBallots(ballot, maxBallot(promised, this.#floor)) < 0) return this.#outbid();
    if (this.#promises.size >= this.#deps.settings.maxPromises) {
      for (const evicted of this.#olderPromises.values()) this.#floor = maxBallot(this.#floor, evicted);
      [this.#olderPromises, this.#promises] = [this.#promises, new Map()];
    }
    this.#promises.set(name, ballot);
    return undefined;
  }

  /** A ballot is valid only in its own ring, which determines the owners. */
  #checkRing(ballot: Ballot): Vote | undefined {
    const ring = this.#deps.ring.current();
    const order = ring === undefined ? -1 : compareRings(ring, ballot);
    if (order > 0) return this.#outbid();
    return order === 0 && this.#deps.mayVote() ? undefined : ABSTAINED;
  }

  #outbid(): Vote {
    const { generation, epoch } = this.#deps.ring.current()!;
    return { status: "outbid", generation, epoch, counter: this.#counter };
  }

  async #fetchRing(from: NodeId, { generation, epoch }: Ballot): Promise<void> {
    const { ring } = this.#deps;
    const [current, wanted] = [ring.current(), { generation, epoch }];
    if (current === undefined || compareRings(current, wanted) < 0) await ring.catchUp(from, wanted);
  }

  /** Notes a promise. The result is false if the bound had to be raised for it, and that failed. */
  #raiseBoundAbove(ballot: Ballot): boolean | Promise<boolean> {
    this.#highest = maxBallot(this.#highest, ballot);
    this.observeCounter(ballot.counter);
    if (compareBallots(ballot, this.#bound) < 0) return true;
    if (this.#raising === undefined || compareBallots(ballot, this.#raising.bound) >= 0) {
      const bound = { ...ballot, counter: ballot.counter + this.#deps.settings.ballotBoundStep };
      const isDurable = this.#deps.identity.raiseBallotBound(bound).then(({ kind }) => {
        if (kind === "ok") this.#bound = maxBallot(this.#bound, bound);
        if (this.#raising?.bound === bound) this.#raising = undefined;
        return kind === "ok";
      });
      this.#raising = { bound, isDurable };
    }
    return this.#raising.isDurable;
  }
}
