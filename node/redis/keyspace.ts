import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { FLUSH_REQUEST_PREFIX, MAX_KEY_BYTES } from "../../common/api/http.ts";
import type { OperationOutcomes } from "../core/coordinator/conditional/conditional-request.ts";
import {
  type ClientKeyOperation,
  isScript,
  NO_EFFECT,
} from "../core/coordinator/conditional/key-operations.ts";
import type {
  Precondition,
  RequestedTimeToLive,
  RequestError,
  RequestErrorCode,
  ScannedRecord,
  RequestOptions,
  GetRequest,
} from "../core/coordinator/types.ts";
import type { Admission } from "../core/requests/admission.ts";
import type { Executor } from "../core/requests/executor.ts";
import type { Caller, Request, Result } from "../core/requests/operations.ts";
import type { VisibleSibling } from "../core/version/kind.ts";
import type { Reservation } from "../core/memory-budget.ts";
import { REDIS_DATABASES, redisBucket } from "../core/ring/ring.ts";
import { toClientName } from "../core/version/item-name.ts";
import { roundCursor } from "../server/scan-cursor.ts";
import { BUFFER_OVERHEAD_BYTES, type ErrorCode, RedisError, type Reply, ScriptError } from "./resp.ts";
import type { ScriptCache } from "./scripts/cache.ts";

/** Maps Redis key operations to coordinator requests, and coordinator errors to Redis errors. */

/** The parts of the node that the Redis listener uses. */
export interface RedisBackend {
  readonly executor: Executor;
  /** See `Quotas.check`. */
  readonly checkQuota: (bucket: Uint8Array) => RequestError | undefined;
  /** Undefined if scripts are turned off. */
  readonly scripts: ScriptCache | undefined;
  /** Shared with the HTTP ports. */
  readonly admission: Admission;
  /** The number of a key's owners that must respond to a read (PR) and acknowledge a write (PW). */
  readonly ownerQuorums: () => Pick<RequestOptions, "pr" | "pw">;
  /** How many reads of a key have found it, and how many have not, for INFO. */
  readonly lookups: { hits: number; misses: number };
  readonly maxValueBytes: number;
  /** The time limit for each key of a command. */
  readonly keyTimeoutMs: number;
  /** The time limit for KEYS and DBSIZE, and for one page of SCAN. */
  readonly scanTimeoutMs: number;
  /** Multiplies the fixed timeouts of commands. */
  readonly timeoutScale: number;
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
}

/** A value as HTTP clients see it. */
export interface Content {
  readonly value: Uint8Array;
  readonly contentType: string;
  readonly timeToLive: RequestedTimeToLive;
}

export interface ScanScope {
  /** The start of the keys. */
  readonly prefix?: Uint8Array;
  readonly projection?: "keys" | "metadata" | "records";
}

export interface KeyPage {
  readonly keys: readonly Uint8Array[];
  /** The same keys as records. They include what the projection of the scan selects. */
  readonly records: readonly ScannedRecord[];
  /** The position that the scan has reached. Undefined when it is complete. */
  readonly next: Uint8Array | undefined;
  /** Whether the page has passed a key, of any bucket, of which no owner has an intact copy. */
  readonly hasGap: boolean;
}

type Client = Pick<Caller, "isGone" | "remote">;

/** The bucket of each database. */
export const BUCKETS: readonly Buffer[] = Array.from({ length: REDIS_DATABASES }, (_, database) =>
  Buffer.from(redisBucket(database)),
);

const RETRY_MS = 100;
/** Redis clients cannot send a context, so their writes replace whatever is stored. */
const OVERWRITE = { attempt: 1, context: undefined, ignoresMaxAge: true };
const EMPTY = new Uint8Array(0);

/**
 * Access to the keys of one database, for one command. A failure is never reported as a missing key, because
 * a session that appears to be missing logs its user out: each method returns an accurate result or throws a
 * RedisError.
 *
 * Fallback nodes never count toward a quorum. Otherwise the minority side of a network partition could return
 * a session after its logout, or accept a login that the owners do not know about.
 *
 * Every write is a conditional request, even a plain SET, so that all writes of a key have one order
 * (docs/contributing/decisions/0042-redis-writes.md).
 */
export class Keyspace {
  readonly node: RedisBackend;
  readonly #database: number;
  readonly #bucket: Uint8Array;
  readonly user: string;
  readonly #client: Client;
  readonly #reservations: Reservation[] = [];
  #replyReservation: Reservation | undefined;

  constructor(node: RedisBackend, database: number, user: string, client: Client = {}) {
    this.#client = client;
    this.node = node;
    this.user = user;
    this.#database = database;
    this.#bucket = BUCKETS[database]!;
  }

  /**
   * Releases the memory reserved for the values read. Call this when the reply is flushed or will not be
   * sent.
   */
  release(): void {
    for (const reservation of this.#reservations) reservation.release();
  }

  /** A name for the key that is unique across databases. */
  qualify(key: Buffer): string {
    return qualify(this.#database, key);
  }

  /** Runs a step whose values are not part of the reply, and releases its memory as soon as it finishes. */
  async withScope<T>(step: (scoped: Keyspace) => Promise<T>, database = this.#database): Promise<T> {
    const scoped = new Keyspace(this.node, database, this.user, this.#client);
    try {
      return await step(scoped);
    } finally {
      scoped.release();
    }
  }

  /** Charges part of a reply to the memory budget. Returns whether the reply still fits. */
  reserve(bytes: number): boolean {
    this.#replyReservation ??= this.#openReservation();
    this.#replyReservation.grow(bytes);
    return !this.#replyReservation.isExceeded;
  }

  /** Throws if the key or the value cannot be stored. */
  checkWrite(key: Uint8Array, value: Uint8Array = EMPTY): void {
    if (!isStorable(key))
      throw new RedisError("TOOLARGE", `key length must be from 1 to ${MAX_KEY_BYTES} bytes`);
    this.checkValue(value);
  }

  checkValue(value: Uint8Array): void {
    if (value.length > this.node.maxValueBytes)
      throw new RedisError("TOOLARGE", `value exceeds the limit of ${this.node.maxValueBytes} bytes`);
  }

  /** Returns the key's value, or undefined if it has none. A consistent read is a conditional request. */
  async read(key: Uint8Array, isConsistent = false): Promise<VisibleSibling | undefined> {
    if (!isStorable(key)) return undefined;
    const timeoutMs = isConsistent ? this.#conditionalTimeoutMs : this.node.keyTimeoutMs;
    const { siblings } = await retryTransient(timeoutMs, (deadlineMs) =>
      this.#execute({ op: "get", isConsistent, ...this.#fields(key, deadlineMs) }),
    );
    return siblings[0];
  }

  /** Deletes a key that the scan of a flush returned, along with whatever was written to it since. */
  async remove(key: Uint8Array, timeoutMs: number): Promise<void> {
    const fields = this.#fields(key, performance.now() + timeoutMs);
    const requestId = FLUSH_REQUEST_PREFIX + fields.requestId;
    await this.#execute({ op: "conditional", operations: [{ kind: "delete" }], ...fields, requestId });
  }

  /** Writes `content`, or deletes the key if it is undefined. Returns the new ETag, or undefined if the precondition does not hold. */
  async writeIf(
    key: Uint8Array,
    precondition: Precondition,
    content: Content | undefined,
  ): Promise<string | undefined> {
    this.checkWrite(key, content?.value);
    const result = await retryTransient(this.#conditionalTimeoutMs, (deadlineMs) => {
      const write = { precondition, ...OVERWRITE, ...this.#fields(key, deadlineMs) };
      return content === undefined
        ? this.#execute({ op: "delete", ...write })
        : this.#execute({ op: "put", ...content, ...write }, content.value.length);
    });
    return result.kind === "written" ? result.etag : undefined;
  }

  /** Leaves time for a second round on another owner, if the first owner does not respond. */
  get #conditionalTimeoutMs(): number {
    return 2 * this.node.keyTimeoutMs;
  }

  /**
   * Applies the operations atomically, as one conditional write. `isNonIdempotent` means that a client must
   * not retry them blindly. Operations that store a value must have passed `checkWrite`.
   */
  async apply(
    key: Uint8Array,
    operations: readonly ClientKeyOperation[],
    isNonIdempotent: boolean,
  ): Promise<OperationOutcomes> {
    if (!isStorable(key) && !operations.some(isScript)) {
      return { kind: "applied", nowMs: this.node.nowMs(), outcomes: operations.map(() => NO_EFFECT) };
    }
    const bytes = operations.reduce(
      (sum, each) =>
        sum +
        countValueBytes(isScript(each) ? [each.source, each.args] : each.kind === "put" ? each.value : null),
      0,
    );
    const withUser = operations.map((each) => (isScript(each) ? { ...each, user: this.user } : each));
    return retryTransient(this.#conditionalTimeoutMs, (deadlineMs) =>
      this.#execute(
        { op: "conditional", operations: withUser, ...this.#fields(key, deadlineMs) },
        bytes,
        isNonIdempotent,
      ),
    );
  }

  /** Returns the next keys in position order, possibly none. `after` is undefined for the first page. */
  async scanPage(
    after: Uint8Array | undefined,
    limit: number,
    deadlineMs: number,
    { prefix = EMPTY, projection = "keys" }: ScanScope = {},
  ): Promise<KeyPage> {
    const request = {
      op: "scan",
      ...this.#fields(EMPTY, deadlineMs),
      prefix,
      after,
      limit,
      projection,
    } as const;
    const result = roundCursor(await this.#execute(request), request);
    // HTTP clients can store items in a database's bucket, but Redis has no names for them.
    const records = result.records.filter((record) => toClientName(record).sort === undefined);
    return {
      keys: records.map(({ key }) => key),
      records,
      next: result.next,
      hasGap: result.unreadable !== undefined,
    };
  }

  /** The fields that every request has. `deadlineMs` is on the clock of `performance.now`. */
  #fields(key: Uint8Array, deadlineMs: number): Omit<GetRequest, "isConsistent"> {
    const timeoutMs = deadlineMs - performance.now();
    if (timeoutMs <= 0)
      throw retryableError(
        "the command used up its time before it could start: retry, or send fewer keys at once",
      );
    const { pr, pw } = this.node.ownerQuorums();
    const options = { r: undefined, w: undefined, pr, pw, timeoutMs };
    return { bucket: this.#bucket, key, requestId: randomUUID(), options };
  }

  /** Throws a RedisError for every failure but that of a precondition. `bytes` is the size of the values that it writes. */
  async #execute<R extends Request & { requestId: string }>(
    request: R,
    bytes = 0,
    isNonIdempotent = false,
  ): Promise<Answer<R>> {
    const reservation = this.#openReservation();
    const result: Result = await this.node.executor.execute(request, {
      // Each command was authorized (commands/table.ts). Its requests may need more: FLUSHDB scans, and DEL reads.
      principal: { name: this.user, hasPermission: () => true },
      bytes,
      reservation,
      requestId: request.requestId,
      listener: "redis",
      remote: this.#client.remote,
      isGone: this.#client.isGone,
      alwaysWaits: true,
      needsFullTimeout: isNonIdempotent,
    });
    if (result.kind !== "failed") return result as Answer<R>;
    if (result.code === "precondition_failed") {
      if (request.op === "conditional") throw KEY_CHANGED;
      return result as Answer<R>;
    }
    reservation.release();
    if (result.maybeApplied && isNonIdempotent)
      throw new RedisError("UNCERTAIN", `the command may have been applied: ${result.message}`);
    throw toRedisError(result, reservation);
  }

  #openReservation(): Reservation {
    const reservation = this.node.admission.openReservation(this.user);
    this.#reservations.push(reservation);
    return reservation;
  }
}

type Answer<R extends Request> = Exclude<
  Result<R["op"]>,
  R extends { precondition: Precondition } ? never : RequestError
>;

/**
 * The key as a string for a Map. A key that is too long to exist is truncated, because V8 gives all long strings of the
 * same length the same hash, which would make the Map slow.
 */
export function toKeyName(key: Buffer): string {
  return key.toString("latin1", 0, MAX_KEY_BYTES + 1);
}

export function qualify(database: number, key: Buffer): string {
  return `${database} ${toKeyName(key)}`;
}

/** Other keys cannot be written, so they never exist. */
function isStorable(key: Uint8Array): boolean {
  return key.length > 0 && key.length <= MAX_KEY_BYTES;
}

async function retryTransient<T>(timeoutMs: number, attempt: (deadlineMs: number) => Promise<T>): Promise<T> {
  const deadlineMs = performance.now() + timeoutMs;
  for (;;) {
    try {
      return await attempt(deadlineMs);
    } catch (error) {
      if (!(error instanceof TransientError) || performance.now() + 2 * RETRY_MS >= deadlineMs) throw error;
      await pause(RETRY_MS);
    }
  }
}

/** The failure of "checkVersion", and of all operations that were sent with it. */
export const KEY_CHANGED = new RedisError("EXECABORT", "the watched key has changed");

/** Owners are unreachable or memory is exhausted, and nothing was written, so a retry may succeed. */
class TransientError extends RedisError {}

function toRedisError(
  { code, message, maybeApplied }: RequestError,
  { isExceeded }: Reservation,
): RedisError {
  if (!maybeApplied && (code === "quorum_unreachable" || (code === "overloaded" && isExceeded)))
    return new TransientError("LOADING", message);
  // The store's second sentence advises merging siblings, which a Redis client cannot see.
  if (code === "too_many_siblings" || (code === "record_too_large" && message.includes("siblings")))
    return new RedisError(
      "TOOLARGE",
      `${message.split(". ")[0]}: too many clients wrote it at once; DEL it and retry`,
    );
  // OOM promises that nothing was changed.
  if (maybeApplied && code === "read_only") return retryableError(message);
  return new RedisError(REDIS_ERROR_CODES.get(code) ?? "LOADING", message);
}

/** All other errors map to LOADING, which is safe to retry. */
const REDIS_ERROR_CODES: ReadonlyMap<RequestErrorCode, ErrorCode> = new Map([
  ["read_only", "OOM"],
  ["quota_exceeded", "OOM"],
  ["wrong_type", "WRONGTYPE"],
  ["record_too_large", "TOOLARGE"],
  ["key_collision", "UNSUPPORTED"],
  ["key_lost", "LOST"],
  ["invalid_ttl", "UNSUPPORTED"],
]);

/** An error that is safe to retry. */
export function retryableError(message: string): RedisError {
  return new RedisError("LOADING", message);
}

const MAX_REPLY_BYTES = 64 * 1024 * 1024;
/** Beyond this size, an EXEC's reply stops growing when the node is under memory pressure. */
const MAX_SMALL_REPLY_BYTES = 1024 * 1024;

export function noMemoryForReplyError(code: "LOADING" | "TOOLARGE"): RedisError {
  return new RedisError(code, "not enough memory on this node for a reply of this size: request fewer keys");
}

function replyTooLargeError(): RedisError {
  return new RedisError(
    "TOOLARGE",
    `reply exceeds the limit of ${MAX_REPLY_BYTES} bytes: request fewer keys`,
  );
}

/** Limits the size of a reply that grows with each key, or with each command of a transaction. */
export class ReplySizeLimit {
  #bytes = 0;

  /** Throws if the reply exceeds the limit. */
  grow(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes > MAX_REPLY_BYTES) throw replyTooLargeError();
  }

  /**
   * Adds the reply of one command in an EXEC. Nothing is sent until the last command has run, so a reply that
   * exhausted the memory budget would starve its own remaining commands, and all other clients too.
   *
   * The command has run by now, so if it `mayHaveWritten`, the error must not look like a refusal.
   */
  addReply(reply: Reply, { node }: Keyspace, mayHaveWritten: boolean): void {
    const bytes = countValueBytes(reply);
    if (bytes === 0) return;
    const isShortOfMemory = this.#bytes > MAX_SMALL_REPLY_BYTES && node.admission.isUnderPressure;
    if (!isShortOfMemory && (this.#bytes += bytes) <= MAX_REPLY_BYTES) return;
    const error = isShortOfMemory ? noMemoryForReplyError("TOOLARGE") : replyTooLargeError();
    throw mayHaveWritten
      ? new RedisError("UNCERTAIN", `the command may have been applied: ${error.message}`)
      : error;
  }
}

/** An encoded integer or short status. A script of one line can return 10,000 of them. */
const SHORT_ELEMENT_BYTES = 24;

/** The memory used by the keys and values in a reply. */
export function countValueBytes(reply: Reply): number {
  if (reply instanceof Uint8Array) return reply.length;
  // Only a script can return a status or an error of any length.
  if (reply instanceof ScriptError) return reply.line.length + BUFFER_OVERHEAD_BYTES;
  if (typeof reply === "string" && reply.length > SHORT_ELEMENT_BYTES) return reply.length;
  if (typeof reply !== "object" || reply === null || reply instanceof RedisError) return 0;
  let bytes = 0;
  for (const each of reply)
    bytes +=
      countValueBytes(each) + (each instanceof Uint8Array ? BUFFER_OVERHEAD_BYTES : SHORT_ELEMENT_BYTES);
  return bytes;
}
