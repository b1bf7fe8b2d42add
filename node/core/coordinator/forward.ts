import {
  bool,
  byteString,
  list,
  literal,
  oneOf,
  optional,
  type Shape,
  struct,
  text,
  varint,
} from "../codec/codec.ts";
import { isError } from "../errors.ts";
import type { Reservation } from "../memory-budget.ts";
import type { NodeId } from "../node-id.ts";
import type { CancelTimer } from "../ports/runtime.ts";
import { endpoint } from "../rpc/endpoint.ts";
import { type Planned, withRing } from "../rpc/replica-endpoints.ts";
import { coverageShape, dotShape } from "../version/codec.ts";
import { signContext } from "../version/context.ts";
import { timeShape } from "../version/record.ts";
import { withDot } from "../version/vector-clock.ts";
import {
  bestFirst,
  catchUpWithSender,
  type CoordinatorDeps,
  failure,
  handOnDelayMs,
  noRoom,
  planRequest,
  remainingMs,
  type RequestPlan,
} from "./plan.ts";
import { type HandedWrite, timestampsOf } from "./put.ts";
import type { Renewal } from "./renew.ts";
import type { Failure, FailureCode, GetRequest, ReadResult, RenewResult, WriteResult } from "./types.ts";

/**
 * Request forwarding (Dynamo §5): finds a coordinator for a request that this node cannot coordinate, fails
 * over when that node is unresponsive, and accepts the requests that other nodes forward.
 */


export type Outcome = WriteResult | ReadResult | RenewResult;

/** Executes a request on this node. */
type Coordinate = (request: ForwardedRequest, plan: RequestPlan) => Promise<Outcome>;

/** Sends client requests to another coordinator, and receives those that other nodes send. */
export class Forwarder {
  readonly #parts: CoordinatorDeps;
  readonly #coordinate: Coordinate;
  readonly #ages = new MessageAges();

  constructor(parts: CoordinatorDeps, coordinate: Coordinate) {
    this.#parts = parts;
    this.#coordinate = coordinate;
    parts.rpc.handle(FORWARD, (request, from, reservation) => this.accept(request, from, reservation));
  }

  /** `localError` is why this node could not coordinate the request, or undefined if it has not tried. */
  forward(request: ForwardedRequest, plan: RequestPlan, localError: Failure | undefined): Promise<Outcome> {
    const own = {
      coordinate: (ownPlan: RequestPlan) => this.#coordinate(request, ownPlan),
      failed: localError,
    };
    return new RequestRoute(request, plan, this.#parts, own).run();
  }

  /**
   * Coordinates a forwarded request, whether or not this node owns the key, and never forwards it again. What
   * it reads is charged to `reservation` until the response has been sent.
   */
  async accept(
    { planned, body: forwarded }: Planned<ForwardedMessage>,
    from: NodeId,
    reservation?: Reservation,
  ): Promise<Outcome> {
    const { sentAtMs, beginWithinMs } = forwarded.timing;
    const nowMs = this.#parts.clock.monotonicMs();
    const ageMs = this.#ages.observe(from, sentAtMs, nowMs);
    // The sender may have failed over to another node by now. A write that started this late could be applied
    // after a delete that never saw it.
    if (forwarded.operation === "write" && ageMs > beginWithinMs + AGE_ERROR_MS) return writeTooLate(ageMs);
    const waitedMs = await catchUpWithSender(from, planned, this.#parts);
    const plan = planRequest({ ...forwarded.request, reservation }, this.#parts);
    if (isError(plan)) return plan;
    const deadlineMs = plan.deadlineMs - waitedMs;
    if (forwarded.operation === "write") {
      const mintBeforeMs = Math.floor(nowMs - ageMs + MINT_WITHIN_MS);
      return this.#coordinate(forwarded, { ...plan, deadlineMs, mintBeforeMs });
    }
    // Gets and renewals may run twice, so they are rejected only if their client has stopped waiting.
    if (deadlineMs - ageMs <= nowMs + waitedMs) return requestTooLate(ageMs + waitedMs);
    return this.#coordinate(forwarded, { ...plan, deadlineMs: deadlineMs - ageMs });
  }

  /**
   * Records a message that carries its send time, as a baseline for forwarded requests from that peer. Returns
   * how long the message was in transit, in milliseconds.
   */
  heard(from: NodeId, sentAtMs: number): number {
    return this.#ages.observe(from, sentAtMs, this.#parts.clock.monotonicMs());
  }

  /** If the peer reconnects, it may be a new process with a new clock. */
  disconnected(peer: NodeId): void {
    this.#ages.forget(peer);
  }
}

/**
 * Whether the error is local to the coordinator and nothing was written, so that the request can fail over to
 * another node. Exceeding the memory budget does not qualify, because the same record would exceed it again
 * when another node returned it.
 */
export function canFailOver(result: Outcome): result is Failure {
  if (result.kind !== "failed" || result.maybeApplied || result === noRoom) return false;
  return OWN_TROUBLE.includes(result.code);
}

/** Allowance for the drift of two nodes' clocks since the last measurement. */
const AGE_ERROR_MS = 10;

function writeTooLate(ageMs: number): Failure {
  const message = `the write arrived ${Math.round(ageMs)} ms late and was not begun, because another node may have it: retry`;
  return failure("overloaded", message);
}

function requestTooLate(ageMs: number): Failure {
  return failure("overloaded", `the request arrived ${Math.round(ageMs)} ms after its timeout: retry`);
}

/** The option of coordinating the request on this node. */
interface OwnAttempt {
  readonly coordinate: (plan: RequestPlan) => Promise<Outcome>;
  /** Why this node could not coordinate, or undefined if it has not tried. */
  readonly failed: Failure | undefined;
}

/**
 * "lost" means that a write was sent but its result is unknown. "not_started" means that the node definitely
 * did not start the request, or that the request is not a write and can safely run twice.
 */
type Attempted = Outcome | "not_taken" | "lost";

/**
 * Finds a coordinator for a request that this node does not own or cannot coordinate. It tries the best
 * healthy owner first, and fails over to the next candidate if that node rejects the request, disconnects, or
 * does not respond within the failover delay. After two unresponsive nodes, this node coordinates as a
 * fallback node. The first success is returned, and an error only when no attempt is left in flight.
 *
 * If two nodes execute the same write, it has the same dot on both (docs/explanation/decisions/0002 and
 * 0007). A node that receives the write late rejects it.
 *
 * Worst-case latency of a put when a network partition drops packets but leaves connections open:
 *
 * - 3 × 75 ms for failover. That is one delay more than there are unresponsive nodes, because the first owner
 *   may have responded to another call just before it was cut off.
 * - 250 ms for hedging (replication.ts), if this request has not yet encountered an unresponsive replica.
 * - One round of durable writes.
 *
 * The total is below 500 ms with disks that sync in 20 ms, and typically 100 ms. For an owner that was
 * already found unresponsive here, replication.ts hedges to a fallback node immediately.
 */
class RequestRoute {
  readonly #asked: ForwardedRequest;
  readonly #plan: RequestPlan;
  readonly #parts: CoordinatorDeps;
  readonly #own: OwnAttempt;
  /** The nodes that have not been tried yet, best first. */
  readonly #candidates: NodeId[];
  /** All candidates so far, including those already tried. */
  readonly #listed: NodeId[];
  readonly #silent = new Set<NodeId>();
  #failure: Failure | undefined;
  /** Whether a node may have received the write without reporting a result. */
  #mayBeTaken = false;
  /** The number of the latest attempt, and how many attempts are in flight. */
  #latest = 0;
  #underWay = 0;
  #timer: CancelTimer | undefined;
  #finish: ((outcome: Outcome) => void) | undefined;
  #broken: ((error: unknown) => void) | undefined;

  constructor(asked: ForwardedRequest, plan: RequestPlan, parts: CoordinatorDeps, own: OwnAttempt) {
    this.#asked = asked;
    this.#plan = plan;
    this.#parts = parts;
    this.#own = own;
    this.#failure = own.failed;
    this.#candidates = candidates(plan, parts, own);
    this.#listed = [...this.#candidates];
  }

  run(): Promise<Outcome> {
    return new Promise((resolve, reject) => {
      this.#broken = reject;
      this.#finish = (outcome) => {
        this.#timer?.();
        this.#finish = undefined;
        resolve(outcome);
      };
      this.#next();
    });
  }

  #next(): void {
    this.#timer?.();
    this.#timer = undefined;
    const node = remainingMs(this.#plan, this.#parts) > 0 ? this.#pick() : undefined;
    if (node === undefined) {
      if (this.#underWay === 0) this.#finish?.(this.#failed());
      return;
    }
    const attempt = ++this.#latest;
    this.#underWay += 1;
    const ended = node === this.#parts.self ? this.#coordinateHere() : this.#forward(node, attempt);
    void ended.then((attempted) => this.#ended(attempt, attempted), this.#broken);
  }

  /** After two unresponsive nodes, prefers this node over waiting for a third. */
  #pick(): NodeId | undefined {
    const own = this.#silent.size < MAX_SILENCES ? -1 : this.#candidates.indexOf(this.#parts.self);
    return own < 0 ? this.#candidates.shift() : this.#candidates.splice(own, 1)[0];
  }

  /**
   * Adds another candidate in place of a node that cannot write, so that any writable member is eventually
   * found. An overloaded node is not replaced, because that would spread the overload.
   */
  #addFallback(): void {
    const { self, isHealthy } = this.#parts;
    const next = this.#plan.routes.read.fallbacks.find(
      (node) => node !== self && isHealthy(node) && !this.#listed.includes(node),
    );
    if (next === undefined) return;
    this.#listed.push(next);
    this.#candidates.push(next);
  }

  #coordinateHere(): Promise<Outcome> {
    return this.#own.coordinate({ ...this.#plan, silent: this.#silent });
  }

  #ended(attempt: number, attempted: Attempted): void {
    this.#underWay -= 1;
    if (this.#finish === undefined) return;
    let goesOn = true;
    if (attempted === "lost") this.#mayBeTaken = true;
    else if (attempted !== "not_taken") {
      if (attempted.kind !== "failed" || attempted === noRoom) return this.#finish(attempted);
      if (DECISIVE.includes(attempted.code)) return this.#finish(this.#inDoubt(attempted));
      if (attempted.maybeApplied || this.#failure?.maybeApplied !== true) this.#failure = attempted;
      // Failing over is safe even if the write may have been applied, because the next node uses the same
      // dot.
      goesOn = OWN_TROUBLE.includes(attempted.code);
      if (goesOn && attempted.code !== "overloaded") this.#addFallback();
    }
    if (goesOn && attempt === this.#latest) this.#next();
    else if (this.#underWay === 0) this.#finish(this.#failed());
  }

  async #forward(node: NodeId, attempt: number): Promise<Attempted> {
    const { rpc, clock, observer } = this.#parts;
    const timeoutMs = Math.floor(remainingMs(this.#plan, this.#parts));
    if (timeoutMs <= 0) return "not_taken";
    // Give the coordinator a shorter timeout, so that even a last-moment response arrives here in time.
    const returnMs = Math.min(MAX_RETURN_MS, Math.ceil(timeoutMs / 10));
    const { operation, request } = this.#asked;
    const options = { ...request.options, timeoutMs: timeoutMs - returnMs };
    const delayMs = handOnDelayMs(this.#parts);
    const sentAtMs = clock.monotonicMs();
    const timing = { sentAtMs: Math.floor(sentAtMs), beginWithinMs: Math.ceil(delayMs) };
    const body = { operation, request: { ...request, options }, timing } as ForwardedMessage;
    observer.event({ kind: "request_forwarded", peerId: node });
    const call = rpc.call(node, FORWARD, { planned: this.#plan.ring, body }, { timeoutMs });
    this.#handOnLater(node, attempt, { delayMs, sentAtMs });
    const result = await call;
    if (result.status !== "ok")
      return result.status !== "not_sent" && operation === "write" ? "lost" : "not_taken";
    const { reservation } = this.#plan;
    reservation?.grow(result.responseBytes);
    return reservation?.isOver === true && operation !== "write" ? noRoom : result.response;
  }

  /**
   * Fails over after the delay, unless the node has responded to any other call in the meantime. Such a node
   * is busy rather than down, and failing over would only add load, on three nodes in the case of a write.
   * For that reason a write also probes a quiet node before giving up on it.
   */
  #handOnLater(node: NodeId, attempt: number, waited: { delayMs: number; sentAtMs: number }): void {
    const { timers, clock, rpc } = this.#parts;
    const isOver = (): boolean => this.#finish === undefined || attempt !== this.#latest;
    const lookedMs = clock.monotonicMs();
    const look = (): void => {
      if (isOver()) return;
      const isBusy = rpc.hasAnsweredSince(node, lookedMs);
      if (isBusy && clock.monotonicMs() - waited.sentAtMs < MAX_BUSY_MS)
        return this.#handOnLater(node, attempt, waited);
      this.#silent.add(node);
      if (this.#candidates.length === 0) return;
      this.#parts.observer.event({ kind: "request_failed_over", peerId: node });
      this.#next();
    };
    const quietMs = waited.delayMs * PROBE_AFTER;
    this.#timer = timers.after(quietMs, () => {
      if (isOver()) return;
      if (this.#asked.operation === "write" && !rpc.hasAnsweredSince(node, lookedMs)) this.#parts.probe(node);
      this.#timer = timers.after(waited.delayMs - quietMs, look);
    });
  }

  #failed(): Failure {
    const known = this.#failure;
    if (known !== undefined && (known.maybeApplied || !this.#mayBeTaken)) return this.#inDoubt(known);
    return this.#inDoubt(this.#mayBeTaken ? coordinatorLost : nobodyCoordinates);
  }

  /**
   * If any node has started or may be executing the write, marks the error as `maybeApplied` and adds a
   * context with the write's dot. A later write with that context supersedes this one, wherever it was
   * stored.
   */
  #inDoubt(known: Failure): Failure {
    if (this.#asked.operation !== "write") return known;
    const isElsewhere = this.#mayBeTaken || this.#underWay > 0 || this.#failure?.maybeApplied === true;
    if (!known.maybeApplied && !isElsewhere) return known;
    const { request } = this.#asked;
    // No node has reported what the write superseded, so there is no time limit.
    const shown = {
      coverage: withDot(request.seen, request.handed.dot),
      untilMs: Infinity,
      ...timestampsOf(request),
    };
    const context = signContext(shown, this.#plan, this.#parts.hash, request);
    return { ...known, maybeApplied: true, context };
  }
}

/**
 * The nodes that can coordinate, best first: the healthy owners, this node (unless it has already failed),
 * and the first other healthy fallback node.
 */
function candidates(plan: RequestPlan, parts: CoordinatorDeps, own: OwnAttempt): NodeId[] {
  const { owners, fallbacks } = plan.routes.read;
  const others = bestFirst(owners, plan, parts).filter((node) => node !== parts.self);
  if (own.failed === undefined) others.push(parts.self);
  const standIn = fallbacks.find((node) => node !== parts.self && parts.isHealthy(node));
  return standIn === undefined ? others : [...others, standIn];
}

const OWN_TROUBLE: readonly FailureCode[] = ["read_only", "storage_failed", "overloaded", "no_ring"];

/** Errors caused by the request itself, which every other node would return too. */
const DECISIVE: readonly FailureCode[] = [
  "invalid_context",
  "context_mismatch",
  "invalid_quorum",
  "too_many_siblings",
  "record_too_large",
  "key_collision",
  "key_not_found",
];

const MAX_SILENCES = 2;
/** The share of the failover delay after which a quiet node is probed. The remainder is for its response. */
const PROBE_AFTER = 0.6;
/**
 * A forwarded write must start within this time after it was sent. It allows for the queue of a slow disk.
 */
export const MINT_WITHIN_MS = 600;
/**
 * How long a busy node, one that responds to other calls, gets before the request fails over. By then it has
 * either missed the start deadline, or has had time for a hedge delay and a commit on a slow disk.
 */
const MAX_BUSY_MS = MINT_WITHIN_MS + 300;
/** The time reserved for the response to a forwarded request to travel back. */
const MAX_RETURN_MS = 50;

const nothing = new Uint8Array(0);

const nobodyCoordinates = failure(
  "quorum_unreachable",
  "no owner of this key and no stand-in answered in time: retry",
);

const coordinatorLost: Failure = {
  kind: "failed",
  code: "coordinator_lost",
  message:
    "the node that got this write went away or is silent. The write may be applied: retry with the same request id.",
  maybeApplied: true,
  context: nothing,
};

/**
 * A client request that is sent to another coordinator. Only the node that received it from the client
 * forwards it, so it takes at most one hop.
 */
export type ForwardedRequest =
  | { readonly operation: "get"; readonly request: GetRequest }
  | { readonly operation: "renew"; readonly request: Renewal }
  | { readonly operation: "write"; readonly request: HandedWrite };

/** Tells the receiver by when it must start, because the sender fails over after that. */
export interface ForwardTiming {
  /** In integer milliseconds on the sender's monotonic clock. */
  readonly sentAtMs: number;
  readonly beginWithinMs: number;
}

/** `options.timeoutMs` is what remains of the client's timeout. */
export type ForwardedMessage = ForwardedRequest & { readonly timing: ForwardTiming };

const MAX_NAME_BYTES = 64 * 1024;
const payload = byteString(256 * 1024 * 1024);
const optionalNumber = optional(varint);
const timingShape = struct({ sentAtMs: varint, beginWithinMs: varint });

const requestFields = {
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
  requestId: text(MAX_NAME_BYTES),
  options: struct({
    r: optionalNumber,
    w: optionalNumber,
    pr: optionalNumber,
    pw: optionalNumber,
    timeoutMs: optionalNumber,
  }),
};

const writeShape = struct({
  ...requestFields,
  tombstone: bool,
  stampMs: optionalNumber,
  originMs: optionalNumber,
  handed: struct({ dot: dotShape, modifiedMs: varint }),
  timeToLive: optional(struct({ ttlMs: varint, maxAgeMs: varint })),
  seen: coverageShape,
  seenUntilMs: timeShape,
  contentType: text(MAX_NAME_BYTES),
  value: payload,
});

const messageShape = oneOf(
  {
    get: struct({
      operation: literal("get"),
      timing: timingShape,
      request: struct({ ...requestFields, isLww: bool }),
    }),
    renew: struct({
      operation: literal("renew"),
      timing: timingShape,
      request: struct({ ...requestFields, isLww: bool, ttlMs: varint }),
    }),
    write: struct({ operation: literal("write"), timing: timingShape, request: writeShape }),
  },
  ({ operation }) => operation,
);

const siblingShape = struct({
  dot: dotShape,
  contentType: text(MAX_NAME_BYTES),
  modifiedMs: varint,
  value: payload,
  lifetime: struct({ expiresAtMs: timeShape }),
});

const outcomeShape = oneOf(
  {
    failed: struct({
      kind: literal("failed"),
      code: text<FailureCode>(MAX_NAME_BYTES),
      message: text(MAX_NAME_BYTES),
      maybeApplied: bool,
      context: payload,
    }),
    written: struct({ kind: literal("written"), context: payload, expiresAtMs: optional(timeShape) }),
    read: struct({
      kind: literal("read"),
      context: payload,
      ownersAnswered: varint,
      ownersTotal: varint,
      siblings: list(siblingShape, Infinity),
    }),
    renewed: struct({ kind: literal("renewed"), expiresAtMs: optional(timeShape) }),
  },
  ({ kind }) => kind,
);

// The casts allow optional fields to be absent: they are written as undefined or false.
export const FORWARD = endpoint(
  "forward",
  withRing(messageShape satisfies Pick<Shape<ForwardedMessage>, "read"> as Shape<ForwardedMessage>),
  outcomeShape satisfies Pick<Shape<Outcome>, "read"> as Shape<Outcome>,
  "foreground",
);

/**
 * Estimates how long messages were in transit, without synchronized clocks. Each message carries the sender's
 * monotonic time, and its age is how much longer it took than the fastest recent message from that sender.
 *
 * A node that was paused or cut off by a network partition later receives its backlog in one burst. The ages
 * tell it which requests the senders have already given up on.
 *
 * A peer's first message has age 0. Clocks drift by at most 0.05 ms per second in practice, so the fastest
 * sample is discarded after 5 to 10 s, but only if other messages have arrived since.
 */
export class MessageAges {
  readonly #peers = new Map<NodeId, Offsets>();

  /**
   * Returns the age in milliseconds (≥ 0). `sentAtMs` is on the sender's monotonic clock, and `nowMs` on this
   * node's.
   */
  observe(from: NodeId, sentAtMs: number, nowMs: number): number {
    const offsetMs = nowMs - sentAtMs;
    const known = this.#peers.get(from);
    if (known === undefined) {
      this.#peers.set(from, { sinceMs: nowMs, leastMs: offsetMs, earlierMs: offsetMs });
      return 0;
    }
    const quickestMs = Math.min(known.leastMs, known.earlierMs);
    if (nowMs - known.sinceMs > WINDOW_MS) {
      this.#peers.set(from, { sinceMs: nowMs, leastMs: offsetMs, earlierMs: known.leastMs });
    } else if (offsetMs < known.leastMs) known.leastMs = offsetMs;
    return Math.max(0, offsetMs - quickestMs);
  }

  /** Call this when the peer disconnects, because it may return as a new process with a new clock. */
  forget(peer: NodeId): void {
    this.#peers.delete(peer);
  }
}

const WINDOW_MS = 5_000;

/** The minimum offset, local arrival time minus remote send time, in the current and the previous window. */
interface Offsets {
  readonly sinceMs: number;
  leastMs: number;
  readonly earlierMs: number;
}
