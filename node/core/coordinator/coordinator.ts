import { decode, encode } from "../codec/codec.ts";
import type { Footprint } from "../memory-budget.ts";
import type { NodeId } from "../node-id.ts";
import type { World } from "../ports/runtime.ts";
import { BucketTable, compareRings, isRedisBucket, type Ring, type RingNumber } from "../ring/ring.ts";
import { openContext, type OpenedContext, type Shown } from "../version/context.ts";
import { namedAnew } from "../version/record.ts";
import {
  type AskedChange,
  type Change,
  type ChangeOutcome,
  changeOutcomeShape,
  type ChangeRequest,
  changeRequestShape,
  ConditionalWrites,
} from "./conditional-write.ts";
import {
  decodeForwarded,
  encodeOutcome,
  type ForwardedRequest,
  isOwnTrouble,
  MessageAges,
  MINT_WITHIN_MS,
  type Outcome,
  routeRequest,
} from "./forward.ts";
import { coordinateGet } from "./get.ts";
import { failure, noRoom, planRequest, type RequestPlan, timeToLiveOf, ttlMissing, ttlMsOf } from "./plan.ts";
import { coordinatePut, type HandedWrite, readBeforeDelete, readBeforeWrite, type Write } from "./put.ts";
import { ReadRepair } from "./read-repair.ts";
import { coordinateRenewal, type Renewal } from "./renew.ts";
import { OwnerMarks } from "./replication.ts";
import { HandedDots, namedRetry } from "./retry.ts";
import { type PageParts, readPage } from "./scan.ts";
import type {
  DeleteRequest,
  Failure,
  GetRequest,
  PageOutcome,
  PageRequest,
  PutRequest,
  ReadOutcome,
  RenewOutcome,
  RenewRequest,
  WriteOutcome,
} from "./types.ts";

interface Parts extends PageParts, Pick<World, "random"> {}

/**
 * Takes a client's request at any node (Dynamo §5). If this node owns the key, it coordinates the request. If
 * not, it hands the request to a healthy owner, which does not hand it on again. If no owner can coordinate,
 * a healthy stand-in does (forward.ts). So a put is refused only when no node is left to store it.
 */
export class Coordinator {
  readonly #parts: Parts & { readRepair: ReadRepair; ownerMarks: OwnerMarks };
  readonly #ages = new MessageAges();
  readonly #handedDots: HandedDots;
  readonly #buckets = new BucketTable();
  readonly #conditional: ConditionalWrites;

  constructor(parts: Parts) {
    this.#parts = { ...parts, readRepair: new ReadRepair(parts), ownerMarks: new OwnerMarks(parts) };
    this.#handedDots = new HandedDots(parts.random);
    this.#conditional = new ConditionalWrites(this.#parts);
  }

  put(request: PutRequest): Promise<WriteOutcome> {
    // A new field behind a spread is slow in Node.js 20 (docs/explanation/benchmarks.md).
    return this.#write({ tombstone: false, ...request });
  }

  delete(request: DeleteRequest): Promise<WriteOutcome> {
    return this.#write({ tombstone: true, value: nothing, contentType: "", ...request });
  }

  async #write(asked: AskedWrite): Promise<WriteOutcome> {
    const startedMs = this.#parts.clock.monotonicMs();
    const planned = planRequest(asked, this.#parts);
    const outcome = planned.ok ? await this.#writeBy(planned.plan, asked) : planned.failure;
    const durationMs = this.#parts.clock.monotonicMs() - startedMs;
    this.#parts.observer.event({ kind: "put_finished", outcome: nameOf(outcome), durationMs });
    return outcome;
  }

  async #writeBy(plan: RequestPlan, asked: AskedWrite): Promise<WriteOutcome> {
    const settings = this.#buckets.find(asked.bucket, plan.ring.buckets);
    const timeToLive = asked.tombstone
      ? undefined
      : timeToLiveOf(asked.timeToLive, settings, this.#parts.ttlMarginMs());
    if (timeToLive !== undefined && "kind" in timeToLive) return timeToLive;
    const isLatest = settings?.conflicts === "latest";
    const told = openContext(asked.failedContext ?? nothing, plan, this.#parts.hash);
    if (!told.ok) return failure(told.code, told.message);
    // If a delete without a context is sent again, it deletes what it read the first time. In a bucket that
    // shows the latest value, it would also hide what was put since: there it first looks if it was replaced.
    const context = asked.context ?? (isLatest ? undefined : asked.failedContext);
    const isBlind = context === undefined || (isLatest && !asked.tombstone && context.length === 0);
    const opened = isBlind
      ? await this.#readBefore(asked, isLatest, told, plan)
      : this.#opened(context, plan);
    if ("kind" in opened) return opened;
    // Drawn once, however many nodes carry the write out.
    const stampMs = isLatest
      ? (asked.stampMs ?? Math.max(this.#parts.clusterTimeMs(), opened.newestMs + 1))
      : undefined;
    const { bucket, key, requestId, options, tombstone, value, contentType } = asked;
    const originMs = isLatest && !isBlind && !tombstone ? opened.originMs : undefined;
    const { coverage: seen, untilMs } = opened;
    // A last-write-wins delete may defeat a write that its read could not see, such as a hint behind a network
    // partition. Then no expiry time is safe for the tombstone, and it is left to tombstone GC.
    const seenUntilMs = isLatest && tombstone && !quorumsOverlap(plan, settings.name) ? Infinity : untilMs;
    const sent = {
      bucket,
      key,
      requestId,
      options,
      tombstone,
      value,
      contentType,
      timeToLive,
      seen,
      seenUntilMs,
      stampMs,
      originMs,
    };
    // A write that reads first does so on each attempt, and finds its own retries. It is still one write.
    const reads = isBlind || asked.context === undefined;
    const write = reads && asked.attempt > 1 ? sent : namedAnew(sent);
    // A first attempt that was delayed until after its retry has read, and would replace, later writes.
    if (isBlind && write !== sent) return alreadyRetried;
    const retry = { attempt: asked.attempt, told, isShown: !reads };
    const retried = retry.attempt === 1 ? undefined : await namedRetry(write, retry, plan, this.#parts);
    let failed: Failure | undefined;
    if (this.#owns(plan)) {
      const outcome = await coordinatePut(retried ?? write, plan, this.#parts);
      if (!isOwnTrouble(outcome)) return outcome;
      failed = outcome;
    }
    const handed = retried ?? this.#named(write);
    return expected("written", await this.#route({ operation: "write", request: handed }, plan, failed));
  }

  /**
   * What a write without a context replaces: this node first reads what is there. Only then does another
   * node get the write. So if two nodes carry it out, both replace the same, and never what was written in
   * between.
   */
  async #readBefore(
    asked: AskedWrite,
    isLatest: boolean,
    told: OpenedContext & { ok: true },
    plan: RequestPlan,
  ): Promise<Shown | WriteOutcome> {
    if (!asked.tombstone || (isLatest && told.failed !== undefined))
      return readBeforeWrite(asked, told, plan, this.#parts);
    const read = await readBeforeDelete({ isLatest, ...asked }, plan, this.#parts);
    return read.kind === "seen" ? this.#opened(read.context, plan) : read;
  }

  #opened(context: Uint8Array, plan: RequestPlan): Shown | Failure {
    const opened = openContext(context, plan, this.#parts.hash);
    return opened.ok ? opened : failure(opened.code, opened.message);
  }

  #named(write: Omit<Write, "handed">): HandedWrite {
    const dot = this.#handedDots.next(write.seen);
    return { handed: { dot, modifiedMs: this.#parts.clusterTimeMs() }, ...write };
  }

  async get(request: GetRequest): Promise<ReadOutcome> {
    const startedMs = this.#parts.clock.monotonicMs();
    const planned = planRequest(request, this.#parts);
    const outcome = planned.ok ? await this.#getBy(planned.plan, request) : planned.failure;
    const durationMs = this.#parts.clock.monotonicMs() - startedMs;
    const siblings = outcome.kind === "read" ? outcome.siblings.length : 0;
    this.#parts.observer.event({ kind: "get_finished", outcome: nameOf(outcome), siblings, durationMs });
    return outcome;
  }

  async #getBy(plan: RequestPlan, asked: GetRequest): Promise<ReadOutcome> {
    const isLatest = this.#buckets.find(asked.bucket, plan.ring.buckets)?.conflicts === "latest";
    const request = isLatest ? { isLatest, ...asked } : asked;
    let failed: Failure | undefined;
    if (this.#owns(plan)) {
      const outcome = await coordinateGet(request, plan, this.#parts);
      if (!isOwnTrouble(outcome) || outcome === noRoom) return outcome;
      failed = outcome;
    }
    return expected("read", await this.#route({ operation: "get", request }, plan, failed));
  }

  async page(request: PageRequest): Promise<PageOutcome> {
    const startedMs = this.#parts.clock.monotonicMs();
    const outcome = await readPage(request, this.#parts);
    const durationMs = this.#parts.clock.monotonicMs() - startedMs;
    const records = outcome.kind === "page" ? outcome.records.length : 0;
    this.#parts.observer.event({ kind: "page_finished", outcome: nameOf(outcome), records, durationMs });
    return outcome;
  }

  async renew(request: RenewRequest): Promise<RenewOutcome> {
    const startedMs = this.#parts.clock.monotonicMs();
    const planned = planRequest(request, this.#parts);
    const outcome = planned.ok ? await this.#renewBy(planned.plan, request) : planned.failure;
    const durationMs = this.#parts.clock.monotonicMs() - startedMs;
    this.#parts.observer.event({ kind: "put_finished", outcome: nameOf(outcome), durationMs });
    return outcome;
  }

  async #renewBy(plan: RequestPlan, asked: RenewRequest): Promise<RenewOutcome> {
    const settings = this.#buckets.find(asked.bucket, plan.ring.buckets);
    const ttlMs = ttlMsOf(asked.ttlMs, settings);
    if (ttlMs === 0) return ttlMissing;
    const request: Renewal = {
      ...asked,
      ttlMs: ttlMs + this.#parts.ttlMarginMs(),
      isLatest: settings?.conflicts === "latest",
    };
    let failed: Failure | undefined;
    if (this.#owns(plan)) {
      const outcome = await coordinateRenewal(request, plan, this.#parts);
      if (!isOwnTrouble(outcome) || outcome === noRoom) return outcome;
      failed = outcome;
    }
    return expected("renewed", await this.#route({ operation: "renew", request }, plan, failed));
  }

  /**
   * The first owner that seems to be up decides (conditional-write.ts). If it does not answer, no other node
   * is asked: it may have counted already.
   */
  async change(asked: AskedChange): Promise<ChangeOutcome> {
    const { timeoutMs } = asked;
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs };
    const planned = planRequest({ ...asked, options }, this.#parts);
    if (!planned.ok) return planned.failure;
    const { routes, ring } = planned.plan;
    const change = this.#changeOf(asked, ring);
    if (change.kind === "failed") return change;
    const request: ChangeRequest = { ...asked, change };
    const first = routes.read.owners.find(this.#parts.isHealthy);
    if (first === this.#parts.self) return this.#conditional.run(request);
    const body = encode(changeRequestShape, request);
    const message = { kind: "change", body, planned: ring } as const;
    const answer =
      first === undefined
        ? undefined
        : await this.#parts.calls.call(first, message, { timeoutMs, lane: "foreground" });
    if (answer?.status === "answered") return decode(changeOutcomeShape, answer.body);
    return answer?.status === "lost" ? changeInDoubt : noOwner;
  }

  #changeOf({ bucket, change }: AskedChange, ring: Ring): Change | Failure {
    if (!("timeToLive" in change)) return change;
    const settings = this.#buckets.find(bucket, ring.buckets);
    const timeToLive = timeToLiveOf(change.timeToLive, settings, this.#parts.ttlMarginMs());
    return timeToLive !== undefined && "kind" in timeToLive ? timeToLive : { ...change, timeToLive };
  }

  /** Decides for another node. */
  async acceptChange(from: NodeId, body: Uint8Array, planned: RingNumber): Promise<Uint8Array> {
    const request = decode(changeRequestShape, body);
    const waitedMs = this.#isBehind(planned) ? await this.#catchUp(from, planned) : 0;
    const timeoutMs = Math.max(0, request.timeoutMs - Math.ceil(waitedMs));
    return encode(changeOutcomeShape, await this.#conditional.run({ ...request, timeoutMs }));
  }

  /**
   * Coordinates a request that another node handed on, whatever this node believes about the owners. If the
   * sender has a later ring, this node tries to get that ring first. `footprint` counts what is read, until
   * the answer has left.
   */
  async acceptForwarded(
    from: NodeId,
    body: Uint8Array,
    planned: RingNumber,
    footprint?: Footprint,
  ): Promise<Uint8Array> {
    const { timing, ...forwarded } = decodeForwarded(body);
    const nowMs = this.#parts.clock.monotonicMs();
    const ageMs = this.#ages.observe(from, timing.sentAtMs, nowMs);
    // The sender may have handed the write to another node by now. Begun even later, the write could follow a
    // delete that never saw it.
    if (forwarded.operation === "write" && ageMs > timing.beginWithinMs + AGE_ERROR_MS)
      return encodeOutcome(writeTooLate(ageMs));
    const waitedMs = this.#isBehind(planned) ? await this.#catchUp(from, planned) : 0;
    const made = planRequest({ footprint, ...forwarded.request }, this.#parts);
    if (!made.ok) return encodeOutcome(made.failure);
    const deadlineMs = made.plan.deadlineMs - waitedMs;
    // What is no write does no harm if it runs twice. It is refused only if its client no longer waits.
    if (forwarded.operation !== "write") {
      if (deadlineMs - ageMs <= nowMs + waitedMs) return encodeOutcome(comesTooLate(ageMs + waitedMs));
      const inTime = { ...made.plan, deadlineMs: deadlineMs - ageMs };
      return encodeOutcome(await this.#coordinate(forwarded, inTime));
    }
    const mintBeforeMs = Math.floor(nowMs - ageMs + MINT_WITHIN_MS);
    const plan = { mintBeforeMs, ...made.plan, deadlineMs };
    return encodeOutcome(await coordinatePut(forwarded.request, plan, this.#parts));
  }

  #isBehind(planned: RingNumber): boolean {
    const current = this.#parts.ring.current();
    return current === undefined || compareRings(planned, current) > 0;
  }

  /** Returns how long that took, in milliseconds. */
  async #catchUp(from: NodeId, planned: RingNumber): Promise<number> {
    const { ring, clock } = this.#parts;
    const startedMs = clock.monotonicMs();
    await ring.catchUp(from, planned);
    return clock.monotonicMs() - startedMs;
  }

  /**
   * Called for a peer's message that says when it was sent. Later ones are measured against it. Returns how
   * long it was under way, in milliseconds.
   */
  heard(from: NodeId, sentAtMs: number): number {
    return this.#ages.observe(from, sentAtMs, this.#parts.clock.monotonicMs());
  }

  /** If the peer comes back, its clock may start again. */
  disconnected(peer: NodeId): void {
    this.#ages.forget(peer);
  }

  #owns({ routes }: RequestPlan): boolean {
    return routes.read.owners.includes(this.#parts.self);
  }

  /** `failed`: why this node could not coordinate the request; undefined if it has not tried. */
  #route(asked: ForwardedRequest, plan: RequestPlan, failed: Failure | undefined): Promise<Outcome> {
    const coordinate = (how: RequestPlan): Promise<Outcome> => this.#coordinate(asked, how);
    return routeRequest(asked, plan, this.#parts, { coordinate, failed });
  }

  #coordinate(asked: ForwardedRequest, plan: RequestPlan): Promise<Outcome> {
    switch (asked.operation) {
      case "get":
        return coordinateGet(asked.request, plan, this.#parts);
      case "write":
        return coordinatePut(asked.request, plan, this.#parts);
      case "renew":
        return coordinateRenewal(asked.request, plan, this.#parts);
    }
  }
}

/** A put or a delete as its client sent it. */
type AskedWrite = Omit<PutRequest, "context"> &
  Pick<DeleteRequest, "context"> & { readonly tombstone: boolean };

/**
 * Whether a read with this plan sees every acknowledged write. With fallback nodes that depends on the PW of
 * earlier writers, which is known only for Redis databases: their listener sets it on every request.
 */
function quorumsOverlap({ quorum: { n, r, w, pr, pw }, ring }: RequestPlan, bucket: string): boolean {
  return ring.members.length > n ? isRedisBucket(bucket) && pr + pw > n : r + w > n;
}

const alreadyRetried = failure(
  "duplicate_request",
  "write not applied: a retry with the same request ID has already been applied. Use a new request ID for a new write.",
);

function nameOf(outcome: Outcome | PageOutcome): string {
  return outcome.kind === "failed" ? outcome.code : "ok";
}

const nothing = new Uint8Array(0);

/** Allowance for the drift of two nodes' clocks since the last measurement. */
const AGE_ERROR_MS = 10;

function writeTooLate(ageMs: number): Failure {
  const message = `the write arrived ${Math.round(ageMs)} ms late and was not begun, because another node may have it: retry`;
  return failure("overloaded", message);
}

const noOwner = failure(
  "quorum_unreachable",
  "no owner of this key can be asked: nothing was written, retry",
);
const changeInDoubt: Failure = {
  ...failure(
    "coordinator_lost",
    "the node that decides about this key has not answered: it may have written",
  ),
  maybeApplied: true,
};

function comesTooLate(ageMs: number): Failure {
  return failure("overloaded", `the request arrived ${Math.round(ageMs)} ms after its timeout: retry`);
}

function expected<K extends Outcome["kind"]>(
  kind: K,
  outcome: Outcome,
): Extract<Outcome, { kind: K }> | Failure {
  if (outcome.kind === "failed") return outcome;
  if (outcome.kind === kind) return outcome as Extract<Outcome, { kind: K }>;
  const message = `a peer answered with "${outcome.kind}" where "${kind}" was expected`;
  return { ...failure("coordinator_lost", message), maybeApplied: kind === "written" };
}
