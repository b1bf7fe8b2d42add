import { bool, byteString, list, literal, oneOf, optional, struct, text, varint } from "../codec/codec.ts";
import { isError } from "../errors.ts";
import type { Reservation } from "../memory-budget.ts";
import type { NodeId } from "../node-id.ts";
import { endpoint } from "../rpc/endpoint.ts";
import { type FencedRequest, withRing } from "../rpc/replica-endpoints.ts";
import { sleep } from "../scheduling.ts";
import { emptyContext, type CausalContext, contextForRecord } from "../version/context.ts";
import {
  applyDocumentOperations,
  compactCounters,
  type DocumentOperation,
  writeDocument,
} from "../version/document-update.ts";
import {
  DOCUMENT_CONTENT_TYPE,
  MAX_STORED_LENGTH,
  readDocument,
  visibleValues,
} from "../version/document.ts";
import { lastWriteWins } from "../version/last-write-wins.ts";
import {
  emptyRecord,
  type Expiry,
  findAttempt,
  keepSiblings,
  type KeyRecord,
  type Sibling,
  timeCodec,
} from "../version/record.ts";
import { type Dot, emptyVectorClock, sameDot, withDot } from "../version/vector-clock.ts";
import { canFailOver, type Forwarder, responseAllowanceMs } from "./forward.ts";
import {
  applyOperations,
  isCreate,
  isIncrement,
  isRead,
  type KeyOperation,
  keyOperationCodec,
  KeyState,
  type Outcome,
  parseInt64,
  type StoredValue,
  STRING_CONTENT_TYPE,
  valueCodec,
} from "./key-operations.ts";
import { KeyQueue } from "./key-queue.ts";
import {
  beforeDeadline,
  catchUpWithSender,
  requestError,
  planRequest,
  remainingMs,
  type RequestPlan,
} from "./plan.ts";
import { coordinatePut, type Write } from "./put.ts";
import { majorityQuorum } from "./quorum.ts";
import type { RequestedTimeToLive, RequestError, RequestErrorCode, BucketKey, WriteResult } from "./types.ts";
import { checkDisk, readForUpdate, storeDocument, type UpdateDeps, type UpdateRead } from "./update.ts";

export interface ConditionalWriteRequest<Operation = KeyOperation> extends BucketKey {
  readonly requestId: string;
  readonly timeoutMs: number;
  /** At least one. They are applied in order, and either all take effect or none. */
  readonly operations: readonly Operation[];
  /** The memory reservation to which the records read for this request are charged. */
  readonly reservation?: Reservation | undefined;
}

/** An operation as the client sent it, before the bucket's TTL defaults are applied. */
export type ClientKeyOperation = KeyOperation<RequestedTimeToLive | undefined>;

export type ConditionalWriteResult =
  | {
      readonly kind: "applied";
      /** The cluster time at which all operations were applied. */
      readonly nowMs: number;
      /** One for each operation. */
      readonly outcomes: readonly Outcome[];
    }
  | RequestError;

/** The outcomes follow from these fields, so a response contains at most one value. */
type Execution =
  | {
      readonly kind: "executed";
      readonly nowMs: number;
      readonly maxDocumentBytes: number;
      readonly found: StoredValue | undefined;
    }
  | RequestError;

interface QueuedWrite extends ConditionalWriteRequest {
  /** On this node's monotonic clock. The write must not start later. */
  readonly deadlineMs: number;
}

/**
 * Executes conditional writes in last-write-wins buckets. A conditional write reads a key, applies a list of
 * operations to its value (key-operations.ts), and stores the result as one version.
 *
 * The first healthy owner of a key executes its conditional writes in order, and every read and write reaches
 * a majority of the owners. They are therefore linearizable while the owners can reach each other. All writes
 * that are waiting for a key are executed together, so that none waits for more than one other read and write.
 *
 * During a network partition, two nodes may each act as that owner. Their changes to counters, hashes and sets
 * merge, because those are stored as documents. Otherwise one may overwrite the other's result. Only a put
 * "ifAbsent" is protected against that, because locks depend on it: the owner reads the key again after writing
 * it, so at least one of two concurrent writers sees the other, withdraws its value and retries. If the value
 * has been incremented already, it stays and the put fails instead, so that every increment counts once.
 */
export class ConditionalWrites {
  readonly #deps: UpdateDeps;
  readonly #forwarder: Pick<Forwarder, "recordMessage">;
  readonly #queue = new KeyQueue<QueuedWrite, Execution>((writes) => this.#execute(writes));

  constructor(deps: UpdateDeps, forwarder: Pick<Forwarder, "recordMessage">) {
    this.#deps = deps;
    this.#forwarder = forwarder;
    deps.rpc.handle(CONDITIONAL_WRITE, (request, from, reservation) =>
      this.#accept(request, from, reservation),
    );
  }

  /** Plans a request with the node's default quorum. */
  plan({ bucket, key }: BucketKey, timeoutMs: number): RequestPlan | RequestError {
    const options = { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs };
    return planRequest({ bucket, key, options }, this.#deps);
  }

  /**
   * Runs the write on the first healthy owner, or on the next one if that node cannot write at all, for
   * example because its disk is full. An overloaded owner is never skipped, because it is still executing
   * other writes to the key.
   *
   * An owner that does not respond may have applied the write, so only a write that is safe to repeat then
   * fails over. It gives each owner half of the timeout.
   */
  async submit(request: ConditionalWriteRequest, plan: RequestPlan): Promise<ConditionalWriteResult> {
    const { self, isHealthy, rpc, clock, timers, settings } = this.#deps;
    const { operations } = request;
    const canRepeat = isRepeatable(operations);
    const owners = plan.routes.read.owners.filter(
      (owner) => owner === self || (isHealthy(owner) && rpc.isOpen(owner, CONDITIONAL_WRITE)),
    );
    const ownerTimeoutMs = canRepeat
      ? Math.min(request.timeoutMs, settings.maxRequestTimeoutMs) / 2
      : Infinity;
    let error = noOwner;
    for (const owner of owners) {
      const timeoutMs = Math.floor(Math.min(remainingMs(plan, this.#deps), ownerTimeoutMs));
      if (timeoutMs <= 0) break;
      const deadlineMs = clock.monotonicMs() + timeoutMs;
      // Each owner may add other writes to the version, so the store must not take it for an earlier attempt.
      const requestId = `${request.requestId}.${owners.indexOf(owner)}`;
      const result = await this.#runOn(owner, { ...request, requestId, timeoutMs }, plan);
      if (result.kind === "executed") {
        const { found, nowMs, maxDocumentBytes } = result;
        return {
          kind: "applied",
          nowMs,
          outcomes: applyOperations(operations, found, nowMs, maxDocumentBytes),
        };
      }
      error = { ...result, maybeApplied: result.maybeApplied || error.maybeApplied };
      if (result.code === "overloaded" || !(canRepeat || canFailOver(result))) break;
      // Until its deadline, the owner may still read the key and change what the client writes next.
      if (result === resultUnknown) await sleep(Math.max(0, deadlineMs - clock.monotonicMs()), timers);
    }
    return error;
  }

  async #runOn(owner: NodeId, request: ConditionalWriteRequest, { ring }: RequestPlan): Promise<Execution> {
    const { self, rpc, clock } = this.#deps;
    const { timeoutMs } = request;
    if (owner === self) {
      const deadlineMs = clock.monotonicMs() + timeoutMs;
      const execution = this.#queue.enqueue({ ...request, deadlineMs });
      const limit = { deadlineMs: deadlineMs + BATCH_GRACE_MS };
      return (await beforeDeadline(execution, limit, this.#deps)) ?? resultUnknown;
    }
    const body = {
      ...request,
      timeoutMs: timeoutMs - responseAllowanceMs(timeoutMs),
      sentAtMs: Math.floor(clock.monotonicMs()),
    };
    const result = await rpc.call(owner, CONDITIONAL_WRITE, { ringVersion: ring, body }, { timeoutMs });
    return result.response ?? (result.status === "not_sent" ? ownerBusy : resultUnknown);
  }

  /** Runs a write that another node submitted. Its timeout started when it was sent. */
  async #accept(
    { ringVersion, body }: FencedRequest<ConditionalWriteRequest & { readonly sentAtMs: number }>,
    from: NodeId,
    reservation: Reservation,
  ): Promise<Execution> {
    const ageMs = this.#forwarder.recordMessage(from, body.sentAtMs);
    const deadlineMs = this.#deps.clock.monotonicMs() - ageMs + body.timeoutMs;
    await catchUpWithSender(from, ringVersion, this.#deps);
    return this.#queue.enqueue({ ...body, reservation, deadlineMs });
  }

  async #execute(writes: readonly QueuedWrite[]): Promise<Execution[]> {
    // The batch runs under the latest deadline, so that a write that is out of time does not fail the others.
    const request = writes.reduce((latest, each) => (each.deadlineMs > latest.deadlineMs ? each : latest));
    for (let attempt = 1; ; attempt++) {
      // Another owner may have built on the version of an earlier attempt.
      const fail = (error: RequestError): RequestError =>
        attempt > 1 ? { ...error, maybeApplied: true } : error;
      // The time is taken before the read, so that a plain write after the read gets a later timestamp.
      const nowMs = this.#deps.clusterTimeMs();
      const read = await this.#read(request);
      if (isError(read)) return writes.map(() => fail(read));
      const { record, plan } = read;
      const [found] = record === undefined ? [] : visibleValues(record, nowMs, lastWriteWins);

      // After a write's deadline, the record may contain what its client wrote following the timeout.
      const readAtMs = this.#deps.clock.monotonicMs();
      const applied: KeyOperation[] = [];
      const { maxDocumentBytes } = this.#deps.settings;
      const state = new KeyState(found, nowMs, maxDocumentBytes);
      const executions: Execution[] = [];
      const creators = new Set<QueuedWrite>();
      for (const write of writes) {
        const isLate = readAtMs >= write.deadlineMs;
        executions.push(
          isLate ? fail(timedOut) : { kind: "executed", nowMs, maxDocumentBytes, found: state.stored },
        );
        if (isLate) continue;
        for (const operation of write.operations) {
          if (!state.apply(operation).isApplied) continue;
          applied.push(operation);
          if (isCreate(operation)) creators.add(write);
        }
      }
      if (applied.length === 0) return executions;

      const current = state.stored;
      const seen = record === undefined ? emptyContext : contextForRecord(record, lastWriteWins);
      const isRemoval =
        current === undefined || applied.some(({ kind }) => kind === "delete" || kind === "take");
      // If the read may have missed a value, no expiry time is safe for what removes it. That is left to
      // tombstone GC.
      const seenUntilMs = isRemoval && this.#mayHaveMissedWrites(plan) ? Infinity : seen.untilMs;

      const requestId = `${request.requestId}.${attempt}`;
      const changes = state.toDocumentOperations();
      let findOwn: (record: KeyRecord) => Sibling | undefined;
      // Without changes, the operations have only set the expiry of the value that was found.
      if (changes !== undefined && (changes.length > 0 || isDocumentOrInteger(record!, found!, nowMs))) {
        // An emptied hash or set is no tombstone, which would also hide elements that were added concurrently.
        const value = current ?? found;
        if (value === undefined) return executions;
        const head = { ...toValue(value, applied, found, seen, nowMs), seenUntilMs };
        const written = await this.#writeDocument({ ...request, ...read }, changes, head, nowMs);
        if (isError(written)) return writes.map(() => fail(written));
        findOwn = (stored) =>
          stored.siblings.find(({ dot }) => sameDot(dot, written.dot)) ??
          (hasRivalRegister(stored, written.dot) ? written : undefined);
      } else {
        const version = {
          requestId,
          seen: seen.vectorClock,
          seenUntilMs,
          ...(current === undefined
            ? toTombstone(applied, seen, nowMs)
            : toValue(current, applied, found, seen, nowMs)),
        };
        const written = await this.#write(request, version, plan);
        if (written.kind === "failed") return writes.map(() => fail(written));
        findOwn = (stored) => findAttempt(stored, version);
      }
      if (creators.size === 0 || current === undefined) return executions;

      const failCreate = (error: RequestError): Execution[] =>
        writes.map(() => ({ ...error, maybeApplied: true }));
      const reread = await this.#read(request);
      if (isError(reread)) return failCreate(reread);
      const own = reread.record && findOwn(reread.record);
      if (own !== undefined && isOnlyValue(own, reread.record!, nowMs)) return executions;
      // Another owner may have built on these increments, so they can be neither withdrawn nor repeated.
      if (applied.some(isIncrement))
        return writes.map((write, i) => (creators.has(write) ? createContested : executions[i]!));
      const withdrawn = own && (await this.#write(request, toWithdrawal(own, requestId), reread.plan));
      if (withdrawn?.kind === "failed") return failCreate(withdrawn);
      await sleep(1 + this.#deps.random.below(MAX_BACKOFF_MS), this.#deps.timers);
    }
  }

  /**
   * Reads the key, and returns a plan for writing it. Both reach a majority of the owners, or R and W owners
   * if those are larger, so that they also overlap with plain reads and writes.
   */
  async #read(request: QueuedWrite): Promise<UpdateRead | RequestError> {
    const timeoutMs = Math.floor(request.deadlineMs - this.#deps.clock.monotonicMs());
    if (timeoutMs <= 0) return timedOut;
    const defaults = this.plan(request, timeoutMs);
    if (isError(defaults)) return defaults;
    const majority = majorityQuorum(defaults.routes);
    const [r, w] = [Math.max(majority.r, defaults.quorum.r), Math.max(majority.w, defaults.quorum.w)];
    const plan = planRequest({ ...request, options: { r, w, pr: r, pw: w, timeoutMs } }, this.#deps);
    if (isError(plan)) return plan;
    const read = await readForUpdate(request, plan, this.#deps);
    // The time ran out in the queue, which says nothing about the other owners.
    if (isError(read)) return timeoutMs < request.timeoutMs / 2 ? timedOut : read;
    return read;
  }

  /**
   * Whether a replica may hold a value that a read with this plan does not return: one that was acknowledged
   * by too few owners, or one that an unreachable owner has rewritten with a later expiry time.
   */
  #mayHaveMissedWrites({ routes, quorum }: RequestPlan): boolean {
    const { self, isHealthy, settings } = this.#deps;
    const { owners } = routes.read;
    return quorum.r + settings.writeQuorum <= quorum.n || owners[0] !== self || !owners.every(isHealthy);
  }

  /** Applies the operations to the document that was read, stores it under the head `version`, and returns that. */
  async #writeDocument(
    read: UpdateRead & BucketKey,
    operations: readonly DocumentOperation[],
    version: Pick<NewVersion, "seenUntilMs"> & ValueVersion,
    nowMs: number,
  ): Promise<Sibling | RequestError> {
    const { dots, settings } = this.#deps;
    const diskError = checkDisk(read.plan, this.#deps);
    if (diskError !== undefined) return diskError;
    const record = read.record ?? emptyRecord(read);
    const { cells, sources, others } = readDocument(record, nowMs, lastWriteWins);
    if (others.length > 0) return notConvertible;
    const dot = dots.peek(record.vectorClock);
    const applied = applyDocumentOperations(
      read.canCompact ? compactCounters(cells, nowMs, settings) : cells,
      operations,
      // KeyState has enforced the size limit for each operation, so that it does not fail the whole batch.
      { dot, nowMs, settings: { ...settings, maxDocumentBytes: MAX_STORED_LENGTH } },
    );
    if (isError(applied)) return requestError(applied.code, applied.message);
    dots.take(dot);
    const { timestampMs: modifiedMs, timeToLive: expiry, originMs, seenUntilMs } = version;
    const head = {
      dot,
      nowMs,
      modifiedMs,
      originMs,
      expiry,
      seenUntilMs,
      sources,
      others,
      policy: lastWriteWins,
      settings,
    };
    const updated = writeDocument(record, { ...head, cells: applied.cells });
    return (
      (await storeDocument(updated, read.plan, this.#deps)) ??
      updated.siblings.find((each) => sameDot(each.dot, dot))!
    );
  }

  #write({ bucket, key }: BucketKey, version: NewVersion, plan: RequestPlan): Promise<WriteResult> {
    // A value must not displace a concurrent one, which the second read of a create looks for.
    const policy = version.tombstone ? lastWriteWins : keepSiblings;
    const write = { ...version, bucket, key, options: plan.options, policy };
    return coordinatePut(write, plan, this.#deps);
  }
}

/**
 * Whether a conditional write can fail over from an owner that may have applied it. That holds for a lone
 * delete, and for reads and unconditional new TTLs, with which sessions are touched. None of them can bring
 * back a value. A new expiry time does not qualify, because it may remove a value that the client needs.
 */
export function isRepeatable(operations: readonly KeyOperation<object | undefined>[]): boolean {
  if (operations.length === 1 && operations[0]!.kind === "delete") return true;
  return operations.every(
    (each) =>
      isRead(each) ||
      (each.kind === "expire" && each.conditions.length === 0 && "ttlMs" in (each.timeToLive ?? {})),
  );
}

type NewVersion = Omit<Write, keyof BucketKey | "options" | "policy">;
type VersionContent = Omit<NewVersion, "requestId" | "seen" | "seenUntilMs">;
type ValueVersion = VersionContent & {
  readonly timestampMs: number;
  readonly timeToLive: Expiry | undefined;
};

/**
 * Whether a new expiry for the value must be written as a document. A plain copy would supersede its cells, and
 * so undo the changes that another owner is making. That includes a plain value that it may be converting.
 */
function isDocumentOrInteger(record: KeyRecord, { value, contentType }: Sibling, nowMs: number): boolean {
  if (contentType !== DOCUMENT_CONTENT_TYPE) return parseInt64(value) !== undefined;
  return readDocument(record, nowMs, lastWriteWins).cells.length > 0;
}

/**
 * The version that stores `after`. Its timestamp decides races with plain writes that it has not seen:
 *
 * - a put has the current time, like a plain write;
 * - a change to a document follows the value that it read by a millisecond, and a new expiry keeps that value's
 *   timestamp. With the current time, either would undo a write that is still in flight.
 *
 * Whatever required the old value also continues its history, and so loses against a concurrent delete.
 */
function toValue(
  after: StoredValue,
  applied: readonly KeyOperation[],
  found: Sibling | undefined,
  seen: CausalContext,
  nowMs: number,
): ValueVersion {
  const has = (kind: KeyOperation["kind"]): boolean => applied.some((each) => each.kind === kind);
  const startsHistory =
    found === undefined ||
    has("delete") ||
    has("take") ||
    applied.some((each) => each.kind === "put" && each.condition !== "ifPresent");
  const isNew = startsHistory || has("put");
  return {
    tombstone: false,
    value: after.value,
    contentType: after.contentType,
    timeToLive: after.lifetime.expiresAtMs === Infinity ? undefined : after.lifetime,
    timestampMs: isNew
      ? Math.max(nowMs, seen.newestMs + 1)
      : seen.newestMs + (applied.every(({ kind }) => kind === "expire") ? 0 : 1),
    originMs: startsHistory ? undefined : seen.originMs,
  };
}

/**
 * A tombstone hides every history that began at or before its timestamp. Without a "delete" it has the
 * timestamp of the value that was read, so a concurrent plain write survives.
 */
function toTombstone(applied: readonly KeyOperation[], seen: CausalContext, nowMs: number): VersionContent {
  const isDelete = applied.some(({ kind }) => kind === "delete");
  return {
    tombstone: true,
    value: EMPTY,
    contentType: "",
    timeToLive: undefined,
    timestampMs: isDelete ? Math.max(nowMs, seen.newestMs + 1) : Math.max(1, seen.newestMs),
  };
}

/** Whether `own` is visible, and the record has no other value that is live at `nowMs`. */
function isOnlyValue(own: Sibling, record: KeyRecord, nowMs: number): boolean {
  const hasRival = record.siblings.some((each) => each !== own && each.lifetime.expiresAtMs > nowMs);
  return !hasRival && lastWriteWins.visible(record, nowMs)[0] === own;
}

/**
 * Whether a counter holds the integer of the create `own` and also a different one. Both survive a later change,
 * such as a new expiry, that supersedes their heads.
 */
function hasRivalRegister({ document }: KeyRecord, own: Dot): boolean {
  const registers = document?.cells.filter((cell) => cell.kind === "register") ?? [];
  const created = registers.find(({ dot }) => sameDot(dot, own));
  return created !== undefined && registers.some(({ value }) => value !== created.value);
}

/** Supersedes `own` with a value that expired long ago. A tombstone would also hide the competing value. */
function toWithdrawal(own: Sibling, requestId: string): NewVersion {
  return {
    requestId: `${requestId}.withdrawn`,
    tombstone: false,
    value: EMPTY,
    contentType: STRING_CONTENT_TYPE,
    timeToLive: { expiresAtMs: 1, renewableUntilMs: 1 },
    timestampMs: 1,
    seen: withDot(emptyVectorClock, own.dot),
    seenUntilMs: own.lifetime.retainUntilMs,
  };
}

/**
 * How long a write waits for its batch after its deadline. The batch may run under a later deadline, but its
 * error is more precise if it has the same one.
 */
const BATCH_GRACE_MS = 50;
/** The maximum random backoff after two concurrent creates of one key have both withdrawn. */
const MAX_BACKOFF_MS = 40;
const EMPTY = new Uint8Array(0);

const timedOut = requestError("overloaded", "conditional write timed out: retry");

const notConvertible = requestError(
  "record_too_large",
  "the key's value is too large to be changed as a hash or set: delete it, or use another key",
);

const ownerBusy = requestError(
  "overloaded",
  "too many requests are in flight to the owner of this key, and nothing was written: retry",
);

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

const createContested: RequestError = {
  ...requestError(
    "overloaded",
    "another node wrote this key at the same time: the write was applied, but may not have created the key",
  ),
  maybeApplied: true,
};

const MAX_NAME_BYTES = 64 * 1024;

const requestCodec = struct({
  bucket: byteString(MAX_NAME_BYTES),
  key: byteString(MAX_NAME_BYTES),
  requestId: text(MAX_NAME_BYTES),
  timeoutMs: varint,
  /** On the sender's monotonic clock. */
  sentAtMs: varint,
  operations: list(keyOperationCodec, Infinity),
});

const executionCodec = oneOf(
  {
    executed: struct({
      kind: literal("executed"),
      nowMs: varint,
      maxDocumentBytes: varint,
      found: optional(
        struct({
          value: valueCodec,
          contentType: text(MAX_NAME_BYTES),
          lifetime: struct({ expiresAtMs: timeCodec, renewableUntilMs: timeCodec }),
        }),
      ),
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

const CONDITIONAL_WRITE = endpoint("conditionalWrite", withRing(requestCodec), executionCodec, "foreground");
