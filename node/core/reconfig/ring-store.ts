import * as Type from "typebox/type";
import { parseDocument, randomIdSchema, taggedValidator, validator } from "../codec/schema.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import type { Digester, RingStore, Runtime } from "../ports/runtime.ts";
import { RingInvalid, ringSchema, withDigest } from "../ring/document.ts";
import { acceptanceSchema, ballotSchema, fromAcceptanceJson, toAcceptanceJson } from "./messages.ts";
import {
  answerBallot,
  type Ballots,
  type PaxosAnswer,
  type PaxosMessage,
  type PaxosQuestion,
  type Proposal,
} from "./paxos.ts";
import { type RingState, type RingRefusal, serving, type ServingRing } from "./ring-state.ts";

/**
 * The ring store: the file that holds a node's ring state (ring-state.ts), including its Paxos promises and
 * votes.
 */


/** The version of the file format. */
const VERSION = 1;

const checkVersion = validator(Type.Object({ version: Type.Literal(VERSION) }), RingInvalid);
const checkFile = taggedValidator(
  "state",
  {
    none: Type.Object({ ringStore: randomIdSchema }),
    proposed: Type.Object({ ringStore: randomIdSchema, ring: ringSchema }),
    serving: Type.Object({
      ringStore: randomIdSchema,
      ring: ringSchema,
      promised: Type.Optional(ballotSchema),
      accepted: Type.Optional(acceptanceSchema),
      recovery: Type.Optional(ringSchema),
    }),
  },
  RingInvalid,
);

/** The contents of a new, empty ring store. `store` is its randomly generated ID. */
export function newRingStore(store: string): Uint8Array {
  return encodeKept({ state: "none", store });
}

/** Encodes the state as a JSON object, which includes the acceptor state if there is an active ring. */
export function encodeKept(kept: RingState): Uint8Array {
  const { state, store } = kept;
  const fields =
    state === "none" ? {} : state === "proposed" ? { ring: kept.ring } : ballotsToJson(kept.ballots);
  return new TextEncoder().encode(JSON.stringify({ version: VERSION, state, ringStore: store, ...fields }));
}

/** Throws RingInvalid. A node that cannot read its promises must not continue as if it had made none. */
export function decodeKept(bytes: Uint8Array, hash: Digester): RingState {
  const document = parseDocument(bytes, Infinity, RingInvalid);
  checkVersion(document);
  const file = checkFile(document);
  const store = file.ringStore;
  if (file.state === "none") return { state: "none", store };
  if (file.state === "proposed") return { state: "proposed", store, ...withDigest(file.ring, hash) };
  return serving({
    served: withDigest(file.ring, hash),
    store,
    promised: file.promised,
    accepted: file.accepted && fromAcceptanceJson(file.accepted, hash),
    ...(file.recovery && { recovery: withDigest(file.recovery, hash) }),
  });
}

function ballotsToJson({ served, promised, accepted, recovery }: Ballots): object {
  return {
    ring: served.ring,
    promised,
    accepted: accepted && toAcceptanceJson(accepted),
    recovery: recovery?.ring,
  };
}

interface StoredRingDeps extends Runtime {
  readonly store: RingStore;
  /** Called synchronously when `ringState` changes to a different active ring. */
  readonly onServed: (kept: ServingRing) => void;
}

/** Further updates are rejected while this many are waiting for the disk, and the caller retries. */
const MAX_WAITING = 64;
/** The state before `load`. */
const UNREAD: RingState = { state: "none", store: "" };

export class StoredRing {
  readonly #parts: StoredRingDeps;
  #kept: RingState = UNREAD;
  #lastChange: Promise<unknown> = Promise.resolve();
  #waiting = 0;

  constructor(parts: StoredRingDeps) {
    this.#parts = parts;
  }

  get kept(): RingState {
    return this.#kept;
  }

  /** Throws if the store is unreadable or invalid. */
  load(): void {
    const { store, hash } = this.#parts;
    this.#show(decodeKept(store.load(), hash));
  }

  /**
   * Runs `update` after all earlier ones, so that it sees their result. Fails with "busy" if too many wait.
   */
  async oneByOne<T>(change: () => Promise<T>): Promise<T | RingRefusal> {
    if (this.#waiting >= MAX_WAITING) {
      const message = `${nodeName(this.#parts.self)} still has to store ${MAX_WAITING} ring changes. Retry in a few seconds.`;
      return { kind: "failed", code: "busy", message };
    }
    this.#waiting++;
    const done = this.#lastChange.then(change);
    this.#lastChange = done.then(
      () => this.#waiting--,
      () => this.#waiting--,
    );
    return done;
  }

  /**
   * Persists the state and only then publishes it, so `ringState` is always on stable storage. Resolves to
   * undefined on success and never rejects. Call only within `serialize`.
   */
  async keep(next: RingState): Promise<RingRefusal | undefined> {
    try {
      await this.#parts.store.save(encodeKept(next));
    } catch (error) {
      return this.failed(error instanceof Error ? error.message : "unknown error");
    }
    this.#show(next);
    return undefined;
  }

  failed(reason: string): RingRefusal {
    const message = `${nodeName(this.#parts.self)} could not store the ring: ${reason}`;
    return { kind: "failed", code: "storage_failed", message };
  }

  #show(next: RingState): void {
    const before = this.#kept;
    this.#kept = next;
    const wasServed = before.state === "serving" && next.state === "serving" && before.digest === next.digest;
    if (next.state === "serving" && !wasServed) this.#parts.onServed(next);
  }
}

/** This node's Paxos acceptor. Each promise and vote is on disk before any other node can learn of it. */
export class RingVotes {
  readonly #self: NodeId;
  readonly #stored: StoredRing;

  constructor(self: NodeId, stored: StoredRing) {
    this.#self = self;
    this.#stored = stored;
  }

  /** Never rejects. An error does not count as a vote. */
  vote(message: PaxosQuestion): Promise<PaxosAnswer | RingRefusal> {
    return this.#change((ballots) => {
      const { next, answer } = answerBallot(ballots, message, this.#self);
      return { next, value: answer };
    });
  }

  /** Starts this node's next ballot. Undefined if the proposal cannot start one (`attempt` in paxos.ts). */
  attempt(proposal: Proposal): Promise<PaxosMessage | undefined | RingRefusal> {
    return this.#change<PaxosMessage | undefined>((ballots) => {
      const begun = proposal.attempt(ballots);
      return { next: begun?.next ?? ballots, value: begun?.message };
    });
  }

  /** Persists the acceptor state that `update` returns, and then returns its value. */
  #change<T>(change: (ballots: Ballots) => { next: Ballots; value: T }): Promise<T | RingRefusal> {
    return this.#stored.oneByOne(async (): Promise<T | RingRefusal> => {
      const { kept } = this.#stored;
      if (kept.state !== "serving")
        return { kind: "failed", code: "invalid_request", message: `${nodeName(this.#self)} has no ring` };
      const { next, value } = change(kept.ballots);
      const failure = next === kept.ballots ? undefined : await this.#stored.keep(serving(next));
      return failure ?? value;
    });
  }
}
