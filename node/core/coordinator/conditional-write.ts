import { bool, byteString, literal, oneOf, optional, struct, text, varint } from "../codec/codec.ts";
import { isError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import { endpoint } from "../rpc/endpoint.ts";
import { type FencedRequest, withRing } from "../rpc/replica-endpoints.ts";
import { sleep } from "../scheduling.ts";
import { emptyContext, type CausalContext, contextForRecord } from "../version/context.ts";
import {
  type KeyRecord,
  resolveLww,
  type WriteIdentity,
  type Sibling,
  findAttempt,
} from "../version/record.ts";
import { emptyVectorClock, withDot } from "../version/vector-clock.ts";
import { readMerged } from "./get.ts";
import { catchUpWithSender, requestError, planRequest, type RequestPlan } from "./plan.ts";
import { coordinatePut, type Write, type WriteDeps } from "./put.ts";
import { majorityQuorum } from "./quorum.ts";
import type {
  RequestedTimeToLive,
  RequestError,
  RequestErrorCode,
  BucketKey,
  TimeToLive,
  WriteResult,
} from "./types.ts";

/** The maximum random backoff after two concurrent creates of one key have both withdrawn. */
const MAX_BACKOFF_MS = 40;

/**
 * Executes conditional writes, which depend on the current value, in last-write-wins buckets.
 *
 * The first healthy owner of a key serializes its conditional writes, so normally no two clients can both
 * find the key absent. During a network partition, however, two nodes may each act as that owner. "create"
 * therefore reads the key again after writing it. Every read and write reaches a majority of the owners, so
 * at least one of two concurrent writers sees the other, withdraws its value and retries.
 *
 * "add" has no such check. It is exact while the owners can reach each other, but may lose increments during
 * a network partition.
 */
export class ConditionalWrites {
  readonly #deps: WriteDeps;
  /** The tail of each key's queue of in-flight writes. These promises never reject. */
  readonly #queues = new Map<string, Promise<unknown>>();

  constructor(deps: WriteDeps) {
    this.#deps = deps;
    deps.rpc.handle(CONDITIONAL_WRITE, (request, from) => this.#accept(request, from));
  }

  /** Plans a request with the node's default quorum. */
  plan({ bucket, key }: BucketKey, timeoutMs: number): RequestPlan | RequestError {
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs };
    return planRequest({ bucket, key, options }, this.#deps);
  }

  /**
   * Runs the write on the first healthy owner. If that node does not respond, no other one is tried, because it
   * may have applied the write.
   */
  async submit(
    request: ConditionalWriteRequest,
    { routes, ring }: RequestPlan,
  ): Promise<ConditionalWriteResult> {
    const owner = routes.read.owners.find(this.#deps.isHealthy);
    if (owner === undefined) return noOwner;
    if (owner === this.#deps.self) return this.#run(request);
    const { rpc } = this.#deps;
    const result = await rpc.call(
      owner,
      CONDITIONAL_WRITE,
      { ringVersion: ring, body: request },
      { timeoutMs: request.timeoutMs },
    );
    return result.response ?? (result.status === "not_sent" ? noOwner : resultUnknown);
  }

  /** Runs a write that another node submitted. */
  async #accept(
    { ringVersion: senderRing, body: request }: FencedRequest<ConditionalWriteRequest>,
    from: NodeId,
  ): Promise<ConditionalWriteResult> {
    const waitedMs = await catchUpWithSender(from, senderRing, this.#deps);
    const timeoutMs = Math.max(0, request.timeoutMs - Math.ceil(waitedMs));
    return this.#run({ ...request, timeoutMs });
  }

  /** Runs the writes to one key one at a time. */
  async #run(request: ConditionalWriteRequest): Promise<ConditionalWriteResult> {
    const queueKey = `${request.bucket.join()} ${request.key.join()}`;
    const deadlineMs = this.#deps.clock.monotonicMs() + request.timeoutMs;
    const previous = this.#queues.get(queueKey);
    const result = (previous ?? Promise.resolve()).then(() => this.#execute(request, deadlineMs));
    const tail = result.then(noop, noop);
    this.#queues.set(queueKey, tail);
    try {
      return await result;
    } finally {
      if (this.#queues.get(queueKey) === tail) this.#queues.delete(queueKey);
    }
  }

  async #execute(request: ConditionalWriteRequest, deadlineMs: number): Promise<ConditionalWriteResult> {
    const { change } = request;
    for (let attempt = 1; ; attempt++) {
      const plan = this.#planMajority(request, deadlineMs);
      if (isError(plan)) return plan;
      const startedMs = this.#deps.clusterTimeMs();
      const found = await this.#read(request, plan);
      if (isError(found)) return found;
      const { current, seen } = found;
      const next = computeNextValue(change, current, startedMs);
      if (next === undefined)
        return { kind: "changed", isWritten: false, before: current?.value, after: current?.value };
      const requestId = `${request.requestId}.${attempt}`;
      // A new value is timestamped before the read, so that a plain write after the read wins.
      const isNew = current === undefined || "value" in change;
      const timestamped = isNew
        ? { ...next, timestampMs: Math.max(startedMs, seen.newestMs + 1) }
        : timestampAsSuccessor(seen, next, startedMs);
      // A change that requires an existing value loses against a concurrent delete of that value.
      const originMs = current === undefined || change.kind === "replace" ? undefined : seen.originMs;
      const result = await this.#write({ ...request, requestId }, { ...timestamped, originMs, seen }, plan);
      if (result.kind === "failed") return result;
      const own = { value: next.value, requestId, contentType: CONTENT_TYPE, tombstone: false };
      const isConfirmed =
        change.kind === "create" ? await this.#confirmOrWithdraw(request, own, deadlineMs) : true;
      if (isError(isConfirmed)) return { ...isConfirmed, maybeApplied: true };
      if (isConfirmed)
        return { kind: "changed", isWritten: true, before: current?.value, after: visibleValue(next) };
      await sleep(1 + this.#deps.random.below(MAX_BACKOFF_MS), this.#deps.timers);
    }
  }

  /** Plans a read or write that reaches a majority of the owners, regardless of R and W. */
  #planMajority({ bucket, key }: ConditionalWriteRequest, deadlineMs: number): RequestPlan | RequestError {
    const timeoutMs = Math.floor(deadlineMs - this.#deps.clock.monotonicMs());
    if (timeoutMs <= 0) return timedOut;
    const plan = this.plan({ bucket, key }, timeoutMs);
    if (isError(plan)) return plan;
    return planRequest({ bucket, key, options: { ...majorityQuorum(plan.routes), timeoutMs } }, this.#deps);
  }

  async #read(
    request: ConditionalWriteRequest,
    plan: RequestPlan,
  ): Promise<
    { record: KeyRecord | undefined; current: Sibling | undefined; seen: CausalContext } | RequestError
  > {
    const read = await readMerged(request, plan, this.#deps);
    if (read.kind === "failed") return read;
    const record = read.found?.decode();
    if (record === undefined) return { record, current: undefined, seen: emptyContext };
    const [current] = resolveLww(record, this.#deps.clusterTimeMs());
    return { record, current, seen: contextForRecord(record, true) };
  }

  #write(
    { bucket, key, requestId }: ConditionalWriteRequest,
    {
      seen,
      timestampMs,
      originMs,
      value,
      timeToLive,
    }: NextValue & Pick<Write, "originMs"> & { readonly seen: CausalContext; readonly timestampMs: number },
    plan: RequestPlan,
  ): Promise<WriteResult> {
    const write: Write = {
      bucket,
      key,
      requestId,
      timestampMs,
      originMs,
      value,
      // The TTL is relative to the timestamp.
      timeToLive:
        timeToLive === "expired" ? { ttlMs: 1 - timestampMs, maxAgeMs: 1 - timestampMs } : timeToLive,
      tombstone: false,
      contentType: CONTENT_TYPE,
      options: plan.options,
      seen: seen.vectorClock,
      seenUntilMs: seen.untilMs,
      keepsUnseen: true,
    };
    return coordinatePut(write, plan, this.#deps);
  }

  /**
   * Returns true if a majority read finds this value and no other live one. Otherwise it withdraws the value
   * by superseding it with one that expired long ago. A tombstone would also hide the competing value.
   */
  async #confirmOrWithdraw(
    request: ConditionalWriteRequest,
    own: WriteIdentity,
    deadlineMs: number,
  ): Promise<boolean | RequestError> {
    const plan = this.#planMajority(request, deadlineMs);
    if (isError(plan)) return plan;
    const found = await this.#read(request, plan);
    if (isError(found)) return found;
    const nowMs = this.#deps.clusterTimeMs();
    const ownSibling = found.record && findAttempt(found.record, own);
    const others = found.record?.siblings.filter(
      (each) => each !== ownSibling && !each.tombstone && each.lifetime.expiresAtMs > nowMs,
    );
    if (ownSibling !== undefined && found.current === ownSibling && others?.length === 0) return true;
    if (ownSibling === undefined) return false;
    const seen = {
      vectorClock: withDot(emptyVectorClock, ownSibling.dot),
      untilMs: ownSibling.lifetime.retainUntilMs,
      newestMs: 0,
      originMs: 0,
    };
    const requestId = `${own.requestId}.withdrawn`;
    const withdrawal = await this.#write(
      { ...request, requestId },
      { ...EXPIRED_VALUE, seen, timestampMs: 1 },
      plan,
    );
    return withdrawal.kind === "failed" ? withdrawal : false;
  }
}

/** The value that a conditional write stores. */
export interface NextValue {
  readonly value: Uint8Array;
  /** Undefined means no expiry, and "expired" that the value is never visible. */
  readonly timeToLive: TimeToLive | "expired" | undefined;
}

const EXPIRED_VALUE: NextValue = { value: new Uint8Array(0), timeToLive: "expired" };
const CONTENT_TYPE = "application/octet-stream";
const [INT64_MIN, INT64_MAX] = [-(2n ** 63n), 2n ** 63n - 1n];

/**
 * Returns the value to write, or undefined if the condition fails. `nowMs` is the cluster time of the read.
 */
export function computeNextValue(
  change: ConditionalOperation,
  current: Pick<Sibling, "value" | "lifetime"> | undefined,
  nowMs: number,
): NextValue | undefined {
  switch (change.kind) {
    case "create":
    case "update":
    case "replace":
      if (change.kind === (current === undefined ? "update" : "create")) return undefined;
      return { value: change.value, timeToLive: change.timeToLive };
    case "take":
      // Expire the value instead of deleting it, because a tombstone would also hide a concurrent write.
      return current && EXPIRED_VALUE;
    case "expire":
      return current && { value: current.value, timeToLive: change.timeToLive };
    case "add": {
      const digits = current === undefined ? "0" : decoder.decode(current.value);
      if (!/^(?:0|-?[1-9]\d{0,18})$/.test(digits)) return undefined;
      const sum = BigInt(digits) + BigInt(change.amount);
      if (sum < INT64_MIN || sum > INT64_MAX) return undefined;
      return { value: encoder.encode(String(sum)), timeToLive: remainingTtl(current, nowMs) };
    }
  }
}

/**
 * Timestamps a value that is derived from the current one immediately after that one, so that it loses to
 * every plain write that it has not seen. With the current time, an increment could undo a write still in
 * flight.
 */
function timestampAsSuccessor(
  seen: CausalContext,
  { value, timeToLive }: NextValue,
  nowMs: number,
): NextValue & { timestampMs: number } {
  const timestampMs = seen.newestMs + 1;
  if (typeof timeToLive !== "object") return { value, timeToLive, timestampMs };
  const ageMs = nowMs - timestampMs;
  const adjustedTtl = { ttlMs: ageMs + timeToLive.ttlMs, maxAgeMs: ageMs + timeToLive.maxAgeMs };
  return { value, timeToLive: adjustedTtl, timestampMs };
}

function remainingTtl(current: Pick<Sibling, "lifetime"> | undefined, nowMs: number): TimeToLive | undefined {
  if (current === undefined || current.lifetime.expiresAtMs === Infinity) return undefined;
  const { expiresAtMs, renewableUntilMs } = current.lifetime;
  return {
    ttlMs: Math.max(1, Math.floor(expiresAtMs - nowMs)),
    maxAgeMs: Math.max(1, Math.floor(renewableUntilMs - nowMs)),
  };
}

function visibleValue({ timeToLive, value }: NextValue): Uint8Array | undefined {
  return timeToLive === "expired" ? undefined : value;
}

const decoder = new TextDecoder();
const encoder = new TextEncoder();

const timedOut = requestError("overloaded", "conditional write timed out and nothing was written: retry");

const noOwner = requestError(
  "quorum_unreachable",
  "no owner of this key is reachable and nothing was written: retry",
);

const resultUnknown: RequestError = {
  ...requestError(
    "coordinator_lost",
    "the owner that executes conditional writes for this key did not respond: the write may have been " +
      "applied",
  ),
  maybeApplied: true,
};

function noop(): void {}

// The request that is sent to the executing owner, and its result.
const MAX_BYTES = 256 * 1024 * 1024;
const MAX_NAME_BYTES = 64 * 1024;

export type ConditionalOperation<Ttl = TimeToLive | undefined> =
  | {
      /**
       * "create" writes only if the key has no visible value, "update" only if it has one, and "replace"
       * always.
       */
      readonly kind: "create" | "update" | "replace";
      readonly value: Uint8Array;
      /** Undefined means no expiry. */
      readonly timeToLive: Ttl;
    }
  /** Deletes the value and returns it. */
  | { readonly kind: "take" }
  /** Adds to the current value (0 if absent), a 64-bit decimal integer, and preserves its TTL. */
  | { readonly kind: "add"; readonly amount: string }
  /** Sets a new TTL for the current value. */
  | { readonly kind: "expire"; readonly timeToLive: Ttl };

export interface ConditionalWriteRequest<Ttl = TimeToLive | undefined> extends BucketKey {
  readonly requestId: string;
  readonly timeoutMs: number;
  readonly change: ConditionalOperation<Ttl>;
}

/** A conditional write as the client sent it, before the bucket's TTL defaults are applied. */
export type ClientConditionalWrite = ConditionalWriteRequest<RequestedTimeToLive | undefined>;

export type ConditionalWriteResult =
  | {
      readonly kind: "changed";
      /** False if the condition was not met. */
      readonly isWritten: boolean;
      /** The previous visible value, if any. */
      readonly before: Uint8Array | undefined;
      /** The current visible value, if any. */
      readonly after: Uint8Array | undefined;
    }
  | RequestError;

const valueCodec = byteString(MAX_BYTES);
const timeToLiveCodec = optional(struct({ ttlMs: varint, maxAgeMs: varint }));

export const conditionalWriteRequestCodec = struct({
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
  requestId: text(MAX_NAME_BYTES),
  timeoutMs: varint,
  change: oneOf(
    {
      create: struct({ kind: literal("create"), value: valueCodec, timeToLive: timeToLiveCodec }),
      replace: struct({ kind: literal("replace"), value: valueCodec, timeToLive: timeToLiveCodec }),
      take: struct({ kind: literal("take") }),
      add: struct({ kind: literal("add"), amount: text(20) }),
      update: struct({ kind: literal("update"), value: valueCodec, timeToLive: timeToLiveCodec }),
      expire: struct({ kind: literal("expire"), timeToLive: timeToLiveCodec }),
    },
    ({ kind }) => kind,
  ),
});

export const conditionalWriteResultCodec = oneOf(
  {
    changed: struct({
      kind: literal("changed"),
      isWritten: bool,
      before: optional(valueCodec),
      after: optional(valueCodec),
    }),
    failed: struct({
      kind: literal("failed"),
      code: text<RequestErrorCode>(MAX_NAME_BYTES),
      message: text(MAX_NAME_BYTES),
      maybeApplied: bool,
      context: valueCodec,
    }),
  },
  ({ kind }) => kind,
);

const CONDITIONAL_WRITE = endpoint(
  "conditionalWrite",
  withRing(conditionalWriteRequestCodec),
  conditionalWriteResultCodec,
  "foreground",
);
