import { randomUUID } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import { CONTENT_TYPE_DEFAULT, MAX_KEY_BYTES } from "../../common/api/http.ts";
import type { AskedChange, ChangeResult } from "../core/coordinator/conditional-write.ts";
import type {
  AskedTimeToLive,
  Failure,
  FailureCode,
  ListedRecord,
  RequestOptions,
  ShownSibling,
} from "../core/coordinator/types.ts";
import type { Reservation } from "../core/memory-budget.ts";
import { REDIS_DATABASES, redisBucket } from "../core/ring/ring.ts";
import { type Admission, OverloadedError, type RequestClass, type Slot } from "../server/admission.ts";
import { withRoundEnd } from "../server/scan-cursor.ts";
import type { KeyValueService } from "../server/service.ts";
import { type ErrorCode, RedisError, type Reply } from "./resp.ts";

/** Maps Redis key operations to coordinator requests, and coordinator errors to Redis errors. */


/** The parts of the node that the Redis listener uses. */
export interface NodeBehind {
  readonly service: KeyValueService;
  /** Performs a conditional write. */
  readonly change: (request: AskedChange) => Promise<ChangeResult>;
  /** Shared with the HTTP ports. */
  readonly admission: Admission;
  /** The number of a key's owners that must respond to a read (PR) and acknowledge a write (PW). */
  readonly ownersNeeded: () => Pick<RequestOptions, "pr" | "pw">;
  readonly maxValueBytes: number;
  /** The time limit for commands that scan an entire database. */
  readonly maxWalkMs: number;
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly nowMs: () => number;
}

export type Value = Pick<ShownSibling, "value" | "modifiedMs"> & {
  /** Infinity if the value never expires. */
  readonly expiresAtMs: number;
};

/** See node/core/coordinator/conditional-write.ts. Without a `timeToLive`, the database's default applies. */
type KeyChange =
  | {
      readonly kind: "create" | "update" | "replace";
      readonly value: Uint8Array;
      readonly timeToLive?: AskedTimeToLive;
    }
  | { readonly kind: "expire"; readonly timeToLive: AskedTimeToLive }
  | { readonly kind: "take" }
  | { readonly kind: "add"; readonly amount: string };

/** The result of a read. A write with its context replaces exactly the versions that were read. */
export interface Seen {
  readonly value: Value | undefined;
  readonly context: Uint8Array;
}

interface HowToWrite {
  /** Undefined selects the database's default. */
  readonly life?: AskedTimeToLive | undefined;
  /** The read whose versions this write replaces. By default it replaces whatever is stored. */
  readonly seen?: Seen | undefined;
  /** The original timestamp of a value that is being rewritten, so that a concurrent write wins. */
  readonly stampMs?: number | undefined;
}

export interface WalkScope {
  readonly isOfAllBuckets?: boolean;
  readonly shows?: "keys" | "outlines";
}

export interface KeyPage {
  readonly keys: readonly Uint8Array[];
  /** The same keys as records. They include contexts if the scan requested metadata. */
  readonly records: readonly ListedRecord[];
  /** The position that the scan has reached. Undefined when it is complete. */
  readonly next: Uint8Array | undefined;
}

/** The bucket of each database. */
export const BUCKETS: readonly Buffer[] = Array.from({ length: REDIS_DATABASES }, (_, database) =>
  Buffer.from(redisBucket(database)),
);

/** The timeout for each key of a command. Rails times out after one second. */
const KEY_MS = 800;
const RETRY_MS = 20;
const READ_AGAIN_MS = 100;
/** Redis clients cannot send a context, so their writes replace whatever is stored. */
const BLIND = new Uint8Array(0);

/**
 * Access to the keys of one database, for one command. A failure is never reported as a missing key, because
 * a session that appears to be missing logs its user out: each method returns an accurate result or throws a
 * RedisError.
 *
 * Fallback nodes never count toward a quorum. Otherwise the minority side of a network partition could return
 * a session after its logout, or accept a login that the owners do not know about.
 */
export class Keys {
  readonly node: NodeBehind;
  readonly #database: number;
  readonly #bucket: Uint8Array;
  readonly #user: string;
  readonly #footprints: Reservation[] = [];
  #held: Reservation | undefined;

  constructor(node: NodeBehind, database: number, user: string) {
    this.node = node;
    this.#user = user;
    this.#database = database;
    this.#bucket = BUCKETS[database]!;
  }

  /**
   * Releases the memory reserved for the values read. Call this when the reply is flushed or will not be
   * sent.
   */
  release(): void {
    for (const reservation of this.#footprints) reservation.release();
  }

  /** Runs a step whose values are not part of the reply, and releases its memory as soon as it finishes. */
  async briefly<T>(step: (keys: Keys) => Promise<T>, database = this.#database): Promise<T> {
    const keys = new Keys(this.node, database, this.#user);
    try {
      return await step(keys);
    } finally {
      keys.release();
    }
  }

  /** Reserves memory for part of a large reply. Throws if the memory budget is exhausted. */
  hold(bytes: number): void {
    this.#held ??= this.#open();
    this.#held.grow(bytes);
    if (this.#held.isOver) throw busy("this node has no room for so long an answer");
  }

  async read(key: Uint8Array): Promise<Seen> {
    const untilMs = performance.now() + KEY_MS;
    for (;;) {
      let outcome;
      try {
        outcome = await this.#ask("read", { key, untilMs }, (request) => this.node.service.get(request));
      } catch (error) {
        if (!(error instanceof Passing) || performance.now() + 2 * READ_AGAIN_MS >= untilMs) throw error;
        await pause(READ_AGAIN_MS);
        continue;
      }
      const [shown] = outcome.siblings;
      if (shown === undefined) return { value: undefined, context: outcome.context };
      const { value, modifiedMs, lifetime } = shown;
      return { value: { value, modifiedMs, expiresAtMs: lifetime.expiresAtMs }, context: outcome.context };
    }
  }

  async write(key: Uint8Array, value: Uint8Array, { life, seen, stampMs }: HowToWrite = {}): Promise<void> {
    this.#checkValue(value.length);
    const untilMs = performance.now() + KEY_MS;
    const context = seen?.context ?? BLIND;
    await this.#ask("write", { key, untilMs }, (request) =>
      this.node.service.put({
        value,
        contentType: CONTENT_TYPE_DEFAULT,
        timeToLive: life,
        stampMs,
        attempt: 1,
        context,
        ...request,
      }),
    );
  }

  /** Deletes the versions in `prior`, or by default whatever is stored. */
  async remove(key: Uint8Array, seen?: Pick<Seen, "context">, timeoutMs = KEY_MS): Promise<void> {
    await this.#ask("write", { key, untilMs: performance.now() + timeoutMs }, (request) =>
      this.node.service.delete({ context: seen?.context, attempt: 1, ...request }),
    );
  }

  /**
   * Returns the new expiry time, or 0 if the key does not exist. The time may be earlier than requested,
   * because no value outlives its maximum age.
   */
  async renew(key: Uint8Array, ttlMs: number): Promise<number> {
    const untilMs = performance.now() + KEY_MS;
    const outcome = await this.#ask("write", { key, untilMs }, async (request) => {
      const renewed = await this.node.service.renew({ ttlMs, ...request });
      const isGone = renewed.kind === "failed" && renewed.code === "key_not_found";
      return isGone ? { kind: "renewed" as const, expiresAtMs: 0 } : renewed;
    });
    return outcome.expiresAtMs ?? Infinity;
  }

  /** A conditional write. `isNonIdempotent` means that a client must not retry it blindly. */
  async change(
    key: Uint8Array,
    change: KeyChange,
    { isOnce = change.kind !== "create" && change.kind !== "expire" } = {},
  ): Promise<Exclude<ChangeResult, Failure>> {
    this.#checkValue("value" in change ? change.value.length : 0);
    return this.#ask("write", { key, untilMs: performance.now() + KEY_MS }, async (request) => {
      const timeoutMs = request.options.timeoutMs!;
      const outcome = await this.node.change({
        ...request,
        timeoutMs,
        change: "value" in change ? { timeToLive: undefined, ...change } : change,
      });
      if (outcome.kind === "failed" && outcome.maybeApplied && isOnce)
        throw new RedisError("UNCERTAIN", `the command may have been carried out: ${outcome.message}`);
      if (outcome.kind === "changed") request.reservation.grow(outcome.before?.length ?? 0);
      return outcome;
    });
  }

  #checkValue(bytes: number): void {
    if (bytes > this.node.maxValueBytes)
      throw new RedisError("TOOLARGE", `a value has at most ${this.node.maxValueBytes} bytes`);
  }

  /** Returns the next keys in position order, possibly none. `after` is undefined for the first page. */
  async page(
    after: Uint8Array | undefined,
    limit: number,
    untilMs: number,
    { isOfAllBuckets = false, shows = "keys" }: WalkScope = {},
  ): Promise<KeyPage> {
    const question = {
      bucket: isOfAllBuckets ? undefined : this.#bucket,
      prefix: new Uint8Array(0),
      after,
      limit,
      shows,
    } as const;
    const outcome = await this.#ask("scan", { key: undefined, untilMs }, async ({ options, reservation }) =>
      withRoundEnd(await this.node.service.page({ ...question, options, reservation }), question),
    );
    const { records, next } = outcome;
    return { keys: records.map(({ key }) => key), records, next };
  }

  /** Acquires an admission slot and calls the coordinator. The command is not shed before its deadline. */
  async #ask<O extends { readonly kind: string }>(
    requestClass: RequestClass,
    asked: { readonly key: Uint8Array | undefined; readonly untilMs: number },
    ask: (request: {
      readonly bucket: Uint8Array;
      readonly key: Uint8Array;
      readonly requestId: string;
      readonly options: RequestOptions;
      readonly reservation: Reservation;
    }) => Promise<O | Failure>,
  ): Promise<Exclude<O, Failure>> {
    const { key = BLIND, untilMs } = asked;
    if (asked.key !== undefined && (key.length === 0 || key.length > MAX_KEY_BYTES))
      throw new RedisError("TOOLARGE", `a key has 1 to ${MAX_KEY_BYTES} bytes`);
    const reservation = this.#open();
    const slot = await this.#acquire(requestClass, untilMs);
    let failed = true;
    try {
      const { pr, pw } = this.node.ownersNeeded();
      const options = { r: undefined, w: undefined, pr, pw, timeoutMs: slot.timeoutMs };
      const requestId = randomUUID();
      const outcome = await ask({ bucket: this.#bucket, key, requestId, options, reservation });
      if (isFailure(outcome)) throw asRedisError(outcome, reservation);
      failed = false;
      return outcome as Exclude<O, Failure>;
    } finally {
      slot.release();
      if (failed) reservation.release();
    }
  }

  #open(): Reservation {
    const reservation = this.node.admission.openReservation();
    this.#footprints.push(reservation);
    return reservation;
  }

  /** Redis clients do not retry, so a rejected command is retried here until its deadline. */
  async #acquire(requestClass: RequestClass, untilMs: number): Promise<Slot> {
    const { admission } = this.node;
    for (;;) {
      const timeoutMs = untilMs - performance.now();
      if (timeoutMs <= 0) throw busy("this node has too much to do");
      try {
        admission.check(requestClass, this.#user);
        return await admission.acquire(requestClass, this.#user, timeoutMs);
      } catch (error) {
        if (!(error instanceof OverloadedError)) throw error;
      }
      await pause(RETRY_MS);
    }
  }
}

function isFailure(outcome: { readonly kind: string }): outcome is Failure {
  return outcome.kind === "failed";
}

/** Owners are unreachable or memory is exhausted, so an immediate retry may succeed. */
class Passing extends RedisError {}

function asRedisError({ code, message }: Failure, { isOver }: Reservation): RedisError {
  if (code === "quorum_unreachable" || (code === "overloaded" && isOver))
    return new Passing("LOADING", message);
  return new RedisError(CODES.get(code) ?? "LOADING", message);
}

/** All other errors map to LOADING, which is safe to retry. */
const CODES: ReadonlyMap<FailureCode, ErrorCode> = new Map([
  ["read_only", "OOM"],
  ["record_too_large", "TOOLARGE"],
  ["too_many_siblings", "TOOLARGE"],
  ["key_collision", "UNSUPPORTED"],
  ["invalid_ttl", "UNSUPPORTED"],
]);

/** An error that is safe to retry. */
export function busy(message: string): RedisError {
  return new RedisError("LOADING", message);
}

const MAX_ANSWER_BYTES = 64 * 1024 * 1024;
/** Beyond this size, an EXEC's reply stops growing when the node is under memory pressure. */
const MAX_SHORT_BYTES = 1024 * 1024;

/** Limits the size of a reply that grows with each key, or with each command of a transaction. */
export class LongAnswer {
  #bytes = 0;

  /** Throws if the reply exceeds the limit. */
  grow(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes > MAX_ANSWER_BYTES)
      throw new RedisError("TOOLARGE", `an answer has at most ${MAX_ANSWER_BYTES} bytes: ask for fewer keys`);
  }

  /**
   * Adds the reply of one command in an EXEC. Nothing is sent until the last command has run, so a reply that
   * exhausted the memory budget would starve its own remaining commands, and all other clients too.
   */
  growBy(reply: Reply, { node }: Keys): void {
    const bytes = valueBytesOf(reply);
    if (bytes === 0) return;
    if (this.#bytes > MAX_SHORT_BYTES && node.admission.isTight)
      throw new RedisError("TOOLARGE", "this node has no room for so long an answer: ask for fewer keys");
    this.grow(bytes);
  }
}

/** The total size of the keys and values in a reply. */
export function valueBytesOf(reply: Reply): number {
  if (reply instanceof Uint8Array) return reply.length;
  if (!Array.isArray(reply)) return 0;
  return (reply as readonly Reply[]).reduce<number>((sum, each) => sum + valueBytesOf(each), 0);
}
