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

/** The node behind the door for Redis clients. */
export interface NodeBehind {
  readonly service: KeyValueService;
  /** For writes that depend on the value that is there. */
  readonly change: (request: AskedChange) => Promise<ChangeResult>;
  /** Requests of the door and those over HTTP share its places. */
  readonly admission: Admission;
  /** How many owners of a key must answer a read, and have a write. */
  readonly ownersNeeded: () => Pick<RequestOptions, "pr" | "pw">;
  readonly maxValueBytes: number;
  /** For commands that walk through a database. */
  readonly maxWalkMs: number;
  /** Cluster time, in milliseconds since 1970. */
  readonly nowMs: () => number;
}

export type Value = Pick<ShownSibling, "value" | "modifiedMs"> & {
  /** Infinity: never. */
  readonly expiresAtMs: number;
};

/** See node/core/coordinator/conditional-write.ts. Without a `timeToLive`, the default of the database counts. */
type KeyChange =
  | {
      readonly kind: "create" | "update" | "replace";
      readonly value: Uint8Array;
      readonly timeToLive?: AskedTimeToLive;
    }
  | { readonly kind: "expire"; readonly timeToLive: AskedTimeToLive }
  | { readonly kind: "take" }
  | { readonly kind: "add"; readonly amount: string };

/** What a read has shown. With the context, a write replaces exactly that. */
export interface Seen {
  readonly value: Value | undefined;
  readonly context: Uint8Array;
}

interface HowToWrite {
  /** Undefined: the default of the database. */
  readonly life?: AskedTimeToLive | undefined;
  /** What the value replaces; by default whatever is there. */
  readonly seen?: Seen | undefined;
  /** The stamp of the same value, which is written again. Then a write of the same moment wins. */
  readonly stampMs?: number | undefined;
}

export interface WalkScope {
  readonly isOfAllBuckets?: boolean;
  readonly shows?: "keys" | "outlines";
}

export interface KeyPage {
  readonly keys: readonly Uint8Array[];
  /** The same keys. They have their contexts if the scope shows outlines. */
  readonly records: readonly ListedRecord[];
  /** The position up to which the walk has come. Undefined at its end. */
  readonly next: Uint8Array | undefined;
}

/** Of each database. */
export const BUCKETS: readonly Buffer[] = Array.from({ length: REDIS_DATABASES }, (_, database) =>
  Buffer.from(redisBucket(database)),
);

/** Rails gives up after a second. Each key of a command has this time. */
const KEY_MS = 800;
const RETRY_MS = 20;
const READ_AGAIN_MS = 100;
/** Redis clients cannot send a context. Such a write replaces what it finds. */
const BLIND = new Uint8Array(0);

/**
 * The keys of one database, for one command. Trouble never looks like "not there": a session that seems to be
 * missing logs a user out. So each method returns what is true, or throws a RedisError.
 *
 * Stand-ins never count. With them, the small side of a netsplit would show a session after its logout. It
 * would also take a login that the owners do not know.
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

  /** The answer has left, or there will be none. What was read for it no longer counts. */
  release(): void {
    for (const reservation of this.#footprints) reservation.release();
  }

  /** For a step whose values are not in the answer. What it reads counts only until its end. */
  async briefly<T>(step: (keys: Keys) => Promise<T>, database = this.#database): Promise<T> {
    const keys = new Keys(this.node, database, this.#user);
    try {
      return await step(keys);
    } finally {
      keys.release();
    }
  }

  /** For a part of a long answer. Throws if this node has no room for it. */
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

  /** `seen`: what is deleted; by default whatever is there. */
  async remove(key: Uint8Array, seen?: Pick<Seen, "context">, timeoutMs = KEY_MS): Promise<void> {
    await this.#ask("write", { key, untilMs: performance.now() + timeoutMs }, (request) =>
      this.node.service.delete({ context: seen?.context, attempt: 1, ...request }),
    );
  }

  /**
   * Returns when the value ends now, or 0 if there is none. It may end earlier than asked: no value outlives
   * its greatest age.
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

  /** A write that depends on the value that is there. `isOnce`: a client must not repeat it blindly. */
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

  /** The next keys in the order of positions, perhaps none. `after`: undefined to begin. */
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

  /** Waits for a place, and asks the coordinator. It refuses nothing before the time is up. */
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

/** Owners or room are missing. A moment later they may be there. */
class Passing extends RedisError {}

function asRedisError({ code, message }: Failure, { isOver }: Reservation): RedisError {
  if (code === "quorum_unreachable" || (code === "overloaded" && isOver))
    return new Passing("LOADING", message);
  return new RedisError(CODES.get(code) ?? "LOADING", message);
}

/** For all others, to send the command again does no harm. */
const CODES: ReadonlyMap<FailureCode, ErrorCode> = new Map([
  ["read_only", "OOM"],
  ["record_too_large", "TOOLARGE"],
  ["too_many_siblings", "TOOLARGE"],
  ["key_collision", "UNSUPPORTED"],
  ["invalid_ttl", "UNSUPPORTED"],
]);

/** To send the command again does no harm. */
export function busy(message: string): RedisError {
  return new RedisError("LOADING", message);
}

const MAX_ANSWER_BYTES = 64 * 1024 * 1024;
/** A longer answer of an EXEC ends before it takes the last room of the node. */
const MAX_SHORT_BYTES = 1024 * 1024;

/** Bounds an answer that grows with each key, or with each command of a transaction. */
export class LongAnswer {
  #bytes = 0;

  /** Throws if the answer is too long. */
  grow(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes > MAX_ANSWER_BYTES)
      throw new RedisError("TOOLARGE", `an answer has at most ${MAX_ANSWER_BYTES} bytes: ask for fewer keys`);
  }

  /**
   * For each reply in an EXEC. Nothing of it leaves before its last command has run. If it took all room,
   * those commands would wait for it in vain, and all other clients with them.
   */
  growBy(reply: Reply, { node }: Keys): void {
    const bytes = valueBytesOf(reply);
    if (bytes === 0) return;
    if (this.#bytes > MAX_SHORT_BYTES && node.admission.isTight)
      throw new RedisError("TOOLARGE", "this node has no room for so long an answer: ask for fewer keys");
    this.grow(bytes);
  }
}

/** Of the keys and values in it. */
export function valueBytesOf(reply: Reply): number {
  if (reply instanceof Uint8Array) return reply.length;
  if (!Array.isArray(reply)) return 0;
  return (reply as readonly Reply[]).reduce<number>((sum, each) => sum + valueBytesOf(each), 0);
}
