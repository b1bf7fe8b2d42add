import { bool, byteString, literal, oneOf, optional, struct, text, varint } from "../codec/codec.ts";
import { isError } from "../errors.ts";
import type { NodeId } from "../node-id.ts";
import { endpoint } from "../rpc/endpoint.ts";
import { type Planned, withRing } from "../rpc/replica-endpoints.ts";
import { sleep } from "../scheduling.ts";
import { nothingSeen, type Shown, shownBy } from "../version/context.ts";
import {
  type KeyRecord,
  latestValue,
  type NamedValue,
  type Sibling,
  siblingOfWrite,
} from "../version/record.ts";
import { emptyVectorClock, withDot } from "../version/vector-clock.ts";
import { readMerged } from "./get.ts";
import { catchUpWithSender, failure, planRequest, type RequestPlan } from "./plan.ts";
import { coordinatePut, type Write, type WriteDeps } from "./put.ts";
import { majorityQuorum } from "./quorum.ts";
import type {
  AskedTimeToLive,
  Failure,
  FailureCode,
  KeyOfBucket,
  TimeToLive,
  WriteResult,
} from "./types.ts";

/** The maximum random backoff after two concurrent creates of one key have both withdrawn. */
const MAX_AGAIN_MS = 40;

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
  readonly #parts: WriteDeps;
  /** The tail of each key's queue of in-flight writes. These promises never reject. */
  readonly #last = new Map<string, Promise<unknown>>();

  constructor(parts: WriteDeps) {
    this.#parts = parts;
    parts.rpc.handle(CHANGE, (request, from) => this.#accept(request, from));
  }

  /** Plans a request with the node's default quorum. */
  plan({ bucket, key }: KeyOfBucket, timeoutMs: number): RequestPlan | Failure {
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs };
    return planRequest({ bucket, key, options }, this.#parts);
  }

  /**
   * Runs the write on the first healthy owner. If that node does not respond, no other one is tried, because it
   * may have applied the write.
   */
  async submit(request: ChangeRequest, { routes, ring }: RequestPlan): Promise<ChangeResult> {
    const first = routes.read.owners.find(this.#parts.isHealthy);
    if (first === undefined) return noOwner;
    if (first === this.#parts.self) return this.#run(request);
    const { rpc } = this.#parts;
    const result = await rpc.call(
      first,
      CHANGE,
      { planned: ring, body: request },
      { timeoutMs: request.timeoutMs },
    );
    return result.response ?? (result.status === "not_sent" ? noOwner : changeInDoubt);
  }

  /** Runs a write that another node submitted. */
  async #accept({ planned, body: request }: Planned<ChangeRequest>, from: NodeId): Promise<ChangeResult> {
    const waitedMs = await catchUpWithSender(from, planned, this.#parts);
    const timeoutMs = Math.max(0, request.timeoutMs - Math.ceil(waitedMs));
    return this.#run({ ...request, timeoutMs });
  }

  /** Runs the writes to one key one at a time. */
  async #run(request: ChangeRequest): Promise<ChangeResult> {
    const name = `${request.bucket.join()} ${request.key.join()}`;
    const untilMs = this.#parts.clock.monotonicMs() + request.timeoutMs;
    const before = this.#last.get(name);
    const outcome = (before ?? Promise.resolve()).then(() => this.#change(request, untilMs));
    const over = outcome.then(nothing, nothing);
    this.#last.set(name, over);
    try {
      return await outcome;
    } finally {
      if (this.#last.get(name) === over) this.#last.delete(name);
    }
  }

  async #change(request: ChangeRequest, untilMs: number): Promise<ChangeResult> {
    const { change } = request;
    for (let attempt = 1; ; attempt++) {
      const plan = this.#planMajority(request, untilMs);
      if (isError(plan)) return plan;
      const beganMs = this.#parts.clusterTimeMs();
      const found = await this.#read(request, plan);
      if (isError(found)) return found;
      const { shown, seen } = found;
      const next = valueAfter(change, shown, beganMs);
      if (next === undefined)
        return { kind: "changed", isWritten: false, before: shown?.value, after: shown?.value };
      const requestId = `${request.requestId}.${attempt}`;
      // A new value is timestamped before the read, so that a plain write after the read wins.
      const isNew = shown === undefined || "value" in change;
      const stamped = isNew
        ? { ...next, stampMs: Math.max(beganMs, seen.newestMs + 1) }
        : following(seen, next, beganMs);
      // A change that requires an existing value loses against a concurrent delete of that value.
      const originMs = shown === undefined || change.kind === "replace" ? undefined : seen.originMs;
      const outcome = await this.#write({ ...request, requestId }, { ...stamped, originMs, seen }, plan);
      if (outcome.kind === "failed") return outcome;
      const own = { value: next.value, requestId, contentType: CONTENT_TYPE, tombstone: false };
      const kept = change.kind === "create" ? await this.#keep(request, own, untilMs) : true;
      if (isError(kept)) return { ...kept, maybeApplied: true };
      if (kept) return { kind: "changed", isWritten: true, before: shown?.value, after: afterOf(next) };
      await sleep(1 + this.#parts.random.below(MAX_AGAIN_MS), this.#parts.timers);
    }
  }

  /** Plans a read or write that reaches a majority of the owners, regardless of R and W. */
  #planMajority({ bucket, key }: ChangeRequest, untilMs: number): RequestPlan | Failure {
    const timeoutMs = Math.floor(untilMs - this.#parts.clock.monotonicMs());
    if (timeoutMs <= 0) return tooLate;
    const plan = this.plan({ bucket, key }, timeoutMs);
    if (isError(plan)) return plan;
    return planRequest({ bucket, key, options: { ...majorityQuorum(plan.routes), timeoutMs } }, this.#parts);
  }

  async #read(
    request: ChangeRequest,
    plan: RequestPlan,
  ): Promise<{ record: KeyRecord | undefined; shown: Sibling | undefined; seen: Shown } | Failure> {
    const read = await readMerged(request, plan, this.#parts);
    if (read.kind === "failed") return read;
    const record = read.found?.decode();
    if (record === undefined) return { record, shown: undefined, seen: nothingSeen };
    const [shown] = latestValue(record, this.#parts.clusterTimeMs());
    return { record, shown, seen: shownBy(record, true) };
  }

  #write(
    { bucket, key, requestId }: ChangeRequest,
    {
      seen,
      stampMs,
      originMs,
      value,
      timeToLive,
    }: Next & Pick<Write, "originMs"> & { readonly seen: Shown; readonly stampMs: number },
    plan: RequestPlan,
  ): Promise<WriteResult> {
    const write: Write = {
      bucket,
      key,
      requestId,
      stampMs,
      originMs,
      value,
      // The TTL is relative to the timestamp.
      timeToLive: timeToLive === "ended" ? { ttlMs: 1 - stampMs, maxAgeMs: 1 - stampMs } : timeToLive,
      tombstone: false,
      contentType: CONTENT_TYPE,
      options: plan.options,
      seen: seen.coverage,
      seenUntilMs: seen.untilMs,
      keepsUnseen: true,
    };
    return coordinatePut(write, plan, this.#parts);
  }

  /**
   * Returns true if a majority read finds this value and no other live one. Otherwise it withdraws the value
   * by superseding it with one that expired long ago. A tombstone would also hide the competing value.
   */
  async #keep(request: ChangeRequest, own: NamedValue, untilMs: number): Promise<boolean | Failure> {
    const plan = this.#planMajority(request, untilMs);
    if (isError(plan)) return plan;
    const found = await this.#read(request, plan);
    if (isError(found)) return found;
    const nowMs = this.#parts.clusterTimeMs();
    const mine = found.record && siblingOfWrite(found.record, own);
    const others = found.record?.siblings.filter(
      (each) => each !== mine && !each.tombstone && each.lifetime.expiresAtMs > nowMs,
    );
    if (mine !== undefined && found.shown === mine && others?.length === 0) return true;
    if (mine === undefined) return false;
    const seen = {
      coverage: withDot(emptyVectorClock, mine.dot),
      untilMs: mine.lifetime.replacedUntilMs,
      newestMs: 0,
      originMs: 0,
    };
    const requestId = `${own.requestId}.withdrawn`;
    const withdrawn = await this.#write({ ...request, requestId }, { ...ENDED, seen, stampMs: 1 }, plan);
    return withdrawn.kind === "failed" ? withdrawn : false;
  }
}

/** The value that a conditional write stores. */
export interface Next {
  readonly value: Uint8Array;
  /** Undefined means no expiry, and "expired" that the value is never visible. */
  readonly timeToLive: TimeToLive | "ended" | undefined;
}

const ENDED: Next = { value: new Uint8Array(0), timeToLive: "ended" };
const CONTENT_TYPE = "application/octet-stream";
const [LEAST, GREATEST] = [-(2n ** 63n), 2n ** 63n - 1n];

/**
 * Returns the value to write, or undefined if the condition fails. `nowMs` is the cluster time of the read.
 */
export function valueAfter(
  change: Change,
  shown: Pick<Sibling, "value" | "lifetime"> | undefined,
  nowMs: number,
): Next | undefined {
  switch (change.kind) {
    case "create":
    case "update":
    case "replace":
      if (change.kind === (shown === undefined ? "update" : "create")) return undefined;
      return { value: change.value, timeToLive: change.timeToLive };
    case "take":
      // Expire the value instead of deleting it, because a tombstone would also hide a concurrent write.
      return shown && ENDED;
    case "expire":
      return shown && { value: shown.value, timeToLive: change.timeToLive };
    case "add": {
      const digits = shown === undefined ? "0" : utf8.decode(shown.value);
      if (!/^(?:0|-?[1-9]\d{0,18})$/.test(digits)) return undefined;
      const sum = BigInt(digits) + BigInt(change.amount);
      if (sum < LEAST || sum > GREATEST) return undefined;
      return { value: encoder.encode(String(sum)), timeToLive: lifeLeft(shown, nowMs) };
    }
  }
}

/**
 * Timestamps a value that is derived from the current one immediately after that one, so that it loses to
 * every plain write that it has not seen. With the current time, an increment could undo a write still in
 * flight.
 */
function following(seen: Shown, { value, timeToLive }: Next, nowMs: number): Next & { stampMs: number } {
  const stampMs = seen.newestMs + 1;
  if (typeof timeToLive !== "object") return { value, timeToLive, stampMs };
  const ageMs = nowMs - stampMs;
  const sinceStamp = { ttlMs: ageMs + timeToLive.ttlMs, maxAgeMs: ageMs + timeToLive.maxAgeMs };
  return { value, timeToLive: sinceStamp, stampMs };
}

function lifeLeft(shown: Pick<Sibling, "lifetime"> | undefined, nowMs: number): TimeToLive | undefined {
  if (shown === undefined || shown.lifetime.expiresAtMs === Infinity) return undefined;
  const { expiresAtMs, renewableUntilMs } = shown.lifetime;
  return {
    ttlMs: Math.max(1, Math.floor(expiresAtMs - nowMs)),
    maxAgeMs: Math.max(1, Math.floor(renewableUntilMs - nowMs)),
  };
}

function afterOf({ timeToLive, value }: Next): Uint8Array | undefined {
  return timeToLive === "ended" ? undefined : value;
}

const utf8 = new TextDecoder();
const encoder = new TextEncoder();

const tooLate = failure("overloaded", "the time of the request is over, and nothing was written: retry");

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

function nothing(): void {}

// The request that is sent to the executing owner, and its result.
const MAX_BYTES = 256 * 1024 * 1024;
const MAX_NAME_BYTES = 64 * 1024;

export type Change<Life = TimeToLive | undefined> =
  | {
      /**
       * "create" writes only if the key has no visible value, "update" only if it has one, and "replace"
       * always.
       */
      readonly kind: "create" | "update" | "replace";
      readonly value: Uint8Array;
      /** Undefined means no expiry. */
      readonly timeToLive: Life;
    }
  /** Deletes the value and returns it. */
  | { readonly kind: "take" }
  /** Adds to the current value (0 if absent), a 64-bit decimal integer, and preserves its TTL. */
  | { readonly kind: "add"; readonly amount: string }
  /** Sets a new TTL for the current value. */
  | { readonly kind: "expire"; readonly timeToLive: Life };

export interface ChangeRequest<Life = TimeToLive | undefined> extends KeyOfBucket {
  readonly requestId: string;
  readonly timeoutMs: number;
  readonly change: Change<Life>;
}

/** A conditional write as the client sent it, before the bucket's TTL defaults are applied. */
export type AskedChange = ChangeRequest<AskedTimeToLive | undefined>;

export type ChangeResult =
  | {
      readonly kind: "changed";
      /** False if the condition was not met. */
      readonly isWritten: boolean;
      /** The previous visible value, if any. */
      readonly before: Uint8Array | undefined;
      /** The current visible value, if any. */
      readonly after: Uint8Array | undefined;
    }
  | Failure;

const valueShape = byteString(MAX_BYTES);
const timeToLiveShape = optional(struct({ ttlMs: varint, maxAgeMs: varint }));

export const changeRequestShape = struct({
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
  requestId: text(MAX_NAME_BYTES),
  timeoutMs: varint,
  change: oneOf(
    {
      create: struct({ kind: literal("create"), value: valueShape, timeToLive: timeToLiveShape }),
      replace: struct({ kind: literal("replace"), value: valueShape, timeToLive: timeToLiveShape }),
      take: struct({ kind: literal("take") }),
      add: struct({ kind: literal("add"), amount: text(20) }),
      update: struct({ kind: literal("update"), value: valueShape, timeToLive: timeToLiveShape }),
      expire: struct({ kind: literal("expire"), timeToLive: timeToLiveShape }),
    },
    ({ kind }) => kind,
  ),
});

export const changeResultShape = oneOf(
  {
    changed: struct({
      kind: literal("changed"),
      isWritten: bool,
      before: optional(valueShape),
      after: optional(valueShape),
    }),
    failed: struct({
      kind: literal("failed"),
      code: text<FailureCode>(MAX_NAME_BYTES),
      message: text(MAX_NAME_BYTES),
      maybeApplied: bool,
      context: valueShape,
    }),
  },
  ({ kind }) => kind,
);

const CHANGE = endpoint("change", withRing(changeRequestShape), changeResultShape, "foreground");
