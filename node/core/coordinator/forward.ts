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

  /** `localError`: why this node could not coordinate the request; undefined if it has not tried. */
  forward(request: ForwardedRequest, plan: RequestPlan, localError: Failure | undefined): Promise<Outcome> {
    const own = {
      coordinate: (ownPlan: RequestPlan) => this.#coordinate(request, ownPlan),
      failed: localError,
    };
    return new RequestRoute(request, plan, this.#parts, own).run();
  }

  /**
   * Coordinates a forwarded request, whether or not this node owns the key, and never forwards it again.
   * `planned` is the sender's ring. `reservation` counts what is read, until the response has been sent.
   */
  async accept(
    { planned, body: forwarded }: Planned<ForwardedMessage>,
    from: NodeId,
    reservation?: Reservation,
  ): Promise<Outcome> {
    const { sentAtMs, beginWithinMs } = forwarded.timing;
    const nowMs = this.#parts.clock.monotonicMs();
    const ageMs = this.#ages.observe(from, sentAtMs, nowMs);
    // The sender may have failed over to another node by now. If the write began even later, it could follow a
    // delete that never saw it.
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
 * True if the error is local to the coordinating node and left no trace, so that another node may succeed. A
 * record that exceeds the memory budget would also exceed it when another node returned it.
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

/** What this node can do itself. */
interface OwnAttempt {
  readonly coordinate: (plan: RequestPlan) => Promise<Outcome>;
  /** Why this node could not coordinate; undefined if it has not tried. */
  readonly failed: Failure | undefined;
}

/** "not_taken": the node has certainly not begun, or beginning twice does no harm, unlike for a write. */
type Attempted = Outcome | "not_taken" | "lost";

/**
 * Finds a coordinator for a request that this node does not own, or cannot coordinate (Dynamo §5). It asks
 * the best healthy owner first. If that node refuses, is lost, or stays silent for the hand-on delay, it asks
 * the next one. After two silences, this node coordinates as a stand-in. The first success is the answer. A
 * failure is the answer only when no node is left to wait for.
 *
 * If two nodes took a write, it has the same dot at both (docs/explanation/decisions/0002, 0007). A node that
 * gets the write late refuses it.
 *
 * Worst case for a put, if a netsplit drops packets while connections stay open:
 *
 * - 3 × 75 ms to hand on. This is one more than there are silences: the first owner may have answered
 *   something at its last moment.
 * - 250 ms to hedge (replication.ts), if a node is silent that this request has not met yet.
 * - One durable round.
 *
 * That is below 500 ms with disks that sync in 20 ms. Usual: 100 ms. If an owner was found silent here,
 * replication.ts asks a stand-in as well, without a delay.
 */
class RequestRoute {
  readonly #asked: ForwardedRequest;
  readonly #plan: RequestPlan;
  readonly #parts: CoordinatorDeps;
  readonly #own: OwnAttempt;
  /** Nodes that can still be tried, best first. */
  readonly #candidates: NodeId[];
  /** All candidates so far, including those that were tried. */
  readonly #listed: NodeId[];
  readonly #silent = new Set<NodeId>();
  #failure: Failure | undefined;
  /** True if a node got the write and did not say what happened to it. */
  #mayBeTaken = false;
  /** The number of the latest attempt, and how many attempts have not ended. */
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

  /** After two silences, this node trusts no other node to answer soon. */
  #pick(): NodeId | undefined {
    const own = this.#silent.size < MAX_SILENCES ? -1 : this.#candidates.indexOf(this.#parts.self);
    return own < 0 ? this.#candidates.shift() : this.#candidates.splice(own, 1)[0];
  }

  /**
   * Adds one more candidate in place of a node that cannot write, so that any writable member is found in the
   * end. An overloaded node is not replaced, because that would spread the overload.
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
      // This is safe even if the write may be applied: the next node writes it under the same dot.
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
    // The coordinator gets less time than is left here. Its outcome may be late and must still travel back.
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
   * Checks after each delay whether the node has answered anything. A node that answers is busy, not gone.
   * Handing its request on would only make more work, and a write makes work for three nodes. So if a node
   * has been quiet, a write pings it first.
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
   * Returns the failure. If another node has begun the write, or may be carrying it out, the failure says
   * that the write may be applied. It then has a context with the write's dot. If the client writes again
   * with this context, it replaces the write, wherever that turns up.
   */
  #inDoubt(known: Failure): Failure {
    if (this.#asked.operation !== "write") return known;
    const isElsewhere = this.#mayBeTaken || this.#underWay > 0 || this.#failure?.maybeApplied === true;
    if (!known.maybeApplied && !isElsewhere) return known;
    const { request } = this.#asked;
    // No node has said what the write has replaced there.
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
 * Nodes that can coordinate, best first: healthy owners, this node, the first other healthy fallback. If this
 * node has tried and failed, it is left out.
 */
function candidates(plan: RequestPlan, parts: CoordinatorDeps, own: OwnAttempt): NodeId[] {
  const { owners, fallbacks } = plan.routes.read;
  const others = bestFirst(owners, plan, parts).filter((node) => node !== parts.self);
  if (own.failed === undefined) others.push(parts.self);
  const standIn = fallbacks.find((node) => node !== parts.self && parts.isHealthy(node));
  return standIn === undefined ? others : [...others, standIn];
}

const OWN_TROUBLE: readonly FailureCode[] = ["read_only", "storage_failed", "overloaded", "no_ring"];

/** Failures caused by the request itself: every other node would answer the same. */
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
/** Share of the hand-on delay after which a quiet node is pinged. Its answer has the rest to arrive. */
const PROBE_AFTER = 0.6;
/** A forwarded write can begin until this time after it was sent. The queue of a slow disk takes as long. */
export const MINT_WITHIN_MS = 600;
/**
 * If a node answers other calls, it has this much time for a request before the request is handed on. If it
 * has not begun a write by then, it never will. If it has begun, the write has had a hedge delay and the
 * commit of a slow disk to end.
 */
const MAX_BUSY_MS = MINT_WITHIN_MS + 300;
/** Time for the outcome of a forwarded request to travel back. */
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
 * A client's request on its way to another coordinator, and the outcome on its way back. A request is handed
 * on only by the node that the client asked. The node that receives it coordinates it.
 */
export type ForwardedRequest =
  | { readonly operation: "get"; readonly request: GetRequest }
  | { readonly operation: "renew"; readonly request: Renewal }
  | { readonly operation: "write"; readonly request: HandedWrite };

/** Until when the receiver can begin. Afterwards the sender hands the request to another node. */
export interface ForwardTiming {
  /** On the sender's monotonic clock; whole milliseconds. */
  readonly sentAtMs: number;
  readonly beginWithinMs: number;
}

/** `timeoutMs` in the options is what is left of the client's time. */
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
 * Measures how long a message was under way, although no two nodes agree on the time. Each sender writes the
 * time of its own clock into the message. The age is how much later a message came than the quickest recent
 * one of its sender.
 *
 * If a node was stopped, or a netsplit dropped packets to it, it later gets all its messages in one burst.
 * Their age tells it that the senders have gone on.
 *
 * The first message of a peer has the age 0. Clocks drift apart by at most 0.05 ms a second in practice. The
 * quickest message is forgotten 5 to 10 s later, if other messages came in that time. Silence alone removes
 * nothing.
 */
export class MessageAges {
  readonly #peers = new Map<NodeId, Offsets>();

  /** Returns the age in ms, ≥ 0. Both times are monotonic: the sender's clock, and this node's. */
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

  /** Called when the peer disconnects. If it comes back, it may be a new process with a new clock. */
  forget(peer: NodeId): void {
    this.#peers.delete(peer);
  }
}

const WINDOW_MS = 5_000;

/** This node's clock minus the sender's at arrival. */
interface Offsets {
  readonly sinceMs: number;
  /** Since `sinceMs`. */
  leastMs: number;
  /** The least offset of the window before. */
  readonly earlierMs: number;
}
