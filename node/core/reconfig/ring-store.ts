import * as Type from "typebox/type";
import { parseDocument, randomIdSchema, taggedValidator, validator } from "../codec/schema.ts";
import { coreError } from "../errors.ts";
import { type NodeId, nodeName } from "../node-id.ts";
import { type Digester, generateId, type RingStore, type Runtime } from "../ports/runtime.ts";
import { RingInvalid, ringSchema, withDigest } from "../ring/document.ts";
import { acceptanceSchema, ballotSchema, fromAcceptanceJson, toAcceptanceJson } from "./messages.ts";
import {
  handlePaxosRequest,
  type AcceptorState,
  type PaxosResponse,
  type PaxosMessage,
  type PaxosRequest,
  type Proposal,
} from "./paxos.ts";
import { type RingState, type RingError, serving, type ServingRing } from "./ring-state.ts";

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
  return encodeRingState({ state: "none", store });
}

/** Encodes the state as a JSON object, which includes the acceptor state if there is an active ring. */
export function encodeRingState(ringState: RingState): Uint8Array {
  const { state, store } = ringState;
  const fields =
    state === "none"
      ? {}
      : state === "proposed"
        ? { ring: ringState.ring }
        : acceptorToJson(ringState.acceptor);
  return new TextEncoder().encode(JSON.stringify({ version: VERSION, state, ringStore: store, ...fields }));
}

/** Throws RingInvalid. A node that cannot read its promises must not continue as if it had made none. */
export function decodeRingState(bytes: Uint8Array, hash: Digester): RingState {
  const document = parseDocument(bytes, Infinity, RingInvalid);
  checkVersion(document);
  const file = checkFile(document);
  const store = file.ringStore;
  if (file.state === "none") return { state: "none", store };
  if (file.state === "proposed") return { state: "proposed", store, ...withDigest(file.ring, hash) };
  return serving({
    active: withDigest(file.ring, hash),
    store,
    promised: file.promised,
    accepted: file.accepted && fromAcceptanceJson(file.accepted, hash),
    ...(file.recovery && { recovery: withDigest(file.recovery, hash) }),
  });
}

function acceptorToJson({ active, promised, accepted, recovery }: AcceptorState): object {
  return {
    ring: active.ring,
    promised,
    accepted: accepted && toAcceptanceJson(accepted),
    recovery: recovery?.ring,
  };
}

interface StoredRingDeps extends Runtime {
  readonly store: RingStore;
  /** Called synchronously when `ringState` changes to a different active ring. */
  readonly onActivated: (ringState: ServingRing) => void;
}

/** Further updates are rejected while this many are waiting for the disk, and the caller retries. */
const MAX_WAITING = 64;
/** The state before `load`. */
const NOT_LOADED: RingState = { state: "none", store: "" };

export class StoredRing {
  readonly #deps: StoredRingDeps;
  #ringState: RingState = NOT_LOADED;
  #lastUpdate: Promise<unknown> = Promise.resolve();
  #waiting = 0;
  #replacement: "none" | "pending" | "done" = "none";

  constructor(deps: StoredRingDeps) {
    this.#deps = deps;
  }

  get ringState(): RingState {
    return this.#ringState;
  }

  /** Whether `ringState` still has the ID of a store that must be replaced. */
  get isReplacing(): boolean {
    return this.#replacement === "pending";
  }

  /** Throws if the store is unreadable or invalid. */
  load(): void {
    const { store, hash } = this.#deps;
    this.#publish(decodeRingState(store.load(), hash));
  }

  /**
   * Runs `update` after all earlier ones, so that it sees their result. Fails with "busy" if too many wait.
   */
  async serialize<T>(update: () => Promise<T>): Promise<T | RingError> {
    if (this.#waiting >= MAX_WAITING) {
      const message =
        `${MAX_WAITING} ring updates are already waiting to be saved on ${nodeName(this.#deps.self)}. ` +
        "Retry in a few seconds.";
      return coreError("busy", message);
    }
    this.#waiting++;
    const done = this.#lastUpdate.then<T | RingError>(() =>
      this.isReplacing
        ? this.#saveWithNewId().then<T | RingError>((failure) => failure ?? update())
        : update(),
    );
    this.#lastUpdate = done.then(
      () => this.#waiting--,
      () => this.#waiting--,
    );
    return done;
  }

  /**
   * Gives the store a new ID, as if its file had been lost, but keeps its ring. This happens at most once in a process.
   * Resolves to true once the new ID is on stable storage, and never rejects.
   *
   * Invariant: after the call, no further update starts under the old ID, and so no vote is cast under it.
   */
  async replace(): Promise<boolean> {
    if (this.#replacement === "none") this.#replacement = "pending";
    await this.serialize(() => Promise.resolve());
    return !this.isReplacing;
  }

  async #saveWithNewId(): Promise<RingError | undefined> {
    const [before, store] = [this.#ringState, generateId(this.#deps.random)];
    const failure = await this.persist(
      before.state === "serving" ? serving({ ...before.acceptor, store }) : { ...before, store },
    );
    if (failure === undefined) this.#replacement = "done";
    return failure;
  }

  /**
   * Persists the state and only then publishes it, so `ringState` is always on stable storage. Resolves to
   * undefined on success and never rejects. Call only within `serialize`.
   */
  async persist(next: RingState): Promise<RingError | undefined> {
    try {
      await this.#deps.store.save(encodeRingState(next));
    } catch (error) {
      return this.storageError(error instanceof Error ? error.message : "unknown error");
    }
    this.#publish(next);
    return undefined;
  }

  storageError(reason: string): RingError {
    const message = `failed to save the ring on ${nodeName(this.#deps.self)}: ${reason}`;
    return coreError("storage_failed", message);
  }

  #publish(next: RingState): void {
    const before = this.#ringState;
    this.#ringState = next;
    const wasActive = before.state === "serving" && next.state === "serving" && before.digest === next.digest;
    if (next.state === "serving" && !wasActive) this.#deps.onActivated(next);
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
  vote(message: PaxosRequest): Promise<PaxosResponse | RingError> {
    return this.#update((acceptor) => {
      const { next, response } = handlePaxosRequest(acceptor, message, this.#self);
      return { next, value: response };
    });
  }

  /** Starts this node's next ballot. Undefined if the proposal cannot start one (`attempt` in paxos.ts). */
  attempt(proposal: Proposal): Promise<PaxosMessage | undefined | RingError> {
    return this.#update<PaxosMessage | undefined>((acceptor) => {
      const started = proposal.attempt(acceptor);
      return { next: started?.next ?? acceptor, value: started?.message };
    });
  }

  /** Persists the acceptor state that `update` returns, and then returns its value. */
  #update<T>(update: (acceptor: AcceptorState) => { next: AcceptorState; value: T }): Promise<T | RingError> {
    return this.#stored.serialize(async (): Promise<T | RingError> => {
      const { ringState } = this.#stored;
      if (ringState.state !== "serving")
        return coreError("invalid_request", `${nodeName(this.#self)} has no ring`);
      const { next, value } = update(ringState.acceptor);
      const failure = next === ringState.acceptor ? undefined : await this.#stored.persist(serving(next));
      return failure ?? value;
    });
  }
}
